//! A thread that repeats a step until it is dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

/// Dropping it waits for the end of the present step.
pub struct Repeating {
    has_ended: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Repeating {
    pub fn start(name: &str, mut step: impl FnMut() + Send + 'static) -> std::io::Result<Repeating> {
        let has_ended = Arc::new(AtomicBool::new(false));
        let stop = has_ended.clone();
        let thread = thread::Builder::new().name(name.into()).spawn(move || {
            while !stop.load(Ordering::Relaxed) {
                step();
            }
        })?;
        Ok(Repeating { has_ended, thread: Some(thread) })
    }
}

impl Drop for Repeating {
    fn drop(&mut self) {
        self.has_ended.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
