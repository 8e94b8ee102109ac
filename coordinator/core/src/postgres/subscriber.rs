//! The consumers of a primary's logical changes, and how planned changes depend on them.
//!
//! PostgreSQL does not write the last WAL of a stop before each subscriber has confirmed all changes. The stream of a
//! subscriber can be ended, because its slot keeps the rest. But before PostgreSQL 17 the slot stays behind in a
//! switchover. Therefore a switchover waits for such a subscriber, while commits still pass.

use crate::ids::Lsn;
use serde::{Deserialize, Serialize};

/// A consumer that is connected to a logical slot.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Subscriber {
    pub slot: String,
    /// The bytes of WAL that were not sent to it yet.
    pub unsent: u64,
    /// How far it has confirmed the changes.
    pub confirmed: Lsn,
    /// Whether it continues on the next primary: the standbys have its slot too, or it is the link of a union.
    pub has_failover_slot: bool,
}

/// What a stop does about subscribers that do not keep up.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum SlowSubscribers {
    Awaited,
    /// Their streams are ended almost at once, because they get the rest from their slots.
    Deferred,
    /// They get a moment for the rest. Then their streams are ended.
    Ended,
}

/// Whether a change of primary leaves the slot of one of them behind.
pub fn stay_behind(subscribers: &[Subscriber]) -> bool {
    subscribers.iter().any(|subscriber| !subscriber.has_failover_slot)
}
