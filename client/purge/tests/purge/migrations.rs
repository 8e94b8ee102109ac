//! No migration makes a write fail, or leaves a page stale unnoticed.

use crate::lab::{Mock, NEVER, config, primary_after, start, until_status, view};
use crate::server::{eventually, major_version};
use regent_daemon::Daemon;
use regent_purge::setup_sql;
use tokio_postgres::Client;

const FOREIGN: &str = "CREATE FOREIGN DATA WRAPPER wrapper; CREATE SERVER far FOREIGN DATA WRAPPER wrapper;";
const STATE: &str = "
    SELECT coalesce(hazard, gap, CASE WHEN membership > 0 THEN 'published' WHEN relation IS NULL THEN 'missing' ELSE '' END)
    FROM regent_purge.survey(regent_purge.wanted()) WHERE table_name = 'p'";
const IS_ANNOUNCED: &str = r#"
    SELECT count(*) > 0 FROM pg_logical_slot_get_binary_changes('test', NULL, NULL,
        'proto_version', '1', 'publication_names', 'regent_purge', 'messages', 'true')
    WHERE position('"p"]' IN data) > 0"#;
const HEALTHY: &str = "\"healthy\":true";

fn setup(table: &str) -> String {
    setup_sql(&[table.into()], Some("secret"))
}

async fn run(client: &Client, sql: &str) {
    client.batch_execute(sql).await.expect(sql);
}

async fn state(client: &Client) -> String {
    client.query_one(STATE, &[]).await.unwrap().get(0)
}

#[tokio::test]
async fn each_migration_is_announced_and_leaves_the_table_writable() {
    let role = "CREATE ROLE app; GRANT ALL ON SCHEMA public TO app; GRANT ALL ON FOREIGN SERVER far TO app;";
    let (_server, client) = primary_after(&[FOREIGN, role, &setup("P")].concat()).await;
    run(&client, "SELECT pg_create_logical_replication_slot('test', 'pgoutput')").await;
    for line in include_str!("migrations.txt").lines() {
        if line.starts_with('#') || (line.contains("VIRTUAL") && major_version() < 18) {
            continue;
        }
        let (expected, sql) = line.split_once(": ").unwrap();
        let write = if expected == "missing" { "" } else { "UPDATE p SET v = 1 WHERE id < 3" };
        run(&client, &format!("BEGIN; SET LOCAL ROLE app; {sql}; {write}; COMMIT")).await;
        let state = state(&client).await;
        assert!(state.contains(&expected.replace("quiet", "published")), "{line}: {state}");
        let is_announced: bool = client.query_one(IS_ANNOUNCED, &[]).await.unwrap().get(0);
        assert_eq!(is_announced, expected != "quiet", "{line}");
    }
}

#[tokio::test]
async fn concurrent_migrations_leave_the_table_writable() {
    let tables = "CREATE TABLE p (id int NOT NULL) PARTITION BY LIST (id);
        CREATE TABLE p1 PARTITION OF p FOR VALUES IN (1); CREATE TABLE p2 PARTITION OF p (PRIMARY KEY (id)) DEFAULT";
    let (server, client) = primary_after(&[&setup("p"), tables].concat()).await;
    let other = server.connect().await;
    run(&other, "BEGIN; ALTER TABLE p2 REPLICA IDENTITY NOTHING").await;
    tokio::join!(run(&client, "ALTER TABLE p1 REPLICA IDENTITY FULL"), async {
        let waiting = "SELECT FROM pg_locks WHERE NOT granted";
        eventually("the trigger waits", async || other.execute(waiting, &[]).await.unwrap() > 0).await;
        run(&other, "COMMIT").await;
    });
    run(&client, "UPDATE p SET id = 1").await;

    run(&other, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT").await;
    run(&client, "ALTER TABLE p2 REPLICA IDENTITY DEFAULT").await;
    run(&other, "ALTER TABLE p1 REPLICA IDENTITY NOTHING; UPDATE p SET id = 1; COMMIT").await;

    run(&client, "CREATE UNIQUE INDEX code ON p1 (id); ALTER TABLE p1 REPLICA IDENTITY USING INDEX code")
        .await;
    let refusal = client.batch_execute("DROP INDEX CONCURRENTLY public.code").await.unwrap_err();
    assert!(refusal.as_db_error().unwrap().message().contains("replica identity of public.p1"));
    run(&client, "ALTER TABLE p1 REPLICA IDENTITY FULL").await;
    run(&client, "DROP INDEX CONCURRENTLY code").await;
    assert_eq!(state(&client).await, "published");
}

#[tokio::test]
async fn a_purger_starts_before_its_table_and_reports_what_it_cannot_see() {
    let (server, client) = primary_after(&[FOREIGN, &setup("p")].concat()).await;
    let cache = Mock::start("varnish").await;
    let purger = start(config(&server, NEVER, &[&cache]), &view(&server, 1).await);
    until_status(&purger, HEALTHY).await;
    until_status(&purger, r#""missing_tables":["p"]"#).await;

    let table = "CREATE TABLE p (id int) PARTITION BY LIST (id); CREATE FOREIGN TABLE p1 PARTITION OF p DEFAULT SERVER far";
    run(&client, table).await;
    until_status(&purger, "public.p1 writes no WAL").await;
    // The first slot, the announcement, the end of that slot and the next one make at most four.
    cache.until_purged("p:*", 5).await;
    let status = purger.site().status();
    assert!(status["role"] == "active" && status["healthy"] == false, "{status}");

    let swap =
        "ALTER EVENT TRIGGER regent_purge_end DISABLE; DROP TABLE p; CREATE TABLE p (id int PRIMARY KEY)";
    run(&client, swap).await;
    eventually("the purger has published it", async || state(&client).await == "published").await;
    until_status(&purger, "missing or disabled").await;
    assert!(purger.site().status()["healthy"] == false);
    run(&client, &setup("p")).await;
    until_status(&purger, HEALTHY).await;

    if major_version() >= 15 {
        run(
            &client,
            "ALTER TABLE p ADD v int; ALTER PUBLICATION regent_purge SET TABLE p (v); DELETE FROM p",
        )
        .await;
        eventually("it is published whole", async || state(&client).await == "published").await;
    }

    run(&client, "SELECT regent_purge.forget('p')").await;
    until_status(&purger, "no table is published").await;
}

#[tokio::test]
async fn a_setup_of_1_0_0_works_and_keeps_its_tables_when_it_is_repeated() {
    let released =
        "CREATE TABLE p (id int PRIMARY KEY); CREATE ROLE regent_purge LOGIN REPLICATION PASSWORD 'secret';
        CREATE PUBLICATION regent_purge FOR TABLE p WITH (publish_via_partition_root)";
    let (server, client) = primary_after(released).await;
    let cache = Mock::start("varnish").await;
    let purger = start(config(&server, NEVER, &[&cache]), &view(&server, 1).await);
    cache.expect("p p:*").await;
    run(&client, "INSERT INTO p VALUES (7)").await;
    cache.expect("p p:7").await;
    until_status(&purger, HEALTHY).await;
    until_status(&purger, "without event triggers").await;

    run(&client, &setup("later")).await;
    run(
        &client,
        "CREATE TABLE n (LIKE p INCLUDING ALL); ALTER TABLE p RENAME TO old; ALTER TABLE n RENAME TO p",
    )
    .await;
    cache.until_purged("old:*", 1).await;
    run(&client, "INSERT INTO p VALUES (8)").await;
    cache.until_purged("p:8", 1).await;
}
