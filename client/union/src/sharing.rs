//! How a table is examined, becomes shared, and becomes an ordinary one again.

use crate::Error;
use crate::database::{Database, json};
use regent_core::union::question::{Spelling, TableFacts};
use regent_core::union::rule::Rules;
use regent_core::union::shape::{Sequence, Shape};
use regent_core::union::{RegionNumber, TableNumber, Union};
use tokio_postgres::GenericClient;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Shared {
    Yes,
    /// The region with the rows has not yet told its highest serial keys.
    AfterSource,
}

impl Database {
    /// Checks whether a table can be shared with these rules. It changes nothing.
    pub async fn examine(&self, table: &str, rules: &Rules) -> Result<TableFacts, Error> {
        self.require_upgrade().await?;
        let shape = self.shape_of(table).await?;
        let query = "select regent.refusals(to_regclass($1), $2::text::jsonb, false)";
        let rules = serde_json::to_string(rules)?;
        accept(self.client.query_one(query, &[&shape.name, &rules]).await?.try_get(0)?)?;
        let query = "select regent.hazards(to_regclass($1))";
        accept(self.client.query_one(query, &[&shape.name]).await?.try_get(0)?)?;
        let sequences: Vec<Sequence> =
            json(&self.client, "select regent.sequences(to_regclass($1))::text", &[&shape.name]).await?;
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
            parents: shape.parents(),
            has_rows: has_rows(&self.client, &shape).await?,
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
        let Some(shared) = union.tables.get(table) else {
            return Err(Error::refused("it is not in the union"));
        };
        let (number, terms) = (shared.number as i32, &shared.terms);
        let is_source = terms.source == Some(region);
        let mut highest = serde_json::json!({});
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
        if terms.source.is_some() && !is_source && has_rows(&transaction, &shape).await? {
            return Err(Error::refused(
                "it has got rows after the check, and those of another region will come: delete them here",
            ));
        }
        let rules = serde_json::to_string(&terms.rules)?;
        let query = "select regent.refusals(to_regclass($1), $2::text::jsonb, false, reads_values => false)";
        accept(transaction.query_one(query, &[&name, &rules]).await?.try_get(0)?)?;
        let query = "select regent.share_table($1, to_regclass($2), $3::text::jsonb, null, $4::text::jsonb, $5)::text";
        highest =
            json(&transaction, query, &[&number, &name, &rules, &highest.to_string(), &is_source]).await?;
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

fn accept(refusals: Vec<String>) -> Result<(), Error> {
    if refusals.is_empty() { Ok(()) } else { Err(Error::Refused(refusals)) }
}

async fn respelled(client: &impl GenericClient, shape: &Shape) -> Result<Spelling, Error> {
    let shape: Shape =
        json(client, "select regent.respelled_shape(to_regclass($1))::text", &[&shape.name]).await?;
    Ok(Spelling { lines: shape.lines(), fingerprint: shape.fingerprint() })
}

async fn has_rows(client: &impl GenericClient, shape: &Shape) -> Result<bool, Error> {
    json(client, "select regent.has_rows(to_regclass($1))::text", &[&shape.name]).await
}
