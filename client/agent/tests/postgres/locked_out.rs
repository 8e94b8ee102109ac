//! A server that refuses only its agent is alive. The agent names the cause, also one that starts meanwhile.

use std::fs;
use std::os::unix::net::UnixListener;
use std::time::Duration;

use nix::sys::signal::Signal;
use regent_agent::postgres::*;
use regent_core::agent::Answer;
use tokio_postgres::Client;

use super::fixture::*;

/// A session that stays when the agent's database is closed.
async fn operator(server: &Server) -> Client {
    connect_to(server, "template1").await.unwrap()
}

async fn new_agent(server: &Server, sql_timeout: Duration) -> Server {
    let agent = Server::new(Settings { sql_timeout, ..server.settings().clone() }).unwrap();
    agent.adopt().await.unwrap();
    agent
}

/// Waits for an answer to a probe without an earlier session.
async fn until_answer(server: &Server, what: &str, is_expected: impl Fn(&Answer) -> bool) {
    until(what, || async { is_expected(&server.answers(&mut ProbeSessions::default()).await) }).await;
}

/// The probe and the observation of a new agent both give this reason, and the role is known.
async fn is_locked_out(server: &Server, reason: &str, is_standby: bool) {
    until_answer(server, reason, |answer| {
        assert!(!matches!(answer, Answer::Failed(_)), "{reason}: {answer:?}");
        matches!(answer, Answer::LockedOut(why) if why.contains(reason))
    })
    .await;
    let seen = new_agent(server, PATIENCE).await.observe().await;
    assert!(seen.locked_out.as_ref().is_some_and(|why| why.contains(reason)), "{reason}: {seen:?}");
    assert_eq!(seen.in_recovery, Some(is_standby), "{reason}");
}

fn write_rules(server: &Server, rules: &str) {
    fs::write(server.settings().data_dir.join("pg_hba.conf"), rules).unwrap();
    send_signal(server.postmaster_pid().unwrap(), Signal::SIGHUP);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cause_of_a_refused_login_is_named() {
    let (_bench, server) = lone_primary().await;
    let operator = operator(&server).await;
    let missing = "set session_preload_libraries = missing";
    for (act, remedy, reason) in [
        (
            "database postgres allow_connections false",
            "database postgres allow_connections true",
            "accepting",
        ),
        ("role postgres nologin", "role postgres login", "to log in (28000). Check the role"),
        (&format!("database postgres {missing}"), "database postgres reset all", "Check the role postgres"),
        (&format!("role postgres {missing}"), "role postgres reset all", "could not access file"),
    ] {
        operator.batch_execute(&format!("alter {act}")).await.unwrap();
        is_locked_out(&server, reason, false).await;
        operator.batch_execute(&format!("alter {remedy}")).await.unwrap();
    }

    // The same error is a failure if every client gets it.
    for (change, fails) in [(missing, true), ("reset session_preload_libraries", false)] {
        operator.batch_execute(&format!("alter system {change}")).await.unwrap();
        operator.batch_execute("select pg_reload_conf()").await.unwrap();
        until_answer(&server, change, |answer| matches!(answer, Answer::Failed(_)) == fails).await;
    }

    let file = server.settings().data_dir.join("pg_hba.conf");
    let rules = fs::read_to_string(&file).unwrap();
    for method in ["scram-sha-256", "password", "reject"] {
        write_rules(&server, &format!("# first\nlocal all all {method}\n{rules}"));
        let line = format!("line 2 of {} (`local all all {method}`)", file.display());
        is_locked_out(&server, &line, false).await;
    }

    // Debian's line lets in only the user of PostgreSQL. An agent that runs as root logs in as that user.
    if ordinary_user_name() == Some("postgres") {
        write_rules(&server, "local all postgres peer\n");
        until_answer(&server, "root is let in", |answer| *answer == Answer::Answered).await;
    }

    write_rules(&server, &rules);
    until_answer(&server, "it is let in", |answer| *answer == Answer::Answered).await;
    let socket = server.settings().socket_dir.join(format!(".s.PGSQL.{}", server.settings().port));
    fs::remove_dir_all(&server.settings().socket_dir).unwrap();
    is_locked_out(&server, "is gone. A restart makes it again: run `pg_ctl stop", false).await;
    // A backup of the directory has brought back a socket without a listener.
    fs::create_dir(&server.settings().socket_dir).unwrap();
    drop(UnixListener::bind(socket).unwrap());
    is_locked_out(&server, "A restart makes it again", false).await;
}

/// The agent does not write the rules of an adopted server.
#[tokio::test(flavor = "multi_thread")]
async fn an_adopted_server_that_starts_with_a_wrong_line_is_known_to_run() {
    let (_bench, made) = lone_primary().await;
    write_rules(&made, "local all all scram-sha-256\n");
    made.stop(Mode::Fast, PATIENCE).await.unwrap();
    let server = Server::new(Settings { own: Some(Own::default()), ..made.settings().clone() }).unwrap();
    server.start(&Role::Standby { upstream: None }).await.unwrap();
    until("it has recovered", || async { server.observe().await.locked_out.is_some() }).await;
    is_locked_out(&server, "line 1 of", true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_locked_catalogue_keeps_only_the_agent_out_and_takes_no_connections() {
    let (_bench, server) = lone_primary().await;
    let (holder, watcher) = (connect(&server).await, operator(&server).await);
    holder.batch_execute("begin; lock table pg_class").await.unwrap();
    let agent = new_agent(&server, Duration::from_millis(300)).await;
    let mut kept = ProbeSessions::default();
    for _ in 0..3 {
        let answer = agent.answers(&mut kept).await;
        assert!(matches!(&answer, Answer::LockedOut(why) if why.contains("for a lock")), "{answer:?}");
        until("the role is known", || async { agent.observe().await.in_recovery == Some(false) }).await;
    }
    let waiting = watcher.query_one("select count(*) from pg_locks where not granted", &[]).await.unwrap();
    assert!(waiting.get::<_, i64>(0) <= 2, "one for the probe and one for the observation: {waiting:?}");
    holder.batch_execute("rollback").await.unwrap();
    accepts(&agent).await;
}
