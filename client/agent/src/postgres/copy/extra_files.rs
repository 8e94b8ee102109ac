//! Protects the files in a data directory that are not PostgreSQL's, such as logs, scripts and dumps, from `pg_rewind`.
//! It would delete them, or overwrite them with those of the upstream.
//!
//! They are moved to `<data>.before-rewind-<utc>`, and moved back afterwards. A file stays there if the upstream has a
//! different one with the same name: it may be the data of an extension, and then only the upstream's is valid.
//!
//! These functions block for as long as the disk does, so they are called in `off_thread`.

use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, lchown, symlink};
use std::path::{Path, PathBuf};

use super::configuration::own_files::OwnFiles;
use super::error::PostgresError;
use super::permissions::is_owned_by;
use super::settings::{Settings, sibling};
use super::{files, place};
use crate::tasks::work;

/// The top level of a data directory, without the configuration.
const POSTGRES_FILES: &str = "PG_VERSION backup_label backup_label.old backup_manifest base current_logfiles global \
    pg_commit_ts pg_dynshmem pg_logical pg_multixact pg_notify pg_replslot pg_serial pg_snapshots pg_stat pg_stat_tmp \
    pg_subtrans pg_tblspc pg_twophase pg_wal pg_xact postmaster.opts postmaster.pid promote recovery.signal \
    standby.signal tablespace_map tablespace_map.old";

/// Whether an entry at the top of a data directory belongs to PostgreSQL or to the agent.
pub(super) fn is_managed(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(b"regent.") || POSTGRES_FILES.split(' ').any(|file| name == file)
}

pub(super) struct ExtraFiles {
    data_dir: PathBuf,
    aside: PathBuf,
}

impl ExtraFiles {
    /// After an error, all files are in the data directory again.
    pub(super) fn move_aside(
        settings: &Settings,
        configuration: &OwnFiles,
    ) -> Result<ExtraFiles, PostgresError> {
        let data_dir = settings.data_dir.clone();
        let aside = make_beside(&place::behind_links(&data_dir), settings)
            .or_else(|_| make_beside(&data_dir, settings))?;
        let extra_files = ExtraFiles { data_dir, aside };
        match extra_files.save(Path::new(""), settings, configuration) {
            Ok(()) => Ok(extra_files),
            Err(error) => {
                extra_files.move_back();
                Err(error)
            }
        }
    }

    /// `dir` is relative to the data directory.
    fn save(&self, dir: &Path, settings: &Settings, configuration: &OwnFiles) -> Result<(), PostgresError> {
        for source in Vec::from_iter(files::entries(self.data_dir.join(dir))) {
            let name = dir.join(source.file_name().unwrap_or_default());
            let Ok(metadata) = fs::symlink_metadata(&source) else { continue };
            // An agent that restarts during the rewind reads the configuration, so it stays if pg_rewind can write it.
            let can_stay =
                configuration.contains(&name) && metadata.is_file() && is_owned_by(&metadata, settings);
            if can_stay || is_managed(name.as_os_str()) || (metadata.is_dir() && self.holds_data(&source)) {
                continue;
            }
            match transfer(&source, &self.aside.join(&name), &metadata) {
                // pg_rewind cannot remove it either.
                Err(error) if error.kind() == ErrorKind::PermissionDenied => continue,
                result => result.map_err(PostgresError::file("move out of the way of pg_rewind", &source))?,
            }
            if metadata.is_dir() {
                self.save(&name, settings, configuration)?;
            }
        }
        let saved = self.aside.join(dir);
        flush(&saved).map_err(PostgresError::file("flush", saved))
    }

    /// Whether `pg_wal` or a tablespace is a link to this directory.
    fn holds_data(&self, dir: &Path) -> bool {
        let Ok(dir) = dir.canonicalize() else { return false };
        let mut links = files::entries(self.data_dir.join("pg_tblspc")).chain([self.data_dir.join("pg_wal")]);
        links.any(|link| link.canonicalize().is_ok_and(|target| target == dir))
    }

    /// What cannot be moved back stays where it is, and does not keep the server from starting.
    pub(super) fn move_back(self) {
        if restore(&self.aside, &self.data_dir).is_err() {
            tracing::warn!(
                "files from before the rewind are kept in {}: the primary has different files with the same names, \
                 or they could not be moved back. Remove that directory when you no longer need them",
                self.aside.display()
            );
        }
    }
}

fn make_beside(data_dir: &Path, settings: &Settings) -> Result<PathBuf, PostgresError> {
    let aside = place::unused(&sibling(data_dir, &format!("before-rewind-{}", place::stamp())));
    files::make_directory(&aside, settings.run_as)?;
    files::sync_parent(&aside)?;
    Ok(aside)
}

/// Succeeds if nothing is left of `saved`.
fn restore(saved: &Path, target: &Path) -> io::Result<()> {
    let metadata = fs::symlink_metadata(saved)?;
    if !target.exists() && !target.is_symlink() {
        transfer(saved, target, &metadata)?;
    } else if !is_equal(saved, target, &metadata)? {
        return Err(ErrorKind::AlreadyExists.into());
    } else if metadata.is_file() {
        // The original has the owner and mode that the operator gave it.
        let _ = fs::rename(saved, target);
    }
    if !metadata.is_dir() {
        return files::if_found(fs::remove_file(saved)).map(drop);
    }
    for entry in Vec::from_iter(files::entries(saved.to_owned())) {
        if let Err(error) = restore(&entry, &target.join(entry.file_name().unwrap_or_default())) {
            tracing::debug!(%error, "{} is not moved back", entry.display());
        }
    }
    flush(target)?;
    fs::remove_dir(saved)
}

/// Any two directories are equal: their entries are compared one by one.
fn is_equal(saved: &Path, target: &Path, metadata: &Metadata) -> io::Result<bool> {
    if metadata.is_dir() {
        Ok(target.is_dir())
    } else if metadata.is_symlink() {
        Ok(fs::read_link(saved)? == fs::read_link(target)?)
    } else {
        files::same(saved, target)
    }
}

/// Renames a file or link, or copies it if it is on another file system. A directory is created empty.
fn transfer(source: &Path, target: &Path, metadata: &Metadata) -> io::Result<()> {
    work::goes_on();
    if metadata.is_dir() {
        fs::create_dir(target)?;
        fs::set_permissions(target, metadata.permissions())?;
    } else if fs::rename(source, target).is_ok() {
        return Ok(());
    } else if metadata.is_symlink() {
        symlink(fs::read_link(source)?, target)?;
    } else if metadata.is_file()
        && let Err(error) = fs::copy(source, target).and_then(|_| flush(target))
    {
        let _ = fs::remove_file(target);
        return Err(error);
    }
    // Only root can give a file away.
    let _ = lchown(target, Some(metadata.uid()), Some(metadata.gid()));
    Ok(())
}

fn flush(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wal_and_tablespaces_inside_the_data_directory_are_left_to_the_rewind() {
        let dir = tempfile::tempdir().unwrap();
        let settings = Settings::new("a", dir.path().join("data"));
        let data_dir = &settings.data_dir;
        let names = ["pg_tblspc", "wal", "disks/fast", "disks"];
        for name in names {
            fs::create_dir_all(data_dir.join(name)).unwrap();
            fs::write(data_dir.join(name).join("file"), "").unwrap();
        }
        symlink("wal", data_dir.join("pg_wal")).unwrap();
        symlink(data_dir.join("disks/fast"), data_dir.join("pg_tblspc/1")).unwrap();
        ExtraFiles::move_aside(&settings, &OwnFiles::default()).unwrap();
        assert_eq!(names.map(|name| data_dir.join(name).join("file").exists()), [true, true, true, false]);
    }
}
