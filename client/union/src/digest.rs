//! Hashes the rows of a table, so that regions can compare them.

use crate::Error;
use crate::database::Database;
use crate::text::{identifier, literal};
use regent_core::union::question::{Digest, PARTS};
use regent_core::union::rule::{Rule, Rules};
use regent_core::union::shape::Column;

/// A row that was written this long before the comparison may still be on its way.
const LATELY: &str = "5 s";

impl Database {
    pub async fn digest(&self, table: &str, rules: &Rules) -> Result<Digest, Error> {
        let shape = self.shape_of(table).await?;
        let names: Vec<String> = match shape.key() {
            Some(key) => key.parts.iter().map(|part| part.column.clone()).collect(),
            None => {
                let query = "select coalesce(regent.key_columns(to_regclass($1)), regent.stored_columns(to_regclass($1)))";
                self.client.query_one(query, &[&shape.name]).await?.try_get(0)?
            }
        };
        let key: Vec<&Column> = shape.columns.iter().filter(|column| names.contains(&column.name)).collect();
        // Beats tell the time by transactions, whatever the clocks of the writers say.
        let start = format!(
            "select coalesce((select pg_snapshot_xmin(snapshot) from regent.beat where written_at < now() - interval '{LATELY}'
             order by id desc limit 1), '0')::text"
        );
        let start: String = self.client.query_one(&start, &[]).await?.try_get(0)?;
        let query = format!(
            "select {}, count(*), bit_xor({}) from {} t group by 1",
            part(&list(&key, |column| field(column))),
            hash(&list(&shape.columns, |column| value(column, rules))),
            shape.name
        );
        let mut digest = Digest { hashes: vec![0; PARTS], ..Digest::default() };
        for row in self.client.query(&query, &[]).await? {
            digest.rows += row.try_get::<_, i64>(1)?.unsigned_abs();
            digest.hashes[row.try_get::<_, i32>(0)? as usize] = row.try_get::<_, i64>(2)? as u64;
        }
        let batched = match self.revision().await? {
            ..3 => String::new(),
            _ => format!(
                "union all select regent.recent_states(number, '{LATELY}') -> 'row' from regent.shared where name = $1"
            ),
        };
        let query = format!(
            "with states as materialized (
                select content -> 'row' as texts from regent.journal join regent.shared on number = table_number
                where name = $1 and kind = 'state' and transaction >= $2::text::xid8 {batched}
            ) select distinct {} from states",
            part(&list(&key, |column| format!("(texts ->> {})::{}", literal(&column.name), column.full_type)))
        );
        digest.busy = self
            .client
            .query(&query, &[&shape.name, &start])
            .await?
            .iter()
            .map(|row| row.try_get(0).map(i32::unsigned_abs))
            .collect::<Result<_, _>>()?;
        Ok(digest)
    }
}

fn list<T>(items: &[T], text: impl Fn(&T) -> String) -> String {
    items.iter().map(text).collect::<Vec<_>>().join(", ")
}

fn field(column: &Column) -> String {
    format!("t.{}", identifier(&column.name))
}

fn hash(values: &str) -> String {
    format!("hashtextextended(row({values})::text collate \"C\", 0)")
}

fn part(key: &str) -> String {
    format!("({} & {})::int", hash(key), PARTS - 1)
}

/// The order in a set and the zeros at the end of a counter may differ between regions.
fn value(column: &Column, rules: &Rules) -> String {
    let value = field(column);
    match rules.of(&column.name) {
        Rule::Set => format!(
            "case when cardinality({value}) < 2 then {value}
             else array(select distinct element collate \"C\" from unnest({value}) as element order by 1) end collate \"C\""
        ),
        Rule::Counter => format!("trim_scale({value}::numeric)"),
        _ => value,
    }
}
