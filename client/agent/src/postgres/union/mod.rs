//! What a union needs of the server beside the schema `regent`: a role, slots and subscriptions.

mod copy;
mod dump;
mod links;
mod remote;
mod role;

use regent_core::union::orders::SLOT_PREFIX;
use regent_core::union::{FORMAT, admission};
use regent_union::{Database, Error};
use tokio_postgres::error::SqlState;

pub(crate) use copy::statements as dump_statements;
pub(crate) use dump::DumpRequest;
pub(crate) use links::{Links, Slot};
pub(crate) use remote::Remote;
pub(crate) use role::LINK_USER;

use super::columns::Columns;
use super::settings::Settings;
use super::{Server, login};

/// Batches need nothing of the gate.
pub(crate) const FORMAT_OF_ANY_GATE: i16 = 2;

const FACTS: &str = "
select current_setting('wal_level'),
  least(current_setting('max_logical_replication_workers')::int, current_setting('max_worker_processes')::int - 1)
    - (select count(*) from pg_subscription where subenabled)::int,
  least(current_setting('max_replication_slots')::int - (select count(*) from pg_replication_slots),
    current_setting('max_wal_senders')::int - (select count(*) from pg_stat_replication))::int,
  (select setting::int from pg_settings where name = 'wal_retrieve_retry_interval'),
  to_regnamespace('regent') is not null or exists (select from pg_replication_slots where starts_with(slot_name, $1))";

/// A standby uses no slot of a link. It may still have those from its time as the primary.
const DROP_SLOTS: &str = "
select pg_is_in_recovery() and count(*) = 0, count(pg_drop_replication_slot(slot_name)) filter (where not active)
from pg_replication_slots where pg_is_in_recovery() and slot_type = 'logical' and starts_with(slot_name, $1)";

impl Server {
    /// A new connection to the database of a union.
    pub(crate) async fn union_database(&self, name: &str) -> Result<Database, Error> {
        let settings = Settings { database: name.to_owned(), ..self.settings().clone() };
        // The driver ends with its client.
        let (client, _driver) = login::dial(&settings).await?;
        Database::new(client).await
    }

    /// The same, or `None` if the server has no such database.
    pub(crate) async fn existing_database(&self, name: &str) -> Result<Option<Database>, Error> {
        match self.union_database(name).await {
            Err(Error::Sql(error)) if error.code() == Some(&SqlState::INVALID_CATALOG_NAME) => Ok(None),
            other => other.map(Some),
        }
    }

    /// A new connection to the database that the agent always uses.
    pub(crate) async fn own_database(&self) -> Result<Database, Error> {
        let name = self.settings.database.clone();
        self.union_database(&name).await
    }

    pub(crate) async fn facts_for_union(&self, database: &Database) -> Result<admission::Server, Error> {
        let row = database.client().query_one(FACTS, &[&SLOT_PREFIX]).await?;
        let [free_workers, free_slots, retry_ms] =
            [1, 2, 3].map(|index| u32::try_from(row.column::<i32>(index)).unwrap_or(0));
        Ok(admission::Server {
            version: self.version(),
            wal_level: row.column(0),
            free_workers,
            free_slots,
            retry_ms,
            has_login: self.settings.has_link_login(),
            has_schema: row.column(4),
        })
    }

    /// The highest format that this agent and the loaded gate support. `None` if PostgreSQL does not answer.
    pub(crate) async fn gate_format(&self) -> Option<i16> {
        let query = "select current_setting('regent.union_format', true)::int";
        let row =
            self.query(|session| async move { session.client.query_one(query, &[]).await }).await.ok()?;
        Some(
            row.column::<Option<i32>>(0)
                .map_or(FORMAT_OF_ANY_GATE, |format| format.min(FORMAT.into()) as i16),
        )
    }

    /// Such slots would keep WAL and old rows permanently. Other parts of the agent notice a server that does not answer.
    /// Returns whether the server is a standby that had none.
    pub(crate) async fn drop_link_slots_of_standby(&self) -> bool {
        self.query(|session| async move { session.client.query_one(DROP_SLOTS, &[&SLOT_PREFIX]).await })
            .await
            .is_ok_and(|row| row.column(0))
    }
}
