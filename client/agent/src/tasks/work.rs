//! Work on the local PostgreSQL that may have to be given up. This module keeps its signs of progress, and
//! knows what of it is still under way after it was given up.
//!
//! Programs and file operations report both by themselves, wherever in a piece of work they are. Nothing is
//! decided here: the caller decides how long a silence may be.

use regent_proto::lock::Lock;
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

tokio::task_local! {
    static CURRENT: Work;
}

/// A piece of work. The caller that waits for it and the code that does it share this.
#[derive(Clone, Debug)]
pub(crate) struct Work {
    sign: Arc<Mutex<Instant>>,
    /// When one of its programs was last seen to wait for a disk. That is no progress: the disk may hang.
    disk_wait: Arc<Mutex<Option<Instant>>>,
    /// Each token of this tracker keeps the work from counting as ended.
    left: TaskTracker,
}

impl Work {
    pub(crate) fn new(left: &TaskTracker) -> Work {
        Work { sign: Arc::new(Mutex::new(Instant::now())), disk_wait: Arc::default(), left: left.clone() }
    }

    /// The work that the caller is a part of.
    pub(crate) fn current() -> Option<Work> {
        CURRENT.try_with(Work::clone).ok()
    }

    /// Everything that runs in `doing` is a part of this work.
    pub(crate) async fn carry_out<T>(self, doing: impl Future<Output = T>) -> T {
        let _held = self.hold();
        CURRENT.scope(self, doing).await
    }

    /// The same, on a thread that may block.
    pub(crate) fn carry_out_blocking<T>(self, doing: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(self, doing)
    }

    /// The time since the last sign of progress.
    pub(crate) fn silent(&self) -> Duration {
        self.sign.locked().elapsed()
    }

    /// For how long it has neither made progress nor waited for a disk.
    pub(crate) fn idle(&self) -> Duration {
        self.silent().min(self.disk_wait.locked().map_or(Duration::MAX, |at| at.elapsed()))
    }

    pub(crate) fn note_disk_wait(&self) {
        *self.disk_wait.locked() = Some(Instant::now());
    }

    /// Gives a sign of progress.
    pub(crate) fn goes_on(&self) {
        *self.sign.locked() = Instant::now();
    }

    /// As long as this token is kept, the work counts as under way, even after it was given up.
    pub(crate) fn hold(&self) -> TaskTrackerToken {
        self.left.token()
    }
}

/// Gives a sign of progress for the current work, if there is any.
pub(crate) fn goes_on() {
    if let Some(work) = Work::current() {
        work.goes_on();
    }
}
