//! Connections between processes with real certificates.
#![allow(clippy::unwrap_used)] // in a test, an unwrap is an assertion

mod failures;
mod hosts;
mod memory;
mod own_authority;
mod revocations;
mod rights;
mod scram;
mod wire;

use rcgen::{CertificateParams, CertificateRevocationListParams, ExtendedKeyUsagePurpose, Issuer, KeyPair};
use regent_core::ids::NodeId;
use regent_pki::{Authority, Names};
use regent_proto::transport::{
    Caller, Connection, Dialer, Handshakes, Holder, Identity, Limits, NotAccepted, Process, Tls, TlsError,
    TlsFiles, TlsMode, accept, root_cause,
};
use regent_proto::v1::GetStatusRequest;
use regent_proto::v1::admin_client::AdminClient;
use std::fmt::Debug;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use time::Duration as Span;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::server::Connected;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};

const YEAR: Span = Span::days(365);
const LIMITS: Limits =
    Limits { connect: Duration::from_secs(5), ping: Duration::from_secs(5), silence: Duration::from_secs(5) };

struct Cluster {
    dir: TempDir,
    authority: Authority,
}

impl Cluster {
    fn new() -> Cluster {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::init(&dir.path().join("pki"), "shop").unwrap();
        Cluster { dir, authority }
    }

    fn issue(&self, holder: &str, lasts: Span) -> Tls {
        let identity: Identity = format!("spiffe://shop/{holder}").parse().unwrap();
        let made = self.authority.issue(identity.holder, &Names::default(), lasts).unwrap();
        self.load(&made.name, TlsMode::Required)
    }

    fn load(&self, name: &str, mode: TlsMode) -> Tls {
        let tls = Tls::load(self.files(name, mode)).unwrap();
        tls.remember_in(&self.state(name)).unwrap();
        tls
    }

    fn files(&self, name: &str, mode: TlsMode) -> TlsFiles {
        let (cert, key) = self.authority.files(name);
        TlsFiles { mode, ca: self.authority.ca(), cert, key, revoked: Some(self.authority.revoked()) }
    }

    /// The name of the authority with a key, which need not be its own.
    fn issuer(&self, key: KeyPair) -> Issuer<'static, KeyPair> {
        Issuer::from_ca_cert_pem(&std::fs::read_to_string(self.authority.ca()).unwrap(), key).unwrap()
    }

    fn key(&self) -> KeyPair {
        KeyPair::from_pem(&std::fs::read_to_string(self.dir.path().join("pki/ca.key")).unwrap()).unwrap()
    }

    /// Makes a certificate that `regent pki` does not make.
    fn issue_unusual(
        &self,
        holder: &str,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Result<Tls, TlsError> {
        let (mut params, own) = (CertificateParams::default(), KeyPair::generate().unwrap());
        change(&mut params);
        let identity = format!("spiffe://shop/{holder}");
        params.subject_alt_names = vec![rcgen::SanType::URI(identity.try_into().unwrap())];
        let files = self.files("unusual", TlsMode::Required);
        let certificate = params.signed_by(&own, &self.issuer(self.key())).unwrap();
        std::fs::write(&files.cert, certificate.pem()).unwrap();
        std::fs::write(&files.key, own.serialize_pem()).unwrap();
        Tls::load(files)
    }

    /// The directory in which a process keeps what it has to remember.
    fn state(&self, name: &str) -> PathBuf {
        let dir = self.dir.path().join(format!("{name}.state"));
        std::fs::create_dir_all(&dir).unwrap();
        dir
    }
}

/// A revocation list that has expired. What it revokes stays revoked.
fn old_list(issuer: &Issuer<'_, KeyPair>, serials: &[u128]) -> String {
    let past = time::OffsetDateTime::now_utc() - Span::days(30);
    let revoked = |serial: &u128| rcgen::RevokedCertParams {
        serial_number: serial.to_be_bytes().to_vec().into(),
        revocation_time: past,
        reason_code: None,
        invalidity_date: None,
    };
    let list = CertificateRevocationListParams {
        this_update: past,
        next_update: past + Span::days(1),
        crl_number: 9u64.into(),
        issuing_distribution_point: None,
        revoked_certs: serials.iter().map(revoked).collect(),
        key_identifier_method: rcgen::KeyIdMethod::Sha256,
    };
    list.signed_by(issuer).unwrap().pem().unwrap()
}

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

fn handshakes(most: usize) -> Handshakes {
    Handshakes { on: Handle::current(), most }
}

/// Accepts connections, and passes them on.
async fn serve(tls: Option<Tls>) -> (String, mpsc::Receiver<Connection>) {
    serve_with(tls, 1_024).await
}

/// The same with so many handshakes at a time.
async fn serve_with(tls: Option<Tls>, most: usize) -> (String, mpsc::Receiver<Connection>) {
    let (listener, address) = listen().await;
    let (accepted, connections) = mpsc::channel(16);
    let handshakes = handshakes(most);
    tokio::spawn(async move {
        let mut incoming = std::pin::pin!(accept(TcpListenerStream::new(listener), tls, handshakes));
        while let Some(Ok(connection)) = incoming.next().await {
            accepted.send(connection).await.unwrap();
        }
    });
    (address, connections)
}

/// Calls a server, and returns how it knows the caller, or why the caller was not accepted.
async fn call(client: Option<Tls>, server: Option<Tls>, node: Option<u64>) -> Result<Caller, String> {
    let (address, mut connections) = serve(server).await;
    let target = Dialer::new(client).to(&address, LIMITS, node.map(NodeId)).unwrap();
    let calling = async {
        let channel = target.connect().await.map_err(|error| root_cause(&error))?;
        let answer = AdminClient::new(channel).get_status(GetStatusRequest::default()).await;
        Err(answer.err().map_or_else(|| "an answer".to_owned(), |status| root_cause(&status)))
    };
    let known = async { Ok(connections.recv().await.unwrap().connect_info()) };
    tokio::select! {
        biased;
        known = known => known,
        refused = calling => refused,
    }
}

#[tokio::test]
async fn both_sides_know_each_other_by_the_names_in_their_certificates() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.issue("node/east/1", YEAR), cluster.issue("node/west/2", YEAR));
    let admin = cluster.issue("admin/alice", YEAR);
    let caller = call(Some(two.clone()), Some(one.clone()), Some(1)).await.unwrap();
    assert_eq!(caller.identity.as_ref().unwrap().to_string(), "spiffe://shop/node/west/2");
    caller.expect(&Process::Node(NodeId(2))).unwrap();
    let impostor = caller.expect(&Process::Node(NodeId(3))).unwrap_err().to_string();
    assert_eq!(impostor, "spiffe://shop/node/west/2 must not speak for node 3");
    // A wrong address must not lead to the wrong witness.
    let wrong = call(Some(two.clone()), Some(one.clone()), Some(3)).await.unwrap_err();
    assert!(wrong.contains("expected node 3 at this address, got 1"), "{wrong}");
    let person = call(Some(two), Some(admin.clone()), None).await.unwrap_err();
    assert!(person.contains("expected a node at this address"), "{person}");
    assert!(call(Some(admin), Some(one), None).await.is_ok());
}

#[tokio::test]
async fn an_expired_certificate_stops_persons_but_no_process() {
    let cluster = Cluster::new();
    let (now, past) = (cluster.issue("node/east/1", YEAR), Span::seconds(-60));
    let (node, agent) = (cluster.issue("node/west/2", past), cluster.issue("agent/east/orders/a", past));
    for process in [node.clone(), agent] {
        assert!(call(Some(process), Some(now.clone()), None).await.is_ok());
    }
    assert!(call(Some(now.clone()), Some(node), None).await.is_ok());
    for person in ["reader/shop", "operator/olga", "admin/alice"] {
        let refused = call(Some(cluster.issue(person, past)), Some(now.clone()), None).await.unwrap_err();
        assert!(refused.contains("has expired"), "{person}: {refused}");
    }
}

#[tokio::test]
async fn strangers_are_refused() {
    let (cluster, other) = (Cluster::new(), Cluster::new());
    let node = cluster.issue("node/east/1", YEAR);
    let stranger = other.issue("node/west/2", YEAR);
    let refused = call(Some(stranger.clone()), Some(node.clone()), None).await.unwrap_err();
    assert!(refused.contains("not from an authority that is trusted here"), "{refused}");
    let refused = call(None, Some(node.clone()), None).await.unwrap_err();
    // HTTP/2 says the second when the connection ends while a request is made. The next test has callers that wait
    // for the reason.
    let expected = ["may accept only TLS", "broken pipe"];
    assert!(expected.iter().any(|words| refused.contains(words)), "{refused}");
    let plain = call(Some(node.clone()), None, None).await;
    assert!(plain.is_ok(), "the server without TLS has the connection, but cannot read it");
}

/// With a request on its way, the caller could not tell whether it was carried out.
#[tokio::test]
async fn a_caller_learns_that_it_is_refused_before_it_sends_a_request() {
    let cluster = Cluster::new();
    let node = cluster.issue("node/east/1", YEAR);
    let (good, old) = (cluster.issue("admin/alice", YEAR), cluster.issue("admin/old", Span::seconds(-60)));
    let tomorrow = time::OffsetDateTime::now_utc() + Span::days(1);
    let early = cluster.issue_unusual("admin/early", |params| params.not_before = tomorrow).unwrap();
    assert!(early.advice().unwrap().contains("is not valid yet"));
    let revoked = cluster.issue("admin/eve", YEAR);
    cluster.authority.revoke("admin.eve", false).unwrap();
    node.look().unwrap();
    let ask = async |address: &str, tls| {
        let target = Dialer::new(tls).to(address, LIMITS, None).unwrap().that_accepts();
        let channel = target.connect().await.map_err(|error| {
            assert!(NotAccepted::find(&error).is_some(), "{error:?}");
            root_cause(&error)
        })?;
        let mut health = HealthClient::new(channel);
        health.check(HealthCheckRequest::default()).await.unwrap();
        Ok::<_, String>(())
    };
    let begun = Instant::now();
    // Some nodes also accept callers without TLS.
    for tls in [None, Some(cluster.load("node.1", TlsMode::Optional))] {
        assert_eq!(ask(&serve_health(tls).await, None).await, Ok(()));
    }
    let address = serve_health(Some(node)).await;
    assert_eq!(ask(&address, Some(good)).await, Ok(()));
    for (tls, expected) in [
        (None, "may accept only TLS"),
        (Some(old), "has expired"),
        (Some(early), "is not valid yet"),
        (Some(revoked), "is revoked"),
    ] {
        let refused = ask(&address, tls).await.unwrap_err();
        assert!(refused.contains(expected), "{refused}");
    }
    assert!(begun.elapsed() < Duration::from_secs(2), "one side waited for the other: {:?}", begun.elapsed());
}

/// Otherwise a client would give up while its node restarts.
#[tokio::test]
async fn a_node_that_only_closes_connections_has_not_refused_the_caller() {
    let cluster = Cluster::new();
    let (listener, address) = listen().await;
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    for tls in [None, Some(cluster.issue("admin/alice", YEAR))] {
        let target = Dialer::new(tls).to(&address, LIMITS, None).unwrap().that_accepts();
        let error = target.connect().await.unwrap_err();
        assert_eq!(NotAccepted::find(&error), None, "{error:?}");
    }
}

/// The library would name its documentation.
#[tokio::test]
async fn a_connection_that_ends_suddenly_says_so_in_words() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.issue("node/east/1", YEAR), cluster.issue("node/west/2", YEAR));
    let (address, mut connections) = serve(Some(one)).await;
    let mut connection = Dialer::new(Some(two)).to(&address, LIMITS, None).unwrap().open().await.unwrap();
    drop(connections.recv().await.unwrap());
    let ended = connection.read(&mut [0]).await.unwrap_err().to_string();
    assert!(ended.starts_with("the connection was closed: "), "{ended}");
}

/// A node with a service that answers.
async fn serve_health(tls: Option<Tls>) -> String {
    let (listener, address) = listen().await;
    let server = tonic::transport::Server::builder().add_service(tonic_health::server::health_reporter().1);
    let incoming = accept(TcpListenerStream::new(listener), tls, handshakes(1_024));
    tokio::spawn(server.serve_with_incoming(incoming));
    address
}

#[tokio::test]
async fn files_are_read_again_and_wrong_ones_change_nothing() {
    let cluster = Cluster::new();
    let node = cluster.issue("node/east/1", YEAR);
    let before = node.expires_unix_ms();
    assert!(!node.look().unwrap());
    cluster.authority.renew("node.1", Span::days(700), false).unwrap();
    assert!(node.look().unwrap() && node.expires_unix_ms() > before);
    let (cert, key) = cluster.authority.files("node.1");
    cluster.issue("node/west/2", YEAR);
    let (other_cert, other_key) = cluster.authority.files("node.2");
    let [good, other] = [&key, &other_key].map(|key| std::fs::read_to_string(key).unwrap());
    for (file, text, expected) in [
        (&key, "no key", "has no private key"),
        (&key, other.as_str(), "it belongs to another one"),
        (&cert, "no certificate", "has no certificate"),
        (&cluster.authority.revoked(), "", "has no revocation list: expected PEM, as `regent pki` writes it"),
    ] {
        let former = std::fs::read(file).unwrap();
        std::fs::write(file, text).unwrap();
        let error = node.look().unwrap_err().to_string();
        assert!(error.contains(&file.display().to_string()) && error.contains(expected), "{error}");
        assert!(!error.contains(&good) && !error.contains(&other));
        std::fs::write(file, former).unwrap();
    }
    std::fs::copy(other_cert, cert).unwrap();
    std::fs::copy(other_key, key).unwrap();
    let error = node.look().unwrap_err().to_string();
    assert!(error.contains("expected the certificate of spiffe://shop/node/east/1, got"), "{error}");
    assert!(call(Some(node.clone()), Some(node), None).await.is_ok());
}

#[test]
fn a_certificate_for_another_use_is_refused_in_words() {
    let cluster = Cluster::new();
    let for_clients = |params: &mut CertificateParams| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    };
    assert!(cluster.issue_unusual("admin/alice", for_clients).is_ok());
    let error = cluster.issue_unusual("node/east/1", for_clients).unwrap_err().to_string();
    assert!(error.contains("it lacks an extended key usage"), "{error}");
}

#[test]
fn a_key_that_every_user_can_read_is_reported() {
    let cluster = Cluster::new();
    let (tls, (_, key)) = (cluster.issue("node/east/1", YEAR), cluster.authority.files("node.1"));
    for (mode, is_reported) in [(0o600, false), (0o640, false), (0o644, true)] {
        std::fs::set_permissions(&key, Permissions::from_mode(mode)).unwrap();
        let advice = tls.advice();
        assert_eq!(advice.is_some_and(|what| what.contains("every user")), is_reported, "{mode:o}");
    }
}

#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<String>>>);

impl Visit for Lines {
    fn record_debug(&mut self, _: &Field, value: &dyn Debug) {
        self.0.lock().unwrap().push(format!("{value:?}"));
    }
}

impl tracing::Subscriber for Lines {
    fn enabled(&self, _: &tracing::Metadata<'_>) -> bool {
        true
    }

    fn event(&self, event: &tracing::Event<'_>) {
        event.record(&mut self.clone());
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

#[tokio::test]
async fn the_log_confirms_new_files() {
    let (cluster, other) = (Cluster::new(), Cluster::new());
    let node = cluster.issue("node/east/1", YEAR);
    cluster.issue("admin/eve", YEAR);
    let look = || {
        let lines = Lines::default();
        assert!(tracing::subscriber::with_default(lines.clone(), || node.look()).unwrap());
        lines.0.lock().unwrap().join("\n")
    };
    cluster.authority.renew("node.1", Span::hours(100), false).unwrap();
    assert_eq!(look(), "the new tls_cert is in force (days until it expires: 4)");
    cluster.authority.revoke("admin.eve", false).unwrap();
    assert_eq!(look(), "the new tls_revoked is in force (revoked certificates: 1)");
    let both = [&cluster, &other].map(|of| std::fs::read_to_string(of.authority.ca()).unwrap()).concat();
    std::fs::write(cluster.authority.ca(), both).unwrap();
    assert_eq!(look(), "the new tls_ca is in force (authorities: 2)");
}

/// Otherwise a cluster with certificates for a few days would never be healthy.
#[test]
fn a_new_certificate_needs_no_renewal_even_if_it_lasts_for_a_day() {
    let cluster = Cluster::new();
    for (id, lasts, due) in [
        (1, YEAR, false),
        (2, Span::days(13), false),
        (3, Span::days(1), false),
        (4, Span::hours(1), true),
        (5, Span::hours(-1), true),
    ] {
        let tls = cluster.issue(&format!("node/east/{id}"), lasts);
        assert_eq!((tls.needs_renewal(), tls.advice().is_some()), (due, due), "{lasts}");
    }
}

#[tokio::test]
async fn a_cluster_can_move_over_and_no_peer_can_go_back() {
    let cluster = Cluster::new();
    cluster.issue("node/east/1", YEAR);
    let two = cluster.issue("node/west/2", YEAR);
    let one = cluster.load("node.1", TlsMode::Optional);
    let without = call(None, Some(one.clone()), None).await.unwrap();
    assert_eq!(without.identity, None);
    let plain = || one.plain_peers(Instant::now()).into_keys().map(|peer| peer.process).collect::<Vec<_>>();
    assert_eq!(plain(), [None::<Process>]);
    without.expect(&Process::Node(NodeId(2))).unwrap();
    assert_eq!(plain(), [Some(Process::Node(NodeId(2)))]);
    call(Some(two), Some(one.clone()), None).await.unwrap();
    assert!(plain().is_empty(), "node 2 has moved over");
    let refused = without.expect(&Process::Node(NodeId(2))).unwrap_err().to_string();
    assert!(refused.contains("has used TLS before"), "{refused}");
    // The memory survives a restart, and an operator can clear it.
    let memory = cluster.state("node.1").join("tls-peers");
    eventually(|| std::fs::read_to_string(&memory).is_ok_and(|text| text == "node/2\n")).await;
    assert!(cluster.load("node.1", TlsMode::Optional).remembers(&Process::Node(NodeId(2))));
    std::fs::write(&memory, "").unwrap();
    one.look().unwrap();
    without.expect(&Process::Node(NodeId(2))).unwrap();
}

/// Otherwise the status would miss a script that connects once an hour.
#[tokio::test]
async fn a_peer_without_tls_is_remembered_for_a_day() {
    let cluster = Cluster::new();
    cluster.issue("node/east/1", YEAR);
    let one = cluster.load("node.1", TlsMode::Optional);
    let now = Instant::now();
    let since = |hours: u64| {
        let peers = one.plain_peers(now + Duration::from_secs(hours * 3_600));
        peers.into_values().map(|since| since.as_secs() / 3_600).collect::<Vec<_>>()
    };
    let connected = call(None, Some(one.clone()), None).await.unwrap();
    assert_eq!(since(30), [0], "a connection may last");
    drop(connected);
    assert_eq!(since(31), [0]);
    assert_eq!(since(54), [23]);
    assert!(since(55).is_empty());
}

#[tokio::test]
async fn of_many_peers_without_tls_the_latest_are_remembered() {
    let cluster = Cluster::new();
    cluster.issue("node/east/1", YEAR);
    let one = cluster.load("node.1", TlsMode::Optional);
    let (address, mut connections) = serve(Some(one.clone())).await;
    for id in 1..=300 {
        let mut stream = TcpStream::connect(&address).await.unwrap();
        stream.write_all(b"P").await.unwrap();
        let connection = connections.recv().await.unwrap();
        connection.caller().expect(&Process::Node(NodeId(id))).unwrap();
    }
    let peers = one.plain_peers(Instant::now()).into_keys().filter_map(|peer| peer.process);
    let expected: Vec<_> = (45..=300).map(|id| Process::Node(NodeId(id))).collect();
    assert_eq!(peers.collect::<Vec<_>>(), expected);
}

/// A server of the first release: HTTP/2 without TLS.
#[tokio::test]
async fn a_node_without_tls_is_called_without_it_while_that_is_optional() {
    let cluster = Cluster::new();
    cluster.issue("node/east/1", YEAR);
    let (listener, address) = listen().await;
    let health = tonic_health::server::health_reporter().1;
    let server = tonic::transport::Server::builder().add_service(health);
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    for (mode, expected, round_trips) in [(TlsMode::Optional, true, 3), (TlsMode::Required, false, 2)] {
        let dialer = Dialer::new(Some(cluster.load("node.1", mode)));
        assert_eq!(dialer.round_trips(), round_trips);
        let target = dialer.to(&address, LIMITS, Some(NodeId(2))).unwrap();
        let connected = target.connect().await;
        assert_eq!(connected.is_ok(), expected, "{mode:?}: {connected:?}");
        if let Err(error) = connected {
            assert!(root_cause(&error).contains("does not speak TLS"), "{error:?}");
        }
    }
}

#[tokio::test]
async fn a_slow_handshake_delays_no_other_caller() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.issue("node/east/1", YEAR), cluster.issue("node/west/2", YEAR));
    let (address, mut connections) = serve(Some(one)).await;
    let mut silent = Vec::new();
    for _ in 0..50 {
        silent.push(TcpStream::connect(&address).await.unwrap());
    }
    let begun = Instant::now();
    let target = Dialer::new(Some(two)).to(&address, LIMITS, None).unwrap();
    let _channel = target.connect().await.unwrap();
    connections.recv().await.unwrap();
    assert!(begun.elapsed() < Duration::from_secs(2), "{:?}", begun.elapsed());
    // The node does not keep the silent ones.
    let mut byte = [0];
    let closed = tokio::time::timeout(Duration::from_secs(20), silent[0].read(&mut byte)).await.unwrap();
    assert!(matches!(closed, Ok(0) | Err(_)));
}

/// Otherwise callers that begin handshakes and do not go on would keep agents out.
#[tokio::test]
async fn some_of_too_many_handshakes_end() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.issue("node/east/1", YEAR), cluster.issue("node/west/2", YEAR));
    let (address, mut connections) = serve_with(Some(one), 10).await;
    let begun = Instant::now();
    let mut silent = Vec::new();
    for _ in 0..30 {
        silent.push(TcpStream::connect(&address).await.unwrap());
    }
    let target = Dialer::new(Some(two)).to(&address, LIMITS, None).unwrap();
    let _channel = target.connect().await.unwrap();
    connections.recv().await.unwrap();
    // The node sends nothing, so only a closed connection can be read. Chance decides which ones are closed.
    eventually(|| silent.iter().any(|silent| silent.try_read(&mut [0]).is_ok())).await;
    assert!(begun.elapsed() < Duration::from_secs(2), "{:?}", begun.elapsed());
}

/// HTTP/2 would wait for them for ever, and they would keep their places.
#[tokio::test]
async fn callers_that_do_not_begin_with_http_2_are_cut_off() {
    const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    let cluster = Cluster::new();
    let (node, reader) = (cluster.issue("node/east/1", YEAR), cluster.issue("reader/shop", YEAR));
    let mut callers = Vec::new();
    for (server, client) in [(Some(node), Some(reader)), (None, None)] {
        let target = Dialer::new(client).to(&serve_health(server).await, LIMITS, None).unwrap();
        for said in [PREFACE, &PREFACE[..10], b""] {
            let mut caller = target.open().await.unwrap();
            caller.write_all(said).await.unwrap();
            caller.flush().await.unwrap();
            callers.push((said, caller));
        }
    }
    // Those with the whole preface come last. They were opened before the others, so a limit would have ended them too.
    callers.sort_by_key(|(said, _)| said.len());
    for (said, mut caller) in callers {
        let is_idle = said.len() == PREFACE.len();
        let limit = if is_idle { Duration::from_millis(100) } else { Duration::from_secs(20) };
        let end = async { while caller.read(&mut [0; 256]).await.is_ok_and(|more| more > 0) {} };
        let ended = tokio::time::timeout(limit, end).await;
        assert_eq!(ended.is_err(), is_idle, "after {} bytes", said.len());
    }
}

#[test]
fn an_identity_has_one_spelling() {
    for good in ["node/east/1", "agent/east/orders/a", "reader/shop", "operator/o.b", "admin/Alice_1"] {
        let text = format!("spiffe://shop/{good}");
        assert_eq!(text.parse::<Identity>().unwrap().to_string(), text);
    }
    for bad in [
        "",
        "spiffe://shop",
        "spiffe://shop/node/east/0",
        "spiffe://shop/node/east/01",
        "spiffe://shop/node/east/+1",
        "spiffe://shop/node/east/1/",
        "spiffe://shop/node/east",
        "spiffe://Shop/node/east/1",
        "SPIFFE://shop/node/east/1",
        "spiffe://shop/agent/east/orders",
        "spiffe://shop/admin/a%20b",
        "spiffe://shop/admin/",
        "spiffe://shop/root/alice",
    ] {
        assert!(bad.parse::<Identity>().is_err(), "{bad}");
    }
}

#[test]
fn holders_are_processes_or_persons() {
    let holder = |text: &str| text.parse::<Identity>().unwrap().holder;
    assert!(matches!(holder("spiffe://shop/node/east/1"), Holder::Node { .. }));
    assert_eq!(holder("spiffe://shop/admin/alice").process(), None);
}

async fn eventually(done: impl Fn() -> bool) {
    let begun = Instant::now();
    while !done() {
        assert!(begun.elapsed() < Duration::from_secs(20));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// The paths of a certificate are in error messages, so they must exist as they are written.
#[test]
fn a_missing_file_is_named_with_its_key() {
    let nowhere = |name: &str| Path::new("/nowhere").join(name);
    let (ca, cert, key) = (nowhere("ca.pem"), nowhere("cert.pem"), nowhere("key.pem"));
    let files = TlsFiles { mode: TlsMode::Required, ca, cert, key, revoked: None };
    let error = Tls::load(files).unwrap_err().to_string();
    assert!(error.starts_with("tls_ca: cannot read /nowhere/ca.pem: "), "{error}");
}
