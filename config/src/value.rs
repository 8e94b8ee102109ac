//! The values of a configuration as a tree, each with its place. `Debug` is missing on purpose: a value may
//! be a secret.

use crate::inline;
use std::collections::BTreeMap;

#[derive(Clone)]
pub(crate) struct Value {
    /// The file and line, the environment variable, or the flag.
    pub place: String,
    pub content: Content,
}

#[derive(Clone)]
pub(crate) enum Content {
    Text {
        text: String,
        typed: Typed,
    },
    List(Vec<Value>),
    Table(BTreeMap<String, Value>),
    /// Takes the place of a value whose problem is known, so that reading goes on to the next problem.
    PassedOver,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Typed {
    /// In quotes, or on the command line: it means itself.
    Exactly,
    /// A number, date or truth value without quotes in a file.
    Bare,
    /// A number in a notation that only TOML has, like `1_000`. The text has its plain digits.
    Notation,
    /// In an environment variable, perhaps with quotes or spaces around it.
    Variable,
}

impl Value {
    pub fn text(place: String, text: String, typed: Typed) -> Value {
        Value { place, content: Content::Text { text, typed } }
    }

    /// Sets the value at this path, and makes the tables on the way. A table in the text of a variable, like
    /// `{a=1}`, is added to the one that is there.
    pub fn set(&mut self, path: &[&str], new: Value) {
        let Some((first, rest)) = path.split_first() else {
            let opened = new.opened();
            if let (Content::Table(table), Content::Table(more)) = (&mut self.content, opened.content) {
                table.extend(more);
            } else {
                *self = new;
            }
            return;
        };
        if !matches!(self.content, Content::Table(_)) {
            // Another variable may have set the whole table: variables come in any order.
            self.content = match self.opened().content {
                table @ Content::Table(_) => table,
                _ => Content::Table(BTreeMap::new()),
            };
        }
        let Content::Table(table) = &mut self.content else { return };
        if let Some(there) = table.get_mut(*first) {
            return there.set(rest, new);
        }
        let below = if rest.is_empty() {
            new
        } else {
            let mut below = Value { place: new.place.clone(), content: Content::Table(BTreeMap::new()) };
            below.set(rest, new);
            below
        };
        table.insert((*first).to_owned(), below);
    }

    /// The list or table in the text of a variable; anything else as it is.
    pub fn opened(&self) -> Value {
        match &self.content {
            Content::Text { text, typed: Typed::Variable } => {
                inline::parse(text, &self.place).unwrap_or_else(|| self.clone())
            }
            _ => self.clone(),
        }
    }

    /// The value at this path, or the last one on the way to it.
    pub fn nearest(&self, path: &[String]) -> &Value {
        let Some((first, rest)) = path.split_first() else { return self };
        let next = match &self.content {
            Content::Table(table) => table.get(first),
            Content::List(items) => first.parse::<usize>().ok().and_then(|index| items.get(index)),
            _ => None,
        };
        next.map_or(self, |next| next.nearest(rest))
    }

    /// Replaces the value at this path by [`Content::PassedOver`], or removes it if its key is unknown.
    /// Returns whether that changed anything.
    pub fn pass_over(&mut self, path: &[String], unknown: bool) -> bool {
        // A text on the way is a table or list of a variable, and is passed over as a whole.
        let within = path.split_first().filter(|_| !matches!(self.content, Content::Text { .. }));
        let Some((first, rest)) = within else {
            let before = std::mem::replace(&mut self.content, Content::PassedOver);
            return !matches!(before, Content::PassedOver);
        };
        match &mut self.content {
            Content::Table(table) if unknown && rest.is_empty() => table.remove(first).is_some(),
            Content::Table(table) => {
                let missing = || Value::text(String::new(), String::new(), Typed::Exactly);
                table.entry(first.clone()).or_insert_with(missing).pass_over(rest, unknown)
            }
            Content::List(items) => {
                let item = first.parse::<usize>().ok().and_then(|index| items.get_mut(index));
                item.is_some_and(|item| item.pass_over(rest, unknown))
            }
            Content::Text { .. } | Content::PassedOver => false,
        }
    }
}
