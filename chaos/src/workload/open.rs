//! A session that is open before the first fault, and commits for as long as its connection lives.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::Account;
use super::connection::{Connection, NoAnswer};
use super::session::{insert, outcome};
use crate::history::{History, Outcome};

const PACE: Duration = Duration::from_millis(50);
/// This is long on purpose: the session shows what a frozen server answers when it continues.
const PATIENCE: Duration = Duration::from_secs(600);

pub struct OpenSession {
    connection: Connection,
    target: usize,
    region: &'static str,
}

/// Opens a session from a client in `region` to the instance `target`, which is at `address`.
pub async fn open_session(
    address: SocketAddr,
    account: &Account,
    target: usize,
    region: &'static str,
) -> anyhow::Result<OpenSession> {
    let connection = Connection::new(address, account);
    connection.connect().await.with_context(|| format!("a session from {region}"))?;
    Ok(OpenSession { connection, target, region })
}

impl OpenSession {
    /// Commits until it is stopped, or its connection ends.
    pub async fn run(self, history: History, stop: CancellationToken) {
        let name = format!("open-{}", self.region);
        let mut pace = interval(PACE);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while stop.run_until_cancelled(pace.tick()).await.is_some() {
            let id = history.invoke(&name, self.region, self.target);
            let sql = insert(id, self.region, self.target);
            let (outcome, over) = match stop.run_until_cancelled(self.connection.ask(&sql, PATIENCE)).await {
                Some(answer) => {
                    let over = !matches!(answer, Ok(_) | Err(NoAnswer::Refused(_)));
                    (outcome(answer), over)
                }
                None => (Outcome::Unknown("the session stopped".into()), true),
            };
            history.complete(&name, id, outcome);
            if over {
                return;
            }
        }
    }
}
