//! Transactions that came through a proxy may finish before the gate closes.
//!
//! When nothing else delays a planned stop, the agent announces it in the lease file. Proxies see that and hold new
//! transactions, while commits still pass. Safety does not depend on this: it only postpones the closing of the gate.
//! Reports count the time as `Step::CatchUp`, because released nodes refuse a report with an unknown step.

use super::PlannedStop;
use crate::agent::interface::{Effect, Observation, Output, Proxied};
use crate::message::Step;
use crate::mutant::{self, Mutant};
use crate::time::Time;
use std::time::Duration;

/// By then the last transaction of a proxy has arrived: 50 ms until its next poll, 140 ms of round trip for the answer
/// and that transaction, and 10 ms to spare. Before that, idle sessions prove nothing.
const LAST_ARRIVAL: Duration = Duration::from_millis(200);
/// That transaction gets 200 ms.
const LONGEST_WAIT: Duration = LAST_ARRIVAL.saturating_add(Duration::from_millis(200));
/// An announcement expires by itself, in case the agent dies or the successor falls behind again.
const EXPIRY: Duration = LONGEST_WAIT.saturating_add(Duration::from_millis(300));

impl PlannedStop {
    /// Call this once the gate could close. Announces the stop, and returns whether it may close now.
    pub(super) fn drain_proxies(&mut self, seen: &Observation, now: Time, out: &mut Output) -> bool {
        // Proxies are no reason to call a stop off.
        let has_time = self.running().is_some_and(|request| now < request.until);
        if seen.proxied == Proxied::None || !has_time || mutant::on(Mutant::StopUnannounced) {
            return true;
        }
        let Some(since) = self.announced.filter(|since| now < *since + EXPIRY) else {
            self.announced = Some(now);
            out.push(Effect::Moving { until: Some(now + EXPIRY) });
            return false;
        };
        let has_all_arrived = seen.at >= since + LAST_ARRIVAL || mutant::on(Mutant::DistantProxyUnawaited);
        let is_overdue = now >= since + LONGEST_WAIT && !mutant::on(Mutant::LongTransactionAwaited);
        (has_all_arrived && seen.proxied == Proxied::Idle) || is_overdue
    }

    /// Ends the announcement once the gate has closed, which holds the proxies by itself, or the stop is called off.
    pub fn withdraw_announcement(&mut self, out: &mut Output) {
        if !self.at(Step::CatchUp) && self.announced.take().is_some() {
            out.push(Effect::Moving { until: None });
        }
    }
}
