//! The primary falls silent while a pooled session has requests, so that the candidate gets copies of them.

use crate::lab::Lab;
use crate::parking::PARKED;
use rand::RngExt;
use rand::rngs::StdRng;
use std::time::Duration;
use tokio::time::timeout;

/// Not every session has a spare, and not every request can be parked.
const PATIENCE: Duration = Duration::from_millis(1200);

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Alarm {
    False,
    /// A false alarm, in which the candidate is cut off with its copy.
    LostCandidate,
    Failover,
}

impl Alarm {
    pub fn choose(random: &mut StdRng, chance: f64) -> Option<Alarm> {
        random.random_bool(chance).then(|| [Alarm::False, Alarm::LostCandidate][random.random_range(0..2)])
    }

    /// Before the requests are sent. They still reach the primary, unless it is dead.
    pub async fn raise(self, lab: &mut Lab) {
        // One for each of the two clients.
        let spares = "count(*) > 1 FROM pg_stat_activity WHERE datname = 'played' AND state = 'idle'";
        let _ = timeout(PATIENCE, lab.until(1, spares)).await;
        lab.networks[1].delay.send_replace(Duration::from_millis(100));
        lab.networks[0].is_frozen.send_replace(true);
        if self == Alarm::Failover {
            lab.kill(0);
        }
    }

    /// Returns whether there was a copy.
    pub async fn end(self, lab: &Lab) -> bool {
        let was_parked = timeout(PATIENCE, lab.until(1, &format!("count(*) > 0 {PARKED}"))).await.is_ok();
        lab.networks[1].delay.send_replace(Duration::ZERO);
        lab.networks[1].is_cut.send_replace(self == Alarm::LostCandidate && was_parked);
        if self == Alarm::Failover {
            lab.promote().await;
        }
        lab.networks[0].is_frozen.send_replace(false);
        was_parked
    }
}
