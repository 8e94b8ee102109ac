//! Errors in scenario files: the place of the error, what was expected, and what was there.

use super::Class;
pub use crate::wan::terms::Wrong;

/// Why a file of scenarios cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum NoScenarios {
    /// It is not TOML, or has unknown keys.
    #[error("scenarios of class {class}: {source}")]
    Text {
        class: Class,
        /// It has line and column.
        source: toml::de::Error,
    },
    /// A value of a scenario is not valid.
    #[error("scenario {name}, {key}: {wrong}")]
    Value {
        name: String,
        /// For a key of a fault, this includes the fault's number.
        key: String,
        wrong: Wrong,
    },
    /// A value of an action is not valid.
    #[error("action {name}, {key}: {wrong}")]
    Action { name: String, key: &'static str, wrong: Wrong },
}
