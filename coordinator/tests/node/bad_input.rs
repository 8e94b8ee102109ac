//! Malformed, misdirected and oversized messages: the sender gets an error, and nothing else happens.

use super::calls::list_services;
use super::support::{Cluster, PATIENCE, expect, led, open_after};
use regent_proto::v1;
use regent_proto::v1::agent_message::Message as Said;
use regent_proto::v1::{AgentMessage, CreateGroupRequest, Hello, NodeHello, NodeMessage, Report};
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status};
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

fn hello(cluster: &str, to: u64) -> AgentMessage {
    let (group, instance, region) = ("g".into(), "a".into(), "r1".into());
    let (cluster, address) = (cluster.into(), "a:5432".into());
    let hello = Hello { cluster, to, group, instance, region, address, tags: None, life: None };
    AgentMessage { message: Some(Said::Hello(hello)) }
}

fn node_hello(cluster: &str, from: u64, to: u64) -> NodeMessage {
    let hello = NodeHello { cluster: cluster.into(), from, to, ..Default::default() };
    NodeMessage { message: Some(v1::node_message::Message::Hello(hello)) }
}

/// The status that ends an agent's stream.
async fn attend(cluster: &Cluster, messages: Vec<AgentMessage>) -> Status {
    let mut client = cluster.nodes[0].witness().max_encoding_message_size(64 << 20);
    let mut answers = client.attend(open_after(messages)).await.unwrap().into_inner();
    let end = async {
        loop {
            if let Err(status) = answers.message().await {
                return status;
            }
        }
    };
    tokio::time::timeout(PATIENCE, end).await.expect("the stream is refused")
}

async fn confer(cluster: &Cluster, messages: Vec<NodeMessage>) -> Status {
    let mut silence = cluster.nodes[0].witness_as(2).confer(open_after(messages)).await.unwrap().into_inner();
    let end = tokio::time::timeout(PATIENCE, silence.message()).await;
    end.expect("the stream is refused").unwrap_err()
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_messages_are_answered_and_disturb_no_other_caller() {
    let cluster = Cluster::start().await;
    cluster.create_group(3_000).await;
    let report = |instance: &str| Report {
        group: "g".into(),
        instance: instance.into(),
        seq: Some(v1::Seq { incarnation: 1, number: 1 }),
        position: Some(v1::Position::default()),
        ..Default::default()
    };
    let (mut incomplete, mut huge) = (report("a"), report("a"));
    incomplete.seq = None;
    huge.trouble = "x".repeat(2 << 20);
    let send = |report| AgentMessage { message: Some(Said::Report(Box::new(report))) };
    for (messages, code, part) in [
        (vec![hello("other", 1)], Code::FailedPrecondition, "expected \"test\", got \"other\""),
        // Otherwise an agent with two addresses of the same node would count one promise as two.
        (vec![hello("test", 2)], Code::FailedPrecondition, "this is node 1, the agent meant node 2"),
        (vec![send(report("a"))], Code::FailedPrecondition, "expected a hello for group g"),
        (vec![hello("test", 1), send(report("b"))], Code::InvalidArgument, "instance a"),
        (vec![AgentMessage { message: None }], Code::InvalidArgument, "message"),
        (vec![hello("test", 1), send(incomplete)], Code::InvalidArgument, "report.seq"),
        (vec![hello("test", 1), send(huge)], Code::OutOfRange, ""),
    ] {
        expect(&attend(&cluster, messages).await, code, part);
    }

    let standing = v1::Standing { group: "g".into(), witness: 3, floor: 1, ..Default::default() };
    let standing = NodeMessage { message: Some(v1::node_message::Message::Standing(standing)) };
    for (messages, code, part) in [
        (vec![node_hello("other", 2, 1)], Code::FailedPrecondition, "\"other\""),
        (vec![node_hello("test", 2, 3)], Code::FailedPrecondition, "addressee"),
        (vec![node_hello("test", 9, 1)], Code::FailedPrecondition, "node 9"),
        (vec![node_hello("test", 2, 1), standing], Code::InvalidArgument, "node 3"),
    ] {
        expect(&confer(&cluster, messages).await, code, part);
    }

    let mut admin = cluster.nodes[0].admin();
    let create = |group: &str| CreateGroupRequest { group: group.into(), ..Default::default() };
    let again = led(|| async { admin.clone().create_group(create("g")).await }).await.unwrap_err();
    expect(&again, Code::AlreadyExists, "group g already exists");
    expect(&admin.create_group(create("Bad Name")).await.unwrap_err(), Code::InvalidArgument, "Bad Name");
    let silly = CreateGroupRequest { ttl_ms: Some(1), ..create("h") };
    expect(&admin.create_group(silly).await.unwrap_err(), Code::InvalidArgument, "between 50 and 60000 ms");
    let stranger = CreateGroupRequest { electorate: vec![1, 9], ..create("h") };
    let stranger = led(|| async { admin.clone().create_group(stranger.clone()).await }).await.unwrap_err();
    expect(&stranger, Code::NotFound, "no node 9");
    // Otherwise a node with a peer address in another cluster would change the group of the same name there.
    let mut astray = Request::new(create("h"));
    astray.metadata_mut().insert_bin("regent-passed-on-bin", MetadataValue::from_bytes(b"other"));
    expect(&admin.create_group(astray).await.unwrap_err(), Code::FailedPrecondition, "\"other\"");
    let mut large = cluster.nodes[0].admin().max_encoding_message_size(64 << 20);
    let oversized = create(&"x".repeat(1 << 20));
    expect(&large.create_group(oversized).await.unwrap_err(), Code::OutOfRange, "");
    // All nodes still run.
    cluster.leader().await;
    for node in &cluster.nodes {
        assert!(node.group().await.is_some());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_newer_stream_of_an_instance_takes_the_older_ones_place() {
    let cluster = Cluster::start().await;
    cluster.create_group(3_000).await;
    let first = attend(&cluster, vec![hello("test", 1)]);
    let newer = async {
        let mut client = cluster.nodes[0].witness();
        // The first stream may not be there yet. So this opens newer ones until the first is replaced.
        loop {
            let mut answers = client.attend(open_after(vec![hello("test", 1)])).await.unwrap().into_inner();
            match answers.message().await {
                Ok(known) => {
                    let known = known.unwrap().message;
                    assert!(matches!(known, Some(v1::witness_message::Message::Known(_))));
                }
                // This stream came before the first one, which then replaced it.
                Err(status) => expect(&status, Code::Aborted, "newer stream"),
            }
        }
    };
    let status = tokio::select! {
        status = first => status,
        () = newer => unreachable!("never ends"),
    };
    expect(&status, Code::Aborted, "newer stream");
}

#[tokio::test(flavor = "multi_thread")]
async fn health_and_reflection_are_served() {
    let cluster = Cluster::start().await;
    let channel = cluster.nodes[0].channel();
    let mut health = tonic_health::pb::health_client::HealthClient::new(channel.clone());
    for service in ["", "regent.v1.Witness", "regent.v1.Leadership", "regent.v1.Admin"] {
        let request = tonic_health::pb::HealthCheckRequest { service: service.into() };
        let answer = health.check(request).await.unwrap().into_inner();
        assert_eq!(answer.status(), tonic_health::pb::health_check_response::ServingStatus::Serving);
    }
    let answer = list_services(channel, String::new()).await.unwrap().unwrap().message_response.unwrap();
    let MessageResponse::ListServicesResponse(listed) = answer else { panic!("{answer:?}") };
    let names: Vec<_> = listed.service.into_iter().map(|service| service.name).collect();
    assert!(names.contains(&"regent.v1.Leadership".to_owned()), "{names:?}");
}
