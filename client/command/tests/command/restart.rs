//! `regent restart`.

use super::cluster::{healthy, node_with, switching};
use super::fake::Node;
use super::fixture::{PLAIN, regent, regent_at};
use regent_command::{Exit, Terminal};
use regent_proto::v1;

#[tokio::test]
async fn a_restart_says_what_it_will_do_and_asks() {
    let node = node_with(healthy()).await;
    let (primary, standby) = ("orders-us-east", "orders-us-west");
    let refused = regent(&node, &["restart", primary]).await;
    refused.expect_message(Exit::Usage, "--yes");
    let interactive = Terminal { interactive: true, ..PLAIN };
    let no = regent_at(&node.endpoint(), &["restart", primary], interactive, "n\n").await;
    assert_eq!(no.exit, Exit::Refused);
    let words = "orders: orders-us-east stays primary and is restarted in place. Commits wait for about 420 \
                 ms meanwhile. It is needed for shared_buffers.\n";
    assert!(no.err.starts_with(words), "{}", no.err);
    let dry = regent(&node, &["restart", standby, "--dry-run"]).await;
    dry.expect(Exit::Ok, "nothing was changed\n");
    assert!(dry.err.ends_with("restarts as a standby; no commit waits.\n"), "{}", dry.err);
    let none = regent(&node, &["restart", standby, "--pending", "--yes"]).await;
    let words = "no parameter of orders-us-west waits for a restart: nothing to do\n";
    none.expect(Exit::Ok, words);
    let unknown = regent(&node, &["restart", "orders-us-north", "--yes"]).await;
    unknown.expect_message(Exit::NotFound, "known are orders-eu-west, orders-us-east");
    let asked = |node: &Node| -> Vec<String> {
        node.calls().into_iter().filter(|call| call.starts_with("restart")).collect()
    };
    assert_eq!(asked(&node), [""; 0]);

    let yes = regent(&node, &["restart", standby, "--group", "orders", "--yes"]).await;
    yes.expect(Exit::Ok, "orders-us-west is restarted\n");
    let pending = regent(&node, &["restart", primary, "--pending", "--wait", "1s", "--yes"]).await;
    pending.expect(Exit::Ok, "orders-us-east is restarted\n");
    let calls = ["restart orders-us-west, wait Some(5000)", "restart orders-us-east, wait Some(1000)"];
    assert_eq!(asked(&node), calls);
    assert_eq!(
        node.inner.lock().unwrap().announced,
        [v1::RestartHow::AsStandby, v1::RestartHow::InPlace].map(Some)
    );
}

#[tokio::test]
async fn a_restart_that_moves_the_primary_has_the_remarks_of_that_switchover() {
    let node = node_with(healthy()).await;
    node.inner.lock().unwrap().restarts_slowly = true;
    let ran = regent(&node, &["restart", "orders-us-east", "--dry-run"]).await;
    assert!(ran.err.ends_with("\n  Unlogged tables are emptied.\n"), "{}", ran.err);
    for flag in ["--dry-run", "--yes"] {
        let ran = regent(&node, &["restart", "orders-us-east", flag, "-o", "json"]).await;
        assert_eq!(ran.json()["remarks"], serde_json::json!(["Unlogged tables are emptied"]), "{flag}");
    }
}

/// The command shows the steps that the nodes report, and finally how long commits waited.
#[tokio::test]
async fn a_restart_shows_its_steps_and_the_pause() {
    let step = |step, held_ms, over| switching("orders-us-east", step, held_ms, over);
    let steps = [
        step(v1::Step::Checkpoint, None, false),
        step(v1::Step::Held, Some(10), false),
        step(v1::Step::Starting, Some(100), false),
        // A look that overtakes the answer sees the last one. That adds no line, because its step is known.
        step(v1::Step::Restarted, Some(300), false),
        step(v1::Step::Restarted, Some(312), true),
    ];
    let said = async |format: &str| {
        let node = node_with(healthy()).await;
        node.inner.lock().unwrap().steps = steps.clone().into();
        regent(&node, &["restart", "orders-us-east", "--yes", "-o", format]).await
    };
    let ran = said("table").await;
    assert_eq!(ran.exit, Exit::Ok, "{}", ran.err);
    let lines: Vec<&str> = ran.err.lines().filter_map(|line| Some(line.split_once(" ms  ")?.1)).collect();
    assert_eq!(
        lines,
        [
            "orders-us-east makes a checkpoint; commits pass",
            "commits wait; its failover candidate receives the last WAL",
            "commits wait; orders-us-east starts",
            "orders-us-east is restarted",
        ]
    );
    assert_eq!(ran.out, "orders-us-east is restarted; commits waited for about 312 ms\n");
    let value = said("json").await.json();
    assert_eq!((&value["how"], &value["commits_waited_ms"]), (&"in_place".into(), &312.into()));
    assert_eq!(value["pending"], serde_json::json!(["shared_buffers"]));
}
