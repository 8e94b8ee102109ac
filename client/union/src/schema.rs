//! Installs the schema `regent`, and upgrades that of an earlier release while clients write.
//!
//! A revision is local to one database, and regions with different ones exchange the same states. An upgrade runs the
//! missing migrations and replaces all functions. The common part comes first, and then each table in a transaction of
//! its own. Therefore the common functions must also serve the tables and the agents of earlier revisions.

use crate::Error;
use crate::database::{Database, json};
use crate::policy::{Policy, merged_shape};
use crate::template::Template;
use crate::text::fill;
use regent_core::union::orders::SLOT_PREFIX;
use regent_core::union::refusal::ROOM;
use regent_core::union::shape::Shape;
use regent_core::union::{KEY_STEP, RegionNumber, TableNumber, Union};
use tokio_postgres::Transaction;

/// What leads to a revision from the one before. A released migration never changes.
struct Migration {
    common: &'static str,
    /// A template, for each table of an earlier revision.
    table: &'static str,
}

/// Any change of released SQL needs a new entry, which may be empty.
const MIGRATIONS: [Migration; 4] = [
    Migration { common: include_str!("../sql/migrations/1.sql"), table: "" },
    Migration {
        common: include_str!("../sql/migrations/2.sql"),
        table: include_str!("../sql/migrations/2-table.sql"),
    },
    Migration { common: include_str!("../sql/migrations/3.sql"), table: "" },
    Migration {
        common: include_str!("../sql/migrations/4.sql"),
        table: include_str!("../sql/migrations/4-table.sql"),
    },
];

/// The revision of the schema that this release installs.
pub const REVISION: i32 = MIGRATIONS.len() as i32;

/// The format of a single state, with which every database begins.
const STATE_FORMAT: i16 = 1;

const LOCK: &str = include_str!("../sql/lock.sql");

/// In the order in which they need each other.
const FUNCTIONS: [&str; 21] = [
    LOCK,
    include_str!("../sql/schema.sql"),
    include_str!("../sql/rules.sql"),
    include_str!("../sql/losses.sql"),
    include_str!("../sql/shape.sql"),
    include_str!("../sql/children.sql"),
    include_str!("../sql/sequences.sql"),
    include_str!("../sql/home/keys.sql"),
    include_str!("../sql/hazards.sql"),
    include_str!("../sql/batches/progress.sql"),
    include_str!("../sql/batches/seal.sql"),
    include_str!("../sql/batches/fetch.sql"),
    include_str!("../sql/batches/apply.sql"),
    include_str!("../sql/home/fit.sql"),
    include_str!("../sql/home/reject.sql"),
    include_str!("../sql/beats.sql"),
    include_str!("../sql/receive.sql"),
    include_str!("../sql/upkeep.sql"),
    include_str!("../sql/audit.sql"),
    include_str!("../sql/report.sql"),
    include_str!("../sql/guard.sql"),
];

/// One step of an upgrade. It holds writers up for a moment, and can be repeated after a failure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Upgrade {
    Common,
    Table(TableNumber),
}

impl Database {
    /// Makes the schema, with a publication for each other region.
    pub async fn install(&mut self, union: &Union, region: RegionNumber) -> Result<(), Error> {
        let transaction = self.client.transaction().await?;
        migrate(&transaction, 0, region).await?;
        let insert =
            "insert into regent.membership (union_name, union_id, format, revision) values ($1, $2, $3, $4)";
        transaction
            .execute(insert, &[&union.name.as_str(), &(union.id as i64), &STATE_FORMAT, &REVISION])
            .await?;
        for other in union.members.values().map(|member| member.number).filter(|other| *other != region) {
            let statements = format!(
                "insert into regent.sent (region) values ({other});
                 create publication {} for table regent.journal (sender, recipient, format, kind, writer, written_at, table_number, content)
                 where (sender = {region} and (recipient = 0 or recipient = {other})) with (publish = 'insert')",
                Database::publication(other)
            );
            transaction.batch_execute(&statements).await?;
        }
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
            Upgrade::Table(number) => self.upgrade_table(number, union, region).await,
        }
    }

    async fn upgrade_common(&mut self, region: RegionNumber) -> Result<(), Error> {
        let revision = self.revision().await?;
        let transaction = self.client.transaction().await?;
        transaction.batch_execute(LOCK).await?;
        transaction.batch_execute("select regent.lock_briefly('regent.journal')").await?;
        migrate(&transaction, revision, region).await?;
        transaction.execute("update regent.membership set revision = $1", &[&REVISION]).await?;
        Ok(transaction.commit().await?)
    }

    async fn upgrade_table(
        &mut self,
        number: TableNumber,
        union: &Union,
        region: RegionNumber,
    ) -> Result<(), Error> {
        let (name, table) = union.table(number).ok_or_else(|| Error::refused("it is not in the union"))?;
        // This may read a whole column, so it comes before the lock.
        self.client
            .execute("select regent.protect(shared) from regent.shared where name = $1", &[name])
            .await?;
        let transaction = self.client.transaction().await?;
        let revision =
            json(&transaction, "select revision::text from regent.shared where name = $1", &[name]).await?;
        let shape: Shape =
            json(&transaction, "select regent.shape(to_regclass($1), false)::text", &[name]).await?;
        let policy: Option<Policy> =
            json(&transaction, "select policy::text from regent.shared where name = $1", &[name]).await?;
        let shape = if policy.is_some() { merged_shape(&shape, &table.terms.rules) } else { shape };
        let template = Template::new(&shape, &table.terms.rules, policy, union, number, region);
        let migrations: String =
            after(revision).map(|migration| template.fill(migration.table, &[])).collect();
        let functions = template.functions(&key_order(&transaction, &shape).await?);
        // With this lock, no transaction has written the table under the former trigger and is still open.
        transaction.execute("select regent.lock_briefly(to_regclass($1))", &[name]).await?;
        transaction.batch_execute(&(migrations + &functions)).await?;
        transaction
            .execute("update regent.shared set revision = $2 where name = $1", &[name, &REVISION])
            .await?;
        Ok(transaction.commit().await?)
    }
}

/// The operator `>=` of the first column of a table's primary key, as in SQL.
pub(crate) async fn key_order(transaction: &Transaction<'_>, shape: &Shape) -> Result<String, Error> {
    let query = "select regent.operator(amopopr) from pg_index join pg_opclass c on c.oid = indclass[0]
        join pg_amop on (amopfamily, amoplefttype, amoprighttype, amopstrategy) = (opcfamily, opcintype, opcintype, 4)
        where indrelid = to_regclass($1) and (select relname from pg_class where oid = indexrelid) = $2::text";
    Ok(transaction.query_one(query, &[&shape.name, &shape.key().map(|key| &key.name)]).await?.try_get(0)?)
}

fn after(revision: i32) -> impl Iterator<Item = Migration> {
    MIGRATIONS.into_iter().skip(revision.unsigned_abs() as usize)
}

/// Brings the common part from `revision` to the present one.
async fn migrate(transaction: &Transaction<'_>, revision: i32, region: RegionNumber) -> Result<(), Error> {
    let values = [
        ("region", region.to_string()),
        ("format", STATE_FORMAT.to_string()),
        ("key_step", KEY_STEP.to_string()),
        ("key_room", ROOM.to_string()),
        ("slot_prefix", SLOT_PREFIX.to_owned()),
    ];
    let statements: String = after(revision)
        .map(|migration| migration.common)
        .chain(FUNCTIONS)
        .chain(["select regent.hide();"])
        .map(|file| fill(file, &values))
        .collect();
    Ok(transaction.batch_execute(&statements).await?)
}
