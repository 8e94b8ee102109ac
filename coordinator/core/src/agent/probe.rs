//! Whether the primary's PostgreSQL still serves its clients.
//!
//! A server can be dead and look alive: its postmaster stopped, its sessions hung, its disk frozen or full.
//! The agent steps down when
//!
//! - for most of `timeout`, the server answers no new connection, or an open session answers nothing; or
//! - for twice as long, clients' commits are under way, and none has reached the disk.
//!
//! Then the server is stopped, and cannot be primary again before it is. The rest of `timeout` is for the
//! heir, which is promoted when that is over.
//!
//! These servers are *not* dead:
//!
//! - **Stalled.** Disks stall for some seconds and continue. A failover would be no quicker than such a stall, but
//!   it ends all sessions and may lose commits. A server that answers therefore gets twice the time.
//! - **Slow.** The agent commits something itself now and then. On a busy disk this test commit takes
//!   seconds, while clients do not commit or are served. So the gate tells what became of clients' commits,
//!   and a test commit counts by itself only after 10 s. An older gate tells nothing: then the test commit
//!   has to do.
//! - **Locked out.** A server that refuses the agent's login answers, and may serve every client. A wrong
//!   line in `pg_hba.conf` must not end their sessions, and neither must clients that have taken every
//!   connection. An agent that starts like that reads the server's files (`docs/internals/protocol/agent.md`).
//! - **Refusing the tests.** A setting, a privilege or a lock can fail the agent's statements and no others. Time
//!   without a possible test commit does not count, also after the cause has ended.
//! - **Waiting.** A commit that waits for a standby is on the disk of the primary already.
//!
//! A commit proves that the disk worked after the commit *began*. So the time since its beginning counts, and
//! not the time since its end. A hang in between is seen as early as can be.
//!
//! Time in which the gate was shut does not count. A probe passes the gate like any commit, and a probe that
//! the gate held back says nothing about PostgreSQL. So the time limit begins anew whenever the gate was seen
//! shut. Nothing is lost by that: behind a shut gate, commits wait whether or not PostgreSQL is dead.
//!
//! A full disk takes commits until the WAL needs its next file. So a probe that has committed also tells of a
//! small temporary file. A refusal counts until a file was written. Silence counts late, because a new file
//! waits for the file system's journal. A busy disk holds the journal up for seconds, while commits go on:
//! they write over existing blocks.
//!
//! How a probe is made does not belong here: that is the shell's.

use super::hindrance::Hindrance;
use super::interface::Observation;
use crate::explanation::{Symptom, SymptomKind};
use crate::message::Role;
use crate::mutant::{self, Mutant};
use crate::time::Time;
use std::time::Duration;

/// How long after its last commit a PostgreSQL that hangs is replaced, unless the agent is told otherwise.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// A disk that takes this long for a file or a test commit counts as one that takes none.
pub(super) const DISK_HANGS: Duration = Duration::from_secs(10);
/// A disk may stall for this many times the patience. With the default timeout, that covers a stall of 3 s.
const STALL: u32 = 2;
/// For how long after the standbys have caught up a commit may still be on its way out of its wait for them.
const CONFIRMED: Duration = Duration::from_millis(500);

/// What the server says to an open session and to a new connection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// It answers both.
    Answered,
    /// It refuses the agent's login, in its own words.
    LockedOut(String),
    /// It refuses for another reason, or breaks the connection.
    Failed(String),
}

/// The result of a write probe.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Probe {
    /// It committed, and its commit reached the disk. The temporary file tells whether the next commits will.
    Committed(Filed),
    /// The gate refused it. PostgreSQL answers, and more cannot be said.
    Barred,
    /// It failed for a reason that concerns only the agent, in the server's words. That says nothing about the disk.
    Denied(String),
    /// It failed as every commit would, in the server's words.
    Failed(String),
}

/// What became of the temporary file of a write probe.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Filed {
    /// The disk took it.
    Written,
    /// The disk did not take it, in the server's words.
    Refused(String),
    /// It failed although the disk is not full, in the server's words. That says nothing against the commits.
    Denied(String),
    /// It has been written since then, and is not done.
    Since(Time),
    /// It could not be tried. That says nothing about the disk, and nothing against a PostgreSQL that
    /// commits.
    Untried,
}

/// What is known of how the primary serves its clients. All times move on while the gate is shut.
#[derive(Clone, Hash, Debug)]
pub(super) struct Probes {
    timeout: Duration,
    /// The last moment after which the server has answered.
    answered: Time,
    /// The last moment after which a commit has reached the disk.
    flushed: Time,
    /// The last moment at which no client's commit was under way; none while the gate does not tell.
    idle: Option<Time>,
    /// The last moment at which standbys that commits wait for had less than the primary.
    unconfirmed: Option<Time>,
    /// The last moment at which the server refused the agent's login or its test commit.
    denied: Time,
    /// Why the server does not answer, or does not let the agent in.
    unanswered: Option<Hindrance>,
    /// Why the last test commit failed.
    complaint: Option<Hindrance>,
    /// Why the last temporary file was refused, until one is written or the gate is shut.
    refused: Option<String>,
    /// Whether the last test commit found the disk full, or its file hanging.
    full: bool,
}

impl Probes {
    pub fn new(now: Time) -> Probes {
        Probes {
            timeout: PROBE_TIMEOUT,
            answered: now,
            flushed: now,
            idle: None,
            unconfirmed: None,
            denied: now,
            unanswered: None,
            complaint: None,
            refused: None,
            full: false,
        }
    }

    /// Sets how long after its last commit a PostgreSQL that hangs is replaced, in place of
    /// [`PROBE_TIMEOUT`].
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// Whether the gate is open at this moment. Comes before anything else in a step: a lease that has ended
    /// meanwhile shows in nothing but the time.
    pub fn watch_gate(&mut self, open: bool, now: Time) {
        if !open && !mutant::on(Mutant::ShutGateCounts) {
            (self.answered, self.flushed, self.idle) = (now, now, self.idle.map(|_| now));
            (self.refused, self.full) = (None, false);
        }
    }

    pub fn answered(&mut self, began: Time, answer: Answer) {
        let answers = match answer {
            Answer::Answered => {
                self.unanswered = None;
                true
            }
            Answer::LockedOut(why) => {
                self.unanswered = Some(Hindrance::LockedOut { why });
                self.note_denial(began);
                !mutant::on(Mutant::LockedOutIsDead)
            }
            Answer::Failed(why) => {
                self.unanswered = Some(Hindrance::Unanswered { why });
                false
            }
        };
        if answers {
            self.answered = self.answered.max(began);
        }
    }

    /// The gate tells when the newest client's commit began that has reached the disk, and whether one is
    /// under way.
    pub fn told_of_commits(&mut self, flushed: Time, waiting: bool, now: Time) {
        if !waiting || self.idle.is_none() {
            self.idle = Some(now);
        }
        // A full disk takes commits for a while.
        if !self.full {
            self.flushed = self.flushed.max(flushed);
        }
    }

    /// Notes when the standbys last had less WAL than the primary.
    pub fn watch_confirmation(&mut self, seen: &Observation) {
        if seen.waits.as_ref().is_some_and(|waits| !waits.have(seen.position.flushed, &seen.standbys)) {
            self.unconfirmed = self.unconfirmed.max(Some(seen.at));
        }
    }

    pub fn probed(&mut self, began: Time, probe: Probe, now: Time) {
        match probe {
            Probe::Committed(filed) => {
                let denial = if let Filed::Denied(why) = &filed { Some(why.clone()) } else { None };
                let refusal =
                    if mutant::on(Mutant::FullDiskIsFine) { None } else { self.refusal(filed, now) };
                self.full = refusal.is_some();
                if refusal.is_none() {
                    self.flushed = self.flushed.max(began);
                }
                self.complaint = refusal.or(denial).map(|why| Hindrance::ProbeFailed { why });
            }
            Probe::Barred => self.flushed = now,
            Probe::Denied(why) => {
                (self.complaint, self.full) = (Some(Hindrance::ProbeFailed { why }), false);
                self.note_denial(now);
            }
            Probe::Failed(why) => self.complaint = Some(Hindrance::ProbeFailed { why }),
        }
    }

    fn note_denial(&mut self, time: Time) {
        if !mutant::on(Mutant::DeniedTestIsDead) {
            self.denied = self.denied.max(time);
        }
    }

    /// Whether PostgreSQL hangs, so that its primary has to step down. `bounded` says whether the gate asks
    /// as in that mode.
    pub fn find_hung(&self, seen: &Observation, bounded: bool, now: Time) -> Option<Symptom> {
        if mutant::on(Mutant::HungKeepsOffice) {
            return None;
        }
        self.symptom_after(self.patience(), seen, bounded, now)
    }

    /// Whether this primary will soon step down because its PostgreSQL hangs. Its reports say so beforehand:
    /// the record that it has stepped down may have to go to the same disk, and the agent then falls silent.
    pub fn falters(&self, seen: &Observation, bounded: bool, now: Time) -> Option<Symptom> {
        let patience = self.patience();
        let symptom = self.symptom_after(patience - patience / 4, seen, bounded, now)?;
        // A report that differs from the last one is news for the leader.
        let lasted = Duration::from_millis(symptom.lasted.as_millis() as u64 / 100 * 100);
        Some(Symptom { lasted, limit: self.limit_of(symptom.kind, patience), ..symptom })
    }

    /// The first sign that the clients have not been served for too long.
    fn symptom_after(
        &self,
        patience: Duration,
        seen: &Observation,
        bounded: bool,
        now: Time,
    ) -> Option<Symptom> {
        if seen.role != Role::Primary {
            return None;
        }
        let is_excused = self.may_wait_for_standbys(seen, bounded, now) && !mutant::on(Mutant::WaitingIsDead);
        let signs = [
            (SymptomKind::Unanswered, Some(self.answered)),
            (SymptomKind::DiskFull, self.full.then_some(self.flushed)),
            (
                SymptomKind::CommitsHang,
                if is_excused { None } else { self.idle.map(|idle| idle.max(self.flushed)) },
            ),
            (SymptomKind::TestsFail, Some(self.flushed.max(self.denied))),
        ];
        signs.into_iter().find_map(|(kind, since)| {
            let (lasted, limit) = (now.since(since?), self.limit_of(kind, patience));
            (lasted >= limit).then_some(Symptom { kind, lasted, limit })
        })
    }

    /// A stalled disk continues by itself, and a full one does not.
    fn limit_of(&self, kind: SymptomKind, patience: Duration) -> Duration {
        let stall = if mutant::on(Mutant::StallIsDead) { patience } else { patience * STALL };
        let has_only_tests = self.idle.is_none() || mutant::on(Mutant::SlowTestIsDead);
        match kind {
            SymptomKind::CommitsHang => stall,
            SymptomKind::TestsFail if has_only_tests => stall,
            SymptomKind::TestsFail => stall.max(DISK_HANGS),
            _ => patience,
        }
    }

    /// Why the clients of this primary may not be served. `locked_out` is what the last look at PostgreSQL
    /// met.
    pub fn hindrance(&self, locked_out: Option<Hindrance>) -> Option<Hindrance> {
        self.unanswered.clone().or(locked_out).or_else(|| self.complaint.clone())
    }

    /// What keeps a primary from its work that stepped down because its PostgreSQL hangs.
    pub fn hung(&self) -> Vec<Hindrance> {
        let hung = Hindrance::Hung { patience: self.patience() };
        [hung].into_iter().chain(self.complaint.clone()).collect()
    }

    /// Whether clients' commits may be waiting for standbys. Such a commit is on the primary's disk already.
    /// In `bounded` only the gate waits, and it reports a commit before it waits. Without a recent
    /// observation of the standbys the answer is yes.
    fn may_wait_for_standbys(&self, seen: &Observation, bounded: bool, now: Time) -> bool {
        let waits = seen.waits.as_ref().is_none_or(|waits| !waits.places.is_empty());
        let is_look_old = now >= seen.at + CONFIRMED;
        !bounded && waits && (is_look_old || self.unconfirmed.is_some_and(|time| now < time + CONFIRMED))
    }

    /// For how long the probes may fail: an eighth less than the timeout. In the rest, the release has to
    /// reach the heir, and the heir's server has to leave recovery. That takes about 200 ms at a round trip
    /// of 140 ms.
    fn patience(&self) -> Duration {
        self.timeout - self.timeout / 8
    }

    /// Why the disk takes no files, as far as that is known.
    fn refusal(&mut self, filed: Filed, now: Time) -> Option<String> {
        match filed {
            Filed::Written => self.refused = None,
            Filed::Refused(why) => self.refused = Some(why),
            Filed::Since(begun) if now >= begun + DISK_HANGS || mutant::on(Mutant::SlowFileCounts) => {
                return Some(format!("a temporary file is not written after {} s", DISK_HANGS.as_secs()));
            }
            Filed::Since(_) => {}
            Filed::Denied(_) | Filed::Untried => return None,
        }
        self.refused.clone()
    }
}
