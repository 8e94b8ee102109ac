//! The generated action: some parameter of PostgreSQL gets another valid value, in one of the places where people
//! set it.

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use crate::cluster::Cluster;
use crate::cluster::superuser::as_superuser;
use crate::scenario::action::Action;
use crate::scenario::day::Day;
use crate::scenario::place::{Place, Role};

/// All parameters that can be changed, without those that would only prevent the start of any server.
const PARAMETERS: &str = "select concat_ws('|', name, vartype, context, setting, min_val, max_val, \
    array_to_string(enumvals, ',')) from pg_settings where context <> 'internal' \
    and name not in ('port', 'data_sync_retry', 'huge_pages', 'shared_memory_type', 'dynamic_shared_memory_type') \
    order by name";

/// Valid values of texts, of which `pg_settings` knows none. Other texts become empty. No value has a character that
/// the shell, SQL or the name of an action would have to quote.
const TEXTS: [(&str, &str); 24] = [
    ("application_name", "shop"),
    ("archive_cleanup_command", "true"),
    ("archive_command", "false"),
    ("client_encoding", "LATIN1"),
    ("cluster_name", "shop"),
    ("DateStyle", "German"),
    ("default_text_search_config", "pg_catalog.german"),
    ("lc_messages", "POSIX"),
    ("lc_monetary", "POSIX"),
    ("lc_numeric", "POSIX"),
    ("lc_time", "POSIX"),
    ("log_destination", "csvlog"),
    ("log_timezone", "CET"),
    ("recovery_end_command", "true"),
    ("restore_command", "false"),
    ("search_path", "pg_catalog"),
    ("session_preload_libraries", "auto_explain"),
    ("shared_preload_libraries", "pg_stat_statements"),
    ("ssl_ciphers", "HIGH"),
    ("synchronous_standby_names", "reports"),
    ("temp_tablespaces", "pg_default"),
    ("TimeZone", "CET"),
    ("timezone_abbreviations", "Australia"),
    ("wal_consistency_checking", "heap"),
];
/// An `undo` does not wait for a server that is down, which may be down because of the parameter.
const RELOAD: &str = "pg_ctl reload -s || true";
/// The parameter may keep its own `undo` from working.
const UNHINDERED: &str = "PGOPTIONS='-c default_transaction_read_only=off -c statement_timeout=0'";

/// Where people set parameters.
#[derive(Clone, Copy)]
enum Source {
    AlterSystem(Role),
    File(Role),
    Group,
    /// A role or a database, as `ALTER` names it.
    Catalogue(&'static str),
}

const FOR_SERVERS: [Source; 5] = [
    Source::AlterSystem(Role::Home),
    Source::AlterSystem(Role::Heir),
    Source::File(Role::Home),
    Source::File(Role::Heir),
    Source::Group,
];
const FOR_SESSIONS: [Source; 2] = [Source::Catalogue("role demo"), Source::Catalogue("database postgres")];

/// A row of `pg_settings`.
#[derive(Clone, Debug, PartialEq)]
struct Parameter {
    name: String,
    kind: Kind,
    /// Whether a session can set it.
    is_of_sessions: bool,
    setting: String,
}

#[derive(Clone, Debug, PartialEq)]
enum Kind {
    Bool,
    Enum(Vec<String>),
    /// The lowest and the highest value.
    Integer(i64, i64),
    Real(f64, f64),
    Text,
}

/// Replaces the number of a day by an action for the cluster.
pub fn resolve(cluster: &Cluster, region: usize, day: &mut Day) -> anyhow::Result<()> {
    if let Some(seed) = day.parameter.take() {
        let answer = as_superuser(cluster, region, PARAMETERS)?;
        let parameters: Vec<Parameter> = answer.lines().filter_map(read).collect();
        // Later actions may lock out the superuser.
        day.actions.splice(0..0, draw(&parameters, seed));
    }
    Ok(())
}

fn read(line: &str) -> Option<Parameter> {
    let fields: Vec<&str> = line.split('|').collect();
    let [name, kind, context, setting, rest @ ..] = &fields[..] else { return None };
    let kind = match (*kind, rest) {
        ("bool", _) => Kind::Bool,
        ("enum", [values, ..]) => Kind::Enum(values.split(',').map(str::to_owned).collect()),
        ("integer", [low, high, ..]) => Kind::Integer(low.parse().ok()?, high.parse().ok()?),
        ("real", [low, high, ..]) => Kind::Real(low.parse().ok()?, high.parse().ok()?),
        // An empty path or address would prevent the start of any server.
        ("string", _) if known_text(name).is_some() || (*context != "postmaster" && !setting.is_empty()) => {
            Kind::Text
        }
        _ => return None,
    };
    let is_of_sessions = matches!(*context, "user" | "superuser");
    Some(Parameter { name: (*name).to_owned(), kind, is_of_sessions, setting: (*setting).to_owned() })
}

fn known_text(name: &str) -> Option<&'static str> {
    TEXTS.iter().find(|(known, _)| *known == name).map(|(_, value)| *value)
}

fn draw(parameters: &[Parameter], seed: u64) -> Option<Action> {
    let mut chance = StdRng::seed_from_u64(seed);
    // Some parameters have no other value.
    let (parameter, value) = (0..parameters.len()).find_map(|_| {
        let parameter = parameters.choose(&mut chance)?;
        Some((parameter, another(parameter, &mut chance)?))
    })?;
    let mut sources = FOR_SERVERS.to_vec();
    if parameter.is_of_sessions {
        sources.extend(FOR_SESSIONS);
    }
    let (role, run, undo) = commands(*sources.choose(&mut chance)?, &parameter.name, &value);
    // PostgreSQL and Regent refuse some values because of another parameter. Then nothing has changed.
    let run = format!("{{ {run}; }} || true");
    let name = format!("{}-becomes-{}", parameter.name, if value.is_empty() { "empty" } else { &value });
    Some(Action { name, undo: Some(undo), ..Action::new(Place::Regions(vec![role]), run) })
}

/// The place, `run` and `undo`.
fn commands(source: Source, name: &str, value: &str) -> (Role, String, String) {
    let line = format!("{name} = '{value}'");
    match source {
        Source::AlterSystem(role) => (
            role,
            format!("psql -Xqc \"alter system set {line}\" && pg_ctl reload -s"),
            format!("sed -i '/^{name} = /Id' \"$PGDATA/postgresql.auto.conf\"; {RELOAD}"),
        ),
        Source::File(role) => (
            role,
            format!("echo \"{line} # tried\" >>\"$PGETC/postgresql.conf\" && pg_ctl reload -s"),
            format!("sed -i '/^{name} = .* # tried$/d' \"$PGETC/postgresql.conf\"; {RELOAD}"),
        ),
        Source::Group => (
            Role::Home,
            format!("regent config \"$GROUP\" set '{name}={value}' --yes"),
            format!("regent config \"$GROUP\" unset {name} --yes || true"),
        ),
        Source::Catalogue(object) => (
            Role::Home,
            format!("psql -Xqc \"alter {object} set {line}\""),
            format!("{UNHINDERED} psql \"$PRIMARY\" -Xqc 'alter {object} reset {name}'"),
        ),
    }
}

/// Another value than the present one, near it. `None` if there is none.
fn another(parameter: &Parameter, chance: &mut StdRng) -> Option<String> {
    match &parameter.kind {
        Kind::Bool => Some(if parameter.setting == "on" { "off" } else { "on" }.to_owned()),
        Kind::Text => {
            let values = known_text(&parameter.name).into_iter().chain([""]);
            values.map(str::to_owned).find(|value| *value != parameter.setting)
        }
        Kind::Enum(values) => {
            let others: Vec<&String> = values.iter().filter(|value| **value != parameter.setting).collect();
            others.choose(chance).map(|value| (*value).clone())
        }
        Kind::Integer(low, high) => {
            let now: i64 = parameter.setting.parse().ok()?;
            let near = [now / 2, now.saturating_mul(2), now + 1, 0, -1];
            let others: Vec<i64> =
                near.into_iter().filter(|value| (low..=high).contains(&value) && *value != now).collect();
            others.choose(chance).map(i64::to_string)
        }
        Kind::Real(low, high) => {
            let now: f64 = parameter.setting.parse().ok()?;
            let near = [now / 2.0, now * 2.0, now + 0.1];
            let others: Vec<f64> =
                near.into_iter().filter(|value| value >= low && value <= high && *value != now).collect();
            others.choose(chance).map(f64::to_string)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINES: &str = "work_mem|integer|user|4096|64|2147483647\nfsync|bool|sighup|on\n\
        wal_level|enum|postmaster|replica|minimal,replica,logical\nseq_page_cost|real|user|1|0|1.79769e+308\n\
        max_worker_processes|integer|postmaster|8|0|262143\narchive_command|string|sighup|\n\
        log_line_prefix|string|sighup|%m\nhba_file|string|postmaster|/etc/pg_hba.conf";

    #[test]
    fn every_seed_sets_another_valid_value_and_takes_it_back() {
        let parameters: Vec<Parameter> = LINES.lines().filter_map(read).collect();
        assert_eq!(parameters.len(), 7, "a path stays");
        for seed in 0..200 {
            let action = draw(&parameters, seed).unwrap();
            let (name, value) = action.name.split_once("-becomes-").unwrap();
            let parameter = parameters.iter().find(|parameter| parameter.name == name).unwrap();
            assert_ne!(parameter.setting, value);
            match &parameter.kind {
                Kind::Text => assert_eq!(value, known_text(name).unwrap_or("empty")),
                Kind::Bool => assert!(["on", "off"].contains(&value)),
                Kind::Enum(values) => assert!(values.iter().any(|known| known == value)),
                Kind::Integer(low, high) => assert!((low..=high).contains(&&value.parse().unwrap())),
                Kind::Real(low, _) => assert!(value.parse::<f64>().unwrap() >= *low),
            }
            assert!(action.run.contains(name) && action.undo.unwrap().contains(name));
        }
    }
}
