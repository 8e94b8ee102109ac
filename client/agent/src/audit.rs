//! Records what the agent did, in the log and in the audit file: one JSON object per line.
//!
//! A separate thread writes the file, so a slow disk delays a line and never a decision.

use crate::{AgentError, Config};
use regent_core::agent::{Left, Note, Task};
use regent_core::majority::lease::ABSENCE;
use regent_gate::boottime_ns;
use serde_json::{Value, json};
use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TrySendError, channel, sync_channel};
use std::time::{Duration, SystemTime};

/// Lines that may wait for the disk. Further lines are left out, and counted.
const WAITING: usize = 8_192;
/// How long the end of the agent may wait for the disk.
const LAST_LINES: Duration = Duration::from_secs(1);

/// The audit file, if one is configured, and the fields that name the agent in each line.
pub(super) struct Audit {
    writer: Option<Writer>,
    stamp: Value,
}

impl Audit {
    pub fn open(path: Option<&Path>, config: &Config) -> Result<Audit, AgentError> {
        let stamp = json!({
            "proc": format!("regent-agent-{}", config.instance),
            "region": config.region,
            "group": config.group,
            "instance": config.instance,
        });
        let mut audit = Audit { writer: path.map(Writer::start).transpose()?, stamp };
        audit.write(json!({ "event": "started" }));
        Ok(audit)
    }

    /// Writes a note to the log in words, and to the audit file in fields.
    pub fn note(&mut self, note: &Note) {
        let line = match note {
            Note::Certificate(certificate) => {
                let voters: Vec<u64> = certificate.votes().iter().map(|vote| vote.witness.0).collect();
                let (epoch, reason) = (certificate.epoch(), certificate.reason());
                tracing::warn!(%epoch, ?voters, "the witnesses have voted for this instance: {reason}");
                json!({ "event": "certificate", "epoch": epoch, "voters": voters, "reason": reason })
            }
            Note::Acted(epoch, reason) => {
                tracing::warn!(%epoch, "this instance is primary from now on: {reason}");
                json!({ "event": "acted", "epoch": epoch, "reason": reason })
            }
            Note::Promoted(epoch) => {
                tracing::warn!(%epoch, "PostgreSQL runs as the primary");
                json!({ "event": "promoted", "epoch": epoch })
            }
            Note::Opened(epoch) => {
                tracing::warn!(%epoch, "the gate is open: commits pass");
                json!({ "event": "gate_open", "epoch": epoch })
            }
            Note::Closed(epoch, why) => {
                tracing::warn!(%epoch, "the gate is closed: {why}");
                json!({ "event": "gate_closed", "epoch": epoch, "reason": why })
            }
            Note::Released(epoch, reason) => {
                tracing::warn!(%epoch, "this instance has stepped down: {reason}");
                json!({ "event": "released", "epoch": epoch, "reason": reason })
            }
            Note::HandingOver(epoch, to) => {
                tracing::warn!(%epoch, "the switchover to {to} begins");
                json!({ "event": "handing_over", "epoch": epoch, "to": to })
            }
            Note::CalledOff(to, why) => {
                tracing::error!("the switchover to {to} is called off: {why}");
                json!({ "event": "called_off", "to": to, "reason": why })
            }
            Note::Restarting(epoch) => {
                tracing::warn!(%epoch, "the restart of PostgreSQL begins");
                json!({ "event": "restarting", "epoch": epoch })
            }
            Note::Restarted(epoch) => {
                tracing::warn!(%epoch, "PostgreSQL is restarted");
                json!({ "event": "restarted", "epoch": epoch })
            }
            Note::NotRestarted(why) => {
                tracing::error!("the restart of PostgreSQL is called off: {why}");
                json!({ "event": "restart_called_off", "reason": why })
            }
            Note::Kept(tail) => {
                let (bytes, commits, kept) = (tail.bytes(), tail.commits, &tail.kept);
                let (timeline, from, to) = (tail.timeline, tail.from, tail.to);
                tracing::warn!(
                    "lost WAL: {bytes} bytes with {commits} commits, on timeline {timeline} from {from} to \
                     {to}, were only on this instance; they are kept in {kept}"
                );
                json!({ "event": "tail_kept", "epoch": tail.epoch, "timeline": timeline, "from": from.to_string(),
                        "to": to.to_string(), "bytes": bytes, "commits": commits, "kept": kept })
            }
            Note::Leaves(epoch, left) => {
                let awaited = *left == Left::Awaited;
                if awaited {
                    let seconds = ABSENCE.as_secs();
                    tracing::info!(
                        "the agent ends, and the nodes wait for it up to {seconds} s. Commits pass until then"
                    );
                } else {
                    tracing::warn!(
                        "the agent ends, and too few nodes wait for it: another instance may take over"
                    );
                }
                json!({ "event": "leaves", "epoch": epoch, "awaited": awaited })
            }
            Note::Dismissed => {
                tracing::warn!(
                    "the instance was removed, or its group deleted. PostgreSQL goes on, but a standby gets \
                     no more changes, and a primary has no lease. Stop both when you do not need them"
                );
                json!({ "event": "dismissed" })
            }
            Note::Gathers(what) => {
                tracing::warn!("before this instance becomes primary, {what}");
                json!({ "event": "gathers", "what": what })
            }
            Note::WaitsFor(names) => {
                let standbys: Vec<&str> = names.iter().map(|name| name.as_str()).collect();
                let standbys =
                    if standbys.is_empty() { "no standby".to_owned() } else { standbys.join(", ") };
                tracing::warn!("commits wait for {standbys}");
                json!({ "event": "waits_for", "instances": names })
            }
            Note::Begins(task, why) => {
                tracing::info!("{}: {why}", words(task));
                json!({ "event": "task", "task": words(task), "reason": why })
            }
            Note::Failed(task, why) => {
                tracing::error!("{} failed: {why}", words(task));
                json!({ "event": "task_failed", "task": words(task), "reason": why })
            }
        };
        self.write(line);
    }

    fn write(&mut self, line: Value) {
        let Some(writer) = &mut self.writer else { return };
        if writer.left_out > 0
            && writer.send(&self.stamp, json!({ "event": "left_out", "lines": writer.left_out }))
        {
            tracing::warn!(
                "the disk of the audit file was too slow: {} events are not in the file",
                writer.left_out
            );
            writer.left_out = 0;
        }
        if !writer.send(&self.stamp, line) {
            writer.left_out += 1;
        }
    }
}

/// The thread that writes the file. Dropping this waits for the last lines, but not for a disk that hangs.
struct Writer {
    /// `None` only while this is dropped.
    lines: Option<SyncSender<String>>,
    /// Lines that have not fitted since the last one that did.
    left_out: u64,
    /// Disconnected when the thread has ended.
    ended: Receiver<()>,
}

impl Writer {
    fn start(path: &Path) -> Result<Writer, AgentError> {
        let failed = |action| move |source| AgentError::Store { action, path: path.to_owned(), source };
        let file = append_to(path).map_err(failed("open"))?;
        let (lines, waiting) = sync_channel(WAITING);
        let (end, ended) = channel::<()>();
        let place = path.to_owned();
        std::thread::Builder::new()
            .name("audit".into())
            .spawn(move || {
                write(file, &place, &waiting);
                drop(end);
            })
            .map_err(failed("start the thread that writes"))?;
        Ok(Writer { lines: Some(lines), left_out: 0, ended })
    }

    /// Returns whether the line fitted. It never waits.
    fn send(&self, stamp: &Value, line: Value) -> bool {
        let time = humantime::format_rfc3339_millis(SystemTime::now()).to_string();
        let mut all = json!({ "t_ns": boottime_ns(), "time": time });
        if let (Value::Object(all), Value::Object(stamp), Value::Object(line)) = (&mut all, stamp, line) {
            all.extend(stamp.clone());
            all.extend(line);
        }
        // If the thread has ended, the file could not be written. That is in the log already.
        let sent = self.lines.as_ref().map(|lines| lines.try_send(format!("{all}\n")));
        !matches!(sent, Some(Err(TrySendError::Full(_))))
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.lines = None;
        if self.ended.recv_timeout(LAST_LINES) == Err(RecvTimeoutError::Timeout) || self.left_out > 0 {
            tracing::warn!(
                "the disk of the audit file is too slow: the last events may be missing in the file"
            );
        }
    }
}

fn append_to(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).open(path)
}

/// Writes until the agent ends.
fn write(mut file: File, path: &Path, waiting: &Receiver<String>) {
    let mut cannot_reopen = false;
    for line in waiting {
        let opened = if has_moved(&file, path) { append_to(path).map(|new| file = new) } else { Ok(()) };
        // Logged only once.
        if let Err(error) = &opened
            && !cannot_reopen
        {
            tracing::error!(
                "the audit file {} was moved or deleted, and cannot be made anew: {error}. Events go to the \
                 former file until this works again. Let this user write into the directory, and remove anything \
                 else that has this name",
                path.display()
            );
        }
        cannot_reopen = opened.is_err();
        // One write per line, so that the lines of a killed agent are whole. The agent goes on without an
        // audit file that it cannot write.
        if let Err(error) = file.write_all(line.as_bytes()) {
            tracing::error!(
                "the audit file {} cannot be written: {error}. It gets no more events until the agent is \
                 started again",
                path.display()
            );
            return;
        }
    }
}

/// Whether the path no longer leads to this file, because a program that rotates logs has moved it.
fn has_moved(file: &File, path: &Path) -> bool {
    let id = |found: Metadata| (found.dev(), found.ino());
    file.metadata().is_ok_and(|ours| std::fs::metadata(path).map(id).ok() != Some(id(ours)))
}

/// The first word tells the kind of task to programs that read the audit file.
fn words(task: &Task) -> String {
    match task {
        Task::Initialise => "initialising a new database".to_owned(),
        Task::Clone(from) => format!("cloning {}", from.instance),
        Task::Keep { from, .. } => format!("keeping the WAL that {} does not have", from.instance),
        Task::Rewind(to) => format!("rewinding to {}", to.instance),
        Task::StartPrimary => "starting PostgreSQL as primary".to_owned(),
        Task::StartStandby(Some(of)) => format!("starting PostgreSQL as standby of {}", of.instance),
        Task::StartStandby(None) => "starting PostgreSQL as standby".to_owned(),
        Task::Promote { .. } => "promoting PostgreSQL".to_owned(),
        Task::Synchronise(_) => "changing the standbys that commits wait for".to_owned(),
        Task::Follow(of) => format!("following {}", of.instance),
        Task::Detach => "detaching PostgreSQL from the other instances".to_owned(),
        Task::Checkpoint { .. } => "making a checkpoint".to_owned(),
        Task::StopImmediately => "stopping PostgreSQL at once".to_owned(),
        Task::StopCleanly | Task::StopFor { .. } => "stopping PostgreSQL".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sys::stat::Mode;
    use regent_core::ids::Epoch;
    use std::io::{BufRead, BufReader};

    fn audit(path: &Path) -> Audit {
        Audit { writer: Some(Writer::start(path).unwrap()), stamp: json!({ "proc": "regent-agent-a" }) }
    }

    #[test]
    fn an_agent_that_ends_has_written_everything() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit");
        let mut audit = audit(&path);
        (0..1_000).for_each(|epoch| audit.note(&Note::Promoted(Epoch(epoch))));
        drop(audit);
        let text = std::fs::read_to_string(&path).unwrap();
        let epochs = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["epoch"].as_u64());
        assert!(epochs.eq((0..1_000).map(Some)), "{text}");
    }

    #[test]
    fn a_file_that_was_moved_gets_no_more_lines() {
        let dir = tempfile::tempdir().unwrap();
        let (path, moved) = (dir.path().join("audit"), dir.path().join("audit.1"));
        let mut audit = audit(&path);
        audit.note(&Note::Promoted(Epoch(1)));
        while std::fs::read_to_string(&path).unwrap().is_empty() {
            std::thread::yield_now();
        }
        std::fs::rename(&path, &moved).unwrap();
        audit.note(&Note::Promoted(Epoch(2)));
        drop(audit);
        let epoch = |path: &Path| {
            serde_json::from_str::<Value>(&std::fs::read_to_string(path).unwrap()).unwrap()["epoch"].as_u64()
        };
        assert_eq!((epoch(&moved), epoch(&path)), (Some(1), Some(2)));
    }

    #[test]
    fn events_go_to_the_moved_file_while_no_new_one_can_be_made() {
        let dir = tempfile::tempdir().unwrap();
        let (path, moved) = (dir.path().join("audit"), dir.path().join("audit.1"));
        let mut audit = audit(&path);
        std::fs::rename(&path, &moved).unwrap();
        std::fs::create_dir(&path).unwrap();
        audit.note(&Note::Promoted(Epoch(1)));
        drop(audit);
        let event: Value = serde_json::from_str(&std::fs::read_to_string(&moved).unwrap()).unwrap();
        assert_eq!(event["epoch"], 1);
        humantime::parse_rfc3339(event["time"].as_str().unwrap()).unwrap();
    }

    /// A pipe that is not read is like a disk that hangs.
    #[test]
    fn a_disk_that_hangs_delays_no_note_and_what_did_not_fit_is_counted() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit");
        nix::unistd::mkfifo(&path, Mode::S_IRWXU).unwrap();
        let pipe = OpenOptions::new().read(true).write(true).open(&path).unwrap();
        let mut audit = audit(&path);
        let noted = 2 * WAITING as u64;
        (0..noted).for_each(|epoch| audit.note(&Note::Promoted(Epoch(epoch))));

        let mut lines = BufReader::new(pipe).lines();
        let (mut expected, mut missing) = (0, 0);
        // Returns whether this was the last note.
        let mut read = || {
            let line: Value = serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap();
            match line["lines"].as_u64() {
                Some(left_out) => {
                    expected += left_out;
                    missing += left_out;
                }
                None => {
                    assert_eq!(line["epoch"], expected);
                    expected += 1;
                }
            }
            expected > noted
        };
        assert!((0..WAITING).all(|_| !read()));
        audit.note(&Note::Promoted(Epoch(noted))); // now there is room again
        while !read() {}
        assert!(missing > 0);
    }
}
