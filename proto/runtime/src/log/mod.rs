//! Logging to standard error that never blocks its caller.
//!
//! Standard error blocks when journald or a container's log driver hangs, and a failover must not wait for that. So
//! lines go into a bounded queue, and one thread writes them. What does not fit is dropped and counted. After [`init`],
//! a daemon must not use `eprintln!`: [`print`] takes its place.

mod queue;

use queue::Queue;
use serde::Deserialize;
use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::panic::PanicHookInfo;
use std::sync::OnceLock;
use std::thread;
use std::time::Instant;
use tracing_subscriber::EnvFilter;

/// Room for several thousand lines.
static QUEUE: Queue = Queue::new(1 << 20);
/// Whether the thread that empties the queue could be started.
static HAS_WRITER: OnceLock<bool> = OnceLock::new();

/// The value of the configuration key `log_format`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Calls [`flush`] when it is dropped.
#[must_use = "keep this until `main` returns, or the last lines are lost"]
#[non_exhaustive]
pub struct FlushGuard;

impl Drop for FlushGuard {
    fn drop(&mut self) {
        flush();
    }
}

/// Sends `tracing` events and panics to the log. `filter` has the syntax of `RUST_LOG`; invalid directives in it are
/// ignored. Call this once.
pub fn init(program: &'static str, format: Format, filter: &str) -> FlushGuard {
    HAS_WRITER.get_or_init(|| thread::Builder::new().name("log".to_owned()).spawn(write_lines).is_ok());
    let builder = tracing_subscriber::fmt().with_env_filter(EnvFilter::new(filter)).with_writer(|| Sink);
    match format {
        Format::Text => builder.with_target(false).with_ansi(io::stderr().is_terminal()).init(),
        Format::Json => builder.json().init(),
    }
    std::panic::set_hook(Box::new(move |panic| log_panic(program, panic)));
    FlushGuard
}

/// The value of this environment variable, if it is a valid filter.
pub fn filter_from(variable: &str) -> Option<String> {
    std::env::var(variable).ok().filter(|filter| EnvFilter::try_new(filter).is_ok())
}

/// Writes `PROGRAM: LINE` for each line of a message, whatever the filter and format. Also works before [`init`].
pub fn print(program: &str, message: &dyn Display) {
    for line in message.to_string().lines() {
        // There is no other place to report a failure.
        let _ = Sink.write_all(format!("{program}: {line}\n").as_bytes());
    }
}

/// Waits until the queued lines are written, for a second at most.
pub fn flush() {
    QUEUE.flush();
}

/// The lines lost since the start, because the queue was full or a write failed.
pub fn dropped_lines() -> u64 {
    QUEUE.dropped()
}

/// A message for the status, while the log is blocked or has recently lost lines.
pub fn problem() -> Option<String> {
    QUEUE.problem(Instant::now())
}

/// Each `write` is one whole event: the subscriber formats it into a buffer first.
struct Sink;

impl Write for Sink {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if HAS_WRITER.get() != Some(&true) {
            return io::stderr().write(line);
        }
        QUEUE.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write_lines() {
    loop {
        if let Some(count) = QUEUE.write_next(&mut io::stderr()) {
            tracing::warn!("{count} log lines were dropped, because standard error was blocked or failed");
        }
    }
}

fn log_panic(program: &str, panic: &PanicHookInfo) {
    let payload = panic.payload();
    let message = payload.downcast_ref::<String>().map(String::as_str);
    let message = message.or_else(|| payload.downcast_ref::<&str>().copied()).unwrap_or_default();
    let place = panic.location().map_or_else(String::new, |at| format!(" ({}:{})", at.file(), at.line()));
    tracing::error!("a defect of {program}{place}: {message}. Please report this line");
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        tracing::error!("{backtrace}");
    }
}
