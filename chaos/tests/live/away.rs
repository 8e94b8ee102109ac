//! An instance returns after many epochs without it.

use anyhow::ensure;
use regent_chaos::cluster::Process;
use regent_chaos::cluster::topology::{GROUP, instance};
use regent_test_support::skip;

use super::stage::{HOME, are_distant, play};

/// The farthest region.
const AWAY: usize = 2;
/// At 140 ms, fetching this many histories one by one takes longer than an agent waits for a standby that
/// receives nothing.
const EPOCHS: u64 = 28;

#[test]
fn an_instance_that_was_away_for_many_epochs_follows_again() {
    if !are_distant() {
        return skip("over short distances it proves nothing; `deploy/test distant` runs it");
    }
    play(async |stage| {
        let before = stage.whole().await?;
        stage.cluster.kill_process(AWAY, Process::Agent)?;
        stage.cluster.kill_postgres(AWAY)?;
        for epoch in 1..=EPOCHS {
            let to = instance(if epoch % 2 == 1 { 1 } else { HOME });
            let moved = || {
                let said = stage.regent(&["switchover", GROUP, "--to", &to, "--yes"]).ok()?;
                said.status.success().then_some(())
            };
            stage.seen("the primary moves", moved).await?;
        }
        stage.cluster.start_processes(AWAY)?;
        let after = stage.whole().await?;
        ensure!(after.epoch == before.epoch + EPOCHS, "{before:?}, then {after:?}");
        Ok(())
    });
}
