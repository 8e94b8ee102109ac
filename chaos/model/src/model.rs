//! The world as `stateright` explores it.

use crate::action::Action;
use crate::beginnings::beginnings;
use crate::check::Budget;
use crate::configuration::Config;
use crate::continuation::continued;
use crate::kept::hash_of;
use crate::play::Play;
use crate::theorems::Theorem;
use crate::world::{Parts, World};
use regent_core::ids::Epoch;
use stateright::{Model, Property};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Instant;

pub struct Explored {
    pub config: Config,
    budget: Budget,
    began: Instant,
    parts: Parts,
    /// How many states were expanded.
    expanded: AtomicUsize,
    /// How many states were continued without faults.
    continued: AtomicUsize,
    /// How many of these continuations need an operator to choose the primary.
    forlorn: AtomicUsize,
    /// Whether a history that was found is played again: then no budget counts.
    looking_back: AtomicBool,
    /// Whether the budget is spent, so that no more states are expanded. (The checker does not apply its own
    /// time limit to a single thread.)
    spent: AtomicBool,
}

impl Explored {
    pub fn new(config: Config, budget: Budget) -> Explored {
        Explored {
            config,
            budget,
            began: Instant::now(),
            parts: Parts::default(),
            expanded: AtomicUsize::new(0),
            continued: AtomicUsize::new(0),
            forlorn: AtomicUsize::new(0),
            looking_back: AtomicBool::new(false),
            spent: AtomicBool::new(false),
        }
    }

    /// Whether states were left out because the budget was spent.
    pub fn spent(&self) -> bool {
        self.spent.load(Ordering::Relaxed)
    }

    pub fn continued(&self) -> usize {
        self.continued.load(Ordering::Relaxed)
    }

    pub fn forlorn(&self) -> usize {
        self.forlorn.load(Ordering::Relaxed)
    }

    /// Ends the exploration. What follows plays the found histories again.
    pub fn look_back(&self) {
        self.looking_back.store(true, Ordering::Relaxed);
    }

    fn may_go_on(&self) -> bool {
        if self.looking_back.load(Ordering::Relaxed) {
            return true;
        }
        let expanded = self.expanded.fetch_add(1, Ordering::Relaxed);
        let late = expanded.is_multiple_of(64) && self.began.elapsed() >= self.budget.time;
        if late || self.budget.states.is_some_and(|most| expanded >= most.get()) {
            self.spent.store(true, Ordering::Relaxed);
        }
        !self.spent()
    }

    fn recovers(&self, world: &World) -> bool {
        let sample = self.config.continued_sample;
        if self.spent() || sample == 0 || !hash_of(world).is_multiple_of(sample) {
            return true;
        }
        self.continued.fetch_add(1, Ordering::Relaxed);
        let continued = continued(&self.config, world);
        self.forlorn.fetch_add(continued.forlorn, Ordering::Relaxed);
        continued.stuck.is_none()
    }
}

fn holds(world: &World, theorem: Theorem) -> bool {
    world.theorems.breach.as_ref().is_none_or(|breach| breach.theorem != theorem)
}

impl Model for Explored {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        beginnings(&self.config, &self.parts)
    }

    fn actions(&self, world: &World, moves: &mut Vec<Action>) {
        if self.may_go_on() {
            Action::all(&self.config, world, moves);
        }
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut play = Play::new(&self.config, world.clone());
        action.play(&mut play);
        Some(play.end(&self.parts).0)
    }

    fn properties(&self) -> Vec<Property<Explored>> {
        vec![
            Property::always("S1", |_, world| holds(world, Theorem::OneWritablePrimary)),
            Property::always("S2", |_, world| holds(world, Theorem::OneOwnerAnEpoch)),
            Property::always("S3", |_, world| holds(world, Theorem::PromotedByVotes)),
            Property::always("S4", |_, world| holds(world, Theorem::Succession)),
            Property::always("recovery", Explored::recovers),
        ]
    }

    /// States beyond the boundary are not expanded. A theorem that is broken by the step across it still
    /// counts.
    fn within_boundary(&self, world: &World) -> bool {
        world.theorems.breach.is_some() || world.theorems.highest() <= Epoch(self.config.epochs)
    }
}
