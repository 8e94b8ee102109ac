//! Agents and nodes of earlier and later releases understand each other's troubles and problems.

use regent_core::fitness::Trouble;
use regent_core::message::Report;
use regent_core::status::{Degree, NO_LEADER, ProblemKind};
use regent_proto::api::Status;
use regent_proto::v1;

fn report(troubles: &[(&str, &str)], text: &str) -> v1::Report {
    let wire = |(kind, detail): &(&str, &str)| v1::Trouble {
        kind: (*kind).to_owned(),
        detail: (*detail).to_owned(),
    };
    let troubles: Vec<v1::Trouble> = troubles.iter().map(wire).collect();
    v1::Report {
        group: "orders".into(),
        instance: "west".into(),
        seq: Some(v1::Seq { incarnation: 1, number: 1 }),
        position: Some(v1::Position::default()),
        warnings: troubles.clone(),
        troubles,
        trouble: text.into(),
        warning: text.into(),
        ..Default::default()
    }
}

/// What an agent sends as troubles and as their text, and what a node reads.
type Case<'a> = (&'a [(&'a str, &'a str)], &'a str, &'a [Trouble]);

#[test]
fn a_node_takes_the_troubles_of_every_release() {
    let full = Trouble::new(ProblemKind::DiskFull, "its disk is full");
    let table: [Case; 5] = [
        // A released agent.
        (&[], "", &[]),
        (&[], "its disk is full", &[Trouble::new(ProblemKind::Other, "its disk is full")]),
        // The present one.
        (&[("disk_full", "its disk is full")], "its disk is full", std::slice::from_ref(&full)),
        // A later one.
        (&[("of_tomorrow", "it sleeps")], "it sleeps", &[Trouble::new(ProblemKind::Other, "it sleeps")]),
        (&[("disk_full", "")], "", &[Trouble::new(ProblemKind::DiskFull, "")]),
    ];
    for (troubles, text, expected) in table {
        let read = Report::try_from(report(troubles, text)).unwrap();
        assert_eq!((&*read.troubles, &*read.warnings), (expected, expected), "{troubles:?}, {text:?}");
    }
}

#[test]
fn a_released_node_gets_the_text_of_all_troubles() {
    let both = [("probe_failed", "a write probe failed"), ("disk_full", "its disk is full")];
    let written = v1::Report::from(Report::try_from(report(&both, "")).unwrap());
    let expected = report(&both, "a write probe failed; its disk is full");
    assert_eq!((written.trouble, written.troubles), (expected.trouble, expected.troubles));
    assert_eq!((written.warning, written.warnings), (expected.warning, expected.warnings));
    let well = v1::Report::from(Report::try_from(report(&[], "")).unwrap());
    assert_eq!((well.trouble, well.warning), (String::new(), String::new()));
}

/// What a node of an earlier release says of a group with this state.
fn status(troubles: &[&str]) -> Status {
    let instance = |name: &str| v1::InstanceStatus {
        name: name.into(),
        region: "eu".into(),
        why_not: "it is slow".into(),
        trouble: if name == "west" { "it is slow".into() } else { String::new() },
        ..Default::default()
    };
    let terms =
        v1::Terms { ttl_us: 250_000, suspicion_us: 400_000, mode: "async".into(), ..Default::default() };
    let group =
        v1::Group { name: "orders".into(), electorate: vec![1], terms: Some(terms), ..Default::default() };
    let orders = v1::GroupStatus {
        group: Some(group),
        primary: "east".into(),
        leased: true,
        troubles: troubles.iter().map(ToString::to_string).collect(),
        instances: vec![instance("east"), instance("west")],
        ..Default::default()
    };
    let node = |id: u64, state: &str| v1::NodeStatus {
        id,
        region: "eu".into(),
        state: state.into(),
        ..Default::default()
    };
    let wire = v1::Status {
        cluster: "prod".into(),
        node: 1,
        nodes: vec![node(1, "leader"), node(2, "unreachable")],
        groups: vec![orders],
        ..Default::default()
    };
    wire.try_into().unwrap()
}

#[test]
fn the_texts_of_a_released_node_are_problems() {
    let read = status(&["west: it is slow", NO_LEADER, "no primary yet"]);
    let found: Vec<_> = read.groups[0].problems.iter().map(|one| (one.kind, one.with_group())).collect();
    let expected = [
        (ProblemKind::Other, "orders: west: it is slow".to_owned()),
        (ProblemKind::NoRaftLeader, format!("orders: {NO_LEADER}")),
        (ProblemKind::Other, "orders: no primary yet".to_owned()),
    ];
    assert_eq!(found, expected);
    let west = &read.groups[0].problems[0];
    assert_eq!(west.instance.as_ref().map(|name| name.as_str()), Some("west"));
    assert_eq!((west.degree, west.since_unix_ms), (Degree::Problem, None));
    let kept_out: Vec<bool> = read.groups[0].instances.iter().map(|one| one.is_kept_out_by_trouble).collect();
    assert_eq!(kept_out, [false, true]);
    let nodes: Vec<_> = read.problems.iter().map(|one| (one.kind, one.node.map(|id| id.0))).collect();
    assert_eq!(nodes, [(ProblemKind::NodeUnreachable, Some(2))]);
    assert!(status(&[]).groups[0].problems.is_empty());
}
