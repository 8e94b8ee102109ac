//! A single server: made, started, killed, adopted, stopped.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use regent_agent::postgres::*;
use regent_core::agent::Proxied;

use super::fixture::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_starts_as_a_primary_and_says_what_it_is() {
    let bench = Bench::new();
    let server = bench.server("a");
    assert_eq!(server.directory().await.unwrap(), Directory::Missing);
    assert_eq!(server.observe().await, Observation::default());

    server.initialise().await.unwrap();
    let found = cluster(&server).await;
    assert!(found.checksums && found.rewindable && !found.standby_signal && found.is_clean());
    assert_eq!((found.timeline, found.version), (1, server.version()));

    let pid = server.start(&Role::Primary).await.unwrap();
    accepts(&server).await;
    let seen = server.observe().await;
    assert_eq!(seen.trouble, None);
    assert_eq!((seen.pid, seen.in_recovery, seen.timeline), (Some(pid), Some(false), Some(1)));
    assert_eq!((seen.system_id, seen.wal_segment), (Some(found.system_id), Some(16 << 20)));
    assert_eq!((seen.streaming_from, seen.standbys, seen.gate_armed), (None, vec![], false));
    assert!(seen.flushed > Some(Lsn(0)) && seen.pending_restart.is_empty());
    let port = || CommandLine::on(&server.settings().data_dir).value("port").to_owned();
    assert_eq!(port(), server.settings().port.to_string());

    assert_eq!(server.stop(Mode::Fast, PATIENCE).await.unwrap(), Stopped::By(Mode::Fast));
    assert_eq!(port(), "");
    assert_eq!(server.stop(Mode::Fast, PATIENCE).await.unwrap(), Stopped::WasNotRunning);
    assert_eq!(cluster(&server).await.state, ControlState::ShutDown);
}

/// Only a group of PostgreSQL's user can read Debian's key for TLS.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_has_all_groups_of_its_user_and_sessions_without_its_protection() {
    let bench = Bench::new();
    let server = bench.initialised("a").await;
    let pid = server.start(&Role::Primary).await.unwrap();
    let numbers =
        |text: &str| text.split_whitespace().filter_map(|id| id.parse().ok()).collect::<BTreeSet<u32>>();
    let said = Command::new("id").arg("-G").args(ordinary_user_name()).output().unwrap().stdout;
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let found = status.lines().filter(|line| line.starts_with("Gid:") || line.starts_with("Groups:"));
    let found: BTreeSet<u32> = found.flat_map(numbers).collect();
    assert_eq!(found, numbers(&String::from_utf8(said).unwrap()));

    let environment = std::fs::read(format!("/proc/{pid}/environ")).unwrap();
    let environment = String::from_utf8_lossy(&environment).into_owned();
    assert!(environment.contains("PG_OOM_ADJUST_FILE=/proc/self/oom_score_adj\0"), "{environment}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_postmaster_is_noticed_at_once_and_leaves_nothing_behind() {
    let (_bench, server) = lone_primary().await;
    let busy = connect(&server).await;
    // A backend that is busy for a long time.
    let work =
        tokio::spawn(async move { busy.batch_execute("select count(*) from generate_series(1, 1e9)").await });
    until("it works", || async {
        let active = "select 1 from pg_stat_activity where query like '%1e9)' and state = 'active'";
        !connect(&server).await.query(active, &[]).await.unwrap().is_empty()
    })
    .await;
    let mut pid = server.observe().await.pid.unwrap();
    assert_eq!(server.postmaster_pid(), Some(pid));

    // A busy machine can delay one notice. An agent that looked once a second would be late each time: it
    // begins to wait before the death.
    for trial in 1..=3 {
        let kill = async {
            let killed = Instant::now();
            kill_now(pid);
            killed
        };
        let (exit, killed) = tokio::join!(biased; server.wait_exit(), kill);
        let noticed = killed.elapsed();
        assert!(!exit.asked);
        eprintln!("death noticed after {noticed:?}");
        assert_eq!(exit.pid, pid);
        assert!(exit.status.is_some_and(|status| !status.success()));
        assert_eq!(server.postmaster_pid(), None, "what its gate has told counts no more");
        assert_eq!(server.observe().await, Observation::default());

        // A start on what was left behind works at once, and with permissions that PostgreSQL refuses.
        set_mode(&server.settings().data_dir, 0o755);
        pid = server.start(&Role::Primary).await.unwrap();
        accepts(&server).await;
        if noticed < Duration::from_millis(500) {
            break;
        }
        assert!(trial < 3, "{noticed:?}");
    }
    assert!(work.await.unwrap().is_err());
}

/// The control file has only the last checkpoint.
#[tokio::test(flavor = "multi_thread")]
async fn the_wal_of_a_killed_server_ends_where_its_replay_will_end() {
    let (_bench, a, b) = primary_and_standby().await;
    sql(&a, "insert into t select generate_series(1, 1000)").await;
    let committed = a.observe().await.flushed;
    until("the standby has the commit", || async { b.observe().await.flushed >= committed }).await;
    for server in [&a, &b] {
        kill_now(server.postmaster_pid().unwrap());
        server.wait_exit().await;
        server.stop(Mode::Immediate, PATIENCE).await.unwrap(); // ends the processes that are left
        let (found, end) = server.wal_end().await.unwrap().unwrap();
        assert_eq!(found, cluster(server).await);

        server.start(&Role::Standby { upstream: None }).await.unwrap();
        until("it has replayed all", || async { server.observe().await.asks }).await;
        let replayed = server.observe().await.replayed;
        // The last record may go on in the next page, after a header of up to 40 bytes.
        let expected = Some(end)..=Some(Lsn(end.0 + 40));
        assert!(replayed >= committed && expected.contains(&replayed), "{committed:?}, {end}, {replayed:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crashed_backend_ends_the_server_instead_of_restarting_it_silently() {
    let (_bench, server) = lone_primary().await;
    let victim = connect(&server).await;
    let pid: i32 = victim.query_one("select pg_backend_pid()", &[]).await.unwrap().get(0);
    kill_now(pid);
    let exit = tokio::time::timeout(PATIENCE, server.wait_exit()).await.unwrap();
    assert!(!exit.status.unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_limit_for_statements_ends_no_checkpoint() {
    let (_bench, server) = lone_primary().await;
    sql(&server, "create table big as select generate_series(1, 100000) as x").await;
    sql(&server, "alter role postgres set statement_timeout = '1ms'").await;
    server.checkpoint().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_agent_adopts_without_touching() {
    let bench = Bench::new();
    let settings = bench.settings("a");
    let before = Server::new(settings.clone()).unwrap();
    before.initialise().await.unwrap();
    let pid = before.start(&Role::Primary).await.unwrap();
    accepts(&before).await;
    let started = started_at(&before).await;
    drop(before);

    let after = Server::new(settings).unwrap();
    assert_eq!(after.observe().await.pid, None);
    assert_eq!(after.adopt().await.unwrap(), Adopted::Running { pid });
    assert_eq!(after.observe().await.pid, Some(pid));
    assert_eq!(started_at(&after).await, started);
    assert!(
        matches!(after.start(&Role::Primary).await, Err(PostgresError::Running { pid: p, .. }) if p == pid)
    );

    kill_now(pid);
    assert_eq!(tokio::time::timeout(PATIENCE, after.wait_exit()).await.unwrap().pid, pid);
    assert!(matches!(after.adopt().await.unwrap(), Adopted::NotRunning { .. }));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_an_operator_has_started_is_supervised() {
    let bench = Bench::new();
    let settings = bench.settings("a");
    let (agent, operator) = (Server::new(settings.clone()).unwrap(), Server::new(settings).unwrap());
    agent.initialise().await.unwrap();
    assert_eq!(agent.notice_start().await, None, "none runs");
    let pid = operator.start(&Role::Primary).await.unwrap();
    assert_eq!(agent.notice_start().await, Some(pid));
    assert_eq!(agent.notice_start().await, None, "it is known");
    accepts(&agent).await;
    kill_now(pid);
    assert_eq!(tokio::time::timeout(PATIENCE, agent.wait_exit()).await.unwrap().pid, pid);
}

/// The role, the gate and the standbys that commits wait for are as SQL says. The position may be older.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_agent_that_is_locked_out_learns_from_files_what_it_needs() {
    let bench = Bench::new();
    let primary = with_gate(&bench).await;
    let standby = bench.standby("b", &primary).await;
    let names = Synchronous::First { count: 1, names: vec!["b".into()] };
    primary.set_synchronous_names(&names).await.unwrap();

    let known = |of: &Observation| {
        (of.pid, of.in_recovery, of.timeline, of.system_id, of.synchronous.clone(), of.gate_armed)
    };
    for server in [&standby, &primary] {
        let pid = server.observe().await.pid.unwrap();
        std::fs::write(server.settings().data_dir.join("pg_hba.conf"), "local all all reject\n").unwrap();
        send_signal(pid, Signal::SIGHUP);
        let seen = until_some("a new agent is locked out", async || {
            let new = Server::new(server.settings().clone()).unwrap();
            new.adopt().await.unwrap();
            Some(new.observe().await).filter(|seen| seen.locked_out.is_some())
        })
        .await;
        let by_sql = server.observe().await;
        assert!(seen.locked_out.as_ref().is_some_and(|why| why.contains("reject")), "{seen:?}");
        assert_eq!(known(&seen), known(&by_sql));
        assert!(seen.flushed > Some(Lsn(0)) && seen.flushed <= by_sql.flushed, "{seen:?}, {by_sql:?}");
    }
}

async fn started_at(server: &Server) -> String {
    value(server, "select pg_postmaster_start_time()::text").await
}

/// PostgreSQL checks only whether any process has the number in its lock files, and by itself would refuse to
/// start.
#[tokio::test(flavor = "multi_thread")]
async fn lock_files_whose_number_belongs_to_no_server_stop_no_start() {
    let (_bench, server) = lone_primary().await;
    let settings = server.settings();
    let socket_lock = settings.socket_dir.join(format!(".s.PGSQL.{}.lock", settings.port));
    let locks = [settings.data_dir.join("postmaster.pid"), socket_lock];
    for ended in [false, true] {
        let pid = server.observe().await.pid.unwrap();
        kill_now(pid);
        server.wait_exit().await;

        // Another process of the same user has the number. Once it has ended, it still waits to be reaped.
        let mut other = as_ordinary_user("sleep").arg("600").spawn().unwrap();
        for lock in &locks {
            let text = std::fs::read_to_string(lock).unwrap();
            std::fs::write(lock, text.replacen(&pid.to_string(), &other.id().to_string(), 1)).unwrap();
        }
        if ended {
            other.kill().unwrap();
        }

        assert!(matches!(server.adopt().await.unwrap(), Adopted::NotRunning { .. }));
        let started = server.start(&Role::Primary).await;
        let spared = ended || other.try_wait().unwrap().is_none();
        other.kill().unwrap();
        other.wait().unwrap();
        started.unwrap();
        assert!(spared, "the process that only has the number was ended");
        accepts(&server).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lock_files_that_are_torn_or_name_a_thread_stop_no_start() {
    let (_bench, server) = lone_primary().await;
    let settings = server.settings();
    let socket_lock = settings.socket_dir.join(format!(".s.PGSQL.{}.lock", settings.port));
    let thread = tokio::spawn(async { nix::unistd::gettid() }).await.unwrap();
    for contents in [String::new(), "\0".repeat(90), format!("{thread}\n/ha")] {
        kill_server(&server).await;
        std::fs::write(settings.data_dir.join("postmaster.pid"), &contents).unwrap();
        std::fs::write(&socket_lock, &contents).unwrap();
        std::fs::write(settings.data_dir.join("postmaster.opts"), "").unwrap();
        assert!(matches!(server.adopt().await.unwrap(), Adopted::NotRunning { .. }), "{contents:?}");
        start_primary(&server).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_gets_harder_until_it_helps() {
    let (_bench, server) = lone_primary().await;
    let pid = server.observe().await.pid.unwrap();
    // A stopped process reacts to no signal but SIGKILL. After that, too, it has only this long to end.
    send_signal(pid, Signal::SIGSTOP);
    let stopped = server.stop(Mode::Fast, Duration::from_secs(1)).await.unwrap();
    assert_eq!(stopped, Stopped::By(Mode::Killed));
    // A process that is ending has no program any more, which is what counts. It keeps its directory for a
    // moment longer.
    until("none is left", || async { processes_below(&server.settings().data_dir).is_empty() }).await;

    server.start(&Role::Primary).await.unwrap();
    let asked = Instant::now();
    assert_eq!(server.stop(Mode::Immediate, PATIENCE).await.unwrap(), Stopped::By(Mode::Immediate));
    eprintln!("immediate stop took {:?}", asked.elapsed());
    let exit = server.wait_exit().await;
    assert!(exit.asked && exit.status.is_some(), "{exit:?}");
    let again = tokio::time::timeout(Duration::from_millis(50), server.wait_exit()).await;
    assert!(again.is_err(), "one end was reported twice");
}

#[tokio::test(flavor = "multi_thread")]
async fn synchronous_names_are_soon_in_force_and_what_beats_them_is_said() {
    let (_bench, server) = lone_primary().await;
    let names = Synchronous::First { count: 1, names: vec!["b".into(), "c".into()] };
    server.set_synchronous_names(&names).await.unwrap();
    // A commit learns from the checkpointer that it has to wait. The checkpointer reads the file when it gets
    // to it.
    let rows = std::cell::Cell::new(0);
    until("a commit waits for a standby that is not there", || async {
        rows.set(rows.get() + 1);
        let client = connect(&server).await;
        let commit = client.batch_execute("insert into t values (1)");
        tokio::time::timeout(Duration::from_millis(200), commit).await.is_err()
    })
    .await;
    server.set_synchronous_names(&Synchronous::Off).await.unwrap();
    shows_rows(&server, rows.get()).await;

    // The error names the setting that overrides the file, and its place.
    sql(&server, "alter system set synchronous_standby_names = 'z'").await;
    let error = server.set_synchronous_names(&names).await.unwrap_err().to_string();
    assert!(error.contains("postgresql.auto.conf") && error.contains("\"z\""), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gate_is_armed_whatever_alter_system_says() {
    let bench = Bench::new();
    let server = with_gate(&bench).await;
    assert!(server.observe().await.gate_armed);

    sql(&server, "alter system set shared_preload_libraries = ''").await;
    sql(&server, "alter system set regent.lease_file = '/elsewhere'").await;
    reconfigure(&server, "max_wal_senders = 3").await;
    until("the change waits", || async { server.observe().await.pending_restart == ["max_wal_senders"] })
        .await;
    server.stop(Mode::Fast, PATIENCE).await.unwrap();
    start_primary(&server).await;
    let seen = server.observe().await;
    assert!(seen.gate_armed && seen.pending_restart.is_empty(), "{seen:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn proxied_sessions_are_seen_if_the_gate_tells_of_them() {
    let (_bench, server) = lone_primary().await;
    assert_eq!(server.observe().await.proxied, Proxied::None);
    for (word, expected) in [("idle", Proxied::Idle), ("busy", Proxied::Busy)] {
        sql(&server, &format!("alter database postgres set regent.proxied = {word}")).await;
        server.stop(Mode::Fast, PATIENCE).await.unwrap();
        start_primary(&server).await;
        assert_eq!(server.observe().await.proxied, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_frees_no_temporary_file_that_is_held() {
    let (_bench, server) = lone_primary().await;
    let client = connect(&server).await;
    client.batch_execute("create temp table notes (id int primary key)").await.unwrap();
    let index = client.query_one("select pg_relation_filepath('notes_pkey')", &[]).await.unwrap();
    let file = server.settings().data_dir.join(index.get::<_, &str>(0)).canonicalize().unwrap();

    server.hold_temporary_files(3 * PATIENCE).await;
    until("the file is held", || async { is_open(&file) }).await;
    server.stop(Mode::Fast, PATIENCE).await.unwrap();
    server.start(&Role::Primary).await.unwrap();
    accepts(&server).await;
    assert!(is_open(Path::new(&format!("{} (deleted)", file.display()))));
}

fn is_open(file: &Path) -> bool {
    let mut descriptors = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
    descriptors.any(|descriptor| descriptor.path().read_link().is_ok_and(|target| target == file))
}

#[tokio::test]
async fn sessions_have_a_lower_priority_than_the_agent() {
    regent_runtime::priority::raise();
    let (_bench, server) = lone_primary().await;
    let of_session: String = value(&server, "select pg_read_file('/proc/self/stat')").await;
    let of_agent = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
    let [session, agent] = [of_session, of_agent]
        .map(|stat| stat.rsplit_once(") ").unwrap().1.split(' ').nth(16).unwrap().parse::<i32>().unwrap());
    assert!(session >= (agent + 5).clamp(0, 19), "nice {session} beside {agent}");
}
