//! How a group is deleted, and how its name is used again.
//!
//! Witnesses may have decided epochs that the log has not recorded. So a new group of the same name begins
//! above all of them. Then no certificate, promise or report of the deleted group counts any more.
//! Rule "A name goes on above its old epochs" in `docs/internals/protocol.md`.

use super::{Applied, Group, Rejected, State};
use crate::ids::{Epoch, GroupName, NodeId, Revision};
use crate::majority::quorum::is_majority;
use crate::majority::vote::{Certificate, Vote};
use crate::message::Standing;
use crate::mutant::{self, Mutant};
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Deleted {
    pub last: Group,
    /// The highest epoch that its witnesses can have decided. The name cannot be used again before this is
    /// known.
    pub highest: Option<Epoch>,
}

impl State {
    pub(super) fn delete(&mut self, name: &GroupName) -> Result<Applied, Rejected> {
        if let Some(union) = self.union_of(name).map(|union| &union.name) {
            let reason = format!(
                "group {name} is in union {union}: run `regent union remove {union} {name}` or `regent union delete {union}` first"
            );
            return Err(Rejected::UnionRefuses(reason));
        }
        self.expect_no_migration(name)?;
        self.forget_removal(name);
        let Some(mut last) = self.groups.remove(name) else { return Err(self.unknown(name)) };
        self.forget_deleted_union(name);
        last.deleted = true;
        last.above = last.recovery.seal.as_ref().map_or(last.above, |seal| seal.lowest.max(last.above));
        last.history.clear();
        let applied = last.changed();
        // Before the first primary there were no votes.
        let highest = (last.epoch == Epoch(0)).then_some(last.above);
        self.deleted.insert(name.clone(), Deleted { last, highest });
        Ok(applied)
    }

    /// Allows the name for a new group. `revision` is that of the deleted group with the witnesses that were
    /// asked. Those of a later one may have decided higher epochs, and its primary may still have a lease.
    pub(super) fn free(
        &mut self,
        name: &GroupName,
        revision: Revision,
        highest: Epoch,
    ) -> Result<Applied, Rejected> {
        let Some(deleted) = self.deleted.get_mut(name) else { return Err(self.unknown(name)) };
        let Group { epoch, revision: last, .. } = deleted.last;
        if revision != last && !mutant::on(Mutant::OtherDeletionFrees) {
            return Err(Rejected::Stale {
                group: name.clone(),
                expected: format!("{epoch} at revision {last}"),
                got: format!("{epoch} at revision {revision}"),
            });
        }
        deleted.highest.get_or_insert(highest.max(deleted.last.last_epoch()));
        Ok(Applied::Group(name.clone(), deleted.last.revision))
    }

    /// The first revision of a new group, and the epoch above which it begins.
    pub(super) fn begins_at(&self, name: &GroupName) -> Result<(Revision, Epoch), Rejected> {
        match self.deleted.get(name) {
            None => Ok((Revision(self.lineage.present().number * crate::ids::GENERATION + 1), Epoch(0))),
            Some(Deleted { last, highest: Some(highest) }) => Ok((last.revision.next(), *highest)),
            Some(_) => Err(Rejected::NameNotFree(name.clone())),
        }
    }
}

impl Group {
    /// The highest epoch that is over or in force. An epoch up to this one can never begin.
    pub fn last_epoch(&self) -> Epoch {
        if mutant::on(Mutant::OldEpochsAgain) { self.epoch } else { self.epoch.max(self.above) }
    }

    /// Whether the vote was cast in this group, and not in a deleted one with its name. The witness of such an
    /// old vote drops it when it applies this group, and may name other instances then.
    pub fn counts_vote(&self, vote: &Vote) -> bool {
        vote.revision >= self.first_revision || mutant::on(Mutant::OldVotesCount)
    }

    /// Whether all votes of the certificate were cast in this group.
    pub fn counts(&self, certificate: &Certificate) -> bool {
        certificate.votes().iter().all(|vote| self.counts_vote(vote))
    }

    /// The highest epoch that the witnesses of this deleted group can have decided; `None` while no majority
    /// has applied the deletion. A witness that has applied it casts no vote any more, so its floor is final.
    /// It does not count while it waits for an agent that restarts: the gate of that instance is still open.
    pub fn highest_decided(&self, told: &[Standing]) -> Option<Epoch> {
        let ended =
            told.iter().filter(|standing| standing.revision >= self.revision && standing.awaits.is_none());
        let (witnesses, floors): (Vec<NodeId>, Vec<Epoch>) =
            ended.map(|standing| (standing.witness, standing.floor)).unzip();
        let all = is_majority(&self.electorate, &witnesses);
        all.then(|| floors.into_iter().fold(self.last_epoch(), Epoch::max))
    }
}
