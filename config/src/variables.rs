//! The environment variables that begin with `REGENT_`. This is the only list of them.

use crate::problem::nearest;
use std::collections::BTreeSet;
use std::ffi::OsString;

const PREFIX: &str = "REGENT_";

/// The keys of a program that variables set: `REGENT_KEY`, `REGENT_TABLE__KEY`.
///
/// Those for TLS are not among them. `regent` reads variables with their names, and a node or agent that is started
/// in the shell of an admin must not take the admin's certificate.
#[derive(Debug)]
pub struct Keys {
    single: &'static [&'static str],
    tables: &'static [&'static str],
}

pub const NODE: Keys = Keys {
    single: &[
        "cluster",
        "node",
        "region",
        "listen",
        "data_dir",
        "max_round_trip_ms",
        "audit",
        "log_format",
        "insecure",
        "http_listen",
        "http_token_file",
    ],
    tables: &[],
};

pub const AGENT: Keys = Keys {
    single: &[
        "cluster",
        "group",
        "instance",
        "region",
        "state_dir",
        "audit",
        "log_format",
        "nodes",
        "routes",
        "http_listen",
        "http_token_file",
    ],
    tables: &["postgres", "hooks", "clone", "tags", "labels", "fence", "backup"],
};

pub const PROXY: Keys = Keys {
    single: &[
        "cluster",
        "region",
        "name",
        "password",
        "password_file",
        "networks",
        "insecure",
        "state_dir",
        "log_format",
        "http_listen",
        "http_token_file",
    ],
    tables: &[],
};

pub const PURGE: Keys =
    Keys { single: &["cluster", "password", "log_format", "http_listen", "http_token_file"], tables: &[] };

pub const DNS: Keys =
    Keys { single: &["cluster", "log_format", "http_listen", "http_token_file"], tables: &[] };

static PROGRAMS: [&Keys; 5] = [&NODE, &AGENT, &PROXY, &PURGE, &DNS];

/// Variables that are no keys: of the programs, of the scripts in `deploy`, and those that an agent sets for
/// the operator's programs, which may call Regent's in turn.
const OTHERS: [&str; 23] = [
    "CONFIG",
    "AGENT_CONFIG",
    "PROXY_CONFIG",
    "PURGE_CONFIG",
    "DNS_CONFIG",
    "ENDPOINTS",
    "TLS",
    "TLS_CA",
    "TLS_CERT",
    "TLS_KEY",
    "TLS_REVOKED",
    "PKI_DIR",
    "LOG",
    "PG_BIN",
    "PEERS",
    "REVISION",
    "HOOK",
    "ROLE",
    "EPOCH",
    "ADDRESS",
    "UPSTREAM_HOST",
    "UPSTREAM_PORT",
    "SYSTEM_ID",
];

impl Keys {
    /// The path of the key that a variable sets; `None` if it sets none.
    pub(crate) fn path(&self, variable: &str) -> Option<Vec<String>> {
        let name = without_prefix(variable)?.to_ascii_lowercase();
        let path: Vec<String> = name.split("__").map(str::to_owned).collect();
        let known = match path.as_slice() {
            [key] => self.single.contains(&key.as_str()),
            [table, rest @ ..] => {
                self.tables.contains(&table.as_str()) && rest.iter().all(|key| !key.is_empty())
            }
            [] => false,
        };
        known.then_some(path)
    }
}

fn without_prefix(variable: &str) -> Option<&str> {
    let prefix = variable.get(..PREFIX.len())?;
    prefix.eq_ignore_ascii_case(PREFIX).then(|| &variable[PREFIX.len()..])
}

/// Names the variables that begin with `REGENT_` and that no program of Regent reads, each with the one that
/// was probably meant. `None` if there are none. They are no error: other software may have set them.
pub fn strangers(names: impl IntoIterator<Item = OsString>) -> Option<String> {
    let names: BTreeSet<String> = names.into_iter().filter_map(|name| name.into_string().ok()).collect();
    let strange: Vec<String> = names.iter().filter_map(|name| stranger(name)).collect();
    let list = strange.join(", ");
    (!strange.is_empty()).then(|| format!("no program of Regent reads these environment variables: {list}"))
}

fn stranger(variable: &str) -> Option<String> {
    let name = without_prefix(variable)?;
    if OTHERS.contains(&name) || PROGRAMS.iter().any(|keys| keys.path(variable).is_some()) {
        return None;
    }
    let table = AGENT.tables.iter().find_map(|table| {
        let (start, key) = name.split_at_checked(table.len())?;
        let key = key.strip_prefix('_')?;
        start.eq_ignore_ascii_case(table).then(|| format!("{start}__{key}"))
    });
    let keys = PROGRAMS.iter().flat_map(|keys| keys.single).map(|key| key.to_ascii_uppercase());
    let known: Vec<String> = keys.chain(OTHERS.map(str::to_owned)).collect();
    let near = || nearest(name, known.iter().map(String::as_str)).map(str::to_owned);
    match table.or_else(near) {
        Some(meant) => Some(format!("{variable} (did you mean {PREFIX}{meant}?)")),
        None => Some(variable.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelt_variables_are_named_with_the_right_one() {
        for (name, expected) in [
            ("REGENT_POSTGRES_REPLICATION_PASSWORD", Some("REGENT_POSTGRES__REPLICATION_PASSWORD")),
            ("REGENT_ENDPOINT", Some("REGENT_ENDPOINTS")),
            ("REGENT_LISTENS", Some("REGENT_LISTEN")),
            ("REGENT_SERVICE_HOST", None),
        ] {
            let said = strangers([name.into(), "PATH".into()]).unwrap();
            assert!(said.ends_with(name) || expected.is_some_and(|meant| said.contains(meant)), "{said}");
            assert_eq!(said.contains("did you mean"), expected.is_some(), "{said}");
        }
    }

    #[test]
    fn the_certificate_of_an_admin_is_for_no_node_and_no_agent() {
        for key in ["TLS", "TLS_CA", "TLS_CERT", "TLS_KEY", "TLS_REVOKED"] {
            let name = format!("REGENT_{key}");
            assert_eq!((NODE.path(&name), AGENT.path(&name), strangers([name.into()])), (None, None, None));
        }
    }

    #[test]
    fn variables_of_all_programs_are_known() {
        let known = [
            "REGENT_CONFIG",
            "REGENT_LISTEN",
            "REGENT_POSTGRES__PARAMETERS__WORK_MEM",
            "REGENT_DATA_DIR",
            "REGENT_UPSTREAM_HOST",
            "REGENTLY",
            "HOME",
        ];
        assert_eq!(strangers(known.map(OsString::from)), None);
        assert_eq!(AGENT.path("regent_postgres__port"), Some(vec!["postgres".into(), "port".into()]));
        assert_eq!((AGENT.path("REGENT_POSTGRES__"), NODE.path("REGENT_POSTGRES__PORT")), (None, None));
    }
}
