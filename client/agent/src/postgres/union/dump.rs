//! Dumps this region for one that joins. `client/union/sql/members/dump.sql` says why, and hands the result over.

use anyhow::Result;
use regent_union::{Database, Error};
use tokio::io::AsyncBufReadExt;

use crate::postgres::Server;
use crate::postgres::columns::Columns;
use crate::postgres::tool::Piped;

/// Part 1 is restored before the rows of large tables, and part 2 after them. Rows are loaded as their table's owner, who
/// needs its privileges by then. One run of `pg_dump` would put those last.
///
/// The statement before a section turns checks off or on: a stored row may no longer pass one that reads the clock.
const SECTIONS: [(i32, Option<&str>, &str); 3] = [
    (1, None, "pre-data"),
    (1, Some("do 'begin perform regent.begin_loading(); end';"), "data"),
    (2, Some("do 'begin perform regent.end_loading(); end';"), "post-data"),
];
const TEXT_BYTES: usize = 1 << 20;

pub(crate) struct DumpRequest {
    snapshot: String,
    options: Vec<String>,
}

impl DumpRequest {
    pub async fn next(database: &Database) -> Result<Option<DumpRequest>, Error> {
        let query = "select snapshot, options from regent.dump where not has_ended order by region limit 1";
        let row = database.client().query_opt(query, &[]).await?;
        Ok(row.map(|row| DumpRequest { snapshot: row.column(0), options: row.column(1) }))
    }

    /// The new region reports a failure of the dump. After an error here, the request is still open.
    pub async fn answer(&self, server: &Server, name: &str) -> Result<(), Error> {
        let database = server.union_database(name).await?;
        let client = database.client();
        client.execute("delete from regent.dump_text where snapshot = $1", &[&self.snapshot]).await?;
        let failure = self.dump(server, name, &database).await.err().map(|error| format!("{error:#}"));
        let update = "update regent.dump set has_ended = true, error = $2 where snapshot = $1";
        client.execute(update, &[&self.snapshot, &failure]).await?;
        Ok(())
    }

    async fn dump(&self, server: &Server, name: &str, database: &Database) -> Result<()> {
        let insert =
            "insert into regent.dump_text values ($1, $2, $3, convert_from($4, getdatabaseencoding()))";
        let mut places = 0..i32::MAX;
        let can_skip_checks = database.revision().await? >= 6;
        for (part, opening, section) in SECTIONS {
            if can_skip_checks && let Some(statement) = opening {
                let place = places.next();
                let text = statement.as_bytes();
                database.client().execute(insert, &[&self.snapshot, &part, &place, &text]).await?;
            }
            // A dump of large objects has a COMMIT.
            let tool = server.local_tool("pg_dump", name).args(["--no-tablespaces", "--no-blobs"]);
            let mut dump = tool.args(["--section", section]).args(&self.options).piped()?;
            for place in places.by_ref() {
                let Some(text) = next_lines(&mut dump).await? else { break };
                database.client().execute(insert, &[&self.snapshot, &part, &place, &text]).await?;
            }
            dump.finish().await?;
        }
        Ok(())
    }
}

/// Whole lines without the last newline, which the reader's psql adds again.
async fn next_lines(dump: &mut Piped) -> std::io::Result<Option<Vec<u8>>> {
    let mut text = Vec::new();
    while text.len() < TEXT_BYTES && dump.stdout.read_until(b'\n', &mut text).await? > 0 {}
    Ok(text.pop().map(|_| text))
}
