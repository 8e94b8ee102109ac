//! How a table is examined, becomes shared, and becomes an ordinary one again.

use crate::Error;
use crate::database::{Database, json};
use crate::policy::{Policy, merged_shape};
use crate::schema::{REVISION, key_order};
use crate::template::{Template, field};
use regent_core::union::question::{Spelling, TableFacts};
use regent_core::union::refusal::refusals;
use regent_core::union::rule::{Rule, Rules};
use regent_core::union::shape::{Sequence, Shape};
use regent_core::union::{RegionNumber, TableNumber, Union};
use std::collections::BTreeMap;
use tokio_postgres::{GenericClient, Transaction};

/// The highest number of each serial column.
type HighestKeys = BTreeMap<String, i64>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Shared {
    Yes,
    /// The region with the rows has not yet told its highest serial keys.
    AfterSource,
}

impl Database {
    /// Checks whether a table can be shared with these rules. It changes nothing.
    pub async fn examine(&self, table: &str, rules: &Rules) -> Result<TableFacts, Error> {
        self.examine_among(table, rules, &[]).await
    }

    /// The same if home will check the constraints of the tables with these full names.
    pub async fn examine_among(
        &self,
        table: &str,
        rules: &Rules,
        checked: &[String],
    ) -> Result<TableFacts, Error> {
        if self.revision().await? < REVISION {
            return Err(Error::refused(
                "its agent has not upgraded the schema regent yet: see `regent union status`",
            ));
        }
        let shape = self.shape_of(table).await?;
        let is_checked = checked.contains(&shape.name);
        let merged = if is_checked { merged_shape(&shape, rules) } else { shape.clone() };
        let sequences = accept(&self.client, &merged, rules).await?;
        let query = "select to_json(regent.hazards_among(to_regclass($1), regent.checked_tables() || $2::text[]::regclass[]))::text";
        let hazards: Vec<String> = json(&self.client, query, &[&shape.name, &checked]).await?;
        if !hazards.is_empty() {
            return Err(Error::Refused(hazards));
        }
        for column in &shape.columns {
            let value = field("t", column);
            let (condition, reason) = match rules.of(&column.name) {
                Rule::Set => (
                    format!("exists (select from unnest({value}) e where e is null)"),
                    "an element that is null",
                ),
                Rule::Map => {
                    (format!("jsonb_typeof({value}) <> 'object'"), "a value that is not a JSON object")
                }
                Rule::Counter if column.base_type == "numeric" => (
                    format!("{value} in ('NaN', 'Infinity', '-Infinity')"),
                    "a value that is not a finite number",
                ),
                // PostgreSQL refuses this for a type without an order.
                Rule::Max | Rule::Min => {
                    (format!("false and row(greatest({value}, {value})) is null order by {value}"), "")
                }
                _ => continue,
            };
            let has_such = has_rows(&self.client, &shape, &condition).await;
            if has_such.map_err(|error| Error::refused(format!("column {}: {error}", column.name)))? {
                return Err(Error::refused(format!(
                    "column {} has {reason}: correct it, or choose another rule",
                    column.name
                )));
            }
        }
        let inserts = "select coalesce(sum(pg_stat_get_tuples_inserted(relation)), 0)::int8 from unnest(regent.relations(to_regclass($1))) as relation";
        let inserts: i64 = self.client.query_one(inserts, &[&shape.name]).await?.try_get(0)?;
        Ok(TableFacts {
            former_rows: sequences
                .iter()
                .map(|sequence| sequence.highest)
                .fold(inserts, i64::max)
                .unsigned_abs(),
            lines: shape.lines(),
            fingerprint: shape.fingerprint(),
            parents: merged.parents(),
            has_rows: has_rows(&self.client, &shape, "true").await?,
            respelled: Some(respelled(&self.client, &shape).await?),
            warnings: json(
                &self.client,
                "select to_json(regent.warnings(to_regclass($1)))::text",
                &[&shape.name],
            )
            .await?,
            name: shape.name,
        })
    }

    /// The shape of a table that a user has named.
    pub(crate) async fn shape_of(&self, table: &str) -> Result<Shape, Error> {
        let query = "select regent.shape(to_regclass(
            case when cardinality(parse_ident($1)) = 1 then 'public.' || $1 else $1 end), true)::text";
        let shape: Option<Shape> = json(&self.client, query, &[&table]).await?;
        shape.ok_or_else(|| {
            Error::refused("there is no such table: create it in every region. A name with capitals needs quotes, like '\"Order\"'")
        })
    }

    /// Makes a table of the union shared here. Writes to it wait for a moment, and at most for the `lock_timeout` of
    /// the session while open transactions keep it from its lock.
    pub async fn share(&mut self, union: &Union, table: &str, region: RegionNumber) -> Result<Shared, Error> {
        self.share_with(union, table, region, None).await
    }

    /// With a policy, home checks the constraints of the table.
    pub async fn share_with(
        &mut self,
        union: &Union,
        table: &str,
        region: RegionNumber,
        policy: Option<Policy>,
    ) -> Result<Shared, Error> {
        if policy.is_some() && !json::<bool>(&self.client, "select regent.has_batches()::text", &[]).await? {
            return Err(Error::refused(
                "this region does not send batches yet: upgrade all nodes and agents",
            ));
        }
        let Some(shared) = union.tables.get(table) else {
            return Err(Error::refused("it is not in the union"));
        };
        let (number, terms) = (shared.number as i32, &shared.terms);
        let is_source = terms.source == Some(region);
        let mut highest = HighestKeys::new();
        if terms.source.is_some() && !is_source {
            let query = "select (select keys::text from regent.highest_keys where table_number = $1)";
            let Some(keys) = json(&self.client, query, &[&number]).await? else {
                return Ok(Shared::AfterSource);
            };
            highest = keys;
        }
        let name = self.shape_of(table).await?.name;
        let transaction = self.client.transaction().await?;
        transaction.batch_execute(&format!("lock table {name} in share row exclusive mode")).await?;
        let shape: Shape =
            json(&transaction, "select regent.shape(to_regclass($1), true)::text", &[&name]).await?;
        if shape.fingerprint() != terms.fingerprint
            && respelled(&transaction, &shape).await?.fingerprint != terms.fingerprint
        {
            return Err(Error::refused("it was changed after the check: undo that, or unshare it"));
        }
        if terms.source.is_some() && !is_source && has_rows(&transaction, &shape, "true").await? {
            return Err(Error::refused(
                "it has got rows after the check, and those of another region will come: delete them here",
            ));
        }
        let shape = if policy.is_some() { merged_shape(&shape, &terms.rules) } else { shape };
        let sequences = accept(&transaction, &shape, &terms.rules).await?;
        take_turns(&transaction, &sequences, &mut highest).await?;
        let template = Template::new(&shape, &terms.rules, policy, union, shared.number, region);
        let functions = template.functions(&key_order(&transaction, &shape).await?);
        transaction.batch_execute(&(template.shadow() + &functions)).await?;

        let key: Vec<&str> =
            shape.key().into_iter().flat_map(|key| &key.parts).map(|part| part.column.as_str()).collect();
        let limits: BTreeMap<&str, i64> =
            sequences.iter().map(|sequence| (sequence.name.as_str(), sequence.limit)).collect();
        let insert =
            "insert into regent.shared (number, name, key_columns, sequences, outline, must_send, revision)
            values ($1, $2, $3, $4::text::jsonb, regent.shape(to_regclass($2), false), $5, $6)";
        transaction
            .execute(insert, &[&number, &name, &key, &serde_json::to_string(&limits)?, &is_source, &REVISION])
            .await?;
        if let Some(policy) = policy {
            let update = "update regent.shared set policy = $2::text::jsonb, merged_columns = $3, stamped_columns = $4::text::jsonb where number = $1";
            let stamped = serde_json::to_string(&template.stamped_columns())?;
            transaction
                .execute(
                    update,
                    &[&number, &serde_json::to_string(&policy)?, &template.merged_columns(), &stamped],
                )
                .await?;
            // Their foreign keys may have waited for this table.
            transaction.batch_execute("update regent.shared set hazards = regent.hazards(to_regclass(name)) where hazards <> '{}'").await?;
        }
        transaction
            .execute(
                "select regent.protect(shared), regent.hide(), regent.list_tables() from regent.shared where number = $1",
                &[&number],
            )
            .await?;
        if is_source {
            let insert = "insert into regent.outgoing (sender, kind, writer, table_number, content)
                values (regent.region(), 'keys', regent.writer(), $1, $2::text::jsonb)";
            transaction.execute(insert, &[&number, &serde_json::to_string(&highest)?]).await?;
        }
        transaction.commit().await?;
        Ok(Shared::Yes)
    }

    /// Makes a table an ordinary one. Its rows stay, and its serial keys stay apart from those of other regions.
    pub async fn unshare(&self, number: TableNumber) -> Result<(), Error> {
        self.client.execute("select regent.unshare($1)", &[&(number as i32)]).await?;
        Ok(())
    }
}

/// The sequences of a table, unless the core refuses it.
async fn accept(client: &impl GenericClient, shape: &Shape, rules: &Rules) -> Result<Vec<Sequence>, Error> {
    let sequences: Vec<Sequence> =
        json(client, "select regent.sequences(to_regclass($1))::text", &[&shape.name]).await?;
    let reasons = refusals(shape, &sequences, rules);
    if reasons.is_empty() { Ok(sequences) } else { Err(Error::Refused(reasons)) }
}

async fn respelled(client: &impl GenericClient, shape: &Shape) -> Result<Spelling, Error> {
    let shape: Shape =
        json(client, "select regent.respelled_shape(to_regclass($1))::text", &[&shape.name]).await?;
    Ok(Spelling { lines: shape.lines(), fingerprint: shape.fingerprint() })
}

async fn has_rows(client: &impl GenericClient, shape: &Shape, condition: &str) -> Result<bool, Error> {
    Ok(client
        .query_one(&format!("select exists (select from {} t where {condition})", shape.name), &[])
        .await?
        .try_get(0)?)
}

/// Lets each sequence give out only the numbers of this region, above all that are in use in any region.
async fn take_turns(
    transaction: &Transaction<'_>,
    sequences: &[Sequence],
    highest: &mut HighestKeys,
) -> Result<(), Error> {
    for sequence in sequences {
        let in_use = highest.entry(sequence.column.clone()).or_default();
        let floor = sequence.highest.max(*in_use);
        *in_use =
            json(transaction, "select regent.interleave($1, $2)::text", &[&sequence.name, &floor]).await?;
    }
    Ok(())
}
