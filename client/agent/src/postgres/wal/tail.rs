//! Keeps lost WAL: what a stopped server has and its new upstream does not. It is found, its commits are
//! counted, and it is copied aside completely and durably, before a rewind removes it.
//!
//! These are copies, not links: a rewind writes into segments that both sides have, and a running server
//! recycles the others.
//!
//! The agent never removes kept WAL. Its directory is named by its content, so keeping the same WAL twice has
//! no effect.

use std::fs::{self, File};
use std::io::Read;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::tasks::work;

use super::error::PostgresError;
use super::lineage::{Lineage, fork, is_segment_size, segment, shared};
use super::lsn::{Lsn, timeline_of_segment};
use super::partial::{self, Links, file_of};
use super::settings::{Upstream, sibling};
use super::{Server, files, lockfile};

/// Bytes that must stay free where lost WAL is kept: the agent's own record is there too.
const RESERVE: u64 = 64 << 20;
/// Time limit for reading lost WAL: gigabytes take minutes.
const PATIENCE: Duration = Duration::from_secs(1_800);

/// Errors of `pg_waldump` at the end of the WAL, within a segment or at the end of one. Its status is the
/// same for every error. The words are those of `LC_ALL=C`.
const AT_THE_END: [&str; 3] = ["error in WAL record", "could not find a valid record", "could not find file"];

/// Lost WAL that is kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptTail {
    /// The timeline that it ends on.
    pub timeline: u32,
    /// Where the histories part.
    pub from: Lsn,
    /// The end of its last complete record.
    pub to: Lsn,
    /// The number of transactions that it commits.
    pub commits: u64,
    /// The directory with its segments, and a README about reading them.
    pub path: PathBuf,
}

/// A part of the WAL that is on one timeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Part {
    pub(super) timeline: u32,
    pub(super) from: Lsn,
    /// The start of this instance's next timeline, if there is one.
    until: Option<Lsn>,
}

/// The result of reading WAL.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Found {
    pub commits: u64,
    /// Its transaction id and time.
    pub first_commit: Option<String>,
    pub last_commit: Option<String>,
    pub(super) end: Lsn,
}

/// The WAL that this server has and its upstream does not.
#[derive(Debug, Default)]
pub struct LostWal {
    fork: Lsn,
    /// Without what PostgreSQL has removed.
    parts: Vec<Part>,
    pub found: Found,
    /// Why it may have more commits than were found.
    pub uncertainty: Option<String>,
    /// The end of the last segment that could not be read.
    unread_end: Option<Lsn>,
}

impl LostWal {
    fn end(&self) -> Lsn {
        self.found.end.max(self.unread_end.unwrap_or_default())
    }

    pub fn bytes(&self) -> u64 {
        self.end().0.saturating_sub(self.fork.0)
    }
}

impl Server {
    /// Copies the WAL that this stopped server has, and the upstream (a primary) does not, into a directory
    /// of its own in `lost`, with a README. The copy is durable when this returns. `None`: there is no such
    /// WAL.
    ///
    /// If there is no room, or the upstream does not answer, it fails and keeps nothing. WAL that cannot be read is
    /// kept all the same, and counts as at least one commit. `logged` is as for [`Server::rewind_from`].
    pub async fn keep_lost_wal(
        &self,
        upstream: &Upstream,
        lost: &Path,
        epoch: u64,
        logged: Option<u32>,
    ) -> Result<Option<KeptTail>, PostgresError> {
        lockfile::refuse_running(self.data_dir())?;
        let mut wal = LostWal::default();
        Box::pin(self.find_lost_wal(upstream, logged, &mut wal)).await?;
        if let Some(why) = &wal.uncertainty {
            tracing::warn!("not all lost commits can be counted: {why}");
        }
        let (Some(last), 1..) = (wal.parts.last(), wal.bytes()) else {
            return Ok(None);
        };
        let timeline = last.timeline;
        let at = format!("{:X}-{:X}", wal.fork.0 >> 32, wal.fork.0 & 0xFFFF_FFFF);
        let commits = wal.found.commits.max(u64::from(wal.unread_end.is_some()));
        let suffix = if wal.uncertainty.is_some() { "-uncounted" } else { "" };
        let path = lost.join(format!("epoch-{epoch}-timeline-{timeline}-from-{at}{suffix}"));
        let kept = KeptTail { timeline, from: wal.fork, to: wal.end(), commits, path };
        let (pg_wal, waldump) = (self.pg_wal(), self.binaries.path("pg_waldump"));
        let whole = kept.clone();
        files::off_thread(move || keep(&pg_wal, &wal.parts, &whole, &waldump)).await?;
        Ok(Some(kept))
    }

    /// Compares this server, which may be running, with a primary. If the future is dropped, `wal` has what was found
    /// until then.
    pub async fn find_lost_wal(
        &self,
        upstream: &Upstream,
        logged: Option<u32>,
        wal: &mut LostWal,
    ) -> Result<(), PostgresError> {
        let cluster = self.expect_cluster().await?;
        let facts = self.ask_primary(upstream).await?;
        // The rewind will refuse that, so no WAL gets lost.
        if facts.system_id != cluster.system_id {
            wal.uncertainty = Some("the primary has another database".to_owned());
            return Ok(());
        }
        Box::pin(self.expect_no_unheard_restore(upstream, (cluster.timeline, facts.timeline), logged))
            .await?;
        let (here, mut there) = self.lineages(upstream, &cluster, &facts).await?;
        let common = shared(&here, &there);
        if let Some((timeline, begin)) = here[..common].last().copied().filter(|(timeline, _)| *timeline > 1)
            && self.marks_same(upstream, timeline, begin).await? == Some(false)
        {
            there.truncate(common - 1); // a different timeline with the same number
        }
        wal.fork = fork(&here, &there).unwrap_or_default();
        for mut part in beyond(&here, &there) {
            let pg_wal = self.pg_wal();
            let present = files::off_thread(move || extent(&pg_wal, &part)).await?;
            // A standby that lagged never had this part.
            if present.as_ref().map_or(cluster.checkpoint >= part.from, |present| present.start > part.from) {
                wal.uncertainty = Some(format!("PostgreSQL has removed the WAL at {}", part.from));
            }
            let Some(present) = present else { continue };
            part.from = part.from.max(present.start);
            wal.parts.push(part);
            if let Err(error) = self.read(&part, &mut wal.found).await {
                wal.uncertainty = Some(crate::with_causes(&error));
                wal.unread_end = Some(part.until.unwrap_or(present.end));
            }
        }
        Ok(())
    }

    /// Reads one part of the WAL to its end, and adds it to `found`. Nothing is read if `pg_wal` lacks its beginning.
    pub(super) async fn read(&self, part: &Part, found: &mut Found) -> Result<(), PostgresError> {
        let (pg_wal, of, owner) = (self.pg_wal(), *part, self.settings.run_as);
        let (links, names) = files::off_thread(move || {
            let (mut names, size) = segments(&pg_wal, &of)?;
            if names.first() != Some(&segment(of.timeline, of.from, size)) {
                names.clear();
            }
            Ok((Links::new(&pg_wal, &names, owner)?, names))
        })
        .await?;
        // Without these names, `pg_waldump` takes the first segment it finds for a sample. That may be one that
        // PostgreSQL has prepared but not used yet, which is all zeros.
        let (Some(first), Some(last)) = (names.first(), names.last()) else { return Ok(()) };
        let mut tool = self
            .tool("pg_waldump")
            .arg("--path")
            .arg(links.as_ref().map_or_else(|| self.pg_wal(), |links| links.0.clone()))
            .arg(format!("--start={}", part.from))
            .timeout(PATIENCE);
        if let Some(until) = part.until {
            tool = tool.arg(format!("--end={until}"));
        }
        let complained = tool.arg(first).arg(last).each_line(&mut |line| found.take(line)).await?;
        tracing::debug!(?part, ?found, complained, "read a part of the WAL");
        // `pg_waldump` always reports an error where the WAL ends: it cannot know that there is no more.
        match complained {
            Some(output) if !AT_THE_END.iter().any(|words| output.contains(words)) => {
                Err(PostgresError::Tool { program: "pg_waldump".into(), status: "failed".into(), output })
            }
            _ => Ok(()),
        }
    }
}

impl Found {
    /// Reads a line of `pg_waldump`: `rmgr: Heap len (rec/tot): 59/ 59, tx: 725, lsn: 0/01527AD0, prev ...,
    /// desc: INSERT ...`
    pub(crate) fn take(&mut self, line: &str) {
        let field =
            |name: &str| line.split_once(name).map(|(_, rest)| rest.split(',').next().unwrap_or(rest));
        let length = field("(rec/tot):").and_then(|text| text.split_once('/')?.1.trim().parse::<u64>().ok());
        let Some((length, Ok(at))) = length.zip(field(", lsn:").map(|text| text.trim().parse::<Lsn>()))
        else {
            return;
        };
        // Records begin at multiples of 8 bytes.
        let end = at.0.checked_add(length).and_then(|end| end.checked_next_multiple_of(8));
        let Some(end) = end else { return };
        self.end = Lsn(end);
        if line.starts_with("rmgr: Transaction")
            && let Some((_, details)) = line.split_once("desc: COMMIT")
        {
            // `COMMIT TIME; ...`, or `COMMIT_PREPARED XID: TIME; ...`
            let details = details.split(';').next().unwrap_or_default();
            let prepared = details.strip_prefix("_PREPARED").and_then(|rest| rest.split_once(": "));
            let (id, time) = prepared.unwrap_or((field(", tx:").unwrap_or_default(), details));
            let commit = format!("transaction {} at {}", id.trim(), time.trim());
            self.commits += 1;
            self.first_commit.get_or_insert_with(|| commit.clone());
            self.last_commit = Some(commit);
        }
    }
}

/// The parts of the history `here` that `there` does not share, oldest first. There are none if both end on
/// the same timeline: then one side only has WAL that the other has yet to receive.
fn beyond(here: &Lineage, there: &Lineage) -> Vec<Part> {
    let Some(fork) = fork(here, there) else { return Vec::new() };
    parts_since(here, fork)
}

/// The parts of a history from this position on, oldest first.
pub(super) fn parts_since(here: &Lineage, start: Lsn) -> Vec<Part> {
    let next = (1..=here.len()).map(|later| here[later..].iter().map(|(_, begin)| *begin).min());
    let parts = here.iter().zip(next).map(|((timeline, begin), until)| Part {
        timeline: *timeline,
        from: start.max(*begin),
        until,
    });
    parts.filter(|part| part.until.is_none_or(|until| part.from < until)).collect()
}

/// Copies the segments and flushes them. Only then the directory gets its final name.
fn keep(pg_wal: &Path, parts: &[Part], tail: &KeptTail, waldump: &Path) -> Result<(), PostgresError> {
    if tail.path.exists() {
        return Ok(());
    }
    let lost = tail.path.parent().unwrap_or(Path::new("/"));
    files::make_directory(lost, None)?;
    let wanted = wanted(pg_wal, parts, tail)?;
    room_for(lost, &wanted)?;
    let unfinished = sibling(&tail.path, "unfinished");
    if unfinished.exists() {
        fs::remove_dir_all(&unfinished).map_err(PostgresError::file("remove the unfinished", &unfinished))?;
    }
    files::make_directory(&unfinished, None)?;
    for from in &wanted {
        let name = from.file_name().unwrap_or_default().to_string_lossy();
        let to = unfinished.join(name.trim_end_matches(partial::SUFFIX));
        let copied = fs::copy(from, &to).and_then(|_| File::open(&to)?.sync_all());
        copied.map_err(PostgresError::file("copy aside", from))?;
        work::goes_on();
    }
    files::write_whole(&unfinished.join("README"), &note(tail, parts, waldump), None)?;
    fs::rename(&unfinished, &tail.path).map_err(PostgresError::file("name", &unfinished))?;
    files::sync_parent(&tail.path)?;
    files::sync_parent(lost)
}

/// The segments with the lost WAL, and all history files.
fn wanted(pg_wal: &Path, parts: &[Part], tail: &KeptTail) -> Result<Vec<PathBuf>, PostgresError> {
    let (mut names, size) = listed(pg_wal)?;
    names.retain(|name| name.ends_with(".history"));
    for part in parts {
        // One segment more than the length says. It does not count page headers, so the last record may reach
        // into that segment.
        let until = part.until.or(Some(Lsn(tail.to.0 + size)));
        names.extend(segments(pg_wal, &Part { until, ..*part })?.0);
    }
    Ok(names.iter().map(|name| file_of(pg_wal, name)).collect())
}

/// The sorted names in the directory, and the size of a segment.
pub(crate) fn listed(pg_wal: &Path) -> Result<(Vec<String>, u64), PostgresError> {
    let listed = fs::read_dir(pg_wal).map_err(PostgresError::file("list", pg_wal))?;
    let mut names: Vec<String> =
        listed.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.sort();
    let mut size = None;
    for name in names.iter().filter(|name| timeline_of_segment(name).is_some()) {
        let path = pg_wal.join(name);
        let found = fs::metadata(&path).map_err(PostgresError::file("read", &path))?.len();
        // A file that another program has cut off says nothing.
        if is_segment_size(&found) {
            size = Some(found);
            break;
        }
    }
    Ok(size.map_or((Vec::new(), 1), |size| (names, size)))
}

/// The sorted plain names of the segments that may have WAL of this part, and the size of a segment.
fn segments(pg_wal: &Path, part: &Part) -> Result<(Vec<String>, u64), PostgresError> {
    let (names, size) = listed(pg_wal)?;
    // The names of one timeline's segments sort like their positions.
    let first = segment(part.timeline, part.from, size);
    let last =
        segment(part.timeline, Lsn(part.until.map_or(u64::MAX, |until| until.0.saturating_sub(1))), size);
    let mut names: Vec<String> =
        names.iter().map(|name| name.trim_end_matches(partial::SUFFIX).to_owned()).collect();
    names.retain(|name| {
        name.len() == first.len()
            && (&first..=&last).contains(&name)
            && start_of(&file_of(pg_wal, name)).is_some()
    });
    names.dedup();
    Ok((names, size))
}

/// From the start of the first segment that a part still has to the end of its last.
fn extent(pg_wal: &Path, part: &Part) -> Result<Option<Range<Lsn>>, PostgresError> {
    let (names, size) = segments(pg_wal, part)?;
    // A recycled segment has the position of its former name.
    let mut starts = names.iter().filter_map(|name| {
        start_of(&file_of(pg_wal, name)).filter(|start| segment(part.timeline, *start, size) == *name)
    });
    Ok(starts.next().map(|first| first..Lsn(starts.next_back().unwrap_or(first).0 + size)))
}

/// The position in the header of a segment's first page (`xlp_pageaddr`), if it has that header.
fn start_of(segment: &Path) -> Option<Lsn> {
    let mut header = [[0; 8]; 2];
    File::open(segment).ok()?.read_exact(header.as_flattened_mut()).ok()?;
    (header[0][..2] != [0, 0]).then(|| Lsn(u64::from_ne_bytes(header[1])))
}

fn room_for(lost: &Path, wanted: &[PathBuf]) -> Result<(), PostgresError> {
    let sizes = wanted.iter().filter_map(|path| fs::metadata(path).ok()).map(|found| found.len());
    let needed = sizes.sum::<u64>() + RESERVE;
    let free = files::room_in(lost)?;
    if free < needed {
        return Err(PostgresError::NoRoom { path: lost.to_owned(), needed, free });
    }
    Ok(())
}

/// The README beside the segments.
fn note(tail: &KeptTail, parts: &[Part], waldump: &Path) -> String {
    let KeptTail { from, to, commits, path, .. } = tail;
    let mut text = format!(
        "The write-ahead log from {from} to {to}, which only this instance had when another became primary.\n\
         {} bytes, {commits} committed transactions. Copied before pg_rewind took it out of the data \
         directory.\n\
         Nothing removes it: that is yours to do when you need it no longer.\n\n\
         To list what was written, record by record:\n\n",
        to.0 - from.0
    );
    for part in parts {
        text += &format!(
            "    {} --path {} --timeline {} --start {}\n",
            waldump.display(),
            path.display(),
            part.timeline,
            part.from
        );
    }
    text += "\nIt ends with an error where the log ends: that is no damage. Add --rmgr Transaction for \
             commits only.\n";
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(timeline: u32, from: u64, until: Option<u64>) -> Part {
        Part { timeline, from: Lsn(from), until: until.map(Lsn) }
    }

    #[test]
    fn a_history_is_left_where_another_branches_off() {
        let lineage = |list: &[(u32, u64)]| list.iter().map(|(id, at)| (*id, Lsn(*at))).collect::<Lineage>();
        type Ends = &'static [(u32, u64)];
        let table: [(Ends, Ends, Vec<Part>); 7] = [
            // A restore to before a failover: there, and here.
            (&[(1, 0)], &[(1, 0), (2, 90), (3, 60)], vec![part(1, 60, None)]),
            (&[(1, 0), (2, 90), (3, 60)], &[(1, 0)], vec![part(3, 60, None)]),
            // The same timeline, and an old one that the other side has left.
            (&[(1, 0)], &[(1, 0)], vec![]),
            (&[(1, 0)], &[(1, 0), (2, 80)], vec![part(1, 80, None)]),
            // Promoted here as well: later, earlier, and at the same place under the same number.
            (&[(1, 0), (2, 90)], &[(1, 0), (3, 80)], vec![part(1, 80, Some(90)), part(2, 90, None)]),
            (&[(1, 0), (2, 70)], &[(1, 0), (3, 80)], vec![part(2, 70, None)]),
            (&[(1, 0), (2, 70)], &[(1, 0)], vec![part(2, 70, None)]),
        ];
        for (here, there, expected) in table {
            assert_eq!(beyond(&lineage(here), &lineage(there)), expected, "{here:?} {there:?}");
        }
    }

    #[test]
    fn a_tail_that_does_not_fit_is_not_begun() {
        let dir = tempfile::tempdir().unwrap();
        let huge = dir.path().join("000000010000000000000001");
        File::create(&huge).unwrap().set_len(1 << 42).unwrap();
        room_for(dir.path(), &[]).unwrap();
        let error = room_for(dir.path(), &[huge]).unwrap_err();
        assert!(matches!(error, PostgresError::NoRoom { needed, .. } if needed > 1 << 42), "{error}");
    }

    #[test]
    fn commits_are_counted_and_the_end_is_that_of_the_last_record() {
        let line = |rmgr: &str, tot: u64, lsn: &str, what: &str| {
            format!(
                "rmgr: {rmgr:<11} len (rec/tot):     34/    {tot}, tx:  725, lsn: {lsn}, prev 0/01527938, \
                 desc: {what}"
            )
        };
        let mut found = Found::default();
        for text in [
            line("Heap", 59, "0/01527AD0", "INSERT off 1"),
            line("Transaction", 34, "0/01527B10", "COMMIT 2026-11-23 22:38:08 UTC"),
            line(
                "Transaction",
                34,
                "0/01527B38",
                "COMMIT_PREPARED 720: 2026-11-23 22:38:09 UTC; inval msgs: x",
            ),
            line("Transaction", 34, "0/01527B60", "ABORT 2026-11-23 22:38:08 UTC"),
            "pg_waldump: something else".to_owned(),
        ] {
            found.take(&text);
        }
        assert_eq!((found.commits, found.end), (2, Lsn(0x1527B88)));
        assert_eq!(found.first_commit.unwrap(), "transaction 725 at 2026-11-23 22:38:08 UTC");
        assert_eq!(found.last_commit.unwrap(), "transaction 720 at 2026-11-23 22:38:09 UTC");
    }
}
