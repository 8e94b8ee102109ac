//! Leads an active migration, on the target's primary. It can begin at any point: the log has the phase, and the record the rest.

use super::compare::Comparison;
use super::record::Record;
use super::site::{APPLICATION, BACK_ROLE, ROLE, Site, Sql, conninfo, url_of};
use super::stream::{FOREIGN_SLOTS, OWN_SLOTS, Pair, drop_slots, has_slot, subscribe, unsubscribe};
use super::{Blocked, FINGERPRINT, Migrator, foreign, switch};
use anyhow::{Context, Result, bail, ensure};
use regent_client::Client;
use regent_core::log::state::Group;
use regent_core::migration::{Migration, Phase, Step};
use regent_core::postgres::backup::request::{Progress as Backup, Request};
use regent_migration::obstacles::Kind;
use regent_migration::{Plan, Stage};
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const INTERVAL: Duration = Duration::from_secs(1);
/// A look at the schema reads much of the catalog.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Driver<'a> {
    pub migrator: &'a Migrator,
    pub client: Client,
    pub migration: Migration,
    pub record: Record,
    pub source: Site,
    pub target: Site,
    /// In the target's database that has the record.
    pub home: Sql,
    pub pairs: Vec<Pair>,
    /// Of this migration's slots at the source.
    pub slot_prefix: String,
}

pub(super) fn slot_prefix(record: &Record, is_group: bool) -> String {
    if is_group {
        format!("{OWN_SLOTS}{}_", record.plan.id)
    } else {
        format!("{FOREIGN_SLOTS}{:08x}_", record.tag)
    }
}

/// Returns after a switch, or when the source has another primary.
pub(super) async fn lead(migrator: &Migrator) -> Result<()> {
    let config = migrator.config();
    let client = config.client()?;
    // Through the log, so the phase is the newest. From here on, only this agent changes which side takes writes.
    let state = client.migrate(&config.group, &Step::Resume).await?;
    let group = state.group.context("the group has been deleted")?;
    let Some(migration) = group.active_migration().cloned() else { return std::future::pending().await };
    let target = Site::own(&migrator.server, "target");
    let mut home = target.sql(&migrator.server.settings().database);
    let Some(record) = Record::load(&mut home).await?.filter(|record| record.plan.id == migration.id) else {
        migrator.begin(
            Stage::Waiting,
            "waiting for its plan; if `regent migrate --from` was interrupted, run it again",
        );
        return std::future::pending().await;
    };
    migrator.show_record(&record);
    let url = match (&state.source, &record.plan.url) {
        (Some(source), _) => {
            let (name, instance) = source
                .primary
                .as_ref()
                .and_then(|name| source.instances.get_key_value(name))
                .context("the source has no primary")?;
            let address = config.routes.get(&format!("{}/{name}", source.name)).unwrap_or(&instance.address);
            url_of(&migrator.server, address, ROLE, true)?
        }
        (None, url) => url.clone().context("the plan has no source")?,
    };
    let source = Site::source(&migrator.server, url, record.plan.password.clone(), state.source.is_some());
    let slot_prefix = slot_prefix(&record, source.is_group);
    let [writer, follower] =
        if migration.phase == Phase::CutOver { [&target, &source] } else { [&source, &target] };
    let pairs = record.plan.databases.iter().enumerate().map(|(index, name)| Pair {
        database: name.clone(),
        writer: writer.sql(name),
        follower: follower.sql(name),
        slots: [format!("{slot_prefix}{index}"), format!("{OWN_SLOTS}{}_back_{index}", migration.id)],
    });
    let pairs: Vec<Pair> = pairs.collect();
    let first = &record.plan.databases.first().context("the plan has no database")?.clone();
    for site in [&target, &source] {
        let mut sql =
            site.sql(if site.name == "target" { &migrator.server.settings().database } else { first });
        let own: i32 = if site.name == "target" { home.value("pg_backend_pid()").await? } else { 0 };
        // What an earlier attempt has started would hold locks and slots.
        sql.run(&format!(
            "select pg_terminate_backend(pid) from pg_stat_activity
             where (usename, application_name) = (session_user, '{APPLICATION}') and pid not in (pg_backend_pid(), {own})
               and backend_start < now() - interval '1 s'"
        ))
        .await
        .context("cannot log in. Its pg_hba.conf or postgres.networks must admit the target's hosts; `regent migrate --from` renews the password")?;
    }
    let watch =
        watch(migrator, record.plan.clone(), writer.sql(first), target.first_sql(), slot_prefix.clone());
    let mut driver = Driver {
        migrator,
        client: client.clone(),
        migration,
        record,
        source,
        target,
        home,
        pairs,
        slot_prefix,
    };
    tokio::select! {
        result = Box::pin(driver.run(&group)) => result,
        Err(error) = Box::pin(watch) => Err(error),
        () = until_source_changes(&client, &group, state.source.as_ref()) => Ok(()),
    }
}

async fn until_source_changes(client: &Client, target: &Group, source: Option<&Group>) {
    let Some(known) = source else { return std::future::pending().await };
    loop {
        sleep(INTERVAL).await;
        if let Ok(Some(source)) = client.migration(&target.name, false).await.map(|state| state.source)
            && source.epoch > known.epoch
            && source.primary != known.primary
        {
            return;
        }
    }
}

/// Shows the progress, and keeps the slots from filling the disk of a writer that has no limit of its own.
async fn watch(
    migrator: &Migrator,
    plan: Plan,
    mut writer: Sql,
    mut target: Sql,
    prefix: String,
) -> Result<Infallible> {
    let prefix = [prefix, format!("{OWN_SLOTS}{}_", plan.id)];
    let names: Vec<String> = plan.databases.iter().map(|name| regent_union::literal(name)).collect();
    let size = format!(
        "(select coalesce(sum(pg_database_size(oid)), 0) from pg_database where datname in ({}))",
        names.join(", ")
    );
    let kept = format!(
        "(select json_build_array(max(pg_current_wal_lsn() - restart_lsn), max(pg_current_wal_lsn() - confirmed_flush_lsn),
           coalesce(current_setting('max_slot_wal_keep_size', true), '-1') = '-1')
         from pg_replication_slots where starts_with(slot_name, '{}') or starts_with(slot_name, '{}'))",
        prefix[0], prefix[1]
    );
    let mut began = None;
    loop {
        let (kept, lag, is_unlimited): (Option<i64>, Option<i64>, bool) = writer.value(&kept).await?;
        if is_unlimited && kept.is_some_and(|kept| kept.max(0).unsigned_abs() > plan.max_wal) {
            for prefix in &prefix {
                drop_slots(&mut writer, prefix).await?;
            }
            bail!(
                "the slots kept more WAL than --max-wal, and were dropped: raise it with `regent migrate --from`"
            );
        }
        let is_copying = migrator.progress().stage == Stage::Copying;
        // A database can vanish while it is measured.
        let copied: Option<u64> = if is_copying { target.value(&size).await.ok() } else { None };
        let start = copied.map(|copied| *began.get_or_insert((Instant::now(), copied)));
        began = start.map(|(at, first)| (at, first.min(copied.unwrap_or(first))));
        migrator.update(|progress| {
            progress.lag_bytes = lag.map(|lag| lag.max(0).unsigned_abs());
            progress.copied_bytes = copied.map(|copied| (copied, plan.bytes.max(copied)));
            progress.seconds_left = copied.zip(start).and_then(|(copied, (at, first))| {
                (at.elapsed().as_secs() * plan.bytes.saturating_sub(copied))
                    .checked_div(copied.saturating_sub(first))
            });
        });
        sleep(INTERVAL).await;
    }
}

impl Driver<'_> {
    pub fn is_back(&self) -> bool {
        self.migration.phase == Phase::CutOver
    }

    pub fn has_way_back(&self) -> bool {
        !self.record.plan.allowed.contains(&Kind::NoWayBack)
    }

    pub async fn save(&mut self) -> Result<()> {
        self.record.save(&mut self.home).await?;
        self.migrator.show_record(&self.record);
        Ok(())
    }

    /// Changes with every restart and failover on either side. A crash can lose what a subscription has confirmed.
    pub async fn processes(&mut self) -> Result<String> {
        const START: &str = "extract(epoch from pg_postmaster_start_time())::numeric(20, 3)::text";
        let is_back = self.is_back();
        let first = &mut self.pairs[0];
        let source = if is_back { &mut first.follower } else { &mut first.writer };
        Ok(format!("{} {}", source.value::<String>(START).await?, self.home.value::<String>(START).await?))
    }

    async fn run(&mut self, group: &Group) -> Result<()> {
        let mut obstacle = match self.is_back() {
            true => self.lead_back().await,
            false => Box::pin(self.lead_forward(group)).await,
        };
        let processes = self.processes().await?;
        let mut checked = Instant::now();
        loop {
            // The source of a blocked migration is still watched.
            match obstacle.map_err(anyhow::Error::downcast::<Blocked>) {
                Ok(()) => self.migrator.set_ready(self.is_back() && !self.has_way_back()),
                Err(Err(error)) => return Err(error),
                Err(Ok(blocked)) => {
                    self.migrator.set_blocked(blocked.0);
                    while self.processes().await? == processes {
                        self.count_late_writes().await?;
                        sleep(INTERVAL).await;
                    }
                    return Ok(());
                }
            }
            let ticket = timeout(INTERVAL, self.migrator.next_switch(self.migration.since)).await.ok();
            self.count_late_writes().await?;
            if Some(self.processes().await?) != self.record.compared_by
                && (self.has_way_back() || !self.is_back())
            {
                return Ok(());
            }
            if ticket.is_none() && checked.elapsed() < CHECK_INTERVAL {
                obstacle = Ok(());
                continue;
            }
            obstacle = self.check().await;
            checked = Instant::now();
            if let (Some(ticket), Ok(()), true) = (ticket, &obstacle, self.has_way_back() || !self.is_back())
            {
                return self.migrator.settle(ticket, Box::pin(self.switch()).await);
            }
        }
    }

    /// What can end while changes flow.
    async fn check(&mut self) -> Result<()> {
        let is_back = self.is_back();
        if is_back && !self.has_way_back() {
            return Ok(());
        }
        self.check_schema().await?;
        for pair in &mut self.pairs {
            if !has_slot(&mut pair.writer, &pair.slots[usize::from(is_back)]).await? {
                ensure!(
                    is_back,
                    "the source has lost the slot of database {}, so the copy begins again",
                    pair.database
                );
                unsubscribe(&mut pair.follower).await?;
                bail!(Blocked(format!(
                    "no rollback is possible: a failover or too much WAL has cost the target the slot of database {}. End \
                     the migration with --finish",
                    pair.database
                )));
            }
            let mut arrival = std::pin::pin!(pair.catch_up());
            match timeout(INTERVAL * 2, &mut arrival).await {
                Ok(arrived) => arrived?,
                Err(_) => {
                    self.migrator.begin(Stage::CatchingUp, "the side that follows is behind");
                    arrival.await?;
                }
            }
        }
        Ok(())
    }

    async fn check_schema(&mut self) -> Result<()> {
        let is_back = self.is_back();
        for pair in &mut self.pairs {
            let source = if is_back { &mut pair.follower } else { &mut pair.writer };
            if let Some(known) = self.record.fingerprints.get(&pair.database)
                && source.json::<String>(FINGERPRINT).await? != *known
            {
                let remedy = if is_back {
                    "No rollback is possible"
                } else {
                    "Run --cancel, and begin again with --allow replaced-copy"
                };
                bail!(Blocked(format!(
                    "the schema of database {}, or a role or database, has changed at the source. {remedy}",
                    pair.database
                )));
            }
        }
        Ok(())
    }

    async fn lead_forward(&mut self, group: &Group) -> Result<()> {
        switch::await_closed(&mut self.home, group).await?;
        if !self.source.is_group {
            foreign::open(&mut self.pairs[0].writer, &self.record.plan.databases, self.migration.since.0)
                .await?;
        } else if let Some(source) = self.client.migration(&group.name, false).await?.source {
            // Schema changes are refused before the first look at the schema.
            let since = source.migration.map_or(0, |migration| migration.since.0);
            let known: u64 =
                self.pairs[0].writer.value("current_setting('regent.writers')::json -> 'since'").await?;
            ensure!(known >= since, "the source's agent has not heard of the migration yet");
        }
        drop_slots(&mut self.home, OWN_SLOTS).await?;
        self.check_schema().await?;
        let mut is_whole = self.record.copied_by.is_some();
        for pair in &mut self.pairs {
            is_whole = is_whole && has_slot(&mut pair.writer, &pair.slots[0]).await?;
        }
        if is_whole {
            for pair in &mut self.pairs {
                subscribe(&mut pair.follower, &self.source.conninfo(&pair.database), &pair.slots[0], true)
                    .await?;
            }
        } else {
            Box::pin(self.copy()).await?;
        }
        self.prepare_way_back(false).await?;
        Box::pin(self.compare()).await?;
        Box::pin(self.back_up()).await?;
        loop {
            let group = self.client.migration(&group.name, false).await?.group;
            if group.is_some_and(|group| !group.succession.is_empty() || group.instances.len() == 1) {
                return self.check().await;
            }
            self.migrator
                .begin(Stage::CatchingUp, "waiting for a standby of the target that could take over");
            sleep(INTERVAL).await;
        }
    }

    async fn lead_back(&mut self) -> Result<()> {
        self.migrator.begin(Stage::CatchingUp, "sending changes back to the source");
        for pair in &mut self.pairs {
            unsubscribe(&mut pair.writer).await?;
        }
        if self.source.is_group {
            drop_slots(&mut self.pairs[0].follower, &self.slot_prefix).await?;
        }
        self.count_late_writes().await?;
        if !self.has_way_back() {
            return Ok(());
        }
        self.prepare_way_back(true).await?;
        self.check().await?;
        Box::pin(self.compare()).await
    }

    /// Before the cutover the subscriptions are disabled, and only show that the source reaches the target.
    async fn prepare_way_back(&mut self, is_enabled: bool) -> Result<()> {
        if !self.has_way_back() {
            return Ok(());
        }
        let url = url_of(
            &self.migrator.server,
            &self.migrator.config().place().address,
            BACK_ROLE,
            self.source.is_group,
        )?;
        for pair in &mut self.pairs {
            let source = if is_enabled { &mut pair.follower } else { &mut pair.writer };
            let publisher = conninfo(&url, &pair.database, Some(&self.record.back_password));
            subscribe(source, &publisher, &pair.slots[1], is_enabled)
                .await
                .context("the source cannot subscribe to the target for a rollback: add its address to the target's postgres.networks")?;
        }
        Ok(())
    }

    pub async fn differing(&mut self, condition: &str) -> Result<Vec<String>> {
        let migrator = self.migrator;
        let is_back = self.is_back();
        let sites = if is_back { [&self.target, &self.source] } else { [&self.source, &self.target] };
        let mut differing = Vec::new();
        for pair in &mut self.pairs {
            migrator.begin(Stage::CatchingUp, &format!("applying the changes of database {}", pair.database));
            pair.catch_up().await?;
            migrator.begin(Stage::Comparing, "");
            let name = pair.database.clone();
            let tables = Comparison { pair, sites, describe: &|detail| migrator.describe(detail) }
                .run(condition)
                .await?;
            differing.extend(tables.into_iter().map(|table| format!("{table} in {name}")));
        }
        Ok(differing)
    }

    async fn compare(&mut self) -> Result<()> {
        let processes = self.processes().await?;
        if self.record.compared_by.as_ref() == Some(&processes) {
            return Ok(());
        }
        let (is_back, differing) = (self.is_back(), Box::pin(self.differing("true")).await?);
        let tables = differing[..differing.len().min(8)].join(", ");
        match self.record.copied_by.as_ref() == Some(&processes) {
            _ if differing.is_empty() => self.record.compared_by = Some(processes),
            _ if is_back => bail!(Blocked(format!(
                "no rollback is possible, because the source has other rows: {tables}"
            ))),
            true => bail!(Blocked(format!(
                "these tables differ although nothing has failed: {tables}. Run --cancel"
            ))),
            false => self.record.copied_by = None,
        }
        self.save().await?;
        ensure!(
            differing.is_empty(),
            "tables differ after a restart or failover, so the copy begins again: {tables}"
        );
        Ok(())
    }

    async fn back_up(&mut self) -> Result<()> {
        let (migrator, config) = (self.migrator, self.migrator.config());
        if self.record.is_backed_up || config.repository().is_none_or(|repository| repository.table.read_only)
        {
            return Ok(());
        }
        migrator.begin(Stage::BackingUp, "taking the target's first backup");
        let request = serde_json::to_string(&Request::Take {
            ticket: rand::random(),
            is_full: true,
            takes_over: false,
        })?;
        loop {
            let answer = migrator
                .backups
                .answer(&migrator.server, &config, &request)
                .await
                .map_err(anyhow::Error::msg)?;
            match serde_json::from_str(&answer)? {
                Backup::Running => sleep(INTERVAL).await,
                Backup::Failed(why) => bail!("the target's first backup has failed: {why}"),
                Backup::Done(_) => break,
            }
        }
        self.record.is_backed_up = true;
        self.save().await
    }

    /// The count is stored before the slot forgets the writes.
    async fn count_late_writes(&mut self) -> Result<()> {
        if !self.is_back() || self.source.is_group {
            return Ok(());
        }
        for index in 0..self.pairs.len() {
            let pair = &mut self.pairs[index];
            let Some(mark) = self.record.last_marks.get(&pair.database) else { continue };
            if !has_slot(&mut pair.follower, &pair.slots[0]).await? {
                self.migrator.update(|progress| progress.is_unwatched = true);
                continue;
            }
            let Some((count, position)) =
                foreign::count_late_writes(&mut pair.follower, &pair.slots[0], mark).await?
            else {
                continue;
            };
            if count > 0 {
                self.record.late_writes += count;
                self.record.compared_by = None;
                self.save().await?;
            }
            let pair = &mut self.pairs[index];
            pair.follower
                .run(&format!("select pg_replication_slot_advance('{}', '{position}')", pair.slots[0]))
                .await?;
        }
        Ok(())
    }
}
