//! Kills processes, ends them, and starts them again.

use std::fs;
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::ensure;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::NothingThere;
use crate::clock::now_ns;
use crate::cluster::topology::REGIONS;
use crate::cluster::ways::Ways;
use crate::cluster::{Cluster, Process, processes};
use crate::wait::Wait;

/// The time for a process to end when it is asked to. After it the process is killed: it may be frozen.
const ENDING: Duration = Duration::from_secs(10);

/// The effect of a fault on processes.
#[derive(Clone, Copy, Debug)]
pub struct Loss {
    /// When the fault began. For a region: when its links were cut. Its processes were killed right after.
    pub at_ns: u64,
    pub processes: usize,
}

impl Cluster {
    /// Loses a region: first cuts all its links, then kills every process in it with SIGKILL.
    pub fn kill_region(&mut self, region: usize) -> anyhow::Result<Loss> {
        let at_ns = now_ns();
        self.cut(&Ways::Around(region))?;
        let processes = processes::kill_all_under(&self.run.region(region))?;
        self.end_processes(region);
        self.regions[region].lost = true;
        Ok(Loss { at_ns, processes })
    }

    /// Brings a lost region back: its links, and its node and agent, like after a reboot.
    pub fn restore_region(&mut self, region: usize) -> anyhow::Result<()> {
        // The end of another fault may have started processes there meanwhile.
        processes::kill_all_under(&self.run.region(region))?;
        self.end_processes(region);
        // A reboot empties a tmpfs.
        fs::remove_dir_all(self.run.lease_dir(region))?;
        self.run.make(&self.run.lease_dir(region))?;
        if let Some(disk) = &self.regions[region].disk {
            disk.plug_in()?;
        }
        self.network.restore(region)?;
        self.regions[region].lost = false;
        self.start_processes(region)
    }

    /// Kills only a region's PostgreSQL: postmaster and backends.
    pub fn kill_postgres(&mut self, region: usize) -> anyhow::Result<Loss> {
        let at_ns = now_ns();
        let processes = processes::kill_all_under(&self.data_dir(region))?;
        Ok(Loss { at_ns, processes })
    }

    pub fn kill_process(&mut self, region: usize, which: Process) -> anyhow::Result<Loss> {
        let at_ns = now_ns();
        processes::end(&mut self.regions[region].processes[which as usize]);
        Ok(Loss { at_ns, processes: 1 })
    }

    /// Kills a region's node or agent right after its next flush. Its data is on the disk, and no other
    /// process has heard of it. The cluster must have been started under the shim.
    pub fn kill_at_flush(&self, region: usize, which: Process) -> anyhow::Result<()> {
        self.shim(region)?.kill_at_flush(Some(which.names().0))
    }

    /// Starts the process again. Fails if it was not killed yet.
    pub fn spare_at_flush(&mut self, region: usize, which: Process) -> anyhow::Result<()> {
        self.shim(region)?.kill_at_flush(None)?;
        let name = which.names().0;
        ensure!(self.has_ended(region, which)?, "{name} of {} flushed nothing, and lives", REGIONS[region]);
        self.start_ended(region)
    }

    /// Asks a region's node or agent to end, and waits for this. A process that does not react is killed,
    /// like by a service manager.
    pub fn terminate_process(&mut self, region: usize, which: Process) -> anyhow::Result<ExitStatus> {
        let slot = &mut self.regions[region].processes[which as usize];
        let nothing = || NothingThere { what: which.names().0.to_owned(), region: REGIONS[region] };
        let mut child = slot.take().ok_or_else(nothing)?;
        kill(Pid::from_raw(child.id() as i32), Signal::SIGTERM)?;
        if !Wait::up_to(ENDING).every_ms(5).comes_true(|| Ok(child.try_wait()?.is_some()))? {
            child.kill()?;
        }
        Ok(child.wait()?)
    }
}
