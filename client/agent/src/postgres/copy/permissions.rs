//! Finds files whose permissions make `pg_rewind` and `pg_basebackup` fail. Both read every file of the upstream as
//! PostgreSQL's user, so one file that root has left there keeps all other instances from rejoining.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::unistd::Uid;

use super::error::PostgresError;
use super::extra_files::is_managed;
use super::settings::{Settings, Upstream};
use super::tool::Tool;
use super::unlogged::pause_after_search;
use super::{Server, files};

/// The directories with the files of tables.
const TABLES: [&str; 2] = ["base", "pg_tblspc"];
/// How many files with an unusual owner or mode are tested. They have to fit on a command line.
const MAX_SUSPECTS: usize = 1_000;
const MAX_NAMED: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(10);

/// Takes pairs of a test and a path, and prints the paths that fail. Only the kernel knows about groups and ACLs.
const TEST_ACCESS: &str = r#"while [ $# -gt 0 ]; do
  if [ -e "$2" ] && ! { [ -r "$2" ] && [ "$1" "$2" ] && { [ -f "$2" ] || [ -x "$2" ]; }; }; then printf '%s\n' "$2"; fi
  shift 2
done"#;

/// Opens the files that `pg_rewind` would copy whole, with the functions that it uses.
const OPEN_FILES: &str = "
with recursive files(path, isdir, size) as (
  select '.'::text, true, 0::int8
  union all
  select path || '/' || name, stat.isdir, stat.size
  from files, pg_ls_dir(case when files.isdir then path end, true, false) name, pg_stat_file(path || '/' || name, true) stat
  where path || '/' || name not in ('./base', './pg_tblspc', './pg_stat_tmp', './pg_replslot'))
select count(pg_read_binary_file(path, 0, 0, true)) from files where not isdir and size > 0";

/// Succeeds if the role may call these functions at all.
const OPEN_ONE_FILE: &str = "select pg_ls_dir('pg_tblspc', true, false), pg_stat_file('.', true), pg_read_binary_file('PG_VERSION', 0, 0, true)";

/// A file with an unusual owner or mode, and whether a rewind writes to it.
type Suspect = (PathBuf, bool);

/// What one check leaves to the next. Tables can have millions of files, so these are not visited each time.
#[derive(Debug, Default)]
pub struct PermissionCheck {
    among_tables: Vec<Suspect>,
    next_search: Option<Instant>,
}

impl Server {
    /// A warning about the files that would prevent a rewind or a copy.
    pub async fn inaccessible_files(&self, check: &mut PermissionCheck) -> Option<String> {
        let start = Instant::now();
        if check.next_search.is_none_or(|next| next <= start) {
            let settings = self.settings.clone();
            check.among_tables = files::off_thread(move || Ok(suspects(&settings, &TABLES))).await.ok()?;
            check.next_search = Some(Instant::now() + pause_after_search(start));
        }
        let settings = self.settings.clone();
        let mut suspects = files::off_thread(move || Ok(suspects(&settings, &[""]))).await.ok()?;
        suspects.extend_from_slice(&check.among_tables);
        if suspects.is_empty() {
            return None;
        }
        let mut shell = Tool::new(Path::new("sh"), self.settings.run_as).args(["-c", TEST_ACCESS, "sh"]);
        for (path, must_be_writable) in suspects {
            shell = shell.arg(if must_be_writable { "-w" } else { "-r" }).arg(path);
        }
        let output = shell.timeout(TIMEOUT).run().await.ok()?.stdout;
        let mut paths: Vec<&str> = output.lines().collect();
        paths.sort_unstable();
        let others = if paths.len() > MAX_NAMED { " and others" } else { "" };
        paths.truncate(MAX_NAMED);
        (!paths.is_empty()).then(|| {
            format!(
                "PostgreSQL's user lacks permissions on {}{others}, so pg_rewind or pg_basebackup would fail, and an \
                 old primary could not rejoin after a failover. Correct the owner and mode, or move stray files out \
                 of the data directory",
                paths.join(", ")
            )
        })
    }

    /// A rewind that fails halfway costs a full copy, so it waits until the upstream can read its files.
    pub(crate) async fn expect_readable(&self, upstream: &Upstream) -> Result<(), PostgresError> {
        match self.query_upstream(upstream, OPEN_FILES).await {
            Err(PostgresError::Tool { output, .. })
                if self.query_upstream(upstream, OPEN_ONE_FILE).await.is_ok() =>
            {
                let what = format!(
                    "the rewind or copy waits until that server can read all files in its data directory: {output}"
                );
                Err(PostgresError::Upstream { upstream: upstream.clone(), what })
            }
            _ => Ok(()),
        }
    }
}

/// Whether PostgreSQL's user has full access as the owner.
pub(super) fn is_owned_by(metadata: &Metadata, settings: &Settings) -> bool {
    let user = settings.run_as.map_or_else(|| Uid::effective().as_raw(), |run_as| run_as.uid);
    let needed = if metadata.is_dir() { 0o700 } else { 0o600 };
    metadata.uid() == user && metadata.mode() & needed == needed
}

/// Searches below these paths in the data directory. It enters [`TABLES`] only if they are among them.
fn suspects(settings: &Settings, roots: &[&str]) -> Vec<Suspect> {
    let data_dir = &settings.data_dir;
    let mut suspects = Vec::new();
    let mut directories = Vec::from_iter(roots.iter().map(|root| data_dir.join(root)));
    while let Some(dir) = directories.pop() {
        for path in files::entries(dir.clone()) {
            let Ok(metadata) = fs::metadata(&path) else { continue };
            let is_entered = metadata.is_dir()
                && (!path.is_symlink()
                    || path == data_dir.join("pg_wal")
                    || dir == data_dir.join("pg_tblspc"));
            if is_entered && TABLES.iter().all(|name| path != data_dir.join(name)) {
                directories.push(path.clone());
            }
            if (metadata.is_file() || metadata.is_dir())
                && !is_owned_by(&metadata, settings)
                && suspects.len() < MAX_SUSPECTS
            {
                let top = path.strip_prefix(data_dir).ok().and_then(|name| name.iter().next());
                let must_be_writable = is_entered || top.is_some_and(is_managed);
                suspects.push((path, must_be_writable));
            }
        }
    }
    suspects
}
