//! The loop of the agent while its record is being flushed.

use crate::{AgentError, INBOX, Shell, now};
use regent_core::agent::{Durable, Event, Renewal};
use regent_core::time::Time;
use std::pin::pin;
use std::time::Duration;

/// Long enough to delay a failover noticeably.
const SLOW_FLUSH: Duration = Duration::from_millis(200);
/// More events than arrive while a lease is renewed. Beyond it, their senders wait.
const MOST_WAITING: usize = 16 * INBOX;

impl Shell {
    /// Makes the record durable, and renews the lease meanwhile.
    pub(crate) async fn flush(&mut self, durable: &Durable) -> Result<(), AgentError> {
        let began = now();
        let mut saving = pin!(self.store.save(durable));
        loop {
            match tokio::time::timeout(Renewal::INTERVAL, &mut saving).await {
                Ok(result) => break result?,
                Err(_) => self.renew(began),
            }
        }
        let took = now().since(began);
        self.readings.flushes.observe(&[], took);
        if took >= SLOW_FLUSH {
            tracing::warn!(
                "flushing the agent's state took {} ms, which delays changes of role and of synchronous standbys: \
                 check the disk of state_dir",
                took.as_millis()
            );
        }
        Ok(())
    }

    fn renew(&mut self, began: Time) {
        while self.waiting.len() < MOST_WAITING
            && let Ok(event) = self.inbox.try_recv()
        {
            if self.renewal.hear(&mut self.agent, &event, now()) {
                self.unanswered.follow(&event, self.agent.durable().incarnation);
            } else {
                self.waiting.push_back(event);
            }
        }
        let waiting: Vec<&Event> = self.waiting.iter().collect();
        let effects = self.renewal.renew(&mut self.agent, &waiting, began, now());
        if effects.is_empty() {
            return;
        }
        self.place.watch(&mut self.lease);
        let mut warnings = None;
        for effect in effects {
            self.act(effect, &mut warnings);
        }
        if let Some(fence) = &mut self.fence {
            fence.follow(None, self.agent.leased_until());
        }
    }
}
