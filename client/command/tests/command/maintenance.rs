//! Removed and stopped instances, and paused groups.

use super::cluster::{healthy, node_with};
use super::fake::Script;
use super::fixture::{PLAIN, regent, regent_at};
use regent_command::{Exit, Terminal};
use regent_core::ids::NodeId;
use regent_core::log::level::Outdated;
use regent_proto::convert::outdated;

#[tokio::test]
async fn instances_are_removed_and_allowed_again() {
    let node = node_with(healthy()).await;
    let remove = ["instance", "remove", "orders", "orders-eu-west"];
    let ran = regent(&node, &remove).await;
    ran.expect(Exit::Ok, "orders-eu-west is removed from orders\n");
    let value = regent(&node, &[&remove[..], &["-o", "json"]].concat()).await.json();
    assert_eq!(value["removed_instances"], serde_json::json!(["orders-eu-west"]));
    assert_eq!(value["instance_names"], serde_json::json!(["orders-us-east", "orders-us-west"]));
    let ran = regent(&node, &["instance", "allow", "orders", "orders-eu-west"]).await;
    ran.expect(Exit::Ok, "orders-eu-west may join orders\n");
    let mark = |removed| format!("removed orders-eu-west: {removed}");
    assert_eq!(node.calls(), [mark(true), mark(true), mark(false)]);

    let behind = Outdated { nodes: vec![NodeId(3)], instances: Vec::new() };
    node.inner.lock().unwrap().script.push_back(Script::Say(outdated(&behind)));
    let ran = regent(&node, &remove).await;
    ran.expect(Exit::Refused, "");
    assert!(ran.err.contains("first upgrade regentd of node 3"), "{}", ran.err);
}

#[tokio::test]
async fn a_pause_is_shown_by_every_command_until_it_ends() {
    let node = node_with(healthy()).await;
    let ran = regent(&node, &["pause", "orders", "--for", "2h"]).await;
    let said = "paused since 2026-11-25T09:46:40.000Z until 2026-11-25T11:46:40.000Z: nothing is promoted, \
                restarted or rewound; `regent resume orders` ends this";
    assert_eq!((ran.exit, ran.out), (Exit::Ok, format!("group orders is {said}\n")), "{}", ran.err);
    assert!(ran.err.contains("they stop 250 ms after it dies, or 10 s after it is stopped"), "{}", ran.err);

    let interactive = Terminal { interactive: true, ..PLAIN };
    let list = regent_at(&node.endpoint(), &["group", "list"], interactive, "").await;
    assert_eq!(list.err, format!("regent: group orders is {said}\n"));
    let value = regent(&node, &["group", "list", "-o", "json"]).await.json();
    let times =
        serde_json::json!({"since_unix_ms": 1_795_600_000_000_u64, "until_unix_ms": 1_795_607_200_000_u64});
    assert_eq!(value[0]["paused"], times);

    let mut status = healthy();
    status.groups[0].group = Some(node.inner.lock().unwrap().groups[0].clone());
    node.inner.lock().unwrap().status = status;
    let ran = regent(&node, &["status"]).await;
    assert_eq!(ran.exit, Exit::Unwell, "a pause that was forgotten has to be noticed");
    assert!(ran.out.starts_with(&format!("!! orders: {said}\n")), "{}", ran.out);

    let ran = regent(&node, &["resume", "orders"]).await;
    ran.expect(Exit::Ok, "group orders is not paused\n");
    let list = regent_at(&node.endpoint(), &["group", "list"], interactive, "").await;
    assert_eq!(list.err, "");
    let paused: Vec<_> = node.calls().into_iter().filter(|call| call.starts_with("paused")).collect();
    assert_eq!(paused, ["paused true, for Some(7200000)", "paused false, for None"]);
    for wrong in ["0s", "31d", "soon"] {
        let ran = regent(&node, &["pause", "orders", "--for", wrong]).await;
        assert_eq!(ran.exit, Exit::Usage, "{wrong}: {}", ran.err);
    }
}

#[tokio::test]
async fn an_instance_is_stopped_until_it_is_started_again() {
    let node = node_with(healthy()).await;
    let ran = regent(&node, &["instance", "stop", "orders", "orders-eu-west"]).await;
    let said =
        "orders-eu-west is stopped, and stays so until `regent instance start orders orders-eu-west`\n";
    ran.expect(Exit::Ok, said);
    let value = regent(&node, &["group", "list", "-o", "json"]).await.json();
    assert_eq!(value[0]["stopped_instances"], serde_json::json!(["orders-eu-west"]));
    let ran = regent(&node, &["instance", "start", "orders", "orders-eu-west"]).await;
    let said = "orders-eu-west runs and receives from the primary\n";
    ran.expect(Exit::Ok, said);

    // The agent of an instance that the nodes do not hear cannot stop it now.
    let ran = regent(&node, &["instance", "stop", "orders", "orders-north", "--wait", "1ms"]).await;
    ran.expect(Exit::Open, "");
    assert!(ran.err.contains("orders-north has not stopped after 1 ms"), "{}", ran.err);
}
