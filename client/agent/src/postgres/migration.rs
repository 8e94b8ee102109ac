//! What a migration needs of the server, beside the sessions of its own.

use super::columns::Columns;
use super::{PostgresError, Server, Tool};

/// Failover slots that a standby keeps for its primary stay.
const DROP_SLOTS: &str = "
select pg_is_in_recovery(), count(pg_drop_replication_slot(slot_name)) from pg_replication_slots as s
where pg_is_in_recovery() and starts_with(slot_name, $1) and slot_type = 'logical' and not active
  and to_jsonb(s) ->> 'synced' is distinct from 'true'";

impl Server {
    /// Paths in connection parameters are relative to the data directory, as for an apply worker.
    pub(crate) fn client_tool(&self, binary: &'static str) -> Tool {
        self.tool(binary).in_directory(self.data_dir())
    }

    pub(crate) async fn has_role(&self, name: &'static str) -> Result<bool, PostgresError> {
        let query = "select exists (select from pg_roles where rolname = $1::text)";
        Ok(self
            .query(|session| async move { session.client.query_one(query, &[&name]).await })
            .await?
            .column(0))
    }

    /// Those from its time as the primary would keep WAL for good. Returns whether the server is a standby that answers.
    pub(crate) async fn drop_migration_slots(&self, prefix: &'static str) -> bool {
        self.query(|session| async move { session.client.query_one(DROP_SLOTS, &[&prefix]).await })
            .await
            .is_ok_and(|row| row.column(0))
    }
}
