//! Ends a task that reads from another instance once it has lost its purpose. Tasks run one at a time, so it would keep
//! this instance from taking over, or from following a new primary.

use super::{Directory, Postgres};
use crate::agent::decisions::Decisions;
use crate::agent::interface::{Cancel, Effect, Output, Task};
use crate::ids::Revision;
use crate::mutant::{self, Mutant};

impl Postgres {
    /// Call this before a task may begin. `repair` is the ticket that was due when the present one began.
    pub fn cancel_obsolete_task(
        &mut self,
        decisions: &Decisions,
        repair: Option<Revision>,
        out: &mut Output,
    ) {
        let is_unwanted = decisions.is_named() || decisions.outdated() != repair;
        let has_new_primary = decisions.since() != self.task_since;
        let cancel = match self.task {
            None => {
                self.task_since = decisions.since();
                self.cancel = None;
                return;
            }
            // These leave the data directory intact. Half a rewind does not.
            Some(Task::Clone(_)) if is_unwanted => Cancel::AtOnce,
            Some(Task::Keep { .. }) if decisions.is_named() => Cancel::AtOnce,
            Some(Task::Clone(_) | Task::Keep { .. } | Task::Rewind(_)) if is_unwanted || has_new_primary => {
                Cancel::IfStalled
            }
            Some(_) => return,
        };
        let is_news = self.cancel < Some(cancel) || (has_new_primary && !self.is_canceled());
        if is_news && !mutant::on(Mutant::ObsoleteCopyAwaited) {
            self.task_since = decisions.since();
            self.cancel = Some(cancel);
            out.push(Effect::Cancel(cancel));
        }
    }

    pub fn is_canceled(&self) -> bool {
        self.cancel == Some(Cancel::AtOnce)
    }

    /// Unlike a failure, this leaves no trouble and no pause, which would delay a promotion.
    pub fn forget_canceled_task(&mut self) {
        self.copied = None;
        self.error = None;
        self.directory = Directory::Usable;
    }
}
