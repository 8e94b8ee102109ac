//! Inspects the data directory without starting a server.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use regent_core::postgres::setup::Capacity;

use super::binaries::Binaries;
use super::error::PostgresError;
use super::files;
use super::lsn::{Lsn, timeline_of_segment};
use super::settings::RunAs;
use super::tool::Tool;

/// For reading one small file, even from a very busy disk.
const PATIENCE: Duration = Duration::from_secs(30);

/// The lines with the parameters of a [`Capacity`], in its order.
const CAPACITY: [&str; 5] = [
    "max_connections setting",
    "max_worker_processes setting",
    "max_wal_senders setting",
    "max_prepared_xacts setting",
    "max_locks_per_xact setting",
];

/// Relative to the data directory.
pub(crate) const CONTROL_FILE: &str = "global/pg_control";

/// What is at the path of the data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Directory {
    Missing,
    /// No files, or only those that were written after all others were deleted.
    Empty,
    Cluster(Cluster),
    /// Other files, or a cluster too damaged to be read.
    Foreign {
        what: String,
    },
}

/// The facts of a cluster, mostly from its control file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cluster {
    /// The same for all copies of one cluster, and for no other.
    pub system_id: u64,
    /// The major version that made it.
    pub version: u32,
    /// The state in which its last server left it.
    pub state: ControlState,
    /// Whether `standby.signal` is there: then it starts as a standby.
    pub standby_signal: bool,
    /// Whether it is a copy that has not been started yet.
    pub fresh_copy: bool,
    /// The newest timeline of which it has any WAL.
    pub timeline: u32,
    /// The position of its last checkpoint.
    pub checkpoint: Lsn,
    pub checkpoint_timeline: u32,
    /// Where recovery would begin.
    pub redo: Lsn,
    /// As a standby: how far it must replay before it accepts reads.
    pub min_recovery_end: Lsn,
    /// The timeline of `min_recovery_end`.
    pub min_recovery_timeline: u32,
    /// False for a copy or a rewound server that has not yet replayed up to `min_recovery_end` for the first
    /// time.
    pub consistent: bool,
    pub checksums: bool,
    /// Whether `pg_rewind` can rewind it: it has checksums, or logs hint bits.
    pub rewindable: bool,
    /// What a standby needs at least to replay the WAL up to here.
    pub capacity: Capacity,
}

/// The cluster state in the control file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ControlState {
    /// Shut down cleanly as a primary.
    ShutDown,
    /// Shut down cleanly as a standby.
    ShutDownInRecovery,
    /// Was starting, running or stopping as a primary. It still runs, or was killed.
    InProduction,
    /// Was running as a standby. It still runs, or was killed.
    InArchiveRecovery,
}

impl std::fmt::Display for ControlState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            ControlState::ShutDown => "shut down",
            ControlState::ShutDownInRecovery => "shut down in recovery",
            ControlState::InProduction => "in production",
            ControlState::InArchiveRecovery => "in archive recovery",
        })
    }
}

impl Cluster {
    /// Whether its last server was a standby that was never promoted.
    pub fn was_standby(&self) -> bool {
        self.fresh_copy
            || matches!(self.state, ControlState::ShutDownInRecovery | ControlState::InArchiveRecovery)
    }

    /// The end of its WAL as far as the last checkpoint tells. After a clean stop, its record is the end of the WAL.
    /// A standby that has flushed only up to its beginning lacks it, so the position is one byte further.
    pub fn last_wal(&self) -> Lsn {
        Lsn(self.checkpoint.0 + u64::from(self.state == ControlState::ShutDown))
    }

    /// Whether its last server was shut down cleanly.
    pub fn is_clean(&self) -> bool {
        matches!(self.state, ControlState::ShutDown | ControlState::ShutDownInRecovery)
    }
}

pub(crate) async fn inspect(
    path: &Path,
    binaries: &Binaries,
    run_as: Option<RunAs>,
) -> Result<Directory, PostgresError> {
    let entries = match fs::read_dir(path) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Directory::Missing),
        Err(error) if error.kind() == std::io::ErrorKind::NotADirectory => {
            return Ok(Directory::Foreign { what: "a file, not a directory".into() });
        }
        Err(source) => return Err(PostgresError::File { what: "list", path: path.to_owned(), source }),
    };
    if is_emptied(entries) {
        return Ok(Directory::Empty);
    }
    let Some(version) = read_version(path) else {
        return Ok(Directory::Foreign { what: "files, but no PG_VERSION among them".into() });
    };
    if version != binaries.major {
        return Err(PostgresError::VersionMismatch {
            path: path.to_owned(),
            directory: version,
            binaries: binaries.major,
        });
    }
    let tool = Tool::new(&binaries.path("pg_controldata"), run_as).arg("-D").arg(path).timeout(PATIENCE);
    let said = match tool.run().await {
        Ok(said) => said,
        Err(PostgresError::Tool { output, .. }) => {
            return Ok(Directory::Foreign {
                what: format!("a cluster with an unreadable control file: {output}"),
            });
        }
        Err(other) => return Err(other),
    };
    let newest = newest_timeline(&path.join("pg_wal"));
    let mut cluster = match parse(&said.stdout, version, newest) {
        Ok(cluster) => cluster,
        Err(what) => return Ok(Directory::Foreign { what }),
    };
    cluster.fresh_copy = path.join("backup_label").exists();
    cluster.standby_signal = path.join("standby.signal").exists();
    cluster.consistent = cluster.consistent && !cluster.fresh_copy && !files::copy_mark(path).exists();
    Ok(Directory::Cluster(cluster))
}

/// An agent and a running server write some files again after the content of their directory was deleted. A copy
/// moves these aside.
fn is_emptied(entries: fs::ReadDir) -> bool {
    const REWRITTEN: [&str; 6] =
        ["regent.", "postmaster.", "postgresql.", "pg_hba.conf", "pg_ident.conf", "standby.signal"];
    let mut names = Vec::new();
    for entry in entries {
        let Ok(entry) = entry else { return false };
        names.push(entry.file_name().to_string_lossy().into_owned());
    }
    let has_agent = names.iter().any(|name| name.starts_with(REWRITTEN[0]));
    let are_rewritten =
        names.iter().all(|name| REWRITTEN.iter().any(|beginning| name.starts_with(beginning)));
    names.is_empty() || (has_agent && are_rewritten)
}

/// The major version that has made this directory, if it has a database.
pub(crate) fn read_version(path: &Path) -> Option<u32> {
    fs::read_to_string(path.join("PG_VERSION")).ok()?.trim().parse().ok()
}

fn newest_timeline(pg_wal: &Path) -> u32 {
    let Ok(entries) = fs::read_dir(pg_wal) else { return 0 };
    let names = entries.flatten().filter_map(|entry| timeline_of_segment(entry.file_name().to_str()?));
    names.max().unwrap_or(0)
}

/// Reads the output of `pg_controldata`.
pub(crate) fn parse(text: &str, version: u32, newest: u32) -> Result<Cluster, String> {
    let fields: BTreeMap<&str, &str> = text
        .lines()
        .filter_map(|line| line.split_once(':'))
        .map(|(key, value)| (key, value.trim()))
        .collect();
    let checkpoint_timeline = field(&fields, "Latest checkpoint's TimeLineID")?;
    let recovery_timeline: u32 = field(&fields, "Min recovery ending loc's timeline")?;
    let checksums = field::<u32>(&fields, "Data page checksum version")? != 0;
    let hints: String = field(&fields, "wal_log_hints setting")?;
    Ok(Cluster {
        system_id: field(&fields, "Database system identifier")?,
        version,
        state: state(field::<String>(&fields, "Database cluster state")?.as_str())?,
        standby_signal: false,
        fresh_copy: false,
        timeline: newest.max(checkpoint_timeline).max(recovery_timeline),
        checkpoint: field(&fields, "Latest checkpoint location")?,
        checkpoint_timeline,
        redo: field(&fields, "Latest checkpoint's REDO location")?,
        min_recovery_end: field(&fields, "Minimum recovery ending location")?,
        min_recovery_timeline: recovery_timeline,
        consistent: field::<Lsn>(&fields, "Backup start location")? == Lsn(0),
        checksums,
        rewindable: checksums || hints == "on",
        capacity: Capacity(CAPACITY.map(|key| field(&fields, key).unwrap_or_default())),
    })
}

fn field<T: std::str::FromStr>(fields: &BTreeMap<&str, &str>, key: &str) -> Result<T, String> {
    let value = fields.get(key).ok_or_else(|| format!("pg_controldata says nothing of {key:?}"))?;
    value.parse().map_err(|_| format!("pg_controldata says {value:?} for {key:?}"))
}

fn state(text: &str) -> Result<ControlState, String> {
    match text {
        "shut down" => Ok(ControlState::ShutDown),
        "shut down in recovery" => Ok(ControlState::ShutDownInRecovery),
        "starting up" | "shutting down" | "in crash recovery" | "in production" => {
            Ok(ControlState::InProduction)
        }
        "in archive recovery" => Ok(ControlState::InArchiveRecovery),
        other => Err(format!("pg_controldata says that the state is {other:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "\
Database system identifier:           7412345678901234567
Database cluster state:               in production
Latest checkpoint location:           0/3000060
Latest checkpoint's REDO location:    0/3000028
Latest checkpoint's TimeLineID:       2
Minimum recovery ending location:     0/0
Min recovery ending loc's timeline:   0
Backup start location:                0/0
wal_log_hints setting:                on
max_connections setting:              300
max_worker_processes setting:         8
max_wal_senders setting:              10
max_prepared_xacts setting:           2
max_locks_per_xact setting:           64
Data page checksum version:           0
";

    #[test]
    fn the_control_file_is_read() {
        let cluster = parse(TEXT, 15, 3).unwrap();
        assert_eq!((cluster.system_id, cluster.timeline), (7412345678901234567, 3));
        assert_eq!((cluster.checkpoint, cluster.redo), (Lsn(0x3000060), Lsn(0x3000028)));
        assert_eq!(cluster.capacity, Capacity([300, 8, 10, 2, 64]));
        assert!(cluster.rewindable && cluster.consistent && !cluster.checksums);
        assert!(!cluster.was_standby() && !cluster.is_clean());
    }

    #[test]
    fn a_directory_with_nothing_but_the_files_of_an_agent_is_empty() {
        let table: [(&[&str], bool); 5] = [
            (&[], true),
            (&["regent.conf", "postgresql.conf", "postmaster.pid"], true),
            (&["postgresql.conf"], false),
            (&["regent.conf", "base"], false),
            (&["regent.conf", "notes"], false),
        ];
        for (names, expected) in table {
            let dir = tempfile::tempdir().unwrap();
            names.iter().for_each(|name| fs::write(dir.path().join(name), "").unwrap());
            assert_eq!(is_emptied(fs::read_dir(dir.path()).unwrap()), expected, "{names:?}");
        }
    }

    #[test]
    fn what_is_missing_is_named() {
        let without = TEXT.replace("Latest checkpoint location:", "Something else:");
        assert!(parse(&without, 15, 0).unwrap_err().contains("Latest checkpoint location"));
        let copy =
            TEXT.replace("Backup start location:                0/0", "Backup start location: 0/3000028");
        assert!(!parse(&copy, 15, 0).unwrap().consistent);
        let odd = TEXT.replace("in production", "on holiday");
        assert!(parse(&odd, 15, 0).unwrap_err().contains("on holiday"));
    }
}
