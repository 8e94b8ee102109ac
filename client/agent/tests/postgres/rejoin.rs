//! An old primary, or a server with another database, becomes a standby.

use std::os::unix::fs::MetadataExt;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use regent_agent::postgres::*;

use super::fixture::*;

/// Two instances. `a` was killed with a row that `b` never received. `b` was promoted since.
pub async fn diverged() -> (Bench, Server, Server) {
    let bench = Bench::new();
    let (a, b) = diverged_on(&bench).await;
    (bench, a, b)
}

pub async fn diverged_on(bench: &Bench) -> (Server, Server) {
    let a = bench.primary("a").await;
    let b = bench.standby("b", &a).await;
    diverge(&a, &b).await;
    (a, b)
}

async fn diverge(a: &Server, b: &Server) {
    b.detach().await.unwrap();
    until("it is alone", || async { a.observe().await.standbys.is_empty() }).await;
    sql(a, "insert into t values (1)").await;
    kill_server(a).await;
    promote(b).await;
    sql(b, "insert into t values (2), (3)").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_primary_with_more_log_is_rewound() {
    let (_bench, a, b) = diverged().await;
    // The checkpoint is not awaited first, because a rewind must wait for it by itself.
    let new = at(&b);
    let (rewound, checkpointed) = tokio::join!(a.rewind_from(&new, None), b.checkpoint());
    checkpointed.unwrap();
    match rewound.unwrap() {
        Rewind::Rewound { diverged_at, timeline: 1 } => assert!(diverged_at > Lsn(0)),
        other => panic!("expected to be rewound on timeline 1, got {other:?}"),
    }
    start_standby(&a, &b).await;
    shows_rows(&a, 2).await;
    assert_eq!(a.observe().await.timeline, Some(2));
    assert!(matches!(a.rewind_from(&at(&b), None).await, Err(PostgresError::Running { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_keeps_its_configuration_in_a_rewind_and_in_a_new_copy() {
    const NAMES: [&str; 5] =
        ["postgresql.auto.conf", "conf.d/machine.conf", "pg_hba.conf", "postgresql.conf", "keys/own.key"];
    let (_bench, a, b) = diverged().await;
    b.checkpoint().await.unwrap();
    for (server, name) in [(&a, "a"), (&b, "b")] {
        let (dir, like) = (&server.settings().data_dir, server.settings().data_dir.metadata().unwrap());
        for file in NAMES.map(|file| dir.join(file)) {
            let parent = file.parent().unwrap();
            std::fs::create_dir_all(parent).unwrap();
            let mut text = std::fs::read_to_string(&file).unwrap_or_default() + &format!("# of {name}\n");
            if file.ends_with("postgresql.conf") {
                text += "include_dir 'conf.d'\nssl_key_file = 'keys/own.key'\n";
            }
            std::fs::write(&file, text).unwrap();
            for path in [parent, &file] {
                std::os::unix::fs::chown(path, Some(like.uid()), Some(like.gid())).unwrap();
            }
        }
    }
    let is_own = |after: &str| {
        for name in NAMES {
            let text = std::fs::read_to_string(a.settings().data_dir.join(name)).unwrap();
            assert!(text.contains("# of a") && !text.contains("# of b"), "{name} after {after}: {text}");
        }
    };
    assert!(matches!(a.rewind_from(&at(&b), None).await.unwrap(), Rewind::Rewound { .. }));
    is_own("a rewind");
    a.clone_from(&at(&b), &mut |_| ()).await.unwrap();
    is_own("a copy");
    start_standby(&a, &b).await;
}

/// As if `b` had been copied after the fork. Only the archive has the first file of its timeline.
#[tokio::test(flavor = "multi_thread")]
async fn a_rewound_server_has_no_wal_of_its_own_to_fall_back_on() {
    let (bench, a, b) = diverged().await;
    sql(&b, "select pg_switch_wal()").await;
    b.checkpoint().await.unwrap();
    let names = std::fs::read_dir(bench.path("b/pg_wal")).unwrap().map(|entry| entry.unwrap().file_name());
    let names = names.map(|name| name.into_string().unwrap());
    let fork = names.filter(|name| name.len() == 24 && name.starts_with("00000002")).min().unwrap();
    let former = fork.replacen("00000002", "00000001", 1);
    std::fs::rename(bench.path("b/pg_wal").join(&fork), bench.path(&fork)).unwrap();
    let _ = std::fs::remove_file(bench.path("b/pg_wal").join(&former)); // its promotion may have renamed it
    let command = format!("restore_command = 'cp {}/%f %p'\n", bench.path("").display());
    std::fs::write(bench.path("a/postgresql.auto.conf"), command).unwrap();

    let rewind = a.rewind_from(&at(&b), None).await.unwrap();
    assert!(matches!(rewind, Rewind::Rewound { .. }), "{rewind:?}");
    assert!(!bench.path("a/pg_wal").join(former).exists(), "it has the row that only a had");
    start_standby(&a, &b).await;
    shows_rows(&a, 2).await;
}

/// The last common checkpoint began in one WAL file and ended in the next. The new primary has only the second.
#[tokio::test(flavor = "multi_thread")]
async fn a_rewound_server_without_its_first_wal_is_copied_at_once() {
    let (bench, a) = lone_primary().await;
    let b = new_standby(bench.settings_with("b", &LITTLE_WAL), &a).await;
    until("a checkpoint spans two files", || async {
        sql(&a, "drop table if exists filler; create table filler as select generate_series(1, 200000)")
            .await;
        let switch = sql(&a, "select pg_sleep(random() / 50), txid_current(), pg_switch_wal()");
        tokio::join!(sql(&a, "checkpoint"), switch);
        value(&a, "select redo_wal_file < pg_walfile_name(checkpoint_lsn) from pg_control_checkpoint()").await
    })
    .await;
    let first: String = value(&a, "select redo_wal_file from pg_control_checkpoint()").await;
    sql(&a, "insert into t values (0)").await;
    shows_rows(&b, 1).await;
    diverge(&a, &b).await;
    b.checkpoint().await.unwrap();

    let error = a.rewind_from(&at(&b), None).await.unwrap_err().to_string();
    assert!(error.contains(&first) && error.contains("copied again"), "{error}");
    assert!(a.half_rewound());
    a.clone_from(&at(&b), &mut |_| ()).await.unwrap();
    start_standby(&a, &b).await;
    shows_rows(&a, 3).await;
}

/// As on Debian. The old primary was killed, so it has to recover with its configuration before the rewind.
#[tokio::test(flavor = "multi_thread")]
async fn an_old_primary_with_its_configuration_elsewhere_is_rewound() {
    let (bench, a, b) = diverged().await;
    b.checkpoint().await.unwrap();
    std::fs::create_dir(bench.path("etc")).unwrap();
    let config_file = bench.path("etc/postgresql.conf");
    let (data_dir, inside) = (&a.settings().data_dir, a.settings().data_dir.join("postgresql.conf"));
    // What it includes stays in the data directory, the size of the WAL to keep among it.
    let text = std::fs::read_to_string(&inside).unwrap();
    std::fs::write(&config_file, text.replace("'regent", &format!("'{}/regent", data_dir.display())))
        .unwrap();
    std::fs::remove_file(inside).unwrap();
    let own = Own { config_file: Some(config_file), ..Own::default() };
    let a = Server::new(Settings { own: Some(own), ..a.settings().clone() }).unwrap();
    let rewound = a.rewind_from(&at(&b), None).await.unwrap();
    assert!(matches!(rewound, Rewind::Rewound { timeline: 1, .. }), "{rewound:?}");
    start_standby(&a, &b).await;
}

/// Two instances. The standby `c` has one row more than `b`, which was promoted since. The primary that wrote
/// the row is gone.
async fn overtaken() -> (Bench, Server, Server) {
    let (bench, a, b) = primary_and_standby().await;
    let c = bench.standby("c", &a).await;
    b.detach().await.unwrap();
    until("only c streams", || async { a.observe().await.standbys.len() == 1 }).await;
    sql(&a, "insert into t values (1)").await;
    shows_rows(&c, 1).await;
    kill_server(&a).await;
    promote(&b).await;
    b.checkpoint().await.unwrap();
    (bench, b, c)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_standby_that_went_too_far_is_rewound() {
    let (_bench, b, c) = overtaken().await;
    kill_server(&c).await;
    assert!(matches!(c.rewind_from(&at(&b), None).await.unwrap(), Rewind::Rewound { timeline: 1, .. }));
    start_standby(&c, &b).await;
    assert_eq!(count(&c).await, 0);
}

/// The standby is killed when it has just read of the new timeline. Only its WAL shows how far it went.
/// PostgreSQL would go on from there on the new timeline, as if the WAL there followed.
#[tokio::test(flavor = "multi_thread")]
async fn a_killed_standby_that_went_too_far_is_not_spliced() {
    let (_bench, b, c) = overtaken().await;
    c.follow(&at(&b)).await.unwrap();
    let history = c.settings().data_dir.join("pg_wal/00000002.history");
    until("it has read of the new timeline", || async { history.exists() }).await;
    kill_server(&c).await;
    stays_on_its_timeline(&c, &b).await;
}

/// The standby has heard of no new timeline. But the archive has the history of that timeline, and nothing
/// more yet.
#[tokio::test(flavor = "multi_thread")]
async fn an_archive_splices_no_standby_either() {
    let (bench, b, c) = overtaken().await;
    kill_server(&c).await;
    let archive = bench.path("archive");
    std::fs::create_dir(&archive).unwrap();
    std::fs::copy(b.settings().data_dir.join("pg_wal/00000002.history"), archive.join("00000002.history"))
        .unwrap();
    set_mode(archive.join("00000002.history"), 0o644);
    let mut settings = c.settings().clone();
    let asked = archive.join("asked");
    std::fs::write(&asked, "").unwrap();
    set_mode(&asked, 0o666);
    let command = format!(
        "cd \"$PWD\"; echo '%f -> %p 100%%' >> '{}'; cp {}/%f \"%p\"",
        asked.display(),
        archive.display()
    );
    settings.parameters.insert("restore_command".into(), command);
    let c = Server::new(settings).unwrap();
    stays_on_its_timeline(&c, &b).await;
    // The standby gets the rest of the archive: the files that it asks for are put where they belong.
    appears_in(&asked, "00000001").await;
    let asked = std::fs::read_to_string(asked).unwrap();
    assert!(!asked.contains("history") && asked.contains("-> pg_wal/RECOVERYXLOG 100%"), "{asked}");
}

/// The standby has received WAL beyond the branch, and replayed it to before the branch, with ends of
/// segments between. The old primary does not answer, as after the loss of a region. While a receiver runs,
/// PostgreSQL would go over to the new timeline at the end of a segment.
#[tokio::test(flavor = "multi_thread")]
async fn a_standby_that_replays_late_is_not_spliced() {
    let (bench, a, b) = primary_and_standby().await;
    let c = bench.standby("c", &a).await;
    sql(&c, "select pg_wal_replay_pause()").await;
    for row in 0..3 {
        sql(&a, &format!("insert into t values ({row})")).await;
        sql(&a, "select pg_switch_wal()").await;
    }
    shows_rows(&b, 3).await;
    b.detach().await.unwrap();
    until("only c streams", || async { a.observe().await.standbys.len() == 1 }).await;
    sql(&a, "insert into t values (3)").await;
    let written = a.observe().await.flushed;
    until("c has it", || async { c.observe().await.flushed >= written }).await;
    for pid in processes_below(&a.settings().data_dir) {
        send_signal(pid, Signal::SIGSTOP);
    }
    promote(&b).await;
    sql(&b, "create table more as select generate_series(1, 10000)").await;
    c.follow(&at(&b)).await.unwrap();
    let seen = c.observe().await;
    assert!(seen.streaming_from.is_none() && seen.flushed >= written, "{seen:?}");
    assert!(!seen.asks, "its replay is paused: {seen:?}");
    sql(&c, "select pg_wal_replay_resume()").await;
    turns_in_vain(&c).await;
    assert_eq!(count(&c).await, 4);
    until("it waits for more", || async { c.observe().await.asks }).await;
}

/// Starts the server. It must never count as on the timeline of the other server, which has gone further.
async fn stays_on_its_timeline(server: &Server, other: &Server) {
    sql(other, "create table more as select generate_series(1, 10000)").await;
    server.start(&Role::Standby { upstream: Some(at(other)) }).await.unwrap();
    turns_in_vain(server).await;
    assert_eq!(count(server).await, 1);
}

/// Waits until the standby has tried many times to turn to the new timeline. While connected, it counts as
/// streaming until it has learnt of that timeline. It is never on it.
async fn turns_in_vain(server: &Server) {
    let turning = std::cell::Cell::new(0);
    until("it has tried to turn many times", || async {
        let seen = server.observe().await;
        assert!(seen.timeline.is_none_or(|timeline| timeline == 1), "{seen:?}");
        let status = seen.streaming_from.map(|from| from.status);
        turning.set(turning.get() + usize::from(status.as_deref() == Some("turning")));
        turning.get() >= 10
    })
    .await;
}

/// The standby has read of the new timeline, which has no place for its WAL. The server that it should be
/// made like may be lost. So the standby starts again, serves reads, and can be promoted.
#[tokio::test(flavor = "multi_thread")]
async fn a_standby_that_went_too_far_starts_again() {
    let (_bench, b, c) = overtaken().await;
    c.follow(&at(&b)).await.unwrap();
    let history = c.settings().data_dir.join("pg_wal/00000002.history");
    until("it has read of the new timeline", || async { history.exists() }).await;
    c.stop(Mode::Fast, PATIENCE).await.unwrap();
    c.start(&Role::Standby { upstream: None }).await.unwrap();
    accepts(&c).await;
    assert!(!history.exists());
    c.promote_onto(3).await.unwrap();
    becomes_primary(&c).await;
    assert_eq!((c.observe().await.timeline, count(&c).await), (Some(3), 1));
}

/// Two standbys that were promoted from the same place, without knowledge of each other. Both call their
/// timeline 2.
pub async fn twins() -> (Bench, Server, Server) {
    let (bench, a, b) = primary_and_standby().await;
    let c = bench.standby("c", &a).await;
    kill_server(&a).await;
    for twin in [&b, &c] {
        promote(twin).await;
    }
    (bench, b, c)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_twin_of_the_upstreams_timeline_is_not_taken_for_it() {
    let (bench, b, c) = twins().await;
    for twin in [&b, &c] {
        sql(twin, "insert into t values (1)").await;
        twin.checkpoint().await.unwrap();
    }
    b.stop(Mode::Fast, PATIENCE).await.unwrap();
    match b.rewind_from(&at(&c), None).await.unwrap() {
        Rewind::Failed { reason } => assert!(reason.contains("timeline 2"), "{reason}"),
        other => panic!("expected to be told apart, got {other:?}"),
    }
    // A server that really shares the timeline needs no rewind.
    let d = bench.standby("d", &c).await;
    d.stop(Mode::Fast, PATIENCE).await.unwrap();
    assert_eq!(d.rewind_from(&at(&c), None).await.unwrap(), Rewind::NotNeeded);
}

/// The standby's receiver works all the time, on the part of the old timeline that the new primary has.
#[tokio::test(flavor = "multi_thread")]
async fn a_standby_that_went_too_far_never_counts_as_on_the_new_timeline() {
    let (_bench, b, c) = overtaken().await;
    c.follow(&at(&b)).await.unwrap();
    turns_in_vain(&c).await;
}

/// `a` was rewound to `b`, and `b` is lost before `a` has its last WAL. The next primary never had that WAL.
#[tokio::test(flavor = "multi_thread")]
async fn a_rewound_server_that_needs_wal_of_a_lost_one_is_to_be_copied_again() {
    let (bench, a, b) = diverged().await;
    let c = bench.standby("c", &b).await;
    c.detach().await.unwrap();
    until("b is alone", || async { b.observe().await.standbys.is_empty() }).await;
    sql(&b, "insert into t values (4)").await;
    b.checkpoint().await.unwrap();
    assert!(matches!(a.rewind_from(&at(&b), None).await.unwrap(), Rewind::Rewound { .. }));
    a.expect_reachable(&at(&b)).await.unwrap();
    kill_server(&b).await;
    a.expect_reachable(&at(&c)).await.unwrap(); // a standby proves nothing
    promote(&c).await;

    let error = a.expect_reachable(&at(&c)).await.unwrap_err().to_string();
    assert!(error.contains("copied again"), "{error}");
    assert!(a.half_rewound());
    a.clone_from(&at(&c), &mut |_| ()).await.unwrap();
    start_standby(&a, &c).await;
}

/// The rewind began at the checkpoint of an earlier copy. PostgreSQL replays the end of that one, and then
/// takes the backup for complete. But it still lacks WAL up to the end of the rewind.
#[tokio::test(flavor = "multi_thread")]
async fn a_rewound_server_is_a_copy_until_it_answers() {
    let (_bench, a, b) = diverged().await;
    b.checkpoint().await.unwrap();
    assert!(matches!(a.rewind_from(&at(&b), None).await.unwrap(), Rewind::Rewound { .. }));
    // `pg_rewind` copies WAL first, so what was written meanwhile is missing.
    let there = std::fs::read_dir(a.settings().data_dir.join("pg_wal")).unwrap().flatten();
    for file in there.filter(|file| file.file_name().to_string_lossy().starts_with("000000020000")) {
        std::fs::remove_file(file.path()).unwrap();
    }
    kill_server(&b).await;

    a.start(&Role::Standby { upstream: Some(at(&b)) }).await.unwrap();
    let error = tokio::time::timeout(PATIENCE, a.wait_until_stuck(&at(&b))).await.expect("it is stuck");
    assert!(error.to_string().contains("does not send the WAL"), "{error}");
    a.follow(&at(&b)).await.unwrap(); // too early: it does not answer yet
    a.stop(Mode::Immediate, PATIENCE).await.unwrap();
    assert!(!cluster(&a).await.consistent, "it would confirm commits after its next start");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clean_old_primary_needs_no_rewind() {
    let (_bench, a, b) = primary_and_standby().await;
    a.stop(Mode::Fast, PATIENCE).await.unwrap();
    promote(&b).await;
    sql(&b, "insert into t values (2)").await;
    assert_eq!(a.rewind_from(&at(&b), None).await.unwrap(), Rewind::NotNeeded);
    start_standby(&a, &b).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_be_rewound_is_cloned_and_the_old_directory_kept() {
    let bench = Bench::new();
    let b = bench.primary("b").await;
    let stranger = bench.primary("a").await;
    let old = stranger.observe().await.system_id.unwrap();
    assert_eq!(b.ask(&at(&stranger)).await.unwrap().system_id, old);
    assert!(matches!(stranger.clone_from(&at(&b), &mut |_| ()).await, Err(PostgresError::Running { .. })));
    stranger.stop(Mode::Fast, PATIENCE).await.unwrap();
    match stranger.rewind_from(&at(&b), None).await.unwrap() {
        Rewind::Failed { reason } => assert!(reason.contains("system identifier"), "{reason}"),
        other => panic!("expected a failure, got {other:?}"),
    }
    assert_eq!(cluster(&stranger).await.system_id, old);

    let kept = stranger.clone_from(&at(&b), &mut |_| ()).await.unwrap().replaced.unwrap();
    assert_ne!(cluster(&stranger).await.system_id, old);
    assert_eq!(stranger.replaced().unwrap(), std::slice::from_ref(&kept));
    let there = Settings { data_dir: kept, ..stranger.settings().clone() };
    assert_eq!(cluster(&Server::new(there).unwrap()).await.system_id, old);
    start_standby(&stranger, &b).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clone_that_fails_midway_leaves_the_old_directory_untouched() {
    let bench = Bench::new();
    let b = bench.primary("b").await;
    sql(&b, "insert into t select generate_series(1, 2000000)").await;
    let a = bench.initialised("a").await;
    let before = cluster(&a).await;
    let pid = b.observe().await.pid.unwrap();
    let killed = async {
        until("files come", || async { bench.path("a.unfinished/base").exists() }).await;
        kill_now(pid);
        // A sender outlives its postmaster until it notices, so it is killed as well.
        kill_all_below(&b.settings().data_dir);
    };
    let (upstream, mut unheard) = (at(&b), |_: &str| ());
    let (failed, ()) = tokio::join!(a.clone_from(&upstream, &mut unheard), killed);
    assert!(matches!(failed, Err(PostgresError::Tool { .. })), "{failed:?}");
    assert_eq!(cluster(&a).await, before);
    assert_eq!(a.replaced().unwrap(), Vec::<std::path::PathBuf>::new());
    assert!(!bench.path("a.unfinished").exists());
    a.start(&Role::Primary).await.unwrap();
}

/// A disk that stalls stops the programs that write to it, longer than the primary waits for a standby.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_outlasts_a_stall() {
    let bench = Bench::new();
    let limit = std::time::Duration::from_millis(200);
    let timeout = format!("{}ms", limit.as_millis());
    let b = start_new(bench.settings_with("b", &[("wal_sender_timeout", &timeout)])).await;
    sql(&b, "create table t as select generate_series(1, 2000000) as x").await;
    let a = bench.server("a");
    let unfinished = bench.path("a.unfinished");
    let copying = || {
        let processes = std::fs::read_dir("/proc").unwrap().flatten();
        let pids = processes.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
        let copies = |pid: &i32| {
            let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            line.contains("pg_basebackup") && line.contains(unfinished.to_str().unwrap())
        };
        pids.filter(copies).map(Pid::from_raw).collect::<Vec<_>>()
    };
    let stalls = async {
        until("files come", || async { unfinished.join("base").exists() }).await;
        let stopped = copying();
        assert!(!stopped.is_empty());
        stopped.iter().for_each(|pid| kill(*pid, Signal::SIGSTOP).unwrap());
        tokio::time::sleep(limit * 5).await;
        stopped.iter().for_each(|pid| kill(*pid, Signal::SIGCONT).unwrap());
    };
    let (upstream, mut unheard) = (at(&b), |_: &str| ());
    let (copied, ()) = tokio::join!(a.clone_from(&upstream, &mut unheard), stalls);
    copied.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rewind_that_fails_leaves_a_directory_that_nothing_starts() {
    let (_bench, a, b) = diverged().await;
    b.checkpoint().await.unwrap();
    // The rewind has to read the WAL since the last checkpoint that both servers have. This WAL is removed.
    let pg_wal = a.settings().data_dir.join("pg_wal");
    for segment in std::fs::read_dir(&pg_wal).unwrap().flatten() {
        if segment.file_type().unwrap().is_file() {
            std::fs::remove_file(segment.path()).unwrap();
        }
    }
    assert!(matches!(a.rewind_from(&at(&b), None).await.unwrap(), Rewind::Failed { .. }));
    assert!(matches!(a.directory().await.unwrap(), Directory::Foreign { .. }));
    let error = a.start(&Role::Primary).await.unwrap_err().to_string();
    assert!(error.contains("has to be cloned"), "{error}");
    a.clone_from(&at(&b), &mut |_| ()).await.unwrap();
    start_standby(&a, &b).await;
}
