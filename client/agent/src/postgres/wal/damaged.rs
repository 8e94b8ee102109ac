//! Replaces WAL files that the archive has with a wrong size. A primary that is lost in the middle of `cp` leaves such a
//! file, and a restore stops there.
//!
//! Most archives refuse to overwrite a file, so an operator has to remove it first. PostgreSQL's archiver would store
//! nothing else until then, and a checkpoint may recycle the intact file. So the agent keeps a copy, and runs
//! `archive_command` itself.

use std::fs::{self, File};
use std::path::PathBuf;

use super::archive::{Archive, By};
use super::error::PostgresError;
use super::{Server, files};

/// The directory of the intact copies, in the data directory.
const COPIES: &str = "regent.unarchived";

impl Server {
    pub(super) async fn has_intact_copy(&self, name: &str) -> bool {
        tokio::fs::metadata(self.data_dir().join(COPIES).join(name)).await.is_ok()
    }

    pub(super) async fn keep_intact_copy(&self, name: String) -> Result<(), PostgresError> {
        if self.has_intact_copy(&name).await {
            return Ok(());
        }
        let source = self.pg_wal().join(&name);
        let copies = self.data_dir().join(COPIES);
        let owner = self.settings.run_as;
        files::off_thread(move || {
            files::make_directory(&copies, owner)?;
            let unfinished = copies.with_extension("unarchived.new");
            // PostgreSQL renames a file before it reuses it, so the copy is right if the name still exists afterwards.
            fs::copy(&source, &unfinished)
                .and_then(|_| File::open(&unfinished)?.sync_all())
                .and_then(|()| fs::metadata(&source))
                .map_err(PostgresError::file("copy", &source))?;
            files::own(&unfinished, owner)?;
            let copy = copies.join(name);
            fs::rename(&unfinished, &copy).map_err(PostgresError::file("rename", &unfinished))?;
            files::sync_parent(&copy)?;
            files::sync_parent(&copies)
        })
        .await
    }

    /// Offers each copy to the archive, and removes those that it returns whole. Returns the others.
    pub(super) async fn repair_archive(&self, archive: &Archive) -> Result<Vec<PathBuf>, PostgresError> {
        let dir = self.data_dir().join(COPIES);
        let copies = files::off_thread(move || Ok(Vec::from_iter(files::entries(dir)))).await?;
        let mut remaining = Vec::new();
        for copy in copies {
            let name = copy.file_name().unwrap_or_default().to_string_lossy().into_owned();
            if let By::Command(command) = &archive.by {
                self.runs(command, &name, &format!("{COPIES}/{name}")).await?;
            }
            if self.archived_size(archive, &name).await? == Some(archive.segment) {
                tracing::info!("the WAL file {name} was damaged in the archive, and is complete now");
                files::off_thread(move || files::remove_if_there(&copy)).await?;
            } else {
                remaining.push(copy);
            }
        }
        remaining.sort();
        Ok(remaining)
    }
}
