//! The role that instances connect to each other as: its rights, and its password.
//!
//! Every server of a group has the role by replication, so only the primary can change it. The agent makes
//! the role with all rights that it needs, also those that PostgreSQL gives to `PUBLIC`: many operators
//! take such rights away. Rights that are missing later are named with the statements that give them.
//!
//! No statement has a password in it, but a SCRAM verifier: statements can reach PostgreSQL's log, or tables
//! that other users read.

use std::sync::LazyLock;
use std::time::Duration;

use super::error::PostgresError;
use super::settings::Settings;
use super::{Secret, Server, conf, config, conninfo, files, login, scram, session};
use crate::postgres::columns::Columns;
use regent_proto::lock::Lock;

/// How long PostgreSQL may take to change the role. The gate refuses a commit without a lease after a second.
const PATIENCE: Duration = Duration::from_secs(5);

/// The functions that other instances call on this one, for `pg_rewind` and for their agents.
const FUNCTIONS: [&str; 7] = [
    "pg_ls_dir(text, boolean, boolean)",
    "pg_stat_file(text, boolean)",
    "pg_read_binary_file(text)",
    "pg_read_binary_file(text, bigint, bigint, boolean)",
    "pg_control_system()",
    "pg_control_checkpoint()",
    "pg_sleep(double precision)",
];

/// The role as a server has it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReplicationRole {
    /// The statements that give it what it lacks.
    pub lacks: Vec<String>,
    pub has_password: bool,
    /// Whether its password is the configured one. `None` if none is configured.
    pub knows_password: Option<bool>,
}

/// A right: the condition in SQL that a role `r` has it, and what follows GRANT in the statement that gives
/// it.
fn rights() -> Vec<(String, String)> {
    let language = "exists (select from pg_language l where l.lanname = 'plpgsql' \
                    and has_language_privilege(r.oid, l.oid, 'usage'))";
    let mut all = vec![
        (
            "has_database_privilege(r.oid, 'postgres', 'connect')".to_owned(),
            "CONNECT ON DATABASE postgres".to_owned(),
        ),
        // `pg_rewind` of version 13 makes a temporary table.
        (
            "current_setting('server_version_num')::int >= 140000 \
             or has_database_privilege(r.oid, 'postgres', 'temporary')"
                .to_owned(),
            "TEMPORARY ON DATABASE postgres".to_owned(),
        ),
        (language.to_owned(), "USAGE ON LANGUAGE plpgsql".to_owned()),
    ];
    all.extend(FUNCTIONS.map(|function| {
        let function = format!("pg_catalog.{function}");
        (
            format!("has_function_privilege(r.oid, '{function}', 'execute')"),
            format!("EXECUTE ON FUNCTION {function}"),
        )
    }));
    all
}

/// The statements that make the role, one per line.
pub(crate) fn statements(settings: &Settings) -> Vec<String> {
    let user = &settings.replication_user;
    let password = settings.replication_password.as_ref();
    let password = password.map(|password| format!(" PASSWORD '{}'", scram::verifier(&password.0)));
    let create = format!("CREATE ROLE \"{user}\" LOGIN REPLICATION{}", password.unwrap_or_default());
    let grants = rights().into_iter().map(|(_, right)| grant(user, &right));
    std::iter::once(create).chain(grants).collect()
}

fn grant(user: &str, right: &str) -> String {
    format!("GRANT {right} TO \"{user}\"")
}

static QUESTION: LazyLock<String> = LazyLock::new(|| {
    let held: Vec<String> = rights().into_iter().map(|(held, _)| held).collect();
    format!(
        "select r.rolcanlogin and r.rolreplication, r.rolpassword, array[{}] from pg_authid r \
         where r.rolname = $1::text",
        held.join(", ")
    )
});

/// Asks a server for the role; `None` if there is none. `knows_password` is left open.
pub(crate) async fn ask(
    client: &tokio_postgres::Client,
    user: &str,
) -> Result<Option<(ReplicationRole, Option<String>)>, tokio_postgres::Error> {
    Ok(client.query_opt(QUESTION.as_str(), &[&user]).await?.map(|row| read(&row, user)))
}

/// The same over the lasting connection.
pub(super) async fn ask_again(
    session: &session::Session,
    user: &str,
) -> Result<Option<(ReplicationRole, Option<String>)>, tokio_postgres::Error> {
    Ok(session.rows(QUESTION.as_str(), &[&user]).await?.first().map(|row| read(row, user)))
}

fn read(row: &tokio_postgres::Row, user: &str) -> (ReplicationRole, Option<String>) {
    let rights = rights();
    let (may_log_in, password, held): (bool, Option<String>, Vec<bool>) =
        (row.column(0), row.column(1), row.column(2));
    let alter = (!may_log_in).then(|| format!("ALTER ROLE \"{user}\" LOGIN REPLICATION"));
    let missing = rights.iter().zip(held).filter(|(_, held)| !held).map(|((_, right), _)| grant(user, right));
    let lacks = alter.into_iter().chain(missing).collect();
    (ReplicationRole { lacks, has_password: password.is_some(), knows_password: None }, password)
}

impl Server {
    /// The role for other instances as this server has it; `None` if there is none.
    pub async fn replication_role(&self) -> Result<Option<ReplicationRole>, PostgresError> {
        let user = &self.settings.replication_user;
        let asked = self.query(|session| async move { ask_again(&session, user).await }).await?;
        let Some((role, stored)) = asked else { return Ok(None) };
        let knows_password = match &self.settings.replication_password {
            Some(password) => Some(self.has_password(password, stored.unwrap_or_default()).await?),
            None => None,
        };
        Ok(Some(ReplicationRole { knows_password, ..role }))
    }

    /// Whether the password is that of a stored verifier. The last result is kept: it takes some
    /// milliseconds.
    async fn has_password(&self, password: &Secret, stored: String) -> Result<bool, PostgresError> {
        let pair = (password.clone(), Secret(stored));
        let last = self.checked_password.locked().clone();
        if let Some((_, known)) = last.filter(|(checked, _)| *checked == pair) {
            return Ok(known);
        }
        let (password, stored) = pair.clone();
        let known = files::off_thread(move || Ok(scram::verifies(&stored.0, &password.0))).await?;
        *self.checked_password.locked() = Some((pair, known));
        Ok(known)
    }

    /// Makes the role on a primary that lacks it.
    pub async fn make_replication_role(&self) -> Result<(), PostgresError> {
        self.change_role(&statements(&self.settings)).await
    }

    /// Gives the role the configured password, on a primary.
    pub async fn change_replication_password(&self) -> Result<(), PostgresError> {
        let Some(password) = &self.settings.replication_password else { return Ok(()) };
        let (user, verifier) = (&self.settings.replication_user, scram::verifier(&password.0));
        self.change_role(&[format!("ALTER ROLE \"{user}\" PASSWORD '{verifier}'")]).await
    }

    /// Runs these statements in one transaction. It waits for no standby: without the change, perhaps none
    /// can connect.
    pub(crate) async fn change_role(&self, statements: &[String]) -> Result<(), PostgresError> {
        let changed = async {
            let (client, driver) = login::dial_audited(&self.settings).await?;
            // With this, a statement that fails is not logged either, and a union does not replicate it.
            let silent = concat!(
                include_str!("../../../../proxy/src/unrecorded.sql"),
                "set synchronous_commit = local; set session_replication_role = replica"
            );
            let done = async {
                client.batch_execute(silent).await?;
                client.batch_execute(&format!("begin read write; {}; commit", statements.join("; "))).await
            };
            let done = done.await;
            driver.abort();
            done
        };
        let changed = tokio::time::timeout(PATIENCE, changed).await;
        let changed = changed.map_err(|_| {
            let what = format!("a change of the role took longer than {} s", PATIENCE.as_secs());
            session::sql(&self.settings, what)
        })?;
        changed.map_err(|error| session::failed(&self.settings, &error))
    }
}

/// The password that this instance has used before, if the configuration has another one for the same role
/// now. An agent of an earlier release has left it in the connection string.
pub(crate) fn former_password(settings: &Settings) -> Option<Secret> {
    let configured = settings.replication_password.as_ref()?;
    let filed = conf::read_if_there(&settings.data_dir.join(config::UPSTREAM_FILE)).ok()?;
    let pairs = conninfo::pairs(&filed.get("primary_conninfo")?.value)?;
    let value = |name: &str| pairs.iter().rev().find(|(key, _)| key == name).map(|(_, value)| value);
    let same_role = value("user") == Some(&settings.replication_user);
    let former = value("password").cloned().or_else(|| conninfo::filed_password(&settings.data_dir));
    former.filter(|password| same_role && *password != configured.0).map(Secret)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::postgres::Upstream;

    #[test]
    fn no_statement_has_the_password() {
        let mut settings = Settings::new("a", "/srv/a");
        settings.replication_password = Some(Secret("it's hush".into()));
        let all = statements(&settings);
        let verifier = all[0].split('\'').nth(1).unwrap();
        assert!(
            all[0]
                .starts_with("CREATE ROLE \"regent_replication\" LOGIN REPLICATION PASSWORD 'SCRAM-SHA-256$")
        );
        assert!(scram::verifies(verifier, "it's hush") && !all.join("\n").contains("hush"), "{all:?}");
        assert_eq!(all[1], "GRANT CONNECT ON DATABASE postgres TO \"regent_replication\"");
        assert!(all.iter().all(|statement| !statement.contains('\n')), "one line each: {all:?}");
    }

    #[test]
    fn the_password_before_a_change_is_found_beside_the_upstream() {
        let dir = tempfile::tempdir().unwrap();
        let mut settings = Settings::new("a", dir.path());
        let far = Upstream { host: "10.0.0.1".into(), port: 5432 };
        settings.replication_password = Some(Secret("it's \\ old".into()));
        let text = config::upstream(&settings, Some(&far), config::Streams::As("a".to_owned()));
        std::fs::write(dir.path().join(config::UPSTREAM_FILE), text).unwrap();
        let (path, text) = conninfo::password_file(&settings, dir.path()).unwrap();
        std::fs::write(path, text).unwrap();
        assert_eq!(former_password(&settings), None, "nothing has changed");
        settings.replication_password = Some(Secret("new".into()));
        assert_eq!(former_password(&settings), Some(Secret("it's \\ old".into())));
        settings.replication_user = "another".into();
        assert_eq!(former_password(&settings), None, "that is the password of another role");
    }
}
