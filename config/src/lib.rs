//! Reads configuration as people type it: TOML files, environment variables and flags.
//!
//! It returns the whole configuration, or everything that is wrong with it, and changes nothing. So a program
//! that runs can read its configuration again, and keep the present one if the new one is wrong. Each problem
//! has its place and, where one helps, an example. No problem contains the value of a key that may hold a
//! secret.

pub mod backup;
mod fields;
mod file;
mod http;
mod inline;
mod problem;
mod read;
mod secret;
mod value;
pub mod variables;

pub use fields::{address, addresses, list, optional_address, parameters, parse_bytes, parse_socket, socket};
pub use file::decode;
pub use http::HttpListen;
pub use problem::{Places, Problem, Problems, nearest};
pub use secret::read_secret;

use read::{What, Wrong};
use serde::de::DeserializeOwned;
use std::ffi::OsString;
use std::path::Path;
use value::{Content, Typed, Value};
use variables::Keys;

/// Examples by key, like `("postgres.port", "5432")`. The example of a table begins with its header.
pub type Examples = &'static [(&'static str, &'static str)];

/// The values of a file, and of what overrides them.
#[derive(Clone)]
pub struct Document {
    file: String,
    root: Value,
    examples: Examples,
}

impl Document {
    /// Reads a TOML file.
    pub fn load(file: &Path, examples: Examples) -> Result<Document, Problems> {
        let name = file.display().to_string();
        match std::fs::read(file) {
            Ok(bytes) => Document::parse(&name, &bytes, examples),
            Err(error) => {
                let what = format!("cannot read the configuration: {error}; correct --config FILE");
                Err(Problem { place: name, key: String::new(), what }.into())
            }
        }
    }

    /// The same for the contents of a file with this name.
    pub fn parse(name: &str, bytes: &[u8], examples: Examples) -> Result<Document, Problems> {
        let root = file::parse(name, bytes).map_err(Problems)?;
        Ok(Document { file: name.to_owned(), root, examples })
    }

    /// Overrides the file by the environment variables that set one of these keys.
    pub fn override_by_variables(
        &mut self,
        keys: &Keys,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<(), Problems> {
        let mut problems = Vec::new();
        for (name, text) in variables {
            let Some((name, path)) = name.to_str().and_then(|name| Some((name, keys.path(name)?))) else {
                continue;
            };
            let place = format!("environment variable {name}");
            match text.into_string() {
                Ok(text) => {
                    let path: Vec<&str> = path.iter().map(String::as_str).collect();
                    self.root.set(&path, Value::text(place, text, Typed::Variable));
                }
                Err(_) => {
                    let what = "its value is not UTF-8".to_owned();
                    problems.push(Problem { place, key: String::new(), what });
                }
            }
        }
        if problems.is_empty() { Ok(()) } else { Err(Problems(problems)) }
    }

    /// Overrides a key by the value of the flag with the same name.
    pub fn override_by_flag(&mut self, key: &str, text: String) {
        let place = format!("--{}", key.replace('_', "-"));
        self.root.set(&[key], Value::text(place, text, Typed::Exactly));
    }

    /// The whole configuration, or everything that is wrong with it.
    pub fn read<T: DeserializeOwned>(&self) -> Result<T, Problems> {
        /// Each problem takes another pass over the whole document.
        const MOST_PROBLEMS: usize = 50;
        let (mut root, mut problems) = (self.root.clone(), Vec::new());
        loop {
            let read: Result<T, Wrong> = serde::Deserialize::deserialize(root.clone());
            let wrong = match read {
                Ok(whole) if problems.is_empty() => return Ok(whole),
                Ok(_) => return Err(Problems(problems)),
                Err(_) if problems.len() == MOST_PROBLEMS => return Err(Problems(problems)),
                Err(wrong) => wrong,
            };
            // An error that comes from what was passed over says nothing new.
            if root.pass_over(&wrong.path, wrong.is_unknown()) || problems.is_empty() {
                problems.push(self.problem(&wrong));
            } else {
                return Err(Problems(problems));
            }
        }
    }

    pub fn places(&self) -> Places {
        let mut places = Places { file: self.file.clone(), ..Places::default() };
        note_places(&self.root, String::new(), &mut places);
        places
    }

    fn problem(&self, wrong: &Wrong) -> Problem {
        let key = problem::key(&wrong.path.join("."));
        let example = self.examples.iter().find(|(of, _)| *of == key).map(|(_, example)| *example);
        let what = match (&wrong.what, example) {
            // A list begins with a bracket, too.
            (What::Missing, Some(table)) if table.starts_with('[') && !table.starts_with("[\"") => {
                format!("missing. Add it, like {table}")
            }
            (What::Missing, Some(example)) => {
                let name = key.rsplit('.').next().unwrap_or_default();
                format!("missing. Add it, like {name} = {example}")
            }
            (What::Expected { expected, got }, Some(example)) => {
                format!("expected {expected}, like {example}, got {got}")
            }
            _ => wrong.to_string(),
        };
        Problem { place: self.root.nearest(&wrong.path).place.clone(), key, what }
    }
}

fn note_places(value: &Value, path: String, places: &mut Places) {
    let below = |name: &str| if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") };
    match &value.content {
        Content::Table(table) => {
            table.iter().for_each(|(name, value)| note_places(value, below(name), places))
        }
        Content::List(items) => {
            let items = items.iter().enumerate();
            items.for_each(|(index, value)| note_places(value, below(&index.to_string()), places));
        }
        _ => {}
    }
    places.of.insert(path, value.place.clone());
}

#[cfg(test)]
mod tests;
