//! Which region of a union a port leads to, and when transactions may start there.
//!
//! All sessions of a port use one region, because a pool spreads a user's requests over its connections. After a move,
//! transactions wait until the new region has what the port has acknowledged elsewhere. A wrong choice costs latency and
//! merge conflicts, but no data: every region may write.

mod advice;
mod region;

pub use advice::Step;
pub use region::{Health, Listing, Token};

use crate::Time;
use crate::mutant::{self, Mutant};
use crate::topology::{HEARTBEAT, Name};
use region::Region;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long transactions wait for the last writes of a lost region.
const LOSS_PATIENCE: Duration = Duration::from_millis(200);
/// A port makes no optional move within this time after its last one, nor to a region that was lost within it.
const STEADY: Duration = Duration::from_secs(3);
/// A new proxy waits this long for its own region, which need not be the first to answer.
const STARTUP: Duration = Duration::from_secs(1);
/// The interval of tokens and of looks for them, while nothing depends on either.
const RELAXED: Duration = Duration::from_secs(1);
/// How long open transactions can go on in a region that has left the union.
const FAREWELL: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// To the nearest healthy region.
    Local,
    Home,
}

impl Port {
    pub const BOTH: [Port; 2] = [Port::Local, Port::Home];

    pub fn name(self) -> &'static str {
        match self {
            Port::Local => "local",
            Port::Home => "home",
        }
    }
}

/// What the nodes say about a union. Regions go by the names of their groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// The union's id and revision.
    pub version: (u64, u64),
    pub database: String,
    pub home: Name,
    /// Those that clients may use.
    pub members: BTreeMap<Name, Listing>,
}

#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    pub hold: Duration,
    /// After this silence a region is lost.
    pub region: Duration,
}

#[derive(Default)]
struct Route {
    target: Option<Name>,
    moved: Time,
    /// When the port last acknowledged a commit in each region.
    written: BTreeMap<Name, Time>,
    /// The regions whose writes the target may lack, and since when transactions wait for them.
    awaited: BTreeMap<Name, Time>,
}

#[derive(Default)]
pub struct Regions {
    membership: Membership,
    regions: BTreeMap<Name, Region>,
    routes: [Route; 2],
    /// When the members were first known.
    started: Option<Time>,
    is_dissolved: bool,
    has_changed: bool,
}

impl Regions {
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Also true for a while after it has left.
    pub fn knows(&self, name: &str) -> bool {
        self.regions.contains_key(name)
    }

    pub fn target(&self, port: Port) -> Option<&Name> {
        self.routes[port as usize].target.as_ref()
    }

    /// Whether a transaction that reached the proxy at this time may start in this region.
    pub fn admits(&self, port: Port, name: &Name, arrival: Time) -> bool {
        let mut awaited = self.routes[port as usize].awaited.keys();
        self.target(port) == Some(name) && awaited.all(|source| self.has_arrived(source, name, arrival))
    }

    /// Whether the port's sessions should stop waiting for answers from this region.
    pub fn has_abandoned(&self, port: Port, name: &Name) -> bool {
        self.target(port).is_some_and(|target| target != name)
            && self.regions.get(name).is_none_or(Region::is_gone)
    }

    /// Whether `target` is known to have all that `source` had acknowledged at this time.
    pub fn has_arrived(&self, source: &Name, target: &Name, time: Time) -> bool {
        source == target || self.regions.get(target).is_some_and(|region| region.arrived(source) > Some(time))
    }

    /// For `/status`.
    pub fn state(&self, name: &Name) -> &'static str {
        let Some((region, listing)) = self.regions.get(name).zip(self.membership.members.get(name)) else {
            return "removed";
        };
        match self.target(Port::Local) {
            _ if !region.is_usable() => "unavailable",
            _ if listing.is_drained => "drained",
            Some(current) if !self.keeps_up(current, name) => "behind",
            _ => "ready",
        }
    }

    /// Ignores a node that is behind.
    pub fn set_membership(&mut self, membership: Membership, now: Time) {
        if membership.version < self.membership.version {
            return;
        }
        if membership.version.0 != self.membership.version.0 {
            // Another union of the same name refuses these tokens.
            self.regions.values_mut().for_each(Region::forget_tokens);
        }
        for name in membership.members.keys() {
            self.regions.entry(name.clone()).or_insert_with(|| Region::new(now));
        }
        self.started.get_or_insert(now);
        self.membership = membership;
        self.is_dissolved = false;
    }

    /// The union was deleted. Its regions no longer have the same rows, so sessions stay where they are.
    pub fn dissolve(&mut self) {
        self.is_dissolved = true;
    }

    pub fn observe(&mut self, name: &str, health: Health, timeouts: Timeouts, now: Time) {
        if let Some(region) = self.regions.get_mut(name) {
            let was_gone = region.is_gone();
            region.observe(health, timeouts.region, now);
            self.has_changed |= region.is_gone() != was_gone;
        }
    }

    /// Whether the proxy can check passwords there.
    pub fn set_up(&mut self, name: &str, is_set_up: bool) {
        if let Some(region) = self.regions.get_mut(name) {
            region.is_set_up = is_set_up;
        }
    }

    /// Call this before the client learns of the commit.
    pub fn note_commit(&mut self, port: Port, name: &Name, now: Time) {
        // A transaction that was open during the move. Over a broken link, each one would stall the port for `hold`.
        let is_late = self.target(port).is_some_and(|target| target != name && self.keeps_up(name, target));
        let route = &mut self.routes[port as usize];
        route.written.insert(name.clone(), now);
        if is_late && !mutant::on(Mutant::LateCommitIgnored) {
            route.awaited.entry(name.clone()).or_insert(now);
        }
    }

    /// Tokens are taken in advance, because a lost region cannot be asked.
    pub fn needs_token(&self, name: &Name, now: Time) -> bool {
        let last = self.regions.get(name).and_then(Region::last_token);
        let age = last.map_or(Duration::MAX, |last| now.saturating_sub(last));
        self.routes.iter().any(|route| match route.written.get(name) {
            Some(written) if Some(*written) >= last => age >= HEARTBEAT || route.awaited.contains_key(name),
            _ => route.target.as_ref() == Some(name) && age >= RELAXED && !self.is_urgent(),
        })
    }

    /// `None` if the region has failed to give one.
    pub fn add_token(&mut self, name: &str, token: Option<Token>) {
        if let Some(region) = self.regions.get_mut(name) {
            region.add_token(token);
        }
    }

    /// The tokens of other regions to look for in this one now.
    pub fn tokens_to_find(&self, name: &Name, now: Time) -> Vec<(Name, Token)> {
        let is_urgent = self.is_urgent();
        let target = self.regions.get(name).filter(|region| is_urgent || now >= region.searched + RELAXED);
        let Some(target) = target else { return Vec::new() };
        let sources = self.regions.iter().filter(|(source, _)| *source != name);
        let samples = sources.flat_map(|(source, region)| {
            region.sample_tokens(target.arrived(source)).map(|token| (source.clone(), token.clone()))
        });
        samples.collect()
    }

    /// Takes those of [`Regions::tokens_to_find`] that the region had, when it was asked at this time.
    pub fn found_tokens(&mut self, name: &Name, found: &[(Name, Token)], asked: Time) {
        let Some(region) = self.regions.get_mut(name) else { return };
        region.searched = asked;
        for (source, token) in found {
            region.note_arrival(source, token);
        }
        self.has_changed |= !found.is_empty() && self.is_urgent();
    }

    /// Call this after every change, and regularly. Returns whether sessions have to look again.
    pub fn refresh(&mut self, timeouts: Timeouts, now: Time) -> bool {
        self.regions.retain(|name, region| {
            if self.membership.members.contains_key(name) {
                region.listed = now;
            }
            now <= region.listed + FAREWELL
        });
        let home = self.membership.members.get_key_value(&self.membership.home).map(|(name, _)| name);
        for (port, target) in [(Port::Local, self.choose(now).cloned()), (Port::Home, home.cloned())] {
            if self.target(port) != target.as_ref() {
                self.move_to(port, target, now);
            }
            self.end_waits(port, timeouts.hold, now);
        }
        std::mem::take(&mut self.has_changed)
    }

    /// Whether a port is moving, or may be about to.
    fn is_urgent(&self) -> bool {
        self.routes.iter().any(|route| !route.awaited.is_empty())
            || self.target(Port::Local).is_some_and(|name| !self.is_usable(name))
    }

    fn is_usable(&self, name: &str) -> bool {
        self.regions.get(name).is_some_and(Region::is_usable)
    }

    fn keeps_up(&self, source: &Name, target: &Name) -> bool {
        let regions = self.regions.get(source).zip(self.regions.get(target));
        source == target || regions.is_none_or(|(origin, region)| region.keeps_up(source, origin))
    }

    /// Where the local port would go if it had to choose now.
    pub fn best(&self, except: Option<&Name>) -> Option<&Name> {
        let usable =
            self.membership.members.iter().filter(|(name, _)| Some(*name) != except && self.is_usable(name));
        let (best, _) = usable.min_by_key(|(name, listing)| {
            let is_behind = self.target(Port::Local).is_some_and(|current| !self.keeps_up(current, name));
            let is_behind = is_behind && !mutant::on(Mutant::LaggingRegionChosen);
            (listing.is_drained, is_behind, !listing.is_local, self.regions[*name].round_trip)
        })?;
        (!self.is_dissolved).then_some(best)
    }

    fn choose(&self, now: Time) -> Option<&Name> {
        let members = &self.membership.members;
        let current = self.target(Port::Local).filter(|name| members.contains_key(*name));
        let Some(best) = self.best(None) else { return current };
        let listing = members[best];
        match current {
            Some(current) => Some(if self.is_worth_moving(current, best, now) { best } else { current }),
            None if listing.is_local && !listing.is_drained => Some(best),
            None => self.started.is_some_and(|started| now >= started + STARTUP).then_some(best),
        }
    }

    fn is_worth_moving(&self, current: &Name, best: &Name, now: Time) -> bool {
        let [from, to] = [current, best].map(|name| &self.regions[name]);
        let [old, new] = [current, best].map(|name| self.membership.members[name]);
        if from.is_lost || old.is_drained && !new.is_drained {
            return true;
        }
        let margin = Duration::from_millis(10).max(from.round_trip / 5);
        let is_nearer = new.is_local || !old.is_local && to.round_trip + margin < from.round_trip;
        let calm_since = to.last_lost.max(self.routes[Port::Local as usize].moved);
        from.is_usable() && is_nearer && now >= calm_since + STEADY
    }

    fn move_to(&mut self, port: Port, target: Option<Name>, now: Time) {
        let former = self.target(port).filter(|name| self.is_usable(name)).cloned();
        let route = &mut self.routes[port as usize];
        // What sessions have merely read there should not vanish either.
        route.written.extend(former.map(|name| (name, now)));
        route.awaited = route.written.keys().map(|name| (name.clone(), now)).collect();
        route.target = target;
        route.moved = now;
        self.has_changed = true;
    }

    fn end_waits(&mut self, port: Port, hold: Duration, now: Time) {
        let route = &self.routes[port as usize];
        let Some(target) = &route.target else { return };
        let ended = route.awaited.iter().filter(|(source, since)| {
            let can_send =
                self.regions.get(*source).is_some_and(|region| !region.is_lost && region.gives_tokens);
            // Transactions must get their warning before `hold` fails them.
            let patience = if can_send { hold - hold / 10 } else { LOSS_PATIENCE };
            now >= **since + patience || self.has_arrived(source, target, route.written[*source])
        });
        for source in ended.map(|(source, _)| source.clone()).collect::<Vec<_>>() {
            self.routes[port as usize].awaited.remove(&source);
            self.has_changed = true;
        }
    }
}
