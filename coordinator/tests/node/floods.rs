//! Floods of callers with valid certificates. During each, the primary keeps its lease and the nodes take a bounded
//! amount of memory. Afterwards the nodes serve as before.

use super::support::{Agent, Cluster, LIMITS, Node, eventually, until};
use futures::future::join_all;
use hyper_util::rt::TokioIo;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use regent_proto::transport::Dialer;
use regent_proto::v1::admin_client::AdminClient;
use regent_proto::v1::leadership_client::LeadershipClient;
use regent_proto::v1::{Assignment, CreateGroupRequest, GetPrimaryRequest, ListGroupsRequest, WatchRequest};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tonic::codegen::http::uri::{PathAndQuery, Uri};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use tower::service_fn;

/// All processes share two processors, so this is longer than the default.
const TTL_MS: u64 = 1_000;
/// The most memory of a node, in MiB.
const MEMORY: u64 = 700;

/// Three nodes, and a group with a primary that holds its lease. The agents use TLS, as real ones do.
struct Site {
    cluster: Cluster,
    agents: [Agent; 3],
}

impl Site {
    async fn start() -> Site {
        let cluster = Cluster::start().await;
        cluster.create_group(TTL_MS).await;
        let agents = [("r1", "a"), ("r2", "b"), ("r3", "c")].map(|(region, name)| {
            Agent::certified(&cluster, name, &cluster.dialer(&format!("agent/{region}/g/{name}")))
        });
        cluster.until_everywhere("a lease", |group| group.leased).await;
        Site { cluster, agents }
    }

    fn expect_unharmed(&self) {
        assert_eq!(self.agents[0].longest_lapse(), Duration::ZERO, "the primary was without a lease");
        for node in self.cluster.alive() {
            assert!(node.audit("vote").len() <= 1, "node {}: {:?}", node.id, node.audit("vote"));
            assert!(node.memory() < MEMORY, "node {} uses {} MiB", node.id, node.memory());
        }
    }

    /// A new reader gets an answer from every node.
    async fn expect_service(&self) {
        let dialer = self.cluster.dialer("reader/afterwards");
        for node in self.cluster.alive() {
            eventually("an answer to a new reader", || async {
                ask(&connect(&dialer, node).await?).await.ok()
            })
            .await;
        }
    }
}

/// A connection that the node has accepted.
async fn connect(dialer: &Dialer, node: &Node) -> Option<Channel> {
    dialer.to(&node.address, LIMITS, None).unwrap().that_accepts().connect().await.ok()
}

async fn ask(channel: &Channel) -> Result<Assignment, Status> {
    let request = GetPrimaryRequest { group: "g".into(), ..Default::default() };
    LeadershipClient::new(channel.clone()).get_primary(request).await.map(|answer| answer.into_inner())
}

/// The threads of the flood. The scripted agents must not wait for it.
struct Flood(Option<Runtime>);

impl Flood {
    fn new() -> Flood {
        let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        setrlimit(Resource::RLIMIT_NOFILE, most, most).unwrap();
        Flood(Some(Runtime::new().unwrap()))
    }

    fn add(&self, caller: impl Future<Output = ()> + Send + 'static) {
        self.0.as_ref().unwrap().spawn(caller);
    }
}

impl Drop for Flood {
    fn drop(&mut self) {
        self.0.take().unwrap().shutdown_background();
    }
}

/// One process plays all watchers, and real ones have a processor each. So only some of these greet a node at a time: if
/// all did, none would end its handshake within the time that a node allows.
static GREETINGS: Semaphore = Semaphore::const_new(100);

/// Watches all groups, and goes to the next node when one fails. `present` counts the watchers that are served.
async fn watch(dialer: Dialer, nodes: Arc<Vec<String>>, first: usize, present: Arc<AtomicUsize>) {
    for at in first..usize::MAX {
        let target = dialer.to(&nodes[at % nodes.len()], LIMITS, None).unwrap();
        let greeting = GREETINGS.acquire().await.unwrap();
        let connected = target.connect().await;
        drop(greeting);
        if let Ok(channel) = connected
            && let Ok(events) = LeadershipClient::new(channel).watch(WatchRequest::default()).await
        {
            let mut events = events.into_inner();
            if let Ok(Some(_)) = events.message().await {
                present.fetch_add(1, Ordering::Relaxed);
                while let Ok(Some(_)) = events.message().await {}
                present.fetch_sub(1, Ordering::Relaxed);
            }
        }
        sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes both processors: `deploy/test floods` runs it alone"]
async fn five_thousand_watchers_survive_a_dead_leader_and_end_no_lease() {
    const WATCHERS: usize = 5_000;
    let mut site = Site::start().await;
    let (flood, dialer) = (Flood::new(), site.cluster.dialer("reader/shop"));
    let present = Arc::new(AtomicUsize::new(0));
    let nodes = Arc::new(site.cluster.nodes.iter().map(|node| node.address.clone()).collect::<Vec<_>>());
    for number in 0..WATCHERS {
        flood.add(watch(dialer.clone(), nodes.clone(), number, present.clone()));
    }
    let all = || async { (present.load(Ordering::Relaxed) == WATCHERS).then_some(()) };
    eventually("all watchers", all).await;
    site.expect_unharmed();
    let leader = site.cluster.leader().await;
    site.cluster.node(leader).kill();
    until("the watchers notice it", || present.load(Ordering::Relaxed) < WATCHERS).await;
    site.cluster.leader().await;
    eventually("all watchers at the other nodes", all).await;
    site.expect_unharmed();
    site.expect_service().await;
}

/// They also keep the handshakes of others waiting, unless the node cuts them off.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes both processors: `deploy/test floods` runs it alone"]
async fn silent_callers_keep_nobody_out() {
    let site = Site::start().await;
    let flood = Flood::new();
    for number in 0..3_000 {
        let address = site.cluster.nodes[number % 3].address.clone();
        flood.add(async move {
            loop {
                // The node closes the connection.
                if let Ok(silent) = TcpStream::connect(&address).await {
                    let _ = silent.readable().await;
                }
                sleep(Duration::from_millis(100)).await;
            }
        });
    }
    sleep(Duration::from_secs(2)).await;
    let (dialer, begun) = (site.cluster.dialer("node/r4/4"), Instant::now());
    for node in &site.cluster.nodes {
        eventually("a connection of a node", || connect(&dialer, node)).await;
    }
    assert!(begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
    site.expect_unharmed();
    drop(flood);
    site.expect_service().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_of_calls_on_one_connection_is_answered() {
    let cluster = Cluster::start().await;
    let dialer = cluster.dialer("admin/alice");
    let channel = eventually("a connection", || connect(&dialer, &cluster.nodes[0])).await;
    let call = |_| async { AdminClient::new(channel.clone()).list_groups(ListGroupsRequest {}).await.err() };
    eventually("a first answer", || async { call(0).await.is_none().then_some(()) }).await;
    let errors: Vec<Status> = join_all((0..2_000).map(call)).await.into_iter().flatten().collect();
    assert!(errors.is_empty(), "{} calls failed, such as: {}", errors.len(), errors[0]);
}

/// A call with a body that never ends.
async fn call_without_end(channel: Channel) -> Status {
    let mut grpc = tonic::client::Grpc::new(channel);
    if let Err(error) = grpc.ready().await {
        return Status::unavailable(error.to_string());
    }
    let codec = tonic_prost::ProstCodec::<GetPrimaryRequest, Assignment>::default();
    let path = PathAndQuery::from_static("/regent.v1.Leadership/GetPrimary");
    let body = Request::new(tokio_stream::pending::<GetPrimaryRequest>());
    grpc.client_streaming(body, path, codec).await.unwrap_err()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes both processors: `deploy/test floods` runs it alone"]
async fn bodies_that_never_end_are_bounded_for_each_caller() {
    let site = Site::start().await;
    let (flood, dialer) = (Flood::new(), site.cluster.dialer("reader/shop"));
    let refused = Arc::new(AtomicUsize::new(0));
    let node = &site.cluster.nodes[0];
    for _ in 0..3 {
        let channel = eventually("a connection", || connect(&dialer, node)).await;
        for _ in 0..4_000 {
            let (channel, refused) = (channel.clone(), refused.clone());
            flood.add(async move {
                if call_without_end(channel).await.code() == Code::ResourceExhausted {
                    refused.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
    }
    until("the limit", || refused.load(Ordering::Relaxed) >= 2_000).await;
    // Calls that a reader has no right to count as well.
    let channel = eventually("a connection", || connect(&dialer, node)).await;
    let denied = AdminClient::new(channel).create_group(CreateGroupRequest::default()).await.unwrap_err();
    assert_eq!(denied.code(), Code::ResourceExhausted, "{denied}");
    // Another caller is served meanwhile.
    site.expect_service().await;
    site.expect_unharmed();
}

/// A connection on which the node can send one byte of each answer before the caller reads.
fn connect_without_room(dialer: &Dialer, node: &Node) -> Channel {
    let target = dialer.to(&node.address, LIMITS, None).unwrap();
    let open = move |_: Uri| {
        let target = target.clone();
        async move { target.open().await.map(TokioIo::new) }
    };
    let endpoint = Endpoint::from_shared(format!("http://{}", node.address)).unwrap();
    endpoint.initial_stream_window_size(1u32).connect_with_connector_lazy(service_fn(open))
}

/// Their connections are alive, so the node cannot tell them from watchers that are only slow.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes both processors: `deploy/test floods` runs it alone"]
async fn watchers_that_never_read_are_bounded_for_each_caller() {
    let site = Site::start().await;
    let (flood, dialer) = (Flood::new(), site.cluster.dialer("reader/shop"));
    let refused = Arc::new(AtomicUsize::new(0));
    let node = &site.cluster.nodes[0];
    for _ in 0..3 {
        let channel = connect_without_room(&dialer, node);
        for _ in 0..4_000 {
            let (mut client, refused) = (LeadershipClient::new(channel.clone()), refused.clone());
            flood.add(async move {
                match client.watch(WatchRequest::default()).await {
                    Ok(_unread) => std::future::pending().await,
                    Err(status) if status.code() == Code::ResourceExhausted => {
                        refused.fetch_add(1, Ordering::Relaxed);
                    }
                    Err(_) => {}
                }
            });
        }
    }
    // The node refuses a watch only when it holds as many as one caller may have.
    until("the limit", || refused.load(Ordering::Relaxed) > 0).await;
    // Another caller is served meanwhile.
    site.expect_service().await;
    site.expect_unharmed();
    drop(flood);
    eventually("an answer to the same caller", || async { ask(&connect(&dialer, node).await?).await.ok() })
        .await;
    site.expect_unharmed();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes both processors: `deploy/test floods` runs it alone"]
async fn calls_that_are_reset_at_once_disturb_no_other_caller() {
    let site = Site::start().await;
    let (flood, dialer) = (Flood::new(), site.cluster.dialer("reader/shop"));
    let reset = Arc::new(AtomicUsize::new(0));
    for number in 0..12 {
        let target = dialer.to(&site.cluster.nodes[number % 3].address, LIMITS, None).unwrap();
        let reset = reset.clone();
        flood.add(async move {
            loop {
                let Ok(channel) = target.connect().await else { continue };
                let mut alive = true;
                while alive {
                    let calls = (0..100).map(|_| timeout(Duration::from_micros(500), ask(&channel)));
                    let ended = join_all(calls).await;
                    reset.fetch_add(ended.iter().filter(|ended| ended.is_err()).count(), Ordering::Relaxed);
                    // The node may have ended the connection because of the resets.
                    alive = !ended.iter().any(|ended| matches!(ended, Ok(Err(_))));
                }
            }
        });
    }
    sleep(Duration::from_secs(10)).await;
    assert!(reset.load(Ordering::Relaxed) > 1_000, "{reset:?}");
    site.expect_unharmed();
    drop(flood);
    site.expect_service().await;
}

/// Readers take the descriptors that they may have, and no more.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes both processors: `deploy/test floods` runs it alone"]
async fn readers_leave_descriptors_for_nodes_agents_and_admins() {
    let site = Site::start().await;
    let (flood, present) = (Flood::new(), Arc::new(AtomicUsize::new(0)));
    let allowed = site.cluster.nodes[0].limit_descriptors(600);
    let node = &site.cluster.nodes[0];
    for shop in ["reader/one", "reader/two", "reader/three"] {
        let dialer = site.cluster.dialer(shop);
        for _ in 0..300 {
            flood.add(watch(dialer.clone(), Arc::new(vec![node.address.clone()]), 0, present.clone()));
        }
    }
    until("the limit", || node.log().contains("it takes no more")).await;
    let served = present.load(Ordering::Relaxed);
    assert!(served <= 268, "{served} readers, but half of the node's room is 268");
    let agent = site.cluster.dialer("agent/r4/g/d");
    eventually("a connection of an agent", || connect(&agent, node)).await;
    let alice = site.cluster.dialer("admin/alice");
    let admin = eventually("a connection of an admin", || connect(&alice, node)).await;
    AdminClient::new(admin).list_groups(ListGroupsRequest {}).await.unwrap();
    site.expect_unharmed();
    drop(flood);
    node.limit_descriptors(allowed);
    site.expect_service().await;
}
