//! The causal and the eventual port.

use crate::lab::*;
use crate::raw::*;
use crate::server::{Server, eventually};
use regent_proxy::Proxy;
use regent_proxy_core::frame::query;
use serde_json::json;

const LATEST: &str = "SELECT max(v) FROM t";

pub async fn until_at(session: &mut Raw, server: &str) {
    eventually(server, async || session.sql(WHERE).await == format!("={server} SELECT ZI")).await;
}

/// Writes rows, and returns how many of them the next read has missed.
async fn stale_reads(writer: &mut Raw, reader: &mut Raw, rows: std::ops::Range<i32>) -> usize {
    let mut stale = 0;
    for row in rows {
        assert_eq!(writer.sql(&format!("INSERT INTO t VALUES ({row})")).await, "INSERT ZI");
        stale += usize::from(reader.sql(LATEST).await != format!("={row} SELECT ZI"));
    }
    stale
}

#[tokio::test]
async fn causal_reads_see_writes_whatever_the_standbys_do() {
    let mut lab = Lab::start(&["recovery_min_apply_delay = 30", "recovery_min_apply_delay = 30"]).await;
    let mut writer = lab.raw(STRONG).await;
    let mut reader = lab.raw(CAUSAL).await;
    assert!(stale_reads(&mut writer, &mut lab.raw(EVENTUAL).await, 0..50).await > 0);
    assert_eq!(stale_reads(&mut writer, &mut reader, 50..100).await, 0);
    lab.admin(2, "SELECT pg_wal_replay_pause()").await;
    assert_eq!(stale_reads(&mut writer, &mut reader, 100..120).await, 0);
    until_at(&mut reader, "b").await;
    // After a crash it opens at an older position, and the delay keeps it there.
    lab.servers[1].set("recovery_min_apply_delay = 1h");
    lab.kill(1);
    lab.servers[1].child = Server::spawn(&lab.servers[1].dir);
    assert_ne!(lab.admin(1, LATEST).await, "119");
    assert_eq!(reader.sql(LATEST).await, "=119 SELECT ZI");
    lab.admin(2, "SELECT pg_wal_replay_resume()").await;
    until_at(&mut reader, "c").await;
}

#[tokio::test]
async fn the_proxies_of_a_region_share_their_writes() {
    let mut lab = Lab::start(&["recovery_min_apply_delay = 30"]).await;
    let other = Proxy::start(config("", "")).unwrap();
    lab.introduce(&other).await;
    let mut writer = Raw::connect(other.addresses()[STRONG]).await;
    let mut reader = lab.raw(CAUSAL).await;
    until_at(&mut reader, "b").await;
    assert!(stale_reads(&mut writer, &mut reader, 0..50).await > 0, "without peers");
    lab.proxy.reload(config(&format!("peers = ['{}']", other.addresses()[STRONG]), "")).unwrap();
    until_at(&mut reader, "b").await;
    assert_eq!(stale_reads(&mut writer, &mut reader, 50..100).await, 0);

    until_at(&mut reader, "b").await;
    lab.admin(1, "SELECT pg_wal_replay_pause()").await;
    writer.sql("INSERT INTO t VALUES (100)").await;
    drop(other);
    assert_eq!(writer.answer().await, "closed");
    for _ in 0..2 {
        assert_eq!(reader.sql(LATEST).await, "=100 SELECT ZI");
        until_status(&lab.proxy, "/silent_peers", json!([])).await;
    }
    lab.admin(1, "SELECT pg_wal_replay_resume()").await;
    until_at(&mut reader, "b").await;

    let frozen = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    lab.proxy.reload(config(&format!("peers = ['{}']", frozen.local_addr().unwrap()), "")).unwrap();
    assert_eq!(reader.sql(WHERE).await, "=a SELECT ZI");
}

#[tokio::test]
async fn what_writes_locks_or_listens_works_only_on_the_causal_port() {
    let lab = Lab::start(&[""]).await;
    lab.admin(0, "CREATE SEQUENCE s; GRANT ALL ON s TO PUBLIC").await;
    lab.catch_up().await;
    for (sql, causal, eventual) in [
        ("SELECT v FROM t FOR UPDATE", "SELECT ZI", "25006 ZI"),
        ("SELECT nextval('s')", "=1 SELECT ZI", "25006 ZI"),
        ("SELECT nextval('s')", "=2 SELECT ZI", "25006 ZI"),
        ("SELECT pg_try_advisory_lock(1)", "=t SELECT ZI", "25006 ZI"),
        ("BEGIN READ WRITE", "BEGIN ZT", "0A000 ZI"),
        ("LISTEN x", "LISTEN ZI", "25006 ZI"),
        ("PREPARE p AS SELECT 1; EXECUTE p", "PREPARE =1 SELECT ZI", "PREPARE =1 SELECT ZI"),
        ("SELECT 1; INSERT INTO t VALUES (1)", "=1 SELECT INSERT ZI", "=1 SELECT 25006 ZI"),
    ] {
        let mut session = lab.raw(CAUSAL).await;
        until_at(&mut session, "b").await;
        assert_eq!(
            [session.sql(sql).await, lab.raw(EVENTUAL).await.sql(sql).await],
            [causal, eventual],
            "{sql}"
        );
    }
    let refusals = lab.servers[1].log().matches("STATEMENT:  SELECT nextval").count();
    assert_eq!(refusals, 3, "the causal port tries a text once");
}

#[tokio::test]
async fn roles_sessions_and_tokens_choose_the_consistency() {
    let lab = Lab::start(&[""]).await;
    let mut session = lab.raw(STRONG).await;
    session.sql("SET regent.consistency = eventual").await;
    assert_eq!(session.sql(WHERE).await, "=b SELECT ZI");
    session.sql("RESET regent.consistency").await;
    assert_eq!(session.sql(WHERE).await, "=a SELECT ZI");

    let mut engine = Raw::connect_with(lab.port(CAUSAL), "-c default_transaction_read_only=on").await;
    eventually("a plain BEGIN goes to the standby", async || {
        engine.sql("BEGIN").await;
        engine.sql(&format!("SELECT set_config('my.id', '7', true); {WHERE}; COMMIT")).await
            == "=7 SELECT =b SELECT COMMIT ZI"
    })
    .await;

    lab.admin(0, "ALTER ROLE app SET regent.consistency = strong").await;
    lab.catch_up().await;
    let audit = lab.log_in(EVENTUAL, "").await.unwrap();
    assert_eq!(audit.query_one(WHERE, &[]).await.unwrap().get::<_, &str>(0), "a");

    lab.admin(0, "ALTER ROLE app RESET regent.consistency").await;
    lab.catch_up().await;
    let earlier = lab.log_in(STRONG, "").await.unwrap();
    lab.admin(0, "ALTER ROLE app SET regent.consistency = eventual").await;

    let mut distant = lab.raw(CAUSAL).await;
    until_at(&mut distant, "b").await;
    for (token, expected) in [("'; x", "22023 ZI"), ("1:FF/0", "SET ZI"), ("99:0/1", "SET ZI")] {
        assert_eq!(distant.sql(&format!("SET regent.after = $${token}$$")).await, expected);
        if expected == "SET ZI" {
            assert_eq!(distant.sql("SELECT 1").await, "22023 ZI");
            until_at(&mut engine, "b").await;
        }
    }
    lab.admin(1, "SELECT pg_wal_replay_pause()").await;
    lab.admin(0, "INSERT INTO t VALUES (5)").await;
    let position = lab.admin(0, "SHOW regent.position").await;
    let token = position.split(' ').find_map(|pair| pair.strip_prefix("at=")).unwrap();
    assert_eq!(distant.sql(&format!("SET regent.after = '{token}'")).await, "SET ZI");
    assert_eq!(distant.sql(LATEST).await, "=5 SELECT ZI");

    lab.promote().await;
    assert_eq!(
        code(earlier.batch_execute("INSERT INTO t VALUES (6)").await),
        "ok",
        "it keeps the tier of its login"
    );
}

#[tokio::test]
async fn reads_outlive_their_standby_and_the_primary() {
    let mut lab = Lab::start(&["", ""]).await;
    let mut reader = lab.raw(EVENTUAL).await;
    assert!(
        reader.texts.contains("in_hot_standby\0on")
            && lab.raw(CAUSAL).await.texts.contains("in_hot_standby\0off")
    );
    let first = if reader.sql(WHERE).await.starts_with("=b") { 1 } else { 2 };
    let second = 3 - first;
    reader.send(&query(&format!("{WHERE} FROM pg_sleep(60 * (({WHERE}) = '{}')::int)", NAMES[first]))).await;
    lab.until_waiting(first, "PgSleep", 1).await;
    lab.kill(first);
    assert_eq!(reader.answer().await, format!("={} SELECT ZI", NAMES[second]));

    let mut causal = lab.raw(CAUSAL).await;
    until_at(&mut causal, NAMES[second]).await;
    lab.admin(second, "SELECT pg_wal_replay_pause()").await;
    lab.admin(0, "INSERT INTO t VALUES (1)").await;
    lab.proxy.reload(config("", "max_staleness = '200ms'\nhold = '1s'")).unwrap();
    until_at(&mut reader, "a").await;
    assert_eq!(reader.sql("INSERT INTO t VALUES (2)").await, "25006 ZI");
    lab.kill(0);
    assert_eq!(reader.sql("TABLE t").await, "57P03 ZI");
    assert!(reader.texts.contains("ms behind; max_staleness is 200 ms"), "{}", reader.texts);
    lab.proxy.reload(config("", "")).unwrap();
    assert_eq!([reader.sql("TABLE t").await, causal.sql("TABLE t").await], ["SELECT ZI"; 2]);
    assert_eq!(code(lab.log_in(EVENTUAL, "").await), "ok");
}
