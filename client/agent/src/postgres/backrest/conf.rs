//! What the table `[backup]` means for pgBackRest and PostgreSQL.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use regent_config::backup::{Backup, DAY_S};

use crate::postgres::error::PostgresError;
use crate::postgres::replace::MARK;
use crate::postgres::settings::sibling;
use crate::postgres::{Settings, files};

const DEFAULTS: [(&str, &str); 6] = [
    ("compress-type", "zst"),
    ("log-level-console", "off"),
    ("log-level-file", "off"),
    ("log-level-stderr", "warn"),
    ("repo1-bundle", "y"),
    ("start-fast", "y"),
];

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
            ("archive_mode", "on".to_owned()),
            ("archive_command", format!("{program} archive-push \"%p\"")),
            ("restore_command", format!("{program} archive-get %f \"%p\"")),
        ]
    }

    /// Where each agent leaves a file, to show that it sees this directory.
    pub(super) fn marks(&self) -> Option<PathBuf> {
        Some(
            Path::new(self.table.directory.as_ref()?)
                .join(format!("{}.{}.instances", self.cluster, self.stanza)),
        )
    }

    pub(super) fn write(&self, settings: &Settings) -> Result<(), PostgresError> {
        let text = self.text(settings)?;
        files::make_directory(&home(&settings.data_dir), settings.run_as)?;
        files::write_if_different(&file(&settings.data_dir), &text, settings.run_as)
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
        global.extend(chosen_options(&self.table));
        let instance = [
            ("pg1-path", plain(&settings.data_dir)),
            ("pg1-socket-path", plain(&settings.socket_dir)),
            ("pg1-port", settings.port.to_string()),
            ("pg1-user", settings.superuser.clone()),
        ];
        // A restore and the instance beside it must not share a queue of fetched files.
        let fetching = [("archive-async", "n".to_owned())];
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

/// The retention, and the operator's own options.
fn chosen_options(table: &Backup) -> BTreeMap<&str, String> {
    let mut options = BTreeMap::new();
    // The operator's own number counts backups, as it does in pgBackRest.
    if !table.options.contains_key("repo1-retention-full") {
        options.insert("repo1-retention-full-type", "time".to_owned());
        options.insert("repo1-retention-full", table.schedule().keep.div_ceil(DAY_S).to_string());
    }
    // Without a cipher, pgBackRest ignores the passphrase.
    if table.options.contains_key("repo1-cipher-pass") {
        options.insert("repo1-cipher-type", "aes-256-cbc".to_owned());
    }
    for (name, value) in &table.options {
        let value = match value.as_str() {
            "true" => "y",
            "false" => "n",
            other => other,
        };
        options.insert(name.as_str(), value.to_owned());
    }
    options
}

/// pgBackRest refuses a path with `//`.
fn plain(path: &Path) -> String {
    path.components().collect::<PathBuf>().display().to_string()
}

fn home(data_dir: &Path) -> PathBuf {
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
