use crate::Time;
use crate::topology::Name;
use crate::union::{Health, Listing, Membership, Port, Regions, Step, Timeouts, Token};
use std::collections::BTreeMap;

const TIMEOUTS: Timeouts = Timeouts { hold: ms(5000), region: ms(300) };
const STEP: u64 = 10;

const fn ms(count: u64) -> Time {
    Time::from_millis(count)
}

fn ready(round_trip: u64) -> Health {
    Health::Ready { round_trip: ms(round_trip) }
}

/// A proxy in the region a, and the shell around its decisions. The text of a token is its time.
struct World {
    regions: Regions,
    membership: Membership,
    health: BTreeMap<&'static str, Health>,
    /// How long writes take to reach each region.
    lag: BTreeMap<&'static str, u64>,
    now: u64,
}

impl World {
    fn cold() -> World {
        let members =
            ["a", "b", "c"].map(|name| (name.into(), Listing { is_local: name == "a", is_drained: false }));
        World {
            regions: Regions::default(),
            membership: Membership {
                version: (1, 1),
                home: "b".into(),
                members: members.into(),
                ..Membership::default()
            },
            health: [("a", ready(1)), ("b", ready(80)), ("c", ready(60))].into(),
            lag: [("a", 50), ("b", 50), ("c", 50)].into(),
            now: 0,
        }
    }

    fn new() -> World {
        let mut world = World::cold();
        world.run(5000);
        world
    }

    fn run(&mut self, span: u64) {
        for _ in 0..span / STEP {
            self.now += STEP;
            self.regions.set_membership(self.membership.clone(), ms(self.now));
            for (name, health) in self.health.clone() {
                self.regions.observe(name, health, TIMEOUTS, ms(self.now));
                if matches!(health, Health::Ready { .. }) {
                    self.probe(&name.into());
                }
            }
            self.regions.refresh(TIMEOUTS, ms(self.now));
        }
    }

    fn probe(&mut self, name: &Name) {
        let now = ms(self.now);
        self.regions.set_up(name, true);
        let mut tokens = self.regions.tokens_to_find(name, now);
        if !tokens.is_empty() {
            tokens.retain(|(_, token)| token.text().parse::<u64>().unwrap() + self.lag[&**name] <= self.now);
            self.regions.found_tokens(name, &tokens, now);
        }
        if self.regions.needs_token(name, now) {
            self.regions.add_token(name, Token::new(self.now.to_string(), now));
        }
    }

    fn target(&self) -> &str {
        self.regions.target(Port::Local).map_or("", |name| name)
    }

    fn commit(&mut self, name: &str) -> Time {
        self.regions.note_commit(Port::Local, &name.into(), ms(self.now));
        ms(self.now)
    }

    fn drain(&mut self, name: &str, is_drained: bool) {
        self.membership.members.get_mut(name).unwrap().is_drained = is_drained;
    }

    /// How long a transaction that arrives now waits until it can start in this region.
    fn wait_for(&mut self, name: &str) -> u64 {
        let arrival = self.now;
        while !self.regions.admits(Port::Local, &name.into(), ms(arrival)) {
            assert!(self.now < arrival + 60_000, "the port stays in {}", self.target());
            self.run(STEP);
        }
        self.now - arrival
    }

    fn has_reached_c(&self, commit: Time) -> bool {
        self.regions.has_arrived(&"a".into(), &"c".into(), commit)
    }
}

#[test]
fn a_new_proxy_waits_a_second_for_its_own_region() {
    assert_eq!(World::cold().wait_for("a"), STEP);
    let mut world = World::cold();
    world.health.insert("a", Health::Silent);
    assert_eq!(world.wait_for("c"), 1000 + STEP);
}

#[test]
fn a_region_gets_more_time_the_more_of_it_answers() {
    for (health, wait, is_abandoned) in
        [(Health::Silent, 150, true), (Health::Closed, 600, false), (Health::FailingOver, 2300, false)]
    {
        let mut world = World::new();
        world.health.insert("a", health);
        assert_eq!(world.wait_for("c"), wait + STEP);
        assert_eq!(world.regions.has_abandoned(Port::Local, &"a".into()), is_abandoned);
    }
}

#[test]
fn a_pause_of_the_proxy_moves_nothing() {
    let mut world = World::new();
    world.now += 3000;
    world.health.insert("a", Health::Silent);
    world.run(50);
    assert_eq!(world.target(), "a");
}

#[test]
fn after_a_loss_only_the_last_commits_are_in_doubt() {
    let mut world = World::new();
    let early = world.commit("a");
    world.run(60);
    let last = world.commit("a");
    world.health.insert("a", Health::Silent);
    assert_eq!(world.wait_for("c"), 150 + 200 + STEP);
    assert_eq!([early, last].map(|commit| world.has_reached_c(commit)), [true, false]);
}

#[test]
pub fn a_drain_waits_for_all_commits_even_those_after_the_move() {
    let mut world = World::new();
    world.drain("a", true);
    for _ in 0..2 {
        let commit = world.commit("a");
        assert!(world.wait_for("c") < 100);
        assert!(world.has_reached_c(commit));
        world.run(200);
    }
}

#[test]
fn a_drain_over_broken_links_stalls_once_and_for_less_than_hold() {
    let mut world = World::new();
    world.lag.extend([("b", 100_000), ("c", 100_000)]);
    let commit = world.commit("a");
    world.drain("a", true);
    assert_eq!(world.wait_for("c"), 4500 + STEP);
    assert!(!world.has_reached_c(commit));
    world.commit("a");
    assert_eq!(world.wait_for("c"), 0);
}

#[test]
pub fn sessions_return_once_their_region_is_steady_and_has_caught_up() {
    let mut world = World::new();
    for lag in [50, 30_000] {
        world.health.insert("a", Health::Silent);
        world.run(10_000);
        world.health.insert("a", ready(1));
        world.lag.insert("a", lag);
        world.run(lag.max(2900));
        assert_eq!(world.target(), "c");
        world.lag.insert("a", 50);
        assert!(world.wait_for("a") < 1200);
    }
}

#[test]
fn a_drained_region_is_better_than_none_and_jitter_moves_nothing() {
    let mut world = World::new();
    world.drain("a", true);
    world.wait_for("c");
    world.health.insert("b", ready(50));
    world.run(10_000);
    assert_eq!(world.target(), "c");
    world.health.extend([("b", Health::Silent), ("c", Health::Silent)]);
    assert!(world.wait_for("a") < 400);
}

#[test]
fn ports_follow_the_newest_membership_and_home_has_no_substitute() {
    let mut world = World::new();
    let old = world.membership.clone();
    world.health.insert("b", Health::Silent);
    world.run(5000);
    assert_eq!(world.regions.target(Port::Home), Some(&"b".into()));
    assert!(!world.regions.has_abandoned(Port::Home, &"b".into()));

    world.membership.members.remove("a");
    world.membership.home = "c".into();
    world.membership.version = (1, 2);
    let commit = world.commit("a");
    world.wait_for("c");
    assert!(world.has_reached_c(commit));
    world.membership = old;
    world.run(11_000);
    assert_eq!(world.regions.target(Port::Home), Some(&"c".into()));
    assert!(!world.regions.knows("a"));
    world.membership.version = (1, 3);
    assert!(world.wait_for("a") < 3200);
}

#[test]
fn the_sessions_of_a_deleted_union_stay() {
    let mut world = World::new();
    world.regions.dissolve();
    world.membership = Membership::default();
    world.health.insert("a", Health::Silent);
    world.run(1000);
    assert_eq!(world.target(), "a");
}

#[test]
fn a_token_cannot_end_its_literal() {
    assert!(Token::new("u7_1.2-40".to_owned(), ms(0)).is_some());
    assert_eq!(Token::new("u7'".to_owned(), ms(0)), None);
}

#[test]
fn only_a_refused_login_needs_a_grant() {
    assert!(Step::Login.advice("42501").contains("Grant CONNECT"));
    let advice = Step::Query.advice("42501");
    assert!(advice.contains("being created") && !advice.contains("Grant"), "{advice}");
}
