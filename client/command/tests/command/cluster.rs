//! The cluster that the fake node describes, healthy and not.

use super::fake::{Inner, Node, assignment};
use regent_proto::v1;

const MIB: u64 = 1 << 20;

fn instance(name: &str, role: v1::Role, lag: u64, place: u32) -> v1::InstanceStatus {
    let at = 0x1_6B37_4D84 - lag;
    v1::InstanceStatus {
        name: format!("orders-{name}"),
        region: name.into(),
        address: format!("10.0.1.{}:5432", name.len()),
        role: role.into(),
        streaming: role == v1::Role::Standby,
        position: Some(v1::Position { timeline: 3, received: at, flushed: at, replayed: at }),
        lag_bytes: Some(lag),
        heard_ms_ago: Some(20),
        fences: vec!["gate".into(), "agent".into()],
        place,
        ..Default::default()
    }
}

fn group() -> v1::Group {
    let names = ["us-east", "us-west", "eu-west"];
    let instance = |name: &str| v1::Instance {
        name: format!("orders-{name}"),
        region: name.into(),
        address: "10.0.1.7:5432".into(),
        ..Default::default()
    };
    let terms = v1::Terms {
        ttl_us: 250_000,
        suspicion_us: 400_000,
        mode: "async".into(),
        max_promotion_lag: 16 * MIB,
        ..Default::default()
    };
    v1::Group {
        name: "orders".into(),
        revision: 42,
        epoch: 7,
        primary: Some("orders-us-east".into()),
        since: 7,
        succession: vec!["orders-us-west".into()],
        electorate: vec![1, 2, 3],
        terms: Some(terms),
        instances: names.map(instance).into(),
        system_id: Some(7_301_234_567_890_123_456),
        ..Default::default()
    }
}

/// A healthy cluster, but for one standby that lags.
pub fn healthy() -> v1::Status {
    let node = |id: u64, region: &str, state: &str| v1::NodeStatus {
        id,
        region: region.into(),
        address: format!("10.0.{id}.5:7400"),
        state: state.into(),
        heard_ms_ago: Some(id * 10),
        ..Default::default()
    };
    let lagging = v1::InstanceStatus {
        why_not: "lags 20 MiB, more than 16 MiB".into(),
        ..instance("eu-west", v1::Role::Standby, 20 * MIB, 0)
    };
    let orders = v1::GroupStatus {
        group: Some(group()),
        epoch: 7,
        primary: "orders-us-east".into(),
        promised_by: vec![1, 2, 3],
        leased: true,
        instances: vec![
            instance("us-east", v1::Role::Primary, 0, 0),
            instance("us-west", v1::Role::Standby, 0, 1),
            lagging,
        ],
        forecast: Some(v1::Forecast {
            heir: "orders-us-west".into(),
            outage_ms: 520,
            lost_bytes: 0,
            waits: false,
            words: String::new(),
        }),
        ..Default::default()
    };
    v1::Status {
        cluster: "prod".into(),
        node: 1,
        leader: Some(2),
        term: 4,
        nodes: vec![
            node(1, "us-east", "follower"),
            node(2, "us-west", "leader"),
            node(3, "eu-west", "follower"),
        ],
        groups: vec![orders],
        ..Default::default()
    }
}

/// A region is lost, no standby could take over, and an agent reports a trouble.
pub fn troubled() -> v1::Status {
    let mut status = healthy();
    status.leader = None;
    status.nodes[1] =
        v1::NodeStatus { state: "unreachable".into(), heard_ms_ago: None, ..status.nodes[1].clone() };
    let orders = &mut status.groups[0];
    orders.leased = false;
    orders.promised_by = vec![1];
    orders.epoch = 8;
    let words = "no standby could take over; the troubles and the instances say why".into();
    orders.forecast = Some(v1::Forecast { words, ..Default::default() });
    let ill = "pg_rewind failed:\n\u{1b}[31mno space left\u{1b}[0m".to_owned();
    orders.troubles =
        vec!["orders-us-east holds no lease since 3 s: writes wait".into(), format!("orders-eu-west: {ill}")];
    orders.switching = Some(v1::Switching {
        from: "orders-us-east".into(),
        to: "orders-us-west".into(),
        step: v1::Step::CalledOff.into(),
        why: format!("orders-us-east stepped down: PostgreSQL died ({ill})"),
        began_ms_ago: 4_000,
        over: true,
        ..Default::default()
    });
    orders.instances[1].heard_ms_ago = None;
    orders.instances[1].position = None;
    orders.instances[1].lag_bytes = None;
    orders.instances[2].streaming = false;
    (orders.instances[2].trouble, orders.instances[2].why_not) = (ill.clone(), ill);
    status
}

pub async fn node_with(status: v1::Status) -> Node {
    let changes = vec![
        v1::Change {
            revision: 3,
            epoch: 1,
            primary: "orders-us-west".into(),
            since: 1,
            reason: v1::Reason::First.into(),
            at_unix_ms: 1_795_600_000_123,
            ..Default::default()
        },
        v1::Change {
            revision: 42,
            epoch: 7,
            primary: "orders-us-east".into(),
            since: 7,
            reason: v1::Reason::Silent.into(),
            voters: vec![1, 3],
            forced: false,
            intervention: None,
            positions: [("orders-us-east".to_owned(), v1::Position { timeline: 3, ..Default::default() })]
                .into(),
            at_unix_ms: 1_795_600_420_007,
            tails: vec![v1::Tail {
                instance: "orders-us-west".into(),
                epoch: 7,
                timeline: 2,
                from: 0x300_0148,
                to: 0x300_5290,
                commits: 33,
                kept: "/var/lib/regent/orders/lost/epoch-7-timeline-2-from-0-3000148".into(),
                found_unix_ms: 1_795_600_480_250,
            }],
        },
    ];
    let primary = assignment(7, "orders-us-east");
    Node::start(Inner { status, primary, changes, groups: vec![group()], ..Inner::default() }).await
}

/// The progress of a switchover of `orders-us-east`, or of its restart.
pub fn switching(to: &str, step: v1::Step, held_ms: Option<u64>, over: bool) -> v1::Switching {
    let (from, to, step) = ("orders-us-east".into(), to.into(), step.into());
    v1::Switching { from, to, step, held_ms, over, ..Default::default() }
}
