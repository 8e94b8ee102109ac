//! A whole cluster on a network of its own: three regions a millisecond apart, each with clients and a disk.
//! Every fault that the cluster knows does what its name says, and ends when it is undone. The tests need
//! root. Without it, each test reports that it is skipped.
#![allow(clippy::unwrap_used, reason = "a test ends where it cannot go on")]

mod faults;
mod killed;
mod lost;
mod slow;
mod stage;
mod stall;

use std::sync::{Mutex, MutexGuard};

/// One test at a time, because this is one machine. The next test can use the cluster that the last one has
/// left whole. The run's cleanup process removes it at the end.
fn alone() -> MutexGuard<'static, Option<stage::Stage>> {
    static ONE: Mutex<Option<stage::Stage>> = Mutex::new(None);
    ONE.lock().unwrap_or_else(|failed| failed.into_inner())
}
