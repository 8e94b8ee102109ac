//! The audit file: one JSON object per line for each event, stamped with the clock that decisions use and with the
//! time of day. `docs/internals/formats.md` describes the fields.
//!
//! A separate thread writes it, so a slow disk delays a line and never a vote.

use crate::clock;
use nix::errno::Errno;
use nix::unistd::{AccessFlags, access};
use regent_core::time::Time;
use serde_json::{Map, Value, json};
use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, UNIX_EPOCH};

/// Lines that may wait for the disk. Further lines are dropped, with a warning.
const WAITING: usize = 8_192;

/// Takes events. Clones write to the same file. Without a file, events are discarded.
#[derive(Clone)]
pub struct Audit {
    stamp: Map<String, Value>,
    lines: Option<SyncSender<String>>,
}

/// The audit thread. It ends when every [`Audit`] is dropped and all lines are written.
pub struct Writer(Option<JoinHandle<()>>);

impl Audit {
    /// Opens the file and starts its thread. Every line contains `node` and `region`.
    pub fn open(file: Option<&Path>, node: u64, region: &str) -> io::Result<(Audit, Writer)> {
        let mut stamp = Map::new();
        stamp.insert("proc".into(), json!(format!("regentd-{node}")));
        stamp.insert("node".into(), json!(node));
        stamp.insert("region".into(), json!(region));
        let Some(path) = file else { return Ok((Audit { stamp, lines: None }, Writer(None))) };
        let file = append_to(path)?;
        let (lines, waiting) = sync_channel(WAITING);
        let place = path.to_owned();
        let thread = std::thread::Builder::new().name("audit".into());
        let thread = thread.spawn(move || write(file, &place, &waiting))?;
        Ok((Audit { stamp, lines: Some(lines) }, Writer(Some(thread))))
    }

    pub fn note(&self, event: &str, fields: Value) {
        self.note_at(clock::now(), event, fields);
    }

    pub fn note_at(&self, at: Time, event: &str, fields: Value) {
        let Some(lines) = &self.lines else { return };
        let mut line = Map::new();
        line.insert("t_ns".into(), json!(at.0));
        line.insert("time".into(), json!(time_of_day(at, clock::now(), clock::unix_ms())));
        line.extend(self.stamp.clone());
        line.insert("event".into(), json!(event));
        if let Value::Object(fields) = fields {
            line.extend(fields);
        }
        if let Err(TrySendError::Full(_)) = lines.try_send(Value::Object(line).to_string()) {
            tracing::warn!("the disk of the audit file is too slow: an event `{event}` is missing there");
        }
    }
}

impl Writer {
    /// Waits until everything is written. Every [`Audit`] must be dropped before.
    pub fn finish(mut self) {
        if let Some(thread) = self.0.take()
            && thread.join().is_err()
        {
            tracing::warn!(
                "the thread that writes the audit file has panicked; its last lines may be missing"
            );
        }
    }
}

/// Says why [`Audit::open`] would fail with this file, without making it.
pub fn expect_usable(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Err(Errno::EISDIR.into());
    }
    // A file that is missing is made in its directory, which the dot stands for.
    let place = if path.exists() { path.to_owned() } else { path.with_file_name(".") };
    access(&place, AccessFlags::W_OK).map_err(io::Error::from)
}

/// The time of day at `at` in UTC, by two clocks that were read together later.
fn time_of_day(at: Time, now: Time, unix_ms: u64) -> String {
    let since = Duration::from_millis(unix_ms).saturating_sub(now.since(at));
    humantime::format_rfc3339_millis(UNIX_EPOCH + since).to_string()
}

fn append_to(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).open(path)
}

fn write(mut file: File, path: &Path, waiting: &Receiver<String>) {
    let (mut cannot_reopen, mut failing) = (false, false);
    while let Ok(mut lines) = waiting.recv() {
        let opened = if has_moved(&file, path) { append_to(path).map(|new| file = new) } else { Ok(()) };
        // Logged only once, like the errors below.
        if let Err(error) = &opened
            && !cannot_reopen
        {
            tracing::error!(
                "the audit file {} was moved or deleted, and cannot be made anew: {error}. Events go to the former \
                 file until this works again. Let this user write into the directory, and remove anything else \
                 that has this name",
                path.display()
            );
        }
        cannot_reopen = opened.is_err();
        lines.push('\n');
        for line in waiting.try_iter().take(256) {
            lines.push_str(&line);
            lines.push('\n');
        }
        match file.write_all(lines.as_bytes()) {
            Ok(()) => failing = false,
            // Logged only once: no decision depends on the audit, and the disk may stay full for long.
            Err(error) if !failing => {
                failing = true;
                tracing::error!(
                    "cannot write to the audit file {}: {error}; events are missing there until this works \
                     again",
                    path.display()
                );
            }
            Err(_) => {}
        }
    }
}

/// Whether the path no longer leads to this file, because a program that rotates logs has moved it.
fn has_moved(file: &File, path: &Path) -> bool {
    let id = |found: Metadata| (found.dev(), found.ino());
    file.metadata().is_ok_and(|ours| fs::metadata(path).map(id).ok() != Some(id(ours)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_event_is_a_line_with_its_stamp() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit");
        let (audit, writer) = Audit::open(Some(&path), 2, "us-west").unwrap();
        audit.note_at(Time(5), "vote", json!({"epoch": 3, "instance": "b"}));
        audit.note("leader", json!({"term": 1}));
        drop(audit);
        writer.finish();
        let text = std::fs::read_to_string(&path).unwrap();
        let mut lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!(lines.len(), 2);
        let time = lines[0].as_object_mut().unwrap().remove("time").unwrap();
        humantime::parse_rfc3339(time.as_str().unwrap()).unwrap();
        let expected = json!({"t_ns": 5, "proc": "regentd-2", "node": 2, "region": "us-west", "event": "vote",
            "epoch": 3, "instance": "b"});
        assert_eq!(lines[0], expected);
        assert!(lines[1]["t_ns"].as_u64().unwrap() > 0);
    }

    #[test]
    fn an_event_has_the_time_of_day_at_which_it_happened() {
        let second = 1_000_000_000;
        for (at, now, unix_ms, expected) in [
            (7 * second, 7 * second, 1_797_847_872_345, "2026-12-21T10:11:12.345Z"),
            (5 * second, 7 * second, 1_797_847_872_345, "2026-12-21T10:11:10.345Z"),
            // Before the clock was set.
            (5 * second, 7 * second, 0, "1970-01-01T00:00:00.000Z"),
        ] {
            assert_eq!(time_of_day(Time(at), Time(now), unix_ms), expected);
        }
    }

    #[test]
    fn events_go_to_the_moved_file_while_no_new_one_can_be_made() {
        let dir = tempfile::tempdir().unwrap();
        let [path, moved, log] = ["audit", "audit.1", "log"].map(|name| dir.path().join(name));
        let file = append_to(&path).unwrap();
        fs::rename(&path, &moved).unwrap();
        fs::create_dir(&path).unwrap();
        // Too many for one write.
        let events = 600;
        let (lines, waiting) = sync_channel(events);
        (0..events).for_each(|event| lines.send(event.to_string()).unwrap());
        drop(lines);
        let logger = tracing_subscriber::fmt().with_ansi(false).with_writer(File::create(&log).unwrap());
        tracing::subscriber::with_default(logger.finish(), || write(file, &path, &waiting));
        assert_eq!(fs::read_to_string(&moved).unwrap().lines().count(), events);
        let said = fs::read_to_string(&log).unwrap();
        assert_eq!(said.matches("cannot be made anew: Is a directory").count(), 1, "{said}");
    }

    #[test]
    fn a_file_that_was_moved_gets_no_more_lines() {
        let dir = tempfile::tempdir().unwrap();
        let (path, moved) = (dir.path().join("audit"), dir.path().join("audit.1"));
        let (audit, writer) = Audit::open(Some(&path), 2, "us-west").unwrap();
        audit.note("one", json!({}));
        while fs::read_to_string(&path).unwrap().is_empty() {
            std::thread::yield_now();
        }
        fs::rename(&path, &moved).unwrap();
        audit.note("two", json!({}));
        drop(audit);
        writer.finish();
        let text = |path: &Path| fs::read_to_string(path).unwrap();
        assert!(text(&moved).contains("\"one\"") && text(&path).contains("\"two\""));
    }
}
