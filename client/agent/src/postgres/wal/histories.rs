//! Fetches all histories that a standby lacks at once.
//!
//! By itself, a standby of a new primary requests the history of each timeline between its own and the
//! primary's, one after the other. With 28 promotions and 140 ms of latency that takes 4 s. Meanwhile the
//! standby looks like one that cannot follow.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::error::PostgresError;
use super::settings::Upstream;
use super::timelines::{is_placeholder, path_of, put, timeline_of_history};
use super::{Server, files};

/// Interval of checking whether a standby has replayed all WAL it has.
const LOOK: Duration = Duration::from_millis(100);

const QUESTION: &str = "
select name || ' ' || encode(pg_read_binary_file('pg_wal/' || name, 0, 1000000, true), 'hex')
from pg_ls_dir('pg_wal', true, false) name where name ~ '^[0-9A-F]{8}[.]history$'";

impl Server {
    /// Gives a standby the histories of its upstream, as soon as it requests more WAL than it has. It must
    /// not see them earlier: see `timelines`. Returns without them if the standby streams already.
    pub async fn fetch_histories(&self, upstream: &Upstream) -> Result<(), PostgresError> {
        loop {
            self.must_run()?;
            let seen = self.observe().await;
            if seen.in_recovery == Some(false)
                || seen.streaming_from.is_some_and(|from| from.status == "streaming")
            {
                return Ok(());
            }
            if seen.asks {
                break;
            }
            tokio::time::sleep(LOOK).await;
        }
        // Until the histories are there, the standby's requests do not count as being in vain.
        let _taking = Taking::begin(&self.takes_histories);
        self.take_from(upstream).await
    }

    /// Gives a finished copy the histories below its own. It would get placeholders for them, and a WAL receiver that has
    /// the real ones would find a conflict. Without an answer it does get placeholders.
    pub(crate) async fn inherit_histories(
        &self,
        upstream: &Upstream,
        copy: &Path,
    ) -> Result<(), PostgresError> {
        let Ok(answer) = self.query_upstream(upstream, QUESTION).await else { return Ok(()) };
        let (pg_wal, owner) = (copy.join("pg_wal"), self.settings.run_as);
        files::off_thread(move || {
            let histories: Vec<_> = answer.lines().filter_map(read).collect();
            let numbers = histories.iter().map(|(timeline, _)| *timeline);
            let newest = numbers.filter(|timeline| path_of(&pg_wal, *timeline).exists()).max().unwrap_or(0);
            for (timeline, text) in histories.iter().filter(|(timeline, _)| *timeline < newest) {
                put(&path_of(&pg_wal, *timeline), text, owner)?;
            }
            Ok(())
        })
        .await
    }

    async fn take_from(&self, upstream: &Upstream) -> Result<(), PostgresError> {
        let said = self.query_upstream(upstream, QUESTION).await?;
        let (pg_wal, owner) = (self.pg_wal(), self.settings.run_as);
        files::off_thread(move || {
            let mut histories: Vec<_> = said.lines().filter_map(read).collect();
            // The newest first: PostgreSQL counts up, and would take the last one before a gap for the
            // newest.
            histories.sort_by_key(|(timeline, _)| std::cmp::Reverse(*timeline));
            for (timeline, text) in histories.into_iter().skip_while(|(_, text)| is_placeholder(text)) {
                put(&path_of(&pg_wal, timeline), &text, owner)?;
            }
            Ok(())
        })
        .await
    }
}

/// Marks that histories are being fetched, until it is dropped.
struct Taking<'a>(&'a AtomicBool);

impl<'a> Taking<'a> {
    fn begin(says: &'a AtomicBool) -> Self {
        says.store(true, Ordering::Relaxed);
        Taking(says)
    }
}

impl Drop for Taking<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

/// Returns the number of a timeline, and the text of its history.
pub(crate) fn read(line: &str) -> Option<(u32, Vec<u8>)> {
    let (name, hex) = line.trim().split_once(' ')?;
    let byte = |at: usize| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
    let text: Option<Vec<u8>> = (0..hex.len()).step_by(2).map(byte).collect();
    Some((timeline_of_history(name)?, text?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_a_history() {
        assert_eq!(read("0000000A.history 310a"), Some((10, b"1\n".to_vec())));
        for wrong in ["", "0000000A.history", "0000000A.history 31f", "0000000A.history 3x", "A.history 31"] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
