//! What the daemons outside the cluster have in common: the proxy, the name server and the purger. They read the
//! nodes' status, and no lease or failover waits for them.

pub mod http;
mod keys;
mod nodes;
mod program;
pub mod tls;

pub use keys::{Common, Node, duration, read_token};
pub use nodes::{NoRoutes, Nodes, Unions, union_routes};
pub use program::{Daemon, Finding, MOST_HTTP_CONNECTIONS, run};

use std::sync::LazyLock;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::task::AbortOnDropHandle;

/// A connection with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// Dropping it ends the task.
pub type Task = AbortOnDropHandle<()>;

/// A panic of the task ends the process.
pub fn spawn(name: &'static str, task: impl Future + Send + 'static) -> Task {
    Task::new(regent_runtime::task::essential(name, task))
}

/// Monotonic time since the first call.
pub fn now() -> Duration {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed()
}
