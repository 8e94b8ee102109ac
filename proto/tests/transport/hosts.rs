//! Host names whose name server is slow, silent or changes its answer.

use super::LIMITS;
use regent_proto::transport::{Dialer, Host, Limits, Target};
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};

/// The name server of one name. A lookup hangs until the test gives its answer.
struct NameServer {
    host: Host,
    answers: mpsc::Sender<io::Result<Vec<SocketAddr>>>,
    lookups: Arc<AtomicUsize>,
}

impl NameServer {
    fn new(name: &str) -> NameServer {
        let (answers, queue) = mpsc::channel();
        let (queue, lookups) = (Mutex::new(queue), Arc::new(AtomicUsize::new(0)));
        let count = lookups.clone();
        let host = Host::with_resolver(name, move |_| {
            count.fetch_add(1, Ordering::SeqCst);
            queue.lock().unwrap().recv().map_err(io::Error::other)?
        });
        NameServer { host, answers, lookups }
    }

    fn answer(&self, addresses: &[SocketAddr]) {
        self.answers.send(Ok(addresses.to_vec())).unwrap();
    }

    fn target(&self, port: u16, limits: Limits) -> Target {
        Dialer::default().to(&format!("{}:{port}", self.host), limits, None).unwrap()
    }

    async fn until_lookup(&self, number: usize) {
        let deadline = Instant::now() + LIMITS.connect;
        while self.lookups.load(Ordering::SeqCst) < number {
            assert!(Instant::now() < deadline, "lookup {number} has not begun");
            self.host.refresh();
            sleep(Duration::from_millis(5)).await;
        }
    }
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Another address with this port that drops packets, because its queue of connections is full.
async fn dropping(port: u16) -> (SocketAddr, (TcpListener, Vec<TcpStream>)) {
    let address = SocketAddr::from(([127, 0, 0, 2], port));
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(address).unwrap();
    let (listener, mut queued) = (socket.listen(1).unwrap(), Vec::new());
    while let Ok(stream) = timeout(Duration::from_millis(200), TcpStream::connect(address)).await {
        queued.push(stream.unwrap());
    }
    (address, (listener, queued))
}

#[tokio::test]
async fn a_known_address_is_enough_while_lookups_hang_or_fail() {
    let ((_listener, address), names) = (listen().await, NameServer::new("known.test"));
    names.answer(&[address]);
    names.until_lookup(2).await;
    for _ in 0..20 {
        names.target(address.port(), LIMITS).open().await.unwrap();
    }
    assert_eq!(names.lookups.load(Ordering::SeqCst), 2, "one lookup of a name hangs at a time");
    names.answers.send(Err(io::Error::other("no such name"))).unwrap();
    names.until_lookup(3).await;
    names.target(address.port(), LIMITS).open().await.unwrap();
}

#[tokio::test]
async fn a_lookup_may_take_longer_than_an_attempt_to_connect() {
    let ((_listener, address), names) = (listen().await, NameServer::new("slow.test"));
    let hasty = names.target(address.port(), Limits { connect: Duration::from_millis(20), ..LIMITS });
    let error = hasty.open().await.map(drop).unwrap_err();
    assert_eq!(error.to_string(), "no name server has answered for slow.test yet");
    names.answer(&[address]);
    names.target(address.port(), LIMITS).open().await.unwrap();
}

#[tokio::test]
async fn a_name_without_an_address_is_named_with_the_reason() {
    let names = NameServer::new("unknown.test");
    names.answers.send(Err(io::Error::other("no such name"))).unwrap();
    let error = names.target(1, LIMITS).open().await.map(drop).unwrap_err();
    assert_eq!(error.to_string(), "the name unknown.test has no address: no such name");
}

#[tokio::test]
async fn a_name_that_moves_is_followed_within_the_attempt() {
    let ((_listener, new), names) = (listen().await, NameServer::new("moved.test"));
    let (old, _held) = dropping(new.port()).await;
    names.answer(&[old]);
    names.host.address().await.unwrap();
    names.answer(&[new]);
    let stream = timeout(LIMITS.connect, names.host.connect(new.port(), LIMITS.silence)).await;
    assert_eq!(stream.unwrap().unwrap().peer_addr().unwrap(), new);
    assert_eq!(names.host.known(), [new]);
}

#[tokio::test]
async fn an_address_that_drops_packets_does_not_hold_up_the_others() {
    let ((_listener, working), names) = (listen().await, NameServer::new("both.test"));
    let (silent, _held) = dropping(working.port()).await;
    names.answer(&[silent, working]);
    // The shortest limit that a node has. A busy machine may miss it, and a node tries again too.
    let limits = Limits { connect: Duration::from_millis(300), silence: Duration::from_secs(60), ..LIMITS };
    let (target, deadline) = (names.target(working.port(), limits), Instant::now() + LIMITS.connect);
    while let Err(error) = target.open().await {
        assert!(Instant::now() < deadline, "{error}");
    }
    names.answer(&[silent, working]);
    names.until_lookup(3).await;
    assert_eq!(names.host.known(), [working, silent], "the address that works stays the first");
}

#[test]
fn a_lookup_that_hangs_does_not_delay_the_end_of_a_runtime() {
    let names = NameServer::new("hanging.test");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(names.until_lookup(1));
    let (ended, end) = mpsc::channel();
    std::thread::spawn(move || {
        drop(runtime);
        ended.send(()).unwrap();
    });
    end.recv_timeout(LIMITS.connect).unwrap();
}
