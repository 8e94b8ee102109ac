//! What the table `[backup]` means for pgBackRest and PostgreSQL.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use regent_config::backup::{Backup, DAY_S};
use regent_proto::lock::Lock;

use super::lock::{self, Allowed};
use crate::postgres::error::PostgresError;
use crate::postgres::replace::MARK;
use crate::postgres::settings::sibling;
use crate::postgres::{Settings, files};

const DEFAULTS: [(&str, &str); 6] = [
    ("compress-type", "zst"),
    ("expire-auto", "n"),
    ("log-level-console", "off"),
    ("log-level-file", "off"),
    ("log-level-stderr", "warn"),
    ("start-fast", "y"),
];

/// Several tasks read the repository.
static WRITING: Mutex<()> = Mutex::new(());
/// The ends of the options that say where a repository is.
const LOCATION: [&str; 5] = ["-path", "-bucket", "-container", "-endpoint", "-host"];

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Repository {
    pub table: Backup,
    pub cluster: String,
    /// The name of the group.
    pub stanza: String,
}

impl Repository {
    pub fn parameters(&self, data_dir: &Path) -> [(&'static str, String); 3] {
        let program =
            format!("{} --config={} --stanza={}", super::PROGRAM, quoted_file(data_dir), self.stanza);
        [
            ("archive_mode", if self.table.read_only { "off" } else { "on" }.to_owned()),
            ("archive_command", format!("{program} archive-push \"%p\"")),
            ("restore_command", format!("{program} archive-get %f \"%p\"")),
        ]
    }

    /// pgBackRest's repositories: the table's own, and those that its options name.
    pub fn numbers(&self) -> BTreeSet<u32> {
        numbers(&self.table)
    }

    /// Where each agent leaves a file, to show that it sees this directory.
    pub(super) fn marks(&self) -> Option<PathBuf> {
        Some(
            Path::new(self.table.directory.as_ref()?)
                .join(format!("{}.{}.instances", self.cluster, self.stanza)),
        )
    }

    pub(super) fn write(&self, settings: &Settings) -> Result<(), PostgresError> {
        let mut text = self.text(settings)?;
        let _alone = WRITING.locked();
        files::make_directory(&home(&settings.data_dir), settings.run_as)?;
        let path = file(&settings.data_dir);
        // Nothing is written to a repository before it is known whose it is.
        if !locations(&text).eq(locations(&std::fs::read_to_string(&path).unwrap_or_default())) {
            self.allow(settings, Allowed::Reading)?;
            files::remove_if_there(&lock::rival_file(&settings.data_dir))?;
        }
        let no_fetching = lock::no_fetching(&settings.data_dir);
        if no_fetching.exists() {
            text += &format!("\n[{}:archive-get]\npg1-path={}\n", self.stanza, plain(&no_fetching));
        }
        files::write_if_different(&path, &text, settings.run_as)
    }

    pub(super) fn text(&self, settings: &Settings) -> Result<String, PostgresError> {
        let home = home(&settings.data_dir);
        let mut global = BTreeMap::from(DEFAULTS.map(|(name, value)| (name, value.to_owned())));
        global.extend([
            ("exclude", MARK.to_owned()),
            ("lock-path", plain(&home.join("lock"))),
            ("log-path", plain(&home)),
            ("spool-path", plain(&home.join("spool"))),
        ]);
        global.extend(self.storage()?);
        let chosen = chosen_options(&self.table);
        global.extend(chosen.iter().map(|(name, value)| (name.as_str(), value.clone())));
        let instance = [
            ("pg1-path", plain(&settings.data_dir)),
            ("pg1-socket-path", plain(&settings.socket_dir)),
            ("pg1-port", settings.port.to_string()),
            ("pg1-user", settings.superuser.clone()),
        ];
        // A restore and the instance beside it must not share a queue of fetched files.
        let fetching = [("archive-async", "n".to_owned()), ("lock-path", plain(&home.join(lock::UNLOCKED)))];
        let mut text = "# Written by regent-agent. Put changes into its table [backup.options].\n".to_owned();
        for (section, options) in [
            ("global", global),
            ("global:archive-get", fetching.into()),
            (self.stanza.as_str(), instance.into()),
        ] {
            text += &format!("\n[{section}]\n");
            for (name, value) in options {
                if value.contains(char::is_control) {
                    return Err(PostgresError::Backup(format!(
                        "pgBackRest's {name} would have a control character: remove it"
                    )));
                }
                text += &format!("{name}={value}\n");
            }
        }
        Ok(text)
    }

    fn storage(&self) -> Result<Vec<(&'static str, String)>, PostgresError> {
        let table = &self.table;
        let Some(bucket) = table.bucket() else {
            let directory = Path::new(table.directory.as_deref().unwrap_or_default());
            // pgBackRest would create it on the local disk.
            if !directory.is_dir() {
                return Err(PostgresError::Backup(format!(
                    "there is no directory {}: mount the shared storage there",
                    directory.display()
                )));
            }
            return Ok(vec![("repo1-path", plain(&directory.join(&self.cluster)))]);
        };
        let mut options = vec![
            ("repo1-type", "s3".to_owned()),
            ("repo1-s3-uri-style", "path".to_owned()),
            ("repo1-s3-endpoint", bucket.endpoint.to_owned()),
            ("repo1-s3-bucket", bucket.name.to_owned()),
            ("repo1-path", plain(&Path::new("/").join(bucket.prefix).join(&self.cluster))),
        ];
        options.extend(table.s3_region.clone().map(|region| ("repo1-s3-region", region)));
        options.extend(table.s3_key.clone().map(|key| ("repo1-s3-key", key)));
        options.extend(table.s3_ca_file.clone().map(|file| ("repo1-storage-ca-file", file)));
        if let Some(path) = &table.s3_secret_file {
            let secret = regent_config::read_secret(Path::new(path))
                .map_err(|error| PostgresError::Backup(format!("cannot read s3_secret_file: {error}")))?;
            options.push(("repo1-s3-key-secret", secret));
        }
        Ok(options)
    }
}

fn numbers(table: &Backup) -> BTreeSet<u32> {
    let named =
        table.options.keys().filter_map(|name| name.strip_prefix("repo")?.split_once('-')?.0.parse().ok());
    named.chain([1]).collect()
}

fn locations(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| {
        let name = line.split_once('=').map_or("", |(name, _)| name);
        name.starts_with("repo") && LOCATION.iter().any(|end| name.ends_with(end))
    })
}

/// The defaults of each repository, and the operator's own options.
fn chosen_options(table: &Backup) -> BTreeMap<String, String> {
    let mut options = BTreeMap::new();
    for number in numbers(table) {
        let mut defaults = vec![("bundle", "y".to_owned())];
        // The operator's own number counts backups, as it does in pgBackRest.
        if !table.options.contains_key(&format!("repo{number}-retention-full")) {
            defaults.push(("retention-full-type", "time".to_owned()));
            defaults.push(("retention-full", table.schedule().keep.div_ceil(DAY_S).to_string()));
        }
        // Without a cipher, pgBackRest ignores the passphrase. Further repositories of 1.1.0 may be plain for that reason.
        if number == 1 && table.options.contains_key("repo1-cipher-pass") {
            defaults.push(("cipher-type", "aes-256-cbc".to_owned()));
        }
        options.extend(defaults.into_iter().map(|(name, value)| (format!("repo{number}-{name}"), value)));
    }
    for (name, value) in &table.options {
        let value = match value.as_str() {
            "true" => "y",
            "false" => "n",
            other => other,
        };
        options.insert(name.clone(), value.to_owned());
    }
    options
}

/// pgBackRest refuses a path with `//`.
fn plain(path: &Path) -> String {
    path.components().collect::<PathBuf>().display().to_string()
}

pub(super) fn home(data_dir: &Path) -> PathBuf {
    sibling(data_dir, "pgbackrest")
}

pub(super) fn file(data_dir: &Path) -> PathBuf {
    home(data_dir).join("pgbackrest.conf")
}

/// For the shell, after PostgreSQL has replaced its placeholders.
fn quoted_file(data_dir: &Path) -> String {
    format!("'{}'", plain(&file(data_dir)).replace('\'', r"'\''").replace('%', "%%"))
}

/// A command as it is compared with those of instances with other data directories.
pub(crate) fn without_own_path(command: &str, data_dir: &Path) -> String {
    command.replace(&quoted_file(data_dir), "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_options_do_what_they_appear_to() {
        for (name, value, asked, expected) in [
            ("process-max", "2", "repo1-retention-full-type", Some("time")),
            ("repo1-retention-full", "2", "repo1-retention-full-type", None),
            ("repo2-path", "/second", "repo2-retention-full", Some("14")),
            ("process-max", "2", "repo1-cipher-type", None),
            ("repo1-cipher-pass", "a phrase", "repo1-cipher-type", Some("aes-256-cbc")),
            ("archive-async", "true", "archive-async", Some("y")),
            ("start-fast", "false", "start-fast", Some("n")),
        ] {
            let mut table = Backup::default();
            table.options.insert(name.to_owned(), value.to_owned());
            assert_eq!(chosen_options(&table).get(asked).map(String::as_str), expected, "{name}");
        }
    }
}
