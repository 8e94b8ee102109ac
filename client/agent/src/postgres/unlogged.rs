//! Finds the UNLOGGED tables of a server. PostgreSQL empties them when it starts as a standby, and a
//! standby never has their rows.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use tokio_postgres::Row;

use super::columns::Columns;
use super::error::PostgresError;
use super::files::{directories_of_tablespaces, entries, off_thread};
use super::settings::Settings;
use super::{login, session};

/// The end of a file's name that only unlogged tables, indexes and sequences have: their empty copy.
const EMPTY_COPY: &str = "_init";

pub(super) const DATABASES: &str =
    "select datname::text from pg_database where datallowconn and datconnlimit <> -2 order by datname";
/// Those of a union hold nothing that is missed.
const TABLES: &str = "select count(*) from pg_class
    where relpersistence = 'u' and relkind = 'r' and relnamespace is distinct from to_regnamespace('regent')";

/// A server may have millions of files. The pause after a search is this many times as long as the search.
const PAUSE_FACTOR: u32 = 100;
/// A disk that has hung once must not end the searches for hours.
const LONGEST_PAUSE: Duration = Duration::from_secs(300);

/// How long to leave the disk alone after a visit of all files that began at `start`.
pub(crate) fn pause_after_search(start: Instant) -> Duration {
    (start.elapsed() * PAUSE_FACTOR).min(LONGEST_PAUSE)
}

/// A repeated search in the files. A session in each database would be in the way of `DROP DATABASE`.
#[derive(Debug, Default)]
pub(super) struct Search {
    found: BTreeSet<u32>,
    next: Option<Instant>,
}

impl Search {
    /// The OIDs of the databases with unlogged tables or sequences. Searches again if that is due.
    pub(super) async fn databases(&mut self, data_dir: &Path) -> &BTreeSet<u32> {
        let start = Instant::now();
        if self.next.is_none_or(|next| next <= start) {
            let data_dir = data_dir.to_owned();
            self.found = off_thread(move || Ok(databases_in(&data_dir))).await.unwrap_or_default();
            self.next = Some(Instant::now() + pause_after_search(start));
        }
        &self.found
    }
}

/// `running` has what is needed to connect, if the server runs. `None` if there are such tables, and their
/// number is not known.
pub(crate) async fn count(data_dir: &Path, running: Option<&Settings>) -> Option<i64> {
    if databases_in(data_dir).is_empty() {
        return Some(0);
    }
    count_by_sql(running?).await.ok()
}

fn databases_in(data_dir: &Path) -> BTreeSet<u32> {
    directories_of_tablespaces(data_dir)
        .filter(|directory| has_empty_copy(directory))
        .filter_map(|directory| directory.file_name()?.to_str()?.parse().ok())
        .collect()
}

fn has_empty_copy(directory: &Path) -> bool {
    entries(directory.to_owned()).any(|file| is_empty_copy(&file))
}

fn is_empty_copy(file: &Path) -> bool {
    file.as_os_str().as_encoded_bytes().ends_with(EMPTY_COPY.as_bytes())
}

/// Includes indexes and TOAST tables. A promotion copies and flushes a file for each.
pub(crate) fn count_unlogged_relations(data_dir: &Path) -> u32 {
    let files = directories_of_tablespaces(data_dir).flat_map(entries);
    files.filter(|file| is_empty_copy(file)).count().try_into().unwrap_or(u32::MAX)
}

async fn count_by_sql(settings: &Settings) -> Result<i64, PostgresError> {
    let mut tables = 0;
    for database in ask(settings, &settings.database, DATABASES).await? {
        let counted = ask(settings, &database.column::<String>(0), TABLES).await?;
        tables += counted.iter().map(|row| row.column::<i64>(0)).sum::<i64>();
    }
    Ok(tables)
}

pub(super) async fn ask(
    settings: &Settings,
    database: &str,
    question: &str,
) -> Result<Vec<Row>, PostgresError> {
    let settings = Settings { database: database.to_owned(), ..settings.clone() };
    let (client, driver) = login::connect(&settings).await?;
    let rows = client.query(question, &[]).await;
    driver.abort();
    rows.map_err(|error| session::failed(&settings, &error))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn they_are_found_in_every_tablespace() {
        for file in ["base/5/16385_init", "pg_tblspc/16390/PG_15_202209061/5/16391_init"] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path.with_file_name("16385"), "").unwrap();
            assert!(databases_in(dir.path()).is_empty(), "{file}");
            fs::write(&path, "").unwrap();
            assert_eq!(databases_in(dir.path()), [5].into(), "{file}");
            assert_eq!(count_unlogged_relations(dir.path()), 1, "{file}");
        }
    }

    #[tokio::test]
    async fn a_result_is_kept_until_the_next_search_is_due() {
        let empty = tempfile::tempdir().unwrap();
        for (pause, is_kept) in [(LONGEST_PAUSE, true), (Duration::ZERO, false)] {
            let next = Some(Instant::now() + pause);
            let mut search = Search { found: [5].into(), next };
            assert_eq!(search.databases(empty.path()).await.contains(&5), is_kept);
            assert_eq!(search.next > next, !is_kept, "each search sets the time of the next");
        }
    }
}
