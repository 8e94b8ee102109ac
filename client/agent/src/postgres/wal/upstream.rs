//! Queries another instance through libpq, which knows every way to authenticate.

pub(crate) mod hostaddr;

use std::time::Duration;

use regent_core::ids::InstanceName;
use regent_proto::lock::Lock;

use super::error::PostgresError;
use super::lsn::Lsn;
use super::settings::{Secret, Settings, Upstream};
use super::tool::Tool;
use super::{Server, conninfo, names};

/// Facts about another instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UpstreamFacts {
    /// The same for all copies of one cluster.
    pub system_id: u64,
    pub in_recovery: bool,
    /// The timeline that it writes. On a standby: that of its last checkpoint.
    pub timeline: u32,
    /// The timeline of its last checkpoint. After a promotion it is behind for a moment.
    pub checkpoint_timeline: u32,
}

/// A statement that reports how far a standby has flushed, every 5 ms, until the connection ends.
///
/// So a report takes one way, without a question before it. Reports are notices, because they are sent at
/// once; rows would be buffered. Each report is a transaction of its own, so no snapshot keeps the standby
/// from replaying.
///
/// A server begins each notice with a word of its own language, so [`REPORT`] marks the position.
///
/// The statement first checks the name and the system identifier of its server, because an address may lead
/// to another one. The primary relies on these reports when it steps down.
fn flushed_query(instance: &str, system_id: u64) -> String {
    let pattern = names::pattern(instance);
    format!(
        "do $$ declare own text := current_setting('cluster_name') || ' of ' || system_identifier from pg_control_system(); begin \
         if own !~ '^{pattern} of {system_id}$' then raise exception 'expected {instance} of {system_id}, got %', own; end if; \
         loop raise notice '{REPORT}%', greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()); \
         commit; perform pg_sleep(0.005); end loop; end $$"
    )
}
/// Stands before the position in each report.
const REPORT: &str = "regent flushed ";
/// Overrides defaults of the role and the server that would suppress the reports. A standby refuses all
/// statements that are serializable.
const SEND_NOTICES: &str = "set client_min_messages = notice; set statement_timeout = 0; \
    set default_transaction_isolation = 'read committed'";
/// The same for a question. As an option of the connection, it costs no round trip.
const OPTIONS: &str = "-c default_transaction_isolation=read\\ committed -c jit=off";

const QUESTION: &str = "select system_identifier, pg_is_in_recovery(), \
    case when pg_is_in_recovery() then lpad(to_hex(timeline_id), 8, '0') \
    else substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8) end, timeline_id \
    from pg_control_system(), pg_control_checkpoint()";

impl Server {
    /// Queries the facts of the upstream, within a few seconds.
    pub async fn ask(&self, upstream: &Upstream) -> Result<UpstreamFacts, PostgresError> {
        let mut said = self.query_tool(upstream, QUESTION).run().await;
        if said.is_err()
            && let Some(former) = self.replace_former_password(None)
        {
            // The group may have the configured password by now.
            said = self.query_tool(upstream, QUESTION).run().await;
            if said.is_err() {
                self.replace_former_password(Some(former));
            }
        }
        let said = said?.stdout.trim().to_owned();
        read(&said).ok_or_else(|| PostgresError::Upstream {
            upstream: upstream.clone(),
            what: format!("expected four facts, got {said:?}"),
        })
    }

    /// Like `ask`, but fails if the upstream is not a primary.
    pub(crate) async fn ask_primary(&self, upstream: &Upstream) -> Result<UpstreamFacts, PostgresError> {
        let facts = self.ask(upstream).await?;
        if facts.in_recovery {
            let what = "expected a primary, got a standby".into();
            return Err(PostgresError::Upstream { upstream: upstream.clone(), what });
        }
        Ok(facts)
    }

    /// Runs a statement on the upstream, and returns the result as text.
    pub async fn query_upstream(&self, upstream: &Upstream, question: &str) -> Result<String, PostgresError> {
        let mut said = self.query_tool(upstream, question).run().await;
        // The role may just have got the configured password. A refused login names the role in every language.
        let user = self.settings.replication_user.as_str();
        if matches!(&said, Err(PostgresError::Tool { output, .. }) if output.contains(user))
            && self.uses_former_password()
            && let Some(password) = &self.settings.replication_password
        {
            said = self.query_tool(upstream, question).env("PGPASSWORD", &password.0).run().await;
        }
        Ok(said?.stdout.trim().to_owned())
    }

    fn query_tool(&self, upstream: &Upstream, question: &str) -> Tool {
        self.upstream_tool("psql")
            .env("PGOPTIONS", OPTIONS)
            .args(["--no-psqlrc", "--no-align", "--tuples-only", "--no-password", "--dbname"])
            .arg(hostaddr::add(&conninfo::of_program(&self.settings, upstream, Some("postgres"))))
            .args(["--command", question])
            .timeout(Duration::from_secs(10))
    }

    /// Calls `each` with the flushed position of this standby, again and again, until that fails or the
    /// future is dropped.
    pub async fn watch_flushed(
        &self,
        of: &Upstream,
        instance: &InstanceName,
        each: &mut (dyn FnMut(Lsn) + Send),
    ) -> Result<(), PostgresError> {
        let mut line = |line: &str| {
            if let Some(flushed) = reported(line) {
                each(flushed);
            }
        };
        let system_id = self.expect_cluster().await?.system_id;
        let flushed_query = flushed_query(instance.as_str(), system_id);
        let tool = self
            .upstream_tool("psql")
            .args(["--no-psqlrc", "--no-password", "--quiet", "--set=ON_ERROR_STOP=1", "--dbname"])
            .arg(hostaddr::add(&conninfo::of_program(&self.settings, of, Some("postgres"))))
            .args(["--command", SEND_NOTICES, "--command", &flushed_query]);
        tool.run_with_progress(&mut line).await.map(drop)
    }

    /// A program that connects to an upstream. The password is in its environment, which only its own user
    /// can read.
    pub(crate) fn upstream_tool(&self, binary: &'static str) -> Tool {
        let tool = self.tool(binary);
        match self.password_in_use() {
            Some(password) => tool.env("PGPASSWORD", &password.0),
            None if self.settings.upstream_parameters.has_login() => tool,
            None => tool.note("this agent's configuration has no postgres.replication_password"),
        }
    }

    /// The password that the other instances accept, as far as this one knows.
    fn password_in_use(&self) -> Option<Secret> {
        let former = self.former_password.locked().clone();
        former.or_else(|| self.settings.replication_password.clone())
    }

    /// The settings, with the password that the other instances accept.
    pub(crate) fn settings_for_upstream(&self) -> Settings {
        Settings { replication_password: self.password_in_use(), ..(*self.settings).clone() }
    }

    /// Whether the configured password is not in use yet.
    pub fn uses_former_password(&self) -> bool {
        self.former_password.locked().is_some()
    }

    /// The other instances accept the configured password.
    pub fn use_configured_password(&self) {
        self.replace_former_password(None);
    }

    fn replace_former_password(&self, password: Option<Secret>) -> Option<Secret> {
        std::mem::replace(&mut *self.former_password.locked(), password)
    }
}

/// The position in a notice.
pub(crate) fn reported(line: &str) -> Option<Lsn> {
    line.split_once(REPORT)?.1.parse().ok()
}

pub(crate) fn read(line: &str) -> Option<UpstreamFacts> {
    let mut fields = line.split('|');
    let facts = UpstreamFacts {
        system_id: fields.next()?.parse().ok()?,
        in_recovery: fields.next()? == "t",
        timeline: u32::from_str_radix(fields.next()?, 16).ok()?,
        checkpoint_timeline: fields.next()?.parse().ok()?,
    };
    fields.next().is_none().then_some(facts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_has_a_position_in_any_language() {
        let at = Some(Lsn(0x3000148));
        for (line, expected) in [
            ("NOTICE:  regent flushed 0/3000148", at),
            ("HINWEIS:  regent flushed 0/3000148", at),
            ("注意:  regent flushed 0/3000148", at),
            ("NOTICE:  regent flushed <NULL>", None),
            ("NOTICE:  0/3000148", None),
        ] {
            assert_eq!(reported(line), expected, "{line}");
        }
    }
}
