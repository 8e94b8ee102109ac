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
/// On a saturated server short transactions take longer. They are awaited as long as they keep ending.
const LONGEST_DRAIN: Duration = Duration::from_millis(2000);
/// An announcement expires this long after its wait, by itself, in case the agent dies or the successor falls behind again.
const EXPIRY: Duration = Duration::from_millis(300);

#[derive(Clone, Copy, Hash, Debug)]
pub(super) struct Announcement {
    since: Time,
    until: Time,
}

impl PlannedStop {
    /// Call this once the gate could close. Announces the stop, and returns whether it may close now.
    pub(super) fn drain_proxies(&mut self, seen: &Observation, now: Time, out: &mut Output) -> bool {
        // Proxies are no reason to call a stop off.
        let has_time = self.running().is_some_and(|request| now < request.until);
        if seen.proxied == Proxied::None || !has_time || mutant::on(Mutant::StopUnannounced) {
            return true;
        }
        let Some(Announcement { since, until }) = self.announced.filter(|last| now < last.until) else {
            self.announce(now, LONGEST_WAIT, out);
            return false;
        };
        let is_draining = seen.proxied == Proxied::Draining && !mutant::on(Mutant::BacklogUnawaited);
        if is_draining && now >= since + LAST_ARRIVAL && until < since + LONGEST_DRAIN {
            self.announce(since, LONGEST_DRAIN, out);
        }
        let wait = if is_draining { LONGEST_DRAIN } else { LONGEST_WAIT };
        let has_all_arrived = seen.at >= since + LAST_ARRIVAL || mutant::on(Mutant::DistantProxyUnawaited);
        let is_overdue = now >= since + wait && !mutant::on(Mutant::LongTransactionAwaited);
        (has_all_arrived && seen.proxied == Proxied::Idle) || is_overdue
    }

    fn announce(&mut self, since: Time, wait: Duration, out: &mut Output) {
        let until = since + wait + EXPIRY;
        self.announced = Some(Announcement { since, until });
        out.push(Effect::Moving { until: Some(until) });
    }

    /// Ends the announcement once the gate has closed, which holds the proxies by itself, or the stop is called off.
    pub fn withdraw_announcement(&mut self, out: &mut Output) {
        if !self.at(Step::CatchUp) && self.announced.take().is_some() {
            out.push(Effect::Moving { until: None });
        }
    }
}
