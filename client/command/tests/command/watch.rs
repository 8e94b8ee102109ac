//! `regent watch`.

use super::fake::{Inner, Node, event, until};
use super::fixture::{golden, regent};
use regent_command::Exit;
use std::time::Duration;
use tokio::time::timeout;
use tonic::Status;

async fn watched(format: &str) -> String {
    let node = Node::start(Inner { greeting: vec![event(5, "east", true)], ..Inner::default() }).await;
    let args = ["watch", "orders", "-o", format];
    let telling = async {
        until("the watch is open", || !node.inner.lock().unwrap().watchers.is_empty()).await;
        let mut changed = event(7, "west", false);
        changed.jumped = vec![6];
        node.tell(Ok(changed));
        node.tell(Err(Status::not_found("no group orders: there is none yet")));
    };
    let (ran, ()) = tokio::join!(timeout(Duration::from_secs(60), regent(&node, &args)), telling);
    let ran = ran.expect("the end of the watch within 60 s");
    assert_eq!(ran.exit, Exit::NotFound);
    assert_eq!(ran.err, "regent: no group orders: there is none yet\n");
    ran.out
}

#[tokio::test]
async fn a_watch_prints_each_change_as_it_comes() {
    let table = watched("table").await;
    let lines: Vec<_> = table.lines().map(|line| line.split_once("Z  ").unwrap().1).collect();
    assert_eq!(
        lines,
        [
            "orders epoch 5: east in region-of-east at east.example:5432",
            "orders epoch 7: west in region-of-west at west.example:5432 (primary silent; skipped epochs: 6)",
        ]
    );
    golden("watch.json", &watched("json").await);
    golden("watch.yaml", &watched("yaml").await);
}
