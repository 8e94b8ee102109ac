//! Brings an observation up to date without its statement. The other side is `client/gate/progress.c`.

use std::time::{Duration, Instant};

use serde::Deserialize;

use super::lsn::Lsn;
use super::observe::{Observation, proxied};

/// How long the answer to the statement is used at most, in case that the state has changed and changed back while it
/// ran.
const REUSE: Duration = Duration::from_secs(2);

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
    state: String,
    taken: Instant,
}

impl Baseline {
    /// `None` if the state has changed during the observation.
    pub(super) fn between(before: Progress, observation: &Observation, after: Progress) -> Option<Baseline> {
        (before.state == after.state).then(|| Baseline {
            observation: observation.clone(),
            state: after.state,
            taken: Instant::now(),
        })
    }

    /// What the statement would answer now. `None` if it has to run.
    pub(super) fn advanced(&self, progress: &Progress) -> Option<Observation> {
        if progress.state != self.state || self.taken.elapsed() > REUSE {
            return None;
        }
        let mut seen = self.observation.clone();
        [seen.written, seen.flushed, seen.replayed] = progress.positions.map(known);
        for standby in &mut seen.standbys {
            let (_, positions) = progress.senders.iter().find(|(pid, _)| *pid == standby.pid)?;
            [standby.sent, standby.written, standby.flushed, standby.replayed] = positions.map(known);
        }
        seen.asks = progress.asks;
        seen.proxied = proxied(Some(&progress.proxied), progress.draining == "on");
        Some(seen)
    }
}

fn known(position: u64) -> Option<Lsn> {
    (position != 0).then_some(Lsn(position))
}
