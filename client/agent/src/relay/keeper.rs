//! Keeps connections with a login to one instance, for the moment when it becomes the primary.

use super::libpq::{Answer, Connection, Library};
use regent_proto::lock::Lock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The time between two looks whether the connections are still open.
const LOOK: Duration = Duration::from_secs(1);
/// The pause after the connections were handed over.
const AFTER_USE: Duration = Duration::from_secs(5);
/// The pause after an attempt to connect that failed.
const AFTER_FAILURE: Duration = Duration::from_secs(5);

/// One connection for the WAL, and one for the history of the new timeline. A connection that streams answers
/// no questions.
pub(super) struct Pair {
    pub(super) wal: Connection,
    pub(super) questions: Connection,
    /// The identifier of its database.
    pub(super) system_id: Vec<u8>,
    /// How long the last question took.
    pub(super) round_trip: Duration,
}

/// A thread that keeps the connections. It ends soon after this is dropped.
pub(super) struct Keeper {
    pub(super) conninfo: String,
    pub(super) pairs: usize,
    kept: Arc<Mutex<Vec<Pair>>>,
    /// Whether the connections were handed over since the last look.
    taken: Arc<AtomicBool>,
}

impl Keeper {
    pub(super) fn start(library: Library, conninfo: String, pairs: usize) -> Keeper {
        let kept: Arc<Mutex<Vec<Pair>>> = Arc::default();
        let (shared, target) = (Arc::downgrade(&kept), conninfo.clone());
        let taken: Arc<AtomicBool> = Arc::default();
        let used = taken.clone();
        std::thread::spawn(move || {
            let mut failed = false;
            while let Some(kept) = shared.upgrade() {
                if used.swap(false, Ordering::Relaxed) {
                    // The instance is the primary by now, or soon not wanted any more.
                    std::thread::sleep(AFTER_USE);
                }
                kept.locked().retain_mut(Pair::is_open);
                let mut pause = LOOK;
                while kept.locked().len() < pairs {
                    // Not under the lock: the agent wants an answer at once.
                    match Pair::open(&library, &target) {
                        Ok(opened) => {
                            kept.locked().push(opened);
                            failed = false;
                        }
                        Err(why) => {
                            if !std::mem::replace(&mut failed, true) {
                                tracing::info!(
                                    "the relay cannot connect to an instance that may take over: {why}"
                                );
                            }
                            pause = AFTER_FAILURE;
                            break;
                        }
                    }
                }
                drop(kept);
                std::thread::sleep(pause);
            }
        });
        Keeper { conninfo, pairs, kept, taken }
    }

    pub(super) fn is_ready(&self) -> bool {
        !self.kept.locked().is_empty()
    }

    /// Hands the connections over, if they are ready. Others take their place later.
    pub(super) fn take(&self) -> Vec<Pair> {
        self.taken.store(true, Ordering::Relaxed);
        std::mem::take(&mut *self.kept.locked())
    }
}

impl Pair {
    fn open(library: &Library, conninfo: &str) -> Result<Pair, String> {
        let (wal, mut questions) =
            (Connection::open(library, conninfo)?, Connection::open(library, conninfo)?);
        let asked = Instant::now();
        let Answer::Row(row) = questions.run("IDENTIFY_SYSTEM")? else {
            return Err("expected its identity".to_owned());
        };
        let system_id = row.into_iter().next().unwrap_or_default();
        Ok(Pair { wal, questions, system_id, round_trip: asked.elapsed() })
    }

    fn is_open(&mut self) -> bool {
        self.wal.is_open() && self.questions.is_open()
    }
}
