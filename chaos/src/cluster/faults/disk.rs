//! Faults of a region's disk (power lost, full, frozen, failing, slow), and lost or damaged files of a node.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};

use super::process::Loss;
use super::store;
use crate::cluster::disk::Disk;
use crate::cluster::topology::REGIONS;
use crate::cluster::{Cluster, Process, processes};

/// The extension of a directory that keeps the original files while others are in their place.
pub(super) const ASIDE: &str = "aside";

impl Cluster {
    /// A region's own disk. It holds everything that the region's node, agent and PostgreSQL must not forget.
    pub fn disk(&self, region: usize) -> anyhow::Result<&Disk> {
        let none = || format!("{} has no disk of its own: start the cluster with one there", REGIONS[region]);
        self.regions[region].disk.as_ref().with_context(none)
    }

    /// Flushes everything on every disk. A later power cut only takes newer data that was not flushed.
    pub fn settle_disks(&self) -> anyhow::Result<()> {
        self.regions.iter().filter_map(|region| region.disk.as_ref()).try_for_each(Disk::settle)
    }

    /// Cuts a region's power: it loses its links, processes, connections, and all data that was not flushed.
    /// `restore_region` brings it back.
    pub fn cut_power(&mut self, region: usize) -> anyhow::Result<Loss> {
        self.disk(region)?;
        let loss = self.kill_region(region)?;
        if self.network.is_emulated() {
            // Otherwise the kernel would still send data of the killed processes.
            self.reset_connections(region)?;
        }
        self.disk(region)?.cut_power()?;
        Ok(loss)
    }

    /// Frees the disk's space. Starts processes again that ended because the disk was full.
    pub fn free_disk(&mut self, region: usize) -> anyhow::Result<()> {
        self.disk(region)?.free()?;
        self.start_ended(region)
    }

    /// From now on flushes fail in a region, once for each file, and the unwritten data is dropped. Only data
    /// in new blocks is affected. A growing log fails soon, a page that is overwritten never fails.
    pub fn fail_disk(&self, region: usize) -> anyhow::Result<()> {
        self.disk(region)?.fail()
    }

    /// Lets flushes succeed again. Starts processes again that ended because a flush failed. If the file
    /// system needs a boot, every process is started again.
    pub fn mend_disk(&mut self, region: usize) -> anyhow::Result<()> {
        self.disk(region)?.mend()?;
        if !self.disk(region)?.has_given_up()? {
            return self.start_ended(region);
        }
        processes::kill_all_under(&self.run.region(region))?;
        self.regions[region].processes.iter_mut().for_each(processes::end);
        self.disk(region)?.check()?;
        self.start_processes(region)
    }

    /// Makes each flush of a PostgreSQL take longer by `by`; zero ends this. The cluster must have been
    /// started under the shim.
    pub fn slow_disk(&self, region: usize, by: Duration) -> anyhow::Result<()> {
        self.shim(region)?.slow_flushes(by)
    }

    /// Takes all files of a killed node away, including its identity.
    pub fn wipe_node(&self, region: usize) -> anyhow::Result<()> {
        let store = self.store(region)?;
        fs::rename(&store, aside(&store)?).context("cannot move a node's files aside")
    }

    /// Flips a bit in the middle of the data that a killed node wrote. Returns the damaged file.
    pub fn flip_bit(&self, region: usize) -> anyhow::Result<PathBuf> {
        store::flip_bit(&self.copied_store(region)?)
    }

    /// Removes `bytes` from the end of the data that a killed node wrote, like a power cut during a write.
    /// Returns the damaged file.
    pub fn tear_tail(&self, region: usize, bytes: u64) -> anyhow::Result<PathBuf> {
        store::tear_tail(&self.copied_store(region)?, bytes)
    }

    /// Gives a killed node its original files back, and removes newer ones. The node must not have taken part
    /// in anything meanwhile, because it would forget that.
    pub fn give_store_back(&self, region: usize) -> anyhow::Result<()> {
        let store = self.store(region)?;
        match fs::remove_dir_all(&store) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error.into()),
            _ => {}
        }
        fs::rename(store.with_extension(ASIDE), &store).context("cannot move a node's files back")
    }

    /// Keeps the files that a killed node made of damaged ones. This is for a node that has taken part in
    /// something since.
    pub fn keep_store(&self, region: usize) -> anyhow::Result<()> {
        fs::remove_dir_all(self.store(region)?.with_extension(ASIDE))
            .context("cannot remove a node's old files")
    }

    /// A node's directory. Fails if the node runs.
    fn store(&self, region: usize) -> anyhow::Result<PathBuf> {
        let name = REGIONS[region];
        let runs = self.pid(region, Process::Node).is_some();
        ensure!(!runs, "the node of {name} runs: expected one that was killed");
        Ok(self.durable(region).join("node"))
    }

    /// The same, with a copy beside it: a node that finds damage changes more files while it examines them.
    fn copied_store(&self, region: usize) -> anyhow::Result<PathBuf> {
        let store = self.store(region)?;
        processes::output(
            Command::new("cp").arg("-a").arg(&store).arg(aside(&store)?),
            "cannot copy a node's files",
        )?;
        if let Some(disk) = &self.regions[region].disk {
            disk.settle()?; // the node had flushed its files, and may get the copies back
        }
        Ok(store)
    }
}

/// The place of the original files while others replace them. Fails if it is taken.
pub(super) fn aside(store: &Path) -> anyhow::Result<PathBuf> {
    let aside = store.with_extension(ASIDE);
    ensure!(!aside.exists(), "{} is there: give it back before the next fault", aside.display());
    Ok(aside)
}
