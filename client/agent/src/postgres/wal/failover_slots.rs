//! Logical slots that survive a change of primary, from PostgreSQL 17 on. PostgreSQL copies them to its standbys by
//! itself, but needs help in two cases.

use super::Server;
use super::error::PostgresError;
use super::session::Session;
use super::settings::Upstream;
use crate::postgres::columns::Columns;

/// A standby holds a slot as a temporary one until the original has moved past the WAL that the standby has. A promotion
/// drops it.
const USABLE: &str = "select slot_name::text from pg_replication_slots
where failover and not temporary and invalidation_reason is null and (synced or not pg_is_in_recovery()) order by 1";
/// The slots that a standby has from its time as the primary.
const FORMER: &str = "select slot_name::text from pg_replication_slots
where failover and not synced and not active and pg_is_in_recovery()";

/// The slots that subscribers can use on this server, or could after its promotion.
pub(crate) async fn usable(session: &Session) -> Result<Vec<String>, tokio_postgres::Error> {
    Ok(session.rows(USABLE, &[]).await?.iter().map(|row| row.column(0)).collect())
}

impl Server {
    /// Lets the failover slots of a primary move on. A standby keeps such a slot only after it has moved, and for this
    /// the WAL needs a list of the running transactions. An idle server writes none by itself.
    pub async fn advance_failover_slots(&self) -> Result<(), PostgresError> {
        const STATEMENT: &str = "select pg_log_standby_snapshot()
            where not pg_is_in_recovery() and exists(select from pg_replication_slots where failover)";
        self.query(|session| async move { session.client.batch_execute(STATEMENT).await }).await
    }

    /// Drops the slots of a former primary that its upstream has too. While it has one, PostgreSQL fetches none. A slot
    /// that the upstream lacks stays: only that one has the rest for its subscriber.
    pub async fn drop_superseded_slots(&self, upstream: &Upstream) -> Result<(), PostgresError> {
        let former = self.query(|session| async move { session.rows(FORMER, &[]).await }).await?;
        if former.is_empty() {
            return Ok(());
        }
        let successors = self.query_upstream(upstream, USABLE).await?;
        for row in former {
            let name: String = row.column(0);
            if successors.lines().any(|successor| successor == name) {
                tracing::info!(
                    "the slot {name} is dropped here, so that PostgreSQL fetches it from the primary"
                );
                const DROP: &str = "select pg_drop_replication_slot($1::text::name)";
                self.query(|session| async move { session.client.execute(DROP, &[&name]).await }).await?;
            }
        }
        Ok(())
    }
}
