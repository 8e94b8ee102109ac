//! The calls that move batches. Rows never leave PostgreSQL: these only tell it when to work.

use crate::{Database, Error};
use tokio_postgres::SimpleQueryMessage;

impl Database {
    /// Announces the highest format that all instances of this group read, and switches to it when every region
    /// reads it. Returns whether this call has switched. It holds writers up for a moment.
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

    /// Seals and exchanges for a second.
    pub async fn keep_sending(&self) -> Result<(), Error> {
        Ok(self.client.batch_execute("call regent.keep_sending()").await?)
    }

    /// Applies batches for a second, or until a longer one ends.
    pub async fn keep_applying(&self) -> Result<(), Error> {
        Ok(self.client.batch_execute("call regent.keep_applying()").await?)
    }

    /// Whether another session applies a large batch, and lets this one apply others meanwhile.
    pub async fn is_beside_large_batch(&self) -> Result<bool, Error> {
        self.is_true("select regent.is_beside_large_batch()").await
    }

    /// Changes when a schema change has arrived, or has failed for the first time.
    pub async fn last_replay(&self) -> Result<(i32, bool), Error> {
        let query = "select regent.schema_version(), failure is not null from regent.schema_state";
        let row = self.query_prepared(query, &[]).await?;
        Ok((row.try_get(0)?, row.try_get(1)?))
    }

    /// Runs the schema changes that wait for a session outside a transaction. They may take hours.
    pub async fn run_statements(&self) -> Result<(), Error> {
        const NEXT: &str = "select regent.next_statement()";
        while let Some(statement) = self.query_prepared(NEXT, &[]).await?.try_get::<_, Option<String>>(0)? {
            let error =
                self.client.batch_execute(&statement).await.err().map(|error| Error::from(error).to_string());
            self.client.execute("select regent.statement_ended($1)", &[&error]).await?;
        }
        Ok(())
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
