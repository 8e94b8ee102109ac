//! Whether a server can make files. A standby may run for long without, but it could neither follow a new primary nor
//! become one.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::errno::Errno;
use nix::unistd::{AccessFlags, Uid, access};

use crate::postgres::Server;
use crate::postgres::files::off_thread;

/// The directories that a change of primary writes to, below the data directory.
const WRITTEN: [&str; 3] = ["", "pg_wal", "global"];

impl Server {
    /// A clause about the first directory that the server cannot write to.
    pub async fn unwritable_directory(&self) -> Option<String> {
        let user = self.settings.run_as.map_or(Uid::effective().as_raw(), |run_as| run_as.uid);
        let directories = WRITTEN.map(|name| self.data_dir().join(name));
        let found = off_thread(move || Ok(directories.into_iter().find(|path| is_unwritable(path, user))));
        let directory = found.await.ok()??;
        Some(format!("PostgreSQL cannot write to {}: check its owner, mode and mount", directory.display()))
    }
}

/// An agent that runs as root may write more than that user.
fn is_unwritable(directory: &Path, user: u32) -> bool {
    let Ok(found) = fs::metadata(directory) else { return false };
    let rights = if found.uid() == user { 0o200 } else { 0o022 };
    found.mode() & rights == 0 || access(directory, AccessFlags::W_OK) == Err(Errno::EROFS)
}
