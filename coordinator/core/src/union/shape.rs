//! What a table is made of, as far as merging depends on it. `client/union/sql/shape.sql` reads it from the catalog.

use serde::Deserialize;
use std::collections::BTreeSet;

#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
pub struct Shape {
    /// With its schema, and quoted as in SQL.
    pub name: String,
    pub kind: Kind,
    /// In the order of their names, which is the same in all regions.
    pub columns: Vec<Column>,
    /// The primary key is among them.
    pub uniques: Vec<Unique>,
    pub checks: Vec<Check>,
    /// The names of its exclusion constraints.
    pub exclusions: Vec<String>,
    pub foreign_keys: Vec<ForeignKey>,
    /// The triggers that also fire for rows from other regions.
    pub replica_triggers: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// It may have partitions.
    #[default]
    Table,
    Partition,
    /// It inherits from a table, or a table inherits from it.
    Inherited,
    /// It or one of its partitions writes no WAL.
    Unlogged,
    /// It belongs to PostgreSQL or to Regent.
    System,
    /// A view, for example.
    Other,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
pub struct Column {
    pub name: String,
    /// As in SQL, with its length or precision.
    pub full_type: String,
    /// The same without them.
    pub base_type: String,
    /// As in SQL. `None` for that of the type.
    pub collation: Option<String>,
    pub is_nullable: bool,
    /// Whether it is `GENERATED ALWAYS AS IDENTITY`.
    pub is_identity_always: bool,
    /// The expression of a generated column.
    pub generated: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
pub struct Unique {
    pub name: String,
    pub is_primary: bool,
    /// False with an expression or a condition, if it is deferrable, or if nulls count as equal.
    pub is_plain: bool,
    pub parts: Vec<KeyPart>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
pub struct KeyPart {
    pub column: String,
    /// The operator of the index, as in SQL. Those of extensions are not in the search path of a trigger.
    pub equals: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
pub struct Check {
    pub name: String,
    pub columns: Vec<String>,
    pub definition: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
pub struct ForeignKey {
    pub name: String,
    /// Named as [`Shape::name`].
    pub parent: String,
    /// Whether it refers to the primary key of the parent.
    pub is_to_key: bool,
    pub parts: Vec<Reference>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
pub struct Reference {
    pub column: String,
    pub parent_column: String,
    /// The operator between the parent's column and this one, as in SQL.
    pub equals: String,
}

/// A sequence that numbers a column.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
pub struct Sequence {
    /// Named as [`Shape::name`].
    pub name: String,
    pub column: String,
    pub increment: i64,
    /// The highest number that was given out or is in the column.
    pub highest: i64,
    /// The highest number that fits both.
    pub limit: i64,
}

impl Shape {
    pub fn key(&self) -> Option<&Unique> {
        self.uniques.iter().find(|unique| unique.is_primary)
    }

    pub fn column(&self, name: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.name == name)
    }

    pub fn is_in_key(&self, column: &str) -> bool {
        self.key().is_some_and(|key| key.has(column))
    }

    /// The other tables that it refers to.
    pub fn parents(&self) -> BTreeSet<String> {
        self.foreign_keys.iter().map(|key| key.parent.clone()).filter(|parent| *parent != self.name).collect()
    }

    /// One line for each part that must be the same in all regions.
    pub fn lines(&self) -> Vec<String> {
        let mut lines: Vec<String> = self.columns.iter().map(Column::line).collect();
        for unique in &self.uniques {
            let columns = unique.parts.iter().map(|part| part.column.as_str()).collect::<Vec<_>>().join(", ");
            lines.push(match unique.is_primary {
                true => format!("primary key ({columns})"),
                false => format!("constraint {} unique ({columns})", unique.name),
            });
        }
        lines.extend(self.checks.iter().map(|check| check.definition.clone()));
        for key in &self.foreign_keys {
            let columns = key.parts.iter().map(|part| part.column.as_str()).collect::<Vec<_>>().join(", ");
            lines.push(format!("foreign key ({columns}) references {}", key.parent));
        }
        lines.sort();
        lines
    }

    /// FNV-1a of its lines. The log keeps it, so it must never change.
    pub fn fingerprint(&self) -> u64 {
        let bytes = self.lines().join("\n").into_bytes().into_iter();
        bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
    }
}

impl Column {
    fn line(&self) -> String {
        let collation = self.collation.as_ref().map(|name| format!(" collate {name}")).unwrap_or_default();
        let generated =
            self.generated.as_ref().map(|text| format!(" generated as {text}")).unwrap_or_default();
        let not_null = if self.is_nullable { "" } else { " not null" };
        format!("column {} {}{collation}{generated}{not_null}", self.name, self.full_type)
    }
}

impl Unique {
    pub fn has(&self, column: &str) -> bool {
        self.parts.iter().any(|part| part.column == column)
    }
}
