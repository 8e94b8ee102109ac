//! How concurrent writes to one column are merged.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Rule {
    /// The newest value wins.
    #[default]
    Newest,
    /// The same for all columns with this name together.
    Together(String),
    /// All differences count.
    Counter,
    Max,
    Min,
    /// Adding an element wins over removing it.
    Set,
    /// True wins over false.
    Flag,
    /// Each key of a JSON object is merged by itself.
    Map,
}

/// The choices for one table.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Rules {
    /// A column that is not here has [`Rule::Newest`].
    pub columns: BTreeMap<String, Rule>,
    /// The unique constraints in which the first claim stays, and a later one becomes null.
    pub first_claims: BTreeSet<String>,
}

impl Rules {
    pub fn of(&self, column: &str) -> &Rule {
        self.columns.get(column).unwrap_or(&Rule::Newest)
    }
}

impl Rule {
    /// Whether a stamp decides about the value.
    pub fn is_stamped(&self) -> bool {
        matches!(self, Rule::Newest | Rule::Together(_))
    }

    /// Whether a merged value can be one that no region has written.
    pub fn combines(&self) -> bool {
        matches!(self, Rule::Counter | Rule::Set | Rule::Map)
    }

    /// The types that it needs, as PostgreSQL names them. `None` if the type does not matter.
    pub fn types(&self) -> Option<&'static [&'static str]> {
        match self {
            // A sum of floating-point numbers depends on its order.
            Rule::Counter => Some(&["smallint", "integer", "bigint", "numeric"]),
            Rule::Set => Some(&["text[]"]),
            Rule::Flag => Some(&["boolean"]),
            Rule::Map => Some(&["jsonb"]),
            Rule::Newest | Rule::Together(_) | Rule::Max | Rule::Min => None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("there is no rule {0:?}: expected lww, lww:NAME, counter, max, min, set, flag or map")]
pub struct UnknownRule(String);

impl FromStr for Rule {
    type Err = UnknownRule;
    fn from_str(text: &str) -> Result<Rule, UnknownRule> {
        Ok(match text {
            "lww" => Rule::Newest,
            "counter" => Rule::Counter,
            "max" => Rule::Max,
            "min" => Rule::Min,
            "set" => Rule::Set,
            "flag" => Rule::Flag,
            "map" => Rule::Map,
            _ => match text.strip_prefix("lww:") {
                Some(name) if (1..=63).contains(&name.len()) => Rule::Together(name.to_owned()),
                _ => return Err(UnknownRule(text.chars().take(80).collect())),
            },
        })
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Rule::Newest => "lww",
            Rule::Together(name) => return write!(f, "lww:{name}"),
            Rule::Counter => "counter",
            Rule::Max => "max",
            Rule::Min => "min",
            Rule::Set => "set",
            Rule::Flag => "flag",
            Rule::Map => "map",
        })
    }
}

impl TryFrom<String> for Rule {
    type Error = UnknownRule;
    fn try_from(text: String) -> Result<Rule, UnknownRule> {
        text.parse()
    }
}

impl From<Rule> for String {
    fn from(rule: Rule) -> String {
        rule.to_string()
    }
}
