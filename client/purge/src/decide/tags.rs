//! Sets of cache tags. `products` stands for lists, `products:7` for one row, and `products:*` for all rows.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use std::collections::{BTreeMap, BTreeSet};

/// All but the unreserved characters of RFC 3986, so no value can end a tag, a header or a string.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const MOST_TAGS: usize = 2000;
/// With any table name, a tag stays below the 1,024 bytes that CDNs take.
const LONGEST_KEY: usize = 256;

pub fn escape(value: &[u8]) -> String {
    percent_encode(value, ESCAPED).to_string()
}

pub fn table_tag(schema: &[u8], table: &[u8]) -> String {
    if schema == b"public" { escape(table) } else { format!("{}.{}", escape(schema), escape(table)) }
}

#[derive(Clone)]
enum Rows {
    Keys(BTreeSet<String>),
    All,
}

impl Rows {
    fn count(&self) -> usize {
        match self {
            Rows::Keys(keys) => keys.len(),
            Rows::All => 1,
        }
    }
}

/// Changed rows by table. Its size is bounded, because a set that grows too large widens to whole tables.
#[derive(Clone, Default)]
pub struct Tags(BTreeMap<String, Rows>);

impl Tags {
    pub fn of_tables<'a>(tables: impl IntoIterator<Item = &'a String>) -> Tags {
        Tags(tables.into_iter().map(|table| (table.clone(), Rows::All)).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn count(&self) -> usize {
        self.0.values().map(|rows| 1 + rows.count()).sum()
    }

    /// Both are escaped already. Without a key, it adds all rows.
    pub fn add(&mut self, table: &str, key: Option<String>) {
        let rows = self.0.entry(table.to_owned()).or_insert(Rows::Keys(BTreeSet::new()));
        match (rows, key) {
            (Rows::Keys(keys), Some(key)) if key.len() <= LONGEST_KEY => drop(keys.insert(key)),
            (rows, _) => *rows = Rows::All,
        }
        self.widen_to(MOST_TAGS);
    }

    pub fn merge(&mut self, other: &Tags) {
        for (table, rows) in &other.0 {
            match rows {
                Rows::Keys(keys) => keys.iter().for_each(|key| self.add(table, Some(key.clone()))),
                Rows::All => self.add(table, None),
            }
        }
    }

    /// Replaces the rows of the busiest tables until at most `most` tags are left, or two for each table.
    pub fn widen_to(&mut self, most: usize) {
        while self.count() > most {
            match self.0.values_mut().max_by_key(|rows| rows.count()) {
                Some(rows) if rows.count() > 1 => *rows = Rows::All,
                _ => return,
            }
        }
    }

    pub fn list(&self) -> Vec<String> {
        let mut tags = Vec::new();
        for (table, rows) in &self.0 {
            tags.push(table.clone());
            match rows {
                Rows::Keys(keys) => tags.extend(keys.iter().map(|key| format!("{table}:{key}"))),
                Rows::All => tags.push(format!("{table}:*")),
            }
        }
        tags
    }
}
