//! The cutover, and the rollback, which is the same with the sides exchanged.

use super::compare::CAN_DRIFT;
use super::driver::Driver;
use super::foreign;
use super::site::Sql;
use super::stream::{Pair, mark};
use anyhow::{Context, Result, bail, ensure};
use futures::future::try_join_all;
use regent_core::ids::{Epoch, InstanceName};
use regent_core::log::state::Group;
use regent_core::migration::{LONGEST_SWITCH, Proof, Step};
use regent_migration::COMMIT_LOCK;
use regent_migration::obstacles::Kind;
use regent_union::literal;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const POLL: Duration = Duration::from_millis(3);
/// Sessions would be held for as long as the follower is behind.
const LONGEST_LAG: Duration = Duration::from_secs(1);
/// How long a switch waits for a smaller lag than that.
const LAG_PATIENCE: Duration = Duration::from_secs(30);
const STANDBY_PATIENCE: Duration = Duration::from_millis(1500);

/// The value of `regent.writers`.
#[derive(Deserialize)]
struct Gate {
    /// Zero without a lease.
    epoch: u64,
    is_closed: bool,
    since: u64,
}

/// Returns the epoch of a primary that the present phase has closed.
pub(super) async fn await_closed(sql: &mut Sql, group: &Group) -> Result<Epoch> {
    let since = group.migration.as_ref().map_or(0, |migration| migration.since.0);
    let began = Instant::now();
    loop {
        let gate: Gate = sql
            .json("show regent.writers")
            .await
            .context("restart PostgreSQL with the gate of this release")?;
        if gate.is_closed && gate.since == since && gate.epoch > 0 {
            return Ok(Epoch(gate.epoch));
        }
        ensure!(
            began.elapsed() < LONGEST_SWITCH,
            "the primary of {} has no lease, or its agent has not closed it",
            group.name
        );
        sleep(POLL).await;
    }
}

/// Returns the standbys that have flushed what the primary has now, once they include all failover candidates.
async fn await_standbys(sql: &mut Sql, group: Option<&Group>) -> Result<BTreeSet<InstanceName>> {
    let Some(group) = group else { return Ok(BTreeSet::new()) };
    let position: String = sql.value("pg_current_wal_flush_lsn()").await?;
    let query = format!(
        "select split_part(application_name, ':', 1) from pg_stat_replication join pg_stat_activity using (pid, application_name)
         where datid is null and flush_lsn >= '{position}'"
    );
    let began = Instant::now();
    loop {
        let names: Vec<String> = sql.rows(&query).await?;
        // The name of a stream with a life has only 54 bytes of the instance's.
        let has_flushed = |instance: &&InstanceName| {
            names.iter().any(|name| instance.as_str() == name || instance.as_str().get(..54) == Some(name))
        };
        match group.succession.iter().find(|instance| !has_flushed(instance)) {
            None => return Ok(group.instances.keys().filter(has_flushed).cloned().collect()),
            Some(late) if began.elapsed() > STANDBY_PATIENCE => {
                bail!(
                    "the failover candidate {late} has not got the last changes. It must stream from the primary itself"
                )
            }
            Some(_) => sleep(POLL).await,
        }
    }
}

/// The writer is closed. Returns the position and the transaction of the last mark.
async fn hand_over(
    pair: &mut Pair,
    fingerprint: Option<&String>,
    may_have_large_objects: bool,
) -> Result<(String, u64)> {
    let (statement, value) = mark();
    let prepared = "exists (select from pg_prepared_xacts where database = current_database())";
    let drain = if pair.writer.is_group() {
        format!("perform pg_advisory_xact_lock{COMMIT_LOCK:?}")
    } else {
        "null".to_owned()
    };
    let refusal = format!(
        "if {prepared} then raise 'a prepared transaction is open: commit it, or roll it back'; end if"
    );
    let large = format!(
        "if not {may_have_large_objects} and exists (select from pg_largeobject_metadata) then
           raise 'database % has got large objects, which would be lost: remove them, or end the migration', current_database();
         end if"
    );
    let last = pair
        .writer
        .json(&format!(
            "{} \\; {statement}",
            super::site::block(&format!(
                "set local lock_timeout = 2000; {refusal}; {drain}; {refusal}; {large}"
            ))
        ))
        .await?;
    let sequences = format!(
        "{} \\; select current_setting('regent_migration.result')",
        include_str!("sql/sequences.sql")
    );
    let sequences: Value = pair.writer.json(&sequences).await?;
    if let Some(fingerprint) = fingerprint {
        ensure!(
            pair.writer.json::<String>(super::FINGERPRINT).await? == *fingerprint,
            "the source's schema has just changed"
        );
    }
    pair.await_mark(value).await?;
    // A foreign source can still be written to, and the way back would return that.
    let stop = if pair.writer.is_group() { "" } else { "alter subscription regent_migration disable \\;" };
    // The update makes the commit flush what the apply worker has written.
    let apply = format!(
        "set local synchronous_commit = local \\; {stop} update regent_migration.fence set id = id \\;
         select count(setval(name, (state ->> 1)::bigint, (state ->> 2)::bool))
         from json_array_elements({}) as state, to_regclass(state ->> 0) as name where has_sequence_privilege(name, 'update')",
        literal(&sequences.to_string())
    );
    pair.follower.run(&apply).await?;
    Ok(last)
}

impl Driver<'_> {
    /// After an error the log is asked again, which also calls the switch off.
    pub async fn switch(&mut self) -> Result<()> {
        if let Some(table) = Box::pin(self.differing(CAN_DRIFT)).await?.first() {
            self.record.compared_by = None;
            self.save().await?;
            bail!("table {table} has no key, and its rows differ");
        }
        if self.record.plan.allowed.contains(&Kind::RefreshedViews) {
            for pair in &mut self.pairs {
                pair.catch_up().await?;
                pair.follower.run(REFRESH).await?;
            }
        }
        let began = Instant::now();
        loop {
            let marked = Instant::now();
            let all = try_join_all(self.pairs.iter_mut().map(Pair::catch_up));
            timeout(LAG_PATIENCE, all).await.context("the other side is far behind")??;
            if marked.elapsed() < LONGEST_LAG {
                break;
            }
            ensure!(
                began.elapsed() < LAG_PATIENCE,
                "the other side is more than a second behind: try again under less load"
            );
        }
        ensure!(
            Some(self.processes().await?) == self.record.compared_by,
            "a server has restarted since the comparison"
        );
        ensure!(self.migrator.is_switch_wanted(), "its command has ended");
        let since = self.migration.since;
        let state = self.client.migrate(&self.migration.target, &Step::Fence { since }).await?;
        let target = state.group.context("the target has been deleted")?;
        let since = target.migration.as_ref().map_or(since, |migration| migration.since);
        let mut groups = [state.source.as_ref(), Some(&target)];
        if self.is_back() {
            groups.reverse();
        }
        let began = Instant::now();
        let proof = timeout(LONGEST_SWITCH, Box::pin(self.prove(groups, since.0))).await;
        let (proof, [closed, applied]) = proof.context("the last changes took too long")??;
        let [closed, applied, flushed] = [closed, applied, Instant::now()].map(|at| (at - began).as_millis());
        self.client.migrate(&target.name, &Step::Decide { since, proof }).await?;
        let verb = if self.is_back() { "rolled back" } else { "cut over" };
        tracing::info!(
            "the migration is {verb}, {} ms after its fence was logged. The writer was closed after {closed} ms, \
             its last changes were applied after {applied} ms, and the standbys had them after {flushed} ms",
            began.elapsed().as_millis()
        );
        Ok(())
    }

    /// Also returns when the writer was closed, and when its changes were applied.
    async fn prove(
        &mut self,
        [closing, opening]: [Option<&Group>; 2],
        since: u64,
    ) -> Result<(Proof, [Instant; 2])> {
        let mut proof = Proof::default();
        let first = &mut self.pairs[0];
        if let Some(group) = opening {
            proof.opening = await_closed(&mut first.follower, group).await?;
        }
        match closing {
            Some(group) => proof.closed = await_closed(&mut first.writer, group).await?,
            None => foreign::close(&mut first.writer, &self.record.plan.databases, since).await?,
        }
        let closed = Instant::now();
        let fingerprints = &self.record.fingerprints;
        let handovers = self.pairs.iter_mut().map(|pair| {
            let fingerprint = fingerprints.get(&pair.database).filter(|_| closing.is_none());
            Box::pin(hand_over(
                pair,
                fingerprint,
                self.record.plan.allowed.contains(&Kind::StaleLargeObjects),
            ))
        });
        let marks = try_join_all(handovers).await?;
        if closing.is_none() {
            self.record.last_marks = self.record.plan.databases.iter().cloned().zip(marks).collect();
            self.home
                .run(&format!("set local synchronous_commit = local \\; {}", self.record.statement()?))
                .await?;
        }
        if !self.is_back() && self.has_way_back() {
            let failover = if self.migrator.server.version() >= 17 { ", failover => true" } else { "" };
            let slots = self.pairs.iter_mut().map(|pair| async move {
                pair.follower
                    .run(&format!(
                        "select pg_create_logical_replication_slot('{}', 'pgoutput'{failover})",
                        pair.slots[1]
                    ))
                    .await
            });
            try_join_all(slots).await?;
        }
        let applied = Instant::now();
        // The next primary of the closed side answers for the commits that were sent there, and must not call one absent.
        let Pair { writer, follower, .. } = &mut self.pairs[0];
        (_, proof.complete) =
            tokio::try_join!(await_standbys(writer, closing), await_standbys(follower, opening))?;
        Ok((proof, [closed, applied]))
    }
}

/// A view has a higher depth than all that it reads.
const REFRESH: &str = "with recursive views (id, depth) as (
  select oid, 0 from pg_class where relkind in ('m', 'v') and oid >= 16384
  union select r.ev_class, depth + 1 from views
  join pg_depend as d on (d.classid, d.refclassid, d.refobjid) = ('pg_rewrite'::regclass, 'pg_class'::regclass, id)
  join pg_rewrite as r on r.oid = d.objid and r.ev_class <> id where depth < 100
)
select format('refresh materialized view %s', id::regclass) from views join pg_class on oid = id
where relkind = 'm' and relispopulated group by id order by max(depth) \\gexec
select";
