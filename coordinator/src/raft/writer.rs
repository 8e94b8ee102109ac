//! The only writer: everything that has to be durable goes through one queue to one thread.
//!
//! Votes, log entries and the witness's records share it. So all writes have one order, and one flush serves
//! all waiting callers (group commit). Raft needs that order: when a write is complete, every earlier one
//! counts as durable.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::Instant;

use tokio::sync::oneshot;

use super::engine::{LogEngine, Op};
use super::fatal;
use super::watermark::Watermark;

/// Called on the writer thread when the write is durable.
type Done = Box<dyn FnOnce() + Send>;

/// How many writes may share a flush: enough for a burst, and few enough for a batch of moderate size.
const MAX_GROUP: usize = 256;

enum Job {
    Write { ops: Vec<Op>, done: Option<Done> },
    Close,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the store is closed because the node stops")]
pub struct Closed;

/// A handle to the writer. It is cheap to clone.
#[derive(Clone)]
pub struct Writer {
    jobs: Sender<Job>,
}

impl Writer {
    /// Starts the thread that owns the engine. `lock` is released when the engine is closed.
    pub fn start(
        engine: impl LogEngine,
        watermark: Watermark,
        lock: impl Send + 'static,
    ) -> std::io::Result<(Self, JoinHandle<()>)> {
        let (jobs, queue) = channel();
        let thread = std::thread::Builder::new().name("regent-writer".to_owned()).spawn(move || {
            run(engine, watermark, &queue);
            drop(lock);
        })?;
        Ok((Self { jobs }, thread))
    }

    /// Queues a write without a notification. It becomes durable with the next write that has one. If it is
    /// lost, the older state remains. The caller must be able to work with that.
    pub fn write_lazily(&self, ops: Vec<Op>) -> Result<(), Closed> {
        self.send(Job::Write { ops, done: None })
    }

    /// Queues a write. `done` is called when this write and everything queued before it are durable.
    pub fn write_then(&self, ops: Vec<Op>, done: impl FnOnce() + Send + 'static) -> Result<(), Closed> {
        self.send(Job::Write { ops, done: Some(Box::new(done)) })
    }

    /// Queues a write. The receiver is notified when it is durable. The write happens even if the receiver is
    /// dropped.
    pub fn submit(&self, ops: Vec<Op>) -> Result<oneshot::Receiver<()>, Closed> {
        let (tell, durable) = oneshot::channel();
        self.write_then(ops, move || {
            // An error means that the caller has stopped waiting.
            let _ = tell.send(());
        })?;
        Ok(durable)
    }

    /// Writes, and returns when the write is durable.
    pub async fn write(&self, ops: Vec<Op>) -> Result<(), Closed> {
        self.submit(ops)?.await.map_err(|_| Closed)
    }

    /// Lets the thread finish the queue and release the store.
    pub fn close(&self) {
        // An error means that the writer is closed already.
        let _ = self.send(Job::Close);
    }

    fn send(&self, job: Job) -> Result<(), Closed> {
        self.jobs.send(job).map_err(|_| Closed)
    }
}

fn run(mut engine: impl LogEngine, mut watermark: Watermark, queue: &Receiver<Job>) {
    let mut open = true;
    while open && let Ok(first) = queue.recv() {
        let mut ops = Vec::new();
        let mut waiting = Vec::new();
        for job in std::iter::once(first).chain(queue.try_iter()).take(MAX_GROUP) {
            match job {
                Job::Write { ops: more, done } => {
                    ops.extend(more);
                    waiting.extend(done);
                }
                Job::Close => {
                    open = false;
                    break;
                }
            }
        }
        commit(&mut engine, &mut watermark, ops, waiting, !open);
    }
}

/// Writes, syncs, and only then notifies the callers. Any error ends the process.
fn commit(
    engine: &mut impl LogEngine,
    watermark: &mut Watermark,
    mut ops: Vec<Op>,
    waiting: Vec<Done>,
    last: bool,
) {
    if !ops.is_empty() {
        ops.push(watermark.next());
        if let Err(e) = engine.write(ops) {
            fatal::end_for_io(engine.file(), e);
        }
    }
    if waiting.is_empty() && !last {
        return;
    }
    let begun = Instant::now();
    if let Err(e) = engine.sync() {
        fatal::end_for_io(engine.file(), e);
    }
    if let Err(e) = watermark.record() {
        fatal::end_for_io(watermark.file(), e);
    }
    crate::metrics::FLUSHES.observe(&[], begun.elapsed());
    for done in waiting {
        done();
    }
}
