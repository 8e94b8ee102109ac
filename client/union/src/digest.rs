//! Hashes the rows of a table, so that regions can compare them.

use crate::Error;
use crate::database::{Database, json};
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
        let revision = self.revision().await?;
        let hashes = hash(&list(&shape.columns, |column| value(column, rules)));
        let combined = match shape.key() {
            Some(_) => format!("bit_xor({hashes})"),
            // Equal rows would cancel each other.
            None => format!("sum({hashes}) % {}", i64::MAX),
        };
        let query = format!(
            "select jsonb_build_array(part, rows, hash) from (select {}, count(*), {combined} from {} t group by 1) as parts (part, rows, hash)",
            part(&list(&key, |column| field(column))),
            shape.name
        );
        let parts: Vec<(usize, u64, i64)> =
            json(&self.client, &as_owner(revision, &shape.name, |_| query, "null"), &[]).await?;
        let mut digest = Digest { hashes: vec![0; PARTS], ..Digest::default() };
        for (part, rows, hash) in parts {
            digest.rows += rows;
            digest.hashes[part] = hash as u64;
        }
        let name = literal(&shape.name);
        let start = literal(&start);
        let batched = match revision {
            ..3 => String::new(),
            _ => format!(
                "union all select regent.recent_states(number, '{LATELY}') -> 'row' from regent.shared where name = {name}"
            ),
        };
        // This many keys reach every part.
        let keys = format!(
            "to_jsonb(array(select distinct jsonb_object(array[{}]::text[], array[{}]::text[]) from (
                select content -> 'row' as texts from regent.journal join regent.shared on number = table_number
                where name = {name} and kind = 'state' and transaction >= {start}::xid8 {batched}
            ) as states limit 50000))",
            list(&key, |column| literal(&column.name)),
            list(&key, |column| format!("texts ->> {}", literal(&column.name)))
        );
        let busy = part(&list(&key, |column| {
            // The cast from text reads only names, and the input function all that was printed.
            let through = if column.base_type == "regclass" { "::bpchar" } else { "" };
            format!("(texts ->> {}){through}::{}", literal(&column.name), column.full_type)
        }));
        let query = |keys: &str| {
            format!("select distinct to_jsonb({busy}) from jsonb_array_elements({keys}) as texts")
        };
        let mut query = as_owner(revision, &shape.name, query, &keys);
        if revision >= 6 {
            query = format!("select regent.with_stored_values({})", literal(&query));
        }
        digest.busy = json(&self.client, &query, &[]).await?;
        Ok(digest)
    }
}

/// Collects the rows of a query as a JSON array. From revision 4 on, it runs as the table's owner, but its argument does not.
fn as_owner(revision: i32, table: &str, query: impl FnOnce(&str) -> String, argument: &str) -> String {
    let rows = match revision {
        ..4 => query(argument),
        _ => format!("select regent.as_owner({}, {}, {argument})", literal(table), literal(&query("$1"))),
    };
    format!("select to_jsonb(array({rows}))::text")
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
