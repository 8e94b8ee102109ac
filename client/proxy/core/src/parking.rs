//! While the primary is silent, a copy of a request waits at the failover candidate, which runs it once it holds a
//! lease. `docs/internals/parking.md` has the argument.

use crate::Time;
use crate::frame::message;
use crate::mutant::{self, Mutant};
use crate::pool::NEAR;
use crate::position::Position;
use crate::session::Outcome;
use crate::topology::{Name, SUSPECT, Topology};
use std::time::Duration;

/// A request is parked at this age. So the oldest get the spares, and most false alarms are over before.
pub const AGE: Duration = Duration::from_millis(350);
/// All permissions end this long after the primary was last heard. A slower failover gains little.
pub const WINDOW: Duration = Duration::from_millis(1500);
/// The primary could not read the WAL back to the position of a candidate that is much further behind.
const LONGEST_LAG: u64 = 64 << 20;
/// For clocks that run at different rates.
const DRIFT: Duration = Duration::from_millis(50);

/// A candidate may start a request until its own clock shows `deadline`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permit {
    pub server: Name,
    /// What it has replayed. The markers of the copy lie behind this.
    pub position: Position,
    /// By the proxy's clock, the deadline has certainly passed then.
    pub expiry: Time,
    deadline: u64,
}

/// What the candidate has said about a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reply {
    Started,
    Refused,
    /// Nothing, until its connection ended or the permission had expired.
    Lost,
}

impl Reply {
    pub const ALL: [Reply; 3] = [Reply::Started, Reply::Refused, Reply::Lost];

    pub fn name(self) -> &'static str {
        match self {
            Reply::Started => "started",
            Reply::Refused => "refused",
            Reply::Lost => "lost",
        }
    }
}

/// Of the session that has sent the copy and the one that has not, exactly one goes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Survivor {
    Original,
    Copy,
    /// The primary's final verdict on the copy decides. It must not be asked before this time.
    AfterVerdict(Time),
}

impl Topology {
    /// For a session with this last commit, whose request may wait until `latest`.
    pub fn permit(&self, last_commit: Option<Position>, latest: Time, now: Time) -> Option<Permit> {
        let primary = self.servers.get(self.primary()?)?;
        let written = self.admission(self.primary()?).position?;
        let silent_since = primary.heard.filter(|heard| now > *heard + SUSPECT)?;
        let server = self.successors().next()?;
        let candidate = self.servers.get(server)?;
        let observation = candidate.observation?;
        let end = latest.min(silent_since + WINDOW);
        // A session has to learn that its last commit is lost before its next statement runs.
        let position = observation.position.filter(|position| last_commit <= Some(*position))?;
        // A candidate beside the primary is often lost with it.
        let has_outlived_primary = candidate.heard > Some(silent_since + SUSPECT / 2);
        let is_useful = self.ready().is_none()
            && primary.moving_since.is_none()
            && has_outlived_primary
            && written.lsn < position.lsn + LONGEST_LAG
            && candidate.round_trip >= NEAR
            && now + candidate.round_trip < end;
        let deadline = observation.clock? + end.saturating_sub(now).as_millis() as u64;
        is_useful.then(|| Permit { server: server.clone(), position, expiry: end + DRIFT, deadline })
    }
}

impl Permit {
    /// What precedes the copy. `question` is an item of `regent.ask`, if the silent primary may have committed.
    pub fn message(&self, question: Option<String>) -> Vec<u8> {
        let question = question.map(|item| format!(" {item}")).unwrap_or_default();
        let text = format!("\0--regent.parked {}{question}\0\0\0", self.deadline);
        [message(b'P', &[text.as_bytes()]), message(b'H', &[])].concat()
    }

    pub fn survivor(&self, reply: Reply, may_commit: bool) -> Survivor {
        match reply {
            Reply::Started => Survivor::Copy,
            Reply::Refused => Survivor::Original,
            Reply::Lost if !may_commit || mutant::on(Mutant::LostCopyForgotten) => Survivor::Original,
            Reply::Lost if mutant::on(Mutant::CopyAskedAboutEarly) => Survivor::AfterVerdict(Time::ZERO),
            Reply::Lost => Survivor::AfterVerdict(self.expiry),
        }
    }
}

impl Survivor {
    /// `None` is the verdict `unknown`.
    pub fn by_verdict(outcome: Option<Outcome>) -> Survivor {
        if outcome == Some(Outcome::Absent) { Survivor::Original } else { Survivor::Copy }
    }
}
