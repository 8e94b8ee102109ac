//! The library against nodes that fail in every way that a node can.

#![allow(clippy::unwrap_used)] // tests

mod released;

use futures::StreamExt;
use regent_client::{Client, Consistency, Error, Event, GroupName, NewGroup, NodeId, Options, Switchover};
use regent_core::ids::Epoch;
use regent_core::log::level::Outdated;
use regent_proto::convert::outdated;
use regent_proto::transport::Host;
use regent_test_support::fake::{Inner, Node, Script, assignment, event, until};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::net::TcpSocket;
use tonic::Status;

fn orders() -> GroupName {
    "orders".parse().unwrap()
}

/// Only the deadline ends a call: a connection that is silent because the machine is busy is not given up.
fn within(timeout: Duration) -> Options {
    Options { timeout, idle_timeout: Duration::from_secs(60), ..Options::default() }
}

fn client(nodes: &[&Node]) -> Client {
    Client::new(nodes.iter().map(|node| node.endpoint())).unwrap()
}

fn scripted(script: impl IntoIterator<Item = Script>) -> Inner {
    Inner { script: script.into_iter().collect(), primary: assignment(7, "east"), ..Inner::default() }
}

/// An endpoint on which nothing listens. While the socket lives, no other test gets the port.
fn silent_endpoint() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let endpoint = socket.local_addr().unwrap().to_string();
    (socket, endpoint)
}

async fn next(events: &mut (impl StreamExt<Item = Result<Event, Error>> + Unpin)) -> Event {
    let event = tokio::time::timeout(Duration::from_secs(10), events.next()).await;
    event.expect("an event within 10 s").unwrap().unwrap()
}

fn present(event: &Event) -> (u64, bool) {
    match event {
        Event::Present(at) => (at.epoch.0, true),
        Event::Changed { assignment: at, .. } => (at.epoch.0, false),
        other => panic!("neither present nor changed: {other:?}"),
    }
}

#[tokio::test]
async fn a_dead_endpoint_is_passed_over_and_the_good_one_kept() {
    let node = Node::start(scripted([])).await;
    let (_socket, silent) = silent_endpoint();
    let client = Client::new([silent, node.endpoint()]).unwrap();
    for _ in 0..3 {
        let found = client.primary(&orders(), Consistency::Linearizable).await.unwrap();
        assert_eq!(found.primary.unwrap().address, "east.example:5432");
    }
    assert_eq!(node.calls().len(), 3);
}

#[tokio::test]
async fn a_node_that_cannot_is_passed_over() {
    let unable = (0..100).map(|_| Script::Say(Status::unavailable("no majority of witnesses answered")));
    let (one, two) = (Node::start(scripted(unable)).await, Node::start(scripted([])).await);
    let found = client(&[&one, &two]).primary(&orders(), Consistency::Local).await.unwrap();
    assert_eq!(found.epoch.0, 7);
    assert_eq!(two.calls(), ["primary, local"]);
    assert!(!one.calls().is_empty());
}

#[tokio::test]
async fn a_node_that_cannot_make_a_change_leaves_the_others_time_to_connect() {
    let near = Node::start(scripted([Script::Say(Status::unavailable("no leader"))])).await;
    let distant = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoints = [near.endpoint(), distant.local_addr().unwrap().to_string()];
    let client = Client::with_options(endpoints, within(Duration::from_secs(10))).unwrap();
    let began = Instant::now();
    client.create_group(NewGroup::new(orders())).await.unwrap();
    assert!(began.elapsed() >= Duration::from_millis(500), "asked again after {:?}", began.elapsed());
    assert_eq!(near.calls().len(), 2);
}

/// Ten endpoints. The first ones hang, and the last needs more than a tenth of the time.
async fn hanging_and_slow() -> (Client, [Node; 2]) {
    let hanging = Node::start(scripted((0..100).map(|_| Script::Hang))).await;
    let slow = scripted((0..100).map(|_| Script::Delay(Duration::from_millis(600))));
    let slow = Node::start(Inner { greeting: vec![event(7, "east", true)], ..slow }).await;
    let mut nodes = vec![&hanging; 9];
    nodes.push(&slow);
    let endpoints = nodes.iter().map(|node| node.endpoint());
    (Client::with_options(endpoints, within(Duration::from_secs(5))).unwrap(), [hanging, slow])
}

#[tokio::test]
async fn each_node_has_the_whole_time_of_a_read() {
    let (client, _nodes) = hanging_and_slow().await;
    assert_eq!(client.primary(&orders(), Consistency::Linearizable).await.unwrap().epoch.0, 7);
}

#[tokio::test]
async fn an_epoch_that_the_caller_has_seen_is_not_named_as_jumped() {
    let mut change = event(9, "west", false);
    change.jumped = vec![6, 7, 8];
    let node = Node::start(Inner { greeting: vec![event(7, "east", true), change], ..scripted([]) }).await;
    let mut events = client(&[&node]).watch([orders()]);
    assert_eq!(present(&next(&mut events).await), (7, true));
    let Event::Changed { jumped, .. } = next(&mut events).await else { panic!("no change") };
    assert_eq!(jumped, [Epoch(8)]);
}

#[tokio::test]
async fn each_node_has_the_whole_time_to_open_a_watch() {
    let (client, _nodes) = hanging_and_slow().await;
    assert_eq!(present(&next(&mut client.watch([orders()])).await), (7, true));
}

#[tokio::test]
async fn a_change_goes_to_the_first_node_that_accepts_a_connection() {
    // Its kernel opens connections, and nothing answers on them.
    let frozen = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let node = Node::start(scripted([])).await;
    let options = Options { connect_timeout: Duration::from_secs(60), ..within(Duration::from_secs(5)) };
    let endpoints = [frozen.local_addr().unwrap().to_string(), node.endpoint(), node.endpoint()];
    Client::with_options(endpoints, options).unwrap().create_group(NewGroup::new(orders())).await.unwrap();
    assert_eq!(node.calls().len(), 1);
}

#[tokio::test]
async fn a_node_that_was_never_called_needs_no_name_server() {
    let (one, two) = (Node::start(scripted([])).await, Node::start(scripted([])).await);
    let (address, is_lost) = (two.address, Arc::new(AtomicBool::new(false)));
    let name_server_is_lost = is_lost.clone();
    let host = Host::with_resolver("two.test", move |_| {
        if name_server_is_lost.load(Ordering::SeqCst) {
            return Err(std::io::Error::other("no name server"));
        }
        Ok(vec![address])
    });
    let client = Client::new([one.endpoint(), format!("two.test:{}", address.port())]).unwrap();
    client.primary(&orders(), Consistency::Linearizable).await.unwrap();
    until("the name is known", || !host.known().is_empty()).await;
    is_lost.store(true, Ordering::SeqCst);
    let first = one.address;
    drop(one);
    until("the first node is gone", || std::net::TcpStream::connect(first).is_err()).await;
    client.primary(&orders(), Consistency::Linearizable).await.unwrap();
    assert!(!two.calls().is_empty());
}

#[tokio::test]
async fn a_single_node_that_recovers_is_asked_again() {
    let unable = || Script::Say(Status::unavailable("starting"));
    let node = Node::start(scripted([unable(), unable(), unable()])).await;
    assert_eq!(client(&[&node]).primary(&orders(), Consistency::Linearizable).await.unwrap().epoch.0, 7);
    assert_eq!(node.calls().len(), 4);
}

#[tokio::test]
async fn without_an_answer_the_error_names_each_endpoint_after_the_deadline() {
    let [(_one, one), (_two, two)] = [silent_endpoint(), silent_endpoint()];
    let endpoints = [one, two];
    // A busy machine may need a while until both were tried.
    let timeout = Duration::from_secs(2);
    let client = Client::with_options(endpoints.clone(), within(timeout)).unwrap();
    let began = Instant::now();
    let error = client.primary(&orders(), Consistency::Linearizable).await.unwrap_err();
    assert!(began.elapsed() >= timeout && began.elapsed() < Duration::from_secs(10));
    let Error::Unavailable { tried, .. } = &error else { panic!("{error:?}") };
    let mut names: Vec<_> = tried.iter().map(|tried| tried.endpoint.clone()).collect();
    names.sort();
    let mut expected = endpoints.to_vec();
    expected.sort();
    assert_eq!(names, expected);
    assert!(error.to_string().contains("onnection refused"), "{error}");
}

#[tokio::test]
async fn in_transition_is_asked_again_and_told_at_the_deadline() {
    let between = || Script::Say(Status::aborted("orders is in transition above epoch 7"));
    let node = Node::start(scripted([between(), between()])).await;
    assert_eq!(client(&[&node]).primary(&orders(), Consistency::Linearizable).await.unwrap().epoch.0, 7);
    let node = Node::start(scripted((0..1_000).map(|_| between()))).await;
    // The first answer has to come before the deadline, also on a busy machine.
    let client = Client::with_options([node.endpoint()], within(Duration::from_secs(2))).unwrap();
    let error = client.primary(&orders(), Consistency::Linearizable).await.unwrap_err();
    assert_eq!(error, Error::InTransition { message: "orders is in transition above epoch 7".into() });
    assert!(node.calls().len() < 30, "{} calls in 2 s: no backoff", node.calls().len());
}

#[tokio::test]
async fn what_every_node_would_say_is_not_asked_twice() {
    let table = [
        (Status::not_found("no group x: known are orders"), "NotFound"),
        (Status::already_exists("there"), "AlreadyExists"),
        (Status::invalid_argument("bad"), "Invalid"),
        (Status::failed_precondition("no"), "Refused"),
        (Status::internal("broken"), "Failed"),
    ];
    for (status, variant) in table {
        let node = Node::start(scripted([Script::Say(status)])).await;
        let error = client(&[&node]).primary(&orders(), Consistency::Linearizable).await.unwrap_err();
        assert!(format!("{error:?}").starts_with(variant), "{error:?}");
        assert_eq!(node.calls().len(), 1);
    }
}

/// A program can tell which processes have to be upgraded, and asks another node if this one is too old.
#[tokio::test]
async fn a_change_that_needs_newer_processes_names_them() {
    let behind = Outdated { nodes: vec![NodeId(2)], instances: vec!["west".parse().unwrap()] };
    let old = Node::start(scripted((0..100).map(|_| Script::Say(Status::unimplemented(""))))).await;
    let new = Node::start(scripted([Script::Say(outdated(&behind))])).await;
    let west = "west".parse().unwrap();
    let error = client(&[&old, &new]).set_removed(&orders(), &west, true).await.unwrap_err();
    let message = behind.to_string();
    assert_eq!(error, Error::Outdated { message, nodes: behind.nodes, instances: behind.instances });
}

#[tokio::test]
async fn an_answer_that_cannot_be_read_names_the_field() {
    let mut inner = scripted([]);
    inner.primary.address = "nowhere".into();
    let node = Node::start(inner).await;
    let error = client(&[&node]).primary(&orders(), Consistency::Linearizable).await.unwrap_err();
    assert!(error.to_string().contains("address: expected host:port, got \"nowhere\""), "{error}");
}

#[tokio::test]
async fn a_change_is_asked_for_again_only_when_it_was_certainly_not_made() {
    let unable = || Script::Say(Status::unavailable("no leader"));
    let node = Node::start(scripted([unable()])).await;
    let (_socket, silent) = silent_endpoint();
    let client = Client::new([silent, node.endpoint()]).unwrap();
    let group = client.create_group(NewGroup::new(orders())).await.unwrap();
    assert_eq!(group.name, orders());
    assert_eq!(node.calls().len(), 2);

    let (one, two) =
        (Node::start(scripted([Script::Hang])).await, Node::start(scripted([Script::Hang])).await);
    let endpoints = [one.endpoint(), two.endpoint()];
    // The request has to be sent before the deadline, also on a busy machine.
    let client = Client::with_options(endpoints, within(Duration::from_secs(2))).unwrap();
    let error = client.switchover(&Switchover::new(orders(), None)).await.unwrap_err();
    let Error::DeadlineExceeded { endpoint, .. } = &error else { panic!("{error:?}") };
    let (asked, other) = if *endpoint == one.endpoint() { (one, two) } else { (two, one) };
    assert_eq!(asked.calls().len(), 1);
    assert!(other.calls().is_empty(), "the request may be carried out by the first: {:?}", other.calls());
}

#[tokio::test]
async fn endpoints_that_cannot_be_are_refused_at_once() {
    assert_eq!(Client::new(Vec::<String>::new()).unwrap_err(), Error::NoEndpoint);
    for bad in ["", "host", "host:", ":7400", "host:0", "host:70000", "a b:1", "http://host"] {
        assert_eq!(Client::new([bad]).unwrap_err(), Error::BadEndpoint { got: bad.into() });
    }
    assert!(Client::new(["[::1]:7400", "node-1.example:7400", " http://10.1.0.10:7400/"]).is_ok());
    let said = Client::new(["https://host:1"]).unwrap_err().to_string();
    assert!(said.ends_with("like 10.1.0.10:7400; leave https:// out"), "{said}");
}

#[tokio::test]
async fn a_watch_resumes_where_it_was_when_its_node_restarts() {
    let greeting = vec![event(5, "east", true)];
    let node = Node::start(Inner { greeting, ..Inner::default() }).await;
    let address = node.address;
    let mut events = client(&[&node]).watch([orders()]);
    assert_eq!(present(&next(&mut events).await), (5, true));
    node.tell(Ok(event(6, "west", false)));
    assert_eq!(present(&next(&mut events).await), (6, false));
    drop(node);
    assert!(matches!(next(&mut events).await, Event::Lost { tried } if tried.len() == 1));
    // The node is back. It repeats the state, and epoch 6, before the new one.
    let greeting = vec![event(6, "west", true), event(6, "west", false), event(7, "north", false)];
    let node = Node::start_at(address, Inner { greeting, ..Inner::default() }).await;
    assert_eq!(present(&next(&mut events).await), (7, false));
    assert_eq!(node.inner.lock().unwrap().watched[0], [("orders".to_owned(), 6)].into());
}

#[tokio::test]
async fn a_watch_goes_on_at_another_node() {
    let inner = |epoch| Inner { greeting: vec![event(epoch, "east", true)], ..Inner::default() };
    let (one, two) = (Node::start(inner(5)).await, Node::start(inner(5)).await);
    let mut events = client(&[&one, &two]).watch([]);
    assert_eq!(present(&next(&mut events).await), (5, true));
    one.tell(Err(Status::unavailable("shutting down")));
    let reading = tokio::spawn(async move { next(&mut events).await });
    until("the watch is open at the second node", || !two.inner.lock().unwrap().watchers.is_empty()).await;
    two.tell(Ok(event(6, "west", false)));
    assert_eq!(present(&reading.await.unwrap()), (6, false));
}

#[tokio::test]
async fn a_compacted_watch_says_so_and_begins_anew() {
    let node = Node::start(Inner { greeting: vec![event(5, "east", true)], ..Inner::default() }).await;
    let mut events = client(&[&node]).watch([orders()]);
    assert_eq!(present(&next(&mut events).await), (5, true));
    let compacted = Status::out_of_range("COMPACTED: orders is kept from epoch 40 on");
    node.inner.lock().unwrap().script.push_back(Script::Say(compacted));
    node.inner.lock().unwrap().greeting = vec![event(44, "west", true)];
    node.tell(Err(Status::unavailable("restarting")));
    let tried = vec![regent_client::Tried { endpoint: node.endpoint(), problem: "restarting".into() }];
    assert_eq!(next(&mut events).await, Event::Lost { tried });
    assert_eq!(next(&mut events).await, Event::Compacted);
    assert_eq!(present(&next(&mut events).await), (44, true));
    assert_eq!(node.inner.lock().unwrap().watched[2], [].into());
}

/// A watch that has seen epoch 5, and resumes at a node that refuses once and then tells of epochs 4 to 6.
async fn refused_resume(
    groups: Vec<GroupName>,
    refusal: Status,
) -> (Node, impl StreamExt<Item = Result<Event, Error>> + Unpin) {
    let node = Node::start(Inner { greeting: vec![event(5, "east", true)], ..Inner::default() }).await;
    let mut events = client(&[&node]).watch(groups);
    assert_eq!(present(&next(&mut events).await), (5, true));
    node.inner.lock().unwrap().script.push_back(Script::Say(refusal));
    node.inner.lock().unwrap().greeting =
        vec![event(4, "west", true), event(5, "east", false), event(6, "west", false)];
    node.tell(Err(Status::unavailable("restarting")));
    assert!(matches!(next(&mut events).await, Event::Lost { .. }));
    (node, events)
}

#[tokio::test]
async fn a_watch_of_all_groups_that_cannot_resume_begins_anew_without_an_older_epoch() {
    for refusal in [Status::out_of_range("COMPACTED: of another group"), Status::not_found("no group other")]
    {
        let (_node, mut events) = refused_resume(Vec::new(), refusal).await;
        assert_eq!(next(&mut events).await, Event::Compacted);
        assert_eq!(present(&next(&mut events).await), (5, true));
        assert_eq!(present(&next(&mut events).await), (6, false));
    }
}

#[tokio::test]
async fn a_watch_that_names_a_deleted_group_ends_when_it_resumes() {
    let (_node, mut events) = refused_resume(vec![orders()], Status::not_found("no group orders")).await;
    assert!(matches!(events.next().await, Some(Err(Error::NotFound { .. }))));
}

#[tokio::test]
async fn epochs_of_a_watch_strictly_increase() {
    let node = Node::start(Inner { greeting: vec![event(5, "east", true)], ..Inner::default() }).await;
    let mut events = client(&[&node]).watch([orders()]);
    assert_eq!(present(&next(&mut events).await), (5, true));
    for epoch in [5, 4, 6, 6, 3, 9, 8, 10] {
        node.tell(Ok(event(epoch, "west", false)));
    }
    for expected in [6, 9, 10] {
        assert_eq!(present(&next(&mut events).await), (expected, false));
    }
}

#[tokio::test]
async fn a_watch_of_an_unknown_group_ends_with_the_known_names() {
    let unknown = Status::not_found("no group odrers: known are orders");
    let node = Node::start(scripted([Script::Say(unknown)])).await;
    let mut events = client(&[&node]).watch(["odrers".parse().unwrap()]);
    let error = events.next().await.unwrap().unwrap_err();
    assert_eq!(error, Error::NotFound { message: "no group odrers: known are orders".into() });
    assert!(events.next().await.is_none());
}
