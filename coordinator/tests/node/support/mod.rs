//! A cluster of real processes on loopback, and what the tests need to query it.

mod agent;
mod cluster;
mod lease;

pub use agent::{Agent, Words};
pub use cluster::{Cluster, Node, TOKEN, config_text, free_address};

use std::future::Future;
use std::time::{Duration, Instant};

/// The time limit for everything, long enough for a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(60);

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
