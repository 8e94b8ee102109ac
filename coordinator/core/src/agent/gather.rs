//! Promotion in `quorum`, where each commit is at some of the standbys only. An heir first asks the others
//! for their positions, and fetches what it lacks. The rules are those of [`crate::log::replication`].
//!
//! The heir stays primary of its epoch meanwhile, so that witnesses name no other instance: another could be
//! promoted no sooner. It waits without limit until enough others have answered, and reports which ones are
//! missing. Then it receives what it lacks from the furthest. Only if that fails does it step down, in favour
//! of the furthest if possible.
//!
//! In `sync` and `bounded` an heir waits for no position. It fetches WAL only if a witness has told it of a standby
//! that is ahead of its buffer (`buffering`), and only for a short time.

use super::decisions::Decisions;
use super::hindrance::Hindrance;
use super::interface::{Note, Observation, Output, Task, Upstream};
use super::timeline::promotion;
use crate::ids::{Epoch, InstanceName, Lsn, Position};
use crate::log::replication::Configuration;
use crate::message::Role;
use crate::mutant::{self, Mutant};
use crate::time::Time;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long an heir fetches WAL that it does not need. It does so because the standby that has this WAL would
/// have to be rewound.
const OPTIONAL_FETCH: Duration = Duration::from_secs(1);
/// Without a prepared connection, its receiver needs up to this many round trips to log in.
const LOGIN_ROUND_TRIPS: u32 = 10;
/// The limit once the receiver is connected. A rewind would stop commits for much longer, but the promotion has a
/// time limit too.
const CONNECTED_FETCH: Duration = Duration::from_secs(4);

/// What was heard of the other instances' positions.
#[derive(Clone, Hash, Default, Debug)]
pub(super) struct Gathering {
    /// For each instance, the epoch below which it receives from no primary, and its position after that.
    heard: BTreeMap<InstanceName, (Epoch, Position)>,
    /// The epoch for which enough positions are known, and since when they are.
    enough_since: Option<(Epoch, Time)>,
    /// The highest epoch of a primary that has told a witness of its promotion.
    promoted: Epoch,
    /// What the heir waits for, as last noted.
    noted: Option<Hindrance>,
    /// The epoch below which this instance last said that it receives from no primary.
    detached: Epoch,
    /// The end of the WAL that a promotion would append. It never counts as an answer in `quorum`.
    buffered: Lsn,
}

/// Orders positions by timeline, then by place. The timeline of a later epoch has the higher number.
fn far(position: Position) -> (u32, Lsn) {
    (position.timeline, position.flushed)
}

/// The configuration that the heir gathers by: the latest that the voters or the log here know. None if the
/// heir need not gather.
fn configuration(decisions: &Decisions) -> Option<&Configuration> {
    decisions.own_epoch()?;
    let certificate = decisions.own_certificate();
    let (revision, voted) = certificate.map(|held| held.configuration()).unwrap_or_default();
    match decisions.group() {
        Some(group) if group.revision >= revision => group.configuration.as_ref(),
        _ => voted,
    }
    .filter(|configuration| configuration.must_gather() && !mutant::on(Mutant::HeirGathersNobody))
}

/// How many members have to answer, this instance included.
fn needed(configuration: &Configuration) -> usize {
    configuration.to_gather() - usize::from(mutant::on(Mutant::GathersOneTooFew))
}

/// The task that makes this standby receive from another one, unless it does so already.
fn fetch(from: Upstream, why: &'static str, seen: &Observation) -> Option<(Task, &'static str)> {
    (seen.following.as_ref() != Some(&from)).then_some((Task::Follow(from), why))
}

/// How long an heir may fetch WAL that it does not need from this standby.
fn fetch_limit(from: &Upstream, seen: &Observation, round_trip: Duration) -> Duration {
    if mutant::on(Mutant::FetchCutShort) {
        OPTIONAL_FETCH
    } else if seen.streaming && seen.following.as_ref() == Some(from) {
        CONNECTED_FETCH
    } else {
        (round_trip * LOGIN_ROUND_TRIPS).clamp(OPTIONAL_FETCH, CONNECTED_FETCH)
    }
}

impl Gathering {
    pub fn set_buffered(&mut self, end: Lsn) {
        self.buffered = end;
    }

    /// Notes another instance's position, unless a position for a later epoch is known.
    pub fn heard_position(&mut self, instance: InstanceName, epoch: Epoch, position: Position) {
        let last_epoch = self.heard.get(&instance).map_or(Epoch(0), |(last_epoch, _)| *last_epoch);
        if epoch >= last_epoch {
            self.heard.insert(instance, (epoch, position));
        }
    }

    /// A witness has heard from the primary of that epoch that it is promoted.
    pub fn heard_promoted(&mut self, epoch: Epoch) {
        self.promoted = epoch.max(self.promoted);
    }

    /// This standby receives from no primary below that epoch any more. Returns whether an heir may wait to
    /// hear that.
    pub fn detach(&mut self, detached: Epoch, decisions: &Decisions) -> bool {
        let before = std::mem::replace(&mut self.detached, detached);
        detached > before && decisions.primary_gathers()
    }

    /// Whether the decided primary may still lack what others have. Until it is known to be promoted, no
    /// instance is rewound to it or copied from it.
    pub fn primary_may_lack(&self, decisions: &Decisions) -> bool {
        let promoted = self.promoted >= decisions.seen();
        decisions.primary_gathers() && !promoted && !mutant::on(Mutant::BecomesLikeWhoLacks)
    }

    /// How many of the members have answered, and how many of those have no more than this instance. This
    /// instance counts in both.
    fn answers(
        &self,
        configuration: &Configuration,
        decisions: &Decisions,
        seen: &Observation,
    ) -> (usize, usize) {
        let own_position = far(seen.position);
        let comparisons = configuration.members.iter().filter_map(|name| match self.heard.get(name) {
            _ if name == decisions.me() => Some(true),
            Some((detached, position)) if *detached >= decisions.acted() => {
                Some(far(*position) <= own_position)
            }
            _ => None,
        });
        let comparisons: Vec<bool> = comparisons.collect();
        (comparisons.len(), comparisons.iter().filter(|passed| **passed).count())
    }

    /// The furthest of the members that have answered and have more than this instance.
    fn furthest(
        &self,
        configuration: &Configuration,
        decisions: &Decisions,
        seen: &Observation,
    ) -> Option<Upstream> {
        let own_position = far(seen.position);
        let answered = self.heard.iter().filter(|(name, (detached, position))| {
            configuration.members.contains(*name)
                && *detached >= decisions.acted()
                && far(*position) > own_position
        });
        let (name, _) = answered.max_by_key(|(_, (_, position))| far(*position))?;
        decisions.locate(name)
    }

    /// The furthest standby that has more WAL on the timeline of this instance.
    /// Rule "An heir catches up with its standbys" in `docs/internals/protocol.md`.
    fn furthest_on_timeline(&self, decisions: &Decisions, seen: &Observation) -> Option<Upstream> {
        let ahead = self.heard.iter().filter(|(_, (_, position))| {
            position.timeline == seen.position.timeline
                && position.flushed > seen.position.flushed.max(self.buffered)
        });
        let (name, _) = ahead.max_by_key(|(_, (_, position))| position.flushed)?;
        decisions.locate(name)
    }

    /// The next task of an heir that holds its lease, while its PostgreSQL is a standby.
    pub fn next_task(
        &self,
        epoch: Epoch,
        decisions: &Decisions,
        seen: &Observation,
        round_trip: Duration,
        now: Time,
    ) -> Option<(Task, &'static str)> {
        let promote = promotion(epoch, decisions, seen.position.timeline)
            .map(|task| (task, "this instance was chosen and holds its lease"));
        let waited = self.enough_since(decisions).map_or(Duration::ZERO, |since| now.since(since));
        let Some(of) = configuration(decisions) else {
            return match self.furthest_on_timeline(decisions, seen) {
                Some(ahead) if waited < fetch_limit(&ahead, seen, round_trip) => {
                    fetch(ahead, "it has more WAL, and would need a rewind", seen)
                }
                _ => promote,
            };
        };
        let (answers, passed) = self.answers(of, decisions, seen);
        if answers < needed(of) {
            return None;
        }
        let Some(ahead) = self.furthest(of, decisions, seen) else { return promote };
        if waited >= fetch_limit(&ahead, seen, round_trip) && passed >= needed(of) {
            return promote;
        }
        fetch(ahead, "it may have acknowledged commits that are missing here", seen)
    }

    /// This instance could not turn to another one. Returns whether it is an heir that does without that WAL.
    pub fn give_up_fetching(&mut self, decisions: &Decisions) -> bool {
        let is_optional = decisions.own_epoch().is_some() && configuration(decisions).is_none();
        if is_optional {
            self.heard.clear();
        }
        is_optional
    }

    fn enough_since(&self, decisions: &Decisions) -> Option<Time> {
        let (epoch, since) = self.enough_since?;
        (epoch == decisions.acted()).then_some(since)
    }

    /// Notes since when enough members have answered, and what the heir waits for.
    pub fn watch(&mut self, decisions: &Decisions, seen: &Observation, now: Time, out: &mut Output) {
        let waits = self.hindrance(decisions, seen);
        if waits != self.noted
            && let Some(waits) = &waits
        {
            out.note(Note::Gathers(waits.to_string()));
        }
        let missing = matches!(waits, Some(Hindrance::PositionsMissing { .. }));
        self.noted = waits;
        if missing {
            self.enough_since = None;
        } else if self.enough_since(decisions).is_none() {
            self.enough_since = Some((decisions.acted(), now));
        }
    }

    /// Since when the heir has had all it needs to be promoted, except the WAL of another instance. `None`
    /// while it lacks answers.
    pub fn promotable_since(&self, decisions: &Decisions) -> Option<Time> {
        match configuration(decisions) {
            Some(_) => self.enough_since(decisions),
            None => Some(Time::ZERO),
        }
    }

    /// The instance that should take over instead of an heir that could not fetch its WAL.
    pub fn better_heir(&self, decisions: &Decisions, seen: &Observation) -> Option<InstanceName> {
        if seen.role != Role::Standby {
            return None;
        }
        self.furthest(configuration(decisions)?, decisions, seen).map(|ahead| ahead.instance)
    }

    /// What the heir waits for before it is promoted.
    pub fn hindrance(&self, decisions: &Decisions, seen: &Observation) -> Option<Hindrance> {
        if seen.role != Role::Standby {
            return None;
        }
        let configuration = configuration(decisions)?;
        let (answers, needed) = (self.answers(configuration, decisions, seen).0, needed(configuration));
        if answers >= needed {
            let ahead = self.furthest(configuration, decisions, seen);
            return ahead.map(|ahead| Hindrance::Behind { fetches_from: ahead.instance });
        }
        let silent = configuration.members.iter().filter(|name| {
            let has_answered =
                self.heard.get(*name).is_some_and(|(detached, _)| *detached >= decisions.acted());
            !has_answered && *name != decisions.me()
        });
        Some(Hindrance::PositionsMissing { needed: needed - answers, silent: silent.cloned().collect() })
    }
}
