//! Programs that the agent runs beside PostgreSQL. Each has a process group of its own, so that ending it
//! also ends everything that it has started. The callers decide what a program is told and what its end
//! means.

use crate::tasks::work::Work;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use std::convert::Infallible;
use std::fs;
use std::io;
use std::process::ExitStatus;
use std::time::Duration;
use tokio::process::{Child, Command};

/// The time between two looks whether a program does something.
const LOOK: Duration = Duration::from_secs(1);
/// How long to wait for the end of a killed program. A process that waits for a frozen disk takes longer.
const END: Duration = Duration::from_secs(5);

/// A program that runs. Dropping it kills its whole process group.
pub(crate) struct Running {
    pub(crate) child: Child,
    group: Group,
    ended: bool,
    /// The work that the program is a part of.
    work: Option<Work>,
}

impl Running {
    pub(crate) fn start(command: &mut Command) -> io::Result<Running> {
        regent_runtime::priority::lower(command.as_std_mut());
        // A new session is a new process group too, and does not share the priority of the agent's autogroup.
        // SAFETY: this is one system call between fork and exec.
        unsafe {
            command.pre_exec(|| {
                let _ = nix::unistd::setsid(); // fails only when repeated, for a command that is started again
                Ok(())
            });
        }
        let child = command.kill_on_drop(true).spawn()?;
        let group = child.id().and_then(|id| i32::try_from(id).ok()).ok_or(io::ErrorKind::NotFound)?;
        Ok(Running { child, group: Group(Pid::from_raw(group)), ended: false, work: Work::current() })
    }

    /// Waits for the end of the program. Processes that it has left running go on.
    pub(crate) async fn wait(&mut self) -> io::Result<ExitStatus> {
        let status = self.child.wait().await?;
        self.ended = true;
        Ok(status)
    }

    /// Waits for the end of the program, and ends the processes that it has left running.
    pub(crate) async fn wait_for_all(&mut self) -> io::Result<ExitStatus> {
        let status = self.wait().await?;
        self.group.kill();
        Ok(status)
    }

    /// Waits for the end of the program, at most for `limit`. `None`: it had to be killed.
    pub(crate) async fn within(&mut self, limit: Duration) -> io::Result<Option<ExitStatus>> {
        let signs = self.signs(true);
        let waited = tokio::time::timeout(limit, async {
            tokio::select! {
                status = self.wait() => status,
                never = signs => match never {},
            }
        });
        match waited.await {
            Ok(status) => status.map(Some),
            Err(_) => {
                self.end().await;
                Ok(None)
            }
        }
    }

    /// Kills the program. Returns when its whole process group is gone, or after [`END`].
    pub(crate) async fn end(&mut self) {
        self.group.kill();
        let _ = tokio::time::timeout(END, async {
            let _ = self.child.wait().await; // it was killed: its status says nothing
            self.group.gone().await;
            self.ended = true;
        })
        .await;
    }

    /// Gives signs of progress for the work as long as a process of the group uses the processor. A program
    /// with a time limit of its own (`limited`) needs no other sign.
    pub(crate) fn signs(&self, limited: bool) -> impl Future<Output = Infallible> + use<> {
        let (group, work) = (self.group, self.work.clone());
        async move {
            let Some(work) = work else { return std::future::pending().await };
            let mut before = 0;
            loop {
                let worked = group.worked();
                if limited || worked != before {
                    work.goes_on();
                } else if group.members().any(|member| member.waits_for_disk) {
                    work.note_disk_wait();
                }
                before = worked;
                tokio::time::sleep(LOOK).await;
            }
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if self.ended {
            return;
        }
        self.group.kill();
        // A killed process is not gone at once. Until it is, no other work may begin where it writes.
        if let (Some(work), Ok(runtime)) = (self.work.take(), tokio::runtime::Handle::try_current()) {
            let (group, held) = (self.group, work.hold());
            runtime.spawn(async move {
                group.gone().await;
                drop(held);
            });
        }
    }
}

#[derive(Clone, Copy)]
struct Group(Pid);

impl Group {
    fn kill(self) {
        let _ = killpg(self.0, Signal::SIGKILL); // the group may have ended at this moment
    }

    async fn gone(self) {
        while self.members().next().is_some() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// How much of the processor the members have used, in ticks.
    fn worked(self) -> u64 {
        self.members().map(|member| member.ticks).sum()
    }

    /// The processes that have not ended. A dead process that is not yet collected does nothing any more.
    fn members(self) -> impl Iterator<Item = Process> {
        processes().filter(move |one| one.group == self.0.as_raw() && !one.dead)
    }
}

pub(crate) fn processes() -> impl Iterator<Item = Process> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let named = entries.filter(|entry| entry.file_name().as_encoded_bytes()[0].is_ascii_digit());
    named.filter_map(|entry| process(&fs::read_to_string(entry.path().join("stat")).ok()?))
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Process {
    pub(crate) pid: i32,
    pub(crate) parent: i32,
    group: i32,
    pub(crate) session: i32,
    dead: bool,
    waits_for_disk: bool,
    ticks: u64,
}

/// A line of `/proc/<pid>/stat`: `pid (name) state parent group session ...`. The name may contain anything.
fn process(stat: &str) -> Option<Process> {
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let number = |at: usize| fields.get(at)?.parse::<u64>().ok();
    Some(Process {
        pid: stat.split_once(' ')?.0.parse().ok()?,
        parent: fields.get(1)?.parse().ok()?,
        group: fields.get(2)?.parse().ok()?,
        session: fields.get(3)?.parse().ok()?,
        dead: matches!(*fields.first()?, "Z" | "X"),
        waits_for_disk: *fields.first()? == "D",
        // The ticks of the process, and of its children that have ended.
        ticks: (11..15).map(number).sum::<Option<u64>>()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_read_whatever_its_name() {
        let stat = "41 (a) b (c) S 1 40 39 0 -1 4194560 95 0 0 0 3 2 1 4 20 0 1 0 88";
        let expected = Process {
            pid: 41,
            parent: 1,
            group: 40,
            session: 39,
            dead: false,
            waits_for_disk: false,
            ticks: 10,
        };
        assert_eq!(process(stat), Some(expected));
        assert!(process(&stat.replace(" S ", " Z ")).unwrap().dead);
        assert_eq!(process("41 (a) S 1"), None);
    }

    #[tokio::test]
    async fn what_is_dropped_is_ended_with_its_children_before_the_work_counts_as_ended() {
        let left = tokio_util::task::TaskTracker::new();
        left.close();
        let mut command = Command::new("/bin/sh");
        command.args(["-c", "sleep 1000 & wait"]);
        let group = Work::new(&left)
            .carry_out(async {
                let running = Running::start(&mut command).unwrap();
                while running.group.members().count() < 2 {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
                assert!(running.group.members().all(|member| member.session == member.group));
                running.group
            })
            .await;
        left.wait().await;
        assert_eq!(group.members().count(), 0);
    }
}
