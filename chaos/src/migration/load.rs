//! Sessions that write rows with unique ids, and the record of what they were told.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use regent_proto::lock::Lock;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config, Statement};
use tokio_util::sync::CancellationToken;

use super::stage::{Side, Stage, application};
use crate::union::stage::{PATIENCE, connect, until};

const PROBE_PAUSE: Duration = Duration::from_millis(25);
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Writer {
    /// A session of the application, by its number.
    Session(usize),
    /// Writes directly to one instance of this side, however often it is refused.
    Prober(Side),
}

/// An acknowledged transaction.
#[derive(Clone, Copy, Debug)]
struct Write {
    id: i64,
    writer: Writer,
    sent: Instant,
    acknowledged: Instant,
    /// The longest wait for one of its statements.
    wait: Duration,
}

#[derive(Default)]
struct Record {
    last_id: AtomicI64,
    writes: Mutex<Vec<Write>>,
    /// Of sessions only.
    errors: Mutex<Vec<anyhow::Error>>,
    stop: CancellationToken,
}

/// Dropping it ends all writers.
pub struct Load {
    record: Arc<Record>,
    tasks: JoinSet<()>,
    sessions: usize,
}

#[derive(Debug)]
pub struct Rows {
    pub acknowledged: usize,
    pub lost: usize,
    pub doubled: usize,
}

impl Load {
    /// Spreads the sessions over `entrances`, and returns when each has written.
    pub async fn start(entrances: &[Config], sessions: usize, pause: Duration) -> anyhow::Result<Load> {
        let mut load = Load { record: Arc::default(), tasks: JoinSet::new(), sessions };
        for (number, config) in entrances.iter().cycle().take(sessions).enumerate() {
            load.tasks.spawn(keep_writing(
                load.record.clone(),
                Writer::Session(number),
                config.clone(),
                pause,
            ));
            sleep(pause / sessions as u32).await;
        }
        load.until_all_write().await?;
        // On a small machine, so many logins at once can time out.
        load.take_errors();
        Ok(load)
    }

    pub fn add_probers(&mut self, stage: &Stage) {
        for side in Side::BOTH {
            for member in stage.members(side) {
                let config = application(member.address());
                self.tasks.spawn(keep_writing(
                    self.record.clone(),
                    Writer::Prober(side),
                    config,
                    PROBE_PAUSE,
                ));
            }
        }
    }

    fn writes_since(&self, since: Instant) -> Vec<Write> {
        self.record.writes.locked().iter().filter(|write| write.sent >= since).copied().collect()
    }

    /// Waits until each session has committed a transaction that began after this call.
    pub async fn until_all_write(&self) -> anyhow::Result<()> {
        let since = Instant::now();
        until("every session writes", async || {
            let mut silent: BTreeSet<usize> = (0..self.sessions).collect();
            for write in self.writes_since(since) {
                if let Writer::Session(number) = write.writer {
                    silent.remove(&number);
                }
            }
            ensure!(
                silent.is_empty(),
                "{} do not; last error: {:?}",
                silent.len(),
                self.record.errors.locked().last()
            );
            Ok(())
        })
        .await
    }

    /// Runs a command, and returns the longest wait for a statement until all sessions have written again.
    pub async fn slowest_during(&self, stage: &Stage, flags: &str) -> anyhow::Result<Duration> {
        let since = Instant::now();
        stage.migrate(flags).await?;
        self.until_all_write().await?;
        let writes = self.record.writes.locked();
        let waits = writes.iter().filter(|write| write.acknowledged >= since).map(|write| write.wait);
        waits.max().context("nothing was written")
    }

    pub fn take_errors(&self) -> Vec<anyhow::Error> {
        std::mem::take(&mut *self.record.errors.locked())
    }

    pub fn expect_no_errors(&self, when: &str) -> anyhow::Result<()> {
        let errors: Vec<String> = self.take_errors().iter().map(|error| format!("{error:#}")).collect();
        ensure!(errors.is_empty(), "{} errors {when}: {:?}", errors.len(), BTreeSet::from_iter(&errors));
        Ok(())
    }

    /// Faults excuse errors, but not a duplicate key: that means that a sequence was left behind.
    pub fn expect_no_duplicate_keys(&self) -> anyhow::Result<()> {
        for error in self.take_errors() {
            let code = error.downcast_ref::<tokio_postgres::Error>().and_then(tokio_postgres::Error::code);
            ensure!(code != Some(&SqlState::UNIQUE_VIOLATION), "{error:#}");
        }
        Ok(())
    }

    /// Checks the probers' writes from `since` on, when `before` was the writer, until `after` accepts one.
    ///
    /// A commit happens between the request and its answer. So there were two writers if the old one acknowledged a
    /// write that was sent after the new one's first answer.
    pub async fn expect_one_writer(&self, since: Instant, before: Side, after: Side) -> anyhow::Result<()> {
        let now = Instant::now();
        until("the writer accepts a direct write", async || {
            ensure!(
                self.writes_since(now).iter().any(|write| write.writer == Writer::Prober(after)),
                "{after:?}"
            );
            Ok(())
        })
        .await?;
        let writes = self.writes_since(since);
        let answers = writes.iter().filter(|write| write.writer == Writer::Prober(after));
        let first_answer = answers.map(|write| write.acknowledged).min().context("no write")?;
        let fenced_from = if before == after { since } else { first_answer };
        let late = writes
            .iter()
            .find(|write| write.writer == Writer::Prober(after.other()) && write.sent >= fenced_from);
        ensure!(
            late.is_none(),
            "split brain: {after:?} was the writer from {fenced_from:?} on, but: {late:?}"
        );
        Ok(())
    }

    /// Lets the transactions in flight end.
    pub async fn stop(&mut self) -> anyhow::Result<()> {
        self.record.stop.cancel();
        while let Some(ended) = self.tasks.join_next().await {
            ended?;
        }
        Ok(())
    }

    /// Compares a side with what was acknowledged before this call. A row without its update counts as lost.
    pub async fn rows(&self, stage: &Stage, side: Side) -> anyhow::Result<Rows> {
        let acknowledged: Vec<i64> = self.record.writes.locked().iter().map(|write| write.id).collect();
        let client = connect(&stage.direct(side).await?).await?;
        let query = "select id, count(*), bool_and(updates = 1)
            from (select id, 1 as updates from keyed union all select id, updates from keyless) as written group by id";
        let rows = client.query(query, &[]).await?;
        let is_whole: BTreeMap<i64, bool> = rows.iter().map(|row| (row.get(0), row.get(2))).collect();
        Ok(Rows {
            acknowledged: acknowledged.len(),
            lost: acknowledged.iter().filter(|id| is_whole.get(*id) != Some(&true)).count(),
            doubled: rows.iter().filter(|row| row.get::<_, i64>(1) > 1).count(),
        })
    }

    /// Returns the number of acknowledged rows.
    pub async fn expect_each_row_once(&self, stage: &Stage, side: Side) -> anyhow::Result<usize> {
        let rows = Box::pin(self.rows(stage, side)).await?;
        ensure!(rows.lost + rows.doubled == 0, "{}: {rows:?}", side.name());
        Ok(rows.acknowledged)
    }
}

impl Record {
    fn note(&self, writer: Writer, error: anyhow::Error) {
        if matches!(writer, Writer::Session(_)) {
            self.errors.locked().push(error);
        }
    }
}

async fn keep_writing(record: Arc<Record>, writer: Writer, config: Config, pause: Duration) {
    while !record.stop.is_cancelled() {
        if let Err(error) = Box::pin(use_connection(&record, writer, &config, pause)).await {
            record.note(writer, error);
            sleep(RECONNECT_PAUSE).await;
        }
    }
}

async fn use_connection(
    record: &Record,
    writer: Writer,
    config: &Config,
    pause: Duration,
) -> anyhow::Result<()> {
    let client = connect(config).await?;
    let insert = client.prepare("insert into keyed (id) values ($1)").await?;
    while !record.stop.is_cancelled() {
        let id = record.last_id.fetch_add(1, Ordering::Relaxed) + 1;
        let sent = Instant::now();
        match timeout(PATIENCE, write(&client, &insert, id)).await? {
            Ok(wait) => {
                let acknowledged = Instant::now();
                record.writes.locked().push(Write { id, writer, sent, acknowledged, wait });
            }
            Err(error) => {
                record.note(writer, error.into());
                if client.batch_execute("rollback").await.is_err() {
                    break;
                }
            }
        }
        sleep(pause).await;
    }
    Ok(())
}

/// A prepared statement in autocommit, or an explicit transaction that updates a table without a key.
async fn write(client: &Client, insert: &Statement, id: i64) -> Result<Duration, tokio_postgres::Error> {
    if id % 5 != 0 {
        let sent = Instant::now();
        client.execute(insert, &[&id]).await?;
        return Ok(sent.elapsed());
    }
    let insert = format!("insert into keyless values ({id})");
    let update = format!("update keyless set updates = updates + 1 where id = {id}");
    let mut longest = Duration::ZERO;
    for statement in ["begin", insert.as_str(), update.as_str(), "commit"] {
        let sent = Instant::now();
        client.batch_execute(statement).await?;
        longest = longest.max(sent.elapsed());
    }
    Ok(longest)
}
