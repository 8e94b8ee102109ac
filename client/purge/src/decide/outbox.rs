//! What one cache is owed, and when it may be asked. A tag leaves only after the cache has confirmed it.

use super::Time;
use super::tags::Tags;
use std::time::Duration;

/// No page has this tag. Purging it shows whether a cache can be reached.
pub const PROBE: &str = "regent-purge-check";
/// A cache that has refused a purge for this long makes the purger unhealthy.
pub const OVERDUE: Duration = Duration::from_secs(10);
/// So does one whose purges wait this long for any other reason.
const STARVED: Duration = Duration::from_secs(60);
/// How long the tags that exceed a quota may delay later ones.
const OVERDRAFT: Duration = Duration::from_secs(1);
const FIRST_RETRY: Duration = Duration::from_millis(100);
const LONGEST_RETRY: Duration = Duration::from_secs(2);
/// A wrong `Retry-After` must not stop purges for hours.
const LONGEST_PAUSE: Duration = Duration::from_secs(300);

#[derive(Clone, Copy)]
pub struct Limits {
    pub tags_per_request: usize,
    pub bytes_per_request: usize,
    /// A larger backlog is widened to whole tables.
    pub backlog: usize,
    /// A token bucket, measured in time: what a request and each tag cost, and what may be spent in advance.
    pub request_cost: Duration,
    pub tag_cost: Duration,
    pub burst: Duration,
}

impl Limits {
    /// Probes take at most 1% of a quota.
    pub fn probe_interval(&self) -> Duration {
        ((self.request_cost + self.tag_cost) * 100).max(OVERDUE / 2)
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    Idle,
    Wait(Duration),
    Send(Vec<String>),
}

#[derive(Default)]
pub struct Outbox {
    /// All of these are sent before any that came later, so a busy table starves no other.
    sending: Vec<String>,
    sending_since: Option<Time>,
    waiting: Tags,
    waiting_since: Option<Time>,
    spent_until: Time,
    retry_at: Time,
    backoff: Duration,
}

impl Outbox {
    pub fn add(&mut self, tags: &Tags, now: Time) {
        if !tags.is_empty() {
            self.waiting.merge(tags);
            self.waiting_since.get_or_insert(now);
        }
    }

    pub fn probe(&mut self, now: Time) {
        if self.sending.is_empty() && self.waiting.is_empty() {
            self.sending.push(PROBE.to_owned());
            self.sending_since = Some(now);
        }
    }

    pub fn next(&mut self, limits: &Limits, now: Time) -> Next {
        if self.sending.is_empty() && self.waiting.is_empty() {
            return Next::Idle;
        }
        let ready = self.retry_at.max(self.spent_until.saturating_sub(limits.burst));
        if now < ready {
            return Next::Wait(ready - now);
        }
        if self.sending.is_empty() {
            let budget = now + limits.burst + OVERDRAFT - self.spent_until.max(now);
            let affordable = budget.as_micros().checked_div(limits.tag_cost.as_micros());
            self.waiting
                .widen_to(affordable.map_or(limits.backlog, |count| limits.backlog.min(count as usize)));
            self.sending = std::mem::take(&mut self.waiting).list();
            self.sending_since = self.waiting_since.take();
        }
        let mut bytes = 0;
        let fitting = self.sending.iter().take(limits.tags_per_request).take_while(|tag| {
            bytes += tag.len() + 1;
            bytes <= limits.bytes_per_request
        });
        self.spent_until = self.spent_until.max(now) + limits.request_cost;
        Next::Send(fitting.cloned().collect())
    }

    /// The cache has purged the `count` tags of the last request.
    pub fn confirm(&mut self, count: usize, limits: &Limits) {
        self.sending.drain(..count);
        self.spent_until += limits.tag_cost * count as u32;
        self.backoff = Duration::ZERO;
        if self.sending.is_empty() {
            self.sending_since = None;
        }
    }

    pub fn fail(&mut self, retry_after: Option<Duration>, now: Time) {
        self.backoff = (self.backoff * 2).clamp(FIRST_RETRY, LONGEST_RETRY);
        self.retry_at = now + retry_after.unwrap_or_default().clamp(self.backoff, LONGEST_PAUSE);
    }

    pub fn is_overdue(&self, now: Time) -> bool {
        self.age(now) > if self.backoff.is_zero() { STARVED } else { OVERDUE }
    }

    /// How long the oldest tag has waited.
    pub fn age(&self, now: Time) -> Duration {
        now.saturating_sub(self.sending_since.or(self.waiting_since).unwrap_or(now))
    }
}
