//! The logins of unpooled sessions that move to a new primary. Together they take all its CPU time. If they ran at once,
//! all would finish last, so only those of the oldest transactions run.

use crate::control::Instance;
use crate::group::Group;
use crate::now;
use regent_proxy_core::Time;
use regent_proxy_core::logins::{EarlyLogins, concurrent_moves, next_moves};
use regent_proxy_core::topology::Topology;
use regent_runtime::lock::Lock;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// A login that takes longer may be waiting for a lock, and no longer holds up the others.
const LONGEST_TURN: Duration = Duration::from_secs(1);

/// The start of the transaction, and a random number.
type Rank = (Time, u64);

#[derive(Default)]
pub(crate) struct Moves {
    early: Mutex<EarlyLogins>,
    /// `None` for a login that may run.
    queue: Mutex<BTreeMap<Rank, Option<oneshot::Sender<()>>>>,
}

struct Turn<'a> {
    moves: &'a Moves,
    rank: Rank,
    width: usize,
}

impl Moves {
    async fn turn(&self, began: Time, width: usize) -> Turn<'_> {
        let turn = Turn { moves: self, rank: (began, rand::random()), width };
        let (sender, started) = oneshot::channel();
        self.queue.locked().insert(turn.rank, Some(sender));
        self.start_oldest(width);
        let _ = started.await;
        turn
    }

    fn start_oldest(&self, width: usize) {
        for sender in next_moves(&mut self.queue.locked(), width) {
            let _ = sender.send(());
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.moves.queue.locked().remove(&self.rank);
        self.moves.start_oldest(self.width);
    }
}

/// Runs a login for writes in its turn. `began` is zero for a new session, which waits only for a promotion.
pub(crate) async fn pace<T>(
    group: &Group,
    instance: &Instance,
    began: Time,
    mut login: impl Future<Output = T> + Unpin,
) -> T {
    let is_primary = |topology: &Topology| topology.primary() == Some(&instance.name);
    let is_promoted = is_primary(&group.topology());
    let is_exempt = if is_promoted { began.is_zero() } else { may_be_early(group, instance) };
    if is_exempt {
        return login.await;
    }
    let round_trip =
        group.topology().server(&instance.name).map_or(Duration::ZERO, |server| server.round_trip);
    let turn =
        instance.moves.turn(if began.is_zero() { now() } else { began }, concurrent_moves(round_trip)).await;
    group.until(is_primary).await;
    if let Ok(result) = timeout(LONGEST_TURN, &mut login).await {
        return result;
    }
    drop(turn);
    login.await
}

/// A primary to which sessions are still moving is more likely busy than lost.
fn may_be_early(group: &Group, candidate: &Instance) -> bool {
    let last_ready = group.topology().last_ready();
    let name = group.topology().primary().cloned();
    let primary = name.and_then(|name| group.instance(&name));
    primary.is_none_or(|primary| primary.moves.queue.locked().is_empty())
        && candidate.moves.early.locked().admit(last_ready, now())
}
