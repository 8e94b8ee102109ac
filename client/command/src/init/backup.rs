//! The table `[backup]`. Agents get it as it is, with copies of the files that it names.

use serde::Deserialize;
use std::path::Path;
use toml_edit::{Key, Value};

const SECRET: &str = "backup.secret";
const AUTHORITY: &str = "backup.ca";
pub const FILES: [&str; 2] = [SECRET, AUTHORITY];

#[derive(Deserialize)]
#[serde(transparent)]
pub struct Backup(regent_config::backup::Backup);

impl Backup {
    /// Each with its full key, such as `backup.every`.
    pub fn problems(&self) -> Vec<(&'static str, String)> {
        self.0.problems().into_iter().map(|(key, what)| (key, what.to_owned())).collect()
    }

    pub fn directory(&self) -> Option<&str> {
        self.0.directory.as_deref()
    }

    pub fn agent_table(&self) -> String {
        let mut table = self.0.clone();
        table.s3_secret_file = table.s3_secret_file.map(|_| format!("/etc/regent/{SECRET}"));
        table.s3_ca_file = table.s3_ca_file.map(|_| format!("/etc/regent/{AUTHORITY}"));
        let mut text = "\n[backup]\n".to_owned();
        for (key, value) in table.texts() {
            text += &format!("{} = {}\n", key.trim_start_matches("backup."), Value::from(value));
        }
        if table.read_only {
            text += "read_only = true\n";
        }
        for (name, value) in &table.options {
            text += &format!("options.{} = {}\n", Key::new(name.as_str()), Value::from(value.as_str()));
        }
        text
    }

    /// The names and contents of the files for each host with an agent.
    pub fn files(&self, cluster_file: &Path) -> Result<Vec<(&'static str, String)>, String> {
        let base = cluster_file.parent().unwrap_or(Path::new("."));
        let mut files = Vec::new();
        if let Some(path) = &self.0.s3_secret_file {
            let secret = regent_config::read_secret(&base.join(path))
                .map_err(|error| format!("cannot read backup.s3_secret_file: {error}"))?;
            files.push((SECRET, secret + "\n"));
        }
        if let Some(path) = &self.0.s3_ca_file {
            let certificates = std::fs::read_to_string(base.join(path))
                .map_err(|error| format!("cannot read backup.s3_ca_file {path}: {error}"))?;
            files.push((AUTHORITY, certificates));
        }
        Ok(files)
    }
}
