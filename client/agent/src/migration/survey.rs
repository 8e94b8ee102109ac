//! Reads what a side has. It changes nothing.

use super::site::Site;
use anyhow::Result;
use regent_migration::facts::Server;

pub(super) const TABLES: &str = include_str!("sql/tables.sql");

pub(super) async fn survey(site: &Site) -> Result<Server> {
    let mut server: Server = site.first_sql().json(include_str!("sql/server.sql")).await?;
    let query =
        format!("with tables as ({TABLES}) select * from ({}) as one", include_str!("sql/database.sql"));
    let is_readable = server.version >= 12;
    for database in server.databases.iter_mut().filter(|database| database.can_connect && is_readable) {
        match site.sql(&database.name).json(&query).await {
            Ok(contents) => database.contents = Some(contents),
            // A provider keeps its customers out of its own databases by pg_hba.conf.
            Err(_) if !database.is_owned => {}
            Err(error) => return Err(error.context(format!("database {} cannot be read", database.name))),
        }
    }
    Ok(server)
}
