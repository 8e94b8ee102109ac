//! The CPU time of a site's processes by role, and the WAL of its primaries.

use super::site::Site;
use crate::cluster::processes;
use nix::time::clock_getcpuclockid;
use nix::unistd::Pid;
use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};
use tokio_postgres::Client;

const ROLES: &str = "select pid, case
    when application_name = 'meter' and backend_type = 'client backend' then 'probe'
    when usename = 'app' then 'client'
    when backend_type = 'walsender' then case when datname is null then 'group' else 'walsender' end
    when query ~ 'keep_sending' then 'seal'
    when query ~ 'keep_applying' or backend_type ~ 'pglogical apply' then 'apply'
    when backend_type = 'autovacuum worker' then 'short-lived'
    when backend_type ~ 'logical replication.*worker' then 'store'
    when backend_type = 'client backend' then case when datname = current_database() then 'upkeep' else 'group' end
    else 'background' end from pg_stat_activity";
/// Nodes, agents with their health checks, postmasters and standbys.
const GROUP: &str = "group";
/// Autovacuum, and processes that have ended.
const SHORT_LIVED: &str = "short-lived";
/// This process, with its links.
const HARNESS: &str = "harness";
const PGBENCH: &str = "pgbench";
const MEASURING: [&str; 3] = [HARNESS, PGBENCH, "probe"];
/// The unit of times in /proc.
const TICKS_PER_SECOND: f64 = 100.0;

pub struct Snapshot {
    processes: BTreeMap<i32, Process>,
    wal_bytes: f64,
    at: Instant,
}

struct Process {
    role: String,
    seconds: f64,
    seconds_of_ended_children: f64,
}

/// Between two snapshots, in all regions together.
pub struct Usage {
    pub cpu_seconds: BTreeMap<String, f64>,
    pub wal_bytes: f64,
    pub seconds: f64,
}

impl Snapshot {
    pub async fn take(site: &Site, meters: &[Client], pgbenches: &[u32]) -> anyhow::Result<Snapshot> {
        let mut roles: BTreeMap<i32, String> =
            processes::under(&site.dir)?.into_iter().map(|pid| (pid, GROUP.to_owned())).collect();
        roles.insert(Pid::this().as_raw(), HARNESS.to_owned());
        roles.extend(pgbenches.iter().map(|pid| (*pid as i32, PGBENCH.to_owned())));
        let mut wal_bytes = 0.0;
        for meter in meters {
            for row in meter.query_typed(ROLES, &[]).await? {
                roles.insert(row.get(0), row.get(1));
            }
            let position =
                meter.query_one("select (pg_current_wal_insert_lsn() - '0/0')::float8", &[]).await?;
            wal_bytes += position.get::<_, f64>(0);
        }
        let processes =
            roles.into_iter().filter_map(|(pid, role)| Some((pid, Process::read(pid, role)?))).collect();
        Ok(Snapshot { processes, wal_bytes, at: Instant::now() })
    }

    pub fn since(self, mut earlier: Snapshot) -> Usage {
        let mut cpu_seconds = BTreeMap::<String, f64>::new();
        let mut ended = 0.0;
        for (pid, mut process) in self.processes {
            if let Some(before) = earlier.processes.remove(&pid) {
                process.seconds -= before.seconds;
                process.seconds_of_ended_children -= before.seconds_of_ended_children;
            }
            *cpu_seconds.entry(process.role).or_default() += process.seconds;
            ended += process.seconds_of_ended_children;
        }
        // A parent is charged with the whole life of a child, also with the part before the first snapshot.
        ended -=
            earlier.processes.values().map(|gone| gone.seconds + gone.seconds_of_ended_children).sum::<f64>();
        *cpu_seconds.entry(SHORT_LIVED.to_owned()).or_default() += f64::max(ended, 0.0);
        Usage {
            cpu_seconds,
            wal_bytes: self.wal_bytes - earlier.wal_bytes,
            seconds: (self.at - earlier.at).as_secs_f64(),
        }
    }
}

impl Process {
    /// `None` if it has ended.
    fn read(pid: i32, role: String) -> Option<Process> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        // cutime and cstime of proc_pid_stat(5).
        let fields = stat.rsplit(") ").next()?.split(' ').skip(13).take(2);
        let ticks: f64 = fields.filter_map(|field| field.parse::<f64>().ok()).sum();
        Some(Process {
            role,
            seconds: seconds_of(pid).ok()?,
            seconds_of_ended_children: ticks / TICKS_PER_SECOND,
        })
    }
}

impl Usage {
    /// The CPU time of all processes of the system.
    pub fn total(&self) -> f64 {
        self.cpu_seconds.values().sum::<f64>() - self.of(&MEASURING)
    }

    /// The same without nodes, agents, standbys and autovacuum.
    pub fn replication(&self) -> f64 {
        self.total() - self.of(&[GROUP, SHORT_LIVED])
    }

    fn of(&self, roles: &[&str]) -> f64 {
        roles.iter().filter_map(|role| self.cpu_seconds.get(*role)).sum()
    }
}

pub fn seconds_of(pid: i32) -> anyhow::Result<f64> {
    Ok(Duration::from(clock_getcpuclockid(Pid::from_raw(pid))?.now()?).as_secs_f64())
}
