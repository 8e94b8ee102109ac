//! Moves a standby's PostgreSQL to a disk of its own while the cluster runs, and back.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use crate::cluster::disk::{self, Disk};
use crate::cluster::{Cluster, Process, processes};

/// Moves a standby's data directory to a disk of its own. With `state`, everything that its agent must not
/// forget moves, too. Agent and PostgreSQL are restarted.
pub fn attach(cluster: &mut Cluster, region: usize, state: bool) -> anyhow::Result<Disk> {
    let dir = cluster.run_dir().region(region);
    cluster.kill_process(region, Process::Agent)?;
    cluster.kill_postgres(region)?;
    let disk = Disk::make(&dir.join("disk"), disk::SIZE, cluster.run_dir().user())?;
    let moved: &[&str] = if state { &["postgres", "agent"] } else { &["postgres"] };
    for name in moved {
        copy(&dir.join(name), disk.path())?;
        fs::remove_dir_all(dir.join(name))?;
        symlink(disk.path().join(name), dir.join(name))?;
    }
    // Without a link in between, as most operators have it.
    let config = dir.join("agent.toml");
    let text = fs::read_to_string(&config)?;
    fs::write(&config, text.replace(&data_dir(&dir), &data_dir(disk.path())))?;
    cluster.start_processes(region)?;
    Ok(disk)
}

/// Moves everything back, and removes the disk.
pub fn detach(disk: Disk, cluster: &mut Cluster, region: usize) -> anyhow::Result<()> {
    let dir = cluster.run_dir().region(region);
    cluster.kill_process(region, Process::Agent)?;
    cluster.kill_postgres(region)?;
    for name in ["postgres", "agent"] {
        let was = dir.join(name);
        if was.is_symlink() {
            fs::remove_file(&was)?;
            copy(&disk.path().join(name), &dir)?;
        }
    }
    let config = dir.join("agent.toml");
    let text = fs::read_to_string(&config)?;
    fs::write(&config, text.replace(&data_dir(disk.path()), &data_dir(&dir)))?;
    drop(disk);
    cluster.start_processes(region)
}

fn data_dir(dir: &Path) -> String {
    format!("data_dir = \"{}/postgres\"", dir.display())
}

fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    let what = format!("cp -a {} {}", from.display(), to.display());
    processes::output(Command::new("cp").arg("-a").args([from, to]), &what).map(drop)
}
