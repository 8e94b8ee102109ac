//! A cluster of real processes on loopback, and what the tests need to query it.

mod agent;
mod cluster;
mod lease;

pub use agent::{Agent, Words};
pub use cluster::{Cluster, Node, TOKEN, config_text, free_address};

use regent_core::ids::NodeId;
use regent_core::log::level::Level;
use regent_pki::{Authority, Names};
use regent_proto::convert::NodeHello;
use regent_proto::transport::{Identity, Limits, Tls, TlsFiles, TlsMode};
use regent_proto::v1::{AgentMessage, Hello, NodeMessage, agent_message};
use std::time::{Duration, Instant};
use tokio_stream::{Stream, StreamExt};

/// The time limit for everything, long enough for a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(60);
pub const LIMITS: Limits = Limits { connect: PATIENCE, ping: PATIENCE, silence: PATIENCE };
pub const YEAR: time::Duration = time::Duration::days(365);

/// Repeats `ask` until it returns a value.
pub async fn eventually<T, F: Future<Output = Option<T>>>(what: &str, ask: impl Fn() -> F) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(answer) = ask().await {
            return answer;
        }
        assert!(Instant::now() < deadline, "in vain: {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

pub async fn until(what: &str, holds: impl Fn() -> bool) {
    eventually(what, || async { holds().then_some(()) }).await;
}

/// The answer to a call that needs the Raft leader. On a busy machine, another node can be elected at any
/// time. Such a call then asks to be tried again, and this does so.
pub async fn led<T, F>(call: impl Fn() -> F) -> Result<T, tonic::Status>
where
    F: Future<Output = Result<tonic::Response<T>, tonic::Status>>,
{
    eventually("an answer of the Raft leader", || async {
        match call().await {
            Err(status) if status.code() == tonic::Code::Unavailable => None,
            answer => Some(answer.map(tonic::Response::into_inner)),
        }
    })
    .await
}

/// A call with [`PATIENCE`] as its time limit.
pub fn patient<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(PATIENCE);
    request
}

/// Expects this code, and `part` in the message.
#[track_caller]
pub fn expect(status: &tonic::Status, code: tonic::Code, part: &str) {
    assert_eq!(status.code(), code, "{status}");
    assert!(status.message().contains(part), "{status}: expected {part:?}");
}

/// A stream that stays open after these messages.
pub fn open_after<T>(messages: Vec<T>) -> impl Stream<Item = T> {
    tokio_stream::iter(messages).chain(tokio_stream::pending())
}

pub fn hello_of_node(from: u64, to: u64) -> NodeMessage {
    let (from, to, level) = (NodeId(from), NodeId(to), Level::PRESENT);
    NodeHello { cluster: "test".into(), from, to, level, takes_several: true }.into()
}

/// The first message of an agent to node 1.
pub fn hello_of_agent(group: &str, region: &str, instance: &str) -> AgentMessage {
    let (group, instance, region) = (group.into(), instance.into(), region.into());
    let (cluster, address) = ("test".into(), "db:5432".into());
    let hello = Hello { cluster, to: 1, group, instance, region, address, tags: None, life: None };
    AgentMessage { message: Some(agent_message::Message::Hello(hello)) }
}

pub fn issue(authority: &Authority, holder: &str, lasts: time::Duration) -> String {
    let identity: Identity = format!("spiffe://{}/{holder}", authority.cluster()).parse().unwrap();
    authority.issue(identity.holder, &Names::default(), lasts).unwrap().name
}

pub fn load(authority: &Authority, name: &str) -> Tls {
    let (cert, key) = authority.files(name);
    let (mode, ca) = (TlsMode::Required, authority.ca());
    Tls::load(TlsFiles { mode, ca, cert, key, revoked: None }).unwrap()
}
