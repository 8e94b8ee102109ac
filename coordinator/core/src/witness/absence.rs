//! How a witness waits for an agent that restarts. Until the agent is back, or the time is over, this witness
//! lets no other instance be primary, and casts no vote at all.
//! Rule "A restart is announced" in `docs/internals/protocol.md`.

use super::Effect;
use super::group::GroupWitness;
use crate::ids::Epoch;
use crate::log::state::TTL_RANGE;
use crate::majority::lease::Absence;
use crate::message::Report;
use crate::mutant::{self, Mutant};
use crate::time::{Time, outlived};
use std::time::Duration;

/// When a wait ends that began before a restart of the witness. When it began is not known any more.
pub(super) fn end_after_restart(absence: Option<&Absence>, now: Time) -> Time {
    match absence {
        Some(absence) if !mutant::on(Mutant::AbsenceForgotten) => now + outlived(absence.length),
        _ => Time::ZERO,
    }
}

impl GroupWitness {
    /// The agent that this witness waits for now.
    pub fn absence(&self, now: Time) -> Option<&Absence> {
        if now < self.absent_until { self.durable.absence.as_ref() } else { None }
    }

    /// Whether this witness casts no vote, because it waits for an agent. A vote for that agent's instance
    /// could change the electorate, and the next witnesses would not know of the longer promise.
    pub fn withholds_votes(&self, now: Time) -> bool {
        self.absence(now).is_some() && !mutant::on(Mutant::VotesWhileWaiting)
    }

    /// Promises to wait for the agent that sent this report, and returns for how long. That is durable before
    /// the agent hears of it.
    pub fn wait_for(
        &mut self,
        report: &Report,
        epoch: Epoch,
        asked: Duration,
        now: Time,
        out: &mut Vec<Effect>,
    ) -> Duration {
        let length = asked.min(*TTL_RANGE.end());
        let former = self.durable.absence.as_ref();
        let same = former.is_some_and(|former| {
            let run = (&former.holder, former.seq.incarnation) == (&report.instance, report.seq.incarnation);
            run && former.epoch == epoch && former.length >= length
        });
        if !same {
            // An earlier wait may still run, so it is not shortened.
            let length = former.map_or(length, |former| former.length.max(length));
            let (holder, seq) = (report.instance.clone(), report.seq);
            self.durable.absence = Some(Absence { epoch, holder, seq, length });
            out.push(self.persist());
        }
        self.absent_until = self.absent_until.max(now + length);
        // Otherwise a vote that a leader has asked for would keep the agent from its lease when it is back.
        self.pending = None;
        length
    }

    /// Ends the wait if the agent is back and has written its gate anew.
    pub fn end_wait(&mut self, report: &Report, out: &mut Vec<Effect>) {
        let Some(absence) = &self.durable.absence else { return };
        let is_renewed = report.gate_renewed || mutant::on(Mutant::AbsenceCutShort);
        let is_later = report.away.is_none() && report.seq > absence.seq;
        if is_renewed && is_later && report.instance == absence.holder {
            self.forget_absence(out);
        }
    }

    /// Forgets a wait that is over.
    pub fn expire_wait(&mut self, now: Time, out: &mut Vec<Effect>) {
        if self.durable.absence.is_some() && now >= self.absent_until {
            self.forget_absence(out);
        }
    }

    pub fn forget_absence(&mut self, out: &mut Vec<Effect>) {
        (self.durable.absence, self.absent_until) = (None, Time::ZERO);
        out.push(self.persist());
    }
}
