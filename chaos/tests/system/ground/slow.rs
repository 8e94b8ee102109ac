//! A primary with a slow disk serves its clients, and is not replaced.

use std::time::Duration;

use anyhow::ensure;
use regent_core::agent::PROBE_TIMEOUT;

use super::stage::{HOME, play};

#[test]
fn a_test_commit_that_takes_seconds_replaces_no_primary_while_no_client_waits() {
    play(async |stage| {
        let before = stage.whole().await?;
        stage.cluster.slow_disk(HOME, PROBE_TIMEOUT + PROBE_TIMEOUT / 4)?;
        // Nothing must happen for longer than two test commits take.
        tokio::time::sleep(PROBE_TIMEOUT * 3).await;
        stage.cluster.slow_disk(HOME, Duration::ZERO)?;
        let after = stage.whole().await?;
        ensure!((before.epoch, before.primary) == (after.epoch, after.primary), "{before:?}, then {after:?}");
        Ok(())
    });
}
