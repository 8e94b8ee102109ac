//! Leases and promotions, with and without a Raft leader.

use super::support::{Agent, Cluster, eventually, expect, led, patient};
use nix::sys::signal::Signal;
use regent_core::message::{Refusal, ToAgent};
use regent_proto::v1::recovery_client::RecoveryClient;
use regent_proto::v1::{
    FailoverRequest, GetHistoryRequest, GroupStatus, RestartHow, RestartRequest, SetElectorateRequest,
    SwitchoverRequest, TransferLeaderRequest,
};
use std::time::Duration;

/// A ttl in milliseconds. It is so long that a busy machine causes no votes.
pub const CALM: u64 = 3_000;
/// A shorter one, for tests that lose the primary. On a busy machine, a report can be late by half a second.
pub const QUICK: u64 = 1_000;

/// Three agents. `a` is primary and holds its lease. The succession is `b`, then `c`, the order in which they
/// were first heard.
pub async fn calm(cluster: &Cluster, ttl_ms: u64) -> Vec<Agent> {
    cluster.create_group(ttl_ms).await;
    let mut agents = Vec::new();
    for (name, successors) in [("a", 0), ("b", 1), ("c", 2)] {
        agents.push(Agent::faithful(cluster, name));
        let node = cluster.alive().next().unwrap();
        node.until("its place", |group| group.leased && places(group) == successors).await;
    }
    cluster.until_everywhere("a lease, two successors and a forecast", is_calm).await;
    agents
}

fn is_calm(group: &GroupStatus) -> bool {
    // The forecast needs the round trips of a majority, which the other nodes tell.
    let has_forecast = group.forecast.as_ref().is_some_and(|forecast| forecast.heir == "b");
    group.leased && places(group) == 2 && group.promised_by.len() == 3 && has_forecast
}

/// The number of instances in the succession.
pub fn places(group: &GroupStatus) -> usize {
    group.instances.iter().filter(|one| one.place > 0).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_is_promised_its_lease_and_the_status_names_the_heir() {
    let cluster = Cluster::start().await;
    let agents = calm(&cluster, CALM).await;
    for node in 1..=3 {
        agents[0].promised_by(node, 1, 0).await;
    }
    // On a busy machine, an election or a link that is opened anew is a trouble for a moment.
    let group = cluster.nodes[2].until("a group without troubles", |group| group.troubles.is_empty()).await;
    assert_eq!((group.epoch, group.primary.as_str()), (1, "a"));
    let forecast = group.forecast.unwrap();
    assert_eq!(forecast.heir, "b");
    assert!(forecast.outage_ms > 0 && forecast.words.contains("b would take over"), "{}", forecast.words);
    assert_eq!(group.troubles, Vec::<String>::new());
    let fences: Vec<_> = group.instances.iter().map(|one| one.fences.join(" ")).collect();
    assert_eq!(fences, ["gate agent"; 3]);
    let status = eventually("a Raft leader, and every node reached", || async {
        let status = cluster.nodes[0].status().await.ok()?;
        let reached = status.nodes.iter().all(|node| node.state != "unreachable");
        (reached && status.leader.is_some()).then_some(status)
    })
    .await;
    let mut states: Vec<_> = status.nodes.iter().map(|node| node.state.as_str()).collect();
    states.sort_unstable();
    assert_eq!(states, ["follower", "follower", "leader"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_loss_of_the_raft_leader_takes_no_lease_away() {
    let mut cluster = Cluster::start().await;
    let agents = calm(&cluster, CALM).await;
    let leader = cluster.leader().await;
    cluster.node(leader).kill();
    let sent = agents[0].sent();
    for node in (1..=3).filter(|id| *id != leader) {
        agents[0].promised_by(node, 1, sent).await;
    }
    let next = cluster.leader().await;
    assert_ne!(next, leader);
    let sent = agents[0].sent();
    for node in cluster.alive() {
        agents[0].promised_by(node.id, 1, sent).await;
        assert_eq!(node.audit("vote"), Vec::<serde_json::Value>::new());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_primary_is_voted_out_without_a_raft_leader_and_the_vote_outlives_a_restart() {
    // The election takes so long that the decision certainly comes first.
    let mut cluster = Cluster::with_round_trip(2_000).await;
    let agents = calm(&cluster, QUICK).await;
    let leader = cluster.leader().await;
    cluster.node(leader).kill();
    agents[0].say(|words| words.silent = true);
    let survivors: Vec<u64> = cluster.alive().map(|node| node.id).collect();
    agents[1]
        .until_heard("the certificate at the heir", |_, message| match message {
            ToAgent::Decided(decided) => decided.epoch().0 >= 2 && decided.named().as_str() != "a",
            _ => false,
        })
        .await;
    // There was no Raft leader between the loss and the decision.
    for node in cluster.alive() {
        let decided_at = eventually("the decision at the node", || async {
            let mut decided = node.audit("decided").into_iter();
            decided.find(|event| event["epoch"].as_u64() >= Some(2))?["t_ns"].as_u64()
        })
        .await;
        let elected_after = |event: &serde_json::Value| event["t_ns"].as_u64().unwrap() > decided_at;
        assert!(node.audit("leader").iter().all(elected_after), "node {}", node.id);
    }
    let restarted = survivors[0];
    let floor = cluster.node(restarted).standing().await.unwrap().floor;
    assert!(floor >= 2);
    cluster.node(restarted).kill();
    cluster.node(restarted).start();
    let node = &cluster.nodes[restarted as usize - 1];
    let after = eventually("the restarted witness", || node.standing()).await;
    assert!(after.floor >= floor, "floor {} became {}", floor, after.floor);
    // The old primary comes back, and its epoch is refused.
    agents[0].say(|words| (words.silent, words.takes_office, words.claims) = (false, false, Some(1)));
    agents[0]
        .until_heard("a refusal", |node, message| {
            let ToAgent::Heard { refused: Some(Refusal::Stale { floor: own }), .. } = message else {
                return false;
            };
            node == restarted && own.0 >= floor
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_records_what_the_witnesses_decided() {
    let cluster = Cluster::start().await;
    let agents = calm(&cluster, QUICK).await;
    agents[0].say(|words| words.silent = true);
    for node in cluster.alive() {
        let group = node
            .until("the record", |group| group.group.as_ref().is_some_and(|known| known.epoch >= 2))
            .await;
        let history = group.group.unwrap().history;
        assert_eq!((history[0].epoch, history[0].primary.as_str()), (1, "a"));
        assert_ne!(history[1].primary, "a");
        assert!(history[1].voters.len() >= 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switchover_goes_where_it_is_asked_to_from_any_node() {
    let cluster = Cluster::start().await;
    let _agents = calm(&cluster, CALM).await;
    let leader = cluster.leader().await;
    let follower = cluster.nodes.iter().find(|node| node.id != leader).unwrap();
    let admin = follower.admin();
    let ask = async |to: &str| {
        let request = SwitchoverRequest { group: "g".into(), to: Some(to.into()), ..Default::default() };
        led(|| async { admin.clone().switchover(request.clone()).await }).await
    };
    let moved = ask("c").await.unwrap();
    assert_eq!((moved.epoch, moved.primary.as_str(), moved.region.as_str()), (2, "c", "r3"));
    // The leader judges the next requests by the reports that it has heard itself.
    cluster.until_everywhere("the lease of c", |group| group.leased && group.primary == "c").await;
    let refused = ask("c").await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::FailedPrecondition, "{refused}");
    let unknown = ask("x").await.unwrap_err();
    expect(&unknown, tonic::Code::NotFound, "a in r1, b in r2, c in r3");
}

/// A standby restarts as a standby, and the primary in place. If that would take too long, the primary hands
/// over first. Any node accepts the call.
#[tokio::test(flavor = "multi_thread")]
async fn an_instance_is_restarted_as_what_it_is() {
    let cluster = Cluster::start().await;
    let agents = calm(&cluster, CALM).await;
    let leader = cluster.leader().await;
    let follower = cluster.nodes.iter().find(|node| node.id != leader).unwrap();
    let admin = follower.admin();
    let ask = async |of: &str| {
        let request = RestartRequest { group: "g".into(), instance: of.into(), ..RestartRequest::default() };
        led(|| async { admin.clone().restart(request.clone()).await }).await
    };
    assert_eq!(ask("c").await.unwrap().how(), RestartHow::AsStandby);
    let done = ask("a").await.unwrap();
    assert_eq!((done.how(), done.to), (RestartHow::InPlace, None));
    agents[2].say(|words| words.restarts_not = "it will not stop".into());
    let off = ask("c").await.unwrap_err();
    assert_eq!(off.code(), tonic::Code::FailedPrecondition);
    assert_eq!(off.message(), "the restart of c was called off: it will not stop");
    assert_eq!(ask("x").await.unwrap_err().code(), tonic::Code::NotFound);
    let how = Some(RestartHow::AsStandby.into());
    let outdated =
        RestartRequest { group: "g".into(), instance: "a".into(), how, ..RestartRequest::default() };
    let refusal = led(|| async { admin.clone().restart(outdated.clone()).await }).await.unwrap_err();
    assert!(refusal.message().contains("its role has changed"), "{refusal}");
    assert_eq!(follower.group().await.unwrap().epoch, 1, "no instance was promoted");

    agents[0].say(|words| words.starts_in = Duration::from_secs(1));
    let done =
        eventually("a is moved", || async { ask("a").await.ok().filter(|done| done.to.is_some()) }).await;
    assert_eq!((done.how(), done.to.as_deref()), (RestartHow::AfterSwitchover, Some("b")));
    // The leader has answered, and the follower hears of the decision by itself.
    let after = follower.until("the decision at the follower", |group| group.epoch > 1).await;
    assert_eq!((after.epoch, after.primary.as_str()), (2, "b"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_electorate_shrinks_and_grows_while_the_primary_stays() {
    let cluster = Cluster::start().await;
    let _agents = calm(&cluster, QUICK).await;
    let admin = cluster.nodes[0].admin();
    for electorate in [vec![1, 2], vec![1, 2, 3]] {
        let request = SetElectorateRequest { group: "g".into(), electorate: electorate.clone() };
        let set = || async { admin.clone().set_electorate(patient(request.clone())).await };
        let group = led(set).await.unwrap();
        assert_eq!(group.electorate, electorate);
        assert_eq!(group.primary.as_deref(), Some("a"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn raft_leadership_moves_where_it_is_asked_to() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let to = 1 + leader % 3;
    for node in &cluster.nodes {
        let admin = node.admin();
        led(|| async { admin.clone().transfer_leader(TransferLeaderRequest { to }).await }).await.unwrap();
        assert_eq!(cluster.leader().await, to);
    }
    let unknown =
        cluster.nodes[0].admin().transfer_leader(TransferLeaderRequest { to: 9 }).await.unwrap_err();
    assert_eq!((unknown.code(), unknown.message()), (tonic::Code::NotFound, "no node 9: known are 1, 2, 3"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_not_passed_on_to_a_leader_that_has_vanished() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let admin = cluster.node(1 + leader % 3).admin();
    let request = SetElectorateRequest { group: "unknown".into(), electorate: vec![1] };
    let change = || async { admin.clone().set_electorate(patient(request.clone())).await };
    assert_eq!(led(change).await.unwrap_err().code(), tonic::Code::NotFound);
    cluster.node(leader).signal(Signal::SIGSTOP);
    // The answer of the next leader, and never that the change may have taken effect.
    assert_eq!(led(change).await.unwrap_err().code(), tonic::Code::NotFound);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_explains_a_failover_alone_and_after_its_restart() {
    let mut cluster = Cluster::start().await;
    let agents = calm(&cluster, QUICK).await;
    agents[0].say(|words| words.silent = true);
    let explained = async |cluster: &Cluster, id: u64| {
        let request = GetHistoryRequest { group: "g".into() };
        let history = cluster.nodes[id as usize - 1].admin().get_history(request).await.ok()?.into_inner();
        history.explanations.into_iter().find(|change| change.to.as_ref().is_some_and(|to| to != "a"))
    };
    // A node that is late may get the change from the log alone.
    let (id, before) = eventually("a whole explanation", || async {
        for id in 1..=3 {
            if let Some(change) = explained(&cluster, id).await
                && change.writable_us.is_some()
                && change.recorded_us.is_some()
                && change.ballots.len() >= 2
            {
                return Some((id, change));
            }
        }
        None
    })
    .await;
    assert_eq!((before.from.as_str(), before.to.as_deref()), ("a", Some("b")));
    assert!(before.voted_us <= before.decided_us, "{before:?}");
    assert_eq!((before.candidates[0].instance.as_str(), before.candidates[0].place), ("b", Some(1)));

    cluster.nodes.iter_mut().filter(|node| node.id != id).for_each(|node| node.kill());
    assert!(cluster.node(id).terminate().success());
    cluster.node(id).start();
    let after = eventually("the same explanation", || explained(&cluster, id)).await;
    assert_eq!((after.epoch, after.writable_us), (before.epoch, before.writable_us));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_failover_without_a_candidate_is_unfinished_and_no_internal_error() {
    let mut cluster = Cluster::start().await;
    cluster.create_group(QUICK).await;
    let _agent = Agent::faithful(&cluster, "a");
    cluster.until_everywhere("a lease", |group| group.leased).await;
    cluster.node(1).kill();
    cluster.node(2).kill();
    let survivor = RecoveryClient::new(cluster.node(3).channel());
    let request =
        FailoverRequest { group: "g".into(), to: None, lost_regions: vec!["r1".into(), "r2".into()] };
    survivor.clone().abandon_regions(patient(request.clone())).await.unwrap();
    let status = eventually("a Raft leader", || async {
        let status = survivor.clone().failover(patient(request.clone())).await.unwrap_err();
        (status.code() != tonic::Code::Unavailable).then_some(status)
    })
    .await;
    expect(&status, tonic::Code::Aborted, "no writes until a failover completes");
}
