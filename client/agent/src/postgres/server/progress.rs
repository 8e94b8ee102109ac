//! Brings an observation up to date without its statement. The other side is `client/gate/session/progress.c`.

use std::time::{Duration, Instant};

use serde::Deserialize;

use super::lsn::Lsn;
use super::observe::{Observation, proxied};

/// How long the answer to the statement is used at most, in case that the state has changed and changed back while it
/// ran.
const REUSE: Duration = Duration::from_secs(2);
/// For how long after the last statement on a standby a promoted server is described without the statement.
const REUSE_AFTER_PROMOTION: Duration = Duration::from_secs(1);

/// The value of `regent.progress`.
#[derive(Debug, Deserialize)]
pub(super) struct Progress {
    /// Changes with every part of an observation that is not listed here.
    state: String,
    /// Written, flushed and replayed.
    positions: [u64; 3],
    /// Each process with what was sent, written, flushed and replayed; 0 for unknown.
    senders: Vec<(i32, [u64; 4])>,
    asks: bool,
    proxied: String,
    draining: String,
    promoted: Option<Promoted>,
}

#[derive(Debug, Deserialize)]
struct Promoted {
    timeline: u32,
    at: u64,
    synchronous: String,
}

impl Progress {
    /// `None` if only the statement can describe the server, as for a standby that does not stream.
    pub(super) fn parse(text: &str) -> Option<Progress> {
        serde_json::from_str(text).ok()
    }
}

/// An observation by the statement, and the state for which it holds.
#[derive(Debug)]
pub(super) struct Baseline {
    observation: Observation,
    /// `None` if it is unknown, or has changed during the observation.
    state: Option<String>,
    taken: Instant,
}

impl Baseline {
    pub(super) fn between(
        before: Option<Progress>,
        observation: &Observation,
        after: Option<Progress>,
    ) -> Baseline {
        let state = before
            .zip(after)
            .and_then(|(before, after)| (before.state == after.state).then_some(after.state));
        Baseline { observation: observation.clone(), state, taken: Instant::now() }
    }

    /// What the statement would answer now. `None` if it has to run.
    pub(super) fn advanced(&self, progress: &Progress) -> Option<Observation> {
        let is_current = self.state.as_ref() == Some(&progress.state) && self.taken.elapsed() <= REUSE;
        let mut seen = if is_current { self.observation.clone() } else { self.just_promoted(progress)? };
        [seen.written, seen.flushed, seen.replayed] = progress.positions.map(known);
        for standby in &mut seen.standbys {
            let (_, positions) = progress.senders.iter().find(|(pid, _)| *pid == standby.pid)?;
            [standby.sent, standby.written, standby.flushed, standby.replayed] = positions.map(known);
        }
        seen.asks = progress.asks;
        seen.proxied = proxied(Some(&progress.proxied), progress.draining == "on");
        Some(seen)
    }

    /// The end of recovery empties the caches of every backend, and the gate must not stay closed while the statement
    /// is planned again. Streams that have confirmed nothing, and pending restarts, can be seen a moment later.
    fn just_promoted(&self, progress: &Progress) -> Option<Observation> {
        let promoted = progress.promoted.as_ref()?;
        let is_recent =
            self.observation.in_recovery == Some(true) && self.taken.elapsed() <= REUSE_AFTER_PROMOTION;
        let has_confirmation = progress.senders.iter().any(|(_, [_, _, flushed, _])| *flushed != 0);
        (is_recent && !has_confirmation).then(|| Observation {
            in_recovery: Some(false),
            timeline: Some(promoted.timeline),
            promoted_at: known(promoted.at),
            synchronous: Some(promoted.synchronous.clone()),
            whole: false,
            streaming_from: None,
            standbys: Vec::new(),
            ..self.observation.clone()
        })
    }
}

fn known(position: u64) -> Option<Lsn> {
    (position != 0).then_some(Lsn(position))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn promoted(confirmed: u64) -> Progress {
        let text = serde_json::json!({
            "state": "new", "positions": [9, 9, 9], "senders": [[1, [9, 0, confirmed, 0]]], "asks": false,
            "proxied": "", "draining": "off", "promoted": {"timeline": 2, "at": 7, "synchronous": ""},
        });
        Progress::parse(&text.to_string()).unwrap()
    }

    #[test]
    fn a_promotion_needs_no_statement_until_a_standby_confirms() {
        let standby = Observation { in_recovery: Some(true), ..Observation::default() };
        let mut baseline = Baseline::between(None, &standby, None);
        baseline.taken += REUSE; // a pause of this test must not age it
        let seen = baseline.advanced(&promoted(0)).unwrap();
        assert_eq!((seen.in_recovery, seen.timeline, seen.promoted_at), (Some(false), Some(2), Some(Lsn(7))));
        assert_eq!(baseline.advanced(&promoted(8)), None);
        assert_eq!(Baseline::between(None, &seen, None).advanced(&promoted(0)), None);
    }
}
