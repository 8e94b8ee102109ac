//! The calls that move batches. Rows never leave PostgreSQL: these only tell it when to work.

use crate::{Database, Error};
use tokio_postgres::SimpleQueryMessage;

impl Database {
    /// Announces the highest format that all instances of this group read, and switches to batches when every region
    /// reads them. Returns whether this call has switched. It holds writers up for a moment.
    pub async fn switch_format(&self, readable: i16) -> Result<bool, Error> {
        self.is_true(&format!("select regent.switch_format({readable})")).await
    }

    /// For a session that seals or applies. Planning would cost more than most of its statements.
    pub async fn prepare_for_batches(&self) -> Result<(), Error> {
        self.prepare_to_join().await?;
        Ok(self.client.batch_execute("set plan_cache_mode = force_generic_plan").await?)
    }

    /// Sends all that was committed since the last batch. Returns whether there was anything.
    pub async fn seal(&self) -> Result<bool, Error> {
        self.is_true("select regent.seal()").await
    }

    /// Acknowledges batches, asks for missing ones, and serves the requests of other regions.
    pub async fn exchange(&self) -> Result<(), Error> {
        Ok(self.client.batch_execute("select regent.exchange()").await?)
    }

    /// Applies some batches in one transaction. Returns whether more are ready.
    pub async fn apply_batches(&self) -> Result<bool, Error> {
        self.is_true("select regent.apply_batches()").await
    }

    /// Takes one round trip, where a statement with parameters takes three.
    async fn is_true(&self, query: &str) -> Result<bool, Error> {
        for message in self.client.simple_query(query).await? {
            if let SimpleQueryMessage::Row(row) = message {
                return Ok(row.try_get(0)? == Some("t"));
            }
        }
        Ok(false)
    }
}
