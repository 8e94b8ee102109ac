//! Background tasks that cannot die unnoticed.
//!
//! Tokio swallows the panic of a task that nobody joins, and the process goes on with that task's last results. So a
//! long-lived task is either [`essential`] or [`auxiliary`]. Returning and being aborted are orderly ends. A task for
//! one connection or request needs neither: its peer notices.

use crate::lock::Lock;
use crate::log;
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::task::Poll;
use tokio::task::JoinHandle;

/// `EX_SOFTWARE` of sysexits.h.
pub const EXIT_SOFTWARE: i32 = 70;

static FAILED: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());

/// Spawns a task without which the process is useless. If it panics, the process exits with [`EXIT_SOFTWARE`], so that
/// its service manager restarts it.
pub fn essential(name: &'static str, task: impl Future + Send + 'static) -> JoinHandle<()> {
    supervise(task, move || {
        tracing::error!("the task \"{name}\" has crashed, so this process exits: start it again");
        exit_now(EXIT_SOFTWARE);
    })
}

/// Spawns a task that is not worth an outage. If it panics, the process goes on, and has a [`problem`] to report.
pub fn auxiliary(name: &'static str, task: impl Future + Send + 'static) -> JoinHandle<()> {
    supervise(task, move || {
        tracing::error!(
            "the task \"{name}\" has crashed, and its work is not done until this process restarts"
        );
        FAILED.locked().insert(name);
    })
}

/// The names of the auxiliary tasks that have panicked.
pub fn failed() -> Vec<&'static str> {
    FAILED.locked().iter().copied().collect()
}

/// The same as a message for the status.
pub fn problem() -> Option<String> {
    let names = failed().join(", ");
    if names.is_empty() {
        return None;
    }
    Some(format!(
        "a background task has crashed ({names}): restart the process, and report the defect in its log"
    ))
}

/// Flushes the log and exits without running destructors, which might wait for a failed disk.
pub fn exit_now(code: i32) -> ! {
    log::flush();
    // SAFETY: `_exit` has no preconditions and does not return.
    unsafe { libc::_exit(code) }
}

fn supervise(task: impl Future + Send + 'static, on_panic: impl Fn() + Send + 'static) -> JoinHandle<()> {
    let mut task = Box::pin(task);
    tokio::spawn(poll_fn(move |context| {
        catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(context).map(drop))).unwrap_or_else(|_| {
            on_panic();
            Poll::Ready(())
        })
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    async fn crash() {
        panic!("out of range");
    }

    #[tokio::test]
    async fn only_a_panic_of_an_auxiliary_task_is_a_problem() {
        auxiliary("returns", async {}).await.unwrap();
        let aborted = auxiliary("aborted", std::future::pending::<()>());
        aborted.abort();
        assert!(aborted.await.is_err());
        assert_eq!(problem(), None);

        auxiliary("slots", crash()).await.unwrap();
        assert!(problem().unwrap().contains("(slots)"));
    }

    #[tokio::test]
    async fn an_essential_task_ends_the_process() {
        const CHILD: &str = "ESSENTIAL_TASK_CHILD";
        if std::env::var_os(CHILD).is_some() {
            let _log = log::init("daemon", log::Format::Text, "info");
            return essential("lease", crash()).await.unwrap();
        }
        let mut child = Command::new(std::env::current_exe().unwrap());
        let output = child.arg("an_essential_task_ends_the_process").env(CHILD, "1").output().unwrap();
        let log = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(EXIT_SOFTWARE), "{log}");
        for text in ["a defect of daemon", "out of range", "\"lease\" has crashed"] {
            assert!(log.contains(text), "{log}");
        }
    }
}
