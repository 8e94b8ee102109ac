//! The calls of an ordinary second, which `sql/routine.sql` explains. They need the present revision.

use crate::{Database, Error};
use regent_core::union::report::Report;
use serde::Deserialize;

/// Work that follows a beat, in a transaction of its own.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Chore {
    ReturnParents,
    Prune,
    PassFloors,
    Audit,
    Retry,
}

#[derive(Deserialize)]
struct Changes {
    /// Otherwise the report has only the tables that may have changed, and no hazards.
    is_complete: bool,
    report: Report,
}

impl Database {
    /// Changes when the links or the membership need a check. `None` while they need one every second.
    pub async fn setup_digest(&self) -> Result<Option<String>, Error> {
        Ok(self.query_prepared("select regent.setup_digest()", &[]).await?.try_get(0)?)
    }

    /// Writes a beat, and returns the chores that are due. `None`, without a beat, if the digest has changed.
    pub async fn routine_beat(&self, digest: &str) -> Result<Option<Vec<Chore>>, Error> {
        let row = self.query_prepared("select to_json(regent.routine_beat($1))::text", &[&digest]).await?;
        Ok(row.try_get::<_, Option<&str>>(0)?.map(serde_json::from_str).transpose()?)
    }

    /// Like [`Database::report`], but cheaper if it is given the last result of this call on this connection.
    pub async fn next_report(&self, last: Option<Report>) -> Result<Report, Error> {
        let row = self.query_prepared("select regent.report_changes($1)::text", &[&last.is_none()]).await?;
        let Changes { is_complete, report } = serde_json::from_str(row.try_get(0)?)?;
        let Some(Report { mut tables, hazards, .. }) = last.filter(|_| !is_complete) else {
            return Ok(report);
        };
        for table in report.tables {
            if let Ok(place) = tables.binary_search_by_key(&table.number, |known| known.number) {
                tables[place] = table;
            }
        }
        Ok(Report { tables, hazards, ..report })
    }
}
