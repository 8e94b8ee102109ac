//! Whether a commit in flight took effect: after a broken connection, a crash, a restart or a promotion.

use super::bound::standby_of;
use super::proxied::{Proxied, position, primary, promote};
use super::*;

fn asking(questions: &str) -> String {
    format!("SET regent.ask = '{questions}'; SHOW regent.outcomes")
}

pub(super) async fn ask(server: &Server, questions: &str) -> String {
    Proxied::connect_as(server, "regent_proxy", "off").await.value(&asking(questions)).await
}

pub(super) async fn settled(server: &Server, questions: &str) -> String {
    let mut words = String::new();
    eventually("no outcome is pending", async || {
        words = ask(server, questions).await;
        !words.contains("pending")
    })
    .await;
    words
}

/// Commits in a new session. Returns the question about it, and the right answer.
async fn commit(server: &Server, statements: &str) -> (String, String) {
    let mut session = Proxied::connect(server, "strong").await;
    let question = session.question(&position(server).await);
    (question, format!("committed@{}", session.run(statements).await.reports["commit"]))
}

#[tokio::test]
async fn a_living_primary_ends_the_session_before_it_answers() {
    let (server, lease, admin) = primary("wal_writer_delay = 10s").await;
    // What the session did before, the message in flight, and its outcome.
    let cases = [
        ("", INSERT, "committed@1:"),
        ("SET synchronous_commit = off", INSERT, "committed@1:"),
        ("", "INSERT INTO unlogged VALUES (1)", "committed@1:"),
        (
            "BEGIN; SELECT set_config('my.x', '1', true); SAVEPOINT s; INSERT INTO t VALUES (1)",
            "COMMIT",
            "committed@1:",
        ),
        (INSERT, "SELECT 1", "absent"),
        ("BEGIN", INSERT, "absent"),
        ("CREATE TEMP TABLE removed_at_exit (); COMMIT; BEGIN", INSERT, "absent"),
        ("BEGIN; SET my.x = 1; INSERT INTO t VALUES (1)", "COMMIT", "unknown"),
        ("SET my.x = 1", "INSERT INTO t VALUES (1) RETURNING set_config('my.x', NULL, false)", "unknown"),
        ("SET my.x = 1", "INSERT INTO t VALUES (1) RETURNING set_config('my.x', NULL, true)", "committed@1:"),
        ("", "INSERT INTO t VALUES (1) RETURNING set_config('work_mem', NULL, false)", "committed@1:"),
        ("SET my.x = 1", "RESET ALL; INSERT INTO t VALUES (1)", "unknown"),
        ("", "SET my.x = 1; SET LOCAL my.x TO DEFAULT; INSERT INTO t VALUES (1)", "unknown"),
        ("", "CREATE TEMP TABLE x ()", "unknown"),
        ("BEGIN; INSERT INTO t VALUES (1)", "PREPARE TRANSACTION 'x'", "unknown"),
        ("", "COMMIT PREPARED 'x'", "unknown"),
    ];
    let start = position(&server).await;
    for (before, in_flight, expected) in cases {
        let mut session = Proxied::connect(&server, "strong").await;
        session.run(before).await;
        let question = session.question(&start);
        session.run(in_flight).await;
        assert_eq!(ask(&server, &question).await, "pending");
        let outcome = settled(&server, &question).await;
        assert!(outcome.starts_with(expected), "{before} / {in_flight}: {outcome}");
    }

    // A serialization failure comes after the marker.
    let skew = format!("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT count(*) FROM t; {INSERT}");
    let mut loser = Proxied::connect(&server, "strong").await;
    loser.run(&skew).await;
    let (winner, committed) = commit(&server, &format!("{skew}; COMMIT")).await;
    let both = format!("{winner} {}", loser.question(&start));
    loser.fails("COMMIT", "40001").await;
    assert_eq!(settled(&server, &both).await, format!("{committed} absent"));

    Proxied::connect(&server, "strong").await.fails(&asking(&both), "42501").await;
    let mut control = Proxied::connect_as(&server, "regent_proxy", "off").await;
    control.fails(&asking("1:0/0/ab/1"), "22023").await;
    control.fails(&asking(&vec![winner; 2001].join(" ")), "22023").await;

    // A question is searched again while its session lives. After that it writes no WAL, and still needs the lease.
    let living = Proxied::connect(&server, "strong").await;
    let repeated = asking(&living.question(&start));
    assert_eq!(control.value(&repeated).await, "pending");
    eventually("a repeated question writes nothing", async || {
        const END: &str = "SELECT (pg_current_wal_insert_lsn() - '0/0')::bigint";
        let before = number(&admin, END).await;
        control.value(&repeated).await == "absent" && number(&admin, END).await == before
    })
    .await;
    lease.close();
    assert_eq!(control.value(&repeated).await, "pending");
    assert_eq!(ask(&server, &both).await, "pending");
}

#[tokio::test]
async fn outcomes_outlast_a_crash_and_a_restart_until_their_wal_is_gone() {
    let (mut server, _lease, admin) = primary("").await;
    let (old, committed) = commit(&server, INSERT).await;
    let long_record =
        "SELECT (pg_logical_emit_message(true, 'regent.marker', repeat('x', 50000)) - '0/0')::bigint";
    let inside_record = number(&admin, long_record).await - 30001;
    let mut session = Proxied::connect(&server, "strong").await;
    let unaligned = session.question(&format!("1:0/{inside_record:X}"));
    let end = session.run(INSERT).await.reports["commit"].clone();
    server.signal(Signal::SIGQUIT);
    server.child.wait().unwrap();
    server.child = Server::spawn(&server.dir);
    assert_eq!(ask(&server, &unaligned).await, format!("committed@{end}"));

    sql(&server.connect().await, "SELECT pg_switch_wal()").await.unwrap();
    let (new, newly_committed) = commit(&server, INSERT).await;
    let both = format!("{old} {new}");
    assert_eq!(settled(&server, &both).await, format!("{committed} {newly_committed}"));
    server.restart();
    assert_eq!(ask(&server, &both).await, format!("unknown {newly_committed}"));
}

#[tokio::test]
async fn a_promoted_server_answers_once_its_history_is_confirmed() {
    let (old, _old_lease, _admin) = primary("wal_keep_size = 128MB").await;
    let new = standby_of(&old);
    let (replicated, committed) = commit(&old, INSERT).await;
    until_number("the row arrives", &new.connect().await, "SELECT count(*) FROM t", 1).await;
    assert_eq!(ask(&new, &replicated).await, "pending");
    let mut early = Proxied::connect(&new, "strong").await;
    let across_promotion = early.question(&position(&new).await);
    promote(&new).await;
    let (lost, _) = commit(&old, INSERT).await;
    let (beyond_branch, _) = commit(&old, INSERT).await;
    let lease = new.lease();
    lease.open_until(3, until(LONG));
    let end = early.run(INSERT).await.reports["commit"].clone();

    let all = format!("{replicated} {lost} {beyond_branch} {across_promotion} {}", early.question("3:0/0"));
    lease.name_places(["b"]);
    lease.set_confirm(Words([1, 0]));
    assert_eq!(ask(&new, &all).await, "pending");
    let follower = standby_of(&new);
    assert_eq!(settled(&new, &all).await, format!("{committed} absent absent committed@{end} unknown"));

    let receiver = number(&follower.connect().await, "SELECT pid::bigint FROM pg_stat_wal_receiver").await;
    let receiver = Pid::from_raw(receiver as i32);
    kill(receiver, Signal::SIGSTOP).unwrap();
    let (unconfirmed, committed) =
        commit(&new, &format!("SET LOCAL synchronous_commit = local; {INSERT}")).await;
    let sessions = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'app'";
    until_number("the session ends", &new.connect().await, sessions, 0).await;
    let words = ask(&new, &format!("{lost} {unconfirmed}")).await;
    kill(receiver, Signal::SIGCONT).unwrap();
    assert_eq!(words, "absent pending");
    assert_eq!(settled(&new, &unconfirmed).await, committed);
}
