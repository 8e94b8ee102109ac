//! Receiving WAL through another standby, as the tag `replicate_from` asks ([`crate::log::tags`]), and when to
//! stop that for a while.
//!
//! This instance's own WAL receiver shows whether that standby lives. While it receives nothing, the
//! instance follows the primary. It tries the standby again later, at growing intervals. A standby that went
//! too far to follow is therefore found at the primary, like any other, and is rewound to the primary.
//!
//! The upstream standby can run and still receive no WAL. PostgreSQL notices that only after a minute. This module
//! notices it earlier: the primary's position grows, and nothing arrives here. The witnesses tell the primary's position.
//!
//! Both take seconds, in which readers get old data. The group often knows sooner: see [`Standing`].

use super::{Postgres, Stream};
use crate::agent::decisions::Decisions;
use crate::agent::interface::Upstream;
use crate::ids::{InstanceName, Lsn};
use crate::log::tags::{is_edge, tags, upstream_of};
use crate::message::Role;
use crate::mutant::{self, Mutant};
use crate::time::Time;
use std::time::Duration;

/// How long an instance tries in vain to receive from the standby. Shorter than the lapse that costs it its
/// place in the succession, and than the time after which it counts as diverged.
const PATIENCE: Duration = Duration::from_millis(1_500);
/// How long a connected standby may send nothing while the primary moves on. Longer than any WAL takes on its
/// way.
const STALLED: Duration = Duration::from_secs(5);
/// The first and the longest time for which the instance follows the primary instead.
const AGAIN: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(300));
/// The round trips that an edge adds to each time limit for a new stream. Between continents, the login alone takes
/// longer than [`PATIENCE`].
const HANDSHAKE_ROUND_TRIPS: u32 = 10;
/// A longer round trip was measured across an outage.
const LONGEST_ROUND_TRIP: Duration = Duration::from_millis(500);

/// What the group's decisions say about the instance in `replicate_from`.
/// Rule "No standby waits for a dropped upstream" in `docs/internals/protocol/availability.md`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
enum Standing {
    /// A healthy standby can be outside the succession, so that alone says nothing.
    #[default]
    Unknown,
    Primary,
    Candidate,
    /// It was the primary or in the succession, and has sent no WAL since.
    Dropped,
}

#[derive(Clone, Hash, Default, Debug)]
pub(super) struct Cascade {
    /// The instance that `standing` is about.
    tagged: Option<InstanceName>,
    standing: Standing,
    /// How far it had received from the standby, and when it first was there.
    received: Option<(Lsn, Time)>,
    /// The primary's position as the witnesses tell it, and when it was first heard.
    ahead: (Lsn, Time),
    /// When the primary last moved on from a position that had arrived here.
    behind_since: Time,
    /// Until then the instance follows the primary, and longer while the standby is dropped.
    direct_until: Option<Time>,
    /// How often in a row the standby was given up.
    failures: u32,
    /// Zero except at an edge, which has no place in the succession to lose by waiting.
    handshake: Duration,
}

impl Cascade {
    /// The instance has received for long enough.
    pub fn works(&mut self) {
        if self.direct_until.is_none() && !self.lags() {
            self.failures = 0;
        }
    }

    /// Notes the primary's position, which matters only while the instance receives through another standby.
    pub fn primary_is_at(&mut self, ahead: Lsn, now: Time) {
        if self.received.is_some() && ahead > self.ahead.0 {
            if !self.lags() {
                self.behind_since = now;
            }
            self.ahead = (ahead, now);
        }
    }

    fn update_standing(&mut self, decisions: &Decisions, now: Time) {
        let Some(group) = decisions.group() else { return };
        let tagged = tags(group, decisions.me()).and_then(|tags| tags.replicate_from.as_ref());
        if self.tagged.as_ref() != tagged || mutant::on(Mutant::DroppedUpstreamAwaited) {
            self.tagged = tagged.cloned();
            self.standing = Standing::Unknown;
        }
        let Some(tagged) = tagged else { return };
        if decisions.primary().is_some_and(|primary| primary.instance == *tagged) {
            self.standing = Standing::Primary;
        } else if group.succession.contains(tagged) {
            self.standing = Standing::Candidate;
        } else if self.standing != Standing::Unknown {
            if self.standing == Standing::Primary {
                self.direct_until = Some(now);
            }
            self.standing = Standing::Dropped;
        }
    }

    fn note_received(&mut self, received: Option<Lsn>, now: Time) {
        let before = self.received.map(|(at, _)| at);
        if before != received {
            self.received = received.map(|at| (at, now));
        }
        if self.standing == Standing::Dropped && before.is_some() && before < received {
            self.standing = Standing::Unknown;
        }
    }

    /// Whether the primary is known to be further.
    fn lags(&self) -> bool {
        self.received.is_some_and(|(received, _)| received < self.ahead.0)
    }

    /// Whether nothing has come for too long although the primary has written more. The primary must still be
    /// writing: the missing WAL of a dead primary is nowhere to be had.
    fn stalled(&self, now: Time) -> bool {
        let writes = now < self.ahead.1 + PATIENCE;
        let Some((_, since)) = self.received else { return false };
        let is_lost = self.standing == Standing::Dropped && now >= since.max(self.behind_since) + PATIENCE;
        self.lags() && (is_lost || now >= since + STALLED) && writes
    }
}

/// The standby that this instance shall receive through by the log, while another instance is primary.
pub(super) fn configured(decisions: &Decisions) -> Option<Upstream> {
    let (group, primary) = (decisions.group()?, decisions.primary()?);
    decisions.locate(upstream_of(group, decisions.me(), &primary.instance)?)
}

impl Postgres {
    /// The instance to receive from: the standby that this one shall receive through, if that works, else the
    /// primary.
    pub fn upstream(&self, decisions: &Decisions) -> Option<Upstream> {
        self.cascades_from(decisions).or_else(|| decisions.primary())
    }

    /// The instance to start with as a standby. After a failure it is the primary, and after the next failure
    /// again the standby that this one shall receive through. A copy may need WAL that no instance has any
    /// more, and only the primary can show that.
    pub(super) fn first_upstream(&self, primary: Upstream, decisions: &Decisions) -> Upstream {
        if self.failures.is_multiple_of(2) {
            self.cascades_from(decisions).unwrap_or(primary)
        } else {
            primary
        }
    }

    /// The standby to receive from now, if not the primary. In `sync`, an instance that confirms commits
    /// stays with the primary. If it left, commits would wait until the primary lets go of it.
    fn cascades_from(&self, decisions: &Decisions) -> Option<Upstream> {
        let group = decisions.group()?;
        let confirms = group.terms.mode.waits_for_standbys() && group.succession.contains(decisions.me());
        if confirms || self.cascade.direct_until.is_some() {
            return None;
        }
        configured(decisions)
    }

    /// The standby that PostgreSQL was told to receive through.
    pub fn through(&self, decisions: &Decisions) -> Option<InstanceName> {
        let followed = self.seen.following.as_ref()?;
        let other = decisions.primary().is_some_and(|primary| primary.instance != followed.instance);
        let standby = other && configured(decisions).as_ref() == Some(followed);
        (standby && self.seen.role == Role::Standby).then(|| followed.instance.clone())
    }

    /// A witness tells the primary's position.
    pub fn primary_is_at(&mut self, ahead: Lsn, now: Time) {
        self.cascade.primary_is_at(ahead, now);
    }

    /// Notes the round trip to the farthest node, as an estimate for that to any upstream.
    pub fn note_distance(&mut self, round_trip: Duration, decisions: &Decisions) {
        let is_at_edge = decisions.group().is_some_and(|group| is_edge(group, decisions.me()));
        self.cascade.handshake = if is_at_edge {
            round_trip.min(LONGEST_ROUND_TRIP) * HANDSHAKE_ROUND_TRIPS
        } else {
            Duration::ZERO
        };
    }

    /// Evaluates a look at PostgreSQL. Gives the standby up when it sends nothing, or nothing new, and tries
    /// it again in time.
    pub(super) fn watch_cascade(&mut self, decisions: &Decisions, now: Time) {
        self.cascade.update_standing(decisions, now);
        let seen = &self.seen;
        let has_upstream = seen.role == Role::Standby
            && seen.following.is_some()
            && seen.following == self.cascades_from(decisions);
        let (asks, silent) = (self.asks(), has_upstream && self.gets_nothing(PATIENCE, now));
        let received = (has_upstream && seen.streaming).then_some(seen.position.received);
        let cascade = &mut self.cascade;
        let delay = if cascade.standing == Standing::Dropped { AGAIN.1 } else { Duration::ZERO };
        // A standby asks for WAL only after it has replayed what it has. Until then it would receive nothing
        // from another upstream either, and stays with the primary.
        cascade.direct_until.take_if(|until| asks && now >= *until + delay);
        cascade.note_received(received, now);
        if silent || asks && cascade.stalled(now) {
            cascade.received = None;
            cascade.direct_until = Some(now + (AGAIN.0 * (1 << cascade.failures.min(5))).min(AGAIN.1));
            cascade.failures = cascade.failures.saturating_add(1);
        }
    }

    /// Whether the standby has replayed all local WAL, and asks an upstream for more.
    pub(super) fn asks(&self) -> bool {
        self.seen.asks || mutant::on(Mutant::ReplayingTakenForStray)
    }

    /// Whether the standby asks its upstream for more, and has got nothing for so long.
    pub(super) fn gets_nothing(&self, patience: Duration, now: Time) -> bool {
        let patience = patience + self.cascade.handshake;
        self.asks() && matches!(self.stream, Stream::Waiting { since, .. } if now >= since + patience)
    }
}
