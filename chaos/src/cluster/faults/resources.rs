//! Takes away what a process needs from the machine: processor time, memory, descriptors, and a reader of its
//! log.

use std::io::{BufRead, BufReader, ErrorKind, PipeWriter, Write};
use std::path::Path;

use anyhow::{Context, ensure};
use nix::fcntl::{FcntlArg, OFlag, fcntl};

use super::victim::Victim;
use crate::cluster::control_group::{ControlGroup, Resource};
use crate::cluster::topology::REGIONS;
use crate::cluster::{Cluster, Process, processes, running::Log};

impl Cluster {
    /// From now on all processes of a region have `percent` of one processor together, including processes
    /// that start later. This needs root, or a control group that this user may write to.
    pub fn limit_processor(&self, region: usize, percent: u64) -> anyhow::Result<()> {
        ensure!((1..=100).contains(&percent), "{percent}% of a processor: expected 1 to 100");
        self.confine(region, Resource::Processor, percent)
    }

    pub fn lift_processor_limit(&self, region: usize) -> anyhow::Result<()> {
        self.control_group(region, Resource::Processor)?.limit(None)
    }

    /// From now on all processes of a region may take `bytes` more memory together, including processes that
    /// start later. The kernel kills one of them when they need more. This needs the same rights as `starve`.
    pub fn limit_memory(&self, region: usize, bytes: u64) -> anyhow::Result<()> {
        self.confine(region, Resource::Memory, bytes)
    }

    /// Removes this limit. Starts node and agent again if the kernel killed them.
    pub fn lift_memory_limit(&mut self, region: usize) -> anyhow::Result<()> {
        self.control_group(region, Resource::Memory)?.limit(None)?;
        self.start_ended(region)
    }

    fn confine(&self, region: usize, resource: Resource, most: u64) -> anyhow::Result<()> {
        let group = self.control_group(region, resource)?;
        group.limit(Some(most))?;
        self.pids(region, Victim::Region)?.into_iter().try_for_each(|pid| group.take(pid))
    }

    fn control_group(&self, region: usize, resource: Resource) -> anyhow::Result<ControlGroup> {
        ControlGroup::of(self.run.path(), REGIONS[region], resource)
    }

    /// Keeps a node or an agent from opening anything more: no file, no connection.
    pub fn exhaust_descriptors(&self, region: usize, which: Process) -> anyhow::Result<()> {
        let pid = self.running(region, which)?;
        let taken = |number: &u32| Path::new(&format!("/proc/{pid}/fd/{number}")).is_symlink();
        // The limit is the lowest free number. Descriptors above it stay open.
        let next = (0..).find(|number| !taken(number)).context("some number is free")?;
        self.prlimit(pid, &[&format!("--nofile={next}:")]).map(drop)
    }

    /// Removes this limit. Starts the process again if it ended because of the limit.
    pub fn release_descriptors(&mut self, region: usize, which: Process) -> anyhow::Result<()> {
        if self.has_ended(region, which)? {
            self.kill_process(region, which)?;
            return self.start_process(region, which);
        }
        let pid = self.running(region, which)?;
        let most = self.prlimit(pid, &["--nofile", "--output=HARD", "--noheadings"])?;
        self.prlimit(pid, &[&format!("--nofile={}:", most.trim())]).map(drop)
    }

    /// Runs `prlimit` as the user of the process: root lacks this right on some machines, that user has it.
    fn prlimit(&self, pid: u32, args: &[&str]) -> anyhow::Result<String> {
        let mut command = processes::command("prlimit", self.run.user());
        command.arg("--pid").arg(pid.to_string()).args(args);
        processes::output(&mut command, &format!("prlimit {args:?} of {pid}"))
    }

    fn running(&self, region: usize, which: Process) -> anyhow::Result<u32> {
        let none = || format!("{} of {}: expected one that runs", which.names().0, REGIONS[region]);
        self.pid(region, which).with_context(none)
    }

    /// Starts a node or an agent again with a log that is never read: a full pipe.
    pub fn block_log(&mut self, region: usize, which: Process) -> anyhow::Result<()> {
        self.kill_process(region, which)?;
        let (unread, full) = std::io::pipe()?;
        fill(&full)?;
        self.start_logging(region, which, Log::Pipe(full))?;
        // A closed pipe would return an error to its writer. This one makes the writer wait.
        self.regions[region].unread.push((which, unread));
        Ok(())
    }

    /// Copies the pipe into the usual log file from now on. A restart could cause a failover of its own.
    pub fn unblock_log(&mut self, region: usize, which: Process) -> anyhow::Result<()> {
        let path = self.run.region(region).join(format!("{}.log", which.names().1));
        for (_, pipe) in self.regions[region].unread.extract_if(.., |(process, _)| *process == which) {
            let mut file = processes::append(&path)?;
            let mut lines = BufReader::new(pipe).lines();
            // Ends with the process.
            std::thread::spawn(move || {
                lines.try_for_each(|line| writeln!(file, "{}", line?.trim_start_matches('.')))
            });
        }
        Ok(())
    }
}

/// Writes until the next write would wait.
fn fill(mut pipe: &PipeWriter) -> anyhow::Result<()> {
    fcntl(pipe, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
    loop {
        match pipe.write(&[b'.'; 4096]) {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            Err(error) => return Err(error).context("cannot fill a pipe"),
        }
    }
    fcntl(pipe, FcntlArg::F_SETFL(OFlag::empty()))?;
    Ok(())
}
