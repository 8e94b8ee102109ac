//! Fills in `sql/replace.sql`. There, `i` is an incoming state, with its key in `k1`, `k2` and so on.

use super::{Template, collate, from_text, list, numbered};
use crate::text::{identifier, literal};
use regent_core::union::rule::Rule;
use regent_core::union::shape::{Column, ForeignKey};

const REPLACE: &str = include_str!("../../sql/replace.sql");

impl Template<'_> {
    pub(super) fn replace_function(&self) -> String {
        let key = self.key_columns();
        let stored: Vec<&Column> = key.iter().chain(&self.merged).copied().collect();
        let has_claims = self.shape.further_uniques().any(|unique| !self.shape.has_whole_key(unique));
        let values = [
            ("has_claims", has_claims.to_string()),
            ("key_texts", list(&key, ", ", |column| format!("state -> 'row' ->> {}", literal(&column.name)))),
            ("stamps", numbered(&self.stamps, ", ", |place, _| format!("state -> 't' ->> {}", place - 1))),
            ("records", numbered(&self.records, ", ", |place, _| format!("state -> 'r' -> {}", place - 1))),
            (
                "typed_key",
                numbered(&key, ", ", |place, column| {
                    format!("{}{} as k{place}", from_text("texts", column), collate(column))
                }),
            ),
            ("row_of_state", self.row_of(|column| self.incoming(column))),
            ("shadow_of_state", self.shadow_of(|column| self.incoming(column))),
            ("are_maps_plain", self.are_maps_plain()),
            ("covers_columns", self.covers_stamps() + &self.are_maps_plain()),
            ("update", self.update_rows()),
            ("columns", list(&stored, ", ", |column| identifier(&column.name))),
            ("values", list(&stored, ", ", |column| self.incoming(column))),
            ("key", list(&key, ", ", |column| self.incoming(column))),
            (
                "key_object",
                format!(
                    "jsonb_build_object({})",
                    list(&key, ", ", |column| pair(&column.name, &column.name))
                ),
            ),
            ("zeros", format!("'{{{}}}'", list(&self.stamps, ",", |_| "0".to_owned()))),
            ("parents", list(&self.shape.foreign_keys, "\n            ", |key| self.missing_parents(key))),
        ];
        self.fill(REPLACE, &values)
    }

    fn incoming(&self, column: &Column) -> String {
        match self.key.iter().position(|(part, _)| part.column == column.name) {
            Some(index) => format!("i.k{}", index + 1),
            None => from_text("i.texts", column),
        }
    }

    /// A stamp that the state omits makes the condition null.
    fn covers_stamps(&self) -> String {
        numbered(&self.stamps, "", |place, _| {
            let theirs = format!("i.stamps[{place}]");
            let ours = format!("s.stamps[{place}]");
            format!(
                "\n                    and ({theirs} = {ours} or {theirs} > {ours} and not regent.is_lost({place}, {ours}, {theirs}, i.overwrites, s.counted))"
            )
        })
    }

    /// A key with the entries of two writers may hide a value of this region.
    fn are_maps_plain(&self) -> String {
        numbered(&self.records, "", |place, column| match self.rules.of(&column.name) {
            Rule::Map => format!(
                " and jsonb_array_length(jsonb_path_query_array(i.records[{place}], '$.*.*')) = jsonb_array_length(jsonb_path_query_array(i.records[{place}], '$.*'))"
            ),
            _ => String::new(),
        })
    }

    fn update_rows(&self) -> String {
        let table = &self.shape.name;
        let condition =
            format!("i.has_row and i.deleted is null and {}", self.row_of(|column| self.incoming(column)));
        if self.merged.is_empty() {
            return format!("select from {table} t, covering i where {condition}");
        }
        let values = list(&self.merged, ", ", |column| {
            format!("{} = {}", identifier(&column.name), self.incoming(column))
        });
        format!("update {table} t set {values} from covering i where {condition} returning 1")
    }

    fn missing_parents(&self, key: &ForeignKey) -> String {
        let Some(parent) = self.union.tables.get(&key.parent) else { return String::new() };
        let parts: Vec<_> = key
            .parts
            .iter()
            .filter_map(|part| Some((part, self.incoming(self.shape.column(&part.column)?))))
            .collect();
        format!(
            "union all select {}, jsonb_build_object({}), null from covering i \
             where i.deleted is null and num_nulls({}) = 0 and not exists (select from {} t where {})",
            parent.number,
            list(&parts, ", ", |(part, _)| pair(&part.parent_column, &part.column)),
            list(&parts, ", ", |(_, value)| value.clone()),
            key.parent,
            list(&parts, " and ", |(part, value)| format!(
                "t.{} {} {value}",
                identifier(&part.parent_column),
                part.equals
            )),
        )
    }
}

/// Two arguments of `jsonb_build_object`: a name, and the text of an incoming column.
fn pair(name: &str, column: &str) -> String {
    format!("{}, i.texts -> {}", literal(name), literal(column))
}
