//! The clients of the [shop](super::shop), and what they were told. `history.log` in the run's directory has each of their
//! transactions, between the faults.

use super::shop::{MIGRATIONS, Mix, TOKENS, Trace, UNCAUSED};
use super::stage::{ALL, Stage, connect, until};
use crate::clock::now_ns;
use crate::cluster::processes;
use crate::cluster::topology::REGIONS;
use anyhow::ensure;
use rand::SeedableRng;
use rand::rngs::StdRng;
use regent_proto::lock::Lock;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant, SystemTime};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config, Error};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// A frozen server never answers.
const ANSWER: Duration = Duration::from_secs(5);

/// What the clients were told.
#[derive(Default, Debug)]
pub struct Account {
    /// The acknowledged transactions, by token.
    pub receipts: BTreeMap<i64, Receipt>,
    pub migrations: u32,
    pub causal_checks: u32,
    pub deadlocks: u32,
    /// A region that was removed with unsent writes. Any of its writes may be a rejected one.
    pub salvaged: Option<usize>,
    /// Whether writers use proxies, which answer with 40001 when they have moved a session.
    pub has_proxies: bool,
    /// Every error of a statement, and every refused login.
    pub failures: Vec<Failure>,
    /// Errors that no fault explains, and violations of causal order.
    surprises: Vec<String>,
}

#[derive(Debug)]
pub struct Failure {
    /// Of the transaction, if it was a write.
    pub token: Option<i64>,
    /// `None` if the connection was lost.
    pub code: Option<SqlState>,
    pub event: String,
}

#[derive(Clone, Copy, Debug)]
pub struct Receipt {
    pub trace: Option<Trace>,
    pub at_ns: u64,
}

pub struct Load {
    /// Transactions a second, of each writer that starts from now on.
    pub rate: u32,
    shared: Arc<Shared>,
    writers: BTreeMap<usize, Task>,
    migrator: Option<Task>,
}

struct Shared {
    mix: Mix,
    seed: u64,
    start: Instant,
    transactions: AtomicI64,
    account: Mutex<Account>,
    history: File,
}

struct Task {
    stop: CancellationToken,
    handle: AbortOnDropHandle<()>,
}

impl Account {
    pub fn of_region(&self, region: usize) -> impl Iterator<Item = (&i64, &Receipt)> {
        let first = region as i64 * TOKENS;
        self.receipts.range(first..first + TOKENS)
    }

    pub fn check(&self) -> anyhow::Result<()> {
        let count = self.surprises.len();
        ensure!(
            count == 0,
            "clients got {count} wrong answers:\n{}",
            self.surprises[..count.min(5)].join("\n")
        );
        Ok(())
    }

    pub fn summary(&self) -> String {
        let Account { receipts, migrations, causal_checks, deadlocks, .. } = self;
        format!(
            "{} transactions, {migrations} migrations, {causal_checks} checks of causal order, {deadlocks} deadlocks",
            receipts.len()
        )
    }
}

impl Load {
    pub fn new(stage: &Stage, mix: Mix, seed: u64, rate: u32) -> anyhow::Result<Load> {
        let history = processes::append(&stage.cluster.run_dir().path().join("history.log"))?;
        let shared = Shared {
            mix,
            seed,
            start: Instant::now(),
            transactions: AtomicI64::new(1),
            account: Mutex::default(),
            history,
        };
        Ok(Load { rate, shared: Arc::new(shared), writers: BTreeMap::new(), migrator: None })
    }

    pub fn start_writer(&mut self, region: usize, config: Config) {
        let task = Task::spawn(|stop| self.shared.clone().write(config, region, self.rate, stop));
        self.writers.insert(region, task);
    }

    pub async fn stop_writer(&mut self, region: usize) -> anyhow::Result<()> {
        Task::stop(self.writers.remove(&region)).await
    }

    /// Migrates in whichever region is home. For the time `held`, a long transaction would block `concurrently`.
    pub fn start_migrations(&mut self, stage: &Stage, pause: Duration, held: Duration) {
        let configs = ALL.map(|region| stage.application(region)).to_vec();
        self.migrator = Some(Task::spawn(|stop| {
            self.shared.clone().migrate(configs, pause, Instant::now() + held, stop)
        }));
    }

    pub async fn stop_migrations(&mut self) -> anyhow::Result<()> {
        Task::stop(self.migrator.take()).await
    }

    pub fn account(&self) -> MutexGuard<'_, Account> {
        self.shared.account.locked()
    }

    /// Waits until something has happened `more` times from now on.
    pub async fn until_more(
        &self,
        what: &str,
        more: usize,
        count: impl Fn(&Account) -> usize,
    ) -> anyhow::Result<()> {
        let wanted = count(&self.account()) + more;
        until(what, async || {
            let account = self.account();
            ensure!(
                count(&account) >= wanted || !account.surprises.is_empty(),
                "{} of {wanted}",
                count(&account)
            );
            Ok(())
        })
        .await?;
        self.account().check()
    }

    pub async fn until_written(&self, region: usize, more: usize) -> anyhow::Result<()> {
        self.until_more(&format!("{} writes", REGIONS[region]), more, |account| {
            account.of_region(region).count()
        })
        .await
    }

    pub async fn until_migrated(&self, more: usize) -> anyhow::Result<()> {
        self.until_more("home migrates", more, |account| account.migrations as usize).await
    }

    /// Prints an event, and adds it to the history.
    pub fn announce(&self, event: &str) {
        println!("{:6.1} s  {event}", self.shared.start.elapsed().as_secs_f64());
        self.shared.record(event);
    }

    pub async fn stop(self) -> anyhow::Result<Account> {
        Task::stop(self.migrator).await?;
        for writer in self.writers.into_values() {
            Task::stop(Some(writer)).await?;
        }
        Ok(std::mem::take(&mut *self.shared.account.locked()))
    }
}

impl Task {
    fn spawn<F: Future<Output = ()> + Send + 'static>(work: impl FnOnce(CancellationToken) -> F) -> Task {
        let stop = CancellationToken::new();
        Task { handle: AbortOnDropHandle::new(tokio::spawn(work(stop.clone()))), stop }
    }

    async fn stop(task: Option<Task>) -> anyhow::Result<()> {
        let Some(task) = task else { return Ok(()) };
        task.stop.cancel();
        Ok(task.handle.await?)
    }
}

impl Shared {
    fn record(&self, event: &str) {
        let line = format!("{} {event}\n", humantime::format_rfc3339_millis(SystemTime::now()));
        // A full disk also shows in everything else.
        let _ = (&self.history).write_all(line.as_bytes());
    }

    async fn write(self: Arc<Self>, config: Config, region: usize, rate: u32, stop: CancellationToken) {
        let mut random = StdRng::seed_from_u64(self.seed * 4 + region as u64);
        let mut ticks = interval(Duration::from_secs(1) / rate);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut client = None;
        while stop.run_until_cancelled(ticks.tick()).await.is_some() && !stop.is_cancelled() {
            if client.is_none() {
                client = connect(&config).await.inspect_err(|error| self.note_login(region, error)).ok();
            }
            if let Some(session) = &client
                && timeout(ANSWER, self.transact(session, region, &mut random)).await != Ok(true)
            {
                client = None;
            }
        }
    }

    /// Returns whether the session is still of use.
    async fn transact(&self, session: &Client, region: usize, random: &mut StdRng) -> bool {
        let token = region as i64 * TOKENS + self.transactions.fetch_add(1, Ordering::Relaxed);
        let (statements, trace) = self.mix.draw(token, self.start.elapsed().as_secs(), random);
        if let Err(error) = session.batch_execute(&statements).await {
            let is_contested = trace.is_none_or(Trace::is_contested);
            return self.note_error(region, Some(token), &statements, &error, is_contested);
        }
        self.account.locked().receipts.insert(token, Receipt { trace, at_ns: now_ns() });
        self.record(&format!("{} ok: {statements}", REGIONS[region]));
        if self.mix != Mix::Ordinary || trace != Some(Trace::Payment) {
            return true;
        }
        match session.query_typed(UNCAUSED, &[]).await {
            Ok(rows) => {
                let mut account = self.account.locked();
                account.causal_checks += 1;
                for row in rows {
                    let [effect, cause]: [i64; 2] = [row.get(0), row.get(1)];
                    account
                        .surprises
                        .push(format!("{} has payment {effect} without its cause {cause}", REGIONS[region]));
                }
                true
            }
            Err(error) => self.note_error(region, None, UNCAUSED, &error, false),
        }
    }

    fn note_login(&self, region: usize, error: &anyhow::Error) {
        if let Some(refusal) = error.downcast_ref().and_then(Error::as_db_error) {
            let event = format!("{} {}: a login", REGIONS[region], refusal.message());
            self.record(&event);
            let code = Some(refusal.code().clone());
            self.account.locked().failures.push(Failure { token: None, code, event });
        }
    }

    /// Returns whether the session is still of use.
    fn note_error(
        &self,
        region: usize,
        token: Option<i64>,
        statements: &str,
        error: &Error,
        is_contested: bool,
    ) -> bool {
        let message = error.as_db_error().map_or("no answer", |error| error.message());
        let event = format!("{} {message}: {statements}", REGIONS[region]);
        self.record(&event);
        let mut account = self.account.locked();
        account.failures.push(Failure { token, code: error.code().cloned(), event: event.clone() });
        match error.code().map(|code| (&code.code()[..2], code)) {
            // No connection, no lease, a server that stops, or a region that may not do this now.
            None | Some(("08" | "25" | "57", _)) => return false,
            Some(("23", _)) if is_contested => {}
            // A proxy has moved the session.
            Some((_, &SqlState::T_R_SERIALIZATION_FAILURE))
                if self.mix == Mix::Payments || account.has_proxies => {}
            // Migrations lock several tables, so this happens on a single server too.
            Some((_, &SqlState::T_R_DEADLOCK_DETECTED)) if self.mix == Mix::Ordinary => {
                account.deadlocks += 1
            }
            Some(_) => account.surprises.push(event),
        }
        true
    }

    async fn migrate(
        self: Arc<Self>,
        configs: Vec<Config>,
        pause: Duration,
        held_until: Instant,
        stop: CancellationToken,
    ) {
        let mut region = 0;
        while !stop.is_cancelled() {
            let attempt = self.next_migration(&configs[region], Instant::now() < held_until);
            let outcome = timeout(6 * ANSWER, attempt).await;
            if let Ok(Err(error)) = &outcome
                && let Some(error) = error.downcast_ref::<Error>()
                // A new home refuses until all regions have confirmed it.
                && error.code() != Some(&SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE)
            {
                // An attempt without an answer may have taken the number.
                let is_repeated = error.as_db_error().is_some_and(|error| error.table() == Some("migration"));
                self.note_error(region, None, "the next migration", error, is_repeated);
            }
            if let Ok(Ok(())) = outcome {
                stop.run_until_cancelled(sleep(pause)).await;
            } else {
                region = (region + 1) % configs.len();
                sleep(Duration::from_millis(300)).await;
            }
        }
    }

    /// Keeps its place in a table, like the migrations of any framework.
    async fn next_migration(&self, config: &Config, is_snapshot_held: bool) -> anyhow::Result<()> {
        let session = connect(config).await?;
        let number: i64 = session.query_one("select count(*) from migration", &[]).await?.get(0);
        let mut statements = MIGRATIONS[number as usize % MIGRATIONS.len()].to_owned();
        if statements.contains("concurrently") && !is_snapshot_held {
            session.batch_execute(&statements).await?;
            statements = "comment on column note.rating is 'indexed'".to_owned();
        }
        let statements = statements.replace("concurrently", "");
        session.batch_execute(&format!("insert into migration values ({number}); {statements}")).await?;
        self.account.locked().migrations += 1;
        self.record(&format!("migration {number}: {statements}"));
        Ok(())
    }
}
