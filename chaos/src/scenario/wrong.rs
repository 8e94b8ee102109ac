//! Errors in scenario files: the place of the error, what was expected, and what was there.

use super::Class;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected {expected}, got `{got}`")]
pub struct Wrong {
    expected: String,
    got: String,
}

impl Wrong {
    pub(super) fn new(expected: impl Into<String>, got: impl Into<String>) -> Wrong {
        Wrong { expected: expected.into(), got: got.into() }
    }
}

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
