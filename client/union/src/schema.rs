//! Installs the schema `regent`, and upgrades that of an earlier release while clients write.
//!
//! A revision is local to one database, and regions with different ones exchange the same states. An upgrade runs the
//! missing migrations and replaces all functions. The common part comes first, and then each table in a transaction of
//! its own. Therefore the common functions must also serve the tables and the agents of earlier revisions.

use crate::Error;
use crate::database::{Database, json};
use regent_core::union::orders::SLOT_PREFIX;
use regent_core::union::{KEY_STEP, RegionNumber, TableNumber, Union};
use serde_json::Value;
use tokio_postgres::Transaction;

/// What leads to each revision. A released one never changes, and any change of released SQL needs a new one, which may
/// be empty. `regent.upgrade_table` has the steps for each table. List each table that a migration alters in `upgrade.sql`.
const MIGRATIONS: &[&str] = &[
    include_str!("../sql/migrations/1.sql"),
    include_str!("../sql/migrations/2.sql"),
    include_str!("../sql/migrations/3.sql"),
    include_str!("../sql/migrations/4.sql"),
    include_str!("../sql/migrations/5.sql"),
    include_str!("../sql/migrations/6.sql"),
    include_str!("../sql/migrations/7.sql"),
    include_str!("../sql/migrations/8.sql"),
];

/// A serial key must have room for this many rows in each region.
const KEY_ROOM: i64 = 1_000_000;

/// The revision of the schema that this release installs.
pub const REVISION: i32 = MIGRATIONS.len() as i32;

/// The format of a single state, with which every database begins.
const STATE_FORMAT: i16 = 1;

const LOCK: &str = include_str!("../sql/lock.sql");
const AWAIT: &str = include_str!("../sql/batches/await.sql");

/// In the order in which they need each other.
const FUNCTIONS: &[&str] = &[
    LOCK,
    include_str!("../sql/schema.sql"),
    include_str!("../sql/formats.sql"),
    include_str!("../sql/rules.sql"),
    include_str!("../sql/losses.sql"),
    include_str!("../sql/shape.sql"),
    include_str!("../sql/tables/rights.sql"),
    include_str!("../sql/tables/owners.sql"),
    include_str!("../sql/tables/layout.sql"),
    include_str!("../sql/tables/spelling.sql"),
    include_str!("../sql/tables/fields.sql"),
    include_str!("../sql/home/held.sql"),
    include_str!("../sql/children.sql"),
    include_str!("../sql/numbers/positions.sql"),
    include_str!("../sql/sequences.sql"),
    include_str!("../sql/numbers/calls.sql"),
    include_str!("../sql/numbers/changes.sql"),
    include_str!("../sql/home/keys.sql"),
    include_str!("../sql/hazards.sql"),
    include_str!("../sql/shadow.sql"),
    include_str!("../sql/row.sql"),
    include_str!("../sql/keyless.sql"),
    include_str!("../sql/table.sql"),
    include_str!("../sql/claim.sql"),
    include_str!("../sql/home/table.sql"),
    include_str!("../sql/tables/refusals.sql"),
    include_str!("../sql/partial/states.sql"),
    include_str!("../sql/partial/waiting.sql"),
    include_str!("../sql/tables/merging.sql"),
    include_str!("../sql/tables/values.sql"),
    include_str!("../sql/batches/progress.sql"),
    AWAIT,
    include_str!("../sql/batches/packing.sql"),
    include_str!("../sql/batches/routes.sql"),
    include_str!("../sql/batches/seal.sql"),
    include_str!("../sql/batches/fetch.sql"),
    include_str!("../sql/batches/apply.sql"),
    include_str!("../sql/batches/workers.sql"),
    include_str!("../sql/members/configure.sql"),
    include_str!("../sql/members/copy.sql"),
    include_str!("../sql/members/dump.sql"),
    include_str!("../sql/storage/tombstones.sql"),
    include_str!("../sql/storage/prune.sql"),
    include_str!("../sql/home/fit.sql"),
    include_str!("../sql/home/reject.sql"),
    include_str!("../sql/home/restore.sql"),
    include_str!("../sql/tables/generate.sql"),
    include_str!("../sql/tables/survey.sql"),
    include_str!("../sql/tables/warnings.sql"),
    include_str!("../sql/tables/share.sql"),
    include_str!("../sql/tables/share_all.sql"),
    include_str!("../sql/beats.sql"),
    include_str!("../sql/receive.sql"),
    include_str!("../sql/upkeep.sql"),
    include_str!("../sql/check/census.sql"),
    include_str!("../sql/check/probes.sql"),
    include_str!("../sql/audit.sql"),
    include_str!("../sql/ddl/history.sql"),
    include_str!("../sql/tables/convert.sql"),
    include_str!("../sql/ddl/home.sql"),
    include_str!("../sql/ddl/compare.sql"),
    include_str!("../sql/ddl/follow.sql"),
    include_str!("../sql/ddl/shortcuts.sql"),
    include_str!("../sql/ddl/translate.sql"),
    include_str!("../sql/ddl/former.sql"),
    include_str!("../sql/ddl/carry.sql"),
    include_str!("../sql/ddl/late.sql"),
    include_str!("../sql/ddl/hashes.sql"),
    include_str!("../sql/ddl/results.sql"),
    include_str!("../sql/ddl/holds.sql"),
    include_str!("../sql/ddl/temporary.sql"),
    include_str!("../sql/ddl/leftovers.sql"),
    include_str!("../sql/ddl/indexes.sql"),
    include_str!("../sql/ddl/resume.sql"),
    include_str!("../sql/ddl/roles.sql"),
    include_str!("../sql/ddl/session.sql"),
    include_str!("../sql/ddl/views.sql"),
    include_str!("../sql/ddl/replay.sql"),
    include_str!("../sql/ddl/capture.sql"),
    include_str!("../sql/ddl/rule.sql"),
    include_str!("../sql/ddl/truncate.sql"),
    include_str!("../sql/members/salvage.sql"),
    include_str!("../sql/home/dependents.sql"),
    include_str!("../sql/home/twins.sql"),
    include_str!("../sql/check/inspect.sql"),
    include_str!("../sql/check/compare.sql"),
    include_str!("../sql/fallbacks.sql"),
    include_str!("../sql/overload.sql"),
    include_str!("../sql/settings.sql"),
    include_str!("../sql/problems.sql"),
    include_str!("../sql/report.sql"),
    include_str!("../sql/routine.sql"),
    include_str!("../sql/guard.sql"),
    include_str!("../sql/grants.sql"),
];

/// One step of an upgrade. It holds writers up for a moment, and can be repeated after a failure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Upgrade {
    Common,
    Table(TableNumber),
}

impl Database {
    /// Makes the schema, with a publication for each other region. All instances of the union must read `format`.
    pub async fn install(&mut self, union: &Union, region: RegionNumber, format: i16) -> Result<(), Error> {
        let transaction = self.client.transaction().await?;
        migrate(&transaction, 0, region).await?;
        let insert =
            "insert into regent.membership (union_name, union_id, format, revision) values ($1, $2, $3, $4)";
        transaction
            .execute(insert, &[&union.name.as_str(), &(union.id as i64), &STATE_FORMAT, &REVISION])
            .await?;
        for other in union.members.values().map(|member| member.number).filter(|other| *other != region) {
            transaction.batch_execute(&format!("select regent.add_member({other}::smallint)")).await?;
        }
        transaction.batch_execute(&format!("select regent.start_in({format})")).await?;
        Ok(transaction.commit().await?)
    }

    /// That of the common part. Revision 1 has no column for it.
    pub async fn revision(&self) -> Result<i32, Error> {
        json(&self.client, "select coalesce(to_jsonb(m) ->> 'revision', '1') from regent.membership m", &[])
            .await
    }

    /// The steps that can be taken now, in any order. What a later release has made stays as it is.
    pub async fn upgrades(&self) -> Result<Vec<Upgrade>, Error> {
        if self.revision().await? < REVISION {
            return Ok(vec![Upgrade::Common]);
        }
        let query =
            "select to_json(array(select number from regent.shared where revision < $1 order by 1))::text";
        let numbers: Vec<TableNumber> = json(&self.client, query, &[&REVISION]).await?;
        Ok(numbers.into_iter().map(Upgrade::Table).collect())
    }

    pub async fn upgrade(&mut self, step: Upgrade, union: &Union, region: RegionNumber) -> Result<(), Error> {
        match step {
            Upgrade::Common => self.upgrade_common(region).await,
            Upgrade::Table(number) => self.upgrade_table(number, union).await,
        }
    }

    async fn upgrade_common(&mut self, region: RegionNumber) -> Result<(), Error> {
        let revision = self.revision().await?;
        if revision == 5 {
            // Its callers hold a table that migration 6 alters, and wait for the applier, which that stops.
            self.client.batch_execute(AWAIT).await?;
        }
        let transaction = self.client.transaction().await?;
        transaction.batch_execute(LOCK).await?;
        transaction.batch_execute(include_str!("../sql/upgrade.sql")).await?;
        migrate(&transaction, revision, region).await?;
        transaction.execute("update regent.membership set revision = $1", &[&REVISION]).await?;
        Ok(transaction.commit().await?)
    }

    async fn upgrade_table(&self, number: TableNumber, union: &Union) -> Result<(), Error> {
        let rules =
            union.table(number).map(|(_, table)| serde_json::to_string(&table.terms.rules)).transpose()?;
        let number = number as i32;
        // This may read a whole column, so it comes before the lock.
        self.client
            .execute("select regent.protect(shared) from regent.shared where number = $1", &[&number])
            .await?;
        self.client.execute("select regent.upgrade_table($1, $2::text::jsonb)", &[&number, &rules]).await?;
        Ok(())
    }

    /// Calls `regent.share_all`. A dry run also works in a database that is in no union, and leaves nothing there.
    pub async fn share_all(&mut self, options: &Value) -> Result<Value, Error> {
        let is_member = self.membership().await?.is_some();
        if is_member {
            self.require_upgrade().await?;
        }
        let transaction = self.client.transaction().await?;
        if !is_member {
            migrate(&transaction, 0, 1).await?;
            let insert = "insert into regent.membership (union_name, union_id, format) values ('', 0, 1)";
            transaction.batch_execute(insert).await?;
        }
        let findings =
            json(&transaction, "select regent.share_all($1::text::jsonb)::text", &[&options.to_string()])
                .await?;
        if is_member {
            transaction.commit().await?;
        } else {
            transaction.rollback().await?;
        }
        Ok(findings)
    }

    pub(crate) async fn require_upgrade(&self) -> Result<(), Error> {
        if self.revision().await? < REVISION {
            return Err(Error::refused(
                "its agent has not upgraded the schema regent yet: see `regent union status`",
            ));
        }
        Ok(())
    }
}

/// Brings the common part from `revision` to the present one.
async fn migrate(transaction: &Transaction<'_>, revision: i32, region: RegionNumber) -> Result<(), Error> {
    let values = [
        ("region", region.to_string()),
        ("format", STATE_FORMAT.to_string()),
        ("key_step", KEY_STEP.to_string()),
        ("key_room", KEY_ROOM.to_string()),
        ("revision", REVISION.to_string()),
        ("slot_prefix", SLOT_PREFIX.to_owned()),
    ];
    let files = MIGRATIONS.iter().skip(revision.unsigned_abs() as usize).chain(FUNCTIONS);
    let mut statements = files.copied().collect::<String>() + "select regent.hide();";
    // Other names in braces belong to the templates of tables.
    for (name, value) in values {
        statements = statements.replace(&["{{", name, "}}"].concat(), &value);
    }
    // An error would put all these lines into the server's log.
    transaction.batch_execute("set local log_min_error_statement = panic").await?;
    Ok(transaction.batch_execute(&statements).await?)
}
