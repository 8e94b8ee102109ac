//! The variables of the agent that its PostgreSQL and its programs do not get. They get all others: `archive_command`
//! and `restore_command` may need them.

use std::process::Command;

/// The beginnings of the names that libpq and PostgreSQL's own programs read. They could select another server,
/// or change the output that the agent parses.
const OF_POSTGRES: [&str; 28] = [
    "PGAPPNAME",
    "PGCHANNELBINDING",
    "PGCLIENTENCODING",
    "PGCONNECT_TIMEOUT",
    "PGCTLTIMEOUT",
    "PGDATA",
    "PGDATESTYLE",
    "PGGEQO",
    "PGGSS",
    "PGHOST",
    "PGKRBSRVNAME",
    "PGLOADBALANCEHOSTS",
    "PGLOCALEDIR",
    "PGMAXPROTOCOLVERSION",
    "PGMINPROTOCOLVERSION",
    "PGOAUTH",
    "PGOPTIONS",
    "PGPASS",
    "PGPORT",
    "PGREQUIRE",
    "PGSERVICE",
    "PGSSL",
    "PGSYSCONFDIR",
    "PGTARGETSESSIONATTRS",
    "PGTZ",
    "PGUSER",
    "PG_COLOR",
    "PG_GRANDPARENT_PID",
];

/// Removes them from the environment of a program.
pub(crate) fn withhold(command: &mut Command) {
    for (name, _) in std::env::vars_os().filter(|(name, _)| is_of_postgres(&name.to_string_lossy())) {
        command.env_remove(name);
    }
}

fn is_of_postgres(name: &str) -> bool {
    OF_POSTGRES.iter().any(|beginning| name.starts_with(beginning))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_variables_of_postgres_itself_are_withheld() {
        for name in ["PGHOSTADDR", "PGDATABASE", "PGDATA", "PGPASSWORD", "PGSSLMODE", "PG_COLORS"] {
            assert!(is_of_postgres(name), "{name}");
        }
        for name in ["PGBACKREST_STANZA", "PG_OOM_ADJUST_VALUE", "PGPROBACKUP_PATH", "WALG_S3_PREFIX", "PATH"]
        {
            assert!(!is_of_postgres(name), "{name}");
        }
    }
}
