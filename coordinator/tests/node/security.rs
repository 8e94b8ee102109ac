//! Who may call a node that requires TLS. Callers have real certificates.

use super::support::{
    Cluster, LIMITS, PATIENCE, YEAR, config_text, eventually, free_address, hello_of_agent, hello_of_node,
    issue, led, load, until,
};
use hyper_util::rt::TokioIo;
use rcgen::{CertificateParams, Issuer, KeyPair, SanType};
use regent_pki::{Authority, Names};
use regent_proto::raft::Envelope;
use regent_proto::raft::raft_client::RaftClient;
use regent_proto::rights::{ROLES, Right, TABLE};
use regent_proto::transport::{Dialer, Identity, Tls};
use regent_proto::v1::admin_client::AdminClient;
use regent_proto::v1::witness_client::WitnessClient;
use regent_proto::v1::{
    AddNodeRequest, CreateGroupRequest, GetPrimaryRequest, GetStatusRequest, SetPausedRequest,
};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use time::OffsetDateTime;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::codegen::http::uri::{PathAndQuery, Uri};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use tower::service_fn;

/// The host name in the certificate of the node. Only a caller that does not know Regent's identities looks at it.
const HOST: &str = "localhost";

/// One node of three, which requires TLS. The others do not run, so nothing can change.
struct Node {
    address: String,
    authority: Authority,
    dir: TempDir,
    process: Child,
}

impl Node {
    async fn start() -> Node {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::init(&dir.path().join("pki"), "test").unwrap();
        let addresses: Vec<String> = (0..3).map(|_| free_address()).collect();
        let identity: Identity = "spiffe://test/node/r1/1".parse().unwrap();
        let names = Names { hosts: vec![HOST.to_owned()], ..Names::default() };
        authority.issue(identity.holder, &names, YEAR).unwrap();
        let (cert, key) = authority.files("node.1");
        let [ca, revoked] = [authority.ca(), authority.revoked()];
        let tls =
            format!("tls_ca = {ca:?}\ntls_cert = {cert:?}\ntls_key = {key:?}\ntls_revoked = {revoked:?}\n");
        let config = dir.path().join("node.toml");
        std::fs::write(&config, tls + &config_text(1, dir.path(), &addresses, 50)).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_regentd"));
        let log = std::fs::File::create(dir.path().join("log")).unwrap();
        command.arg("--config").arg(&config).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        let process = command.spawn().unwrap();
        let node = Node { address: addresses[0].clone(), authority, dir, process };
        let admin = AdminClient::new(node.caller("admin/first"));
        eventually("the node", || async { admin.clone().get_status(GetStatusRequest::default()).await.ok() })
            .await;
        node
    }

    /// The connection of a new caller.
    fn caller(&self, holder: &str) -> Channel {
        let name = issue(&self.authority, holder, YEAR);
        self.connect(Some(load(&self.authority, &name)))
    }

    fn connect(&self, tls: Option<Tls>) -> Channel {
        Dialer::new(tls).to(&self.address, LIMITS, None).unwrap().connect_lazily()
    }

    /// A connection with TLS, on which the caller shows no certificate.
    fn connect_without_certificate(&self) -> Channel {
        let mut authorities = RootCertStore::empty();
        authorities.add(CertificateDer::from_pem_file(self.authority.ca()).unwrap()).unwrap();
        let mut config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_protocol_versions(&[&TLS13])
            .unwrap()
            .with_root_certificates(authorities)
            .with_no_client_auth();
        config.alpn_protocols = vec![b"h2".to_vec()];
        let (tls, address) = (TlsConnector::from(Arc::new(config)), self.address.clone());
        let open = move |_: Uri| {
            let (tls, address) = (tls.clone(), address.clone());
            async move {
                let stream = TcpStream::connect(address).await?;
                tls.connect(ServerName::try_from(HOST).unwrap(), stream).await.map(TokioIo::new)
            }
        };
        let endpoint = Endpoint::from_shared(format!("http://{}", self.address)).unwrap();
        endpoint.connect_with_connector_lazy(service_fn(open))
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        if std::thread::panicking() {
            eprintln!("{}", self.log());
        }
    }
}

/// A certificate that is valid only from tomorrow on. `regent pki` makes none like that.
fn issue_for_tomorrow(authority: &Authority, holder: &str) -> Tls {
    let dir = authority.ca().parent().unwrap().to_owned();
    let read = |name: &str| std::fs::read_to_string(dir.join(name)).unwrap();
    let issuer = KeyPair::from_pem(&read("ca.key")).unwrap();
    let issuer = Issuer::from_ca_cert_pem(&read("ca.pem"), issuer).unwrap();
    let (own, tomorrow) = (KeyPair::generate().unwrap(), OffsetDateTime::now_utc() + time::Duration::days(1));
    let mut params = CertificateParams::default();
    (params.not_before, params.not_after) = (tomorrow, tomorrow + YEAR);
    let identity = format!("spiffe://{}/{holder}", authority.cluster());
    params.subject_alt_names = vec![SanType::URI(identity.try_into().unwrap())];
    let name = format!("tomorrow.{}", holder.replace('/', "."));
    let (cert, key) = authority.files(&name);
    std::fs::write(cert, params.signed_by(&own, &issuer).unwrap().pem()).unwrap();
    std::fs::write(key, own.serialize_pem()).unwrap();
    load(authority, &name)
}

/// Calls any RPC with a message that has only a name in it. Most calls refuse that, after the look at the rights.
async fn call(channel: &Channel, rpc: &str, name: &str) -> Result<(), Status> {
    let mut grpc = tonic::client::Grpc::new(channel.clone());
    let ready = tokio::time::timeout(PATIENCE, grpc.ready()).await.unwrap();
    ready.map_err(|error| Status::unavailable(error.to_string()))?;
    let mut request = Request::new(GetPrimaryRequest { group: name.to_owned(), ..Default::default() });
    request.set_timeout(Duration::from_secs(5));
    let codec = tonic_prost::ProstCodec::<GetPrimaryRequest, GetPrimaryRequest>::default();
    let path = PathAndQuery::try_from(format!("/{rpc}")).unwrap();
    grpc.server_streaming(request, path, codec).await.map(drop)
}

/// Whether the caller has no right to the call. A node that speaks for another one has the right to the call.
fn is_denied(answer: &Result<(), Status>) -> bool {
    let denied = |status: &Status| status.code() == Code::PermissionDenied;
    answer.as_ref().is_err_and(|status| denied(status) && !status.message().contains("must not speak for"))
}

/// A holder of each role, in the order of the columns.
const HOLDERS: [&str; 5] =
    ["node/r2/2", "agent/r1/orders/a", "reader/webshop", "operator/olga", "admin/alice"];
/// The holders that are processes. The others are persons.
const PROCESSES: usize = 2;

/// Calls every RPC, for the caller's own group and for another one.
async fn expect_rights(caller: &Channel, column: usize) {
    for (rpc, rights) in &TABLE {
        let expected = match rights[column] {
            Right::No => [false, false],
            Right::Own => [true, false],
            Right::All => [true, true],
        };
        // Only agents have groups of their own. Nothing else may get a valid name, or it would do something.
        let groups = if rights.contains(&Right::Own) { ["orders", "other"] } else { ["Not a name"; 2] };
        // The stream of an agent has its own test.
        let groups = if rpc.ends_with("/Attend") { ["Not a name"; 1].to_vec() } else { groups.to_vec() };
        for (group, may) in groups.into_iter().zip(expected) {
            let answer = call(caller, rpc, group).await;
            let name = HOLDERS[column];
            assert_eq!(!is_denied(&answer), may, "{name} calls {rpc} for {group:?}: {answer:?}");
        }
    }
}

#[tokio::test]
async fn each_role_gets_what_the_table_says() {
    let node = Node::start().await;
    for (column, (role, name)) in ROLES.iter().zip(HOLDERS).enumerate() {
        assert!(name.starts_with(role));
        expect_rights(&node.caller(name), column).await;
    }
    let unknown = call(&node.caller("admin/bob"), "regent.v1.Admin/Destroy", "x").await.unwrap_err();
    assert_eq!(unknown.code(), Code::Unimplemented);
}

#[tokio::test]
async fn an_agent_cannot_ask_about_all_groups() {
    let node = Node::start().await;
    let agent = node.caller("agent/r1/orders/a");
    for rpc in ["regent.v1.Admin/GetStatus", "regent.v1.Leadership/Watch"] {
        // A message with an empty name has no name at all.
        assert!(is_denied(&call(&agent, rpc, "").await), "{rpc}");
    }
}

/// Their clocks may be wrong, and certificates that were issued together expire together.
#[tokio::test]
async fn nodes_and_agents_keep_their_rights_when_their_certificates_are_out_of_time() {
    let node = Node::start().await;
    for (column, name) in HOLDERS.into_iter().take(PROCESSES).enumerate() {
        let later = issue_for_tomorrow(&node.authority, name);
        let expired = issue(&node.authority, name, time::Duration::seconds(-5));
        for tls in [later, load(&node.authority, &expired)] {
            expect_rights(&node.connect(Some(tls)), column).await;
        }
    }
}

#[tokio::test]
async fn the_status_names_a_caller_until_its_certificate_is_renewed() {
    let node = Node::start().await;
    let name = issue(&node.authority, "reader/haproxy", time::Duration::minutes(10));
    for is_named in [true, false] {
        let reader = AdminClient::new(node.connect(Some(load(&node.authority, &name))));
        eventually("the status follows the certificate", || async {
            let status = reader.clone().get_status(GetStatusRequest::default()).await.ok()?;
            let names = format!("{status:?}")
                .contains("the certificate of reader.haproxy expires in less than a day");
            (names == is_named).then_some(())
        })
        .await;
        node.authority.renew(&name, YEAR, false).unwrap();
    }
}

#[tokio::test]
async fn without_a_good_certificate_no_rpc_answers() {
    let node = Node::start().await;
    let other = Authority::init(&node.dir.path().join("other"), "test").unwrap();
    let mut callers = vec![("without TLS", "", None)];
    for (column, name) in HOLDERS.into_iter().enumerate() {
        let stranger = issue(&other, name, YEAR);
        callers.push(("of another authority", name, Some(load(&other, &stranger))));
        if column >= PROCESSES {
            callers.push(("not valid yet", name, Some(issue_for_tomorrow(&node.authority, name))));
            let old = issue(&node.authority, &format!("{name}-old"), time::Duration::seconds(-5));
            callers.push(("expired", name, Some(load(&node.authority, &old))));
        }
        let revoked = issue(&node.authority, name, YEAR);
        callers.push(("revoked", name, Some(load(&node.authority, &revoked))));
        node.authority.revoke(&revoked, false).unwrap();
    }
    let last = callers.last().unwrap().2.clone();
    eventually("the revocation", || async {
        call(&node.connect(last.clone()), "regent.v1.Admin/GetStatus", "").await.err()
    })
    .await;
    let connect = |(what, name, tls)| (what, name, node.connect(tls));
    let mut callers: Vec<_> = callers.into_iter().map(connect).collect();
    callers.push(("without a certificate", "", node.connect_without_certificate()));
    for (what, name, channel) in callers {
        for (rpc, _) in &TABLE {
            let refused = call(&channel, rpc, "Not a name").await.unwrap_err();
            // The node has no chance to say more than why it closes the connection.
            assert!(
                std::error::Error::source(&refused).is_some() || refused.code() == Code::Unavailable,
                "{name}, {what}: {refused:?}"
            );
        }
    }
    // The last caller was refused for this reason, and not because of an error in its handshake.
    until("the reason in the log", || node.log().contains("it has no certificate")).await;
}

#[tokio::test]
async fn nobody_speaks_for_another_process() {
    let node = Node::start().await;
    let agent = node.caller("agent/r1/orders/a");
    for (group, region, instance, denied) in [
        ("orders", "r1", "a", false),
        ("orders", "r1", "b", true),
        ("orders", "r2", "a", true),
        ("other", "r1", "a", true),
    ] {
        let messages = tokio_stream::iter([hello_of_agent(group, region, instance)]);
        let mut answers = WitnessClient::new(agent.clone()).attend(messages).await.unwrap().into_inner();
        let ended = answers.message().await;
        let refused = ended.as_ref().is_err_and(|status| status.code() == Code::PermissionDenied);
        assert_eq!(refused, denied, "{group} {region} {instance}: {ended:?}");
    }

    let second = node.caller("node/r2/2");
    for (from, denied) in [(2, false), (3, true)] {
        let envelope = Envelope { cluster: "test".into(), from, to: 1, ..Envelope::default() };
        let refused = RaftClient::new(second.clone()).vote(envelope).await.unwrap_err();
        assert_eq!(refused.code() == Code::PermissionDenied, denied, "node {from}: {refused:?}");
        let messages = tokio_stream::iter([hello_of_node(from, 1)]);
        let mut answers = WitnessClient::new(second.clone()).confer(messages).await.unwrap().into_inner();
        let ended = answers.message().await;
        assert_eq!(ended.is_err(), denied, "node {from}: {ended:?}");
    }
}

#[tokio::test]
async fn only_a_node_states_another_caller() {
    let node = Node::start().await;
    let (second, reader) = (node.caller("node/r2/2"), node.caller("reader/webshop"));
    let alice = Some("spiffe://test/admin/alice");
    for (caller, stated, allowed) in [
        (&second, alice, true),
        (&second, Some("spiffe://test/reader/webshop"), false),
        (&second, Some("spiffe://other/admin/alice"), false),
        (&second, Some("unknown"), false),
        (&second, None, false),
        (&reader, alice, false),
        (&reader, None, false),
    ] {
        let mut request = Request::new(SetPausedRequest { group: "Not a name".into(), ..Default::default() });
        if let Some(stated) = stated {
            request.metadata_mut().insert("regent-caller", stated.parse().unwrap());
        }
        let refused = AdminClient::new(caller.clone()).set_paused(request).await.unwrap_err();
        assert_eq!(refused.code() != Code::PermissionDenied, allowed, "{stated:?}: {refused:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_is_passed_on_keeps_its_caller() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let follower = cluster.nodes.iter().find(|node| node.id != leader).unwrap();
    let authority = follower.authority();
    let [admin, reader] = ["admin/alice", "reader/webshop"]
        .map(|holder| AdminClient::new(follower.channel_as(&issue(&authority, holder, YEAR))));
    let request = CreateGroupRequest { group: "orders".into(), ..Default::default() };
    let denied = reader.clone().create_group(request.clone()).await.unwrap_err();
    assert_eq!(denied.code(), Code::PermissionDenied, "{denied}");
    assert!(denied.message().ends_with("this needs a certificate of the role admin"), "{denied}");
    led(|| async { admin.clone().create_group(request.clone()).await }).await.unwrap();
    eventually("the caller in the audit file of the leader", || async {
        let by_alice = |line: &serde_json::Value| {
            line["caller"] == "spiffe://test/admin/alice"
                && line["call"] == "regent.v1.Admin/CreateGroup"
                && line["request"]["group"] == "orders"
        };
        cluster.nodes.iter().filter(|node| node.audit("called").iter().any(by_alice)).nth(1).map(drop)
    })
    .await;
    assert!(follower.audit("refused").iter().any(|line| line["caller"] == "spiffe://test/reader/webshop"));
}

/// Any program could pose as that node.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_used_tls_is_not_added_without_it() {
    let mut cluster = Cluster::start().await;
    let new = cluster.further();
    for node in cluster.alive() {
        let mut with_tls = AdminClient::new(node.channel_as(&format!("node.{new}")));
        with_tls.get_status(GetStatusRequest::default()).await.unwrap();
    }
    let config = cluster.dir.path().join(format!("node{new}.toml"));
    let text = std::fs::read_to_string(&config).unwrap();
    let without_tls: Vec<&str> = text.lines().filter(|line| !line.starts_with("tls")).collect();
    std::fs::write(&config, without_tls.join("\n")).unwrap();
    cluster.node(new).start();
    let request = AddNodeRequest { address: cluster.nodes[new as usize - 1].address.clone() };
    let admin = cluster.nodes[0].admin();
    eventually("the node is refused", || async {
        let refused = admin.clone().add_node(request.clone()).await.unwrap_err();
        refused.message().contains("has used TLS before").then_some(())
    })
    .await;
}
