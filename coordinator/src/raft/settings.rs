//! The times of Raft's elections, derived from the longest round trip, and the rules that they must keep.
//!
//! `R` is the round trip to the peer that completes a quorum, with the worst set of dead regions that the
//! cluster has to survive.
//! - A heartbeat times out after the heartbeat interval. So the interval must be longer than `R`, or no
//!   leader ever holds a lease.
//! - A request for a vote times out after the shortest election timeout. So that must be longer than `R` and
//!   the flush of the vote, or no node is ever elected.
//! - A leader accepts proposals while the acknowledgement of a quorum is younger than the longest election
//!   timeout. The acknowledgement of a heartbeat can be as old as the interval, a late tick and `R` together.
//!
//! No promotion waits for these times, so they are chosen to avoid needless elections.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

/// How long a flush may take before an election fails because of it.
const FLUSH: Duration = Duration::from_millis(20);

/// Keeps the log short: a new leader finds each follower's position by bisection, with one round trip per
/// step.
const SNAPSHOT_EVERY: u64 = 32;
const KEEP_AFTER_SNAPSHOT: u64 = 16;

/// The times for elections and heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// The longest round trip with which the cluster still has to work.
    pub max_round_trip: Duration,
    /// The interval between two heartbeats of the leader.
    pub heartbeat: Duration,
    /// The shortest election timeout. It is also the time limit of a request for a vote.
    pub election_min: Duration,
    /// The longest election timeout. It is also how long a follower refuses to vote after it heard the
    /// leader.
    pub election_max: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// No leader would hold a lease.
    #[error(
        "heartbeat interval: expected more than the longest round trip {round_trip:?}, got {got:?}; raise it"
    )]
    Heartbeat {
        got: Duration,
        /// The interval must be longer than this.
        round_trip: Duration,
    },
    /// No node would be elected.
    #[error(
        "shortest election timeout: expected at least {expected:?} (round trip, flush, heartbeat), got {got:?}; raise it"
    )]
    ElectionMin {
        got: Duration,
        /// The shortest allowed timeout.
        expected: Duration,
    },
    /// Proposals would be refused at random.
    #[error(
        "longest election timeout: expected at least {expected:?} (heartbeat, its lateness, round trip), got {got:?}; raise it"
    )]
    ElectionMax {
        got: Duration,
        /// The shortest allowed timeout.
        expected: Duration,
    },
    #[error(
        "longest round trip: expected 1 ms to 10 s, got {0:?}; set it to the measured round trip between the farthest regions"
    )]
    RoundTrip(Duration),
}

impl Settings {
    /// The times for a cluster with at most this round trip between its nodes.
    pub fn for_round_trip(round_trip: Duration) -> Result<Self, SettingsError> {
        if !(Duration::from_millis(1)..=Duration::from_secs(10)).contains(&round_trip) {
            return Err(SettingsError::RoundTrip(round_trip));
        }
        // Rounded up to whole milliseconds: the library counts in them, and rounding down could break a rule.
        let r = round_trip.as_nanos().div_ceil(1_000_000) as u64;
        // On a fast network, the scheduler and the disk set the lower bounds.
        let heartbeat = (r + r / 15).max(100);
        let election_min = heartbeat + FLUSH.as_millis() as u64;
        let election_max = (heartbeat + heartbeat / 5 + r).max(2 * heartbeat + heartbeat / 2);
        let settings = Self {
            max_round_trip: round_trip,
            heartbeat: Duration::from_millis(heartbeat),
            election_min: Duration::from_millis(election_min),
            election_max: Duration::from_millis(election_max),
        };
        settings.check()?;
        Ok(settings)
    }

    pub fn check(&self) -> Result<(), SettingsError> {
        let Self { max_round_trip: r, heartbeat, election_min, election_max } = *self;
        if heartbeat <= r {
            return Err(SettingsError::Heartbeat { got: heartbeat, round_trip: r });
        }
        let expected = (r + FLUSH).max(heartbeat + Duration::from_millis(1));
        if election_min < expected {
            return Err(SettingsError::ElectionMin { got: election_min, expected });
        }
        let expected = (heartbeat + heartbeat / 5 + r).max(election_min + Duration::from_millis(1));
        if election_max < expected {
            return Err(SettingsError::ElectionMax { got: election_max, expected });
        }
        Ok(())
    }

    /// How long to wait for a connection that opens within so many round trips, and for the first answer on it, before
    /// the peer counts as unreachable.
    pub fn connect_timeout(&self, round_trips: u32) -> Duration {
        // One more is for the answer, and one for delays.
        (self.max_round_trip * (round_trips + 2)).max(Duration::from_millis(300))
    }

    pub(super) fn library_config(&self, cluster: &str) -> Result<Config, openraft::ConfigError> {
        let lease = self.election_max.as_millis() as u64;
        Config {
            cluster_name: cluster.to_owned(),
            heartbeat_interval: self.heartbeat.as_millis() as u64,
            election_timeout_min: self.election_min.as_millis() as u64,
            election_timeout_max: lease,
            // A node that comes back must not depose a healthy leader.
            enable_pre_vote: Some(true),
            // A restarted leader has to be elected again. Otherwise it could lead with a state older than the
            // one it has shown.
            enable_leader_restore: Some(false),
            // A leader that can send but hears no answers stops its heartbeats for a while, so that the other
            // nodes elect.
            quorum_loss_probe_interval: Some(2 * lease + 100),
            snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_EVERY),
            max_in_snapshot_log_to_keep: KEEP_AFTER_SNAPSHOT,
            purge_batch_size: KEEP_AFTER_SNAPSHOT,
            replication_lag_threshold: 4 * SNAPSHOT_EVERY,
            max_payload_entries: SNAPSHOT_EVERY,
            // The time limit in milliseconds, for a whole snapshot over a slow connection.
            install_snapshot_timeout: 10_000,
            backoff: Some("20ms 40ms 80ms ...200ms".to_owned()),
            ..Config::default()
        }
        .validate()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    #[test]
    fn at_150_ms_the_times_are_the_measured_ones() {
        let s = Settings::for_round_trip(ms(150)).unwrap();
        assert_eq!((s.heartbeat, s.election_min, s.election_max), (ms(160), ms(180), ms(400)));
    }

    #[test]
    fn every_round_trip_gives_times_that_keep_the_rules_and_please_the_library() {
        for r in 1..=1000 {
            let s = Settings::for_round_trip(ms(r)).unwrap();
            s.library_config("c").unwrap_or_else(|e| panic!("{r} ms: {e}"));
        }
        Settings::for_round_trip(Duration::from_micros(1500)).unwrap();
    }

    #[test]
    fn a_connection_has_time_for_all_round_trips_of_its_handshake() {
        let s = Settings::for_round_trip(ms(150)).unwrap();
        assert_eq!([1, 2, 3].map(|round_trips| s.connect_timeout(round_trips)), [ms(450), ms(600), ms(750)]);
    }

    #[test]
    fn each_broken_rule_is_refused_by_name() {
        let good = Settings::for_round_trip(ms(150)).unwrap();
        let check = |s: Settings| s.check().unwrap_err();
        assert!(matches!(check(Settings { heartbeat: ms(150), ..good }), SettingsError::Heartbeat { .. }));
        let error = check(Settings { election_min: ms(169), ..good });
        assert!(matches!(error, SettingsError::ElectionMin { .. }));
        let error = check(Settings { election_max: ms(341), ..good });
        assert!(matches!(error, SettingsError::ElectionMax { .. }));
        assert!(matches!(Settings::for_round_trip(Duration::ZERO), Err(SettingsError::RoundTrip(_))));
    }
}
