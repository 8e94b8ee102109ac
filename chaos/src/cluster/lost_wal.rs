//! Reads the files of a dead primary: where the next timeline begins, and which commits lie behind that
//! position.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::io::Read;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use regent_core::ids::Lsn;

use crate::invariants::accounted_rows::Tail;

pub const SEGMENT: u64 = 16 * 1024 * 1024;

/// The position at which `successor` left `timeline`, from the successor's history file in `data_dir`.
pub fn fork(data_dir: &Path, successor: u32, timeline: u32) -> anyhow::Result<u64> {
    let path = data_dir.join(format!("pg_wal/{successor:08X}.history"));
    let text = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    let of_timeline = |line: &str| {
        let mut words = line.split_whitespace();
        (words.next()?.parse() == Ok(timeline)).then(|| parse_lsn(words.next()?)).flatten()
    };
    text.lines()
        .find_map(of_timeline)
        .with_context(|| format!("{} has no timeline {timeline}", path.display()))
}

/// Copies the two newest WAL segments, so that [`read`] can read them in `to` later.
pub fn copy_newest(data_dir: &Path, to: &Path) -> anyhow::Result<()> {
    let from = data_dir.join("pg_wal");
    let modified = |name| Ok((fs::metadata(from.join(&name))?.modified()?, name));
    let mut segments =
        begun_segments(&from)?.into_iter().map(modified).collect::<anyhow::Result<Vec<_>>>()?;
    segments.sort();
    fs::create_dir_all(to.join("pg_wal"))?;
    for (_, name) in segments.iter().rev().take(2) {
        fs::copy(from.join(name), to.join("pg_wal").join(name))?;
    }
    Ok(())
}

/// The names of the segments in which PostgreSQL has written.
fn begun_segments(pg_wal: &Path) -> anyhow::Result<Vec<OsString>> {
    let mut segments = Vec::new();
    for entry in fs::read_dir(pg_wal).with_context(|| format!("cannot read {}", pg_wal.display()))? {
        let name = entry?.file_name();
        if is_segment(&name) && begun(&pg_wal.join(&name))? {
            segments.push(name);
        }
    }
    Ok(segments)
}

/// Whether a segment has the header of its first page. A segment that PostgreSQL has only prepared has none.
/// `pg_waldump` takes the first segment that it sees for a sample, and would stop there.
fn begun(segment: &Path) -> anyhow::Result<bool> {
    let mut magic = [0; 2];
    fs::File::open(segment)?.read_exact(&mut magic)?;
    Ok(magic != [0, 0])
}

fn is_segment(name: &OsStr) -> bool {
    name.to_str().is_some_and(|name| name.len() == 24 && name.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Reads the commits behind `fork` in the WAL of a stopped server.
pub fn read(postgres_bin: &Path, data_dir: &Path, timeline: u32, fork: u64) -> anyhow::Result<Tail> {
    let (pg_wal, links) = (data_dir.join("pg_wal"), tempfile::tempdir()?);
    for name in begun_segments(&pg_wal)? {
        symlink(pg_wal.join(&name), links.path().join(&name))?;
    }
    // It starts at the beginning of the segment, because the server may have no record that begins at `fork`.
    dump(postgres_bin, links.path(), timeline, fork - fork % SEGMENT, fork)
}

/// Reads the lost WAL of an old primary that an agent kept. The positions are in the commands of the note
/// beside it.
pub fn read_kept(postgres_bin: &Path, kept: &Path) -> anyhow::Result<Vec<Tail>> {
    let note = kept.join("README");
    let text = fs::read_to_string(&note).with_context(|| format!("cannot read {}", note.display()))?;
    let parts: Vec<(u32, u64)> = text.lines().filter_map(part).collect();
    ensure!(!parts.is_empty(), "{}: expected a line with --timeline and --start", note.display());
    parts.into_iter().map(|(timeline, fork)| dump(postgres_bin, kept, timeline, fork, fork)).collect()
}

/// Runs the command of that note, as an operator would. Returns it, and the number of commits that it lists.
pub fn follow_note(kept: &Path) -> anyhow::Result<(String, usize)> {
    let note = kept.join("README");
    let text = fs::read_to_string(&note).with_context(|| format!("cannot read {}", note.display()))?;
    let command = text.lines().find(|line| line.contains("--start")).context("the note has no command")?;
    let output = Command::new("sh").args(["-c", command]).output()?;
    Ok((command.to_owned(), String::from_utf8_lossy(&output.stdout).matches("desc: COMMIT").count()))
}

/// Timeline and start position, if the line is a command of this note.
fn part(line: &str) -> Option<(u32, u64)> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let after = |name: &str| words.iter().position(|word| *word == name).and_then(|at| words.get(at + 1));
    Some((after("--timeline")?.parse().ok()?, parse_lsn(after("--start")?)?))
}

fn dump(postgres_bin: &Path, wal: &Path, timeline: u32, start: u64, fork: u64) -> anyhow::Result<Tail> {
    let output = Command::new(postgres_bin.join("pg_waldump"))
        .args(["--rmgr=Transaction", "--timeline", &timeline.to_string()])
        .args(["--start", &Lsn(start).to_string(), "--path"])
        .arg(wal)
        .output()
        .context("cannot run pg_waldump")?;
    // `pg_waldump` fails at the end of the WAL, because it cannot know that no record follows.
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success() || said.contains("error in WAL record") || said.contains("could not find"),
        "pg_waldump of {}: {said}",
        wal.display()
    );
    let text = String::from_utf8_lossy(&output.stdout);
    let commits = text.lines().filter_map(commit).filter(|(_, lsn)| *lsn >= fork).collect::<BTreeMap<_, _>>();
    Ok(Tail { timeline, fork, commits })
}

/// The transaction and the position of a commit, from a line of `pg_waldump`.
fn commit(line: &str) -> Option<(u64, u64)> {
    let (before, what) = line.split_once(", desc: ")?;
    let (before, lsn) = before.split_once(", lsn: ")?;
    let transaction = before.split_once(" tx: ")?.1.trim().parse().ok()?;
    what.starts_with("COMMIT").then_some(())?;
    Some((transaction, parse_lsn(lsn.split(',').next()?)?))
}

pub fn parse_lsn(text: &str) -> Option<u64> {
    let (high, low) = text.trim().split_once('/')?;
    Some(u64::from_str_radix(high, 16).ok()? << 32 | u64::from_str_radix(low, 16).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_is_read_and_an_abort_is_not() {
        let line = |what: &str| {
            format!(
                "rmgr: Transaction len (rec/tot):     34/    34, tx:        735, lsn: 1/0154A1F8, prev 1/0154A1A8, \
                 desc: {what} 2026-11-23 16:00:00 UTC"
            )
        };
        assert_eq!(commit(&line("COMMIT")), Some((735, 0x1_0154_A1F8)));
        assert_eq!(commit(&line("ABORT")), None);
        assert_eq!(commit("rmgr: Heap"), None);
        assert_eq!(Lsn(0x1_0154_A1F8).to_string(), "1/154A1F8");
    }

    #[test]
    fn the_note_beside_a_kept_log_tells_how_to_read_it() {
        let line = "    /usr/bin/pg_waldump --path /lost/1 --timeline 3 --start 0/5000148";
        assert_eq!(part(line), Some((3, 0x500_0148)));
        assert_eq!(part("The write-ahead log from 0/5000148 to 0/6000000"), None);
    }

    #[test]
    fn a_history_file_tells_where_a_timeline_was_left() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("pg_wal")).unwrap();
        let text =
            "1\t0/3000148\tno recovery target specified\n\n2\t0/5000000\tno recovery target specified\n";
        fs::write(dir.path().join("pg_wal/00000003.history"), text).unwrap();
        assert_eq!(fork(dir.path(), 3, 1).unwrap(), 0x3000148);
        assert_eq!(fork(dir.path(), 3, 2).unwrap(), 0x5000000);
        assert!(fork(dir.path(), 3, 7).is_err());
        assert!(fork(dir.path(), 4, 1).is_err());
    }
}
