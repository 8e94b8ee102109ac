//! What a survey finds on one side. `sql/server.sql` and `sql/database.sql` of the agent have these fields.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Server {
    /// The major version.
    pub version: u32,
    pub system: String,
    pub is_logical: bool,
    pub is_standby: bool,
    /// Those of the role that has logged in.
    pub is_superuser: bool,
    pub can_replicate: bool,
    pub can_signal: bool,
    pub can_subscribe: bool,
    /// As at some providers, the role `postgres` is no superuser.
    pub has_ordinary_postgres: bool,
    /// An agent is still removing what an earlier migration has left.
    pub is_tidying: bool,
    pub has_backups: bool,
    /// Slots, each with a WAL sender.
    pub free_slots: i64,
    pub free_workers: i64,
    /// Those that are not Regent's.
    pub slots: Vec<String>,
    pub tablespaces: Vec<String>,
    pub libraries: Vec<String>,
    /// Those that can be installed.
    pub extensions: Vec<String>,
    pub locales: Vec<String>,
    /// The parameters that can change what a session does.
    pub settings: BTreeMap<String, Setting>,
    /// Of `ALTER ROLE ALL`, which no dump has.
    pub role_defaults: Vec<String>,
    pub databases: Vec<Database>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Setting {
    pub value: String,
    /// By a file or the command line.
    pub is_set: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Database {
    pub name: String,
    pub encoding: String,
    /// Its collation and character classes, and then the locale of another provider than the C library, if any.
    pub locales: [String; 3],
    pub can_connect: bool,
    pub is_owned: bool,
    pub is_read_only: bool,
    /// `None` if it was not entered.
    pub contents: Option<Contents>,
}

/// The lists of relations are cut after a few.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Contents {
    pub is_empty: bool,
    pub bytes: u64,
    pub has_bookkeeping: bool,
    pub has_large_objects: bool,
    pub extensions: Vec<String>,
    pub subscriptions: Vec<String>,
    /// Publications that would take in the migration's own table.
    pub wide_publications: Vec<String>,
    pub unlogged: Vec<String>,
    pub materialized: Vec<String>,
    /// The role cannot publish or read them in full.
    pub forbidden: Vec<String>,
    /// Sequences that the role cannot set.
    pub unsettable: Vec<String>,
    /// User mappings without options, or with options that the role cannot see.
    pub hidden_mappings: Vec<String>,
    pub event_triggers: Vec<String>,
    /// They belong to an extension, and the role cannot publish them.
    pub unowned: Vec<String>,
    /// They have a trigger that also fires in an apply worker.
    pub triggered: Vec<String>,
    /// They have no key, and a column whose type has no equality.
    pub incomparable: Vec<String>,
    /// A generated column is part of what identifies their rows.
    pub generated: Vec<String>,
}
