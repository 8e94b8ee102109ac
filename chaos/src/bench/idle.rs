//! Measures what a group costs while nothing happens: processor time and memory. PostgreSQL counts too, because
//! nearly all of its work is then caused by its agent.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use nix::time::{clock_getcpuclockid, clock_gettime};
use nix::unistd::Pid;
use serde::Serialize;

use super::report::Row;
use crate::cluster::admin::View;
use crate::cluster::run_dir::Programs;
use crate::cluster::topology::RoundTrips;
use crate::cluster::{Cluster, Options, Process, processes};
use crate::demo::setup;
use crate::terminal::Progress;

const PATIENCE: Duration = Duration::from_secs(60);
/// The time in which a new cluster finishes the work of its start.
const SETTLING: Duration = Duration::from_secs(5);

#[derive(Serialize)]
pub struct Figures {
    /// The program, its role and its region.
    pub process: String,
    pub cpu_ms_per_s: f64,
    /// Measured at the end. `None` for several processes, which share memory.
    pub rss_mib: Option<f64>,
}

impl Row for Figures {
    fn cells(&self) -> Vec<(&'static str, String)> {
        vec![
            ("process", self.process.clone()),
            ("cpu ms/s", format!("{:.1}", self.cpu_ms_per_s)),
            ("rss MiB", self.rss_mib.map_or("-".to_owned(), |rss| format!("{rss:.1}"))),
        ]
    }
}

/// Compares the kernel's counters before and after an idle period. `programs` is the directory of another build.
pub async fn measure(
    round_trips: RoundTrips,
    seconds: u64,
    programs: Option<PathBuf>,
) -> anyhow::Result<Vec<Figures>> {
    let older = programs.map(Programs::of_build).transpose()?;
    let (mut cluster, _) = setup::start_with(Options { older, ..Options::over_relays(round_trips) }).await?;
    tokio::time::sleep(SETTLING).await;
    let before = cluster.until_whole("calm", PATIENCE).await?;
    let progress = Progress::begin(format!("nothing happens for {seconds} s"));
    let (start, used) = (Instant::now(), all(&cluster, &before)?);
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    let (elapsed, using) = (start.elapsed(), all(&cluster, &before)?);
    let after = cluster.until_whole("calm", PATIENCE).await?;
    ensure!(
        (after.epoch, after.leader) == (before.epoch, before.leader),
        "something happened, the figures are void: {before:?}, then {after:?}"
    );
    progress.done("and nothing did");
    let figures = used.into_iter().zip(using).map(|((process, before), (_, after))| Figures {
        process,
        cpu_ms_per_s: after.cpu.saturating_sub(before.cpu).as_secs_f64() * 1e3 / elapsed.as_secs_f64(),
        rss_mib: (after.rss > 0).then(|| after.rss as f64 / (1024.0 * 1024.0)),
    });
    Ok(figures.collect())
}

pub(super) struct Used {
    pub cpu: Duration,
    pub rss: u64,
}

fn all(cluster: &Cluster, view: &View) -> anyhow::Result<Vec<(String, Used)>> {
    let mut found = Vec::new();
    for (process, name) in [(Process::Node, "regentd"), (Process::Agent, "regent-agent")] {
        for (region, here) in cluster.names().iter().enumerate() {
            let role = match process {
                Process::Node if view.leader == Some(region) => "Raft leader",
                Process::Node => "follower",
                Process::Agent if view.primary == Some(region) => "of the primary",
                Process::Agent => "of a standby",
            };
            let pid = cluster.pid(region, process).with_context(|| format!("{name} does not run"))?;
            found.push((format!("{name}, {role}, {here}"), used(pid)?));
        }
    }
    for (region, here) in cluster.names().iter().enumerate() {
        let agent = cluster.pid(region, Process::Agent).context("regent-agent does not run")?;
        let postmaster = processes::postmaster(&cluster.data_dir(region))?;
        let postmaster = u32::try_from(postmaster.context("PostgreSQL does not run")?)?;
        let cpu = cpu_of_descendants(agent, Some(postmaster))?;
        found.push((format!("other programs of the agent, {here}"), Used { cpu, rss: 0 }));
        let cpu = used(postmaster)?.cpu + cpu_of_descendants(postmaster, None)?;
        let role = if view.primary == Some(region) { "primary" } else { "standby" };
        found.push((format!("PostgreSQL, {role}, {here}"), Used { cpu, rss: 0 }));
    }
    let cpu = found.iter().map(|(_, used)| used.cpu).sum();
    found.push(("total".to_owned(), Used { cpu, rss: 0 }));
    Ok(found)
}

/// Includes those that have ended, such as the sessions of probes.
fn cpu_of_descendants(pid: u32, except: Option<u32>) -> anyhow::Result<Duration> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let (_, fields) = stat.rsplit_once(')').context("stat has a name")?;
    // cutime and cstime of proc_pid_stat(5).
    let ticks = fields.split_whitespace().skip(13).take(2).map(str::parse::<u64>).sum::<Result<u64, _>>()?;
    // SAFETY: `sysconf` only returns a constant.
    let ticks_per_second = unsafe { libc::sysconf(libc::_SC_CLK_TCK) };
    let mut cpu = Duration::from_secs(ticks) / u32::try_from(ticks_per_second)?;
    // A thread or a child may end at any moment.
    for thread in fs::read_dir(format!("/proc/{pid}/task"))?.flatten() {
        let children = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
        for child in children.split_whitespace().flat_map(str::parse) {
            if Some(child) != except
                && let Ok(own) = used(child)
            {
                cpu += own.cpu + cpu_of_descendants(child, None).unwrap_or_default();
            }
        }
    }
    Ok(cpu)
}

/// The processor time of all threads of the process, including ended threads, and its memory.
pub(super) fn used(pid: u32) -> anyhow::Result<Used> {
    let clock = clock_getcpuclockid(Pid::from_raw(pid as i32))?;
    let cpu = Duration::from(clock_gettime(clock)?);
    let pages = fs::read_to_string(format!("/proc/{pid}/statm"))?;
    let pages: u64 = pages.split_whitespace().nth(1).context("statm has figures")?.parse()?;
    // SAFETY: `sysconf` only returns a constant.
    let page = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
    Ok(Used { cpu, rss: pages * u64::try_from(page)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_works_is_seen_to() {
        let own = std::process::id();
        let before = used(own).unwrap();
        let start = Instant::now();
        while start.elapsed() < Duration::from_millis(50) {
            std::hint::spin_loop();
        }
        let after = used(own).unwrap();
        assert!(after.cpu > before.cpu && after.rss > 0);
    }
}
