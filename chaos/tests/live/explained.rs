//! What `regent explain` says of real failures.

use anyhow::ensure;
use regent_chaos::cluster::topology::{GROUP, instance};
use serde_json::Value;

use super::stage::{HOME, play};

#[test]
fn a_lost_region_is_explained_while_it_is_gone() {
    play(async |stage| {
        let writing = stage.start_following().await?;
        let lost = stage.lose_home().await?;
        let explained = stage.seen("a whole explanation", || {
            let json = stage.regent_ends(0, &["explain", GROUP, "-o", "json"]).ok()?;
            let explained: Value = serde_json::from_str(&json).ok()?;
            let is_whole =
                explained["to"] == instance(lost.first.instance) && explained["phases"][3].is_object();
            is_whole.then_some(explained)
        });
        let explained = explained.await?;
        ensure!(explained["from"] == instance(HOME), "{explained}");
        let mut votes = explained["votes"].as_array().into_iter().flatten();
        ensure!(votes.any(|vote| vote["primary_silent_ms"].as_u64() >= Some(400)), "{explained}");
        let text = stage.regent_ends(0, &["explain", GROUP])?;
        ensure!(
            text.contains("had not heard from the agent")
                && text.contains("was the first failover candidate"),
            "{text}"
        );
        stage.cluster.restore_region(HOME)?;
        stage.judge(writing).await.map(drop)
    });
}
