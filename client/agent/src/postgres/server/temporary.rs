//! Keeps the removal of temporary files out of the time for which commits wait.
//!
//! PostgreSQL removes the files of running queries when it stops, and those of temporary tables when it starts. A file
//! system may need milliseconds to free each of them. It frees nothing while another process has the file open.

use std::fs::{File, OpenOptions};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::resource::{Resource, getrlimit};
use tokio::sync::oneshot;

use super::Server;
use super::files::{directories_of_tablespaces, entries};

/// How long a planned change waits for the search. After that, the search continues beside it.
const SEARCH_LIMIT: Duration = Duration::from_millis(300);
/// The directory in a tablespace for the files of running queries.
const OF_QUERIES: &str = "pgsql_tmp";

impl Server {
    /// Keeps the present temporary files open for `duration`. If that fails, a stop and a start only take longer.
    pub async fn hold_temporary_files(&self, duration: Duration) {
        let data_dir = self.data_dir().to_owned();
        let are_open = hold_open(move || temporary_files(&data_dir), duration);
        let _ = tokio::time::timeout(SEARCH_LIMIT, are_open).await;
    }
}

/// Keeps the files that `find` returns open for `duration`. The channel closes when they are open.
pub(super) fn hold_open(
    find: impl FnOnce() -> Vec<PathBuf> + Send + 'static,
    duration: Duration,
) -> oneshot::Receiver<()> {
    let (opened, are_open) = oneshot::channel::<()>();
    // Not `off_thread`: neither the next task nor the end of the agent may wait for this.
    let _ = thread::Builder::new().spawn(move || {
        let descriptors = getrlimit(Resource::RLIMIT_NOFILE).map_or(0, |(soft, _)| soft);
        let files = open(find(), descriptors / 2);
        drop(opened);
        if !files.is_empty() {
            thread::sleep(duration);
            close_slowly(files);
        }
    });
    are_open
}

fn temporary_files(data_dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for directory in directories_of_tablespaces(data_dir) {
        if directory.ends_with(OF_QUERIES) {
            // A parallel query has a directory of its own there.
            files.extend(entries(directory).flat_map(|path| entries(path.clone()).chain([path])));
        } else {
            files.extend(entries(directory).filter(|path| is_of_temporary_table(path)));
        }
    }
    files.retain(|path| path.symlink_metadata().is_ok_and(|file| file.is_file() && file.len() > 0));
    files
}

/// Such a name has the number of the session after a `t`, as in `t3_16385`.
fn is_of_temporary_table(path: &Path) -> bool {
    matches!(path.file_name().unwrap_or_default().as_encoded_bytes(), [b't', b'0'..=b'9', ..])
}

/// Opens files until the process has `most` descriptors. The kernel always gives out the lowest free number.
fn open(paths: Vec<PathBuf>, most: u64) -> Vec<File> {
    let mut options = OpenOptions::new();
    options.read(true).custom_flags(libc::O_PATH | libc::O_NOFOLLOW);
    let files = paths.into_iter().filter_map(|path| options.open(path).ok());
    files.take_while(|file| u64::from(file.as_raw_fd().unsigned_abs()) < most).collect()
}

/// Leaves the disk to commits for half of the time.
fn close_slowly(files: Vec<File>) {
    for file in files {
        let began = Instant::now();
        drop(file);
        thread::sleep(began.elapsed());
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn temporary_files_with_content_are_found_in_every_tablespace() {
        for (name, content, is_found) in [
            ("base/5/t3_16385", "x", true),
            ("base/5/t12_16385_fsm", "x", true),
            ("pg_tblspc/16390/PG_15_202209061/5/t3_16391.1", "x", true),
            ("base/pgsql_tmp/pgsql_tmp77.0", "x", true),
            ("pg_tblspc/16390/PG_15_202209061/pgsql_tmp/pgsql_tmp77.0.fileset/0.0", "x", true),
            ("base/5/t3_16385", "", false),
            ("base/5/16385", "x", false),
            ("base/5/text", "x", false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, content).unwrap();
            assert_eq!(temporary_files(dir.path()), Vec::from_iter(is_found.then_some(path)), "{name}");
        }
    }

    #[test]
    fn files_are_opened_only_while_there_are_descriptors_to_spare() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let paths = vec![file.path().with_extension("removed"), file.path().to_owned()];
        for (most, expected) in [(3, 0), (u64::MAX, 1)] {
            assert_eq!(open(paths.clone(), most).len(), expected, "at most {most}");
        }
    }
}
