//! How long writes stop, as formulas of distances and terms.
//!
//! [`crate::leader::forecast`] finds the distances in the reports of a running cluster, and `regent plan` finds them in
//! its data. `docs/internals/planner.md` compares the results with measurements.

use crate::agent::REPORT_INTERVAL;
use crate::log::command::Terms;
use crate::log::replication::Policy;
use crate::majority::quorum::majority;
use crate::time::{held, to_hold};
use std::time::Duration;

/// One flush, which makes a vote durable.
const FLUSH: Duration = Duration::from_millis(5);
/// How many bytes of WAL an heir replays in a second. This is an assumption: agents do not measure it. One process
/// replays, faster than this with the data in memory, and slower if it has to read each block from disk.
const REPLAYED_IN_A_SECOND: u32 = 50_000_000;
/// From the certificate until PostgreSQL is promoted and its gate is open, with its files in memory.
const PROMOTION: Duration = Duration::from_millis(70);
/// The time a standby needs to disconnect from the old primary and report its position.
const TURN: Duration = Duration::from_millis(30);
/// Until a client knows the new primary and is connected.
const RECONNECT: Duration = Duration::from_millis(20);
/// Until a PostgreSQL that has just made a checkpoint has stopped.
const STOP: Duration = Duration::from_millis(50);
/// Until PostgreSQL has started, if no start has been seen.
const START: Duration = Duration::from_millis(300);
/// Round trips until a standby confirms to a new primary. It connects and logs in (five), and asks for the
/// identity and history of the primary (two). It receives the end of the old timeline and leaves it (two),
/// begins on the new one (two), and confirms (one).
const CONFIRMING: u32 = 12;
/// The same if it has a connection with a login already: it asks for WAL until the primary is promoted, receives it,
/// and confirms. Single trials take 1.6 to 3.4 round trips.
const CONFIRMING_CONNECTED: u32 = 2;
/// Bytes that a new connection sends before the first answer: ten packets (RFC 6928). The amount doubles with
/// each round trip.
const FIRST_SENT: u64 = 10 * 1_448;

/// The time until a majority of that many witnesses has answered. `None` if too few of them answer.
pub fn of_majority(times: impl IntoIterator<Item = Duration>, witnesses: usize) -> Option<Duration> {
    let mut times: Vec<Duration> = times.into_iter().collect();
    times.sort_unstable();
    times.get(majority(witnesses) - 1).copied()
}

/// What lies between the end of one primary and the first commit of the next.
#[derive(Clone, Copy, Debug)]
pub struct Takeover {
    /// The way of the last vote that the heir needs.
    pub vote: Duration,
    /// The WAL that the heir has not replayed, in bytes. A query may hold up the replay until the promotion begins.
    pub unreplayed: u64,
    /// What the disk adds to the promotion: a WAL segment, a file for each unlogged relation, and small flushes.
    pub promotion_io: Duration,
    /// See [`first_commit`].
    pub first_commit: Duration,
}

impl Takeover {
    /// From the loss of the primary. An heir that gathers asks the other standbys first. They hear of the decision
    /// when it does, so only their answer takes time.
    pub fn failover(self, suspicion: Duration, gathers: bool) -> Duration {
        let gathering = if gathers { self.vote + TURN } else { Duration::ZERO };
        suspicion + gathering + self.total()
    }

    /// The old primary stops, which takes a round trip to the new one. The way of a vote begins with the release of
    /// the old primary.
    pub fn switchover(self, round_trip: Duration) -> Duration {
        STOP + round_trip + self.total()
    }

    fn total(self) -> Duration {
        let replay = Duration::from_secs(self.unreplayed) / REPLAYED_IN_A_SECOND;
        FLUSH + self.vote + replay + PROMOTION + self.promotion_io + RECONNECT + self.first_commit
    }
}

/// An instance stops, which takes a primary a round trip to its heir, and starts again.
pub fn restart(round_trip: Duration, last_start: Option<Duration>, first_commit: Duration) -> Duration {
    STOP + round_trip + start(last_start) + RECONNECT + first_commit
}

/// Until a stopped PostgreSQL runs again.
pub fn start(last_start: Option<Duration>) -> Duration {
    last_start.unwrap_or(START)
}

/// How a standby reaches a new primary.
#[derive(Clone, Copy, Debug)]
pub enum Stream {
    /// Its agent has a connection with a login already.
    Connected,
    /// PostgreSQL connects by itself, and receives that many bytes of the current WAL file again.
    New { sent_again: u64 },
}

/// The time until a standby confirms to a new primary. One with a connection turns to an heir while that gathers.
pub fn confirmation(round_trip: Duration, stream: Stream, has_gathered: bool) -> Duration {
    match stream {
        Stream::Connected if has_gathered => round_trip,
        Stream::Connected => round_trip * CONFIRMING_CONNECTED,
        Stream::New { sent_again } => round_trip * (CONFIRMING + (sent_again / FIRST_SENT + 1).ilog2()),
    }
}

/// A standby that a primary has after a change.
#[derive(Clone, Copy, Debug)]
pub struct Standby {
    /// See [`confirmation`].
    pub confirms_after: Duration,
    /// Whether it is behind the new primary in the succession.
    pub follows: bool,
}

/// Whether a new primary acknowledges its first commits alone, because no standby could take over from it.
/// Rule "A new primary proceeds alone" in `docs/internals/protocol.md`.
pub fn proceeds_alone(terms: &Terms, is_followed: bool) -> bool {
    terms.policy == Policy::Proceed && !is_followed
}

/// Whether commits wait while no standby confirms them.
pub fn needs_standby(terms: &Terms) -> bool {
    terms.mode.waits_for_standbys() && terms.policy != Policy::Degrade
}

/// How long the first commit of a primary waits: for all standbys that follow it, or else for the nearest one. `None`
/// if it waits and there is no standby.
pub fn first_commit(terms: &Terms, standbys: &[Standby]) -> Option<Duration> {
    if !needs_standby(terms) {
        return Some(Duration::ZERO);
    }
    let followers = standbys.iter().filter(|standby| standby.follows);
    let last_follower = followers.map(|standby| standby.confirms_after).max();
    last_follower.or_else(|| standbys.iter().map(|standby| standby.confirms_after).min())
}

/// The ttl, in whole milliseconds, for a lease without breaks. `round_trip` is the one to the nearest
/// witnesses that make a majority. A promise counts from when it was requested, and the next one has to
/// arrive before it ends. The result leaves room for one lost answer. `None` if the present ttl is long
/// enough.
pub fn longer_ttl(ttl: Duration, round_trip: Duration) -> Option<Duration> {
    let next = round_trip + REPORT_INTERVAL;
    (next >= held(ttl)).then(|| to_hold(next + REPORT_INTERVAL))
}
