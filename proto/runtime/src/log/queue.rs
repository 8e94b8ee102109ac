//! The bounded queue between the threads that log and the one that writes. Its lock is never held during a write.

use crate::lock::Lock;
use std::collections::VecDeque;
use std::io::Write;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// A write that takes this long is a problem before any line is lost: a quiet daemon needs days to fill the queue.
const BLOCKED_AFTER: Duration = Duration::from_secs(5);
/// How long a loss stays a problem, so that monitoring sees it.
const LOSS_SHOWN_FOR: Duration = Duration::from_secs(60);

pub(super) struct Queue {
    /// In bytes.
    capacity: usize,
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    lines: VecDeque<Vec<u8>>,
    /// Of `lines`, and of the line that is being written.
    bytes: usize,
    writing_since: Option<Instant>,
    dropped: u64,
    /// The part of `dropped` that the log itself does not mention yet.
    unreported: u64,
    last_drop: Option<Instant>,
}

impl State {
    fn count_drop(&mut self) {
        self.dropped += 1;
        self.unreported += 1;
        self.last_drop = Some(Instant::now());
    }
}

impl Queue {
    pub const fn new(capacity: usize) -> Queue {
        let state = State {
            lines: VecDeque::new(),
            bytes: 0,
            writing_since: None,
            dropped: 0,
            unreported: 0,
            last_drop: None,
        };
        Queue { capacity, state: Mutex::new(state), changed: Condvar::new() }
    }

    /// A full queue drops the new line: the first lines of an incident name its cause.
    pub fn push(&self, line: &[u8]) {
        let mut state = self.state.locked();
        if state.bytes + line.len() > self.capacity {
            return state.count_drop();
        }
        state.bytes += line.len();
        state.lines.push_back(line.to_vec());
        drop(state);
        self.changed.notify_all();
    }

    /// Waits for a line and writes it. When the output has caught up after a loss, returns the number of lost lines.
    pub fn write_next(&self, output: &mut impl Write) -> Option<u64> {
        let state = self.changed.wait_while(self.state.locked(), |state| state.lines.is_empty());
        let mut state = state.unwrap_or_else(PoisonError::into_inner);
        let line = state.lines.pop_front()?;
        state.writing_since = Some(Instant::now());
        drop(state);

        let result = output.write_all(&line);

        let mut state = self.state.locked();
        state.writing_since = None;
        state.bytes -= line.len();
        self.changed.notify_all();
        if result.is_err() {
            state.count_drop();
            return None;
        }
        (state.lines.is_empty() && state.unreported > 0).then(|| std::mem::take(&mut state.unreported))
    }

    /// The time that a write has already taken counts, so a log that hangs does not delay a restart.
    pub fn flush(&self) {
        let state = self.state.locked();
        let spent = state.writing_since.map_or(Duration::ZERO, |since| since.elapsed());
        drop(
            self.changed
                .wait_timeout_while(state, FLUSH_TIMEOUT.saturating_sub(spent), |state| state.bytes > 0),
        );
    }

    pub fn dropped(&self) -> u64 {
        self.state.locked().dropped
    }

    pub fn problem(&self, now: Instant) -> Option<String> {
        let state = self.state.locked();
        let condition = if state.writing_since.is_some_and(|since| now - since >= BLOCKED_AFTER) {
            "is blocked"
        } else if state.last_drop.is_some_and(|at| now - at < LOSS_SHOWN_FOR) {
            "is incomplete"
        } else {
            return None;
        };
        Some(format!(
            "the log {condition} (lines dropped so far: {}): check what receives its standard error, such as journald, \
             a container's log driver or a disk",
            state.dropped
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{self, Read};

    #[test]
    fn a_full_queue_drops_new_lines_and_reports_them_once() {
        let queue = Queue::new(4);
        for line in ["a\n", "b\n", "c\n", "d\n"] {
            queue.push(line.as_bytes());
        }
        let mut output = Vec::new();
        assert_eq!(queue.write_next(&mut output), None);
        assert_eq!(queue.write_next(&mut output), Some(2));
        queue.push(b"e\n");
        assert_eq!(queue.write_next(&mut output), None);
        assert_eq!(output, b"a\nb\ne\n");
        assert!(queue.problem(Instant::now()).unwrap().contains("incomplete (lines dropped so far: 2)"));
        assert_eq!(queue.problem(Instant::now() + LOSS_SHOWN_FOR), None);
    }

    #[test]
    fn a_blocked_pipe_holds_up_neither_logging_nor_the_exit() {
        let queue = Queue::new(4 << 20);
        let (mut reader, mut writer) = io::pipe().unwrap();
        queue.push(&vec![b'x'; 2 << 20]);
        std::thread::scope(|scope| {
            scope.spawn(|| queue.write_next(&mut writer));
            reader.read_exact(&mut [0]).unwrap();
            queue.push(b"promoted\n");
            queue.flush();
            let problem = queue.problem(Instant::now() + BLOCKED_AFTER);
            drop(reader);
            assert!(problem.unwrap().contains("is blocked"));
        });
        assert_eq!(queue.dropped(), 1, "the write to the closed pipe");
    }
}
