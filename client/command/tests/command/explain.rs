//! `regent explain`.

use super::fake::{Inner, Node};
use super::fixture::{PLAIN, golden, regent, regent_at};
use regent_command::Exit;
use regent_proto::v1;

/// A primary that hung, as node 1 has heard it. The log does not have the change yet.
fn hung() -> v1::Explanation {
    let ballot = |witness, heard_after_us| v1::Ballot {
        witness,
        epoch: 8,
        named: "west".into(),
        reason: v1::Reason::PostgresHung.into(),
        heard_after_us,
        silence: None,
    };
    let heir =
        v1::Candidate { instance: "west".into(), place: Some(1), lag_bytes: Some(0), ..Default::default() };
    let full = v1::Candidate {
        instance: "north".into(),
        condition: v1::candidate::Condition::Troubled.into(),
        trouble: "disk_full".into(),
        ..Default::default()
    };
    let kind = v1::symptom::Kind::CommitsHang.into();
    v1::Explanation {
        epoch: 8,
        from: "east".into(),
        to: Some("west".into()),
        reason: v1::Reason::PostgresHung.into(),
        at_unix_ms: 1_795_600_000_123,
        symptom: Some(v1::Symptom { kind, lasted_us: 2_600_000, limit_us: 2_000_000 }),
        ballots: vec![ballot(1, 1_000), ballot(2, 61_000)],
        candidates: vec![heir, full],
        voted_us: Some(1_000),
        decided_us: Some(61_000),
        promoted_us: Some(140_000),
        writable_us: Some(190_000),
        recorded_us: None,
    }
}

#[tokio::test]
async fn a_change_is_explained_by_the_node_that_knows_most() {
    let status = v1::Status { node: 1, ..Default::default() };
    let witness = Node::start(Inner { explanations: vec![hung()], status, ..Inner::default() }).await;
    let cut_off = Node::start(Inner::default()).await;
    let lost = Node::start(Inner::default()).await.endpoint();
    let endpoints = [lost, cut_off.endpoint(), witness.endpoint()].join(",");
    for (format, file) in [("table", "explain.txt"), ("json", "explain.json")] {
        let ran = regent_at(&endpoints, &["explain", "orders", "-o", format], PLAIN, "").await;
        assert_eq!((ran.exit, ran.err.as_str()), (Exit::Ok, ""));
        golden(file, &ran.out);
    }
    for (node, args, expected) in [
        (&witness, &["explain", "orders", "7"][..], "The last change is epoch 8."),
        (&cut_off, &["explain", "orders"], "has not changed yet"),
    ] {
        let ran = regent(node, args).await;
        assert!(ran.exit == Exit::NotFound && ran.err.contains(expected), "{}", ran.err);
    }
}
