//! The configuration of an instance whose upstream has its own outside of the data directory, as on Debian. A copy of
//! such a server has none, and `pg_rewind` removes the files that the upstream lacks.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::encoding::read_text;
use super::error::PostgresError;
use super::files::{self, off_thread};
use super::settings::{RunAs, Upstream};
use super::{Server, conf, config, configure, own};

const MAIN_FILE: &str = "postgresql.conf";
/// The files of configuration that an operator may have edited.
const FILES: [&str; 3] = [MAIN_FILE, "pg_hba.conf", "pg_ident.conf"];

/// What the files of the upstream set for its clients, such as the time zone. Every role may see these. Libraries and
/// their paths belong to a machine.
const DEFAULTS: &str = "
select coalesce(json_object_agg(name, reset_val), '{}') from pg_settings
where source = 'configuration file' and category like 'Client Connection Defaults%'
  and name !~ '_libraries$|_library_path$|_control_path$'";

/// The operator's files in a data directory, each with its text.
pub(crate) struct OwnFiles(Vec<(PathBuf, String)>);

impl OwnFiles {
    pub(crate) fn read(data_dir: &Path) -> OwnFiles {
        let paths = FILES.iter().map(|name| data_dir.join(name));
        OwnFiles(paths.filter_map(|path| Some((path.clone(), read_text(&path).ok()?))).collect())
    }

    /// Writes those again that are gone.
    pub(crate) fn restore(&self, owner: Option<RunAs>) -> Result<(), PostgresError> {
        let mut removed = self.0.iter().filter(|(path, _)| !path.exists());
        removed.try_for_each(|(path, text)| files::write_whole(path, text, owner))
    }
}

impl Server {
    /// Gives a copy without `postgresql.conf` the defaults that clients have at its upstream. What cannot be had is left
    /// out, and the status names it.
    pub(crate) async fn inherit_defaults(
        &self,
        upstream: &Upstream,
        copy: &Path,
    ) -> Result<(), PostgresError> {
        let main = copy.join(MAIN_FILE);
        if self.settings.own.is_some() || main.exists() {
            return Ok(());
        }
        let Ok(answer) = self.query_upstream(upstream, DEFAULTS).await else { return Ok(()) };
        let mut defaults: BTreeMap<String, String> = serde_json::from_str(&answer).unwrap_or_default();
        let Ok(refused) = self.refused(&defaults).await else { return Ok(()) };
        defaults.retain(|name, _| refused.iter().all(|(other, _)| other != name));
        let (copy, owner) = (copy.to_owned(), self.settings.run_as);
        off_thread(move || {
            // The parameters of the group and those of ALTER SYSTEM have their own places, where they can be unset.
            for file in [config::FIXED_FILE, own::AUTO_FILE] {
                let elsewhere = conf::read_if_there(&copy.join(file)).unwrap_or_default();
                defaults.retain(|name, _| !elsewhere.contains_key(&name.to_ascii_lowercase()));
            }
            let mut text = configure::wal_sizes(&copy);
            for (name, value) in &defaults {
                config::line(&mut text, name, value);
            }
            files::write_whole(&main, &text, owner)
        })
        .await
    }
}
