//! Which parameters of PostgreSQL concern clients. All do, except those for which a reason stands here.

use serde::{Deserialize, Serialize};

/// A parameter that does not have PostgreSQL's own default.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Parameter {
    pub value: Value,
    /// By PostgreSQL's category of the parameter.
    pub concern: Concern,
}

/// A value in the one spelling that all agents give it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Value {
    Shown(String),
    /// The digest of a text that may be a secret.
    Hidden(u64),
}

/// What another value of a parameter changes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Concern {
    /// What clients get. A difference is a problem.
    Clients,
    /// How quickly they get it. A difference is a note.
    Speed,
    /// Only the instance itself, or something that is compared in another way. A difference is not named.
    Instance,
}

/// The beginnings of categories in `pg_settings`.
const CATEGORIES: [(&str, Concern); 10] = [
    ("Autovacuum", Concern::Speed),
    ("Query Tuning", Concern::Speed),
    ("Replication", Concern::Speed),
    ("Resource Usage", Concern::Speed),
    ("Statistics", Concern::Speed),
    ("Vacuuming", Concern::Speed),
    ("Write-Ahead Log", Concern::Speed),
    ("File Locations", Concern::Instance),
    ("Process Title", Concern::Instance),
    ("Reporting and Logging", Concern::Instance),
];

/// Parameters with another concern than their category. A name with `*` at its end stands for all that begin like it.
const EXCEPTIONS: [(Concern, &[&str]); 7] = [
    // They decide whether a commit is durable, or a subscriber is served.
    (Concern::Clients, &["synchronous_commit", "track_commit_timestamp", "wal_level"]),
    // PostgreSQL runs no standby with less than its primary has, and more harms no client.
    (Concern::Speed, &["max_connections", "max_locks_per_transaction"]),
    // They only observe statements, or find dead connections and deadlocks sooner.
    (Concern::Speed, &["auto_explain.*", "deadlock_timeout", "pg_stat_statements.*", "tcp_*"]),
    // Names, addresses and paths of a machine.
    (
        Concern::Instance,
        &[
            "bonjour*",
            "cluster_name",
            "dynamic_library_path",
            "extension_control_path",
            "krb_server_keyfile",
            "listen_addresses",
            "max_stack_depth",
            "port",
            "ssl_cert_file",
            "ssl_crl_*",
            "ssl_dh_params_file",
            "ssl_key_file",
            "ssl_passphrase_*",
            "stats_temp_directory",
            "unix_socket_*",
        ],
    ),
    // They follow from the role, or count only on a standby.
    (
        Concern::Instance,
        &[
            "hot_standby*",
            "max_standby_*",
            "primary_*",
            "recovery_*",
            "regent.lease_file",
            "synchronized_standby_slots",
            "synchronous_standby_names",
            "wal_receiver_timeout",
            "wal_retrieve_retry_interval",
        ],
    ),
    // The archive has a comparison of its own.
    (Concern::Instance, &["archive_*", "restore_command"]),
    // These are compared by what a client gets, and only in one direction.
    (Concern::Instance, &[super::LIBRARIES, super::READ_ONLY, "ssl"]),
];

impl Concern {
    pub fn of_category(category: &str) -> Concern {
        let found = CATEGORIES.iter().find(|(beginning, _)| category.starts_with(beginning));
        found.map_or(Concern::Clients, |(_, concern)| *concern)
    }
}

impl Parameter {
    /// Nodes apply the exceptions, so that agents of two releases report the same.
    pub fn concern_as(&self, name: &str) -> Concern {
        let found =
            EXCEPTIONS.iter().find(|(_, patterns)| patterns.iter().any(|pattern| matches(pattern, name)));
        found.map_or(self.concern, |(concern, _)| *concern)
    }
}

/// The names of the time zone without an offset, also below `Etc/`. PostgreSQL's own default is `GMT`.
const UTC_NAMES: [&str; 9] =
    ["utc", "uct", "universal", "zulu", "gmt", "gmt0", "gmt+0", "gmt-0", "greenwich"];

/// One spelling for values that mean the same, and that `initdb` takes from each machine. `None` is the default.
pub(super) fn normalized(name: &str, value: Option<&Value>) -> Option<Value> {
    let Some(Value::Shown(text)) = value else { return value.cloned() };
    let text = text.to_ascii_lowercase();
    match name {
        "timezone" if UTC_NAMES.contains(&text.trim_start_matches("etc/")) => None,
        "timezone" => Some(Value::Shown(text)),
        _ if name.starts_with("lc_") => Some(Value::Shown(text.replace('-', ""))),
        _ => value.cloned(),
    }
}

fn matches(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |beginning| name.starts_with(beginning))
}
