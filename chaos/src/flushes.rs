//! Measures how long this machine's disk takes to flush, beside everything that runs on it. Every commit
//! waits at least as long, on any server.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::clock::{ms_between, now_ns};
use crate::repeating::Repeating;
use regent_proto::lock::Lock;

/// The pause between two flushes of a few bytes.
const EVERY: Duration = Duration::from_millis(50);
/// In milliseconds. A longer flush may be the reason if something was not in time meanwhile. The limit is a
/// fifth of the shortest allowed write gap.
pub const LIMIT_MS: f64 = 100.0;

/// A flush that took longer than [`LIMIT_MS`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Slow {
    pub from_ns: u64,
    pub to_ns: u64,
}

impl Slow {
    pub fn ms(&self) -> f64 {
        ms_between(self.from_ns, self.to_ns)
    }
}

/// A thread that writes and flushes repeatedly until this is dropped.
pub struct Flushes {
    slow: Arc<Mutex<Vec<Slow>>>,
    _thread: Repeating,
}

impl Flushes {
    /// Writes to a file without a name, on the disk of `dir`.
    pub fn start(dir: &Path) -> std::io::Result<Flushes> {
        let file = tempfile::tempfile_in(dir)?;
        Flushes::watch(LIMIT_MS, move || {
            // A failed flush counts with the time that the disk took to fail.
            let _ = flush(&file);
        })
    }

    /// Notes every flush that takes longer than `limit_ms`.
    fn watch(limit_ms: f64, flush: impl Fn() + Send + 'static) -> std::io::Result<Flushes> {
        let slow = Arc::new(Mutex::new(Vec::new()));
        let found = slow.clone();
        let thread = Repeating::start("flushes", move || {
            let from_ns = now_ns();
            flush();
            let taken = Slow { from_ns, to_ns: now_ns() };
            if taken.ms() > limit_ms {
                found.locked().push(taken);
            }
            thread::sleep(EVERY);
        })?;
        Ok(Flushes { slow, _thread: thread })
    }

    /// The flushes so far that took longer than [`LIMIT_MS`].
    pub fn slow(&self) -> Vec<Slow> {
        self.slow.locked().clone()
    }
}

/// It always writes to the same place. With a growing file, a flush would also write the disk's journal.
fn flush(file: &File) -> std::io::Result<()> {
    file.write_all_at(b"flushed\n", 0)?;
    file.sync_data()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicBool, Ordering};

    #[test]
    fn only_what_takes_long_is_noted_with_its_time() {
        let dir = tempfile::tempdir().unwrap();
        let (file, begun) = (tempfile::tempfile_in(dir.path()).unwrap(), now_ns());
        let any = Flushes::watch(0.0, move || flush(&file).unwrap()).unwrap();
        let flushed = Arc::new(AtomicBool::new(false));
        let seen = flushed.clone();
        let none = Flushes::watch(f64::INFINITY, move || seen.store(true, Ordering::Relaxed)).unwrap();
        while any.slow().is_empty() || !flushed.load(Ordering::Relaxed) {
            assert!(ms_between(begun, now_ns()) < 60_000.0, "nothing was ever flushed");
            thread::yield_now();
        }
        let noted = any.slow()[0];
        assert!(begun <= noted.from_ns && noted.from_ns < noted.to_ns && noted.to_ns <= now_ns());
        assert!(none.slow().is_empty());
        assert!(Flushes::start(Path::new("/nowhere")).is_err());
    }
}
