//! Instances leave a group, and a full group accepts no more.

use super::failover::{CALM, calm};
use super::support::{Agent, Cluster, Node, Words, eventually, expect, led, patient};
use regent_proto::v1::SetRemovedRequest;
use tonic::{Code, Request};

fn set(instance: &str, removed: bool) -> Request<SetRemovedRequest> {
    patient(SetRemovedRequest { group: "g".into(), instance: instance.into(), removed })
}

async fn instances(node: &Node) -> Vec<String> {
    let group = node.group().await;
    group.into_iter().flat_map(|group| group.instances).map(|one| one.name).collect()
}

/// The agent of the removed instance goes on trying to join.
#[tokio::test(flavor = "multi_thread")]
async fn a_removed_instance_comes_back_only_when_its_name_is_allowed_again() {
    let cluster = Cluster::start().await;
    let _agents = calm(&cluster, CALM).await;
    let admin = cluster.nodes[1].admin();
    let ask = async |instance: &str, removed: bool| {
        led(|| async { admin.clone().set_removed(set(instance, removed)).await }).await
    };
    let refused = ask("a", true).await.unwrap_err();
    expect(&refused, Code::FailedPrecondition, "a is the primary");

    let group = ask("b", true).await.unwrap();
    assert_eq!((group.succession, group.removed), (vec!["c".to_owned()], vec!["b".to_owned()]));
    for node in cluster.alive() {
        eventually("b is gone", || async { (instances(node).await == ["a", "c"]).then_some(()) }).await;
    }
    ask("b", true).await.expect("asked again");
    assert_eq!(instances(&cluster.nodes[0]).await, ["a", "c"], "its agent still runs");

    ask("b", false).await.unwrap();
    let back = || async { (instances(&cluster.nodes[0]).await == ["a", "b", "c"]).then_some(()) };
    eventually("b joins again", back).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_names_an_instance_for_which_the_group_has_no_room() {
    let cluster = Cluster::start().await;
    cluster.create_group(CALM).await;
    let agents = (0..17).map(|n| Agent::start(&cluster, &format!("a{n}"), Words::default()));
    let _agents: Vec<Agent> = agents.collect();
    let said = || async {
        let group = cluster.nodes[0].group().await.filter(|group| group.instances.len() == 16)?;
        let said = group.troubles.iter().any(|trouble| trouble.contains("cannot join: remove one"));
        said.then_some(())
    };
    eventually("one of 17 is refused", said).await;
}
