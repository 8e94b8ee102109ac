//! Paused groups, parameters, and instances that stay stopped.

use super::failover::{CALM, QUICK, calm};
use super::support::{Agent, Cluster, eventually, expect, led, patient};
use regent_core::message::ToAgent;
use regent_proto::v1::{SetParametersRequest, SetPausedRequest, SetStoppedRequest};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tonic::Code;

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_primary_is_replaced_when_the_pause_is_over() {
    let cluster = Cluster::start().await;
    let agents = calm(&cluster, QUICK).await;
    let admin = cluster.nodes[1].admin();
    let begun = Instant::now();
    let pause = SetPausedRequest { group: "g".into(), paused: true, lasts_ms: Some(3_000) };
    let group = led(|| async { admin.clone().set_paused(patient(pause.clone())).await }).await.unwrap();
    assert_eq!(group.paused.and_then(|pause| pause.lasts_ms), Some(3_000));
    let set = [("work_mem".to_owned(), "8MB".to_owned())].into();
    let change = SetParametersRequest { group: "g".into(), set, unset: Vec::new() };
    let change = || async { admin.clone().set_parameters(patient(change.clone())).await };
    let refused = led(change).await.unwrap_err();
    assert!(refused.message().contains("group g is paused"), "{refused}");
    agents[0].say(|words| words.silent = true);
    let next = eventually("another primary", || async {
        let known = cluster.nodes[0].group().await?.group?;
        (known.epoch > 1).then_some(known)
    })
    .await;
    assert!(begun.elapsed() >= Duration::from_secs(3), "{next:?}");
    assert_eq!(next.paused, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_that_shall_stop_leaves_the_succession_first() {
    let cluster = Cluster::start().await;
    let _agents = calm(&cluster, CALM).await;
    let admin = cluster.nodes[1].admin();
    let stop = async |instance: &str| {
        let request = SetStoppedRequest { group: "g".into(), instance: instance.into(), stopped: true };
        led(|| async { admin.clone().set_stopped(patient(request.clone())).await }).await
    };
    let refused = stop("a").await.unwrap_err();
    expect(&refused, Code::FailedPrecondition, "a is the primary");
    assert_eq!(stop("b").await.unwrap().stopped, ["b"]);
    eventually("c alone", || async {
        (cluster.nodes[0].group().await?.group?.succession == ["c"]).then_some(())
    })
    .await;
    let instances = cluster.nodes[0].group().await.unwrap().instances;
    assert!(instances.iter().all(|one| !one.spare), "{instances:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_witness_sends_the_parameters_to_present_and_new_agents() {
    let cluster = Cluster::start().await;
    let mut agents = calm(&cluster, CALM).await;
    let admin = cluster.nodes[1].admin();
    let set = [("work_mem".to_owned(), "8MB".to_owned())].into();
    let change = SetParametersRequest { group: "g".into(), set, unset: Vec::new() };
    let hears_them = async |agent: &Agent| {
        eventually("the parameters from all nodes", || async {
            let nodes = agent.heard(|node, message| match message {
                ToAgent::Known(group) => (group.parameters.get("work_mem")? == "8MB").then_some(node),
                _ => None,
            });
            (BTreeSet::from_iter(nodes).len() == 3).then_some(())
        })
        .await;
    };
    // These agents try no parameter, so the call gets no answer.
    tokio::select! {
        () = hears_them(&agents[0]) => {}
        answer = led(|| async { admin.clone().set_parameters(patient(change.clone())).await }) => panic!("{answer:?}"),
    }
    agents.pop();
    hears_them(&Agent::faithful(&cluster, "c")).await;
}
