//! Fills in `sql/table.sql` for one table. The core has accepted its shape and its rules.
//!
//! In a statement, `t` is the table and `s` its shadow. The shadow calls its key columns `k1`, `k2` and so on, so no
//! name of a user collides with its own. Stamps and records are numbered by the names of their columns.

mod replace;

use crate::digest;
use crate::policy::Policy;
use crate::text::{fill, identifier, literal};
use regent_core::union::rule::{Rule, Rules};
use regent_core::union::shape::{Column, ForeignKey, KeyPart, Shape, Unique};
use regent_core::union::{RegionNumber, TableNumber, Union};

const SHADOW: &str = include_str!("../sql/shadow.sql");
const TABLE: &str = include_str!("../sql/table.sql");
const CHECKED: &str = include_str!("../sql/home/table.sql");
const CLAIM: &str = include_str!("../sql/claim.sql");

/// An unchanged value of more bytes is left out of a state.
const LARGE: usize = 2_000;
/// The types for which that is done.
const LARGE_TYPES: [&str; 5] = ["text", "character varying", "bytea", "jsonb", "json"];
/// The types whose text depends on no setting, beside those.
const PLAIN_TYPES: [&str; 8] =
    ["smallint", "integer", "bigint", "numeric", "character", "boolean", "uuid", "inet"];
const DATE_TYPES: [&str; 3] = ["date", "timestamp without time zone", "timestamp with time zone"];

const SET_SHADOW: &str = "generation = shadow.generation, vector = shadow.vector, deleted = shadow.deleted, \
    last = shadow.last, stamps = shadow.stamps, events = shadow.events, records = shadow.records, \
    overwrites = shadow.overwrites, counted = shadow.counted";

pub(crate) struct Template<'a> {
    shape: &'a Shape,
    rules: &'a Rules,
    policy: Option<Policy>,
    union: &'a Union,
    number: TableNumber,
    region: RegionNumber,
    key: Vec<(&'a KeyPart, &'a Column)>,
    /// The columns that are neither generated nor in the key.
    merged: Vec<&'a Column>,
    /// The columns of each stamp.
    stamps: Vec<Vec<&'a Column>>,
    /// The counters, sets, flags and maps.
    records: Vec<&'a Column>,
}

impl<'a> Template<'a> {
    pub fn new(
        shape: &'a Shape,
        rules: &'a Rules,
        policy: Option<Policy>,
        union: &'a Union,
        number: TableNumber,
        region: RegionNumber,
    ) -> Template<'a> {
        let parts = shape.key().into_iter().flat_map(|key| &key.parts);
        let key = parts.filter_map(|part| Some((part, shape.column(&part.column)?))).collect();
        let merged = shape
            .columns
            .iter()
            .filter(|column| column.generated.is_none() && !shape.is_in_key(&column.name));
        let merged: Vec<&Column> = merged.collect();
        let (mut stamps, mut records) = (Vec::<Vec<&Column>>::new(), Vec::new());
        for column in merged.iter().copied() {
            match rules.of(&column.name) {
                Rule::Newest => stamps.push(vec![column]),
                rule @ Rule::Together(_) => {
                    match stamps.iter_mut().find(|others| rules.of(&others[0].name) == rule) {
                        Some(others) => others.push(column),
                        None => stamps.push(vec![column]),
                    }
                }
                Rule::Counter | Rule::Set | Rule::Flag | Rule::Map => records.push(column),
                Rule::Max | Rule::Min => {}
            }
        }
        Template { shape, rules, policy, union, number, region, key, merged, stamps, records }
    }

    pub fn shadow(&self) -> String {
        let key_columns = self.key_columns();
        let values = [
            ("key_definitions", numbered(&key_columns, ", ", key_definition)),
            ("shadow_key", numbered(&key_columns, ", ", |place, _| format!("k{place}"))),
        ];
        self.fill(SHADOW, &values)
    }

    /// Makes or replaces the functions and triggers. `key_order` is the operator `>=` of the first column of the key.
    pub fn functions(&self, key_order: &str) -> String {
        let (table, key_columns) = (&self.shape.name, self.key_columns());
        let stored: Vec<&Column> = key_columns.iter().chain(&self.merged).copied().collect();
        let adjustments = list(&self.merged, "\n    ", |column| self.adjustment(column));
        let adjust_trigger = match adjustments.trim().is_empty() {
            true => String::new(),
            false => format!(
                "create or replace trigger \"~regent\" before insert or update on {table} for each row execute function regent.adjust_{}();",
                self.number
            ),
        };
        let claims = self.shape.further_uniques().filter(|unique| !self.shape.has_whole_key(unique));
        let values = [
            ("present_key", fields("present", &key_columns)),
            ("table_name", literal(table)),
            ("deletes_win", self.policy.is_some_and(|policy| policy.deletes_win).to_string()),
            ("is_owned", self.policy.is_some_and(|policy| policy.is_owned).to_string()),
            ("set_shadow", SET_SHADOW.to_owned()),
            (
                "assignments",
                list(&stored, "\n    ", |column| {
                    format!("{} := {};", field("result", column), from_text("texts", column))
                }),
            ),
            ("names", names(&stored)),
            ("texts", texts("present", &stored)),
            ("zeros", format!("'{{{}}}'", list(&self.stamps, ",", |_| "0".to_owned()))),
            ("ones", format!("'{{{}}}'", list(&self.stamps, ",", |_| "1".to_owned()))),
            (
                "empty_records",
                format!("array[{}]::jsonb[]", list(&self.records, ", ", |_| "'{}'".to_owned())),
            ),
            (
                "first_records",
                format!("array[{}]::jsonb[]", list(&self.records, ", ", |column| self.first_record(column))),
            ),
            ("writes", self.writes()),
            ("omissions", numbered(&self.stamps, "\n    ", |place, columns| self.omission(place, columns))),
            ("settings", settings(&stored)),
            ("key_has_changed", differ("new", "old", &key_columns)),
            ("adjustments", adjustments),
            ("adjust_trigger", adjust_trigger),
            ("joins", self.joins()),
            ("replacements", self.replacements()),
            ("values_differ", differ("merged", "present", &self.merged)),
            ("claims", list(&claims.collect::<Vec<_>>(), "\n        ", |unique| self.claim(unique))),
            ("columns", list(&stored, ", ", |column| identifier(&column.name))),
            ("merged_values", fields("merged", &stored)),
            ("update", self.update()),
            ("parents", list(&self.shape.foreign_keys, "\n        ", |key| self.parent(key))),
            ("shadow_of_changed", self.shadow_of(|column| field("changed", column))),
            ("shadow_of_incoming", self.shadow_of(|column| field("incoming", column))),
            ("shadow_of_row", self.shadow_of(|column| field("t", column))),
            ("shadow_of_key", self.shadow_of(|column| from_text("key", column))),
            ("row_of_key", self.row_of(|column| from_text("key", column))),
            ("row_of_written", self.row_of(|column| field("written", column))),
            ("shadow_of_written", self.shadow_of(|column| field("written", column))),
            ("content", self.content()),
            ("scan", self.scan()),
            ("row_key", fields("t", &key_columns)),
            ("row_is_after", self.row_is_after(key_order)),
            ("key_of_row", self.key_of_row()),
            (
                "key_of_shadow",
                format!(
                    "jsonb_object({}, array[{}])",
                    names(&key_columns),
                    numbered(&key_columns, ", ", |place, _| format!("s.k{place}::text"))
                ),
            ),
        ];
        let checked = self.policy.map(|_| self.fill(CHECKED, &values)).unwrap_or_default();
        self.fill(TABLE, &values) + &self.replace_function() + &checked
    }

    pub fn fill(&self, template: &str, values: &[(&str, String)]) -> String {
        let common = [
            ("n", self.number.to_string()),
            ("region", self.region.to_string()),
            ("table", self.shape.name.clone()),
            ("row_of_incoming", self.row_of(|column| field("incoming", column))),
        ];
        fill(template, &[values, &common].concat())
    }

    pub fn merged_columns(&self) -> Vec<&str> {
        self.merged.iter().map(|column| column.name.as_str()).collect()
    }

    pub fn stamped_columns(&self) -> Vec<Vec<&str>> {
        self.stamps
            .iter()
            .map(|columns| columns.iter().map(|column| column.name.as_str()).collect())
            .collect()
    }

    fn key_columns(&self) -> Vec<&'a Column> {
        self.key.iter().map(|(_, column)| *column).collect()
    }

    /// The condition for the row with these values in its key.
    fn row_of(&self, value: impl Fn(&Column) -> String) -> String {
        list(&self.key, " and ", |(part, column)| {
            format!("{} {} {}", field("t", column), part.equals, value(column))
        })
    }

    fn shadow_of(&self, value: impl Fn(&Column) -> String) -> String {
        numbered(&self.key, " and ", |place, (part, column)| {
            format!("s.k{place} {} {}", part.equals, value(column))
        })
    }

    fn key_of_row(&self) -> String {
        object("t", &self.key_columns())
    }

    /// The text by which the audit compares a row. It lacks the key, which regions may spell differently.
    fn content(&self) -> String {
        format!(
            "row({})::text collate \"C\"",
            list(&self.merged, ", ", |column| digest::value(column, self.rules))
        )
    }

    fn scan(&self) -> String {
        format!(
            "select {} as key, {} as content,\n            \
             (select regent.version(s.generation, s.vector, s.deleted, s.stamps) from regent.shadow_{} s where {}) as version,\n            \
             case when upto is not null then record_gt({}, {}) end as is_beyond\n            from {} t",
            self.key_of_row(),
            self.content(),
            self.number,
            self.shadow_of(|column| field("t", column)),
            self.key_record(),
            self.bound("upto"),
            self.shape.name
        )
    }

    /// A comparison of rows finds only operators in the search path. With others, the index serves only the first column.
    fn row_is_after(&self, key_order: &str) -> String {
        let is_built_in = self.key.iter().all(|(part, _)| part.equals == "operator(pg_catalog.=)");
        match self.key.first() {
            Some((_, first)) if !is_built_in => format!(
                "{} {key_order} {} and record_gt({}, {})",
                field("t", first),
                from_text("after", first),
                self.key_record(),
                self.bound("after")
            ),
            _ => format!("{} > {}", self.key_record(), self.bound("after")),
        }
    }

    fn key_record(&self) -> String {
        format!("row({})", fields("t", &self.key_columns()))
    }

    /// The key in a JSON object of texts, as a record.
    fn bound(&self, object: &str) -> String {
        format!("row({})", list(&self.key, ", ", |(_, column)| from_text(object, column) + &collate(column)))
    }

    fn first_record(&self, column: &Column) -> String {
        format!("({})", self.written_record(column, "'{}'", &field("present", column), "'0.0', 1", "0, 0"))
    }

    /// A record after a write. `event` has the arguments for writer and event, and `time` those for clock and mark.
    fn written_record(&self, column: &Column, record: &str, value: &str, event: &str, time: &str) -> String {
        match self.rules.of(&column.name) {
            Rule::Counter => {
                format!("regent.write_counter({record}, {value}::numeric - regent.total({record}), {event})")
            }
            Rule::Flag => {
                format!("regent.write_set({record}, case when {value} then array['on'] end, {event})")
            }
            Rule::Map => format!("regent.write_map({record}, {value}, {event}, {time})"),
            _ => format!("regent.write_set({record}, {value}, {event})"),
        }
    }

    fn writes(&self) -> String {
        let stamps = numbered(&self.stamps, "", |place, columns| {
            format!(
                "if is_new or {} then shadow.overwrites := regent.overwrite(shadow.overwrites, {place}, shadow.stamps[{place}], mark); \
                 shadow.stamps[{place}] := regent.stamp(shadow.stamps[{place}], clock, mark); \
                 shadow.events[{place}] := event; end if;\n            ",
                differ("changed", "former", columns)
            )
        });
        let records = numbered(&self.records, "\n            ", |place, column| {
            let record = format!("shadow.records[{place}]");
            let written = self.written_record(
                column,
                &record,
                &field("changed", column),
                "writer, event",
                "clock, mark",
            );
            format!(
                "if is_new or {} then {record} := {written}; end if;",
                differ("changed", "former", &[column])
            )
        });
        stamps + &records
    }

    /// Leaves a large value out of a state, together with its stamp.
    fn omission(&self, place: usize, columns: &[&Column]) -> String {
        let [column] = columns else { return String::new() };
        // Of a table that home checks, a batch has only the last state of each row.
        if self.policy.is_some() || !LARGE_TYPES.contains(&column.base_type.as_str()) {
            return String::new();
        }
        let value = field("changed", column);
        format!(
            "if pg_column_size({value}) > {LARGE} and kind = 'update' and not is_new and not ({}) then {value} := null; stamps[{place}] := null; end if;",
            differ("changed", "former", columns)
        )
    }

    fn adjustment(&self, column: &Column) -> String {
        let (new, old) = (field("new", column), field("old", column));
        let refuse = |what: &str| {
            let message =
                literal(&format!("column {} of the shared table {} {what}", column.name, self.shape.name));
            format!("raise exception using errcode = 'check_violation', message = {message};")
        };
        match self.rules.of(&column.name) {
            Rule::Max => format!("{new} := greatest({new}, {old});"),
            Rule::Min => format!("{new} := least({new}, {old});"),
            Rule::Set => format!(
                "if {new} is distinct from {old} and {new} is not null then \
                 {new} := array(select distinct element collate \"C\" from unnest({new}) as element order by 1); \
                 if array_position({new}, null) is not null then {} end if; end if;",
                refuse("is a set, so no element may be null")
            ),
            Rule::Map => format!(
                "if jsonb_typeof({new}) <> 'object' then {} end if;",
                refuse("is a map, so it must be a JSON object")
            ),
            Rule::Counter if column.base_type == "numeric" => format!(
                "if {new} in ('NaN', 'Infinity', '-Infinity') then {} end if;",
                refuse("is a counter, so it must be a finite number")
            ),
            _ => String::new(),
        }
    }

    /// A replaced value is lost even if the winner is equal: both regions may have computed `n + 1`.
    fn joins(&self) -> String {
        let mut joins: Vec<String> = Vec::new();
        for (index, columns) in self.stamps.iter().enumerate() {
            let place = index + 1;
            let (theirs, ours) = (format!("(stamps ->> {index})::bigint"), format!("shadow.stamps[{place}]"));
            joins.push(format!(
                "if {theirs} <> {ours} then\n                \
                 if regent.region_of_stamp(least({ours}, {theirs})) = {} then\n                    \
                 verdict := regent.judge_values({place}, {ours}, {theirs}, {}, {}, shadow.overwrites,\n                        \
                 is_concurrent and regent.is_unseen({ours}, shadow.events[{place}], vector), shadow.counted, losses);\n                    \
                 shadow.counted := verdict.counted; losses := verdict.losses;\n                \
                 end if;\n                \
                 if {theirs} > {ours} then {ours} := {theirs}; {} end if;\n            end if;",
                self.region,
                object("merged", columns),
                object("incoming", columns),
                list(columns, " ", |column| format!("{} := {};", field("merged", column), field("incoming", column))),
            ));
        }
        for (index, column) in self.records.iter().enumerate() {
            let (theirs, ours, value) = (
                format!("records -> {index}"),
                format!("shadow.records[{}]", index + 1),
                field("merged", column),
            );
            let sets = format!("{ours} := regent.join_sets({ours}, earlier.vector, {theirs}, vector);");
            let join = match self.rules.of(&column.name) {
                Rule::Counter => format!(
                    "counter := regent.join_counters({ours}, {theirs}); {ours} := counter.joined; {value} := counter.total;"
                ),
                Rule::Flag => format!("{sets} {value} := {ours} <> '{{}}';"),
                Rule::Map => format!(
                    "{sets} {value} := regent.object({ours}); losses := losses || regent.hidden_entries({}, earlier.records[{}], {ours});",
                    literal(&column.name),
                    index + 1
                ),
                _ => format!("{sets} {value} := regent.elements({ours});"),
            };
            joins.push(format!("if {theirs} <> {ours} then {join} end if;"));
        }
        for column in &self.merged {
            let (value, theirs) = (field("merged", column), field("incoming", column));
            match self.rules.of(&column.name) {
                Rule::Max => joins.push(format!("{value} := greatest({value}, {theirs});")),
                Rule::Min => joins.push(format!("{value} := least({value}, {theirs});")),
                _ => {}
            }
        }
        joins.join("\n            ")
    }

    fn replacements(&self) -> String {
        let stamps = numbered(&self.stamps, ", ", |place, _| format!("stamps ->> {}", place - 1));
        let records = numbered(&self.records, ", ", |place, _| format!("records -> {}", place - 1));
        format!("shadow.stamps := array[{stamps}]::bigint[]; shadow.records := array[{records}]::jsonb[];")
    }

    fn update(&self) -> String {
        if self.merged.is_empty() {
            return "null;".to_owned();
        }
        let values = list(&self.merged, ", ", |column| {
            format!("{} = {}", identifier(&column.name), field("merged", column))
        });
        format!(
            "update {} t set {values} where {};",
            self.shape.name,
            self.row_of(|column| field("incoming", column))
        )
    }

    fn claim(&self, unique: &Unique) -> String {
        let Some(yielding) = self.shape.yielding_column(unique) else { return String::new() };
        let places = (1..)
            .zip(&self.stamps)
            .filter(|(_, columns)| columns.iter().any(|column| unique.has(&column.name)));
        let places: Vec<usize> = places.map(|(place, _)| place).collect();
        let has_same_value = list(&unique.parts, " and ", |part| {
            format!("t.{0} {1} merged.{0}", identifier(&part.column), part.equals)
        });
        let values = [
            ("has_same_value", has_same_value),
            (
                "claim",
                format!("greatest({})", list(&places, ", ", |place| format!("shadow.stamps[{place}]"))),
            ),
            (
                "rival_claim",
                format!("greatest({})", list(&places, ", ", |place| format!("s.stamps[{place}]"))),
            ),
            ("shadow_of_rival", self.shadow_of(|column| field("rival", column))),
            ("row_of_rival", self.row_of(|column| field("rival", column))),
            ("merged_key", fields("merged", &self.key_columns())),
            ("rival_key", fields("rival", &self.key_columns())),
            ("column", identifier(&yielding.name)),
            ("name", literal(&yielding.name)),
        ];
        self.fill(CLAIM, &values)
    }

    /// Notes a parent that is not here. It may still arrive, or it may have to return.
    fn parent(&self, key: &ForeignKey) -> String {
        let Some(parent) = self.union.tables.get(&key.parent) else { return String::new() };
        let columns: Vec<&Column> =
            key.parts.iter().filter_map(|part| self.shape.column(&part.column)).collect();
        format!(
            "if is_alive and (not has_row or {}) and num_nulls({}) = 0 and not exists (select from {} t where {}) then \
             perform regent.note_missing_parent({}, jsonb_object(array[{}], {})); end if;",
            differ("merged", "present", &columns),
            fields("merged", &columns),
            key.parent,
            list(&key.parts, " and ", |part| format!(
                "t.{} {} merged.{}",
                identifier(&part.parent_column),
                part.equals,
                identifier(&part.column)
            )),
            parent.number,
            list(&key.parts, ", ", |part| literal(&part.parent_column)),
            texts("merged", &columns),
        )
    }
}

pub(crate) fn list<T>(items: &[T], separator: &str, text: impl Fn(&T) -> String) -> String {
    numbered(items, separator, |_, item| text(item))
}

/// The same with the place of each item, from 1.
fn numbered<T>(items: &[T], separator: &str, text: impl Fn(usize, &T) -> String) -> String {
    let texts = (1..).zip(items).map(|(place, item)| text(place, item));
    texts.filter(|text| !text.is_empty()).collect::<Vec<_>>().join(separator)
}

pub(crate) fn field(row: &str, column: &Column) -> String {
    format!("{row}.{}", identifier(&column.name))
}

fn fields(row: &str, columns: &[&Column]) -> String {
    list(columns, ", ", |column| field(row, column))
}

fn names(columns: &[&Column]) -> String {
    format!("array[{}]", list(columns, ", ", |column| literal(&column.name)))
}

fn texts(row: &str, columns: &[&Column]) -> String {
    format!(
        "array[{}]",
        list(columns, ", ", |column| format!("{}::text collate \"default\"", field(row, column)))
    )
}

fn object(row: &str, columns: &[&Column]) -> String {
    format!("jsonb_object({}, {})", names(columns), texts(row, columns))
}

/// The value of a column in a JSON object of texts.
pub(crate) fn from_text(object: &str, column: &Column) -> String {
    format!("({object} ->> {})::{}", literal(&column.name), column.full_type)
}

/// Compares bytes: some types have no `=`, and some take different values for equal.
fn differ(one: &str, other: &str, columns: &[&Column]) -> String {
    match columns {
        [] => "false".to_owned(),
        [column]
            if ["smallint", "integer", "bigint", "boolean", "uuid"].contains(&column.base_type.as_str()) =>
        {
            format!("{} is distinct from {}", field(one, column), field(other, column))
        }
        _ => format!("record_image_ne(row({}), row({}))", fields(one, columns), fields(other, columns)),
    }
}

fn key_definition(place: usize, column: &&Column) -> String {
    format!("k{place} {}{}", column.full_type, collate(column))
}

fn collate(column: &Column) -> String {
    column.collation.as_ref().map(|name| format!(" collate {name}")).unwrap_or_default()
}

/// The settings on which the text of these columns depends. Each costs time in every write.
fn settings(columns: &[&Column]) -> String {
    let types = columns.iter().map(|column| column.base_type.trim_end_matches("[]"));
    let types: Vec<&str> =
        types.filter(|name| !PLAIN_TYPES.contains(name) && !LARGE_TYPES.contains(name)).collect();
    match types[..] {
        [] => "",
        _ if types.iter().all(|name| DATE_TYPES.contains(name)) => " set datestyle = iso",
        _ => " set datestyle = iso set intervalstyle = postgres set extra_float_digits = 3 set lc_monetary = 'C'",
    }
    .to_owned()
}
