//! Reads a TOML file into the tree. Only its values have to be UTF-8: in comments, any bytes will do.

use crate::problem::Problem;
use crate::value::{Content, Typed, Value};
use std::collections::BTreeMap;
use std::ops::Range;
use toml_edit::{Item, TableLike, TomlError};

/// Stands for bytes that are no UTF-8.
const UNREADABLE: char = char::REPLACEMENT_CHARACTER;

/// Reads the text of the file with this name.
pub(crate) fn parse(name: &str, bytes: &[u8]) -> Result<Value, Vec<Problem>> {
    let text = decode(bytes);
    let document =
        toml_edit::Document::parse(text.as_str()).map_err(|error| vec![syntax(name, &text, &error)])?;
    let line_ends = text.match_indices('\n').map(|(at, _)| at).collect();
    let mut reader = Reader { name, text: &text, line_ends, problems: Vec::new() };
    let root = Value { place: name.to_owned(), content: reader.table(document.as_table(), name) };
    if reader.problems.is_empty() { Ok(root) } else { Err(reader.problems) }
}

/// The text of a file, by its byte-order mark. Without one it is UTF-8.
pub fn decode(bytes: &[u8]) -> String {
    let wide = |number: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = bytes[2..].as_chunks().0.iter().copied().map(number).collect();
        String::from_utf16_lossy(&units)
    };
    match bytes {
        [0xff, 0xfe, ..] => wide(u16::from_le_bytes),
        [0xfe, 0xff, ..] => wide(u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] => String::from_utf8_lossy(rest).into_owned(),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    }
}

struct Reader<'a> {
    name: &'a str,
    text: &'a str,
    line_ends: Vec<usize>,
    problems: Vec<Problem>,
}

impl Reader<'_> {
    fn place(&self, span: Option<Range<usize>>, around: &str) -> String {
        span.map_or_else(
            || around.to_owned(),
            |span| format!("{}:{}", self.name, 1 + self.line_ends.partition_point(|end| *end < span.start)),
        )
    }

    fn table(&mut self, table: &dyn TableLike, around: &str) -> Content {
        let mut found = BTreeMap::new();
        for (key, item) in table.iter() {
            let place = self.place(table.key(key).and_then(|key| key.span()), around);
            if key.contains(UNREADABLE) {
                self.unreadable(&place, "this key");
            }
            found.insert(key.to_owned(), self.item(item, place));
        }
        Content::Table(found)
    }

    fn item(&mut self, item: &Item, place: String) -> Value {
        let content = match item {
            Item::None => Content::Table(BTreeMap::new()),
            Item::Table(table) => self.table(table, &place),
            Item::ArrayOfTables(tables) => {
                let one = |table: &toml_edit::Table| {
                    let place = self.place(table.span(), &place);
                    Value { content: self.table(table, &place), place }
                };
                Content::List(tables.iter().map(one).collect())
            }
            Item::Value(value) => return self.value(value, place),
        };
        Value { place, content }
    }

    fn value(&mut self, value: &toml_edit::Value, place: String) -> Value {
        let typed = value.span().and_then(|span| self.text.get(span)).unwrap_or_default().to_owned();
        let (text, typed) = match value {
            toml_edit::Value::Array(items) => {
                let items =
                    items.iter().map(|item| self.value(item, self.place(item.span(), &place))).collect();
                return Value { place, content: Content::List(items) };
            }
            toml_edit::Value::InlineTable(table) => {
                return Value { content: self.table(table, &place), place };
            }
            toml_edit::Value::String(text) => (text.value().clone(), Typed::Exactly),
            toml_edit::Value::Integer(number) if number.value().to_string() != typed => {
                (number.value().to_string(), Typed::Notation)
            }
            toml_edit::Value::Float(number) if typed.contains('_') => {
                (number.value().to_string(), Typed::Notation)
            }
            _ => (typed, Typed::Bare),
        };
        if text.contains(UNREADABLE) {
            self.unreadable(&place, "this value");
        }
        Value::text(place, text, typed)
    }

    fn unreadable(&mut self, place: &str, what: &str) {
        let what = format!("{what} has letters in another encoding than UTF-8: save the file as UTF-8");
        self.problems.push(Problem { place: place.to_owned(), key: String::new(), what });
    }
}

fn line(text: &str, at: usize) -> usize {
    1 + text.bytes().take(at).filter(|byte| *byte == b'\n').count()
}

/// An error of the parser, without the line itself, which may have a secret in it.
fn syntax(name: &str, text: &str, error: &TomlError) -> Problem {
    let number = line(text, error.span().map_or(0, |span| span.start));
    let there = text.lines().nth(number - 1).unwrap_or_default();
    let value = there.split_once('=').map_or("", |(_, value)| value.trim_start());
    let remedy = if there.contains(['“', '”', '‘', '’', '„', '\u{a0}']) {
        "; it has a typographic quote or space: type it again with plain ones"
    } else if is_bare_text(value) {
        "; a text needs quotes, like region = \"us-east\""
    } else {
        ""
    };
    let words: Vec<&str> = error.message().split_whitespace().collect();
    let what = format!("this line is not valid TOML: {}{remedy}", words.join(" "));
    Problem { place: format!("{name}:{number}"), key: String::new(), what }
}

/// Whether a value without quotes is no number, truth or time either, like `64MB` or `10.1.0.10`.
fn is_bare_text(value: &str) -> bool {
    let is_bare = value.starts_with(|first: char| !matches!(first, '"' | '\'' | '[' | '{' | '#'));
    is_bare && toml_edit::Document::parse(format!("key = {value}")).is_err()
}
