//! What sessions and roles cannot do to each other through a pool.

use crate::lab::*;
use crate::pools::{pooled, until_connections};
use crate::raw::{Raw, execute, parse, startup, synced};
use crate::server::eventually;
use regent_proto::api::{ClientSession, ProxyOrder, SessionFilter};
use regent_proxy_core::frame::{message, query};

async fn connect_as(lab: &Lab, role: &str) -> Raw {
    let mut client = Raw::open(lab.port(STRONG)).await;
    assert_eq!(client.ask(&startup(&[("user", role)])).await, "ZI", "{}", client.texts);
    client
}

/// Adds the roles `one` and `two`, which need no password.
async fn add_roles(lab: &Lab) {
    lab.admin(0, "CREATE ROLE one LOGIN; CREATE ROLE two LOGIN").await;
    let rules = lab.servers[0].dir.path().join("data/pg_hba.conf");
    std::fs::write(&rules, format!("local all one,two trust\n{}", std::fs::read_to_string(&rules).unwrap()))
        .unwrap();
    lab.admin(0, "SELECT pg_reload_conf()").await;
    eventually("the rule applies", async || {
        let mut client = Raw::open(lab.networks[0].address).await;
        client.send(&startup(&[("user", "one")])).await;
        client.receive().await == Some((b'R', vec![0; 4]))
    })
    .await;
}

#[tokio::test]
async fn a_client_that_leaves_takes_its_statements_along() {
    let lab = pooled(&[""], 2).await;
    let blocker = lab.servers[0].connect().await;
    blocker.batch_execute("SELECT pg_advisory_lock(1)").await.unwrap();
    let pipeline =
        ["INSERT INTO t SELECT 1 FROM pg_advisory_xact_lock(1)", "INSERT INTO t VALUES (2)"].map(query);
    for farewell in [Vec::new(), message(b'X', &[])] {
        let mut clients = Vec::new();
        for _ in 0..2 {
            clients.push(lab.raw(STRONG).await);
        }
        for client in &mut clients {
            client.send(&pipeline.concat()).await;
        }
        lab.until_waiting(0, "advisory", 2).await;
        for mut client in clients {
            client.send(&farewell).await;
        }
        // It gets a place only when one of the two has ended.
        let others = "SELECT count(*) < 2 FROM pg_stat_activity WHERE wait_event = 'advisory'";
        assert_eq!(lab.raw(STRONG).await.sql(others).await, "=t SELECT ZI");
        lab.until_waiting(0, "advisory", 0).await;
    }
    let mut reader = lab.raw(EVENTUAL).await;
    reader.send(&query("SELECT pg_sleep(60)")).await;
    lab.until_waiting(1, "PgSleep", 1).await;
    drop(reader);
    lab.until_waiting(1, "PgSleep", 0).await;
    assert_eq!(lab.rows(0).await, "");
}

#[tokio::test]
async fn a_new_password_and_a_termination_lock_the_old_one_out() {
    const TERMINATE: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'app'";
    const NONE_LEFT: &str = "count(*) = 0 FROM pg_stat_activity WHERE usename = 'app'";
    let lab = pooled(&[], 2).await;
    let mut password = "pw";
    // The last time, the administrator finds no backend.
    for (new_password, has_backends) in [("second", true), ("third", false)] {
        let old = lab.log_in(STRONG, &format!("password={password}")).await.unwrap();
        lab.admin(0, TERMINATE).await;
        lab.until(0, NONE_LEFT).await;
        if has_backends {
            assert_eq!(code(old.simple_query("SELECT").await), "ok");
        }
        lab.admin(0, &format!("ALTER ROLE app PASSWORD '{new_password}'")).await;
        password = new_password;
        let new = lab.log_in(STRONG, &format!("password={password}")).await.unwrap();
        if has_backends {
            // The old session needs a second connection, which only the new password opens.
            new.batch_execute("BEGIN").await.unwrap();
            assert_eq!(code(old.simple_query("SELECT").await), "ok");
            new.batch_execute("COMMIT").await.unwrap();
            // A client that leaves in a transaction is no termination.
            let leaving = lab.log_in(STRONG, &format!("password={password}")).await.unwrap();
            leaving.batch_execute("BEGIN").await.unwrap();
            drop(leaving);
            lab.until(0, "count(*) = 1 FROM pg_stat_activity WHERE usename = 'app'").await;
            new.batch_execute("BEGIN").await.unwrap();
            assert_eq!(code(old.simple_query("SELECT").await), "ok");
            new.batch_execute("COMMIT").await.unwrap();
            lab.admin(0, TERMINATE).await;
            lab.until(0, NONE_LEFT).await;
        }
        assert_eq!(code(new.simple_query("SELECT").await), "ok");
        assert_eq!(code(old.simple_query("INSERT INTO t VALUES (1)").await), "28P01");
        assert_eq!(code(new.simple_query("SELECT").await), "ok");
    }
    assert_eq!(lab.rows(0).await, "");
}

#[tokio::test]
async fn equal_clients_need_no_handover_and_still_share_nothing() {
    let lab = pooled(&[], 1).await;
    lab.admin(0, "CREATE SEQUENCE s; CREATE TABLE counted (id int GENERATED ALWAYS AS IDENTITY)").await;
    lab.admin(0, "GRANT ALL ON s, counted, counted_id_seq TO raw").await;
    lab.admin(0, "ALTER ROLE raw SET log_min_duration_statement = 0").await;
    let mut clients = [lab.raw(STRONG).await, lab.raw(STRONG).await];
    let backend = clients[1].sql("SELECT pg_backend_pid()").await;
    let handovers = || lab.servers[0].log().matches("--regent.handover").count();
    for (client, sql, expected, has_handover) in [
        (0, "SELECT 1", "=1 SELECT ZI", false),
        (1, "SELECT 1", "=1 SELECT ZI", false),
        (0, "SELECT nextval('s')", "=1 SELECT ZI", false),
        (0, "SELECT currval('s')", "=1 SELECT ZI", true),
        // The last handover before the former two had named this client.
        (1, "SELECT currval('s')", "55000 ZI", true),
        (1, "SELECT setval('s', 5)", "=5 SELECT ZI", false),
        (0, "SELECT currval('s')", "55000 ZI", true),
        (1, "SELECT 1", "=1 SELECT ZI", true),
        (1, "INSERT INTO counted DEFAULT VALUES; SELECT 1 / 0", "INSERT 22012 ZI", false),
        (0, "SELECT currval('counted_id_seq'), 1", "55000 ZI", true),
        (0, "DISCARD SEQUENCES", "DISCARD ZI", true),
        (1, "SET lock_timeout = '7s'", "SET ZI", false),
        (1, "SHOW lock_timeout", "=7s SHOW ZI", false),
        // Its plans are private now, and it keeps them.
        (1, "SET work_mem = '7MB'", "SET ZI", false),
        (1, "SHOW work_mem", "=7MB SHOW ZI", true),
        (0, "SHOW work_mem", "=4MB SHOW ZI", true),
    ] {
        let before = handovers();
        assert_eq!(clients[client].sql(sql).await, expected, "{sql}");
        assert_eq!(handovers() > before, has_handover, "{sql}");
    }

    let [one, other] = &mut clients;
    other.sql("RESET ALL").await;
    assert_eq!(one.ask(&synced(&[parse("", "SELECT 'mine'")])).await, "1 ZI");
    assert_eq!(other.ask(&synced(&[execute("")])).await, "26000 ZI");
    // A client's own `Close` looks the same to the gate.
    let close = synced(&[message(b'C', &[b"S\0"])]);
    one.send(&[query("SELECT 1"), close.clone(), query("SELECT nextval('s')"), close].concat()).await;
    for expected in ["=1 SELECT ZI", "3 ZI", "=6 SELECT ZI", "3 ZI"] {
        assert_eq!(one.answer().await, expected);
    }
    assert_eq!(one.sql("SELECT currval('s')").await, "=6 SELECT ZI");
    assert_eq!(other.sql("SELECT pg_backend_pid()").await, backend);
}

#[tokio::test]
async fn each_client_learns_of_a_reloaded_parameter() {
    let lab = pooled(&[], 1).await;
    let mut clients = [lab.raw(STRONG).await, lab.raw(STRONG).await];
    lab.servers[0].set("datestyle = 'SQL, DMY'");
    eventually("the reload", async || clients[0].sql("SHOW datestyle").await == "=SQL, DMY SHOW ZI").await;
    clients[1].sql("SELECT 1").await;
    for client in &clients {
        assert_eq!(client.texts.matches("DateStyle\0SQL, DMY").count(), 1, "{}", client.texts);
    }
}

#[tokio::test]
async fn and_of_those_of_another_server() {
    let lab = Lab::start(&["datestyle = 'German'"]).await;
    let mut client = lab.raw(CAUSAL).await;
    eventually("a read on the standby", async || client.sql(WHERE).await == "=b SELECT ZI").await;
    assert!(client.texts.ends_with("DateStyle\0German, DMY\0"), "{}", client.texts);
    let writable = "SELECT set_config('transaction_read_only', 'off', false)";
    assert_eq!(lab.raw(CAUSAL).await.sql(writable).await, "=off SELECT ZI");
    client.sql("BEGIN").await;
    assert!(client.texts.ends_with("DateStyle\0ISO, MDY\0"), "{}", client.texts);
}

#[tokio::test]
async fn a_session_that_has_only_prepared_gives_its_connection_back() {
    let lab = pooled(&[], 1).await;
    let (mut idle, mut other) = (lab.raw(STRONG).await, lab.raw(STRONG).await);
    for name in ["s", ""] {
        idle.send(&[parse(name, "INSERT INTO t VALUES (1)"), message(b'H', &[])].concat()).await;
        assert_eq!(idle.receive().await.unwrap().0, b'1');
        assert_eq!(other.sql("SELECT 1").await, "=1 SELECT ZI");
        assert_eq!(idle.ask(&synced(&[execute(name)])).await, "2 INSERT ZI");
    }
    assert_eq!(lab.rows(0).await, "1 1");
}

#[tokio::test]
async fn the_statements_of_one_role_pin_no_session_of_another() {
    let lab = pooled(&[], 1).await;
    add_roles(&lab).await;
    let mut greedy = connect_as(&lab, "one").await;
    let sizes = [(250_000, 270), (5000, 50), (100, 50), (0, 20)];
    for (number, size) in sizes.into_iter().flat_map(|(size, count)| vec![size; count]).enumerate() {
        let text = format!("SET a.b = {number} --{}", "x".repeat(size));
        greedy.ask(&synced(&[parse(&number.to_string(), &text)])).await;
    }
    until_status(&lab.proxy, "/pinned_sessions", 1).await;
    let (mut first, mut second) = (lab.raw(STRONG).await, lab.raw(STRONG).await);
    assert_eq!(
        first.ask(&synced(&[parse("s", "SELECT 'longer than all the room that is left'")])).await,
        "1 ZI"
    );
    assert_eq!(second.sql("SELECT 1").await, "=1 SELECT ZI");
}

#[tokio::test]
async fn roles_have_their_own_sizes_and_share_the_limit_of_the_server() {
    let mut lab = pooled(&[], 3).await;
    add_roles(&lab).await;
    let fitting = "SELECT current_setting('max_connections')::int * 9 / 10 - 3";
    until_status(&lab.proxy, "/instances/0/pool_limit", lab.admin(0, fitting).await.parse::<u64>().unwrap())
        .await;
    let keys = "pool_size = 3\npool_sizes = { two = 1 }\npool_server_limit = 3";
    lab.proxy.reload(config(keys, "hold = '20s'")).unwrap();
    until_status(&lab.proxy, "/instances/0/pool_limit", 3).await;
    let mut others = [connect_as(&lab, "two").await, connect_as(&lab, "two").await];
    let mut busy = Vec::new();
    for _ in 0..4 {
        busy.push(lab.raw(STRONG).await);
    }
    for client in &mut busy[..3] {
        assert_eq!(client.sql("BEGIN").await, "BEGIN ZT");
    }
    lab.until(0, "count(*) = 0 FROM pg_stat_activity WHERE usename = 'two'").await;

    // The role without a connection comes before the older request of the other.
    busy[3].send(&query("BEGIN")).await;
    until_status(&lab.proxy, "/instances/0/pools/0/waiting", 1).await;
    others[0].send(&query("BEGIN")).await;
    until_status(&lab.proxy, "/instances/0/pools/1/waiting", 1).await;
    busy[0].sql("COMMIT").await;
    assert_eq!(others[0].answer().await, "BEGIN ZT");
    until_connections(&lab, 0, 2).await;
    busy[1].sql("COMMIT").await;
    assert_eq!(busy[3].answer().await, "BEGIN ZT");

    busy[2].sql("COMMIT").await;
    busy[3].sql("COMMIT").await;
    lab.proxy.reload(config(&format!("{keys}\npool_idle_timeout = '1s'"), "hold = '100ms'")).unwrap();
    assert_eq!(others[1].sql("SELECT").await, "57P03 ZI");
    until_connections(&lab, 0, 0).await;
}

#[tokio::test]
async fn a_private_connection_makes_room_under_the_limit_of_its_role() {
    let lab = pooled(&[], 5).await;
    lab.admin(0, "ALTER ROLE raw CONNECTION LIMIT 1").await;
    let (mut owner, mut other) = (lab.raw(STRONG).await, lab.raw(STRONG).await);
    assert_eq!(
        owner.sql("CREATE FUNCTION f() RETURNS void LANGUAGE plpgsql AS 'BEGIN END'").await,
        "CREATE ZI"
    );
    assert_eq!(other.sql("SELECT 1").await, "=1 SELECT ZI");
}

#[tokio::test]
async fn idle_connections_make_room_under_the_limit_of_a_role_or_a_database() {
    let lab = pooled(&[], 5).await;
    add_roles(&lab).await;
    lab.admin(0, "CREATE DATABASE small CONNECTION LIMIT 1").await;
    lab.admin(0, "ALTER ROLE app CONNECTION LIMIT 1").await;
    let mut sessions = Vec::new();
    for parameters in ["", "options='-c work_mem=77'", "dbname=small"] {
        sessions.push(lab.log_in(STRONG, parameters).await.unwrap());
    }
    let mut other = Raw::open(lab.port(STRONG)).await;
    assert_eq!(other.ask(&startup(&[("user", "one"), ("database", "small")])).await, "ZI", "{}", other.texts);
    for session in sessions.iter().rev() {
        assert_eq!(code(session.simple_query("SELECT").await), "ok");
        assert_eq!(other.sql("SELECT 1").await, "=1 SELECT ZI");
    }
}

#[tokio::test]
async fn lower_limits_hold_for_busy_pools_and_for_emptied_ones_but_not_for_an_unpooled_role() {
    let mut lab = pooled(&[], 3).await;
    add_roles(&lab).await;
    lab.admin(0, "ALTER ROLE one SET regent_proxy.pooling = off").await;
    let mut clients = Vec::new();
    for _ in 0..4 {
        clients.push(lab.raw(STRONG).await);
    }
    for client in &mut clients[..3] {
        client.sql("BEGIN").await;
    }
    lab.proxy.reload(config("pool_size = 3\npool_server_limit = 1", "hold = '20s'")).unwrap();
    until_status(&lab.proxy, "/instances/0/pool_limit", 1).await;
    clients[3].send(&query("BEGIN")).await;
    until_status(&lab.proxy, "/instances/0/pools/0/waiting", 1).await;
    clients[0].sql("COMMIT").await;
    clients[1].sql("COMMIT").await;
    until_connections(&lab, 0, 1).await;
    assert_eq!(connect_as(&lab, "one").await.sql("SELECT 1").await, "=1 SELECT ZI");
    clients[2].sql("COMMIT").await;
    assert_eq!(clients[3].answer().await, "BEGIN ZT");
    clients[3].sql("COMMIT").await;

    lab.proxy.reload(config("pool_size = 2\npool_idle_timeout = '1s'", "hold = '20s'")).unwrap();
    eventually("no pool is left", async || {
        lab.proxy.status()["groups"][0]["instances"][0]["pools"][0].is_null()
    })
    .await;
    clients[0].sql("BEGIN").await;
    assert_eq!(lab.proxy.status()["groups"][0]["instances"][0]["pools"][0]["size"], 2);
}

#[tokio::test]
async fn of_sessions_that_are_ended_together_none_commits_with_the_lock_of_another() {
    let lab = pooled(&[], 2).await;
    for holding in ["SELECT pg_advisory_lock(1)", "BEGIN; SELECT pg_advisory_xact_lock(1)"] {
        let (mut holder, mut waiter) = (lab.raw(STRONG).await, lab.raw(STRONG).await);
        holder.sql(holding).await;
        waiter.send(&query("INSERT INTO t SELECT 1 FROM pg_advisory_xact_lock(1)")).await;
        lab.until_waiting(0, "advisory", 1).await;
        order(&lab, SessionFilter { role: Some("raw".into()), ..Default::default() }, true);
        assert_eq!(waiter.answer().await, "57P01 closed");
        until_connections(&lab, 0, 0).await;
        assert_eq!(lab.rows(0).await, "");
    }
}

fn order(lab: &Lab, filter: SessionFilter, ends: bool) -> Vec<ClientSession> {
    lab.proxy.obey(&ProxyOrder { cluster: String::new(), filter, ends }).unwrap().sessions
}

#[tokio::test]
async fn an_administrator_sees_what_each_session_does_and_can_end_any() {
    let mut lab = pooled(&[], 2).await;
    let mut clients = Vec::new();
    for _ in 0..4 {
        clients.push(lab.raw(STRONG).await);
    }
    clients[0].sql("SELECT pg_advisory_lock(1)").await;
    clients[1].send(&query("INSERT INTO t SELECT 1 FROM pg_advisory_xact_lock(1)")).await;
    lab.until_waiting(0, "advisory", 1).await;
    clients[2].send(&query("SELECT")).await;
    until_status(&lab.proxy, "/instances/0/pools/0/waiting", 1).await;
    let all = order(&lab, SessionFilter::default(), false);
    let mut rows: Vec<_> = all
        .iter()
        .map(|one| (&*one.state, one.wait.as_deref(), one.pin.as_deref(), one.pid.is_some()))
        .collect();
    rows.sort();
    let expected = [
        ("active", None, None, true),
        ("idle", None, None, false),
        ("idle", None, Some("lock"), true),
        ("waiting", Some("pool"), None, false),
    ];
    assert_eq!(rows, expected);
    for (state, client) in [("waiting", 2), ("active", 1)] {
        let id = all.iter().find(|one| one.state == state).map(|one| one.id.clone());
        assert_eq!(order(&lab, SessionFilter { id, ..Default::default() }, true).len(), 1);
        assert_eq!(clients[client].answer().await, "57P01 closed");
    }
    lab.until_waiting(0, "advisory", 0).await;

    // Without a pool too, the backend ends with its session.
    lab.proxy.reload(config("", "hold = '20s'")).unwrap();
    clients[1] = lab.raw(STRONG).await;
    clients[1].send(&query("SELECT pg_sleep(60)")).await;
    lab.until_waiting(0, "PgSleep", 1).await;
    let other = lab.log_in(STRONG, "").await.unwrap();
    order(&lab, SessionFilter { role: Some("raw".into()), ..Default::default() }, true);
    for client in [0, 1, 3] {
        assert_eq!(clients[client].answer().await, "57P01 closed");
    }
    until_connections(&lab, 0, 0).await;
    assert_eq!(code(other.simple_query("SELECT").await), "ok");
    assert_eq!(lab.rows(0).await, "");
}
