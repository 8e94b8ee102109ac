//! Faults that leave a PostgreSQL half dead: it looks alive, but commits nothing. The live tests and the
//! bench use them.

pub mod disk;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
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
    crashing: Option<Crashing>,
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
        Kind::CrashLoop => fault.crashing = Some(Crashing::begin(fault.data_dir.clone())),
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
        for pid in self.stopped.iter().filter(|pid| living.contains(pid)) {
            // It may have ended already.
            let _ = kill(Pid::from_raw(*pid), signal);
        }
        Ok(())
    }
}

struct Crashing {
    over: Arc<AtomicBool>,
    killer: Option<JoinHandle<()>>,
}

impl Crashing {
    fn begin(data_dir: PathBuf) -> Crashing {
        let over = Arc::new(AtomicBool::new(false));
        let told = over.clone();
        let killer = std::thread::spawn(move || {
            while !told.load(Ordering::Relaxed) {
                crash(&data_dir);
                std::thread::sleep(LOOP);
            }
        });
        Crashing { over, killer: Some(killer) }
    }
}

impl Drop for Crashing {
    fn drop(&mut self) {
        self.over.store(true, Ordering::Relaxed);
        if let Some(killer) = self.killer.take() {
            let _ = killer.join();
        }
    }
}

/// Kills the postmaster, if there is one.
fn crash(data_dir: &Path) {
    let text = std::fs::read_to_string(data_dir.join("postmaster.pid")).unwrap_or_default();
    let pid = text.lines().next().and_then(|line| line.trim().parse::<i32>().ok());
    let living = processes::under(data_dir).unwrap_or_default();
    if let Some(pid) = pid.filter(|pid| living.contains(pid)) {
        let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
    }
}
