//! A node is lost for good, and a new one replaces it.

use super::failover::{CALM, calm};
use super::support::{
    Cluster, Node, PATIENCE, eventually, expect, hello_of_node, led, open_after, patient, until,
};
use regent_proto::v1::admin_client::AdminClient;
use regent_proto::v1::{
    AddNodeRequest, CreateGroupRequest, GetStandingRequest, NodeMessage, RemoveNodeRequest,
    SetElectorateRequest,
};
use std::time::Duration;
use tokio::time::timeout;
use tonic::{Code, Request, Streaming};

/// A stream that another node keeps open.
async fn open_stream(from: u64, to: &Node) -> Streaming<NodeMessage> {
    let open = open_after(vec![hello_of_node(from, to.id)]);
    let mut stream = to.witness_as(from).confer(open).await.unwrap().into_inner();
    let refused = timeout(Duration::from_millis(500), stream.message()).await;
    assert!(refused.is_err(), "the stream is not accepted: {refused:?}");
    stream
}

/// The other nodes keep running and are not restarted. Any of them accepts the calls.
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_node_is_replaced_by_a_new_one() {
    // A new node that gets no answer within five of these round trips founds a cluster of its own. A busy
    // machine would not always answer within five of the usual ones.
    let mut cluster = Cluster::with_round_trip(300).await;
    let _agents = calm(&cluster, CALM).await;
    let leader = cluster.leader().await;
    let [lost, other] = [1, 2, 3].into_iter().filter(|id| *id != leader).collect::<Vec<u64>>()[..] else {
        panic!("three nodes")
    };
    cluster.node(lost).kill();
    let new = cluster.further();
    cluster.node(new).start();
    let newcomer = &cluster.nodes[new as usize - 1];
    until("it says how it becomes one of them", || newcomer.log().contains("`regent node add")).await;

    let admin = cluster.nodes[other as usize - 1].admin();
    let request = AddNodeRequest { address: newcomer.address.clone() };
    let add = || async { admin.clone().add_node(patient(request.clone())).await };
    let added = led(add).await.unwrap();
    assert_eq!((added.id, added.region.as_str()), (new, "r4"));
    assert_eq!(led(add).await.unwrap().id, new, "asked again");
    eventually("it has the log", || async { newcomer.group().await }).await;

    let remove = || async { admin.clone().remove_node(RemoveNodeRequest { node: lost }).await };
    let refused = led(remove).await.unwrap_err();
    expect(&refused, Code::FailedPrecondition, "governs g");
    let left = [leader.min(other), leader.max(other), new];
    for electorate in [&left[..2], &left] {
        let request = SetElectorateRequest { group: "g".into(), electorate: electorate.to_vec() };
        let set = || async { admin.clone().set_electorate(patient(request.clone())).await };
        assert_eq!(led(set).await.unwrap().electorate, electorate);
    }
    let mut stream = open_stream(lost, &cluster.nodes[other as usize - 1]).await;
    led(remove).await.unwrap();
    led(remove).await.unwrap();
    let ended = timeout(PATIENCE, stream.message()).await.expect("the removal ends its stream").unwrap_err();
    expect(&ended, Code::PermissionDenied, "was removed");
    for node in cluster.alive() {
        eventually("every node knows the members", || async {
            let nodes: Vec<u64> = node.status().await.ok()?.nodes.iter().map(|node| node.id).collect();
            (nodes == left).then_some(())
        })
        .await;
    }
    assert_eq!(newcomer.group().await.unwrap().primary, "a", "no instance was promoted");
    // Its certificate is still valid, but whoever has it gets no answer to a message between nodes, and cannot call
    // in the name of somebody else.
    let standing = GetStandingRequest { cluster: "test".into(), group: "g".into() };
    let refused = newcomer.witness_as(lost).get_standing(standing).await.unwrap_err();
    expect(&refused, Code::PermissionDenied, "was removed");
    let mut request = Request::new(CreateGroupRequest { group: "stolen".into(), ..Default::default() });
    request.metadata_mut().insert("regent-caller", "spiffe://test/admin/alice".parse().unwrap());
    let stolen = AdminClient::new(newcomer.channel_as(&format!("node.{lost}"))).create_group(request).await;
    let refused = stolen.unwrap_err();
    assert!(refused.message().contains("was removed"), "{refused}");

    // The id of the lost node is never accepted again. The new node has a vote: without it, the next loss
    // would leave no majority.
    let back = AddNodeRequest { address: cluster.nodes[lost as usize - 1].address.clone() };
    cluster.node(lost).start();
    eventually("the lost one is refused", || async {
        let refused = admin.clone().add_node(back.clone()).await.err()?;
        (refused.code() == Code::FailedPrecondition && refused.message().contains("was removed"))
            .then_some(())
    })
    .await;
    cluster.node(lost).kill();
    cluster.node(other).kill();
    let leading = cluster.nodes[leader as usize - 1].admin();
    eventually("the log takes more", || async {
        let request = CreateGroupRequest { group: "h".into(), ..Default::default() };
        let group = leading.clone().create_group(request).await;
        group.ok().map(|group| assert_eq!(group.into_inner().electorate.len(), 3))
    })
    .await;
}
