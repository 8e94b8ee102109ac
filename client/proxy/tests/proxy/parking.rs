//! Requests that wait at the failover candidate. `differential` has random ones.

use crate::lab::*;
use crate::pools::pooled;
use crate::raw::{Raw, cancel, execute, parse, synced};
use crate::server::{LONG, eventually, until};
use regent_proxy_core::frame::query;
use serde_json::Value;
use std::time::Duration;

pub const PARKED: &str =
    "FROM pg_stat_activity WHERE query LIKE '--regent.parked%' AND wait_event = 'Extension'";
const SPARES: &str = "SELECT array_agg(pid ORDER BY pid) FROM pg_stat_activity WHERE usename = 'raw'";

/// Each session has a spare on the distant candidate `b`. A row below 100 waits for the advisory lock of its number.
async fn with_spares<const COUNT: usize>() -> (Lab, [Raw; COUNT]) {
    let lab = pooled(&[""], 8).await;
    let setup = "CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql
                     AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(NEW.v); RETURN NEW; END';
                 CREATE TRIGGER hold BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION hold()";
    lab.admin(0, setup).await;
    lab.catch_up().await;
    lab.networks[1].delay.send_replace(Duration::from_millis(60));
    let mut clients = futures::future::join_all([(); COUNT].map(|()| lab.raw(STRONG))).await;
    eventually("each session has a spare, and the proxy knows the distance", async || {
        for client in &mut clients {
            client.sql("").await;
        }
        let status = lab.proxy.status();
        let at = |pointer| status["groups"][0]["instances"][1].pointer(pointer).and_then(Value::as_f64);
        at("/pools/0/idle") >= Some(COUNT as f64) && at("/round_trip_ms") > Some(40.0)
    })
    .await;
    (lab, clients.try_into().ok().unwrap())
}

fn insert(row: i32) -> Vec<u8> {
    query(&format!("INSERT INTO t VALUES ({row})"))
}

async fn until_parked(lab: &Lab, count: usize) {
    lab.until(1, &format!("count(*) = {count} {PARKED}")).await;
}

async fn silence(lab: &Lab) {
    lab.networks[0].is_frozen.send_replace(true);
    until_status(&lab.proxy, "/primary", Value::Null).await;
}

/// Without the proxy hearing of it.
async fn promote_unheard(lab: &Lab) {
    lab.networks[1].is_frozen.send_replace(true);
    lab.servers[0].lease().close();
    lab.admin(1, "SELECT pg_promote(false)").await;
    lab.until(1, "NOT pg_is_in_recovery()").await;
    lab.servers[1].lease().open_until(2, until(LONG));
}

#[tokio::test]
async fn copies_run_with_the_lease_unless_the_old_primary_has_committed() {
    let (lab, [mut committed, mut absent, mut unsent, mut block]) = with_spares().await;
    unsent.sql("SET ROLE tenant").await;
    let blocker = lab.servers[0].connect().await;
    blocker.batch_execute("SELECT pg_advisory_lock(1), pg_advisory_lock(2)").await.unwrap();
    committed.send(&insert(1)).await;
    absent.send(&synced(&[parse("s", "INSERT INTO t VALUES (2)"), execute("s")])).await;
    lab.until_waiting(0, "advisory", 2).await;
    silence(&lab).await;
    blocker.batch_execute("SELECT pg_advisory_unlock(1)").await.unwrap();
    unsent.send(&[query("INSERT INTO t VALUES (3) RETURNING current_user"), insert(4)].concat()).await;
    block.send(&query("BEGIN; SELECT now() > pg_last_xact_replay_timestamp()")).await;
    lab.until(1, "count(*) = 1 FROM t").await;
    until_parked(&lab, 4).await;
    promote_unheard(&lab).await;
    lab.until(1, "count(*) = 3 FROM t").await;
    lab.networks[1].is_frozen.send_replace(false);

    assert_eq!(committed.answer().await, "INSERT ZI");
    assert_eq!(absent.answer().await, "1 2 INSERT ZI");
    assert_eq!([unsent.answer().await, unsent.answer().await], ["=tenant INSERT ZI", "INSERT ZI"]);
    assert_eq!(block.answer().await, "BEGIN =t SELECT ZT");
    assert_eq!(block.sql("INSERT INTO t VALUES (5); COMMIT").await, "INSERT COMMIT ZI");
    assert_eq!(absent.ask(&synced(&[execute("s")])).await, "2 INSERT ZI");
    assert_eq!(lab.rows(1).await, "1 2 2 3 4 5");
}

#[tokio::test]
async fn a_false_alarm_and_a_cancel_withdraw_their_copies() {
    let (lab, [mut sent, mut unsent, mut cancelled]) = with_spares().await;
    let blocker = lab.servers[0].connect().await;
    blocker.batch_execute("SELECT pg_advisory_lock(1)").await.unwrap();
    sent.send(&insert(1)).await;
    lab.until_waiting(0, "advisory", 1).await;
    silence(&lab).await;
    unsent.send(&insert(2)).await;
    cancelled.send(&insert(3)).await;
    until_parked(&lab, 3).await;
    cancel(lab.port(STRONG), cancelled.key).await;
    assert_eq!(cancelled.answer().await, "57014 ZI");
    drop(blocker);
    lab.networks[0].is_frozen.send_replace(false);
    assert_eq!([sent.answer().await, unsent.answer().await], ["INSERT ZI"; 2]);
    assert_eq!(lab.admin(1, &format!("SELECT count(*) {PARKED}")).await, "0");
    lab.catch_up().await;
    lab.promote().await;
    assert_eq!(sent.sql("SELECT string_agg(v::text, ' ' ORDER BY v) FROM t").await, "=1 2 SELECT ZI");
}

#[tokio::test]
async fn an_error_of_the_slow_primary_waits_until_a_silent_candidate_can_start_nothing() {
    let (lab, [mut failing]) = with_spares().await;
    let blocker = lab.servers[0].connect().await;
    blocker.batch_execute("SELECT pg_advisory_lock(1)").await.unwrap();
    let on_b = "(current_setting('cluster_name') = 'b')::int";
    failing.send(&query(&format!("INSERT INTO t SELECT 1 / {on_b} FROM pg_advisory_xact_lock(1)"))).await;
    lab.until_waiting(0, "advisory", 1).await;
    silence(&lab).await;
    until_parked(&lab, 1).await;
    lab.networks[1].is_cut.send_replace(true);
    drop(blocker);
    lab.networks[0].is_frozen.send_replace(false);
    assert_eq!(failing.answer().await, "22012 ZI");
    assert_eq!(lab.admin(1, &format!("SELECT count(*) {PARKED}")).await, "0");
}

#[tokio::test]
async fn a_copy_whose_answer_is_lost_gets_its_own_verdict() {
    let (lab, [mut client]) = with_spares().await;
    silence(&lab).await;
    client.send(&insert(1)).await;
    until_parked(&lab, 1).await;
    promote_unheard(&lab).await;
    lab.until(1, "count(*) = 1 FROM t").await;
    until_status(&lab.proxy, "/instances/1/position", Value::Null).await;
    lab.networks[1].is_frozen.send_replace(false);
    assert_eq!(client.answer().await, "INSERT ZI");
    assert_eq!(lab.rows(1).await, "1");
}

#[tokio::test]
async fn spares_outlast_a_failover_that_is_too_slow_for_their_copies() {
    let (lab, mut clients) = with_spares::<2>().await;
    silence(&lab).await;
    let spares = lab.admin(1, SPARES).await;
    clients[0].send(&insert(1)).await;
    clients[1].send(&synced(&[parse("", "INSERT INTO t VALUES (2)"), execute("")])).await;
    until_parked(&lab, 2).await;
    until_parked(&lab, 0).await;
    until_status(&lab.proxy, "/instances/1/pools/0/active", 0).await;
    lab.promote().await;
    assert_eq!([clients[0].answer().await, clients[1].answer().await], ["INSERT ZI", "1 2 INSERT ZI"]);
    assert_eq!((lab.rows(1).await, lab.admin(1, SPARES).await), ("1 2".to_owned(), spares));
}

#[tokio::test]
async fn a_pool_that_is_too_small_for_its_distance_gets_a_warning() {
    let lab = pooled(&[], 1).await;
    let mut clients = futures::future::join_all([(); 4].map(|()| lab.raw(STRONG))).await;
    lab.networks[0].delay.send_replace(Duration::from_millis(40));
    eventually("the status warns", async || {
        futures::future::join_all(clients.iter_mut().map(|client| client.sql("SELECT 1"))).await;
        let warnings = lab.proxy.status()["groups"][0]["instances"][0]["warnings"].to_string();
        warnings.contains("Raise pool_size from 1 to 2")
    })
    .await;
    lab.until(0, "count(*) = 1 FROM pg_stat_activity WHERE application_name LIKE 'proxy % +4 %'").await;
}

#[tokio::test]
async fn a_cancel_reaches_a_copy_that_has_started_unheard() {
    let (lab, [mut client]) = with_spares().await;
    silence(&lab).await;
    client.send(&query("SELECT pg_sleep(600)")).await;
    until_parked(&lab, 1).await;
    promote_unheard(&lab).await;
    lab.until_waiting(1, "PgSleep", 1).await;
    cancel(lab.port(STRONG), client.key).await;
    lab.networks[1].is_frozen.send_replace(false);
    assert_eq!(client.answer().await, "57014 ZI");
    assert_eq!(client.sql(WHERE).await, "=b SELECT ZI");
}
