//! One writing session, and the search for the primary.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};
use tokio_postgres::SimpleQueryRow;
use tokio_util::sync::CancellationToken;

use super::PATIENCE;
use super::connection::{Connection, NoAnswer};
use crate::clock::now_ns;
use crate::cluster::topology::instance;
use crate::history::{History, Outcome, Receipt};

/// The timeline of the server's writes. On a standby, this is an error.
pub(super) const TIMELINE: &str =
    "('x' || substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8))::bit(32)::int";
/// How long after a failed connection the next attempt comes.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Session {
    pub name: String,
    pub region: &'static str,
    pub connections: Vec<Connection>,
    pub primary: watch::Receiver<Option<usize>>,
    pub history: History,
    pub stop: CancellationToken,
}

impl Session {
    pub async fn run(mut self, period: Duration, phase: Duration) {
        let start = Instant::now() + phase;
        sleep(phase).await;
        let connections: Vec<Arc<Connection>> =
            std::mem::take(&mut self.connections).into_iter().map(Arc::new).collect();
        let mut pace = interval_at(start, period);
        // Sessions that an outage has held up together keep their phases.
        pace.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let stop = self.stop.clone();
        let mut keepers: JoinSet<()> = connections
            .iter()
            .map(|connection| keep_connected(connection.clone(), period.max(RETRY_PAUSE)))
            .collect();
        while stop.run_until_cancelled(pace.tick()).await.is_some() {
            let Some(target) = *self.primary.borrow_and_update() else { continue };
            self.write(&connections[target], target).await;
        }
        keepers.shutdown().await;
    }

    async fn write(&self, connection: &Connection, target: usize) {
        let mut primary = self.primary.clone();
        let changed = async { drop(primary.wait_for(|now| *now != Some(target)).await) };
        tokio::pin!(changed);
        // A row only counts as sent when there is a connection. The session does not wait for a server that
        // is no longer primary.
        let connected = tokio::select! {
            connected = connection.connect() => connected.is_ok(),
            () = &mut changed => false,
        };
        if !connected {
            return;
        }
        let id = self.history.invoke(&self.name, self.region, target);
        let sql = insert(id, self.region, target);
        let (outcome, given_up) = tokio::select! {
            answer = connection.ask(&sql, PATIENCE) => (outcome(answer), false),
            () = changed => (Outcome::Unknown("the primary changed".into()), true),
            _ = self.stop.cancelled() => (Outcome::Unknown("the writer stopped".into()), true),
        };
        self.history.complete(&self.name, id, outcome);
        if given_up {
            connection.abandon().await;
        }
    }
}

/// The statement that writes a row, and returns what is needed to find it again.
pub(super) fn insert(id: u64, client: &str, target: usize) -> String {
    format!(
        "INSERT INTO regent_writes(id, client, instance, timeline) VALUES ({id}, '{client}', '{}', {TIMELINE}) \
         RETURNING timeline, pg_current_wal_insert_lsn() - '0/0', pg_current_xact_id()",
        instance(target),
    )
}

pub(super) fn outcome(answer: Result<Vec<SimpleQueryRow>, NoAnswer>) -> Outcome {
    let at_ns = now_ns();
    match answer {
        Ok(rows) => match rows.first().and_then(|row| receipt(row, at_ns)) {
            Some(receipt) => Outcome::Acknowledged(receipt),
            None => Outcome::Unknown("an answer without the row".into()),
        },
        Err(NoAnswer::Unknown(why)) => Outcome::Unknown(why),
        Err(refused) => Outcome::Failed(refused.to_string()),
    }
}

fn receipt(row: &SimpleQueryRow, at_ns: u64) -> Option<Receipt> {
    let number = |column| row.get(column)?.parse::<u64>().ok();
    // The records of the WAL have the lower half of the transaction id.
    let xid = number(2)? & 0xffff_ffff;
    Some(Receipt { at_ns, timeline: number(0)? as u32, lsn: number(1)?, xid })
}

/// Keeps a connection open.
async fn keep_connected(connection: Arc<Connection>, pause: Duration) {
    loop {
        // A write sees the error itself. This loop only tries again.
        let _ = connection.connect().await;
        sleep(pause).await;
    }
}

/// Asks all instances continuously, and publishes the primary on the newest timeline.
pub(super) async fn find_primary(
    connections: Vec<Connection>,
    primary: watch::Sender<Option<usize>>,
    pause: Duration,
) {
    let newest = Arc::new(std::sync::Mutex::new(0));
    let primary = Arc::new(primary);
    let ask = |(index, connection): (usize, Connection)| {
        let (newest, primary) = (newest.clone(), primary.clone());
        async move {
            loop {
                match timeline_if_primary(&connection).await {
                    Ok(Some(timeline)) => publish(&newest, &primary, timeline, index),
                    Ok(None) => {}
                    Err(_) => sleep(RETRY_PAUSE).await,
                }
                sleep(pause).await;
            }
        }
    };
    futures::future::join_all(connections.into_iter().enumerate().map(ask)).await;
}

fn publish(
    newest: &std::sync::Mutex<u32>,
    primary: &watch::Sender<Option<usize>>,
    timeline: u32,
    index: usize,
) {
    let mut newest = newest.lock().expect("nothing panics while it holds the newest timeline");
    if timeline > *newest {
        *newest = timeline;
        primary.send_replace(Some(index));
    }
}

async fn timeline_if_primary(connection: &Connection) -> Result<Option<u32>, NoAnswer> {
    let sql = format!("SELECT CASE WHEN NOT pg_is_in_recovery() THEN {TIMELINE} END");
    let rows = connection.ask(&sql, PATIENCE).await?;
    Ok(rows.first().and_then(|row| row.get(0)).and_then(|timeline| timeline.parse().ok()))
}
