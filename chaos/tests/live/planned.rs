//! `regent plan --from-cluster` against the forecast of `regent status`.

use anyhow::ensure;
use regent_chaos::cluster::topology::{GROUP, REGIONS};
use serde_json::Value;

use super::stage::{HOME, Stage, play};

/// The plan of the group if its own calculation agrees with the forecast in it. They differ while a standby has WAL to
/// replay, or lacks its connection to the heir.
fn agreeing(stage: &Stage) -> Option<Value> {
    let plan: Value =
        serde_json::from_slice(&stage.regent(&["plan", "--from-cluster", "-o", "json"]).ok()?.stdout).ok()?;
    let group = plan["designs"][0]["groups"].as_array()?.iter().find(|group| group["name"] == GROUP)?;
    let loss = &group["losses"][0];
    ((loss["gap_most_ms"].as_f64()? - loss["calculated_ms"].as_f64()?).abs() <= 1.0).then(|| group.clone())
}

#[test]
fn the_plan_of_a_calm_cluster_agrees_with_its_status() {
    play(async |stage| {
        for (mode, spares) in [("sync 1", 1), ("async", 0)] {
            stage.change_mode(mode).await?;
            stage.until("only a standby without a place is spare", |view| view.spares == spares).await?;
            let group = stage.seen("a plan that agrees with the status", || agreeing(stage)).await?;
            ensure!(group["mode"] == mode && group["losses"][0]["lost"][0] == REGIONS[HOME], "{group}");
            ensure!(group["losses"][0]["gap_most_ms"].as_f64() > Some(495.0), "{group}");
        }
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(&file, stage.regent(&["plan", "--from-cluster", "--write"])?.stdout)?;
        let text = stage.regent_ends(0, &["plan", &file.path().display().to_string()])?;
        ensure!(text.contains(&format!("the primary is in {}", REGIONS[HOME])), "{text}");
        Ok(())
    });
}
