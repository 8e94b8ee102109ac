//! Records what the witnesses have decided: changes of primary, with their lost WAL, and changes of the
//! electorate.

use super::{Applied, Change, Group, HISTORY_LENGTH, Rejected};
use crate::ids::{InstanceName, Position};
use crate::log::tail::{TAILS_KEPT, Tail};
use crate::majority::quorum::{Electorate, one_step};
use crate::majority::vote::{Certificate, Reason};
use crate::mutant::{self, Mutant};
use std::collections::BTreeMap;

impl Group {
    /// For the leader, before it proposes a step of the electorate. The log would take one that nobody wants any more.
    pub fn expect_change_of_electorate(&self) -> Result<(), Rejected> {
        if self.desired_electorate.is_some() {
            return Ok(());
        }
        Err(Rejected::Stale {
            group: self.name.clone(),
            expected: format!("{} with the same electorate", self.epoch.next()),
            got: "a change that was withdrawn".to_owned(),
        })
    }

    pub(super) fn record(
        &mut self,
        certificate: &Certificate,
        electorate: Option<&Electorate>,
        positions: &BTreeMap<InstanceName, Position>,
        at_unix_ms: u64,
    ) -> Result<Applied, Rejected> {
        let epoch = certificate.epoch();
        if epoch <= self.last_epoch() || self.recovery.seal.is_some() {
            return Err(Rejected::Stale {
                group: self.name.clone(),
                expected: format!("above {}", self.last_epoch()),
                got: epoch.to_string(),
            });
        }
        self.instance(certificate.named())?;
        self.check_electorate(certificate)?;
        self.change_electorate(certificate, electorate)?;
        let stayed = self.primary.as_ref() == Some(certificate.named()) && certificate.since() <= self.since;
        self.since = if stayed { self.since } else { certificate.since() };
        self.epoch = epoch;
        self.primary = Some(certificate.named().clone());
        // An instance may take over until it is dropped or has stopped. Then it stays.
        self.removed.remove(certificate.named());
        self.stopped.remove(certificate.named());
        if !stayed {
            self.spare_new_primary(certificate.named());
        }
        self.succession = certificate.rest();
        self.offered = 0;
        let applied = self.changed();
        self.remember(Change {
            revision: self.revision,
            epoch,
            primary: certificate.named().clone(),
            since: if stayed { self.since } else { epoch },
            reason: certificate.reason(),
            voters: certificate.votes().iter().map(|vote| vote.witness).collect(),
            positions: positions.clone(),
            at_unix_ms,
            tails: Vec::new(),
            intervention: None,
        });
        Ok(applied)
    }

    /// The votes must be those of the present electorate, or of the one before it. A certificate of the old
    /// electorate may have been acted on while the new one was being recorded.
    /// Rule "The log accepts two electorates" in `docs/internals/protocol.md`.
    fn check_electorate(&self, certificate: &Certificate) -> Result<(), Rejected> {
        let (_, got) = certificate.basis();
        let is_accepted = *got == self.electorate || Some(got) == self.former_electorate.as_ref();
        if is_accepted || mutant::on(Mutant::RecordOfAnyElectorate) {
            return Ok(());
        }
        Err(Rejected::WrongElectorate {
            group: self.name.clone(),
            epoch: certificate.epoch(),
            expected: self.electorate.clone(),
            got: got.clone(),
        })
    }

    /// A new electorate differs by one witness at most, and the primary stays the same. All votes must have
    /// been cast on the present epoch.
    fn change_electorate(
        &mut self,
        certificate: &Certificate,
        electorate: Option<&Electorate>,
    ) -> Result<(), Rejected> {
        let Some(to) = electorate else { return Ok(()) };
        let same = self.primary.as_ref() == Some(certificate.named());
        let fresh = certificate.votes().iter().all(|vote| vote.basis == self.epoch);
        if to.is_empty() || !one_step(&self.electorate, to) || !same || !fresh {
            return Err(Rejected::BadElectorate { from: self.electorate.clone(), to: to.clone() });
        }
        self.former_electorate = Some(std::mem::replace(&mut self.electorate, to.clone()));
        if self.desired_electorate.as_ref() == Some(to) {
            self.desired_electorate = None;
        }
        Ok(())
    }

    /// Whether the history has this lost WAL.
    pub fn knows_tail(&self, tail: &Tail) -> bool {
        self.history.iter().flat_map(|change| &change.tails).any(|known| known.is(tail))
    }

    pub(super) fn record_tail(&mut self, tail: &Tail) -> Result<Applied, Rejected> {
        self.instance(&tail.instance)?;
        if self.knows_tail(tail) {
            return Ok(Applied::Unchanged);
        }
        let stale = Rejected::Stale {
            group: self.name.clone(),
            expected: format!("{} or before", self.epoch),
            got: tail.epoch.to_string(),
        };
        // The history may no longer have the change itself. Then the oldest change that is left is the
        // nearest.
        let index = self.history.iter().rposition(|change| change.epoch <= tail.epoch).unwrap_or(0);
        let change = match self.history.get_mut(index) {
            Some(change) if tail.epoch <= self.epoch => change,
            _ => return Err(stale),
        };
        change.tails.push(tail.clone());
        let extra = change.tails.len().saturating_sub(TAILS_KEPT);
        change.tails.drain(..extra);
        Ok(self.changed())
    }

    pub(super) fn remember(&mut self, change: Change) {
        if mutant::on(Mutant::ChangeForgotten) && change.reason != Reason::First {
            return;
        }
        self.history.push(change);
        let extra = self.history.len().saturating_sub(HISTORY_LENGTH);
        self.history.drain(..extra);
    }
}
