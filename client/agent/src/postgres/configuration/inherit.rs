//! The configuration of an instance whose upstream has its own outside of the data directory, as on Debian. A copy of
//! such a server has none.

use std::collections::BTreeMap;
use std::path::Path;

use super::error::PostgresError;
use super::files::{self, off_thread};
use super::settings::Upstream;
use super::{Server, conf, config, configure, own};

const MAIN_FILE: &str = "postgresql.conf";

/// What the files of the upstream set for its clients, such as the time zone. Every role may see these. Libraries and
/// their paths belong to a machine.
const DEFAULTS: &str = "
select coalesce(json_object_agg(name, reset_val), '{}') from pg_settings
where source = 'configuration file' and category like 'Client Connection Defaults%'
  and name !~ '_libraries$|_library_path$|_control_path$'";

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
