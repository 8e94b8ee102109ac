//! Streams commits from the primary. Whatever goes wrong ends the session, and the next one begins with a full purge.

use crate::cache::State;
use crate::database::{Database, Slot};
use crate::decide::changes::Decoder;
use crate::decide::outbox::OVERDUE;
use crate::decide::schedule::Schedule;
use crate::decide::survey::Survey;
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
const FIRST_RETRY: Duration = Duration::from_millis(50);
const CATALOG_INTERVAL: Duration = Duration::from_secs(1);
/// Between purges of what the stream does not cover: all while there is no usable slot yet, or single tables.
const BLIND_INTERVAL: Duration = Duration::from_secs(5);
/// A purger that is further behind gives up its slot, and with it the WAL.
const MOST_LAG_BYTES: u64 = 1 << 30;
/// `wal_sender_timeout` does not cover the time between creating a slot and streaming it. PostgreSQL 13 lacks this.
const LIMIT_IDLE_TIME: &str =
    "SELECT set_config(name, '5s', false) FROM pg_settings WHERE name = 'idle_session_timeout'";

pub(crate) async fn follow(shared: Arc<Shared>, source: Arc<Source>) {
    let mut views = source.view.subscribe();
    let mut pause = FIRST_RETRY;
    loop {
        let primary = views.borrow().primary.clone();
        if let Some(primary) = &primary {
            let problem = tokio::select! {
                Err(error) = Box::pin(run(&shared, &source, primary)) => format!("{error:#}"),
                _ = views.wait_for(|view| view.primary.as_ref() != Some(primary)) => "the primary has changed".to_owned(),
            };
            let problem =
                format!("not reading changes from {} at {}: {problem}", primary.name, primary.address);
            warn_rarely(problem.clone());
            source.progress.locked().role = Role::Disconnected(problem);
        }
        // A new primary refuses only until its promotion has ended.
        let is_new = timeout(pause, views.wait_for(|view| view.primary != primary)).await.is_ok();
        pause = if is_new { FIRST_RETRY } else { POLL.min(pause + pause / 4) };
    }
}

async fn run(shared: &Shared, source: &Source, primary: &Primary) -> Result<Infallible> {
    let config = shared.config();
    let mut database = Database::open(&source.group, primary, &config).await?;
    wait_as_spare(shared, source, &mut database).await?;
    let survey = database.required_survey().await?;
    note_survey(source, &survey);
    let mut wire = Wire::connect(&primary.address, &config, Purpose::Replication).await?;
    let [_, timeline] = wire.row("IDENTIFY_SYSTEM").await?;
    let [pid, version] = wire.row("SELECT pg_backend_pid(), current_setting('server_version_num')").await?;
    wire.rows::<0>(LIMIT_IDLE_TIME).await?;
    let start = start_stream(shared, source, &mut database, &mut wire, version.parse()?).await?;
    tracing::info!(
        "reading the changes of {} tables from {}, after a full purge",
        survey.tables.len(),
        primary.name
    );
    let everything = survey.everything();
    source.progress.locked().activate(everything.clone());
    let schedule = Mutex::new(Schedule::new(everything, start, config.settle()));
    let session = Session { shared, source, schedule, timeline: timeline.parse()?, pid };
    tokio::select! {
        failure = session.read(wire, Decoder::new(survey.catalog()), start) => failure,
        failure = Box::pin(session.inspect(database, survey)) => failure,
        never = session.cover() => Ok(never),
        never = Box::pin(session.repair(primary)) => Ok(never),
        never = session.dispatch() => Ok(never),
    }
}

fn note_survey(source: &Source, survey: &Survey) {
    for problem in survey.problems() {
        warn_rarely(format!("group {}: {problem}", source.group));
    }
    source.progress.locked().survey = survey.clone();
}

/// The slot's name is the lock between purgers.
async fn wait_as_spare(shared: &Shared, source: &Source, database: &mut Database) -> Result<()> {
    let mut covered = now();
    let mut survey_at = now();
    loop {
        match database.slot().await? {
            Slot::Absent => {
                if !database.has_better_spare(shared.count_caches(State::is_lost)).await? {
                    return Ok(());
                }
            }
            Slot::Starting if now() < covered + BLIND_INTERVAL => {}
            // Its creator may be dead: a server process that waits for a lock does not notice.
            Slot::Starting => {
                purge_blindly(shared, source, database).await?;
                covered = now();
            }
            Slot::Streaming { .. } if now() < survey_at => {}
            Slot::Streaming { .. } => {
                note_survey(source, &database.required_survey().await?);
                survey_at = now() + CATALOG_INTERVAL;
                if std::mem::replace(&mut source.progress.locked().role, Role::Spare) != Role::Spare {
                    tracing::info!(
                        "another purger holds the slot {}; this one is a spare",
                        database.slot_name
                    );
                }
            }
        }
        database.offer(shared.count_caches(|state| !state.is_reached())).await?;
        sleep(POLL).await;
    }
}

async fn purge_blindly(shared: &Shared, source: &Source, database: &mut Database) -> Result<()> {
    shared.purge(&database.required_survey().await?.everything());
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
    version: u32,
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
    let messages = if version >= 140_000 { ", messages 'true'" } else { "" };
    let options = format!("proto_version '1', publication_names 'regent_purge'{messages}");
    wire.rows::<0>(&format!("START_REPLICATION SLOT {slot} LOGICAL 0/0 ({options})")).await?;
    let (high, low) = start.split_once('/').context("it sent an invalid LSN")?;
    Ok((u64::from_str_radix(high, 16)? << 32) | u64::from_str_radix(low, 16)?)
}

struct Session<'a> {
    shared: &'a Shared,
    source: &'a Source,
    schedule: Mutex<Schedule>,
    timeline: u32,
    /// Of the WAL sender.
    pid: String,
}

impl Session<'_> {
    /// Acknowledges what it has read, not what is purged: no cache holds back WAL.
    async fn read(&self, mut wire: Wire, mut decoder: Decoder, mut position: u64) -> Result<Infallible> {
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

    async fn inspect(&self, mut database: Database, mut survey: Survey) -> Result<Infallible> {
        database.withdraw_offer().await?;
        // Limits the full purges if a spare offers itself and then cannot stream.
        let earliest_handover = now() + OVERDUE;
        let mut compared = now();
        loop {
            let snapshot = database.snapshot().await?;
            self.schedule.locked().observe_primary(&snapshot, now());
            if now() >= compared + CATALOG_INTERVAL {
                compared = now();
                survey = self.compare(&mut database, &survey).await?;
                let lost = self.shared.count_caches(State::is_lost);
                if now() >= earliest_handover && database.has_better_spare(lost).await? {
                    bail!("giving way to a spare that reaches more caches");
                }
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

    async fn compare(&self, database: &mut Database, earlier: &Survey) -> Result<Survey> {
        let survey = database.survey().await?;
        note_survey(self.source, &survey);
        let changed = earlier.changed_in(&survey);
        if earlier.needs_new_slot(&survey) {
            // The next session's full purge will not know those that are gone.
            self.shared.purge(&changed);
            for table in earlier.tables.keys().filter(|table| !survey.tables.contains_key(*table)) {
                tracing::warn!(
                    "{table} is no longer published. If it is still needed, add it with `regent-purge --print-sql`"
                );
            }
            bail!("the published tables have changed");
        }
        if !changed.is_empty() {
            let lsn = database.position().await?;
            self.schedule.locked().change(&changed, lsn);
        }
        Ok(survey)
    }

    async fn cover(&self) -> Infallible {
        loop {
            sleep(BLIND_INTERVAL).await;
            let tags = self.source.progress.locked().survey.unfollowed();
            self.shared.purge(&tags);
        }
    }

    /// It has its own connection, because it can wait for locks, and its failure must not end the stream.
    async fn repair(&self, primary: &Primary) -> Infallible {
        let group = &self.source.group;
        loop {
            if self.source.progress.locked().survey.needs_repair() {
                let attempt =
                    async { Database::open(group, primary, &self.shared.config()).await?.repair().await };
                if let Err(error) = attempt.await {
                    warn_rarely(format!(
                        "group {group}: cannot update the publication regent_purge yet: {error:#}"
                    ));
                }
            }
            sleep(CATALOG_INTERVAL).await;
        }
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
