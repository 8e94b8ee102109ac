//! Why an operation on the local PostgreSQL server failed, and what to do about it.

use std::io;
use std::path::PathBuf;

use super::directory::ControlState;
use super::settings::Upstream;

/// A failed operation on the local server.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PostgresError {
    /// Why a restore or an upgrade cannot go on.
    #[error("{0}")]
    NoReplacement(String),
    /// Why pgBackRest cannot do its work.
    #[error("{0}")]
    Backup(String),
    #[error(
        "no room for {}: its file system is down to the reserve of {} MiB. Free some space, for example of old \
         *.replaced-TIME directories or an unpacked backup",
        .path.display(), .reserve >> 20
    )]
    AtReserve { path: PathBuf, reserve: u64 },
    #[error(
        "no room for a copy of {} MiB: only {} MiB are free above the reserve at {}. Free some space, for example of \
         old *.replaced-TIME directories",
        .needed >> 20, .usable >> 20, .path.display()
    )]
    CopyTooLarge { path: PathBuf, usable: u64, needed: u64 },
    /// The error of the last copy, which is not repeated yet.
    #[error("{0}")]
    StillNoRoom(String),
    #[error("setting {setting}: expected {expected}, got {got:?}")]
    Setting { setting: String, expected: &'static str, got: String },
    #[error("parameter {name} is set by the agent itself: take it out of `parameters`{}", instead(.name))]
    OwnedParameter {
        /// As the operator wrote it.
        name: String,
    },
    /// A line of the operator's configuration cannot be read.
    #[error("{}, line {line}: {what}; PostgreSQL would not start with it", .file.display())]
    BadConfiguration {
        file: PathBuf,
        /// Counted from 1.
        line: usize,
        what: String,
    },
    #[error("looked for {binary} in {}: not found. Install PostgreSQL 13 or newer, server and client tools, \
             or set bin_dir", list(.looked_in))]
    MissingBinary { binary: String, looked_in: Vec<PathBuf> },
    #[error("{} says {got:?}: expected PostgreSQL {expected} or newer. Set bin_dir to a newer one", .binary.display())]
    TooOld { binary: PathBuf, expected: u32, got: String },
    /// A program could not be started at all.
    #[error("could not run {}", .program.display())]
    Spawn { program: PathBuf, source: io::Error },
    /// A program ran and failed.
    #[error("{program} failed ({status}): {output}")]
    Tool {
        program: String,
        status: String,
        /// The end of its output.
        output: String,
    },
    /// A rewind is not possible, or `pg_rewind` has failed.
    #[error("{0}")]
    NotRewound(String),
    #[error("{program} did not end within {seconds} s and was killed")]
    ToolTimeout { program: String, seconds: u64 },
    #[error("could not {what} {}", .path.display())]
    File { what: &'static str, path: PathBuf, source: io::Error },
    #[error("the clone command made no copy of the group's database: {what}; nothing was replaced")]
    NotTheCopy { what: String },
    #[error("{} is not empty, and is left as it is: move it away, or set another data_dir", .0.display())]
    NotEmpty(PathBuf),
    #[error("{} holds no usable cluster: {what}", .path.display())]
    NoCluster {
        path: PathBuf,
        /// What is there instead.
        what: String,
    },
    /// The directory cannot be replaced by renaming.
    #[error("{} is a mount point, so no copy could take its place: set data_dir to a directory below it, \
             and move what is there into that directory", .0.display())]
    MountPoint(PathBuf),
    #[error("{} is made and replaced beside its place, but this user may not write into {}: change that, \
             or set another data_dir", .path.display(), .parent.display())]
    NoCopyBeside { path: PathBuf, parent: PathBuf },
    /// A place outside of the data directory cannot be used.
    #[error("{} is needed for a tablespace or for pg_wal: make it, and let PostgreSQL's user write there",
            .path.display())]
    Elsewhere { path: PathBuf, source: io::Error },
    #[error("{} belongs to {owner}: set another data_dir. If that instance is gone for good, remove \
             postmaster.opts there, and start this agent again", .path.display())]
    OtherInstance { path: PathBuf, owner: String },
    /// The directory has a server of the operator.
    #[error("{} has a PostgreSQL that no agent has made or adopted, so it is left untouched. To give it to this agent, \
             stop the agent and run `regent-agent adopt`. Otherwise set another data_dir, or move it aside", .0.display())]
    NotGiven(PathBuf),
    /// A restore has not ended. A promotion asks no archive, so it would end the restore too early.
    #[error("{} is a restored backup whose recovery has not ended, and as a primary it would lack the WAL in the archive. \
             Stop the agent, run `pg_ctl start` there, and start the agent when `pg_is_in_recovery()` is false", .0.display())]
    Unrecovered(PathBuf),
    /// The agent cannot put its line back into the configuration of an adopted server.
    #[error("{path} lacks the agent's line, and the agent may not change this file. Run `chown {user} {path}` as root, or \
             add this line at its end: {line}", path = .path.display())]
    NotIncluded { path: PathBuf, user: String, line: String },
    /// Another agent holds the lock.
    #[error("another agent works on {}: each instance needs one agent, and a data_dir of its own",
            .0.display())]
    OtherAgent(PathBuf),
    /// The cluster belongs to another major version.
    #[error("{} was made by PostgreSQL {directory}, but the binaries are {binaries}: set bin_dir to those of \
             {directory}", .path.display())]
    VersionMismatch { path: PathBuf, directory: u32, binaries: u32 },
    /// A standby does not become a primary by being started as one.
    #[error("{} was a standby ({state}): started as a primary it would stay on its timeline. Start it as a \
             standby and promote it", .path.display())]
    WasStandby { path: PathBuf, state: ControlState },
    #[error("PostgreSQL (process {pid}) is running on {}: stop it, or adopt it", .path.display())]
    Running { pid: i32, path: PathBuf },
    #[error("PostgreSQL is not running on {}", .0.display())]
    NotRunning(PathBuf),
    #[error("{address} port {port} is in use by another process: end it, or choose another port")]
    PortInUse {
        /// As in `listen_addresses`.
        address: String,
        port: u16,
    },
    /// The postmaster ended before it listened.
    #[error("PostgreSQL ended while it started ({status}). The end of its log {}: {tail}", .log.display())]
    StartFailed {
        status: String,
        log: PathBuf,
        /// The lines of this start in the log.
        tail: String,
    },
    #[error("PostgreSQL ended while it was promoted. The end of its log {}: {tail}", .log.display())]
    PromotionFailed {
        log: PathBuf,
        /// The lines since the request in the log.
        tail: String,
    },
    /// The postmaster neither listens nor ends.
    #[error("PostgreSQL (process {pid}) accepts no connections {seconds} s after its start. It goes on \
             running: see its log {}", .log.display())]
    StartTimeout { pid: i32, seconds: u64, log: PathBuf },
    /// Processes survive SIGKILL: they hang in the kernel, usually on a disk.
    #[error(
        "processes {pids:?} of PostgreSQL do not end, even after SIGKILL: a disk may hang. Nothing is \
         started on this data directory before they have ended"
    )]
    Unkillable { pids: Vec<i32> },
    /// The local connection failed.
    #[error("connection to PostgreSQL over {}: {what}", .socket.display())]
    Sql {
        /// The directory of the socket.
        socket: PathBuf,
        /// The error of the driver or the server.
        what: String,
    },
    /// The server runs, and refuses the agent's login or a statement that the agent needs.
    #[error("connection to PostgreSQL over {}: {what}", .socket.display())]
    LockedOut {
        /// The directory of the socket.
        socket: PathBuf,
        /// The server's own words.
        what: String,
    },
    /// A parameter did not take the value that was written.
    #[error(
        "{parameter}: expected {expected:?} after a reload, got {got:?} from {place}. Remove it there, or \
         run ALTER SYSTEM RESET {parameter}"
    )]
    NotApplied {
        parameter: &'static str,
        /// The value that was written.
        expected: String,
        /// The value that PostgreSQL uses.
        got: String,
        /// The file that wins.
        place: String,
    },
    /// There is no room for a copy of the lost WAL. So the rewind that would remove it does not begin.
    #[error(
        "a copy of the lost WAL needs {needed} bytes in {}, but only {free} are free: make room there. The \
         rewind begins by itself then",
        .path.display()
    )]
    NoRoom {
        /// Where the copy would be kept.
        path: PathBuf,
        /// The size of the copy and of the room that must stay free, in bytes.
        needed: u64,
        /// The free room, in bytes.
        free: u64,
    },
    /// The upstream is unsuitable for this operation.
    #[error("upstream {upstream}: {what}")]
    Upstream { upstream: Upstream, what: String },
}

impl PostgresError {
    /// For `map_err` on a file operation.
    pub(crate) fn file(
        what: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(io::Error) -> PostgresError {
        let path = path.into();
        move |source| PostgresError::File { what, path, source }
    }
}

/// Where the agent has the value of a parameter that it sets itself.
pub(crate) fn instead(parameter: &str) -> &'static str {
    match parameter.to_ascii_lowercase().as_str() {
        "listen_addresses" => ", and set `postgres.listen_address`",
        "port" => ", and set `postgres.port`",
        "shared_preload_libraries" => ", and set it in `[postgres.parameters]`, where the gate is added",
        "unix_socket_directories" => ", and set `postgres.socket_dir`",
        "synchronous_standby_names" => ", and choose a mode with `regent group set`",
        _ => "",
    }
}

fn list(paths: &[PathBuf]) -> String {
    let shown: Vec<_> = paths.iter().map(|path| path.display().to_string()).collect();
    shown.join(", ")
}
