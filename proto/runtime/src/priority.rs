//! Gives a daemon CPU priority over the programs that it starts.
//!
//! A busy PostgreSQL can have hundreds of runnable processes, and the scheduler would give lease renewal the share of
//! one of them. Only the difference between nice values counts, so a daemon that may not lower its own value raises
//! that of its children instead. Nice values order the processes of one control group: they do not lift its CPU limit.

use crate::cgroup;
use std::fs::File;
use std::io::{ErrorKind, Write};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

/// Nine times the CPU share of an ordinary process.
const PREFERRED: i32 = -10;
/// Three times the share. A wider gap would let a backup on the same machine starve the children.
const GAP: i32 = 5;
/// Under a CPU limit the daemon needs more of what little there is, and the children lose nothing to programs outside.
const GAP_UNDER_LIMIT: i32 = 15;
/// The kernel accepts one unprivileged change of an autogroup in this time, on the whole machine.
const AUTOGROUP_INTERVAL: Duration = Duration::from_millis(100);
const AUTOGROUP_ATTEMPTS: usize = 100;

static NICE_OF_CHILDREN: OnceLock<i32> = OnceLock::new();

/// Raises the priority if that is permitted and the operator has chosen none. Linux keeps a nice value for each thread,
/// so call this before starting any.
pub fn raise() {
    if nice() == 0 {
        set_nice(PREFERRED);
    }
    NICE_OF_CHILDREN.get_or_init(|| below(nice(), cgroup::is_limited()));
    apply_to_session();
}

/// Makes a raised priority count where the kernel divides the CPU among sessions (autogroups). Each process of
/// PostgreSQL leads its own, so a daemon would weigh as one of them. It takes `CAP_SYS_NICE` or a sufficient
/// `RLIMIT_NICE`. The session of another process, such as a shell, stays as it is.
pub fn apply_to_session() {
    let nice = nice();
    // SAFETY: neither call takes a pointer.
    if nice < 0 && unsafe { libc::getsid(0) == libc::getpid() } {
        set_autogroup("self", nice);
    }
}

/// Further attempts run in a thread. The open file stays with its process, even if the pid is reused.
fn set_autogroup(process: &str, nice: i32) {
    // Not every kernel has autogroups.
    let Ok(file) = File::options().write(true).open(format!("/proc/{process}/autogroup")) else { return };
    if write_is_refused(&file, nice) {
        let _ = std::thread::Builder::new().spawn(move || {
            for _ in 0..AUTOGROUP_ATTEMPTS {
                std::thread::sleep(AUTOGROUP_INTERVAL);
                if !write_is_refused(&file, nice) {
                    break;
                }
            }
        });
    }
}

/// Writes the value, and returns whether to try again.
fn write_is_refused(mut autogroup: &File, nice: i32) -> bool {
    autogroup.write_all(nice.to_string().as_bytes()).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

/// Makes a program and its descendants run below this process. Does nothing unless [`raise`] was called.
pub fn lower(command: &mut Command) {
    let Some(&nice) = NICE_OF_CHILDREN.get() else { return };
    // SAFETY: between fork and exec this makes one system call, and neither allocates nor locks.
    unsafe {
        command.pre_exec(move || {
            set_nice(nice);
            Ok(())
        });
    }
}

/// Raises another process to the priority of the calling thread, and returns whether it rose. It takes
/// `CAP_SYS_NICE` or a sufficient `RLIMIT_NICE`.
pub fn share_with(pid: i32) -> bool {
    let nice = nice();
    // SAFETY: takes no pointer.
    let is_raised = unsafe {
        libc::getpriority(libc::PRIO_PROCESS, pid.unsigned_abs()) > nice
            && libc::setpriority(libc::PRIO_PROCESS, pid.unsigned_abs(), nice) == 0
    };
    // With autogroups the kernel divides the CPU among sessions, and each process of PostgreSQL leads its own.
    // SAFETY: takes no pointer.
    if nice < 0 && unsafe { libc::getsid(pid) } == pid {
        set_autogroup(&pid.to_string(), nice);
    }
    is_raised
}

/// Gives up a raised priority for the calling thread, whose load is up to clients.
pub fn reset_thread() {
    set_nice(nice().max(0));
}

/// Children never inherit a raised priority.
fn below(nice: i32, is_limited: bool) -> i32 {
    (nice + if is_limited { GAP_UNDER_LIMIT } else { GAP }).max(0)
}

fn nice() -> i32 {
    // SAFETY: takes no pointer, and cannot fail for the calling thread.
    unsafe { libc::getpriority(libc::PRIO_PROCESS, 0) }
}

/// Without permission, the value stays as it is.
fn set_nice(nice: i32) {
    // SAFETY: takes no pointer.
    unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, nice) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_process_is_raised_if_permitted_and_never_lowered() {
        let own = nice();
        let mut child = Command::new("cat").stdin(std::process::Stdio::piped()).spawn().unwrap();
        let pid = child.id();
        let lowered = std::thread::spawn(move || {
            set_nice(19);
            assert!(!share_with(pid as i32));
            set_nice(own);
            nice()
        });
        let permitted = lowered.join().unwrap();
        // SAFETY: neither call takes a pointer.
        unsafe {
            libc::setpriority(libc::PRIO_PROCESS, pid, 19);
            assert_eq!(share_with(pid as i32), permitted < 19);
            assert_eq!(libc::getpriority(libc::PRIO_PROCESS, pid), permitted);
        }
        child.wait().unwrap();
    }

    #[test]
    fn children_are_lowered_only_as_far_as_the_gap_needs() {
        assert_eq!([-20, -10, -2, 0, 3].map(|nice| below(nice, false)), [0, 0, 3, 5, 8]);
        assert_eq!([-20, -10, 0].map(|nice| below(nice, true)), [0, 5, 15]);
    }
}
