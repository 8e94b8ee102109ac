//! With an archive, a promotion renames the last segment of the old timeline to `NAME.partial`. `pg_waldump` reads a
//! segment only under its plain name.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use super::error::PostgresError;
use super::files;
use super::settings::RunAs;

pub(super) const SUFFIX: &str = ".partial";

/// The file with this segment, under either name.
pub(super) fn file_of(pg_wal: &Path, name: &str) -> PathBuf {
    let plain = pg_wal.join(name);
    if plain.exists() { plain } else { pg_wal.join(format!("{name}{SUFFIX}")) }
}

/// A directory in `pg_wal` with links to segments, under their plain names. Dropping it removes it.
pub(super) struct Links(pub(super) PathBuf);

impl Links {
    /// `None` if all of these segments have their plain names already.
    pub(super) fn new(
        pg_wal: &Path,
        names: &[String],
        owner: Option<RunAs>,
    ) -> Result<Option<Links>, PostgresError> {
        if names.iter().all(|name| pg_wal.join(name).exists()) {
            return Ok(None);
        }
        let links = Links(pg_wal.join(format!("regent.links-{:x}", rand::random::<u64>())));
        files::make_directory(&links.0, owner)?;
        for name in names {
            let link = links.0.join(name);
            let target = Path::new("..").join(file_of(pg_wal, name).file_name().unwrap_or_default());
            symlink(target, &link).map_err(PostgresError::file("make the link", &link))?;
        }
        Ok(Some(links))
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        // The disk may hang. Links that stay take no room.
        let path = std::mem::take(&mut self.0);
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let held = crate::tasks::work::Work::current().map(|work| work.hold());
            runtime.spawn_blocking(move || drop((fs::remove_dir_all(path), held)));
        }
    }
}
