//! The agent's part in `regent migrate`. `docs/internals/protocol/migration.md` has the design.
//!
//! - `driver` leads a migration on the target's primary: `copy`, `compare`, and on request `switch`.
//! - `stream` has publications, slots and subscriptions, and `foreign` the fence of a source without a gate.
//! - `survey` reads a side for the dry run, and `tidy` removes what a migration has added.
//! - `site` has the sessions, and `record` what outlives a failover.
//!
//! No lease waits for this. Which side takes writes is up to the log and the gate.

mod compare;
mod copy;
mod driver;
mod foreign;
mod record;
mod site;
mod stream;
mod survey;
mod switch;
mod tidy;

use crate::Config;
use crate::observe::monitor::{About, Monitor};
use crate::postgres::Server;
use crate::upkeep::backups::Desk;
use anyhow::{Context, Result};
use record::Record;
use regent_core::ids::Revision;
use regent_core::log::state::Group;
use regent_migration::{Progress, Request, Stage, url};
use regent_proto::lock::Lock;
use regent_runtime::task;
use serde_json::json;
use site::Site;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

const FINGERPRINT: &str = include_str!("sql/fingerprint.sql");
/// The first and the longest pause after a failure.
const PAUSE: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(30));
/// A failure is shown at once, and becomes a problem in the status after this time. A failover is over sooner.
const PATIENCE: Duration = Duration::from_secs(10);
/// A switch begins only while its command still asks.
const REQUEST_LIFETIME: Duration = Duration::from_secs(3);

/// A reason why no switch is possible that does not pass by itself.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Blocked(String);

/// What the log asks of the primary.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Duty {
    Unknown,
    Lead(u64),
    /// The source of an active migration only obeys its gate.
    Serve(u64),
    /// With the last migration, if there was one.
    Tidy(Option<u64>),
}

pub(crate) struct Migrator {
    server: Arc<Server>,
    monitor: Arc<Monitor>,
    configs: watch::Receiver<Arc<Config>>,
    backups: Desk,
    duty: watch::Sender<Duty>,
    /// The record has changed.
    restart: Notify,
    /// The ticket of a switch, the phase that it is for, and when it was last asked for.
    switch: watch::Sender<Option<(u64, Revision, Instant)>>,
    progress: Mutex<Progress>,
    secrets: Mutex<BTreeSet<String>>,
}

impl Migrator {
    pub fn start(
        server: Arc<Server>,
        monitor: Arc<Monitor>,
        configs: watch::Receiver<Arc<Config>>,
        backups: Desk,
    ) -> Arc<Migrator> {
        let migrator = Arc::new(Migrator {
            server,
            monitor,
            configs,
            backups,
            duty: watch::Sender::new(Duty::Unknown),
            restart: Notify::new(),
            switch: watch::Sender::new(None),
            progress: Mutex::default(),
            secrets: Mutex::default(),
        });
        task::auxiliary("migration", Box::pin(migrator.clone().run()));
        migrator
    }

    pub fn set_group(&self, group: &Group) {
        let duty = match group.active_migration() {
            Some(migration) if migration.target == group.name => Duty::Lead(migration.id),
            Some(migration) => Duty::Serve(migration.id),
            None => Duty::Tidy(group.migration.as_ref().map(|migration| migration.id)),
        };
        self.duty.send_if_modified(|last| std::mem::replace(last, duty) != duty);
    }

    async fn run(self: Arc<Self>) {
        let (mut duties, mut roles) = (self.duty.subscribe(), self.monitor.primary());
        loop {
            let (duty, is_primary) = (*duties.borrow_and_update(), *roles.borrow_and_update());
            let id = if let Duty::Lead(id) | Duty::Tidy(Some(id)) = duty { id } else { 0 };
            *self.progress.locked() = Progress { id, ..Progress::default() };
            self.monitor.set_warning(About::Migration, String::new());
            tokio::select! {
                () = Box::pin(self.fulfill(duty, is_primary)) => {}
                _ = duties.changed() => {}
                changed = roles.changed() => if changed.is_err() { return },
                () = self.restart.notified() => {}
            }
        }
    }

    async fn fulfill(&self, duty: Duty, is_primary: bool) {
        let (mut pause, mut failing_since) = (PAUSE.0, None);
        loop {
            let result = match duty {
                Duty::Unknown => break,
                Duty::Serve(_) if is_primary => break,
                Duty::Tidy(None) if !is_primary => break,
                _ if !is_primary => {
                    if self.server.drop_migration_slots(stream::OWN_SLOTS).await
                        && matches!(duty, Duty::Tidy(_))
                    {
                        break;
                    }
                    sleep(PATIENCE / 2).await;
                    continue;
                }
                Duty::Tidy(last) => {
                    // Most promotions have nothing to do with a migration.
                    sleep(if last.is_some() { Duration::ZERO } else { PATIENCE }).await;
                    match self.server.has_role(site::ROLE).await {
                        Ok(true) => Box::pin(tidy::tidy(self)).await,
                        Ok(false) => break self.set_done(),
                        // Other parts of the agent notice a server that does not answer.
                        Err(_) if last.is_none() => continue,
                        Err(error) => Err(error).context("cannot look for what a migration has left"),
                    }
                }
                Duty::Lead(_) | Duty::Serve(_) => Box::pin(driver::lead(self)).await,
            };
            let was_ready = self.progress().stage == Stage::Ready;
            if was_ready {
                self.begin(Stage::Starting, "");
            }
            if was_ready || result.is_ok() {
                (pause, failing_since) = (PAUSE.0, None);
            }
            if let Err(error) = result {
                let is_lasting = failing_since.get_or_insert_with(Instant::now).elapsed() > PATIENCE;
                self.report(Some(format!("{error:#}")), false, is_lasting);
                sleep(pause).await;
                pause = PAUSE.1.min(pause * 2);
            }
        }
        std::future::pending().await
    }

    /// Both the request and the answer are JSON.
    pub async fn answer(&self, request: &str) -> Result<String, String> {
        let request =
            serde_json::from_str(request).map_err(|_| "its agent does not know this request: upgrade it")?;
        Box::pin(self.carry_out(request)).await.map_err(|error| self.without_secrets(format!("{error:#}")))
    }

    async fn carry_out(&self, request: Request) -> Result<String> {
        let own = Site::own(&self.server, "server");
        let mut home = own.sql(&self.server.settings().database);
        match request {
            Request::Progress => {}
            Request::Survey { url, password } => {
                let has_backups = url.is_none() && self.config().repository().is_some();
                let site = url.map_or(own, |url| Site::source(&self.server, url, password, false));
                return Ok(json!(regent_migration::facts::Server {
                    has_backups,
                    ..survey::survey(&site).await?
                })
                .to_string());
            }
            Request::Admit { password } => record::create_role(&mut home, Some(&password)).await?,
            Request::Prepare(plan) => {
                Record::create(&mut home, plan).await?;
                self.restart.notify_one();
            }
            Request::Switch { ticket, since } => {
                self.switch.send_replace(Some((ticket, Revision(since), Instant::now())));
            }
            Request::Forget => {
                if let Some(mut record) = Record::load(&mut home).await? {
                    record.plan.url = None;
                    record.save(&mut home).await.context("the record cannot be changed")?;
                }
                self.restart.notify_one();
            }
        }
        Ok(json!(self.progress()).to_string())
    }

    /// Each ticket is tried once.
    async fn next_switch(&self, phase_since: Revision) -> u64 {
        let mut requests = self.switch.subscribe();
        loop {
            let request = *requests.borrow_and_update();
            let tried = self.progress().called_off.map(|(ticket, _)| ticket);
            match request {
                Some((ticket, since, at))
                    if since == phase_since && at.elapsed() < REQUEST_LIFETIME && tried != Some(ticket) =>
                {
                    return ticket;
                }
                _ => drop(requests.changed().await),
            }
        }
    }

    fn is_switch_wanted(&self) -> bool {
        self.switch.borrow().is_some_and(|(.., at)| at.elapsed() < REQUEST_LIFETIME)
    }

    /// The driver begins again at once either way: until it has, both sides may be closed.
    fn settle(&self, ticket: u64, outcome: Result<()>) -> Result<()> {
        if let Err(error) = outcome {
            let why = self.without_secrets(format!("{error:#}"));
            tracing::warn!(
                "the switch of the migration is called off, unless the log has its decision: {why}"
            );
            self.update(|progress| progress.called_off = Some((ticket, why)));
        }
        Ok(())
    }

    fn config(&self) -> Arc<Config> {
        self.configs.borrow().clone()
    }

    fn progress(&self) -> Progress {
        self.progress.locked().clone()
    }

    fn update(&self, change: impl FnOnce(&mut Progress)) {
        change(&mut self.progress.locked());
    }

    fn show_record(&self, record: &Record) {
        let passwords = record
            .plan
            .password
            .iter()
            .chain([&record.back_password])
            .filter(|password| !password.is_empty());
        self.secrets
            .locked()
            .extend(passwords.flat_map(|password| [password.clone(), url::encode(password)]));
        self.update(|progress| {
            progress.server = record.plan.url.as_ref().map(|url| url.label().to_owned());
            progress.lacks_way_back =
                record.plan.allowed.contains(&regent_migration::obstacles::Kind::NoWayBack);
            (progress.copy_ms, progress.late_writes) = (record.copy_ms, record.late_writes);
        });
    }

    /// An error of libpq can repeat a connection string.
    fn without_secrets(&self, text: String) -> String {
        self.secrets
            .locked()
            .iter()
            .fold(text, |text, secret| text.replace(&format!("password={secret}"), "password=..."))
    }

    fn begin(&self, stage: Stage, detail: &str) {
        self.update(|progress| {
            (progress.stage, progress.is_blocked) = (stage, false);
            (progress.copied_bytes, progress.seconds_left) = (None, None);
        });
        self.describe(detail.to_owned());
    }

    fn describe(&self, detail: String) {
        let mut progress = self.progress.locked();
        if progress.detail != detail && !detail.is_empty() {
            tracing::info!("migration: {detail}");
        }
        progress.detail = detail;
    }

    fn set_ready(&self, is_final: bool) {
        self.begin(
            Stage::Ready,
            if is_final { "no rollback is possible" } else { "both sides have the same rows" },
        );
        self.report(self.progress().doubt_about_source(), false, true);
    }

    fn set_done(&self) {
        self.begin(Stage::Done, "");
        self.report(None, false, true);
    }

    fn set_blocked(&self, problem: String) {
        self.begin(Stage::CatchingUp, "");
        self.report(Some(problem), true, true);
    }

    fn report(&self, problem: Option<String>, is_blocked: bool, is_lasting: bool) {
        let problem = problem.map(|problem| self.without_secrets(problem));
        if let Some(problem) = problem.as_ref().filter(|_| self.progress().problem != problem) {
            tracing::warn!("migration: {problem}");
        }
        let warning = problem.as_ref().filter(|_| is_lasting).map(|problem| format!("migration: {problem}"));
        self.monitor.set_warning(About::Migration, warning.unwrap_or_default());
        self.update(|progress| (progress.problem, progress.is_blocked) = (problem, is_blocked));
    }
}
