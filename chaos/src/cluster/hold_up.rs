//! A report on the heir that holds up its replay when the primary is lost.

use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::Context;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::Cluster;
use super::superuser::{as_superuser, psql};
use super::topology::REGIONS;
use crate::wait::Wait;

/// PostgreSQL itself ends the report 30 s after it began to hold up the replay.
const WAIT: Wait = Wait::up_to(Duration::from_secs(15)).every_ms(20);
const REPORT: &str =
    "begin isolation level repeatable read; select count(*) from reported; select pg_sleep(60)";
const HELD_UP: &str = "select count(*) from pg_stat_activity where backend_type = 'startup' and wait_event like 'RecoveryConflict%'";

/// Dropping it ends the client of the report.
pub struct Report(Child);

impl Drop for Report {
    fn drop(&mut self) {
        // `timeout` passes this on to psql.
        let _ = kill(Pid::from_raw(self.0.id() as i32), Signal::SIGTERM);
        let _ = self.0.wait();
    }
}

/// Starts the report, and removes rows that it reads. Returns when the replay waits for it. The rows stay as long as a
/// session on the primary has an older snapshot.
pub async fn begin(cluster: &Cluster, primary: usize, heir: usize) -> anyhow::Result<Report> {
    const MAKE: &str = "create table if not exists reported (x int); insert into reported values (1)";
    as_superuser(cluster, primary, MAKE)?;
    let made = as_superuser(cluster, primary, "select pg_current_wal_lsn()")?;
    until(cluster, heir, &format!("select count(*) where pg_last_wal_replay_lsn() >= '{made}'")).await?;
    let mut client = psql(cluster, heir, REPORT);
    let child = client.stdout(Stdio::null()).stderr(Stdio::null()).spawn().context("cannot run psql")?;
    let report = Report(child);
    until(cluster, heir, "select count(*) from pg_stat_activity where wait_event = 'PgSleep'").await?;
    as_superuser(cluster, primary, "delete from reported")?;
    let is_held_up = async || {
        if as_superuser(cluster, heir, HELD_UP)? != "0" {
            return Ok(true);
        }
        // Commits that were under way at the end of the deletion keep the rows. Then only a later attempt removes them.
        as_superuser(cluster, primary, "vacuum reported").map(|_| false)
    };
    WAIT.until_true(&format!("{}: the report holds up the replay", REGIONS[heir]), is_held_up).await?;
    Ok(report)
}

async fn until(cluster: &Cluster, heir: usize, counts: &str) -> anyhow::Result<()> {
    let what = format!("{}: {counts}", REGIONS[heir]);
    WAIT.until_true(&what, async || Ok(as_superuser(cluster, heir, counts)? != "0")).await
}
