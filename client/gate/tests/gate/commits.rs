//! What the gate tells the agent about clients' commits.

use super::second_look::durable_but_not_acknowledged;
use super::*;
use regent_gate::{Commits, CommitsFile};

/// A server, and the file that its gate has found at the start.
async fn started() -> (Server, CommitsFile) {
    let mut server = Server::start().await;
    let owner = server_user().map(|user| (user.uid.as_raw(), user.gid.as_raw()));
    let file = CommitsFile::open(&server.lease_path(), owner).unwrap();
    assert_eq!(told(&file, &server), None, "the server was started before there was a file");
    server.restart();
    (server, file)
}

/// What counts for this server.
fn told(file: &CommitsFile, server: &Server) -> Option<Commits> {
    file.read(server.child.id() as i32)
}

#[tokio::test]
async fn the_agent_is_told_without_a_connection_what_becomes_of_commits() {
    let (server, file) = started().await;
    let told = || told(&file, &server).expect("the gate tells");
    server.lease().open_until(2, until(LONG));

    let client = server.connect().await;
    let before = boottime_ns();
    sql(&client, INSERT).await.unwrap();
    let first = told();
    assert!(first.flushed.0 > before && !first.waiting, "{first:?}");

    // The agent asks about clients' commits, so its own commits must not count.
    let agent = server.connect_with("-c application_name=regent-agent").await;
    sql(&agent, INSERT).await.unwrap();
    assert_eq!(told(), first);

    server.set("synchronous_standby_names = 'nobody'");
    let names = "SELECT (current_setting('synchronous_standby_names') = 'nobody')::int::bigint";
    until_number("the server waits for a standby", &client, names, 1).await;
    // Commits learn from another process that they have to wait, which may take a moment.
    let cancel = client.cancel_token();
    let waits = tokio::spawn(async move { while sql(&client, INSERT).await.is_ok() {} });
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    until_number("a commit waits", &agent, waiting, 1).await;
    let before = told();
    assert!(before.waiting);
    eventually("the wait ends", async || {
        cancel.cancel_query(NoTls).await.unwrap();
        !told().waiting
    })
    .await;
    assert!(told().flushed > before.flushed, "it is on this server's disk");
    waits.abort();
}

/// A slow replay says nothing about the disk here. A commit that has ended proves that the disk works.
#[tokio::test]
async fn a_wait_for_the_replay_at_a_standby_is_not_told() {
    let (server, file) = started().await;
    let watcher = server.connect().await;
    for (level, waiting) in [("on", true), ("remote_apply", false)] {
        let before = boottime_ns();
        let statements = format!("SET synchronous_commit = {level}; {INSERT}");
        let (backend, commit) = durable_but_not_acknowledged(&server, &watcher, &statements).await;
        assert_eq!(told(&file, &server).map(|told| told.waiting), Some(waiting), "{level}");
        number(&watcher, &format!("SELECT pg_cancel_backend({backend})::int::bigint")).await;
        commit.await.unwrap().unwrap();
        let after = told(&file, &server).expect("the gate tells");
        assert!(!after.waiting && after.flushed.0 > before, "{level}: {after:?}");
    }
}

/// A server is killed while a commit waits, so its page says for ever that one does.
#[tokio::test]
async fn what_an_earlier_server_has_told_counts_for_no_later_one() {
    let (mut server, file) = started().await;
    let watcher = server.connect().await;
    let (_, commit) = durable_but_not_acknowledged(&server, &watcher, INSERT).await;
    let killed = server.child.id() as i32;
    // A server without a gate leaves the page as it is, like one with an older gate.
    start_anew_with(&mut server, "").await;
    assert!(commit.await.unwrap().is_err());
    assert_eq!(file.read(killed).map(|told| told.waiting), Some(true));
    assert_eq!(told(&file, &server), None);

    let gate = server.dir.path().join("regent_gate");
    start_anew_with(&mut server, gate.to_str().unwrap()).await;
    assert_eq!(told(&file, &server).map(|told| told.waiting), Some(false));
}

/// Kills the server, and starts it with these libraries.
async fn start_anew_with(server: &mut Server, libraries: &str) {
    server.set(&format!("shared_preload_libraries = '{libraries}'"));
    server.signal(Signal::SIGQUIT);
    server.child.wait().unwrap();
    server.child = Server::spawn(&server.dir);
    server.connect().await;
}

/// `archive_timeout` ends a WAL file only if it has an important record. A checkpoint goes by the same rule.
#[tokio::test]
async fn a_test_commit_flushes_wal_and_is_no_reason_to_archive() {
    const TEST: &str = "BEGIN; SET LOCAL regent.test_commit = on; COMMIT";
    const FLUSHED: &str = "SELECT (pg_current_wal_flush_lsn() - '0/0')::bigint";
    let server = Server::start_with(Build::Real, "archive_timeout = 1s\nautovacuum = off").await;
    let agent = server.connect_with("-c application_name=regent-agent").await;
    assert_refused(sql(&agent, TEST).await, "a test commit without a lease");
    server.lease().open_until(2, until(LONG));
    let file = async || number(&agent, FLUSHED).await >> 24;
    // After a start, the process that ends WAL files sleeps until its first checkpoint.
    sql(&agent, "CHECKPOINT").await.unwrap();
    let first = file().await;
    sql(&agent, INSERT).await.unwrap();
    eventually("a commit ends its WAL file", async || file().await > first).await;

    // Two timeouts would end two files. The first queries of a session may write WAL themselves, which ends one.
    let (idle, begun) = (file().await, Instant::now());
    while begun.elapsed() < Duration::from_millis(3_500) {
        let before = number(&agent, FLUSHED).await;
        sql(&agent, TEST).await.unwrap();
        assert!(number(&agent, FLUSHED).await > before, "nothing was flushed");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(file().await <= idle + 1, "test commits have ended WAL files");
}

const FILL: &str = "SELECT set_config('regent.fill_wal_file', 'on', true)";
const END: &str = "SELECT (pg_current_wal_flush_lsn() - '0/0')::bigint";
const FILE: i64 = 16 << 20;

#[tokio::test]
async fn only_a_server_that_archives_fills_its_last_wal_file_and_leaves_room() {
    for (archives, expected_bytes, room) in [
        ("on", 0, 968 << 10..1068 << 10),
        ("on", 4000 << 10, 4968 << 10..5068 << 10),
        ("on", i32::MAX, 15 << 20..FILE + 1),
        ("off", 0, 15 << 20..FILE + 1),
    ] {
        let settings = format!("archive_mode = {archives}\narchive_command = true");
        let server = Server::start_with(Build::Real, &settings).await;
        server.lease().open_until(2, until(LONG));
        let agent = server.connect().await;
        sql(&agent, &format!("SET regent.expected_wal = {expected_bytes}")).await.unwrap();
        sql(&agent, "SELECT pg_switch_wal()").await.unwrap();
        sql(&agent, INSERT).await.unwrap();
        let file_end = (number(&agent, END).await / FILE + 1) * FILE;
        for _ in 0..2 {
            sql(&agent, FILL).await.unwrap();
            let left = file_end - number(&agent, END).await;
            assert!(
                room.contains(&left),
                "archive_mode = {archives}, {expected_bytes} expected: {left} bytes are left"
            );
        }
    }
}

#[tokio::test]
async fn the_next_wal_file_is_filled_if_clients_would_begin_it() {
    let server = Server::start_with(Build::Real, "archive_mode = on\narchive_command = true").await;
    server.lease().open_until(2, until(LONG));
    let agent = server.connect().await;
    sql(&agent, "SELECT pg_switch_wal()").await.unwrap();
    sql(&agent, INSERT).await.unwrap();
    sql(&agent, FILL).await.unwrap();
    let start = number(&agent, END).await / FILE * FILE;
    for (expected, filled_mib) in [("1MB", 15), ("8MB", 15), ("4MB", 27)] {
        sql(&agent, &format!("SET regent.expected_wal = '{expected}'")).await.unwrap();
        sql(&agent, FILL).await.unwrap();
        let filled = number(&agent, END).await - start;
        assert!(filled.abs_diff(filled_mib << 20) < 100 << 10, "{expected} expected: filled to {filled}");
    }
}
