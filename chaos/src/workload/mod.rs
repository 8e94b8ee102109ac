//! Writers: several sessions in each of some regions. Each writes one row in a transaction.
//!
//! A session keeps an open connection to every instance, like a pool with several hosts. (A session on a
//! standby becomes writable when the standby is promoted.) It writes to the instance that says that it is
//! primary. A write can lack an answer when the primary changes, or after [`PATIENCE`]. Its outcome is then
//! *unknown*, never failed.

pub mod application;
mod connection;
#[cfg(feature = "harness")]
pub mod irregular;
mod open;
mod plain;
mod psql;
mod session;
pub mod stubborn;
#[cfg(feature = "harness")]
pub mod versions;

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::history::History;
pub use connection::Account;
use connection::Connection;
pub use open::{OpenSession, open_session};
pub use plain::PlainSession;

/// Sessions in each region. Each writes at most every [`PACE`], which is a row every 10 ms where the primary
/// is near. More sessions would not measure a gap better. They would take processor time from servers and
/// links.
const SESSIONS: usize = 2;
const PACE: Duration = Duration::from_millis(20);
/// How often a client asks an instance whether it is primary.
const ASKING: Duration = Duration::from_millis(10);
/// The limit for an answer.
const PATIENCE: Duration = Duration::from_secs(2);

/// How often writers act.
#[derive(Clone, Copy)]
pub struct Pace {
    /// The time between two rows of a session.
    rows: Duration,
    /// The time between two questions to an instance.
    asking: Duration,
    /// In each region.
    sessions: usize,
}

impl Pace {
    /// Measures a write gap to about 10 ms.
    pub const FINE: Pace = Pace { rows: PACE, asking: ASKING, sessions: SESSIONS };
    /// As fine, from as many sessions as an application has. Each has a connection to every server.
    pub const BUSY: Pace = Pace { rows: Duration::from_secs(1), sessions: 100, ..Pace::FINE };
    /// Several rows in every lease, and no more than unoptimised programs can carry on two processors.
    pub const STEADY: Pace =
        Pace { rows: Duration::from_millis(40), asking: Duration::from_millis(60), ..Pace::FINE };
    /// Enough for limits of a second. It leaves processor time for clients with new connections.
    pub const COARSE: Pace =
        Pace { rows: Duration::from_millis(100), asking: Duration::from_millis(80), ..Pace::FINE };
}

/// The writers of one region, and what they need.
pub struct Clients {
    pub region: &'static str,
    /// Each instance's address as seen from there, in the order of the regions.
    pub instances: Vec<SocketAddr>,
    pub runtime: Handle,
}

/// Running writers. They stop when this is dropped.
pub struct Workload {
    stop: CancellationToken,
    tasks: JoinSet<()>,
}

impl Workload {
    pub fn start(clients: Vec<Clients>, account: &Account, history: &History) -> Workload {
        Workload::start_at(Pace::FINE, clients, account, history)
    }

    pub fn start_at(pace: Pace, clients: Vec<Clients>, account: &Account, history: &History) -> Workload {
        let stop = CancellationToken::new();
        let mut tasks = JoinSet::new();
        for Clients { region, instances, runtime } in clients {
            // Tasks that start from here on run in that region, and so do the tasks that they start.
            let _there = runtime.enter();
            let (primary, known) = watch::channel(None);
            let asking: Vec<Connection> =
                instances.iter().map(|address| Connection::new(*address, account)).collect();
            spawn(&mut tasks, &stop, session::find_primary(asking, primary, pace.asking));
            for number in 0..pace.sessions {
                let connections =
                    instances.iter().map(|address| Connection::new(*address, account)).collect();
                let session = session::Session {
                    name: format!("writer-{region}-{number}"),
                    region,
                    connections,
                    primary: known.clone(),
                    history: history.clone(),
                    stop: stop.clone(),
                };
                // The sessions start at different times, so that together they write evenly.
                tasks.spawn(session.run(pace.rows, pace.rows * number as u32 / pace.sessions as u32));
            }
        }
        Workload { stop, tasks }
    }

    /// Stops the writers. Writes without an answer by then are unknown.
    pub async fn stop(mut self) {
        self.stop.cancel();
        while self.tasks.join_next().await.is_some() {}
    }
}

impl Drop for Workload {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

fn spawn(tasks: &mut JoinSet<()>, stop: &CancellationToken, work: impl Future<Output = ()> + Send + 'static) {
    let stop = stop.clone();
    tasks.spawn(async move {
        stop.run_until_cancelled(work).await;
    });
}

/// The table to which the clients write.
pub struct Table;

impl Table {
    pub const CREATE: &str = "CREATE TABLE IF NOT EXISTS regent_writes(id bigint PRIMARY KEY, client text, \
        instance text, timeline int, written_at timestamptz DEFAULT clock_timestamp())";

    /// SQL for a superuser that lets writers in. It creates their role, and the table as the role's own.
    pub fn let_in(account: &Account) -> String {
        let Account { user, password, .. } = account;
        format!(
            "CREATE ROLE {user} LOGIN PASSWORD '{password}';\nGRANT CREATE ON SCHEMA public TO {user};\n\
             SET ROLE {user};\n{};\n",
            Table::CREATE
        )
    }

    /// Reads the numbers of the rows on a server.
    pub async fn rows(
        address: SocketAddr,
        account: &Account,
    ) -> anyhow::Result<std::collections::BTreeSet<u64>> {
        let connection = Connection::new(address, account);
        let rows = connection.ask("SELECT id FROM regent_writes", Duration::from_secs(60)).await?;
        rows.iter().map(|row| Ok(row.get(0).context("a row without id")?.parse()?)).collect()
    }
}
