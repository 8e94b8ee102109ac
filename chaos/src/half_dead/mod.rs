//! Faults that leave a PostgreSQL half dead: it looks alive, but commits nothing. The live tests and the
//! bench use them.

pub mod disk;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::ValueEnum;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::Serialize;

use crate::clock::now_ns;
use crate::cluster::disk::Disk;
use crate::cluster::faults::NothingThere;
use crate::cluster::topology::REGIONS;
use crate::cluster::{Cluster, processes};
use crate::repeating::Repeating;

/// How often a crash loop looks for a postmaster to kill.
const LOOP: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// The postmaster is stopped: open connections still work, but new ones get no answer.
    Postmaster,
    /// All child processes of the postmaster are stopped: open connections get no answer.
    Backends,
    /// All processes are stopped: the kernel accepts connections, but they get no answer.
    Mute,
    /// PostgreSQL is killed whenever it starts.
    CrashLoop,
    /// The file system of the data directory accepts no write.
    DiskFrozen,
    /// The file system of the data directory and of the agent's state accepts no write.
    AllFrozen,
    /// The file system of the data directory is full.
    DiskFull,
}

impl Kind {
    pub fn words(self) -> &'static str {
        match self {
            Kind::Postmaster => "postmaster stopped",
            Kind::Backends => "every backend stopped",
            Kind::Mute => "all of it stopped: accepts, never answers",
            Kind::CrashLoop => "crash loop",
            Kind::DiskFrozen => "disk frozen",
            Kind::AllFrozen => "disk frozen, the agent's state on it",
            Kind::DiskFull => "disk full",
        }
    }

    /// Whether the fault affects a disk. The instance then needs a disk of its own.
    pub fn affects_disk(self) -> bool {
        matches!(self, Kind::DiskFrozen | Kind::AllFrozen | Kind::DiskFull)
    }
}

/// A fault that lasts until it is ended or dropped.
pub struct Injected {
    pub at_ns: u64,
    data_dir: PathBuf,
    stopped: Vec<i32>,
    crashing: Option<Repeating>,
    disk: Option<Disk>,
}

/// Makes a fault in a region's PostgreSQL. `disk` is its own disk, if the fault needs one.
pub fn inject(kind: Kind, cluster: &Cluster, region: usize, disk: Option<Disk>) -> anyhow::Result<Injected> {
    let data_dir = cluster.data_dir(region);
    let nothing = || NothingThere { what: "postmaster".into(), region: REGIONS[region] };
    let postmaster = cluster.postmaster(region)?.ok_or_else(nothing)?;
    let at_ns = now_ns();
    let mut fault = Injected { at_ns, data_dir, stopped: Vec::new(), crashing: None, disk };
    let its_disk = || fault.disk.as_ref().context("it has a disk of its own");
    match kind {
        Kind::Postmaster => fault.stopped = vec![postmaster],
        Kind::Backends => {
            // Until all are stopped, none may begin: it would answer the agent as if nothing had happened.
            let postmaster = Pid::from_raw(postmaster);
            kill(postmaster, Signal::SIGSTOP)?;
            let all = processes::under(&fault.data_dir).map_err(anyhow::Error::from);
            let stopped = all.and_then(|all| {
                fault.stopped = all.into_iter().filter(|pid| *pid != postmaster.as_raw()).collect();
                fault.signal(Signal::SIGSTOP)
            });
            kill(postmaster, Signal::SIGCONT)?;
            stopped?;
        }
        Kind::Mute => fault.stopped = processes::under(&fault.data_dir)?.into_iter().collect(),
        Kind::CrashLoop => fault.crashing = Some(crash_loop(fault.data_dir.clone())?),
        Kind::DiskFrozen | Kind::AllFrozen => its_disk()?.freeze()?,
        Kind::DiskFull => its_disk()?.fill()?,
    }
    fault.signal(Signal::SIGSTOP)?;
    Ok(fault)
}

impl Injected {
    /// Ends the fault. Stopped processes continue if they still exist. Returns the disk.
    pub fn end(mut self) -> anyhow::Result<Option<Disk>> {
        self.crashing.take();
        self.signal(Signal::SIGCONT)?;
        if let Some(disk) = &self.disk {
            disk.well()?;
        }
        Ok(self.disk.take())
    }

    fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        let living = processes::under(&self.data_dir)?;
        processes::signal(self.stopped.iter().copied().filter(|pid| living.contains(pid)), signal);
        Ok(())
    }
}

/// Kills the postmaster whenever there is one.
fn crash_loop(data_dir: PathBuf) -> std::io::Result<Repeating> {
    Repeating::start("crash-loop", move || {
        processes::signal(processes::postmaster(&data_dir).unwrap_or_default(), Signal::SIGKILL);
        std::thread::sleep(LOOP);
    })
}
