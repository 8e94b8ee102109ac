//! What a migration's word in the lease file lets through.

use super::*;
use regent_core::ids::Revision;
use regent_core::migration::Writers;

/// `COMMIT_LOCK` of `migration.c`.
const LOCK: &str = "x'52474e54'::int, x'4d494752'::int";

#[tokio::test]
async fn a_schema_changes_only_for_the_migration_and_rows_only_on_the_open_side() {
    let (server, client) = Server::with_client("").await;
    let migrator = server.connect_with("-c regent.migration=on").await;
    let lease = server.lease();
    lease.open_until(1, until(LONG));
    lease.set_writers(Writers::RowsOnly, Revision(1));
    sql(&client, INSERT).await.unwrap();
    sql(&client, "CREATE TEMP TABLE own (a int); CREATE INDEX ON own (a); DROP TABLE own").await.unwrap();
    for change in [
        "ALTER TABLE t ADD b int",
        "CREATE ROLE late",
        "SELECT 1 INTO late",
        "EXPLAIN ANALYZE CREATE TABLE late AS SELECT 1",
        "DO $$ BEGIN DROP TABLE t; END $$",
    ] {
        let error = sql(&client, change).await.expect_err(change);
        assert_eq!(error.code(), Some(&SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE), "{change}");
    }

    lease.set_writers(Writers::None, Revision(2));
    for write in [INSERT, "BEGIN READ WRITE; TRUNCATE t; COMMIT", "SELECT lo_create(0)"] {
        let error = sql(&server.connect().await, write).await.expect_err(write);
        assert_eq!(error.code(), Some(&SqlState::READ_ONLY_SQL_TRANSACTION), "{write}");
    }
    sql(&migrator, "CREATE TABLE copied (); INSERT INTO t VALUES (2)").await.unwrap();
    assert_eq!(rows(&client).await, 2);
}

#[tokio::test]
async fn no_commit_comes_after_the_lock_at_a_closed_gate() {
    let (server, driver) = Server::with_client("").await;
    let lease = server.lease();
    lease.open_until(1, until(LONG));
    lease.set_writers(Writers::RowsOnly, Revision(1));
    sql(&driver, &format!("SELECT pg_advisory_lock({LOCK})")).await.unwrap();
    let commit = spawn(server.connect_with("-c lock_timeout=1").await, INSERT);
    until_number("the commit waits", &driver, "SELECT count(*) FROM pg_locks WHERE NOT granted", 1).await;

    lease.set_writers(Writers::None, Revision(2));
    sql(&driver, &format!("SELECT pg_advisory_unlock({LOCK})")).await.unwrap();
    assert_eq!(commit.await.unwrap().unwrap_err().code(), Some(&SqlState::READ_ONLY_SQL_TRANSACTION));
    assert_eq!(rows(&driver).await, 0);
}
