//! The role that other regions connect as, and how this region connects to them.

use regent_union::{Database, Error, identifier, literal};

use crate::postgres::columns::Columns;
use crate::postgres::settings::Upstream;
use crate::postgres::{Server, conninfo, files, scram};

pub(crate) const LINK_USER: &str = "regent_link";
/// Relative to the data directory, in which apply workers run.
const PASSWORD_FILE: &str = "regent.link.password";
/// For the sender. An apply worker answers only when it has applied what it has received, which takes minutes for a
/// large transaction. Therefore the kernel has to notice a lost region.
/// With a `wal_sender_timeout`, a sender that skips a large transaction of other tables reads no request of the worker
/// for half of that time, and the worker gives up.
const SENDER: &str = "-c wal_sender_timeout=0 -c tcp_user_timeout=10s -c statement_timeout=0";
/// The settings that the role `$1` lacks. They undo those of the database, and repeat [`SENDER`]: minor versions
/// before 18.2 and 15.16 ignore the options of a subscription.
const MISSING_SETTINGS: &str = "
select format('alter role %I set %s = %L', $1::text, name, value) from (values
  ('wal_sender_timeout', '0'), ('tcp_user_timeout', '10s'), ('statement_timeout', '0'), ('lock_timeout', '0'),
  ('transaction_timeout', '0'), ('idle_session_timeout', '0'), ('idle_in_transaction_session_timeout', '0')
) as wanted (name, value)
where current_setting(name, true) is not null
  and name not in (select option_name from pg_roles, pg_options_to_table(rolconfig) where rolname = $1::text)";

impl Server {
    /// Makes the role, gives it the configured password, and writes that for the apply workers.
    pub(crate) async fn keep_link_role(&self, database: &Database, name: &str) -> Result<(), Error> {
        let (client, password) = (database.client(), self.settings.link_password.clone());
        let (path, owner) = (self.data_dir().join(PASSWORD_FILE), self.settings.run_as);
        let question = "select rolcanlogin and rolreplication, rolpassword, has_database_privilege(oid, $2::text, 'connect')
            from pg_authid where rolname = $1::text";
        let role = client.query_opt(question, &[&LINK_USER, &name]).await?;
        let stored: Option<String> = role.as_ref().and_then(|role| role.column(1));
        // `None` if the role has the right password already.
        let verifier = files::off_thread(move || {
            let Some(password) = password else {
                return files::remove_if_there(&path).map(|()| stored.map(|_| "null".to_owned()));
            };
            files::write_if_different(&path, &conninfo::password_line(&password.0), owner)?;
            let is_right = stored.is_some_and(|stored| scram::verifies(&stored, &password.0));
            Ok((!is_right).then(|| literal(&scram::verifier(&password.0))))
        });
        let verifier = verifier.await.map_err(|error| Error::Refused(vec![crate::with_causes(&error)]))?;
        let mut statements = Vec::new();
        match &role {
            None => statements.push(format!("create role {LINK_USER} login replication")),
            Some(role) if !role.column::<bool>(0) => {
                statements.push(format!("alter role {LINK_USER} login replication"))
            }
            Some(_) => {}
        }
        statements.extend(verifier.map(|verifier| format!("alter role {LINK_USER} password {verifier}")));
        if role.is_none_or(|role| !role.column::<bool>(2)) {
            statements.push(format!("grant connect on database {} to {LINK_USER}", identifier(name)));
        }
        let settings = client.query(MISSING_SETTINGS, &[&LINK_USER]).await?;
        statements.extend(settings.iter().map(|row| row.column::<String>(0)));
        Ok(client.batch_execute(&statements.join(";")).await?)
    }

    /// The connection string of a link. It has no password, because statements can reach PostgreSQL's log.
    pub(crate) fn link_conninfo(&self, primary: &Upstream, database: &str) -> String {
        self.conninfo_with(conninfo::SECONDS, SENDER, primary, database)
    }

    pub(super) fn conninfo_with(
        &self,
        limits: conninfo::Limits,
        settings: &str,
        primary: &Upstream,
        database: &str,
    ) -> String {
        let mut text = String::new();
        let port = primary.port.to_string();
        let basics =
            [("host", primary.host.as_str()), ("port", &port), ("user", LINK_USER), ("dbname", database)];
        let passfile = self.settings.link_password.as_ref().map(|_| ("passfile", PASSWORD_FILE));
        let parameters = &self.settings.link_parameters.0;
        let configured = parameters.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        for (name, value) in basics.into_iter().chain(limits).chain(passfile).chain(configured) {
            conninfo::pair(&mut text, name, value);
        }
        let options = parameters.get("options").map_or("", String::as_str);
        conninfo::pair(&mut text, "options", format!("{settings} {options}").trim_end());
        text
    }
}
