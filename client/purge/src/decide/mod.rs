//! The purger's decisions, without I/O or a clock.

pub mod changes;
pub mod outbox;
pub mod schedule;
pub(crate) mod survey;
pub mod tags;
pub mod view;

/// Monotonic, since any fixed moment.
pub type Time = std::time::Duration;
