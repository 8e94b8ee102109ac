//! Write probes: which troubles they notice, and which conditions are no trouble.

use std::time::Duration;

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use regent_agent::postgres::*;
use regent_core::agent::{Answer, Filed, Probe};
use tokio::time::Instant;

use super::fixture::*;

/// Long compared to a commit. The tests do not show that a server hangs for ever.
const A_WHILE: Duration = Duration::from_millis(300);

async fn kept_session(server: &Server) -> ProbeSessions {
    let mut kept = ProbeSessions::default();
    server.keep_session(&mut kept).await;
    kept
}

/// One check of a server that answers, and the result of its test commit.
async fn look(server: &Server, kept: &mut ProbeSessions) -> (Answer, Option<Probe>) {
    let answer = server.answers(kept).await;
    let committed = server.committed(kept, Instant::now() + PATIENCE).await;
    (answer, committed.map(|(_, probe)| probe))
}

/// Checks until the server answers and commits. On a busy machine, a login can be as slow as one that waits for a lock.
async fn becomes_well(server: &Server, kept: &mut ProbeSessions) {
    let deadline = Instant::now() + PATIENCE;
    let mut found = look(server, kept).await;
    while matches!(found.0, Answer::LockedOut(_)) && Instant::now() < deadline {
        found = look(server, kept).await;
    }
    // A file may have to wait for the disk, which is no trouble.
    let commits = matches!(&found.1, Some(Probe::Committed(filed)) if !matches!(filed, Filed::Refused(_)));
    assert!(found.0 == Answer::Answered && commits, "{found:?}");
}

/// Some of the processes may be gone, because their session has ended.
fn signal(pids: &[i32], signal: Signal) {
    for pid in pids {
        match kill(Pid::from_raw(*pid), signal) {
            Ok(()) | Err(Errno::ESRCH) => {}
            Err(error) => panic!("{signal} to {pid}: {error}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_postmaster_does_not_answer_nor_do_stopped_backends() {
    let (_bench, server) = lone_primary().await;
    let mut kept = kept_session(&server).await;
    becomes_well(&server, &mut kept).await;
    let flushed = server.observe().await.flushed;
    becomes_well(&server, &mut kept).await;
    assert!(server.observe().await.flushed > flushed, "nothing was flushed");

    let postmaster = server.observe().await.pid.unwrap();
    let all = || processes_below(&server.settings().data_dir).into_iter();
    for of_postmaster in [true, false] {
        let stopped: Vec<i32> = all().filter(|pid| (*pid == postmaster) == of_postmaster).collect();
        signal(&stopped, Signal::SIGSTOP);
        {
            let mut looked = std::pin::pin!(look(&server, &mut kept));
            let early = tokio::time::timeout(A_WHILE, &mut looked).await;
            signal(&stopped, Signal::SIGCONT);
            assert!(early.is_err(), "{stopped:?} were stopped, and it said {early:?}");
            let (answer, _) = looked.await;
            assert!(matches!(answer, Answer::Answered | Answer::LockedOut(_)), "{answer:?}");
        }
        becomes_well(&server, &mut kept).await;
    }
    server.stop(Mode::Immediate, PATIENCE).await.unwrap();
    let gone = server.answers(&mut kept).await;
    assert!(matches!(gone, Answer::Failed(_)), "{gone:?}");
}

/// Clients that connect again are served, so their commits would hide that every earlier process hangs.
#[tokio::test(flavor = "multi_thread")]
async fn backends_that_are_stopped_during_a_test_commit_do_not_answer() {
    const SLOW: &str = "create function public.pg_logical_emit_message(boolean, text, text) returns void
      language sql as 'select pg_sleep(1000)';
    alter role postgres set search_path = public, pg_catalog";
    let (_bench, server) = lone_primary().await;
    sql(&server, SLOW).await;
    let mut kept = kept_session(&server).await;
    let deadline = Instant::now() + PATIENCE;
    while server.answers(&mut kept).await != Answer::Answered {
        assert!(Instant::now() < deadline, "it never answers");
    }
    let mut backends = processes_below(&server.settings().data_dir);
    backends.retain(|pid| Some(*pid) != server.postmaster_pid());
    signal(&backends, Signal::SIGSTOP);
    let early = tokio::time::timeout(A_WHILE, server.answers(&mut kept)).await;
    signal(&backends, Signal::SIGCONT);
    assert!(early.is_err(), "{early:?}");
}

/// The stopped postmaster holds the new connection of a probe up, so that this connection is younger than the fault.
#[tokio::test(flavor = "multi_thread")]
async fn backends_that_are_stopped_during_a_probe_do_not_answer() {
    let (_bench, server) = lone_primary().await;
    let mut kept = kept_session(&server).await;
    becomes_well(&server, &mut kept).await;
    let postmaster = server.postmaster_pid().unwrap();
    signal(&[postmaster], Signal::SIGSTOP);
    let mut answer = std::pin::pin!(server.answers(&mut kept));
    let before = tokio::time::timeout(A_WHILE, &mut answer).await;
    let mut backends = processes_below(&server.settings().data_dir);
    backends.retain(|pid| *pid != postmaster);
    signal(&backends, Signal::SIGSTOP);
    signal(&[postmaster], Signal::SIGCONT);
    let after = tokio::time::timeout(A_WHILE, &mut answer).await;
    signal(&backends, Signal::SIGCONT);
    assert!(before.is_err() && after.is_err(), "{before:?}, then {after:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_is_well_although_the_sessions_of_its_agent_are_stopped() {
    let (_bench, server) = lone_primary().await;
    let mut kept = kept_session(&server).await;
    becomes_well(&server, &mut kept).await;
    let mut sessions = processes_below(&server.settings().data_dir);
    sessions.retain(|pid| {
        std::fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|title| title.contains("[local]"))
    });
    assert!(!sessions.is_empty());
    signal(&sessions, Signal::SIGSTOP);
    let well = tokio::time::timeout(PATIENCE, becomes_well(&server, &mut kept)).await;
    signal(&sessions, Signal::SIGCONT);
    assert!(well.is_ok());
}

/// A look that misses a stop costs the list of the standbys that could take over.
#[tokio::test(flavor = "multi_thread")]
async fn two_looks_at_once_both_see_a_stop() {
    let (_bench, server) = lone_primary().await;
    let _session = connect(&server).await; // a smart stop waits for it
    signal(&[server.postmaster_pid().unwrap()], Signal::SIGTERM);
    until("both see it", || async {
        tokio::join!(server.is_told_to_stop(), server.is_told_to_stop()) == (true, true)
    })
    .await;
}

/// Refuses test commits with the SQLSTATE of a shut gate, and at the same moment.
const SHUT: &str = "create table tests (x int);
create function refuse() returns trigger language plpgsql as
  $$ begin raise exception 'refused' using errcode = '25006'; end $$;
create constraint trigger refuse after insert on tests deferrable initially deferred
  for each row execute function refuse();
create function public.pg_logical_emit_message(boolean, text, text) returns void language sql as
  'insert into tests values (1)';
alter role postgres set search_path = public, pg_catalog";
const OPEN: &str = "begin read write; alter table tests disable trigger refuse; commit";

#[tokio::test(flavor = "multi_thread")]
async fn a_probe_does_not_mind_clients_that_took_every_place_nor_one_that_ended_its_session() {
    let (_bench, server) = lone_primary().await;
    sql(&server, SHUT).await;
    reconfigure(&server, "default_transaction_read_only = on").await;
    let mut kept = kept_session(&server).await;

    let mut guests = Vec::new();
    while let Ok(guest) = connect_to(&server, "postgres").await {
        guests.push(guest);
    }
    // The next test commit needs the session of the refused one: there is no other.
    assert_eq!(look(&server, &mut kept).await, (Answer::Answered, Some(Probe::Barred)));
    guests[0].batch_execute(OPEN).await.unwrap();
    becomes_well(&server, &mut kept).await;
    // Without a connection of its own, an agent cannot tell whether the server commits.
    let locked_out = server.answers(&mut ProbeSessions::default()).await;
    assert!(matches!(locked_out, Answer::LockedOut(_)), "{locked_out:?}");

    let end_all = "select pg_terminate_backend(pid) from pg_stat_activity where pid <> pg_backend_pid()";
    guests[0].batch_execute(end_all).await.unwrap();
    let kept = tokio::sync::Mutex::new(kept);
    let commits =
        || async { matches!(look(&server, &mut *kept.lock().await).await, (_, Some(Probe::Committed(_)))) };
    until("it commits again", commits).await;
}

/// `DROP DATABASE` locks out new sessions for five seconds, while it waits for the others to end.
#[tokio::test(flavor = "multi_thread")]
async fn a_locked_database_is_no_dead_server() {
    let (_bench, server) = lone_primary().await;
    let mut kept = kept_session(&server).await;
    becomes_well(&server, &mut kept).await;
    let watcher = connect(&server).await;
    let guest = connect_to(&server, "template1").await.unwrap();
    let drops = tokio::spawn(async move { guest.batch_execute("drop database postgres").await });
    let waits = "select exists (select from pg_stat_activity where query like 'drop %' and state = 'active')";
    until("it waits", || async { watcher.query_one(waits, &[]).await.unwrap().get(0) }).await;
    let mut was_named = false;
    while !drops.is_finished() {
        let looked = tokio::time::timeout(Duration::from_secs(4), server.answers(&mut kept)).await;
        match looked {
            Ok(Answer::Answered) => {}
            Ok(Answer::LockedOut(why)) if why.contains("for a lock") => was_named = true,
            other => panic!("expected a sign of life, got {other:?}"),
        }
        server.committed(&mut kept, Instant::now() + PATIENCE).await;
    }
    assert!(was_named, "the lock was never named");
    assert!(drops.await.unwrap().is_err(), "the agent's sessions are there");
    becomes_well(&server, &mut kept).await;
}

/// Fails test commits and temporary files with the SQLSTATE in the table `failure`.
const FAILING: &str = "create table failure (code text);
create function fail() returns void language plpgsql as
  $$ begin raise exception 'on purpose' using errcode = (select code from failure); end $$;
create schema commits; create schema files;
create function commits.pg_logical_emit_message(boolean, text, text) returns void language sql as 'select fail()';
create function files.generate_series(int, int) returns void language sql as 'select fail()'";

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_test_counts_only_if_the_commits_of_clients_would_fail_too() {
    let (_bench, server) = lone_primary().await;
    let operator = connect(&server).await;
    operator.batch_execute(FAILING).await.unwrap();
    let fails = |schema: &str, code: &str| {
        format!(
            "insert into failure values ('{code}'); alter role postgres set search_path = {schema}, public, pg_catalog"
        )
    };
    let set = |setting: &str| format!("alter role postgres set {setting}");
    let place = server.settings().data_dir.join("base/pgsql_tmp");
    let no_directory =
        format!("copy (select) to program 'cat > /dev/null; rm -rf {0}; touch {0}'", place.display());
    for (act, expected) in [
        ("create role app; alter role postgres set role = app".to_owned(), "Committed(Written)"),
        (set("temp_file_limit = 0"), "Committed(Written)"),
        (set("lock_timeout = 1"), "Committed(Written)"),
        (set("default_transaction_read_only = on"), "Committed(Written)"),
        (fails("commits", "42501"), "Denied("),
        (fails("commits", "P0001"), "Denied("),
        (fails("commits", "53400"), "Denied("),
        (fails("commits", "53200"), "Failed("),
        (fails("commits", "58030"), "Failed("),
        ("begin; lock table pg_proc".to_owned(), "Denied(\"canceling statement due to lock timeout"),
        (fails("files", "42501"), "Committed(Denied("),
        (fails("files", "53100"), "Committed(Refused("),
        (no_directory, "Committed(Denied(\"could not create temporary file"),
    ] {
        operator.batch_execute(&act).await.unwrap();
        let (answer, probe) = settled(&server).await;
        assert!(answer == Answer::Answered && format!("{probe:?}").starts_with(expected), "{act}: {probe:?}");
        operator.batch_execute("rollback; truncate failure; alter role postgres reset all").await.unwrap();
    }
}

/// The first result of new sessions that is complete. A busy machine may take longer than a probe waits.
async fn settled(server: &Server) -> (Answer, Probe) {
    let (mut kept, deadline) = (ProbeSessions::default(), Instant::now() + PATIENCE);
    loop {
        match look(server, &mut kept).await {
            (Answer::Answered, Some(Probe::Committed(Filed::Since(_) | Filed::Untried)))
            | (Answer::LockedOut(_), _)
                if Instant::now() < deadline => {}
            (answer, probe) => return (answer, probe.expect("a test commit was made")),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_test_commit_is_made_although_idle_sessions_are_ended() {
    let (_bench, server) = lone_primary().await;
    let (operator, mut kept) = (connect(&server).await, ProbeSessions::default());
    let end = "select count(pg_terminate_backend(pid)) from pg_stat_activity where application_name = 'regent-agent'";
    for _ in 0..3 {
        becomes_well(&server, &mut kept).await;
        until("they have ended", || async {
            operator.query_one(end, &[]).await.unwrap().get::<_, i64>(0) == 0
        })
        .await;
    }
}
