//! Sessions that know only one server. They continue to write to it in any case, and wait for each answer as
//! long as it takes. An old primary must be fenced from clients like these, because they do not hear of a
//! failover.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::connection::{Account, Connection};
use super::session::{RETRY_PAUSE, insert, outcome};
use super::{PACE, SESSIONS, Workload};
use crate::history::{History, Outcome};

/// Longer than any run.
const AS_LONG_AS_IT_TAKES: Duration = Duration::from_secs(86_400);

/// The only server that the sessions know, and where they run.
pub struct Known {
    pub region: &'static str,
    /// The server's position among the instances.
    pub instance: usize,
    pub address: SocketAddr,
    pub runtime: Handle,
}

impl Workload {
    pub fn start_stubborn(known: Known, account: &Account, history: &History) -> Workload {
        let stop = CancellationToken::new();
        let mut tasks = JoinSet::new();
        for number in 0..SESSIONS {
            let session = Session {
                name: format!("stubborn-{}-{number}", known.region),
                region: known.region,
                instance: known.instance,
                connection: Connection::new(known.address, account),
                history: history.clone(),
                stop: stop.clone(),
            };
            tasks.spawn_on(session.run(), &known.runtime);
        }
        Workload { stop, tasks }
    }
}

struct Session {
    name: String,
    region: &'static str,
    instance: usize,
    connection: Connection,
    history: History,
    stop: CancellationToken,
}

impl Session {
    async fn run(self) {
        let stop = self.stop.clone();
        while !stop.is_cancelled() {
            let rest = if self.connection.connect().await.is_ok() { self.write().await } else { RETRY_PAUSE };
            stop.run_until_cancelled(sleep(rest)).await;
        }
    }

    /// Writes one row. Returns how long to wait until the next.
    async fn write(&self) -> Duration {
        let id = self.history.invoke(&self.name, self.region, self.instance);
        let sql = insert(id, self.region, self.instance);
        let answer = self.stop.run_until_cancelled(self.connection.ask(&sql, AS_LONG_AS_IT_TAKES)).await;
        let outcome = answer.map_or_else(|| Outcome::Unknown("the writer stopped".into()), outcome);
        self.history.complete(&self.name, id, outcome);
        PACE
    }
}
