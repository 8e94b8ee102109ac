//! How many logins a failover candidate gets before it is the primary. Each takes CPU time, which its promotion needs.

use crate::Time;
use crate::pool::NEAR;
use std::collections::BTreeMap;
use std::time::Duration;

/// Logins that begin this soon after the primary has become suspect precede the promotion.
const HEAD_START: Duration = Duration::from_millis(50);
const MOST_WITH_HEAD_START: usize = 64;
/// So few do not delay a promotion.
const MOST_AT_ANY_TIME: usize = 16;

/// The logins of unpooled sessions at one candidate during an outage.
#[derive(Default)]
pub struct EarlyLogins {
    last_ready: Option<Time>,
    count: usize,
}

impl EarlyLogins {
    /// Whether one more may begin now. Otherwise it waits until the candidate is the primary.
    pub fn admit(&mut self, last_ready: Option<Time>, now: Time) -> bool {
        if self.last_ready != last_ready {
            *self = EarlyLogins { last_ready, count: 0 };
        }
        self.count += 1;
        let has_head_start = last_ready.is_some_and(|ready| now <= ready + HEAD_START);
        self.count <= if has_head_start { MOST_WITH_HEAD_START } else { MOST_AT_ANY_TIME }
    }
}

/// How many sessions log in at a new primary at a time. A distant login spends most of its time on the network.
pub fn concurrent_moves(round_trip: Duration) -> usize {
    4 + round_trip.as_millis() as usize / 3
}

/// Takes the waiters among the first `width` logins. One that runs stays in the queue as `None`.
pub fn next_moves<R, W>(queue: &mut BTreeMap<R, Option<W>>, width: usize) -> Vec<W> {
    queue.values_mut().take(width).filter_map(Option::take).collect()
}

/// Counts the sessions that use the primary in one second. After a failover, that many need a connection at once.
#[derive(Default)]
pub struct BusySessions {
    /// An even and an odd second, each with its count.
    counts: [(u64, usize); 2],
}

impl BusySessions {
    /// For a session's first transaction in a second.
    pub fn add(&mut self, now: Time) {
        let (second, count) = &mut self.counts[now.as_secs() as usize % 2];
        *count = if *second == now.as_secs() { *count + 1 } else { 1 };
        *second = now.as_secs();
    }

    pub fn count(&self, now: Time) -> usize {
        let recent = self.counts.iter().filter(|(second, _)| second + 1 >= now.as_secs());
        recent.map(|(_, count)| *count).max().unwrap_or(0)
    }
}

/// The spares of a class that needs `own` connections, if all classes of its pool need `total`.
pub fn spares(own: usize, total: usize, pool_size: usize) -> usize {
    own.min((own * pool_size / total.max(1)).max(1))
}

/// The size that a pool at this distance needs, if it has less. An outage stops about two thirds of the sessions that
/// are busy in a second, and they are to get through in two waves.
pub fn lacking_size(busy: usize, round_trip: Duration, pool_size: usize) -> Option<usize> {
    Some(busy.div_ceil(3)).filter(|needed| round_trip >= NEAR && *needed > pool_size)
}
