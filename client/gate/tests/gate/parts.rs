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
async fn the_hooks_of_a_union_begin_to_work_with_its_schema() {
    if major_version() < 15 {
        return skip("a union needs PostgreSQL 15");
    }
    let (server, watcher) = Server::with_client("").await;
    server.lease().open_until(1, until(LONG));
    let client = server.connect().await;
    // The hooks for plans and schema changes look for the union's event triggers by name.
    sql(&client, "BEGIN; CREATE TABLE n (id serial); INSERT INTO n DEFAULT VALUES; TRUNCATE n")
        .await
        .unwrap();
    let scans = "SELECT pg_stat_get_xact_numscans('pg_event_trigger_evtname_index'::regclass)";
    assert_eq!(number(&client, scans).await, 1, "PostgreSQL reads the whole index once");
    sql(&client, "COMMIT").await.unwrap();

    let replay = "SET regent.replay TO 'postgres', 'INSERT INTO t VALUES (1)'";
    assert!(sql(&client, replay).await.is_err());
    sql(&watcher, "CREATE SCHEMA regent").await.unwrap();
    sql(&client, replay).await.unwrap();
    assert_eq!(rows(&client).await, 1);

    // Also within the transaction that makes the schema.
    sql(&watcher, "DROP SCHEMA regent").await.unwrap();
    let creator = server.connect().await;
    sql(&creator, &format!("BEGIN; TABLE t; CREATE SCHEMA regent; {replay}; COMMIT")).await.unwrap();
    assert_eq!(rows(&client).await, 2);
}
