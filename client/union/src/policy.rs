//! Tables whose constraints the home region decides. `docs/internals/protocol/home.md` has the rules.

use regent_core::union::rule::Rules;
use regent_core::union::shape::{Shape, Unique};
use serde::{Deserialize, Serialize};

/// The choices for such a table. All regions must have the same.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Policy {
    /// Whether a delete wins over a concurrent update.
    pub deletes_win: bool,
    /// Whether only home may write the table.
    pub is_owned: bool,
}

/// What merging itself has to keep of a table that home checks. A unique index may stand in for the primary key.
pub(crate) fn merged_shape(shape: &Shape, rules: &Rules) -> Shape {
    let key = shape.key().or_else(|| shape.uniques.iter().find(|unique| can_be_key(shape, unique)));
    let mut merged = shape.clone();
    merged.uniques = key.map(|key| Unique { is_primary: true, ..key.clone() }).into_iter().collect();
    merged.exclusions.clear();
    merged.foreign_keys.clear();
    // Home could undo a combined value only together with all concurrent writes to it.
    merged.checks.retain(|check| check.columns.iter().any(|column| rules.of(column).combines()));
    merged
}

fn can_be_key(shape: &Shape, unique: &Unique) -> bool {
    unique.is_plain
        && unique.parts.iter().all(|part| {
            shape.column(&part.column).is_some_and(|column| !column.is_nullable && column.generated.is_none())
        })
}
