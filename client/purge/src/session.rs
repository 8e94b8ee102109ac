//! Streams commits from the primary. Whatever goes wrong ends the session, and the next one begins with a full purge.

use crate::database::{Database, Slot};
use crate::decide::changes::{Catalog, Decoder};
use crate::decide::schedule::Schedule;
use crate::decide::tags::Tags;
use crate::decide::view::Primary;
use crate::source::Source;
use crate::wire::{Purpose, Wire};
use crate::{Role, Shared};
use anyhow::{Context, Result, bail, ensure};
use bytes::Buf;
use regent_daemon::now;
use regent_proto::transport::warn_rarely;
use regent_runtime::lock::Lock;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const TICK: Duration = Duration::from_millis(100);
const POLL: Duration = Duration::from_millis(250);
const CATALOG_INTERVAL: Duration = Duration::from_secs(1);
/// Between full purges while there is no usable slot yet.
const BLIND_INTERVAL: Duration = Duration::from_secs(5);
/// A purger that is further behind gives up its slot, and with it the WAL.
const MOST_LAG_BYTES: u64 = 1 << 30;
/// `wal_sender_timeout` does not cover the time between creating a slot and streaming it. PostgreSQL 13 lacks this.
const LIMIT_IDLE_TIME: &str =
    "SELECT set_config(name, '5s', false) FROM pg_settings WHERE name = 'idle_session_timeout'";

pub(crate) async fn follow(shared: Arc<Shared>, source: Arc<Source>) {
    let mut views = source.view.subscribe();
    loop {
        let primary = views.borrow().primary.clone();
        if let Some(primary) = primary {
            let problem = tokio::select! {
                Err(error) = Box::pin(run(&shared, &source, &primary)) => format!("{error:#}"),
                _ = views.wait_for(|view| view.primary.as_ref() != Some(&primary)) => "the primary has changed".to_owned(),
            };
            let problem =
                format!("not reading changes from {} at {}: {problem}", primary.name, primary.address);
            warn_rarely(problem.clone());
            source.progress.locked().role = Role::Disconnected(problem);
        }
        sleep(POLL).await;
    }
}

async fn run(shared: &Shared, source: &Source, primary: &Primary) -> Result<Infallible> {
    let config = shared.config();
    let mut database = Database::open(&source.group, primary, &config).await?;
    wait_as_spare(shared, source, &mut database).await?;
    let catalog = database.catalog().await?;
    let mut wire = Wire::connect(&primary.address, &config, Purpose::Replication).await?;
    let [_, timeline] = wire.row("IDENTIFY_SYSTEM").await?;
    let [pid] = wire.row("SELECT pg_backend_pid()").await?;
    wire.rows::<0>(LIMIT_IDLE_TIME).await?;
    let start = start_stream(shared, source, &mut database, &mut wire).await?;
    tracing::info!(
        "reading the changes of {} tables from {}, after a full purge",
        catalog.len(),
        primary.name
    );
    let everything = Tags::of_tables(catalog.keys());
    source.progress.locked().activate(everything.clone());
    let schedule = Mutex::new(Schedule::new(everything, start, config.settle()));
    let session = Session { shared, source, catalog, schedule, timeline: timeline.parse()?, pid };
    tokio::select! {
        failure = session.read(wire, start) => failure,
        failure = session.inspect(database) => failure,
        never = session.dispatch() => Ok(never),
    }
}

/// The slot's name is the lock between purgers.
async fn wait_as_spare(shared: &Shared, source: &Source, database: &mut Database) -> Result<()> {
    let mut covered = now();
    loop {
        match database.slot().await? {
            Slot::Absent => return Ok(()),
            Slot::Starting if now() < covered + BLIND_INTERVAL => {}
            // Its creator may be dead: a server process that waits for a lock does not notice.
            Slot::Starting => {
                purge_blindly(shared, source, database).await?;
                covered = now();
            }
            Slot::Streaming { .. } => {
                if std::mem::replace(&mut source.progress.locked().role, Role::Spare) != Role::Spare {
                    tracing::info!(
                        "another purger holds the slot {}; this one is a spare",
                        database.slot_name
                    );
                }
            }
        }
        sleep(POLL).await;
    }
}

async fn purge_blindly(shared: &Shared, source: &Source, database: &mut Database) -> Result<()> {
    shared.purge(&Tags::of_tables(database.catalog().await?.keys()));
    let problem = "the new slot waits for long transactions to end, and everything is purged every 5 s meanwhile. \
                   Look for them in pg_stat_activity";
    warn_rarely(problem.to_owned());
    let mut progress = source.progress.locked();
    progress.role = Role::Disconnected(problem.to_owned());
    progress.full_purges += 1;
    Ok(())
}

/// Returns the LSN after which the stream has every commit.
async fn start_stream(
    shared: &Shared,
    source: &Source,
    database: &mut Database,
    wire: &mut Wire,
) -> Result<u64> {
    let slot = database.slot_name.clone();
    let create = format!("CREATE_REPLICATION_SLOT {slot} TEMPORARY LOGICAL pgoutput NOEXPORT_SNAPSHOT");
    let mut creation = Box::pin(wire.run(&create));
    let [_, start] = loop {
        match timeout(BLIND_INTERVAL, &mut creation).await {
            Ok(rows) => break rows?.pop().context("it created no slot")?,
            Err(_) => purge_blindly(shared, source, database).await?,
        }
        ensure!(!matches!(database.slot().await?, Slot::Absent), "the slot is gone");
    };
    drop(creation);
    let options = "proto_version '1', publication_names 'regent_purge'";
    wire.rows::<0>(&format!("START_REPLICATION SLOT {slot} LOGICAL 0/0 ({options})")).await?;
    let (high, low) = start.split_once('/').context("it sent an invalid LSN")?;
    Ok((u64::from_str_radix(high, 16)? << 32) | u64::from_str_radix(low, 16)?)
}

struct Session<'a> {
    shared: &'a Shared,
    source: &'a Source,
    catalog: Catalog,
    schedule: Mutex<Schedule>,
    timeline: u32,
    /// Of the WAL sender.
    pid: String,
}

impl Session<'_> {
    /// Acknowledges what it has read, not what is purged: no cache holds back WAL.
    async fn read(&self, mut wire: Wire, mut position: u64) -> Result<Infallible> {
        let mut decoder = Decoder::new(self.catalog.clone());
        let mut acknowledge_at = now();
        loop {
            if now() >= acknowledge_at {
                wire.acknowledge(position).await?;
                acknowledge_at = now() + POLL;
            }
            let Ok(message) = timeout(POLL, wire.receive()).await else { continue };
            let (b'd', mut body) = message? else { continue };
            if body.try_get_u8()? == b'k' {
                position = position.max(body.try_get_u64()?);
                // A shutdown waits for the reply to this keepalive.
                if body.last() == Some(&1) {
                    acknowledge_at = now();
                }
                continue;
            }
            // Two LSNs and a time come first.
            let change = body.get(24..).unwrap_or_default();
            let Some(commit) = decoder.decode(change).context("cannot decode a change")? else { continue };
            position = position.max(commit.lsn);
            if !commit.tags.is_empty() {
                self.schedule.locked().commit(&commit);
                self.source.progress.locked().commits += 1;
            }
        }
    }

    async fn inspect(&self, mut database: Database) -> Result<Infallible> {
        let mut compared = now();
        loop {
            let snapshot = database.snapshot().await?;
            self.schedule.locked().observe_primary(&snapshot, now());
            if now() >= compared + CATALOG_INTERVAL {
                compared = now();
                self.compare(&database.published().await?)?;
                match database.slot().await? {
                    Slot::Streaming { pid, lag_bytes } if pid == self.pid => {
                        ensure!(lag_bytes <= MOST_LAG_BYTES, "skipping more than 1 GB of unread WAL");
                        self.source.progress.locked().slot_lag_bytes = lag_bytes;
                    }
                    _ => bail!("the slot is gone"),
                }
            }
            sleep(POLL).await;
        }
    }

    fn compare(&self, published: &Catalog) -> Result<()> {
        // The next session's full purge will not know these.
        for table in self.catalog.keys().filter(|table| !published.contains_key(*table)) {
            self.shared.purge(&Tags::of_tables([table]));
            tracing::warn!(
                "{table} is no longer published. If it was recreated, add it with `regent-purge --print-sql`"
            );
        }
        ensure!(*published == self.catalog, "the published tables have changed");
        Ok(())
    }

    async fn dispatch(&self) -> Infallible {
        loop {
            self.purge_due();
            sleep(TICK).await;
        }
    }

    fn purge_due(&self) {
        let mut schedule = self.schedule.locked();
        let arrived = schedule.observe_standbys(self.source.view.borrow().replayed_on(self.timeline), now());
        self.shared.purge_where_free(&arrived);
        self.shared.purge(&schedule.due(now()));
        self.source.progress.locked().replay_wait = schedule.replay_wait(now());
    }
}
