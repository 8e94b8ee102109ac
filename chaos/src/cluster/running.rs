//! A region's node and agent: their start, and whether they run.

use std::fs::{self, File};
use std::io::PipeWriter;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::{Child, Command};

use anyhow::bail;

use super::topology::REGIONS;
use super::{Cluster, priority, processes};

pub(super) enum Log {
    /// A file in the region's directory.
    File,
    Pipe(PipeWriter),
}

/// A process that can be killed alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Process {
    /// `regentd`
    Node = 0,
    /// `regent-agent`
    Agent = 1,
}

impl Process {
    /// The program's name, and the beginning of its files' names in the region's directory.
    pub(super) fn names(self) -> (&'static str, &'static str) {
        match self {
            Process::Node => ("regentd", "node"),
            Process::Agent => ("regent-agent", "agent"),
        }
    }
}

impl Cluster {
    /// The processes of a region. An agent is only where a PostgreSQL is.
    pub(super) fn processes_of(&self, region: usize) -> &'static [Process] {
        if region < self.instances() { &[Process::Node, Process::Agent] } else { &[Process::Node] }
    }

    /// Starts a region's node, agent and services, unless they run.
    pub fn start_processes(&mut self, region: usize) -> anyhow::Result<()> {
        for which in self.processes_of(region) {
            self.start_process(region, *which)?;
        }
        self.start_services(region)
    }

    /// Starts a node or an agent, unless it runs.
    pub fn start_process(&mut self, region: usize, which: Process) -> anyhow::Result<()> {
        self.start_logging(region, which, Log::File)
    }

    /// Starts processes again that have ended by themselves, like a service manager.
    pub fn start_ended(&mut self, region: usize) -> anyhow::Result<()> {
        for which in self.processes_of(region) {
            if self.has_ended(region, *which)? {
                self.kill_process(region, *which)?;
                self.start_process(region, *which)?;
            }
        }
        Ok(())
    }

    /// Whether a process has ended by itself, or was killed by the kernel.
    pub fn has_ended(&mut self, region: usize, which: Process) -> anyhow::Result<bool> {
        let slot = &mut self.regions[region].processes[which as usize];
        slot.as_mut().map_or(Ok(false), processes::has_ended)
    }

    pub(super) fn start_logging(&mut self, region: usize, which: Process, log: Log) -> anyhow::Result<()> {
        let here = &self.regions[region];
        if here.processes[which as usize].is_some() || (here.awaits_adoption && which == Process::Agent) {
            return Ok(());
        }
        let dir = self.run.region(region);
        let (program, name) = which.names();
        let replacement = self.wrong_build.map(|wrong_build| wrong_build.replacement_for(which));
        let program = replacement.as_ref().and_then(|replacement| replacement.program).unwrap_or(program);
        let program = self.run.program_of(region, program);
        let mut command = self.region_command(region, &program)?;
        command.args(replacement.iter().flat_map(|replacement| &replacement.args));
        command.arg("--config").arg(dir.join(format!("{name}.toml")));
        if self.regions[region].tls[which as usize].is_none() {
            // The network of a run belongs to the harness alone. Older releases do not know the key, so it is no
            // key of the file.
            command.env("REGENT_INSECURE", "true");
        } else {
            command.env("REGENT_HTTP_TOKEN_FILE", self.certificates.token_file());
        }
        if self.serves_http {
            command.env("REGENT_HTTP_LISTEN", self.http(region, which).to_string());
        }
        if let Some(library) = replacement.and_then(|replacement| replacement.preload) {
            preload(&mut command, &self.run.program(library));
        }
        if let Some(library) = self.flush_count.as_ref().filter(|_| which == Process::Node) {
            preload(&mut command, library);
        }
        let output = match log {
            Log::File => processes::append(&dir.join(format!("{name}.log")))?,
            Log::Pipe(pipe) => File::from(OwnedFd::from(pipe)),
        };
        let started = processes::spawn_command(command, &dir, output, self.run.user())?;
        self.regions[region].processes[which as usize] = Some(started);
        Ok(())
    }

    /// A program with the network, the `systemctl` and the shim of a region.
    pub(super) fn region_command(&self, region: usize, program: &Path) -> anyhow::Result<Command> {
        let mut command = match self.run.user() {
            Some(user) if priority::is_raised(program) => {
                priority::launch(self.network.command(region, Path::new("nice"), None)?, program, user)
            }
            user => self.network.command(region, program, user)?,
        };
        let path = std::env::var_os("PATH").unwrap_or_default();
        let path = [self.run.systemd(region)].into_iter().chain(std::env::split_paths(&path));
        command.env("PATH", std::env::join_paths(path)?);
        if let Some(shim) = &self.regions[region].shim {
            command.envs(shim.environment());
        }
        Ok(command)
    }

    /// Starts `regent-chaos` with another command in a region. The process is lost with the region. `log` is
    /// the name of its log there.
    pub fn start_harness(&self, region: usize, args: &[String], log: &str) -> anyhow::Result<Child> {
        let dir = self.run.region(region);
        // The build directory may be closed to other users than that of this process.
        let mut command = self.network.command(region, &self.programs.bin_dir.join("regent-chaos"), None)?;
        command.args(args);
        processes::spawn_command(command, &dir, processes::append(&dir.join(log))?, None)
    }

    /// Fails if a process has ended that the harness did not kill. The error names its log.
    pub fn check_alive(&mut self) -> anyhow::Result<()> {
        for (index, region) in self.regions.iter_mut().enumerate() {
            for which in [Process::Node, Process::Agent] {
                let (program, name) = which.names();
                let Some(child) = &mut region.processes[which as usize] else { continue };
                if let Some(status) = child.try_wait()? {
                    let log = self.run.region(index).join(format!("{name}.log"));
                    let last = fs::read_to_string(&log).unwrap_or_default();
                    let last = last.lines().last().unwrap_or("(nothing)").to_string();
                    bail!("{program} of {} ended: {status}; {} ends: {last}", REGIONS[index], log.display());
                }
            }
        }
        self.check_services()
    }

    /// Id of a region's node or agent. `None` if the harness killed it.
    pub fn pid(&self, region: usize, which: Process) -> Option<u32> {
        self.regions[region].processes[which as usize].as_ref().map(Child::id)
    }

    /// Id of a region's postmaster, if it runs.
    pub fn postmaster(&self, region: usize) -> anyhow::Result<Option<i32>> {
        Ok(processes::postmaster(&self.data_dir(region))?)
    }
}

/// Loads a library before those that are preloaded already.
fn preload(command: &mut Command, library: &Path) {
    const NAME: &str = "LD_PRELOAD";
    let before = command.get_envs().find(|(name, _)| *name == NAME).and_then(|(_, value)| value);
    let mut all = library.as_os_str().to_owned();
    if let Some(before) = before {
        all.push(":");
        all.push(before);
    }
    command.env(NAME, all);
}
