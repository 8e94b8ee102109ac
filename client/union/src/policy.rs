//! Tables whose constraints the home region decides. `docs/internals/protocol/home.md` has the rules.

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
