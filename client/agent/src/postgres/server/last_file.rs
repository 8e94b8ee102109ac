//! Fills the last WAL file of a primary that archives, before a planned stop.
//!
//! Otherwise the stop pads that file, and commits wait until the standbys have received the padding. Clients write
//! until the stop, and if they reach the next file, nearly all of that is padded. So the room depends on their rate.

use std::time::Duration;

use regent_proto::lock::Lock;

use super::error::PostgresError;
use super::files::off_thread;
use super::stop::files_to_archive;
use super::{Server, login, session};

/// How long clients may write after the fill: the standbys receive the file, and a long checkpoint is repeated.
const UNTIL_STOP: Duration = Duration::from_secs(1);

impl Server {
    /// Fills the file while commits still pass.
    pub async fn fill_last_wal_file(&self) -> Result<(), PostgresError> {
        // An earlier gate lacks one of the parameters, or both.
        const FILL: &str = "select set_config(name, value, true)
            from (values ('regent.fill_wal_file', 'on'), ('regent.expected_wal', $1::int::text)) as wanted(name, value)
            where current_setting(name, true) is not null";
        let expected = i32::try_from(self.wal_rate.locked().bytes_in(UNTIL_STOP)).unwrap_or(i32::MAX);
        let status = self.data_dir().join("pg_wal/archive_status");
        // A change that waits for the archive is tried again and again. Each attempt would add a file.
        if off_thread(move || Ok(files_to_archive(&status))).await? == 0 {
            let (client, _driver) = login::connect(&self.settings).await?;
            client
                .execute(FILL, &[&expected])
                .await
                .map_err(|error| session::failed(&self.settings, &error))?;
        }
        Ok(())
    }
}
