//! Takes backups while this instance is the primary, and reports what the repository has in any role. The repository
//! is the only record, so a new primary continues the schedule. Nothing else in the agent waits for these tasks.

use crate::observe::monitor::{About, Monitor};
use crate::postgres::backrest::{Catalog, Kind, Repository};
use crate::postgres::{LiveGroup, PostgresError, Server};
use crate::{Config, with_causes};
use regent_core::ids::{InstanceName, Revision};
use regent_core::log::repair::{Plan, Replacement};
use regent_core::log::state::Group;
use regent_core::time::on_wall_clock;
use regent_runtime::task;
use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// The longest time between two looks at the repository.
const LOOK: Duration = Duration::from_secs(60);
/// Lets a promotion finish before any program starts.
const SOON: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(900);

/// The mark of each instance, and since when it has been so.
type Marks = BTreeMap<String, (Option<String>, Instant)>;

/// Tells the tasks about the group.
pub(crate) struct BackupKeeper(watch::Sender<Option<Group>>);

impl BackupKeeper {
    pub fn start(
        server: Arc<Server>,
        monitor: Arc<Monitor>,
        configs: watch::Receiver<Arc<Config>>,
    ) -> BackupKeeper {
        let (sender, groups) = watch::channel(None);
        task::auxiliary(
            "WAL for restores",
            Box::pin(supply_wal(server.clone(), monitor.clone(), groups.clone())),
        );
        let inputs = Inputs { primary: monitor.primary(), configs, groups };
        task::auxiliary("backups", Box::pin(keep(server, monitor, inputs)));
        BackupKeeper(sender)
    }

    pub fn set_group(&self, group: Option<&Group>) {
        let known = self.0.borrow().as_ref().map(|known| known.revision);
        if known != group.map(|group| group.revision) {
            self.0.send_replace(group.cloned());
        }
    }
}

struct Inputs {
    primary: watch::Receiver<bool>,
    configs: watch::Receiver<Arc<Config>>,
    groups: watch::Receiver<Option<Group>>,
}

/// A change of this ends a running backup, and begins the work anew.
#[derive(PartialEq)]
struct Situation {
    repository: Repository,
    is_primary: bool,
    system_id: Option<u64>,
    former_systems: Vec<u64>,
    replaced: Option<Revision>,
}

impl Inputs {
    fn situation(&self) -> Option<Situation> {
        let config = self.configs.borrow().clone();
        let repository = config.repository()?;
        let group = self.groups.borrow().clone();
        let group = group.as_ref();
        Some(Situation {
            repository,
            is_primary: *self.primary.borrow() && group.is_some_and(|group| leads(group, &config.instance)),
            system_id: group.and_then(|group| group.system_id),
            former_systems: group.map(|group| group.repairs.former_systems.clone()).unwrap_or_default(),
            replaced: group.map(|group| group.repairs.replaced),
        })
    }

    async fn change_from(&mut self, present: Option<&Situation>) {
        while self.situation().as_ref() == present {
            tokio::select! {
                Ok(()) = self.primary.changed() => {}
                Ok(()) = self.configs.changed() => {}
                Ok(()) = self.groups.changed() => {}
                else => pending::<()>().await,
            }
        }
    }
}

fn leads(group: &Group, me: &InstanceName) -> bool {
    group.primary.as_ref() == Some(me)
        && !group.repairs.is_sealed
        && !group.repairs.active().is_some_and(Replacement::is_upgrading)
}

async fn keep(server: Arc<Server>, monitor: Arc<Monitor>, mut inputs: Inputs) {
    let groups = inputs.groups.clone();
    loop {
        let situation = inputs.situation();
        let working = async {
            let Some(situation) = &situation else { return pending::<()>().await };
            let work = Work { server: &server, monitor: &monitor, situation };
            tokio::join!(Box::pin(work.repeat()), work.watch_age(), work.watch_sharing(&groups));
        };
        tokio::select! {
            () = working => {}
            () = inputs.change_from(situation.as_ref()) => {}
        }
        monitor.set_backups(None);
        for about in [About::Backup, About::BackupAge, About::BackupSharing] {
            monitor.set_warning(about, String::new());
        }
    }
}

struct Work<'a> {
    server: &'a Server,
    monitor: &'a Monitor,
    situation: &'a Situation,
}

impl Work<'_> {
    fn interval(&self) -> Duration {
        LOOK.min(Duration::from_secs(self.situation.repository.table.schedule().every))
    }

    async fn repeat(&self) {
        let mut pause = SOON;
        let mut failures = 0;
        loop {
            sleep(pause).await;
            match Box::pin(self.round()).await {
                Ok(next) => {
                    pause = next;
                    failures = 0;
                    self.monitor.set_warning(About::Backup, String::new());
                }
                Err(error) => {
                    let why = format!("backups fail: {}", with_causes(&error));
                    tracing::warn!("{why}");
                    // A restart of PostgreSQL ends a backup too.
                    if failures > 0 {
                        self.monitor.set_warning(About::Backup, why);
                    }
                    failures += 1;
                    let longest = if self.situation.is_primary { LONGEST_PAUSE } else { LOOK };
                    pause = longest.min(SOON.saturating_mul(failures).saturating_mul(failures));
                }
            }
        }
    }

    /// Returns the time until the next round.
    async fn round(&self) -> Result<Duration, PostgresError> {
        let Situation { repository, is_primary, system_id, .. } = self.situation;
        let mut catalog = self.server.read_catalog(repository).await?;
        let system_id = system_id.unwrap_or_default();
        let Some(own) = Box::pin(self.server.own_control_file(system_id, 1)).await else {
            return Ok(self.interval());
        };
        catalog.entries.retain(|entry| entry.system_id == system_id);
        catalog.follow(system_id, &own);
        self.monitor.set_backups(Some(catalog.report()));
        if !is_primary {
            return Ok(self.interval());
        }
        self.prepare_stanza(&catalog, system_id).await?;
        let first_timeline = self.server.first_timeline_since_restore(own.wal.timeline()).await?;
        match catalog.due(repository.table.schedule(), first_timeline, unix_seconds()) {
            None => Ok(self.interval()),
            // `archive_mode` waits for a restart, which the status shows.
            Some(_) if !self.monitor.has_archive() => Ok(SOON * 3),
            Some(kind) => self.back_up(&catalog, kind).await.map(|()| Duration::ZERO),
        }
    }

    /// A new group must not take over the stanza of a lost one, or it would expire the backups that are needed now.
    async fn prepare_stanza(&self, catalog: &Catalog, system_id: u64) -> Result<(), PostgresError> {
        let Situation { repository, former_systems, .. } = self.situation;
        let group = LiveGroup { former_systems: former_systems.clone(), ..LiveGroup::default() };
        let command = match catalog.system_id {
            None => "stanza-create",
            Some(same) if same == system_id => return Ok(()),
            Some(former) if self.server.has_had(&group, former) => "stanza-upgrade",
            Some(_) => {
                return Err(PostgresError::Backup(format!(
                    "the repository belongs to a database that this group never had. Restore that with `regent restore {} \
                     --allow other-database`, or configure another repository",
                    repository.stanza
                )));
            }
        };
        tracing::info!("running pgbackrest {command}");
        self.server.change_stanza(repository, command).await
    }

    async fn back_up(&self, catalog: &Catalog, kind: Kind) -> Result<(), PostgresError> {
        let mut running = catalog.report();
        running.is_running = true;
        self.monitor.set_backups(Some(running));
        tracing::info!("a backup begins");
        let result = self.server.back_up(&self.situation.repository, kind).await;
        self.monitor.set_backups(Some(catalog.report()));
        result.inspect(|()| tracing::info!("the backup is complete"))
    }

    /// Apart from the rounds, because a backup may hang.
    async fn watch_age(&self) {
        if !self.situation.is_primary {
            return;
        }
        let begun_ms = unix_seconds() * 1_000;
        let limit = 2 * self.situation.repository.table.schedule().every;
        loop {
            sleep(SOON).await;
            let last = self.monitor.backups().and_then(|backups| backups.last);
            let since_ms = last.map_or(begun_ms, |last| last.finished_unix_ms);
            let is_overdue = unix_seconds() > since_ms / 1_000 + limit;
            let warning = is_overdue.then(|| {
                format!("no backup has finished since {}: see the agent's log", on_wall_clock(since_ms))
            });
            self.monitor.set_warning(About::BackupAge, warning.unwrap_or_default());
        }
    }

    /// A mark that stands still is in a copy of the directory. Only the primary concludes that: a standby may have
    /// outlived the others.
    fn unseen(&self, marks: &mut Marks, found: Vec<(String, Option<String>)>) -> Vec<String> {
        let earlier = std::mem::take(marks);
        let mut missing = Vec::new();
        for (name, mark) in found {
            let since = match earlier.get(&name) {
                Some((same, since)) if *same == mark => *since,
                _ => Instant::now(),
            };
            if (mark.is_none() || self.situation.is_primary) && since.elapsed() > self.interval() * 2 {
                missing.push(name.clone());
            }
            marks.insert(name, (mark, since));
        }
        missing
    }

    /// Looks for the marks of the primary and the failover candidates. NFS may hide a new file for a minute.
    async fn watch_sharing(&self, groups: &watch::Receiver<Option<Group>>) {
        let repository = &self.situation.repository;
        let Some(directory) = &repository.table.directory else { return };
        let mut marks = Marks::new();
        loop {
            sleep(self.interval() / 10).await;
            let names = groups
                .borrow()
                .iter()
                .flat_map(|group| group.primary.iter().chain(&group.succession))
                .map(ToString::to_string)
                .collect();
            let found = self.server.exchange_marks(repository, names).await;
            let warning = match found.map(|found| self.unseen(&mut marks, found)) {
                Ok(missing) if missing.is_empty() => String::new(),
                Ok(missing) => format!(
                    "its backup directory {directory} is not shared with {}: mount the same storage on all hosts",
                    missing.join(", ")
                ),
                Err(error) => format!("its backup directory is not writable: {}", with_causes(&error)),
            };
            self.monitor.set_warning(About::BackupSharing, warning);
        }
    }
}

/// Has the primary archive its WAL while any instance fetches a backup. It cannot know when that one notes the
/// position to wait for, so it does this a few times.
async fn supply_wal(server: Arc<Server>, monitor: Arc<Monitor>, mut groups: watch::Receiver<Option<Group>>) {
    let primary = monitor.primary();
    while groups.wait_for(|group| fetching(group.as_ref()).is_some()).await.is_ok() {
        let Some(ticket) = fetching(groups.borrow().as_ref()) else { continue };
        let mut pause = SOON;
        while timeout(pause, groups.wait_for(|group| fetching(group.as_ref()) != Some(ticket))).await.is_err()
        {
            if !*primary.borrow() {
                continue;
            }
            pause = (LOOK / 2).min(pause * 2);
            if let Err(error) = server.finish_wal_file().await {
                tracing::warn!("the restore may lack the last WAL: {}", with_causes(&error));
            }
        }
        if groups.has_changed().is_err() {
            return; // the agent's loop has ended
        }
    }
}

fn fetching(group: Option<&Group>) -> Option<Revision> {
    let active = group?.repairs.active()?;
    (matches!(active.plan, Plan::Restore { directory: None, .. }) && active.review.is_none())
        .then_some(active.ticket)
}

fn unix_seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}
