//! The WAL archive of a primary, and how planned changes depend on it.
//!
//! Before PostgreSQL ends in a clean stop, it archives the WAL files that wait, and then the last one. The files cannot
//! be left out: no other instance archives them, and the archive would have a gap. The successor of a switchover does
//! not wait for that. But commits wait if the primary restarts in place, or if the successor needs the old primary as a
//! standby. So no planned change begins while the archive would take long, unless it is forced.

use crate::ids::InstanceName;
use crate::leader::view::GroupView;
use crate::mutant::{self, Mutant};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// How long a stop may take for the archive. One that takes 5 s in all is no clean stop any more.
const MOST: Duration = Duration::from_secs(3);
/// An operator need not know of an archive that adds less than this to a pause.
const NOTICED: Duration = Duration::from_millis(100);

/// What a primary sees of its archive.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Archive {
    /// The complete WAL files that are not archived yet.
    pub waiting: u32,
    /// Files wait, and `archive_command` failed the last time.
    pub fails: bool,
    /// How long the command took for a file. `None` until it was seen.
    pub takes: Option<Duration>,
}

/// A file in the archive, from `pg_stat_archiver`.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ArchivedWal {
    pub file: String,
    pub at_unix_ms: u64,
}

impl ArchivedWal {
    pub fn new(file: String, at_unix_ms: u64) -> ArchivedWal {
        ArchivedWal { file, at_unix_ms }
    }
}

impl Archive {
    /// How long a stop will take for the archive, as far as that is known.
    pub fn in_a_stop(&self) -> Duration {
        self.takes.unwrap_or_default().saturating_mul(self.waiting.saturating_add(1))
    }

    /// Whether a stop would have to wait for the archive for too long, or for an unknown time.
    pub fn is_in_the_way(&self) -> bool {
        let unknown = self.waiting > 0 && self.takes.is_none();
        (self.fails || unknown || self.in_a_stop() > MOST) && !mutant::on(Mutant::ArchiveHoldsCommits)
    }
}

/// How long commits will wait for the archive of an instance in a planned change that needs its PostgreSQL again.
pub fn pause(view: &GroupView, instance: &InstanceName) -> Duration {
    // A longer stop is not begun.
    of(view, instance).map_or(Duration::ZERO, |archive| archive.in_a_stop().min(MOST))
}

/// The same in a forced switchover. PostgreSQL tries a failing command three times, and waits a second after each.
pub fn forced_pause(view: &GroupView, instance: &InstanceName) -> Duration {
    of(view, instance)
        .map_or(Duration::ZERO, |archive| if archive.fails { MOST } else { archive.in_a_stop() })
}

/// The archive of an instance, if an operator should know of it before a planned change.
pub fn noticed(view: &GroupView, instance: &InstanceName) -> Option<Archive> {
    of(view, instance).filter(|archive| archive.is_in_the_way() || archive.in_a_stop() >= NOTICED)
}

fn of(view: &GroupView, instance: &InstanceName) -> Option<Archive> {
    view.last_report(instance).and_then(|(report, _)| report.archive)
}

impl fmt::Display for Archive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let files =
            |count: u32| if count == 1 { "1 WAL file".to_owned() } else { format!("{count} WAL files") };
        let each = self.takes.map(|takes| format!("{} ms", takes.as_millis()));
        match (self.fails, self.waiting, each) {
            (true, waiting, _) => write!(
                f,
                "archive_command fails, and PostgreSQL does not stop before it has tried to archive {}: \
                 correct archive_command first",
                files(waiting)
            ),
            (false, 0, Some(each)) => {
                write!(f, "PostgreSQL archives a WAL file before it stops, and archive_command takes {each}")
            }
            (false, 0, None) => f.write_str("PostgreSQL archives a WAL file before it stops"),
            (false, waiting, each) => write!(
                f,
                "{} not archived yet, and archive_command takes {} for each",
                if waiting == 1 { "1 WAL file is".to_owned() } else { format!("{waiting} WAL files are") },
                each.as_deref().unwrap_or("an unknown time")
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_takes_what_waits_and_one_file_more() {
        let ms = Duration::from_millis;
        for (waiting, fails, takes, in_a_stop, in_the_way, words) in [
            (0, false, None, 0, false, "PostgreSQL archives a WAL file before it stops"),
            (0, false, Some(2_000), 2_000, false, "and archive_command takes 2000 ms"),
            (0, false, Some(3_000), 3_000, false, "takes 3000 ms"),
            (0, false, Some(3_001), 3_001, true, "takes 3001 ms"),
            (1, false, Some(1_500), 3_000, false, "1 WAL file is not archived yet"),
            (
                10,
                false,
                Some(300),
                3_300,
                true,
                "10 WAL files are not archived yet, and archive_command takes 300 ms",
            ),
            (1, false, None, 0, true, "takes an unknown time for each"),
            (1, true, Some(1), 2, true, "archive_command fails, and PostgreSQL does not stop before"),
        ] {
            let archive = Archive { waiting, fails, takes: takes.map(ms) };
            assert_eq!(
                (archive.in_a_stop(), archive.is_in_the_way()),
                (ms(in_a_stop), in_the_way),
                "{archive:?}"
            );
            assert!(archive.to_string().contains(words), "{archive}");
        }
        assert!(Archive { waiting: u32::MAX, fails: false, takes: Some(Duration::MAX) }.is_in_the_way());
    }
}
