//! What a witness promises, and when it refuses.

use super::Effect;
use super::group::{GroupWitness, Link};
use crate::ids::{Epoch, InstanceName};
use crate::majority::lease::Promise;
use crate::majority::vote::Certificate;
use crate::message::{Refusal, Report, ToAgent};
use crate::mutant::{self, Mutant, invariant};
use crate::time::Time;

impl GroupWitness {
    /// Answers a report that claims the lease of `epoch`.
    pub fn promise(&mut self, report: &Report, epoch: Epoch, now: Time, out: &mut Vec<Effect>) -> ToAgent {
        if let Err(refusal) = self.may_promise(report, epoch, now) {
            return self.answer(report, Some(refusal), now);
        }
        invariant!(
            self.other_holder(&report.instance, now).is_none(),
            "promises to two instances never overlap"
        );
        let mut ttl = self.durable.group.terms.ttl;
        self.promise_until(epoch, &report.instance, now + ttl);
        if let Some(request) = report.away {
            ttl = ttl.max(self.wait_for(report, epoch, request, now, out));
        }
        ToAgent::Promised {
            group: report.group.clone(),
            epoch,
            seq: report.seq,
            ttl,
            revision: self.durable.group.revision,
        }
    }

    /// Keeps a promise. A promise that the instance already has does not end earlier: the ttl may have become
    /// shorter, and the instance counts on the one that ends last.
    /// Rule "A shorter ttl ends no promise" in `docs/internals/protocol.md`.
    pub fn promise_until(&mut self, epoch: Epoch, holder: &InstanceName, until: Time) {
        invariant!(epoch >= self.floor(), "no promise is for an epoch below the floor");
        let until = match &self.promise {
            Some(earlier) if earlier.holder == *holder && !mutant::on(Mutant::PromiseCutShort) => {
                earlier.until.max(until)
            }
            _ => until,
        };
        self.promise = Some(Promise { epoch, holder: holder.clone(), until });
    }

    fn may_promise(&self, report: &Report, epoch: Epoch, now: Time) -> Result<(), Refusal> {
        let claimant = &report.instance;
        let group = &self.durable.group;
        if !self.is_member() {
            return Err(Refusal::NotInElectorate);
        }
        if epoch < self.floor() && !mutant::on(Mutant::StaleEpochGranted) {
            return Err(Refusal::Stale { floor: self.floor() });
        }
        let is_logged = group.epoch == epoch && group.primary.as_ref() == Some(claimant);
        let link = self.link().filter(|link| link.epoch == epoch);
        match link {
            _ if is_logged => {}
            None => return Err(Refusal::NoWord),
            Some(link) if link.named != *claimant => {
                return Err(Refusal::NamedOther { named: link.named.clone() });
            }
            // After a restart, a forgotten promise may still run. Only the log's decision and the witness's
            // own vote are surely later than that promise.
            Some(link) if link.vote.is_none() && self.young(now) => return Err(Refusal::Young),
            Some(_) => {}
        }
        if let Some(holder) = self.other_holder(claimant, now)
            && !mutant::on(Mutant::PromiseWhileAnotherRuns)
        {
            return Err(Refusal::Promised { holder: holder.clone() });
        }
        if self.pending_bars(report, epoch, now) {
            return Err(Refusal::Pending);
        }
        Ok(())
    }

    /// The epoch for which a report is answered: the one that it claims, or one that this witness has just
    /// voted for.
    ///
    /// For a moment after a vote of this witness, the named instance is treated as if it already claimed the
    /// epoch. It cannot know of the votes yet. When they reach it, the promises for its latest reports arrive
    /// with them or soon after. Without these promises, the lease would lapse for another round trip. They
    /// follow the same rules as all others. This ends one ttl after the vote, so that an instance that never
    /// claims does not hold up others for long.
    pub fn answered_epoch(&self, report: &Report, now: Time) -> Option<Epoch> {
        if report.claims.is_some() {
            return report.claims;
        }
        let link = self.link().filter(|link| link.vote.is_some() && link.named == report.instance)?;
        let is_early = self.voted_within(self.durable.group.terms.ttl, now);
        (is_early && report.declined < link.epoch).then_some(link.epoch)
    }

    /// A claim without a lease must not keep a requested vote waiting for ever.
    /// Rule "A claim without a lease gives way" in `docs/internals/protocol.md`.
    fn pending_bars(&self, report: &Report, epoch: Epoch, now: Time) -> bool {
        !report.leased
            && !mutant::on(Mutant::PendingForgotten)
            && self.pending_fresh(now).is_some_and(|pending| {
                pending.solicit.epoch > epoch && pending.solicit.named != report.instance
            })
    }

    /// Accepts a certificate. From now on this witness is bound by that decision as if it had voted for it.
    pub fn adopt(&mut self, certificate: &Certificate, now: Time, out: &mut Vec<Effect>) {
        if certificate.epoch() <= self.floor() {
            return;
        }
        self.durable.floor = certificate.epoch();
        self.durable.chain.push(Link {
            epoch: certificate.epoch(),
            named: certificate.named().clone(),
            since: certificate.since(),
            rest: certificate.rest(),
            vote: None,
        });
        // Earlier silence does not count against this instance, which has only now become known.
        self.wait_for_claim(now);
        out.push(self.persist());
    }
}
