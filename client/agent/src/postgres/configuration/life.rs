//! Keeps the life of the instance out of every file that a copy would go by.
//!
//! A server that runs without the life on its command line can get it only from a file. That file is in `pg_wal`,
//! whose other files no backup has. A copy of the disk has it, so the gate removes it at each start of a server.
//! Rule "A copy is not the instance" in `docs/internals/protocol.md`.

use std::fs;

use super::config::{self, STREAM_FILE, UPSTREAM_FILE};
use super::conninfo;
use super::error::PostgresError;
use super::{Server, files, names};

impl Server {
    /// Writes the connection string of a standby. A reload between two steps finds the old or the new one.
    pub(super) async fn write_upstream_files(&self, conninfo: &str) -> Result<(), PostgresError> {
        let mut name = String::new();
        if let Some(living) = self.name_with_life() {
            conninfo::pair(&mut name, "application_name", &living);
        }
        let has_life = !name.is_empty() && conninfo.contains(&name);
        let (stream_text, upstream_text) = if has_life {
            let mut text =
                config::upstream_by(&self.settings, &conninfo.replacen(&format!(" {name}"), "", 1));
            config::line(&mut text, "include_if_exists", STREAM_FILE);
            (Some(config::single("primary_conninfo", conninfo)), text)
        } else {
            (None, config::upstream_by(&self.settings, conninfo))
        };
        let (data_dir, owner) = (self.data_dir().to_owned(), self.settings.run_as);
        files::off_thread(move || {
            if let Some(text) = &stream_text {
                files::write_if_different(&data_dir.join(STREAM_FILE), text, owner)?;
            }
            files::write_if_different(&data_dir.join(UPSTREAM_FILE), &upstream_text, owner)?;
            if has_life { Ok(()) } else { files::remove_if_there(&data_dir.join(STREAM_FILE)) }
        })
        .await
    }

    /// Takes the life out of the recorded command line of a server that has just started. `pg_ctl restart` would
    /// repeat it in a copy of the disk.
    pub(crate) async fn remove_life_from_options(&self) -> Result<(), PostgresError> {
        let Some(living) = self.name_with_life() else { return Ok(()) };
        let (path, settings) = (self.data_dir().join("postmaster.opts"), self.settings.clone());
        files::off_thread(move || {
            let options = fs::read_to_string(&path).map_err(PostgresError::file("read", &path))?;
            files::write_if_different(&path, &options.replace(&living, &settings.instance), settings.run_as)
        })
        .await
    }

    fn name_with_life(&self) -> Option<String> {
        self.life.get().map(|life| names::with_life(&self.settings.instance, *life))
    }
}
