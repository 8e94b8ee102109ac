//! What is wrong with a configuration, in words for people. No problem contains a text whose key may hold a
//! secret.

use std::collections::BTreeMap;
use std::fmt;

/// One thing that is wrong: a line for people.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The file and line, the environment variable, or the flag.
    pub place: String,
    /// The key, like `postgres.port`. Empty if the problem is the file itself.
    pub key: String,
    pub what: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for part in [&self.place, &self.key] {
            if !part.is_empty() {
                write!(f, "{part}: ")?;
            }
        }
        f.write_str(&self.what)
    }
}

/// Everything that is wrong, one line each.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problems(pub Vec<Problem>);

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines: Vec<String> = self.0.iter().map(Problem::to_string).collect();
        f.write_str(&lines.join("\n"))
    }
}

impl std::error::Error for Problems {}

impl From<Problem> for Problems {
    fn from(problem: Problem) -> Problems {
        Problems(vec![problem])
    }
}

/// Where each value of a configuration was set. It has no values.
#[derive(Debug, Clone, Default)]
pub struct Places {
    pub(crate) file: String,
    /// The places by path, like `nodes.0.address`.
    pub(crate) of: BTreeMap<String, String>,
}

impl Places {
    /// A problem with the value at this path, or with the nearest table around it.
    pub fn problem(&self, path: &str, what: impl Into<String>) -> Problem {
        let mut around = path;
        let place = loop {
            match (self.of.get(around), around.rsplit_once('.')) {
                (Some(place), _) => break place,
                (None, Some((before, _))) => around = before,
                (None, None) => break &self.file,
            }
        };
        Problem { place: place.clone(), key: key(path), what: what.into() }
    }
}

/// A path as the documentation writes it: without the positions in lists.
pub(crate) fn key(path: &str) -> String {
    let names: Vec<&str> = path.split('.').filter(|name| name.parse::<usize>().is_err()).collect();
    names.join(".")
}

/// The known name that this one was probably meant to be.
pub fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    /// Above this similarity, a name is a slip of the other: `prot` and `port` have 0.75.
    const SLIP: f64 = 0.7;
    let rated = known.into_iter().map(|one| (strsim::normalized_damerau_levenshtein(name, one), one));
    let best = rated.max_by(|(one, _), (other, _)| one.total_cmp(other));
    best.filter(|(likeness, _)| *likeness > SLIP).map(|(_, one)| one)
}
