//! Networks of regions with real sockets and processes. Only the lower limits of delays are checked, because
//! lateness on a busy machine proves nothing. Where networks are not allowed, each test reports that it is
//! skipped.
#![allow(clippy::unwrap_used, reason = "a test ends where it cannot go on")]

mod alone;
mod inside;
mod measured;

use std::sync::{Mutex, MutexGuard};

/// One test at a time: each removes what killed runs have left, and one of them kills a run.
fn alone() -> MutexGuard<'static, ()> {
    static ONE: Mutex<()> = Mutex::new(());
    ONE.lock().unwrap_or_else(|failed| failed.into_inner())
}
