//! Whatever servers a session uses, it behaves like one connection to the primary.

use crate::lab::*;
use crate::raw::*;
use crate::reads::until_at;
use crate::server::{LONG, eventually, until};
use regent_proxy_core::frame::{message, query};

#[tokio::test]
async fn a_prepared_statement_keeps_its_types_or_fails_before_it_runs() {
    let mut lab = Lab::start(&[""]).await;
    let client = lab.log_in(STRONG, "").await.unwrap();
    let insert = client.prepare("INSERT INTO t VALUES ($1)").await.unwrap();
    let returning = client.prepare("INSERT INTO t VALUES ($1) RETURNING v").await.unwrap();
    let mut paused = lab.raw(STRONG).await;
    paused.send(&[parse("s", "SELECT 1"), message(b'H', &[])].concat()).await;
    assert_eq!(paused.receive().await.unwrap().0, b'1');
    let mut reader = lab.raw(CAUSAL).await;
    let read = synced(&[parse("r", &format!("{WHERE}, max(v) FROM t")), execute("r")]);
    until_at(&mut reader, "b").await;
    reader.ask(&read).await;
    lab.admin(0, "ALTER TABLE t ALTER v TYPE float4").await;
    lab.catch_up().await;
    assert_eq!(reader.ask(&synced(&[execute("r")])).await, "0A000 ZI");
    eventually("that error has not marked the text as a write", async || {
        reader.sql("DEALLOCATE r").await;
        reader.ask(&read).await.starts_with("1 2 =b")
    })
    .await;
    lab.kill(0);
    lab.promote().await;

    client.execute(&insert, &[&100]).await.unwrap();
    let error = client.execute(&returning, &[&200]).await.unwrap_err();
    assert_eq!(error.as_db_error().unwrap().routine(), Some("RevalidateCachedQuery"));
    assert_eq!(lab.rows(1).await, "100");
    assert_eq!(paused.ask(&synced(&[execute("s")])).await, "2 =1 SELECT ZI");
}

#[tokio::test]
async fn neither_a_handler_nor_a_careless_client_hides_a_lapse_of_the_lease() {
    let lab = Lab::start(&[]).await;
    let mut session = lab.raw(STRONG).await;
    for (before, after) in [("SELECT 1", "SELECT 1"), ("SAVEPOINT s", "ROLLBACK TO s")] {
        session.sql(&format!("BEGIN; INSERT INTO t VALUES (1); {before}")).await;
        lab.servers[0].lease().close();
        let catching =
            "DO 'BEGIN INSERT INTO t VALUES (2); EXCEPTION WHEN query_canceled OR OTHERS THEN END'";
        assert_eq!(session.sql(catching).await, "40001 ZE");
        lab.servers[0].lease().open_until(1, until(LONG));
        session.sql(after).await;
        assert_eq!(session.sql("COMMIT").await, "40001 ZI");
    }
    assert_eq!(session.sql("INSERT INTO t VALUES (3)").await, "INSERT ZI");
    assert_eq!(lab.rows(0).await, "3");
}

#[tokio::test]
async fn what_a_standby_lacks_or_refuses_comes_from_the_primary() {
    let lab = Lab::start(&[""]).await;
    let mut session = lab.raw(CAUSAL).await;
    let setup = "CREATE SEQUENCE s; SELECT nextval('s'); CREATE UNLOGGED TABLE u AS SELECT 5;
        CREATE FUNCTION insist(sql text, OUT result text) LANGUAGE plpgsql AS
            'BEGIN LOOP BEGIN EXECUTE sql INTO result; RETURN; EXCEPTION WHEN OTHERS THEN END; END LOOP; END'";
    session.sql(setup).await;
    let process = (u64::from_be_bytes(session.key) >> 32).to_string();
    for (sql, expected) in [
        ("INSERT INTO t VALUES (1) RETURNING v", "1"),
        ("SELECT lo_create(0) > 0", "true"),
        ("SELECT pg_logical_emit_message(false, 'a', 'b') IS NULL", "false"),
        ("TABLE u", "5"),
        ("SELECT last_value FROM s", "1"),
        ("SELECT lastval()", "1"),
        ("SELECT pg_backend_pid()", &process),
    ] {
        until_at(&mut session, "b").await;
        assert_eq!(
            session.sql(&format!("SELECT insist($${sql}$$)")).await,
            format!("={expected} SELECT ZI"),
            "{sql}"
        );
    }
    assert_eq!(lab.raw(EVENTUAL).await.sql("SELECT insist('DELETE FROM t')").await, "25006 ZI");
    let mut strict =
        Raw::connect_with(lab.port(CAUSAL), "-c default_transaction_isolation=serializable").await;
    strict.sql("BEGIN READ ONLY").await;
    assert_eq!(strict.sql(&format!("{WHERE}; COMMIT")).await, "=a SELECT COMMIT ZI");
    strict.sql("SET default_transaction_isolation = 'read committed'").await;
    until_at(&mut strict, "b").await;
    until_at(&mut session, "b").await;
    lab.admin(0, &format!("SELECT pg_terminate_backend({process})")).await;
    assert_eq!(session.answer().await, "57P01 closed");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_causal_session_keeps_its_defaults_and_one_place_on_each_server() {
    const STATE: &str = "SELECT concat_ws(' ', current_user, current_setting('search_path'), \
                         current_setting('work_mem'), current_setting('app.tenant'), current_setting('log_statement'))";
    let mut lab = Lab::start(&[""]).await;
    let old = "ALTER ROLE raw SET search_path = v1, public; ALTER DATABASE postgres SET app.tenant = 7";
    lab.admin(0, old).await;
    let mut session = lab.raw(CAUSAL).await;
    let provisioned = lab.log_in(CAUSAL, "").await.unwrap();
    let new = "ALTER ROLE raw SET search_path = v2; ALTER ROLE raw SET work_mem = 99; ALTER ROLE raw SET role = tenant;
               ALTER ROLE raw SET log_statement = ddl; ALTER DATABASE postgres RESET ALL; ALTER ROLE app PASSWORD 'pw'";
    lab.admin(0, new).await;
    lab.catch_up().await;
    for sql in ["TABLE t", "INSERT INTO t VALUES (1)"] {
        provisioned.batch_execute(sql).await.unwrap();
    }
    until_at(&mut session, "b").await;
    lab.kill(0);
    lab.promote().await;
    assert_eq!(session.sql("INSERT INTO t VALUES (2)").await, "INSERT ZI");
    session.sql("DISCARD ALL").await;
    assert_eq!(session.sql(STATE).await, "=raw v1, public 4MB 7 ddl SELECT ZI");
    lab.until(1, "count(*) = 1 FROM pg_stat_activity WHERE usename = 'raw'").await;
}

#[tokio::test]
async fn whatever_a_client_has_learned_is_in_the_next_causal_read() {
    let lab = Lab::start(&[""]).await;
    let mut reader = lab.raw(CAUSAL).await;
    let mut learner = lab.raw(STRONG).await;
    lab.admin(0, "CREATE UNIQUE INDEX ON t (v)").await;
    learner.sql("LISTEN jobs").await;
    for (row, sql) in [(1, "SELECT max(v) FROM t"), (2, "INSERT INTO t VALUES (2)"), (3, "")] {
        lab.admin(1, "SELECT pg_wal_replay_resume()").await;
        until_at(&mut reader, "b").await;
        lab.admin(1, "SELECT pg_wal_replay_pause()").await;
        lab.admin(0, &format!("INSERT INTO t VALUES ({row}); SELECT pg_notify('jobs', '') WHERE {row} = 3"))
            .await;
        if sql.is_empty() {
            assert_eq!(learner.receive().await.unwrap().0, b'A');
        } else {
            learner.sql(sql).await;
        }
        assert_eq!(reader.sql("SELECT max(v) FROM t").await, format!("={row} SELECT ZI"), "{sql}");
    }
}

#[tokio::test]
async fn each_statement_of_a_pipeline_gets_its_own_outcome() {
    let lab = Lab::start(&[""]).await;
    let blocker = lab.servers[0].connect().await;
    blocker.batch_execute("SELECT pg_advisory_lock(1), pg_advisory_lock(4)").await.unwrap();
    let mut session = lab.raw(STRONG).await;
    let inserts = ["1", "2 / 0", "3", "4"].map(|row| {
        query(&format!("INSERT INTO t SELECT {row} FROM pg_advisory_xact_lock({row}) WHERE ';' > ''"))
    });
    session.send(&inserts.concat()).await;
    lab.until_waiting(0, "advisory", 1).await;
    lab.networks[0].is_frozen.send_replace(true);
    blocker.batch_execute("SELECT pg_advisory_unlock(1)").await.unwrap();
    lab.until(1, "count(*) = 2 FROM t").await;
    lab.promote().await;
    for expected in ["INSERT ZI", "40001 ZI", "INSERT ZI", "40001 ZI"] {
        assert_eq!(session.answer().await, expected);
    }
    assert_eq!(lab.rows(1).await, "1 3");
}
