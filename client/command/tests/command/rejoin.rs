//! `regent rejoin`.

use super::cluster::{healthy, node_with};
use super::fake::Node;
use super::fixture::{PLAIN, regent, regent_at};
use regent_command::{Exit, Terminal};
use regent_proto::v1;

async fn node_that_counts(commits: u64, uncertainty: Option<&str>) -> Node {
    let node = node_with(healthy()).await;
    let divergence = v1::Divergence {
        group: "orders".into(),
        instance: "orders-us-west".into(),
        commits,
        bytes: 20 << 10,
        first_commit: Some("transaction 7 at noon".into()),
        last_commit: Some("transaction 9 at night".into()),
        uncertainty: uncertainty.map(Into::into),
    };
    node.inner.lock().unwrap().rejoin_plan = Some(v1::RejoinPlan { lost: true, instances: vec![divergence] });
    node
}

fn has_rejoined(node: &Node) -> bool {
    node.calls().contains(&"rejoin us-west".to_owned())
}

#[tokio::test]
async fn a_dry_run_names_the_commits_and_never_takes_unknown_for_none() {
    for (commits, uncertainty, expected) in [
        (
            3,
            None,
            "DISCARDS 3 COMMITS in 20 KiB of WAL, from transaction 7 at noon to transaction 9 at night",
        ),
        (3, Some("too slow"), "DISCARDS 3 OR MORE COMMITS"),
        (0, Some("its agent is down"), "MAY DISCARD COMMITS, which were not counted: its agent is down"),
        (0, None, "orders: orders-us-west discards no commits"),
    ] {
        let node = node_that_counts(commits, uncertainty).await;
        let ran = regent(&node, &["rejoin", "us-west", "--dry-run", "-o", "json"]).await;
        ran.expect_message(Exit::Ok, expected);
        assert_eq!(ran.json()["instances"][0]["commits"], commits);
        assert!(!has_rejoined(&node));
    }
}

#[tokio::test]
async fn only_a_terminal_is_asked() {
    for (interactive, flag, answer, exit) in [
        (true, None, "", Exit::Refused),
        (true, None, "y\n", Exit::Ok),
        (true, Some("--yes"), "", Exit::Ok),
        (false, None, "", Exit::Ok),
    ] {
        let node = node_that_counts(3, None).await;
        let args: Vec<&str> = ["rejoin", "us-west", "--wait", "5s"].into_iter().chain(flag).collect();
        let ran = regent_at(&node.endpoint(), &args, Terminal { interactive, ..PLAIN }, answer).await;
        ran.expect_message(exit, "DISCARDS 3 COMMITS");
        assert_eq!(has_rejoined(&node), exit == Exit::Ok);
    }
}

#[tokio::test]
async fn nodes_that_cannot_count_still_take_the_region_back() {
    let node = node_with(healthy()).await;
    regent(&node, &["rejoin", "us-west", "--wait", "5s"])
        .await
        .expect_message(Exit::Ok, "MAY DISCARD COMMITS");
    assert!(has_rejoined(&node));
}

#[tokio::test]
async fn voters_that_do_not_return_leave_the_outcome_open() {
    let node = node_that_counts(0, None).await;
    node.inner.lock().unwrap().voter_steps = u32::MAX;
    regent(&node, &["rejoin", "us-west", "--wait", "100ms"])
        .await
        .expect_message(Exit::Open, "have not moved");
}
