//! Whether the stream has every change of each wanted table.

use super::changes::Catalog;
use super::tags::Tags;
use std::collections::BTreeMap;

const SET_UP: &str = "Run the SQL from `regent-purge --print-sql TABLE...` again";

/// A row of `regent_purge.survey()`, which `setup.sql` explains.
#[derive(Clone, PartialEq, Eq, serde::Deserialize)]
pub(crate) struct Table {
    pub relation: Option<String>,
    pub key: Vec<String>,
    membership: Option<String>,
    files: Option<i64>,
    hazard: Option<String>,
    gap: Option<String>,
}

impl Table {
    fn problem(&self) -> Option<&str> {
        if self.relation.is_some() && self.membership.is_none() {
            return Some(self.hazard.as_deref().unwrap_or("it is not in the publication regent_purge yet"));
        }
        self.gap.as_deref()
    }
}

/// The event triggers of `setup.sql`.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Triggers {
    #[default]
    Enabled,
    Disabled,
    /// The setup is that of 1.0.0.
    NeverInstalled,
}

#[derive(Clone, Default)]
pub(crate) struct Survey {
    /// By tag.
    pub tables: BTreeMap<String, Table>,
    pub triggers: Triggers,
}

impl Survey {
    pub fn catalog(&self) -> Catalog {
        self.tables.iter().map(|(tag, table)| (tag.clone(), table.key.clone())).collect()
    }

    pub fn everything(&self) -> Tags {
        Tags::of_tables(self.tables.keys())
    }

    /// The tables that can change unnoticed.
    pub fn unfollowed(&self) -> Tags {
        Tags::of_tables(self.tags_where(|_, table| table.problem().is_some()))
    }

    /// These have no rows to change, so they are no problem.
    pub fn missing(&self) -> Vec<&String> {
        self.tags_where(|_, table| table.relation.is_none())
    }

    /// Each makes the purger unhealthy.
    pub fn problems(&self) -> Vec<String> {
        let tables = self.tables.iter().filter_map(|(tag, table)| {
            Some(format!("cannot see all changes of {tag}, so it is purged every 5 s: {}", table.problem()?))
        });
        let triggers = (self.triggers == Triggers::Disabled)
            .then(|| format!("an event trigger of regent-purge is missing or disabled. {SET_UP}"));
        tables.chain(triggers).collect()
    }

    pub fn advice(&self) -> Option<String> {
        (self.triggers == Triggers::NeverInstalled).then(|| {
            format!(
                "without event triggers, a migration can leave pages stale or make updates fail. {SET_UP}"
            )
        })
    }

    pub fn needs_repair(&self) -> bool {
        let mut existing = self.tables.values().filter(|table| table.relation.is_some());
        self.triggers != Triggers::NeverInstalled
            && existing.any(|table| table.membership.is_some() == table.hazard.is_some())
    }

    /// Only a new slot waits for the transactions that wrote a table before it was published.
    pub fn needs_new_slot(&self, later: &Survey) -> bool {
        let mut pairs = self.tables.values().zip(later.tables.values());
        self.catalog() != later.catalog() || pairs.any(|(old, new)| old.membership != new.membership)
    }

    /// The tables that are different or gone in `later`.
    pub fn changed_in(&self, later: &Survey) -> Tags {
        Tags::of_tables(self.tags_where(|tag, table| later.tables.get(tag) != Some(table)))
    }

    fn tags_where(&self, condition: impl Fn(&str, &Table) -> bool) -> Vec<&String> {
        self.tables.iter().filter(|(tag, table)| condition(tag, table)).map(|(tag, _)| tag).collect()
    }
}
