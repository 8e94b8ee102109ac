//! Cheap signs that the costly parts of an inspection would find something new. One of these parts starts `postgres`,
//! and the other a session that reads whole catalogs.

use std::collections::BTreeSet;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use crate::postgres::columns::Columns;
use crate::postgres::files::off_thread;
use crate::postgres::own::AUTO_FILE;
use crate::postgres::{Server, Settings, conf, config};

/// Rewritten when a package with a shared library is installed, such as the C library or ICU.
const LINKER_CACHE: &str = "/etc/ld.so.cache";

/// Has the versions of the rows that the answers come from. A connection limit fills without a change, and extensions
/// outside of the usual directory are not listed here.
const CATALOG_VERSION: &str = "
select concat(
  (select sum(hashtext(concat(xmin, ctid))) from (select xmin, ctid from pg_database
    union all select xmin, ctid from pg_db_role_setting union all select xmin, ctid from pg_proc where probin <> '') as versions),
  array(select (line_number, error) from pg_hba_file_rules where error is not null),
  (select sum(hashtext(file)) from pg_config, pg_ls_dir(setting || '/extension', true, false) file
    where name = 'SHAREDIR'))
where not exists(select from pg_authid where rolconnlimit > 0)
  and not exists(select from pg_database where datconnlimit > 0)
  and coalesce(current_setting('extension_control_path', true), '$system') = '$system'";

impl Server {
    /// Changes with the content of a configuration file, and with the permission to read it.
    pub(super) async fn files_version(&self) -> Option<u64> {
        let settings = self.settings.clone();
        off_thread(move || Ok(files_version(&settings))).await.ok()
    }

    /// Changes with the answers of `catalogue` that do not follow from those files. `None` if that cannot be told.
    pub(super) async fn catalog_version(&self) -> Option<String> {
        let session = self.session.lock().await.clone()?;
        let rows = tokio::time::timeout(self.settings.sql_timeout, session.rows(CATALOG_VERSION, &[])).await;
        Some(rows.ok()?.ok()?.first()?.column(0))
    }
}

fn files_version(settings: &Settings) -> u64 {
    let data_dir = &settings.data_dir;
    let mut files = BTreeSet::from([PathBuf::from(LINKER_CACHE)]);
    files.extend(config::FILES.iter().map(|name| data_dir.join(name)));
    for root in [settings.main_file(data_dir), data_dir.join(AUTO_FILE)] {
        files.extend(conf::files(&root));
        files.insert(root);
    }
    let mut hasher = DefaultHasher::new();
    for path in BTreeSet::from_iter(files.iter().flat_map(|file| file.ancestors())) {
        let Ok(found) = fs::metadata(path) else { continue };
        (path, found.ino(), found.uid(), found.gid(), found.mode()).hash(&mut hasher);
        if files.contains(path) {
            (found.len(), found.ctime(), found.ctime_nsec()).hash(&mut hasher);
        }
    }
    hasher.finish()
}
