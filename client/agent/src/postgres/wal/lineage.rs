//! Checks whether "timeline 3" of two instances is the same timeline.
//!
//! When PostgreSQL promotes, the new timeline gets the number after the newest it knows. Two instances may be
//! promoted from the same ancestor without knowing of each other. Then two different histories have one
//! number, and `pg_rewind` takes them for one. Promotions by the agent avoid that (`timelines`). Promotions
//! by hand do not, nor do those of agents before that rule. The first record of each timeline tells them
//! apart: it has the time of the promotion.

use std::io::ErrorKind;
use std::os::unix::fs::FileExt;

use super::error::PostgresError;
use super::lsn::Lsn;
use super::settings::Upstream;
use super::timelines::history_name;
use super::upstream::UpstreamFacts;
use super::{Cluster, ControlState, Server, files, tail};

/// Bytes to compare: enough for the first record of a timeline and the page header before it.
const MARK: u64 = 256;

/// Timelines and where they begin, oldest first.
pub(crate) type Lineage = Vec<(u32, Lsn)>;

impl Server {
    /// Checks whether two different histories look like one. Returns a description if so.
    pub(crate) async fn twins(
        &self,
        upstream: &Upstream,
        cluster: &Cluster,
        facts: &UpstreamFacts,
        (here, there): (&Lineage, &Lineage),
    ) -> Result<Option<String>, PostgresError> {
        let Some(&(timeline, begin)) = here[..shared(here, there)].last() else {
            return Ok(Some("it has no timeline in common with its upstream".into()));
        };
        let same_number = cluster.timeline == facts.timeline && cluster.timeline != timeline;
        let differ = timeline > 1 && self.marks_same(upstream, timeline, begin).await? == Some(false);
        if same_number || differ {
            let twin = if same_number { cluster.timeline } else { timeline };
            return Ok(Some(format!(
                "timeline {twin} of this server is not the timeline {twin} of its upstream"
            )));
        }
        Ok(None)
    }

    /// The timelines of this instance, and those of the upstream.
    pub(crate) async fn lineages(
        &self,
        upstream: &Upstream,
        cluster: &Cluster,
        facts: &UpstreamFacts,
    ) -> Result<(Lineage, Lineage), PostgresError> {
        let here = parse(cluster.timeline, &self.local_history(cluster.timeline).await?);
        Ok((here, self.lineage_at(upstream, facts.timeline).await?))
    }

    /// The timelines of an upstream that is on `timeline`.
    pub(crate) async fn lineage_at(
        &self,
        upstream: &Upstream,
        timeline: u32,
    ) -> Result<Lineage, PostgresError> {
        Ok(parse(timeline, &self.history_at(upstream, timeline).await?))
    }

    pub(crate) async fn history_at(
        &self,
        upstream: &Upstream,
        timeline: u32,
    ) -> Result<String, PostgresError> {
        let name = history_name(timeline);
        let question =
            format!("select convert_from(pg_read_binary_file('pg_wal/{name}', 0, 1000000, true), 'UTF8')");
        self.query_upstream(upstream, &question).await
    }

    /// Compares the beginning of a timeline here and on the upstream. `None` if either side no longer has it.
    ///
    /// That is safe: different timelines with one number are found when the instances first meet after their
    /// promotions, and the WAL is still there then.
    pub(crate) async fn marks_same(
        &self,
        upstream: &Upstream,
        timeline: u32,
        begin: Lsn,
    ) -> Result<Option<bool>, PostgresError> {
        let pg_wal = self.pg_wal();
        if !pg_wal.exists() {
            return Ok(None);
        }
        let (_, size) = files::off_thread(move || tail::listed(&pg_wal)).await?;
        if !is_segment_size(&size) {
            return Ok(None);
        }
        let (name, offset) = (segment(timeline, begin, size), begin.0 % size);
        let length = MARK.min(size - offset);
        let [plain, partial] = ["", super::partial::SUFFIX]
            .map(|suffix| format!("pg_read_binary_file('pg_wal/{name}{suffix}', {offset}, {length}, true)"));
        let question = format!("select encode(coalesce({plain}, {partial}), 'hex')");
        let there = self.query_upstream(upstream, &question).await?;
        let pg_wal = self.pg_wal();
        let here = files::off_thread(move || {
            let path = super::partial::file_of(&pg_wal, &name);
            let mut bytes = vec![0; length as usize];
            match std::fs::File::open(&path).and_then(|file| file.read_exact_at(&mut bytes, offset)) {
                Ok(()) => Ok(Some(bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>())),
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof) => {
                    Ok(None)
                }
                Err(source) => Err(PostgresError::File { what: "read", path, source }),
            }
        })
        .await?;
        Ok(here.filter(|_| !there.is_empty()).map(|here| here == there))
    }

    /// Whether this instance is a primary that was shut down cleanly and wrote nothing after the upstream's
    /// next timeline began. Its shutdown checkpoint is the last record that it wrote. Call this only after
    /// [`Server::twins`] has found none.
    pub(crate) async fn ended_before(
        &self,
        upstream: &Upstream,
        cluster: &Cluster,
        (here, there): (&Lineage, &Lineage),
    ) -> Result<bool, PostgresError> {
        let whole = shared(here, there) == here.len();
        let clean =
            cluster.state == ControlState::ShutDown && cluster.checkpoint_timeline == cluster.timeline;
        let before = there.get(here.len()).is_some_and(|(_, begin)| cluster.checkpoint < *begin);
        let Some((timeline, begin)) = here.last().copied().filter(|_| clean && whole && before) else {
            return Ok(false);
        };
        // The same number is not enough: the beginnings must be equal.
        Ok(timeline == 1 || self.marks_same(upstream, timeline, begin).await? == Some(true))
    }

    pub(crate) async fn local_history(&self, timeline: u32) -> Result<String, PostgresError> {
        let path = self.pg_wal().join(history_name(timeline));
        files::off_thread(move || match std::fs::read_to_string(&path) {
            Ok(text) => Ok(text),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
            Err(source) => Err(PostgresError::File { what: "read", path, source }),
        })
        .await
    }
}

/// The number of timelines, from the oldest on, that are the same.
pub(crate) fn shared(here: &Lineage, there: &Lineage) -> usize {
    here.iter().zip(there).take_while(|(a, b)| a == b).count()
}

/// Where the two part. `None` if both end on the same timeline. After a restore, a timeline may begin before
/// its ancestors.
pub(crate) fn fork(here: &Lineage, there: &Lineage) -> Option<Lsn> {
    let common = shared(here, there);
    here[common..].iter().chain(&there[common..]).map(|(_, begin)| *begin).min()
}

/// Whether a server with this history had the position `at` on `timeline`.
pub(crate) fn contains(lineage: &Lineage, timeline: u32, at: Lsn) -> bool {
    let place = lineage.iter().position(|(number, _)| *number == timeline);
    place.is_some_and(|place| lineage[place + 1..].iter().all(|(_, end)| at <= *end))
}

/// Whether PostgreSQL can have segments of this size.
pub(crate) fn is_segment_size(size: &u64) -> bool {
    size.is_power_of_two() && (1 << 20..=1 << 30).contains(size)
}

/// The name of the segment that contains a position.
pub(crate) fn segment(timeline: u32, at: Lsn, size: u64) -> String {
    let (number, in_4_gib) = (at.0 / size, (1 << 32) / size);
    format!("{timeline:08X}{:08X}{:08X}", number / in_4_gib, number % in_4_gib)
}

/// A history file has the end of each ancestor, which is where the next timeline begins.
pub(crate) fn parse(timeline: u32, history: &str) -> Lineage {
    let ends = history.lines().filter_map(|line| {
        let mut fields = line.split_whitespace();
        Some((fields.next()?.parse().ok()?, fields.next()?.parse().ok()?))
    });
    let mut begin = Lsn(0);
    let mut lineage: Lineage =
        ends.map(|(ancestor, end)| (ancestor, std::mem::replace(&mut begin, end))).collect();
    lineage.push((timeline, begin));
    lineage
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_becomes_timelines_and_their_beginnings() {
        let history =
            "1\t0/50353B0\tno recovery target specified\n\n2\t0/5098A78\tno recovery target specified\n";
        let expected = vec![(1, Lsn(0)), (2, Lsn(0x50353B0)), (3, Lsn(0x5098A78))];
        assert_eq!(parse(3, history), expected);
        assert_eq!(parse(1, ""), vec![(1, Lsn(0))]);
    }

    #[test]
    fn a_position_belongs_to_a_history_up_to_where_the_next_timeline_begins() {
        let lineage = vec![(1, Lsn(0)), (3, Lsn(100)), (7, Lsn(200))];
        for (timeline, at, expected) in [
            (1, 100, true),
            (1, 101, false),
            (2, 50, false),
            (3, 200, true),
            (3, 201, false),
            (7, 9_999, true),
            (8, 201, false),
        ] {
            assert_eq!(contains(&lineage, timeline, Lsn(at)), expected, "{at} on {timeline}");
        }
        let restored = vec![(1, Lsn(0)), (3, Lsn(100)), (7, Lsn(50))];
        assert!(!contains(&restored, 1, Lsn(51)));
    }

    #[test]
    fn a_segment_is_named_as_postgres_names_it() {
        assert_eq!(segment(3, Lsn(0x5098A78), 16 << 20), "000000030000000000000005");
        assert_eq!(segment(10, Lsn((7 << 32) + (0xfe << 24)), 16 << 20), "0000000A00000007000000FE");
    }
}
