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

#[tokio::test]
async fn history_and_explain_cover_what_operators_have_ordered() {
    use v1::change::Intervention::{Forcing, Restore, Upgrade};
    let restore = v1::RestoredChange {
        directory: "/backup".into(),
        target_time: None,
        reached: Some("0/3000148".into()),
    };
    let forcing = v1::ForcedChange {
        operator: "admin.kim".into(),
        lost_regions: vec!["us-west".into()],
        may_split: true,
    };
    for (intervention, reason, kind, parts) in [
        (
            Some(Restore(restore)),
            "restore",
            Some("restore"),
            ["in /backup", "Kept: everything up to 0/3000148", "discarded all changes"],
        ),
        (
            Some(Upgrade(v1::UpgradedChange { major: 18, dropped: vec!["slot feed".into()] })),
            "upgrade to PostgreSQL 18",
            Some("upgrade"),
            ["east was upgraded", "PostgreSQL 18", "slot feed"],
        ),
        (
            Some(Forcing(forcing)),
            "forced failover by admin.kim",
            Some("forced"),
            ["admin.kim ran", "up: us-west", "Not complete"],
        ),
        (
            None,
            "restore or upgrade",
            None,
            ["was replaced on east", "restored a backup or", "If this was a restore"],
        ),
    ] {
        let steps = [
            (1, "west", v1::Reason::First),
            (2, "east", v1::Reason::Switchover),
            (3, "east", v1::Reason::First),
        ];
        let mut changes = steps.map(|(epoch, primary, reason)| v1::Change {
            revision: epoch,
            epoch,
            since: epoch,
            primary: primary.into(),
            reason: reason.into(),
            ..Default::default()
        });
        changes[2].forced = matches!(intervention, Some(Forcing(_)));
        changes[2].intervention = intervention;
        let status = v1::Status { node: 1, ..Default::default() };
        let node = Node::start(Inner { changes: changes.into(), status, ..Inner::default() }).await;
        let history = regent(&node, &["history", "orders"]).await.out;
        assert!(history.contains(reason) && history.matches("first primary").count() == 1, "{history}");
        let json = regent(&node, &["history", "orders", "-o", "json"]).await.json();
        assert_eq!(json[2]["intervention"]["kind"].as_str(), kind);
        let text = regent(&node, &["explain", "orders"]).await.out;
        assert!(parts.iter().all(|part| text.contains(part)) && !text.contains("cut off"), "{text}");
    }
}
