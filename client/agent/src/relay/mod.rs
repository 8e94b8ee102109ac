//! Lets a standby confirm commits to a new primary soon after a failover.
//!
//! By itself, PostgreSQL needs 12 round trips or more for that: it connects, logs in, asks for the timeline,
//! and receives the current WAL file from its beginning. So a *relay* keeps a connection with a login to every
//! instance that may become the primary. After a failover, PostgreSQL's WAL receiver connects to a socket of
//! the relay. The relay answers its questions at once, and requests only WAL that the standby lacks.
//!
//! - What the standby has flushed is still reported by its own WAL receiver. The relay passes on its reports about
//!   the new timeline, and makes none. So it changes no promise of a mode.
//! - One connection of the WAL receiver belongs to one connection to the primary, for as long as both last. So
//!   nothing of one epoch reaches the primary of another.
//! - Only PostgreSQL's user can open the socket. It takes one connection, and is removed then.
//! - Each connection string also has the primary's own address. Without a socket, PostgreSQL streams directly.
//!
//! It also reads the WAL that only other standbys have, for a standby that may be promoted (`readers`).
//!
//! The relay is a process of its own (`process`), so that a stream does not end with the agent. When the agent
//! ends, the relay closes the connections that wait, and ends after its last stream.

mod first_segment;
mod keeper;
mod libpq;
mod process;
mod readers;
mod receiver;
pub(crate) mod stream;

pub use process::run;

use crate::postgres::{
    Observation, RunAs, Settings, Upstream, WalPiece, WalRange, hostaddr, make_directory, run_as,
};
use crate::{LogFormat, with_causes};
use regent_core::ids::InstanceName;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{Error, ErrorKind, Result};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::Mutex;

/// How long the relay may take to answer. It answers from memory, but a busy machine may delay it.
const PATIENCE: Duration = Duration::from_millis(500);

/// A request of the agent. Connection strings can contain a password, so requests go through a pipe.
#[derive(Debug, Serialize, Deserialize)]
enum Request {
    /// Keep this number of pairs of connections to each of these, by their connection strings, and no others.
    /// The answer has those that are connected.
    Keep { to: BTreeMap<InstanceName, String>, pairs: usize },
    /// Prepare a stream from one of them, over connections that were made by this connection string, with any
    /// addresses of its host.
    Prepare { from: InstanceName, conninfo: String, stream: Wanted },
    /// Stay connected to these standbys and no others, and begin to read this WAL. The answer has what has arrived.
    Read { from: BTreeMap<InstanceName, String>, range: Option<WalRange> },
}

/// The agent knows from its request which of these it gets.
#[derive(Serialize)]
#[serde(untagged)]
enum Reply {
    Instances(Vec<InstanceName>),
    /// Each with its length. The bytes follow the line, because JSON would take CPU time from the failover.
    Wal(Vec<(WalPiece, u16)>),
}

/// The stream that a standby needs from a new primary.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Wanted {
    /// The directory of the relay's socket, and the number in its name.
    directory: PathBuf,
    port: u16,
    /// The timeline of the new primary.
    timeline: u32,
    /// The timeline of the standby, and how far it has replayed that.
    own_timeline: u32,
    replayed: u64,
    /// The data directory of the standby, and the size of a WAL file there.
    data_dir: PathBuf,
    segment: u64,
}

/// The way through the relay to one instance.
pub struct Shortcut<'a> {
    relay: &'a Relay,
    instance: &'a InstanceName,
    timeline: u32,
}

impl Shortcut<'_> {
    /// Prepares a stream for the next WAL receiver of the standby, and returns its socket. The last one must end
    /// before PostgreSQL learns of that.
    /// `conninfo` is how the standby would connect now: the new primary counts no confirmation that comes under a
    /// former name. `former` is the socket that the standby still has in its settings.
    pub(crate) async fn prepare(
        &self,
        conninfo: String,
        standby: Observation,
        settings: &Settings,
        former: Option<&Upstream>,
    ) -> Option<Upstream> {
        let directory = &self.relay.directory;
        // With another number, PostgreSQL shows which stream it uses. And until it has the new settings, it may start
        // receivers with the former ones. Those must not take this socket.
        let port = former.map_or(1, |former| former.port % u16::MAX + 1);
        let wanted = Wanted {
            directory: directory.clone(),
            port,
            timeline: self.timeline,
            own_timeline: standby.timeline?,
            replayed: standby.replayed?.0,
            data_dir: settings.data_dir.clone(),
            segment: standby.wal_segment?,
        };
        let prepared = self.relay.prepare(self.instance, conninfo, wanted).await;
        prepared.then(|| Upstream { host: directory.display().to_string(), port })
    }
}

/// The agent's end of the relay.
pub struct Relay {
    /// The agent's own program, which is also the relay's.
    program: PathBuf,
    /// For the sockets of the relay.
    directory: PathBuf,
    log_format: LogFormat,
    run_as: Option<RunAs>,
    /// PostgreSQL's directory for extensions. The library for connections may be near it.
    libraries: Option<PathBuf>,
    process: Mutex<Option<Process>>,
    /// Whether the relay did not work the last time.
    failed: AtomicBool,
}

struct Process {
    child: Child,
    requests: ChildStdin,
    answers: Lines<BufReader<ChildStdout>>,
}

/// What the relay answers, or why it refuses the request.
type Answer<T> = std::result::Result<T, String>;

impl Relay {
    /// The relay of a server. Nothing is started yet.
    pub fn new(directory: PathBuf, run_as: Option<RunAs>, libraries: Option<PathBuf>) -> Relay {
        // The file of this program may be replaced while it runs.
        let (program, log_format) = ("/proc/self/exe".into(), LogFormat::default());
        Relay {
            program,
            directory,
            log_format,
            run_as,
            libraries,
            process: Mutex::default(),
            failed: AtomicBool::new(false),
        }
    }

    /// The same with another program.
    pub fn with_program(self, program: impl Into<PathBuf>) -> Relay {
        Relay { program: program.into(), ..self }
    }

    /// The same with a log in this format.
    pub(crate) fn with_log_format(self, log_format: LogFormat) -> Relay {
        Relay { log_format, ..self }
    }

    /// The way to an instance that is on this timeline when it is the primary.
    pub fn to<'a>(&'a self, instance: &'a InstanceName, timeline: u32) -> Shortcut<'a> {
        Shortcut { relay: self, instance, timeline }
    }

    /// Keeps pairs of connections to each of these instances, by their connection strings, and to no others.
    /// Returns those that are connected, or `None` if the relay does not work. To be called regularly: it also
    /// restarts the relay.
    pub async fn keep(&self, to: BTreeMap<InstanceName, String>, pairs: usize) -> Option<Vec<InstanceName>> {
        self.ask_about(&mut *self.process.lock().await, to, |to| Request::Keep { to, pairs }).await
    }

    /// Stays connected to these standbys, and begins to read this range of their WAL. Returns what has arrived since the
    /// last call, or `None` if the relay does not work. It waits for no standby.
    pub async fn read(
        &self,
        from: BTreeMap<InstanceName, String>,
        range: Option<WalRange>,
    ) -> Option<Vec<WalPiece>> {
        let mut process = self.process.lock().await;
        let announced: Vec<(WalPiece, u16)> =
            self.ask_about(&mut process, from, |from| Request::Read { from, range }).await?;
        let mut pieces = Vec::new();
        for (piece, length) in announced {
            match process.as_mut()?.read_bytes(length).await {
                Ok(bytes) => pieces.push(WalPiece { bytes, ..piece }),
                Err(error) => {
                    *process = None;
                    self.fails(&with_causes(&error));
                    return None;
                }
            }
        }
        Some(pieces)
    }

    /// Makes a request about connections, and starts the relay if any are wanted.
    async fn ask_about<T: DeserializeOwned>(
        &self,
        process: &mut Option<Process>,
        to: BTreeMap<InstanceName, String>,
        request: impl FnOnce(BTreeMap<InstanceName, String>) -> Request,
    ) -> Option<Vec<T>> {
        if !process.as_mut().is_some_and(|process| matches!(process.child.try_wait(), Ok(None))) {
            *process = None;
            if to.is_empty() {
                return Some(Vec::new());
            }
            *process = self.start().map_err(|error| self.fails(&with_causes(&error))).ok();
            process.as_ref()?;
        }
        let to = to.into_iter().map(|(name, conninfo)| (name, hostaddr::add(&conninfo))).collect();
        let kept = self.ask(process, &request(to)).await;
        match &kept {
            Ok(_) => self.failed.store(false, Ordering::Relaxed),
            Err(why) => self.fails(why),
        }
        kept.ok()
    }

    /// Prepares a stream from that instance. Returns whether its socket is there.
    async fn prepare(&self, from: &InstanceName, conninfo: String, stream: Wanted) -> bool {
        let request = Request::Prepare { from: from.clone(), conninfo, stream };
        let prepared = self.ask::<Vec<InstanceName>>(&mut *self.process.lock().await, &request).await;
        if let Err(why) = &prepared {
            tracing::info!("this standby connects to {from} without the relay: {why}");
        }
        prepared.is_ok()
    }

    async fn ask<T: DeserializeOwned>(&self, process: &mut Option<Process>, request: &Request) -> Answer<T> {
        let Some(running) = process else { return Err("it does not run".to_owned()) };
        // systemd may have removed this directory together with the lease file: see `lease_place`.
        make_directory(&self.directory, self.run_as).map_err(|error| with_causes(&error))?;
        let answer = running.ask(request).await;
        answer.unwrap_or_else(|error| {
            *process = None;
            Err(with_causes(&error))
        })
    }

    /// Logs the failure once, until the relay works again.
    fn fails(&self, why: &str) {
        if !self.failed.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "the relay of this instance does not work: {why}. Its PostgreSQL streams without it, and needs \
                 about a second longer after a failover until it confirms commits. Its promotion may discard commits \
                 that another standby has"
            );
        }
    }

    fn start(&self) -> Result<Process> {
        let mut command = std::process::Command::new(&self.program);
        command.arg0("regent-agent").arg("relay").current_dir("/");
        if self.log_format == LogFormat::Json {
            command.arg("--json-log");
        }
        // PostgreSQL's own WAL receiver does not have these variables either.
        crate::postgres::withhold_variables(&mut command);
        if let Some(libraries) = &self.libraries {
            command.arg("--libraries").arg(libraries);
        }
        run_as(&mut command, self.run_as);
        // SAFETY: this is one system call between fork and exec.
        unsafe {
            command.pre_exec(|| nix::unistd::setsid().map(drop).map_err(Error::from));
        }
        let mut command = Command::from(command);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let (Some(requests), Some(answers)) = (child.stdin.take(), child.stdout.take()) else {
            return Err(ErrorKind::BrokenPipe.into());
        };
        let answers = BufReader::new(answers).lines();
        Ok(Process { child, requests, answers })
    }
}

impl Process {
    async fn read_bytes(&mut self, length: u16) -> Result<Vec<u8>> {
        let mut bytes = vec![0; usize::from(length)];
        tokio::time::timeout(PATIENCE, self.answers.get_mut().read_exact(&mut bytes))
            .await
            .map_err(Error::from)??;
        Ok(bytes)
    }

    async fn ask<T: DeserializeOwned>(&mut self, request: &Request) -> Result<Answer<T>> {
        let mut line = serde_json::to_vec(request)?;
        line.push(b'\n');
        let asked = async {
            self.requests.write_all(&line).await?;
            self.answers.next_line().await?.ok_or_else(|| Error::from(ErrorKind::UnexpectedEof))
        };
        let answer = tokio::time::timeout(PATIENCE, asked).await.map_err(Error::from)??;
        Ok(serde_json::from_str(&answer)?)
    }
}
