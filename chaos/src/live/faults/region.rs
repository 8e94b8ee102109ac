//! Makes and ends faults of one region. Only this module knows by which methods of the cluster.

use std::time::Duration;

use anyhow::bail;

use crate::cluster::admin::Admin;
use crate::cluster::disk::Disk;
use crate::cluster::faults::NothingThere;
use crate::cluster::superuser::as_superuser;
use crate::cluster::topology::REGIONS;
use crate::cluster::{Cluster, Process, Victim};
use crate::half_dead::{self, Injected};
use crate::scenario::fault::{Fault, Kind};

const PROCESSES: [Process; 2] = [Process::Node, Process::Agent];
/// What a torn write loses: a page of the disk.
const PAGE: u64 = 4096;
const MIB: u64 = 1 << 20;

/// Makes a fault in a region. Returns it if it continues by itself until it is ended.
pub async fn inject(cluster: &mut Cluster, fault: &Fault, region: usize) -> anyhow::Result<Option<Injected>> {
    let by_ms = i64::try_from(fault.by.as_millis())?;
    if fault.kind.victim().is_some() {
        cluster.inject(fault.kind, region)?;
        return Ok(None);
    }
    match fault.kind {
        Kind::FreezeBackends => {
            return half_dead::inject(half_dead::Kind::Backends, cluster, region, None).map(Some);
        }
        Kind::CrashLoop => {
            return half_dead::inject(half_dead::Kind::CrashLoop, cluster, region, None).map(Some);
        }
        Kind::KillNodeAtFlush => cluster.kill_at_flush(region, Process::Node)?,
        Kind::KillAgentAtFlush => cluster.kill_at_flush(region, Process::Agent)?,
        Kind::Restart => {
            for process in [Process::Agent, Process::Node] {
                cluster.terminate_process(region, process)?;
                cluster.start_process(region, process)?;
            }
        }
        Kind::ClockAhead => cluster.shim(region)?.shift_wall_clock(by_ms)?,
        Kind::ClockBehind => cluster.shim(region)?.shift_wall_clock(-by_ms)?,
        Kind::ClocksStop => drop(cluster.shim(region)?.stop_clocks()?),
        Kind::Reset => cluster.reset_connections(region)?,
        Kind::NamesSilent => cluster.silence_names(region)?,
        Kind::NamesLie => cluster.mislead_names(region)?,
        Kind::PauseReplay => {
            let paused = as_superuser(cluster, region, "SELECT pg_wal_replay_pause()");
            let nothing = |why| NothingThere { what: format!("replay ({why:#})"), region: REGIONS[region] };
            paused.map_err(nothing)?;
        }
        Kind::LoseWal => without_agent(cluster, region, Cluster::lose_wal)?,
        Kind::ExchangeDatabase => without_agent(cluster, region, Cluster::exchange_database)?,
        Kind::TransferLeader => Admin::of(cluster)?.transfer_leader(region).await?,
        Kind::Switchover => cluster.switchover(region).await?,
        _ => inject_disk_or_resource_fault(cluster, fault, region)?,
    }
    Ok(None)
}

/// Changes a database while its PostgreSQL is stopped. The agent is stopped as well, because it would start
/// PostgreSQL.
fn without_agent(
    cluster: &mut Cluster,
    region: usize,
    change: fn(&Cluster, usize) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    cluster.kill(region, Victim::Agent)?;
    cluster.kill(region, Victim::Postgres)?;
    change(cluster, region)?;
    cluster.revive(region, Victim::Agent)
}

/// Faults of disks, and of the resources that a process needs.
fn inject_disk_or_resource_fault(cluster: &mut Cluster, fault: &Fault, region: usize) -> anyhow::Result<()> {
    let count = u64::from(fault.count);
    match fault.kind {
        Kind::PowerCut => drop(cluster.cut_power(region)?),
        Kind::FreezeDisk => cluster.disk(region)?.freeze()?,
        Kind::FillDisk => cluster.disk(region)?.fill()?,
        Kind::FailDisk => {
            cluster.fail_disk(region)?;
            // A checkpoint would come by itself within minutes. It finds that new data cannot be flushed.
            let _ = as_superuser(cluster, region, "CHECKPOINT");
        }
        Kind::SlowDisk => cluster.slow_disk(region, fault.by)?,
        Kind::WipeNode | Kind::FlipBit | Kind::TearTail => {
            cluster.kill(region, Victim::Node)?;
            match fault.kind {
                Kind::FlipBit => drop(cluster.flip_bit(region)?),
                Kind::TearTail => drop(cluster.tear_tail(region, PAGE)?),
                _ => cluster.wipe_node(region)?,
            }
            cluster.revive(region, Victim::Node)?;
        }
        Kind::Starve => cluster.limit_processor(region, count)?,
        Kind::LimitMemory => cluster.limit_memory(region, count * MIB)?,
        Kind::NoDescriptors => {
            PROCESSES.iter().try_for_each(|process| cluster.exhaust_descriptors(region, *process))?;
        }
        Kind::BlockLogs => PROCESSES.iter().try_for_each(|process| cluster.block_log(region, *process))?,
        kind => bail!("{kind:?} is no fault of one region"),
    }
    Ok(())
}

/// Whether the fault kills or stops processes that come back or continue when it is over.
pub fn ends_or_stops(kind: Kind) -> bool {
    kind.victim().is_some() || matches!(kind, Kind::FreezeBackends | Kind::CrashLoop)
}

/// Ends a fault in a region: killed processes start again, stopped ones continue.
pub fn undo(cluster: &mut Cluster, kind: Kind, region: usize) -> anyhow::Result<()> {
    match kind {
        Kind::ClockAhead | Kind::ClockBehind => cluster.shim(region)?.shift_wall_clock(0),
        Kind::ClocksStop => cluster.shim(region)?.start_clocks(),
        Kind::NamesSilent | Kind::NamesLie => cluster.correct_names(region),
        Kind::KillNodeAtFlush => cluster.spare_at_flush(region, Process::Node),
        Kind::KillAgentAtFlush => cluster.spare_at_flush(region, Process::Agent),
        Kind::PowerCut => cluster.restore_region(region),
        Kind::FreezeDisk => cluster.disk(region).map(Disk::thaw),
        Kind::FillDisk => cluster.free_disk(region),
        Kind::FailDisk => cluster.mend_disk(region),
        Kind::SlowDisk => cluster.slow_disk(region, Duration::ZERO),
        Kind::WipeNode | Kind::FlipBit | Kind::TearTail => give_back(cluster, kind, region),
        Kind::ExchangeDatabase => without_agent(cluster, region, Cluster::give_database_back),
        Kind::PauseReplay => {
            // The instance may be a primary by now, which has nothing to replay.
            let _ = as_superuser(cluster, region, "SELECT pg_wal_replay_resume()");
            Ok(())
        }
        Kind::Starve => cluster.lift_processor_limit(region),
        Kind::LimitMemory => cluster.lift_memory_limit(region),
        Kind::NoDescriptors => {
            PROCESSES.iter().try_for_each(|process| cluster.release_descriptors(region, *process))
        }
        Kind::BlockLogs => PROCESSES.iter().try_for_each(|process| cluster.unblock_log(region, *process)),
        kind => cluster.undo(kind, region),
    }
}

/// Gives a node its original files back after they were wiped or damaged. A node that accepted its damaged
/// files keeps them, because it has taken part in something since.
fn give_back(cluster: &mut Cluster, kind: Kind, region: usize) -> anyhow::Result<()> {
    let refused = cluster.has_ended(region, Process::Node)?;
    cluster.kill(region, Victim::Node)?;
    if refused || kind == Kind::WipeNode {
        cluster.give_store_back(region)?;
    } else {
        cluster.keep_store(region)?;
    }
    cluster.revive(region, Victim::Node)
}
