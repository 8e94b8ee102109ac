//! A disk that stalls for some seconds while clients commit costs no failover.

use std::time::Duration;

use anyhow::ensure;
use regent_chaos::cluster::superuser::as_superuser;

use super::stage::{HOME, play};

const STALL: Duration = Duration::from_secs(3);
/// Whether a commit has been waiting for longer than a flush takes on a busy machine.
const WAITS: &str = "SELECT count(*) > 0 FROM pg_stat_activity
  WHERE wait_event ILIKE 'WALSync' AND clock_timestamp() > query_start + interval '500 ms'";

#[test]
fn one_flush_of_three_seconds_replaces_no_primary() {
    play(async |stage| {
        let before = stage.whole().await?;
        let writing = stage.start_writing().await?;
        stage.cluster.slow_disk(HOME, STALL)?;
        let waits = || as_superuser(&stage.cluster, HOME, WAITS).ok().filter(|answer| answer == "t");
        stage.seen("a flush stalls", waits).await?;
        // The flush that has begun still takes its time.
        stage.cluster.slow_disk(HOME, Duration::ZERO)?;
        stage.judge(writing, "clients write after the stall").await?;
        let after = stage.whole().await?;
        ensure!((before.epoch, before.primary) == (after.epoch, after.primary), "{before:?}, then {after:?}");
        Ok(())
    });
}
