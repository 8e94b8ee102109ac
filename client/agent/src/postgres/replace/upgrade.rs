//! Runs `pg_upgrade`. It copies the files, so the old data directory stays usable whatever happens.

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use nix::sys::signal::Signal;
use tokio_util::sync::CancellationToken;

use super::{Parameters, remove, unfit, until_canceled};
use crate::postgres::copy::{elsewhere, room};
use crate::postgres::error::PostgresError;
use crate::postgres::files::{self, off_thread};
use crate::postgres::lockfile::{self, Holder};
use crate::postgres::process::kill_leftovers;
use crate::postgres::settings::sibling;
use crate::postgres::tool::Tool;
use crate::postgres::{Server, Settings, directory, place, tail};

/// From this version on, `initdb` enables checksums unless told otherwise.
const CHECKSUMS_BY_DEFAULT: u32 = 18;
/// How long a server that `pg_upgrade` has left behind gets to shut down.
const STOP_PATIENCE: Duration = Duration::from_secs(30);
/// Where `pg_upgrade` has its logs from version 15 on, in the new data directory.
const OUTPUT: &str = "pg_upgrade_output.d";

impl Server {
    /// Tries the new version in an empty cluster, while the instance keeps running.
    pub(crate) async fn check_upgrade(
        &self,
        major: u32,
        is_source: bool,
        cancel: &CancellationToken,
    ) -> Result<(), PostgresError> {
        if major <= self.version() {
            return Err(unfit(format!("it runs PostgreSQL {} already", self.version())));
        }
        self.expect_replaceable()?;
        let dir = check_dir(self.data_dir());
        let checking = Box::pin(async {
            if is_source {
                self.expect_purged_tables_writable(major).await?;
            }
            let new = self.with_version(major).await?;
            let data_dir = self.data_dir().to_owned();
            // Its record may name the directories that this upgrade makes.
            off_thread(move || elsewhere::remove_given_up(&data_dir).and_then(|()| expect_room(&data_dir)))
                .await?;
            self.make_empty(&dir).await?;
            self.initialise_for(&new, &dir).await?;
            Box::pin(self.expect_backups_of(major, &dir)).await?;
            if is_source { self.run_pg_upgrade(&new, &dir, &["--check"]).await } else { Ok(()) }
        });
        let checked = until_canceled(cancel, checking).await;
        stop_upgrade_servers(self.data_dir()).await?;
        checked.and(off_thread(move || remove(&dir)).await)
    }

    /// Stops the instance and builds its upgraded copy. After a failure only the logs remain.
    pub(super) async fn upgrade(&self, major: u32, cancel: &CancellationToken) -> Result<(), PostgresError> {
        // Also keeps the agent from taking the servers of pg_upgrade for its own.
        let _alone = self.changing.lock().await;
        let new = self.with_version(major).await?;
        self.stop_in_order().await?;
        let dir = self.begin_copy().await?;
        let upgrading = Box::pin(async {
            self.initialise_for(&new, &dir).await?;
            new.note_tablespaces(&dir).await?;
            let jobs = std::thread::available_parallelism().map_or(1, usize::from).min(8);
            self.run_pg_upgrade(&new, &dir, &["--jobs", &jobs.to_string()]).await
        });
        let upgraded = until_canceled(cancel, self.within_room(&AtomicU64::new(0), upgrading)).await;
        stop_upgrade_servers(self.data_dir()).await?;
        let settings = Settings::clone(&self.settings);
        off_thread(move || {
            let finished = upgraded.and_then(|()| elsewhere::move_wal(&settings, &dir));
            if finished.is_err() && elsewhere::discard(&settings.data_dir).is_ok() {
                place::discard_scratch(&dir);
            }
            finished
        })
        .await
    }

    /// Makes an empty cluster of the new version that matches this one. `pg_upgrade` takes over the locale and the
    /// encoding from version 16 on.
    async fn initialise_for(&self, new: &Server, dir: &Path) -> Result<(), PostgresError> {
        let checksums = match self.expect_cluster().await?.checksums {
            true => Some("--data-checksums"),
            false => (new.version() >= CHECKSUMS_BY_DEFAULT).then_some("--no-data-checksums"),
        };
        let (_, segment) = tail::listed(&self.pg_wal())?;
        new.tool("initdb")
            .arg("-D")
            .arg(dir)
            .args(["--no-sync", "--encoding=UTF8", "--auth-local=peer", "--auth-host=scram-sha-256"])
            .args(checksums)
            .arg(format!("--wal-segsize={}", segment >> 20))
            .arg(format!("--locale={}", self.settings.locale))
            .arg(format!("--username={}", self.settings.superuser))
            .run()
            .await?;
        new.configure_replacement(dir, &self.own_libraries()?).await
    }

    /// `pg_upgrade` makes a directory in each tablespace, and refuses to run while a failed attempt has left one.
    async fn note_tablespaces(&self, dir: &Path) -> Result<(), PostgresError> {
        let control = self.tool("pg_controldata").arg("-D").arg(dir).run().await?.stdout;
        let catalog = control.lines().find_map(|line| line.strip_prefix("Catalog version number:"));
        let name = format!("PG_{}_{}", self.version(), catalog.unwrap_or_default().trim());
        let data_dir = self.data_dir().to_owned();
        off_thread(move || {
            let places =
                files::entries(data_dir.join("pg_tblspc")).filter_map(|link| link.canonicalize().ok());
            let mut future = places.map(|place| place.join(&name)).filter(|path| !path.exists());
            future.try_for_each(|path| elsewhere::note(&data_dir, &path))
        })
        .await
    }

    async fn run_pg_upgrade(&self, new: &Server, dir: &Path, options: &[&str]) -> Result<(), PostgresError> {
        let logs = sibling(&place::behind_links(self.data_dir()), "upgrade-log");
        self.make_empty(&logs).await?;
        let libraries = self.own_libraries()?;
        // Its servers have only a socket, whose name has the port. A client that found one would block its shutdown.
        let hidden_port = (self.settings.port ^ 0x8000).max(1);
        let old_port = if self.running().is_some() { self.settings.port } else { hidden_port };
        let tool = Tool::new(&new.binaries.dir().join("pg_upgrade"), self.settings.run_as)
            .in_directory(&logs)
            .args(options)
            .args(["--username", &self.settings.superuser])
            .args([format!("--old-port={old_port}"), format!("--new-port={hidden_port}")])
            .args([Path::new("--socketdir"), &self.settings.socket_dir])
            .args([Path::new("--old-bindir"), self.binaries.dir()])
            .args([Path::new("--new-bindir"), new.binaries.dir()])
            .args([Path::new("--old-datadir"), self.data_dir()])
            .args([Path::new("--new-datadir"), dir])
            .args(["--old-options", &server_options(&self.isolated(self.data_dir(), &libraries))])
            .args([
                "--new-options",
                &server_options(&new.isolated(dir, &libraries)),
                "--new-options",
                "-c shared_buffers=128MB -c huge_pages=off",
            ]);
        let mut complaint = Vec::new();
        let mut listen = |line: &str| {
            tracing::info!("pg_upgrade: {line}");
            complaint.extend(line.split_whitespace().map(str::to_owned));
            if line == "ok" || line.ends_with(" ok") {
                complaint.clear();
            }
        };
        let ended = tool.run_aloud(&mut listen).await;
        // It would delete data_dir, where the new database will be.
        files::remove_if_there(&logs.join("delete_old_cluster.sh"))?;
        let Err(PostgresError::Tool { status, .. }) = ended else { return ended };
        files::if_found(fs::rename(dir.join(OUTPUT), logs.join(OUTPUT)))
            .map_err(PostgresError::file("keep", &logs))?;
        let complaint = complaint.join(" ").replace(&dir.display().to_string(), &logs.display().to_string());
        Err(unfit(format!(
            "pg_upgrade failed ({status}), and its logs are in {}: {complaint}",
            logs.display()
        )))
    }

    async fn make_empty(&self, dir: &Path) -> Result<(), PostgresError> {
        let dir = dir.to_owned();
        let owner = self.settings.run_as;
        off_thread(move || remove(&dir).and_then(|()| files::make_directory(&dir, owner))).await
    }
}

/// Stops the servers that a killed `pg_upgrade` has left behind. They run in binary upgrade mode (`-b`).
pub(crate) async fn stop_upgrade_servers(data_dir: &Path) -> Result<(), PostgresError> {
    for dir in [data_dir.to_owned(), place::unfinished(data_dir), check_dir(data_dir)] {
        let Ok(Holder::Server(postmaster)) = lockfile::holder(&dir) else { continue };
        let arguments = fs::read(format!("/proc/{}/cmdline", postmaster.pid)).unwrap_or_default();
        if arguments.split(|byte| *byte == 0).any(|argument| argument == b"-b") {
            postmaster.signal(Signal::SIGINT);
            postmaster.ends_within(STOP_PATIENCE).await;
            kill_leftovers(&dir).await?;
        }
    }
    Ok(())
}

fn check_dir(data_dir: &Path) -> PathBuf {
    sibling(&place::behind_links(data_dir), "upgrade-check")
}

/// After a rollback, the newer version's files in each tablespace would block the next upgrade. They move into a
/// directory with the name of the kept data directory, whose link follows them.
pub(super) fn clear_tablespaces(settings: &Settings) -> Result<(), PostgresError> {
    let present = directory::read_version(&settings.data_dir);
    let used: Vec<PathBuf> = files::entries(settings.data_dir.join("pg_tblspc"))
        .filter_map(|link| link.canonicalize().ok())
        .collect();
    for kept in place::replaced(&settings.data_dir)? {
        let Some(major) = directory::read_version(&kept).filter(|major| Some(*major) > present) else {
            continue;
        };
        lockfile::refuse_running(&kept)?;
        for link in files::entries(kept.join("pg_tblspc")).collect::<Vec<_>>() {
            let Some(shared) = link.canonicalize().ok().filter(|place| used.contains(place)) else {
                continue;
            };
            let own = shared.join(kept.file_name().unwrap_or_default());
            files::make_directory(&own, settings.run_as)?;
            for path in files::entries(shared) {
                let name = path.file_name().unwrap_or_default();
                if name.to_string_lossy().starts_with(&format!("PG_{major}_")) {
                    fs::rename(&path, own.join(name)).map_err(PostgresError::file("move aside", &path))?;
                }
            }
            files::sync_parent(&own)?;
            let new = kept.join("regent.link");
            files::remove_if_there(&new)?;
            symlink(&own, &new)
                .and_then(|()| fs::rename(&new, &link))
                .map_err(PostgresError::file("link", &link))?;
            files::sync_parent(&link)?;
        }
    }
    Ok(())
}

/// The options pass two shells: inside double quotes to `pg_ctl`, and from there to `postgres`.
fn server_options(parameters: &Parameters) -> String {
    let words: Vec<String> = parameters
        .iter()
        .map(|(name, value)| format!("-c '{name}={}'", value.replace('\'', r"'\''")))
        .collect();
    ['\\', '"', '$', '`']
        .iter()
        .fold(words.join(" "), |text, special| text.replace(*special, &format!("\\{special}")))
}

/// Each file system needs room for a second copy of the tables on it.
fn expect_room(data_dir: &Path) -> Result<(), PostgresError> {
    let mut needs = std::collections::BTreeMap::new();
    for database in files::directories_of_tablespaces(data_dir) {
        let Ok(found) = database.metadata() else { continue };
        let bytes: u64 = files::entries(database.clone())
            .filter_map(|file| file.metadata().ok())
            .map(|file| file.len())
            .sum();
        needs.entry(found.dev()).or_insert((database, 0)).1 += bytes;
    }
    needs.into_values().try_for_each(|(path, needed)| room::expect(&[path], needed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_passes_both_shells_as_text() {
        let value = r#"$libdir/a b,'c' "d" `echo e` \f"#;
        let options = server_options(&vec![("name", value.to_owned())]);
        let script = format!("sh -c \"printf %s {options}\"");
        let printed = std::process::Command::new("sh").args(["-c", &script]).output().unwrap().stdout;
        assert_eq!(String::from_utf8_lossy(&printed), format!("-cname={value}"));
    }
}
