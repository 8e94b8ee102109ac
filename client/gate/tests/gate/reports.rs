//! What the gate tells the proxy about a session, and what each tier refuses.

use super::bound::standby_of;
use super::proxied::{Proxied, position, primary, promote};
use super::*;

const NO_LEASE: &str = "25006 require_lease";

#[tokio::test]
async fn the_position_and_the_login_name_the_server() {
    let (server, lease, admin) = primary("cluster_name = 'a:000000ab'").await;
    let system = number(&admin, "SELECT system_identifier FROM pg_control_system()").await;
    let expected = format!("system={system} instance=a role=primary gate=open epoch=2 moving=0 clock=");
    let position = shown(&server, "regent.position").await;
    assert!(position.starts_with(&expected) && position.contains(" at=1:0/"), "{position}");
    lease.moving_until(until(LONG));
    assert!(shown(&server, "regent.position").await.contains("gate=open epoch=2 moving=1"));
    lease.moving_until(boottime_ns());
    lease.close();
    assert!(shown(&server, "regent.position").await.contains("gate=closed epoch=2 moving=0"));
    assert_eq!(shown(&server, "regent.lineage").await, "1");

    eventually("direct clients are sent away", async || {
        shown(&server, "transaction_read_only").await == "on"
    })
    .await;
    let mut session = Proxied::connect(&server, "strong").await;
    assert_eq!(session.login.report("server"), Some(format!("{system} a").as_str()));
    assert_eq!(session.login.report("tier"), Some("strong"));
    assert_eq!(session.login.report("after"), Some(""));
    assert_eq!(session.value("SHOW transaction_read_only").await, "off");
    session.fails("SET regent.report = causal", "55P02").await;
    session.fails("SET regent.session = ''", "55P02").await;
    assert_eq!(session.run("SET regent.consistency = causal").await.report("tier"), Some("causal"));
    assert_eq!(session.run("SET regent.after = '5:0/3A'").await.report("after"), Some("5:0/3A"));
    for malformed in ["0/3A", "0:0/3A", "5:0/3A ", "5:-1/0", "5:0x1/0", "5:0/123456789", "4294967296:0/0"] {
        session.fails(&format!("SET regent.after = '{malformed}'"), "22023").await;
    }

    lease.open_until(2, until(LONG));
    let mut direct = Proxied::connect(&server, "off").await;
    let answer = direct.run(&format!("SET regent.consistency = eventual; LISTEN x; {INSERT}")).await;
    assert!(direct.login.reports.is_empty() && answer.reports.is_empty(), "{answer:?}");
}

#[tokio::test]
async fn every_message_that_commits_is_reported() {
    let (server, lease, admin) = primary("regent.commit_wait = 30s").await;
    let mut session = Proxied::connect(&server, "strong").await;
    assert!(session.run("SELECT * FROM t").await.reports.is_empty());
    assert_eq!(session.run("NOTIFY a").await.report("commit"), Some(""));
    assert!(session.run(&format!("BEGIN; {INSERT}")).await.reports.is_empty());
    let first = session.run("COMMIT").await;
    assert!(first.reports["commit"].starts_with("1:0/"));
    assert_eq!(session.run("INSERT INTO unlogged VALUES (1)").await.reports, first.reports);
    let partial = session.fails(&format!("DO $$ BEGIN {INSERT}; COMMIT; RAISE 'no'; END $$"), "P0001").await;
    assert!(partial.report("commit") > first.report("commit"));
    assert!(
        session.run(&format!("BEGIN; {INSERT}; PREPARE TRANSACTION 'x'")).await.report("commit").is_some()
    );
    assert!(session.run("COMMIT PREPARED 'x'").await.report("commit").is_some());

    let backend = session.value(&format!("BEGIN; {INSERT}; SELECT pg_backend_pid()")).await;
    lease.close();
    session.send("COMMIT").await;
    until_waits(&admin, 1).await;
    sql(&admin, &format!("SELECT pg_terminate_backend({backend})")).await.unwrap();
    let refusal = session.receive().await;
    assert_eq!((refusal.error.as_deref(), refusal.report("commit")), (Some(NO_LEASE), None));
    assert!(session.receive().await.error.unwrap().starts_with("57P01"));
    assert_eq!(rows(&admin).await, 3);
}

#[tokio::test]
async fn the_agent_sees_the_transactions_of_proxies_only() {
    let (server, lease, admin) = primary("regent.commit_wait = 30s").await;
    sql(&admin, "BEGIN; SHOW regent.position").await.unwrap();
    assert_eq!(shown(&server, "regent.proxied").await, "none");
    let mut control = Proxied::connect_as(&server, "regent_proxy", "off").await;
    control.run("SHOW regent.position").await;
    assert_eq!(shown(&server, "regent.proxied").await, "idle");
    let mut session = Proxied::connect(&server, "strong").await;
    for (statement, expected) in [("BEGIN", "busy"), ("COMMIT", "idle")] {
        session.run(statement).await;
        assert_eq!(shown(&server, "regent.proxied").await, expected);
    }
    lease.grant(2, until(LONG), &[], Words([NOBODY, 0]), None, Default::default());
    session.send(INSERT).await;
    until_waits(&admin, 1).await;
    assert_eq!(shown(&server, "regent.proxied").await, "busy", "the commit is not acknowledged yet");
    lease.set_confirm(Words([0, 0]));
    drop((control, session));
    eventually("all have left", async || shown(&server, "regent.proxied").await == "none").await;
}

#[tokio::test]
async fn pins_last_as_long_as_their_causes() {
    let (server, _lease, _admin) = primary("").await;
    let mut session = Proxied::connect_as(&server, "postgres", "strong").await;
    let steps = [
        (
            "CREATE TABLE u (v serial PRIMARY KEY); TRUNCATE u; ANALYZE u; SELECT pg_advisory_xact_lock(1)",
            None,
        ),
        ("BEGIN; CREATE TEMP TABLE x (); ROLLBACK", None),
        ("DO $$ BEGIN CREATE TEMP TABLE x (); END $$", Some("temp")),
        ("BEGIN; DISCARD TEMP; ROLLBACK", None),
        ("DISCARD TEMP; CREATE TEMP TABLE y ()", None),
        ("DISCARD TEMP", Some("")),
        ("DECLARE c CURSOR WITH HOLD FOR SELECT 1", Some("cursor")),
        ("CLOSE c", Some("")),
        ("LISTEN a; LISTEN b", Some("listen")),
        ("UNLISTEN a", None),
        ("BEGIN; SAVEPOINT s; UNLISTEN *; ROLLBACK TO s; COMMIT", None),
        ("UNLISTEN *; RESET ALL", Some("")),
        ("LISTEN a; UNLISTEN a; CREATE TEMP TABLE x (v serial PRIMARY KEY, w text) ON COMMIT DROP", None),
        ("LISTEN a; CREATE TEMP TABLE x () ON COMMIT DROP; CREATE TEMP TABLE y ()", Some("temp,listen")),
        ("BEGIN; UNLISTEN a; DROP TABLE y; ROLLBACK", None),
        ("UNLISTEN a; DROP TABLE y", Some("")),
        ("BEGIN; SELECT pg_advisory_lock(1); PREPARE p AS SELECT; PREPARE q AS SELECT", Some("lock,prepare")),
        ("ROLLBACK; DEALLOCATE p", None),
        ("SELECT pg_advisory_unlock(1); DEALLOCATE q", Some("")),
        ("BEGIN; SET my.x = 1; COMMIT AND CHAIN", Some("settings")),
        ("ROLLBACK", Some("")),
        ("SELECT set_config('my.x', repeat('é', 40000), false)", Some("settings")),
        ("CREATE TEMP TABLE x (); LISTEN a; PREPARE p AS SELECT", Some("temp,listen,prepare,settings")),
        ("DISCARD ALL", Some("")),
        ("LOAD 'plpgsql'", Some("load")),
    ];
    for (statements, pins) in steps {
        assert_eq!(session.run(statements).await.report("bound"), pins, "{statements}");
    }
}

#[tokio::test]
async fn settings_move_to_another_session_whole_or_not_at_all() {
    let (server, lease, _admin) = primary("").await;
    for end in ["COMMIT", "ROLLBACK"] {
        let mut session = Proxied::connect(&server, "strong").await;
        let reset = session.run(&format!("BEGIN; SELECT set_config('my.x', NULL, false); {end}")).await;
        assert_eq!(reset.report("settings"), Some("regent_proxy.empty=my.x"), "{end}");
    }
    let mut old = Proxied::connect(&server, "strong").await;
    for transient in [
        "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT set_config('my.tenant', '1', true); SET LOCAL ROLE clerk",
        "COMMIT AND CHAIN",
    ] {
        assert!(old.run(transient).await.reports.is_empty(), "{transient}");
    }
    assert_eq!(
        old.run("SET work_mem = '9MB'; ROLLBACK").await.report("settings"),
        Some("regent_proxy.empty=my.tenant")
    );
    old.run("CREATE FUNCTION f(v text) RETURNS text LANGUAGE plpgsql AS $$ BEGIN RETURN set_config('my.tenant', v, false); END $$").await;
    assert_eq!(old.run("SELECT f('1')").await.report("settings"), Some("my.tenant=1"));
    assert_eq!(old.run("SELECT f('é,''=%')").await.report("settings"), Some("my.tenant=%C3%A9%2C%27%3D%25"));
    let changed =
        old.run("SET ROLE clerk; SET TIME ZONE -7; SET search_path = 'a b', c; SET work_mem = '9MB'").await;

    lease.close();
    let mut new = Proxied::connect(&server, "strong").await;
    new.run("SET lock_timeout = 5").await;
    let restored = new.run(&format!("SET regent.settings = '{}'", changed.reports["settings"])).await;
    assert_eq!(restored.reports, changed.reports);
    let refused = [
        ("role=postgres", "42501"),
        ("log_statement=none", "42501"),
        ("x", "22023"),
        ("my.x=%4", "22023"),
        ("my.x=%00", "22021"),
    ];
    for (setting, code) in refused {
        new.fails(&format!("SET regent.settings = 'work_mem=100,{setting}'"), code).await;
    }
    let show = "SHOW role; SHOW timezone; SHOW search_path; SHOW work_mem; SHOW my.tenant; SHOW lock_timeout";
    assert_eq!(new.value(show).await, old.value(show).await);
    assert_eq!(
        new.run("SET regent.settings = ''").await.report("settings"),
        Some("regent_proxy.empty=my.tenant")
    );
    assert_eq!(new.value("SHOW role").await, "none");
    assert!(matches!(
        old.run("DISCARD ALL").await.report("settings"),
        Some("regent_proxy.empty=my.tenant" | "regent_proxy.empty=my.tenant,role=none")
    ));
}

#[tokio::test]
async fn a_proxy_that_joins_parts_gets_settings_up_to_its_limit() {
    let (server, _lease, _admin) = primary("").await;
    let tier = "strong\0regent_proxy.longest_settings\u{0}1000000";
    let mut old = Proxied::connect(&server, tier).await;
    let mut new = Proxied::connect(&server, tier).await;
    // Around the length of one part, and several of them.
    for length in [196_602, 196_603, 196_604, 393_211, 999_994] {
        let set = old.run(&format!("SELECT length(set_config('my.x', repeat('a', {length}), false))")).await;
        assert!(set.reports["settings"] == format!("my.x={}", "a".repeat(length)), "{length}");
        assert_eq!(set.report("bound"), None);
        new.run(&format!("SET regent.settings = '{}'", set.reports["settings"])).await;
        assert_eq!(new.value("SELECT length(current_setting('my.x'))").await, length.to_string());
    }
    let set = old.run("SELECT length(set_config('my.x', repeat('a', 999995), false))").await;
    assert_eq!((set.report("settings"), set.report("bound")), (None, Some("settings")));
}

#[tokio::test]
async fn each_tier_refuses_what_it_cannot_promise() {
    let (server, lease, _admin) = primary("regent.commit_wait = 20ms").await;
    let standby = standby_of(&server);
    let mut eventual = Proxied::connect(&server, "eventual").await;
    for statement in
        [INSERT, "SELECT pg_advisory_xact_lock(1)", "LISTEN a", "NOTIFY a", "SELECT pg_notify('a', '')"]
    {
        eventual.fails(statement, "25006 refuse_if_read_only").await;
    }
    lease.close();
    assert_eq!(eventual.value("SHOW transaction_read_only").await, "on");
    assert_eq!(eventual.value("SELECT count(*) FROM t").await, "0");
    eventual.fails("SET regent.consistency = strong; SELECT 1", NO_LEASE).await;

    for not_primary in [&server, &standby] {
        Proxied::connect(not_primary, "causal").await.fails("SELECT 1", NO_LEASE).await;
    }
    let mut causal = Proxied::for_reads(&standby, "causal").await;
    let before = position(&standby).await;
    assert!(causal.run("SELECT * FROM t").await.reports["seen"] >= before);
    let pinning =
        ["SELECT pg_try_advisory_lock(1, 2)", "PREPARE p AS SELECT", "DECLARE c CURSOR WITH HOLD FOR SELECT"];
    for statement in pinning {
        assert_eq!(causal.fails(statement, "25006 refuse_on_read_connection").await.report("bound"), None);
    }

    let mut strong = Proxied::connect(&standby, "strong").await;
    standby.lease().open_until(3, until(LONG));
    assert!(strong.value("SHOW regent.position").await.contains("role=standby gate=closed"));
    assert!(strong.fails("SELECT 1", NO_LEASE).await.rows.is_empty());
    strong.run("BEGIN").await;
    promote(&standby).await;
    for statement in pinning.into_iter().chain([INSERT]) {
        causal.fails(statement, "25006 refuse_on_read_connection").await;
    }
    strong.fails("SELECT 1", NO_LEASE).await;
    strong.run("ROLLBACK").await;
    assert!(strong.run(INSERT).await.reports["commit"].starts_with("2:"));
    let lineage = strong.value("SHOW regent.lineage").await;
    assert!(lineage.starts_with("1:0/") && lineage.ends_with(" 2"), "{lineage}");
}
