//! The fence needs no other part, and the union's hooks do nothing without a union.

use super::*;

#[tokio::test]
async fn the_fence_alone_refuses_and_acknowledges() {
    let server = Server::start_with(Build::FenceAlone, "").await;
    let client = server.connect().await;
    let others = "SELECT count(current_setting(name, true)) FROM unnest('{regent.position,regent.union_format}'::text[]) name";
    assert_eq!(number(&client, others).await, 0);
    assert_refused(sql(&client, INSERT).await, "a write");
    assert_refused(
        sql(&client, "BEGIN; INSERT INTO t VALUES (1); PREPARE TRANSACTION 'p'").await,
        "a prepare",
    );
    assert_refused(sql(&server.connect_with("-c regent.gate_reads=on").await, "TABLE t").await, "a read");
    server.lease().open_until(1, until(LONG));
    sql(&client, INSERT).await.unwrap();
    assert_eq!(rows(&client).await, 1);
}

#[tokio::test]
async fn a_failed_commit_prepared_leaves_the_level_of_its_transaction() {
    let (server, client) = Server::with_client("").await;
    server.lease().grant(1, until(LONG), &[], Words::default(), Some(LONG), Default::default());
    assert!(sql(&client, "BEGIN; SAVEPOINT s; COMMIT PREPARED 'p'").await.is_err());
    sql(&client, "ROLLBACK TO s").await.unwrap();
    assert_eq!(
        number(&client, "SELECT (current_setting('synchronous_commit') = 'on')::int::bigint").await,
        1
    );
    sql(&client, "COMMIT").await.unwrap();
}

#[tokio::test]
async fn the_hooks_of_a_union_begin_to_work_with_its_schema() {
    if is_older_than(15) {
        return;
    }
    let (server, watcher) = Server::with_client("").await;
    server.lease().open_until(1, until(LONG));
    let client = server.connect().await;
    // The hooks for plans and schema changes look for the union's event triggers by name.
    sql(&client, "BEGIN; CREATE TABLE n (id serial); INSERT INTO n DEFAULT VALUES; TRUNCATE n")
        .await
        .unwrap();
    let scans = "SELECT pg_stat_get_xact_numscans('pg_event_trigger_evtname_index'::regclass)";
    if shown(&server, "debug_discard_caches").await == "0" {
        assert_eq!(number(&client, scans).await, 1, "PostgreSQL reads the whole index once");
    }
    sql(&client, "COMMIT").await.unwrap();

    let replay = "SET regent.replay TO 'postgres', 'INSERT INTO t VALUES (1)'";
    assert!(sql(&client, replay).await.is_err());
    sql(&client, "BEGIN; TABLE t").await.unwrap();
    sql(&watcher, "CREATE SCHEMA regent").await.unwrap();
    sql(&client, &format!("{replay}; COMMIT")).await.unwrap();
    assert_eq!(rows(&client).await, 1);

    // Also within the transaction that makes the schema.
    sql(&watcher, "DROP SCHEMA regent").await.unwrap();
    let creator = server.connect().await;
    sql(&creator, &format!("BEGIN; TABLE t; CREATE SCHEMA regent; {replay}; COMMIT")).await.unwrap();
    assert_eq!(rows(&client).await, 2);
}

#[tokio::test]
async fn a_schema_change_that_a_new_union_has_overtaken_is_refused() {
    if is_older_than(15) {
        return;
    }
    let (server, client) = Server::with_client("").await;
    server.lease().open_until(1, until(LONG));
    sql(&client, "BEGIN; ALTER TABLE t ADD w int").await.unwrap();
    let union = "CREATE SCHEMA regent;
        CREATE FUNCTION regent.guard() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
        CREATE EVENT TRIGGER regent_schema ON ddl_command_end EXECUTE FUNCTION regent.guard()";
    sql(&server.connect().await, union).await.unwrap();
    let error = sql(&client, "COMMIT").await.unwrap_err();
    assert_eq!(error.code(), Some(&SqlState::T_R_SERIALIZATION_FAILURE), "{error:?}");
}
