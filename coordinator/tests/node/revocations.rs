//! A revocation list that one node has been given reaches every process.

use super::support::{Cluster, PATIENCE, YEAR, eventually, issue, load};
use regent_proto::transport::{Dialer, follow_revocations};
use regent_proto::v1::leadership_client::LeadershipClient;
use regent_proto::v1::{GetPrimaryRequest, WatchRequest};
use std::error::Error;

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_list_on_one_node_reaches_nodes_and_agents() {
    let mut cluster = Cluster::start().await;
    let authority = cluster.nodes[0].authority();
    let [reader, agent] = ["reader/webshop", "agent/r3/orders/a"].map(|name| issue(&authority, name, YEAR));

    let third = cluster.nodes[2].channel_as(&reader);
    let watching = LeadershipClient::new(third).watch(WatchRequest::default()).await;
    let mut watching = watching.unwrap().into_inner();
    let tls = load(&authority, &agent);
    let dialer = Dialer::new(Some(tls.clone()));
    let _following = follow_revocations(&dialer, cluster.nodes[2].channel_as(&agent));
    let other_than = |former: &[Vec<u8>]| Some(tls.lists_newer_than(&[])).filter(|lists| lists != former);
    let empty = eventually("the agent has the first list", || async { other_than(&[]) }).await;

    authority.revoke(&reader, false).unwrap();
    let ended = async { while let Ok(Some(_)) = watching.message().await {} };
    tokio::time::timeout(PATIENCE, ended).await.expect("node 3 closes the connection");
    eventually("the agent has the second list", || async { other_than(&empty) }).await;

    // Node 3 can ask no other node, and still knows.
    cluster.node(1).kill();
    cluster.node(2).kill();
    cluster.node(3).terminate();
    cluster.node(3).start();
    eventually("node 3 refuses the reader", || async {
        let mut reader = LeadershipClient::new(cluster.nodes[2].channel_as(&reader));
        let refused =
            reader.get_primary(GetPrimaryRequest { group: "orders".into(), ..Default::default() }).await;
        let refused = refused.expect_err("there is no such group");
        assert_ne!(refused.code(), tonic::Code::NotFound, "node 3 has answered");
        let causes = std::iter::successors(refused.source(), |cause| (*cause).source());
        causes.last()?.to_string().contains("revoked").then_some(())
    })
    .await;
}
