//! The released version is upgraded to this one while clients write. `docs/upgrade.md` has the steps:
//! region by region, the primary's last. Until the last step both versions are in the cluster, and have to
//! work together.
//!
//! `deploy/test upgrade` builds the released programs, and names them to this test. Without them, the test
//! reports that it is skipped. [`samples`] and [`wire`] need only what each release has left in `chaos/releases`.

#![allow(clippy::unwrap_used, reason = "a test ends where it cannot go on")]

#[path = "upgrade/raft.rs"]
mod raft;
#[path = "upgrade/samples.rs"]
mod samples;
#[path = "upgrade/stage.rs"]
mod stage;
#[path = "upgrade/wire.rs"]
mod wire;

use anyhow::ensure;
use regent_chaos::cluster::run_dir::Programs;
use regent_test_support::skip;
use stage::{HOME, Stage};

/// The directory of the released programs, in a build directory of their own.
const RELEASED: &str = "REGENT_TEST_RELEASED";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_released_version_is_upgraded_region_by_region() {
    let Some(programs) = std::env::var_os(RELEASED) else {
        return skip(&format!("{RELEASED} is not set; `deploy/test upgrade` runs this test"));
    };
    let released = Programs::of_build(programs.into()).unwrap();
    let mut stage = Stage::build(released).await.unwrap();
    let upgraded = upgrade_all(&mut stage).await;
    stage.cluster.keeping_logs(upgraded).unwrap();
}

async fn upgrade_all(stage: &mut Stage) -> anyhow::Result<()> {
    stage.lose_wal().await?;
    let lost = stage.lost_wal().await?;
    let writing = stage.start_writing().await?;
    // `single` is the only region with its version then. So whatever replaces its primary has the other one.
    for (region, single, other) in [(2, 2, HOME), (1, HOME, 1)] {
        stage.upgrade(region).await?;
        for to in [single, other, single] {
            stage.lead(to).await?;
        }
        stage.lose_primary(single).await?;
        stage.lead(HOME).await?;
    }
    stage.upgrade(HOME).await?;
    stage.lead(HOME).await?;
    stage.judge(writing).await?;
    let kept = stage.lost_wal().await?;
    ensure!(kept == lost, "the released version kept {lost}, and now the history says {kept}");
    Ok(())
}
