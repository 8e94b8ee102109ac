//! While nothing changes, the keeper only beats, does the chores that are due, and reports.

use super::failures::Failures;
use crate::Config;
use regent_core::union::Union;
use regent_core::union::orders::Orders;
use regent_union::{Chore, Database};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The time between two beats, and between two looks.
pub(super) const BEAT: Duration = Duration::from_secs(1);
/// Everything is checked this often, even without a sign of change.
pub(super) const FULL_CHECK: Duration = Duration::from_secs(30);
/// How long the journal keeps what all regions have. A standby that is this far behind can still be promoted.
const KEPT: Duration = Duration::from_secs(600);

/// The inputs of a full check that has left nothing to do.
pub(super) struct Routine {
    pub orders: Arc<Orders>,
    pub config: Arc<Config>,
    /// From before that check, so that no change during it is missed.
    pub digest: String,
    pub since: Instant,
}

impl Routine {
    /// The database compares the digest itself.
    pub fn holds_for(&self, orders: &Arc<Orders>, config: &Arc<Config>) -> bool {
        Arc::ptr_eq(&self.orders, orders)
            && Arc::ptr_eq(&self.config, config)
            && self.since.elapsed() < FULL_CHECK
    }
}

/// Returns whether work is left that should not wait for the next beat.
pub(super) async fn do_chores(
    chores: &[Chore],
    database: &Database,
    union: &Union,
    failures: &mut Failures,
) -> bool {
    let mut has_more = false;
    for chore in chores {
        let (task, result) = match chore {
            Chore::ReturnParents => ("deleted parents cannot return", database.return_parents().await),
            Chore::Prune => ("the journal cannot be pruned", database.prune(KEPT, union).await),
            Chore::PassFloors => ("a sequence cannot be moved on", database.pass_floors().await),
            Chore::Audit => ("the regions cannot be compared", database.audit().await),
            Chore::Retry => {
                let result = database.retry(BEAT).await;
                has_more = matches!(result, Ok(true));
                ("waiting states cannot be tried", result.map(drop))
            }
        };
        failures.note(task, result);
    }
    has_more
}
