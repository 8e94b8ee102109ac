//! The steps of a failover, from the audit files and the logs of PostgreSQL and the proxies.

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use serde::Serialize;

use crate::clock::{ms_between, now_ns};
use crate::timeline::Event;

const DAY_MS: f64 = 86_400_000.0;
const REQUESTED: &str = "promote request";
const READY: &str = "ready";
const MAJORITY: &str = "majority";
const GATE_OPEN: &str = "gate open";
const PHASES: [(&str, &str); 5] = [
    ("received promote request", REQUESTED),
    ("redo done at", "redo done"),
    ("selected new timeline ID", "new timeline"),
    ("archive recovery complete", "recovery complete"),
    ("ready to accept connections", READY),
];
const FOLLOWER_PHASES: [(&str, &str); 3] = [
    ("fetching timeline history file", "follower connected"),
    ("End of WAL reached on timeline", "follower caught up"),
    ("restarted WAL streaming", "follower streams"),
];
/// A proxy logs a new primary this much later, together with the number of sessions that have moved.
pub const PROXY_LOG_DELAY_MS: f64 = 1000.0;

#[derive(Default, Serialize)]
pub struct CriticalPath {
    #[serde(skip)]
    loss_ns: u64,
    /// With the milliseconds since the loss, in that order.
    steps: Vec<(String, f64)>,
}

impl CriticalPath {
    pub fn since(loss_ns: u64) -> CriticalPath {
        CriticalPath { loss_ns, steps: Vec::new() }
    }

    /// A step that is repeated counts the first time.
    fn add_ms(&mut self, name: &str, ms: f64) {
        if self.ms_of(name).is_none() {
            self.steps.insert(self.steps.partition_point(|step| step.1 <= ms), (name.to_owned(), ms));
        }
    }

    fn ms_of(&self, name: &str) -> Option<f64> {
        self.steps.iter().find(|step| step.0 == name).map(|step| step.1)
    }

    pub fn add(&mut self, name: &str, at_ns: u64) {
        self.add_ms(name, ms_between(self.loss_ns, at_ns));
    }

    pub fn add_event(&mut self, event: &Event) {
        match event.event.as_str() {
            "vote" => self.add(&format!("vote {}", event.region), event.t_ns),
            "certificate" => self.add(MAJORITY, event.t_ns),
            "task" if event.task.as_ref().is_some_and(|task| task.starts_with("promoting")) => {
                self.add("agent promotes", event.t_ns);
            }
            "gate_open" => self.add(GATE_OPEN, event.t_ns),
            _ => {}
        }
    }

    pub fn add_postgres(&mut self, log: &str) {
        self.add_messages(log, &PHASES);
    }

    fn add_messages(&mut self, log: &str, steps: &[(&str, &str)]) {
        for (message, name) in steps {
            if let Some(ms) = self.find(log, message) {
                self.add_ms(name, ms);
            }
        }
    }

    pub fn add_proxy(&mut self, region: &str, log: &str) {
        if let Some(ms) = self.find(log, "the primary moved from") {
            self.add_ms(&format!("proxy {region}"), ms - PROXY_LOG_DELAY_MS);
        }
    }

    /// In `bounded` and `sync`, the first commits wait for these steps of the other standby.
    pub fn add_follower(&mut self, log: &str) {
        self.add_messages(log, &FOLLOWER_PHASES);
    }

    /// From the decision until writes are accepted. Plain PostgreSQL has neither votes nor a gate.
    pub fn promotion_ms(&self) -> Option<f64> {
        let (start, end) =
            if self.ms_of(MAJORITY).is_some() { (MAJORITY, GATE_OPEN) } else { (REQUESTED, READY) };
        Some(self.ms_of(end)? - self.ms_of(start)?)
    }

    /// When a message was last logged, if that was after the loss.
    fn find(&self, log: &str, message: &str) -> Option<f64> {
        let logged_ms = time_of_day_ms(log.lines().rfind(|line| line.contains(message))?)?;
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).ok()?.as_secs_f64() * 1e3;
        let ms = ms_between(self.loss_ns, now_ns()) - (now_ms - logged_ms).rem_euclid(DAY_MS);
        (ms >= 0.0).then_some(ms)
    }
}

/// Both kinds of log begin with a date and a time in UTC, like `2027-01-02 13:56:14.123`.
fn time_of_day_ms(line: &str) -> Option<f64> {
    let mut parts = line.get(11..23)?.split(':');
    parts.try_fold(0.0, |ms, part| Some(ms * 60.0 + part.parse::<f64>().ok()? * 1e3))
}

impl fmt::Display for CriticalPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (name, ms)) in self.steps.iter().enumerate() {
            write!(f, "{}{name} {ms:.0}", if index == 0 { "\n    " } else { ", " })?;
        }
        Ok(())
    }
}
