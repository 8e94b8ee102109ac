//! The place of a peer: a directory in each region, with a directory for each of the peer's programs. This
//! module also has the faults that need to know no more of the peer. As everywhere in [`crate::cluster`],
//! every process works below its region's directory.

use std::ffi::OsStr;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use nix::sys::signal::Signal;
use regent_agent::postgres::defaults;

use super::contestant::State;
use super::fault::{Fault, HOME};
use super::installed::Peers;
use crate::cluster::emulated_network::EmulatedNetwork;
use crate::cluster::run_dir::{Programs, RunDir};
use crate::cluster::topology::REGIONS;
use crate::cluster::ways::Ways;
use crate::cluster::{ending, processes};

pub const NUMBER: usize = 3;
/// The port of the first PostgreSQL. The others follow, because those of pg_auto_failover keep their sockets
/// in one directory, which can hold one for each port.
const POSTGRES_PORT: u16 = 15_431;
/// The region for commands that must reach all servers. It has no faults.
const COMMAND_REGION: usize = 2;
/// The time limit for a command, in seconds.
const PATIENCE_S: &str = "60";

/// The writers of both regions, and those that they have given up.
pub const MAX_CONNECTIONS: u32 = 500;

/// Settings that every server gets, beside those that Regent gives its own servers.
const COMMON: [(&str, &str); 4] = [
    ("fsync", "on"),
    ("synchronous_commit", "on"),
    ("shared_buffers", "128MB"),
    // A killed server leaves its shared memory in its data directory.
    ("dynamic_shared_memory_type", "mmap"),
];

/// The settings of every server: see `docs/internals/race.md`. Each contestant chooses its own `wal_level`.
pub fn settings() -> impl Iterator<Item = (&'static str, String)> {
    let fixed = COMMON.into_iter().chain(defaults()).filter(|(name, _)| *name != "wal_level");
    let connections = ("max_connections", MAX_CONNECTIONS.to_string());
    fixed.map(|(name, value)| (name, value.to_owned())).chain([connections])
}

pub struct Site {
    // Dropped in this order: the directory goes after the processes.
    children: Vec<Child>,
    run: RunDir,
    network: Arc<EmulatedNetwork>,
    pub peers: Peers,
}

impl Site {
    /// Makes the directories. Fails if the user of the processes cannot run the programs.
    pub fn new(network: &Arc<EmulatedNetwork>, peers: Peers) -> anyhow::Result<Site> {
        let run = RunDir::create(&Programs::find()?, NUMBER)?;
        let site = Site { children: Vec::new(), run, network: network.clone(), peers };
        let programs = [site.peers.patroni(), site.peers.pg_autoctl()];
        for program in programs {
            let mut command = processes::command(&program, site.run.user());
            site.environment(&mut command, COMMAND_REGION);
            let said = command.arg("--version").current_dir(site.run.path()).output()?;
            let why = String::from_utf8_lossy(&said.stderr);
            ensure!(said.status.success(), "{} cannot be run by another user: {why}", program.display());
        }
        Ok(site)
    }

    /// The directory with everything of a region.
    pub fn dir(&self, region: usize) -> PathBuf {
        self.run.region(region)
    }

    /// The data directory of a region's server. It is also the server's working directory.
    pub fn data(&self, region: usize) -> PathBuf {
        self.dir(region).join("postgres")
    }

    pub fn address(&self, region: usize) -> Ipv4Addr {
        self.network.region(region).address()
    }

    pub fn postgres(&self) -> Vec<SocketAddr> {
        (0..NUMBER).map(|region| (self.address(region), self.port(region)).into()).collect()
    }

    pub fn port(&self, region: usize) -> u16 {
        POSTGRES_PORT + region as u16
    }

    /// Starts a program in a region. It works in its own directory below the region's, and its log is beside
    /// this directory.
    pub fn start(&mut self, region: usize, name: &str, program: &Path, args: &[&str]) -> anyhow::Result<()> {
        let dir = self.dir(region).join(name);
        self.run.make(&dir)?;
        let mut command = self.in_region(region, program)?;
        command.args(args);
        let log = processes::append(&self.dir(region).join(format!("{name}.log")))?;
        // Removes children that were killed meanwhile.
        self.children.retain_mut(|child| matches!(child.try_wait(), Ok(None)));
        self.children.push(processes::spawn_command(command, &dir, log, self.run.user())?);
        Ok(())
    }

    /// Runs a command of the peer to its end, in a region that reaches all others. Returns its output.
    pub fn ask(&self, program: &Path, args: &[&str]) -> anyhow::Result<String> {
        self.tool(COMMAND_REGION, program, args)
    }

    /// The same in a given region.
    pub fn tool(&self, region: usize, program: &Path, args: &[&str]) -> anyhow::Result<String> {
        let mut command = self.in_region(region, Path::new("timeout"))?;
        command.args(["-k", "1", PATIENCE_S]).arg(program).args(args).current_dir(self.dir(region));
        said(command)
    }

    /// Runs SQL as the superuser, from within the region. This needs no link.
    pub fn psql(&self, region: usize, sql: &str) -> anyhow::Result<String> {
        let (host, port) = (self.address(region).to_string(), self.port(region).to_string());
        let to = ["-h", &host, "-p", &port, "-U", "postgres", "-d", "postgres"];
        let how = ["-X", "-q", "-A", "-t", "-v", "ON_ERROR_STOP=1", "-c", sql];
        let args: Vec<&str> = to.into_iter().chain(how).collect();
        let said = self.tool(region, &self.peers.bin().join("psql"), &args);
        said.with_context(|| format!("psql in {}", REGIONS[region]))
    }

    /// The state in the view of the servers. All is well if one is primary and the others stream from it.
    pub fn state(&self) -> anyhow::Result<State> {
        const QUERY: &str = "SELECT NOT pg_is_in_recovery(), \
            (SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'), \
            (SELECT count(*) FROM pg_stat_wal_receiver WHERE status = 'streaming')";
        let said = (0..NUMBER).map(|region| self.psql(region, QUERY)).collect::<Result<Vec<_>, _>>()?;
        Ok(judge(&said))
    }

    /// Makes the faults that are the same for all contestants.
    pub fn inject(&self, fault: Fault) -> anyhow::Result<()> {
        match fault {
            Fault::Region | Fault::RegionAlone => {
                self.network.cut(&Ways::Around(HOME))?;
                processes::kill_all_under(&self.dir(HOME))?;
            }
            Fault::Frozen => drop(processes::signal_all_under(&self.dir(HOME), Signal::SIGSTOP)?),
            Fault::Agent => drop(processes::kill_all_under(&self.dir(HOME).join("agent"))?),
            Fault::Cut => self.network.cut(&Ways::Around(HOME))?,
            Fault::Hung => drop(processes::signal_all_under(&self.data(HOME), Signal::SIGSTOP)?),
            Fault::Switchover => {
                bail!("a switchover is no fault of the site: each product has its own command for it")
            }
        }
        Ok(())
    }

    /// Ends a fault, but does not start killed processes again.
    pub fn undo(&self, fault: Fault) -> anyhow::Result<()> {
        match fault {
            Fault::Region | Fault::RegionAlone | Fault::Cut => self.network.heal(&Ways::Around(HOME))?,
            Fault::Frozen => drop(processes::signal_all_under(&self.dir(HOME), Signal::SIGCONT)?),
            Fault::Hung => drop(processes::signal_all_under(&self.data(HOME), Signal::SIGCONT)?),
            Fault::Agent | Fault::Switchover => {}
        }
        Ok(())
    }

    /// Keeps the files, and returns their directory.
    pub fn keep_files(&mut self) -> PathBuf {
        self.run.keep();
        self.run.path().to_owned()
    }

    /// Keeps the files of a failed start, and adds their directory to the error.
    pub fn not_started(&mut self, why: anyhow::Error) -> anyhow::Error {
        why.context(format!("its files are in {}", self.keep_files().display()))
    }

    fn in_region(&self, region: usize, program: &Path) -> anyhow::Result<Command> {
        let ids = self.run.user().map(|user| (user.uid, user.gid));
        let mut command = self.network.region(region).daemon(program, ids)?;
        self.environment(&mut command, region);
        Ok(command)
    }

    /// The harness's own environment must not affect what the programs do.
    fn environment(&self, command: &mut Command, region: usize) {
        let path = [self.peers.bin(), "/usr/bin".into(), "/bin".into()];
        let path = std::env::join_paths(path).unwrap_or_default();
        let dir = self.dir(region);
        let all: [(&str, &OsStr); 7] = [
            ("PATH", &path),
            ("LC_ALL", OsStr::new("C.UTF-8")),
            ("HOME", dir.as_os_str()),
            // pg_autoctl keeps its state here, whatever its working directory is.
            ("XDG_CONFIG_HOME", dir.as_os_str()),
            ("XDG_DATA_HOME", dir.as_os_str()),
            ("XDG_RUNTIME_DIR", dir.as_os_str()),
            ("PGCONNECT_TIMEOUT", OsStr::new("5")),
        ];
        command.env_clear().envs(all);
    }
}

/// Processes that could start others end first, and no shared memory is left.
impl Drop for Site {
    fn drop(&mut self) {
        let _ = ending::end_all(self.run.path());
        self.children.drain(..).for_each(|child| processes::end(&mut Some(child)));
    }
}

fn said(mut command: Command) -> anyhow::Result<String> {
    let output = command.output().with_context(|| format!("cannot run {:?}", command.get_program()))?;
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    let args: Vec<_> = command.get_args().map(OsStr::to_string_lossy).collect();
    // Some programs print everything that they tried.
    let last: Vec<&str> = err.trim().lines().rev().take(3).collect();
    let last = last.into_iter().rev().collect::<Vec<_>>().join("\n");
    ensure!(output.status.success(), "{}: {}{last}", args.join(" "), out.trim());
    Ok(out.trim().to_owned())
}

/// Takes a line for each server: whether it is primary, how many servers stream from it, and from how many it
/// streams.
fn judge(said: &[String]) -> State {
    let fields: Vec<Vec<&str>> = said.iter().map(|line| line.split('|').collect()).collect();
    let is_primary = |line: &&Vec<&str>| line.first() == Some(&"t");
    let primaries = fields.iter().filter(is_primary).count();
    let primary = fields.iter().position(|line| is_primary(&line)).filter(|_| primaries == 1);
    let senders = primary.and_then(|primary| fields[primary].get(1)?.parse::<usize>().ok()).unwrap_or(0);
    let receivers = fields.iter().filter(|line| !is_primary(line) && line.get(2) == Some(&"1")).count();
    let missing = match (primaries, senders.min(receivers)) {
        (1, streaming) if streaming == said.len() - 1 => None,
        (1, streaming) => Some(format!("{streaming} of {} standbys stream", said.len() - 1)),
        (several, _) => Some(format!("{several} servers are primary")),
    };
    State { primary, leader: None, missing }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_servers_are_well_when_two_stream_from_the_third() {
        let state = |said: [&str; 3]| judge(&said.map(str::to_owned));
        let well = state(["f|0|1", "t|2|0", "f|0|1"]);
        assert_eq!((well.primary, well.missing), (Some(1), None));
        let one = state(["f|0|0", "t|2|0", "f|0|1"]);
        assert_eq!((one.primary, one.missing.as_deref()), (Some(1), Some("1 of 2 standbys stream")));
        let two = state(["t|0|0", "t|1|0", "f|0|1"]);
        assert_eq!((two.primary, two.missing.as_deref()), (None, Some("2 servers are primary")));
        assert_eq!(state(["f|0|0", "f|0|0", "f|0|0"]).missing.as_deref(), Some("0 servers are primary"));
    }
}
