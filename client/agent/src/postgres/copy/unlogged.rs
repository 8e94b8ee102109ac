//! Counts the UNLOGGED tables of a primary. PostgreSQL empties them when it starts as a standby, and a
//! standby never has their rows.

use std::path::Path;

use tokio_postgres::Row;

use super::error::PostgresError;
use super::files::{directories_of_tablespaces, entries};
use super::settings::Settings;
use super::{login, session};

/// The end of a file's name that only unlogged tables, indexes and sequences have: their empty copy.
const EMPTY_COPY: &str = "_init";

const DATABASES: &str =
    "select datname::text from pg_database where datallowconn and datconnlimit <> -2 order by datname";
const TABLES: &str = "select count(*) from pg_class where relpersistence = 'u' and relkind = 'r'";

/// `running` has what is needed to connect, if the server runs. `None` if there are such tables, and their
/// number is not known.
pub(crate) async fn count(data_dir: &Path, running: Option<&Settings>) -> Option<i64> {
    if !exist(data_dir) {
        return Some(0);
    }
    count_by_sql(running?).await.ok()
}

fn exist(data_dir: &Path) -> bool {
    directories_of_tablespaces(data_dir)
        .flat_map(entries)
        .any(|file| file.as_os_str().as_encoded_bytes().ends_with(EMPTY_COPY.as_bytes()))
}

async fn count_by_sql(settings: &Settings) -> Result<i64, PostgresError> {
    let mut tables = 0;
    for database in ask(settings, &settings.database, DATABASES).await? {
        let counted = ask(settings, database.get(0), TABLES).await?;
        tables += counted.iter().map(|row| row.get::<_, i64>(0)).sum::<i64>();
    }
    Ok(tables)
}

async fn ask(settings: &Settings, database: &str, question: &str) -> Result<Vec<Row>, PostgresError> {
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
            assert!(!exist(dir.path()), "{file}");
            fs::write(&path, "").unwrap();
            assert!(exist(dir.path()), "{file}");
        }
    }
}
