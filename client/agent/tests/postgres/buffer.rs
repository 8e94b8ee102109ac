//! A standby reads the WAL that only another one has, and is promoted with it.

use std::collections::BTreeMap;
use std::sync::Arc;

use regent_agent::postgres::*;
use regent_agent::relay::Relay;
use regent_core::agent::BufferBase;
use regent_core::ids::{self, InstanceName};

use super::fixture::*;

/// Waits until the standby has all WAL of the primary, and returns its end.
async fn catches_up(standby: &Server, primary: &Server) -> u64 {
    let end = primary.observe().await.flushed;
    until("it has all WAL", || async { standby.observe().await.flushed >= end }).await;
    end.unwrap().0
}

/// Fills a buffer for the candidate. Only the source `c` has WAL for it, up to `end`.
async fn read_to(
    end: u64,
    candidate: &Server,
    relay: &Relay,
    sources: &BTreeMap<InstanceName, String>,
    range: WalRange,
) -> BufferedWal {
    let mut pieces = WalPieces::default();
    until_some("the WAL is buffered", async || {
        let arrived = relay.read(sources.clone(), Some(range)).await.unwrap();
        for piece in &arrived {
            if piece.source.as_str() == "c" {
                assert_eq!(piece.held, end);
            } else {
                assert_eq!((piece.held, piece.bytes.len()), (0, 0), "only a standby offers WAL");
            }
        }
        candidate.choose_buffer(pieces.join(range, arrived)).await.filter(|wal| wal.end() == end)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_is_promoted_with_the_wal_of_another_and_with_no_foreign_wal() {
    let (bench, a, b) = primary_and_standby().await;
    let c = bench.standby("c", &a).await;
    // The missing WAL reaches into a file that the candidate does not have.
    let fill = "select pg_logical_emit_message(true, '', \
        repeat('x', 16500000 - ((pg_current_wal_insert_lsn() - pg_lsn '0/0') % 16777216)::int))";
    sql(&a, fill).await;
    catches_up(&b, &a).await;
    // The receiver of the candidate stays connected, as when a region is lost.
    let sender = value(&a, "select pid from pg_stat_replication where application_name = 'b'").await;
    send_signal(sender, nix::sys::signal::Signal::SIGSTOP);
    sql(&a, "select pg_logical_emit_message(true, '', repeat('y', 500000)); insert into t values (1)").await;
    catches_up(&c, &a).await;
    c.detach().await.unwrap();
    let end = c.observe().await.flushed.unwrap().0;

    let seen = b.observe().await;
    let flushed = ids::Lsn(seen.flushed.unwrap().0);
    assert_ne!(flushed.0 >> 24, end >> 24);
    let base =
        BufferBase { system_id: seen.system_id.unwrap(), timeline: 1, flushed, segment: seen.wal_segment };
    let range = WalRange::after(base, 1).unwrap();
    let relay = Relay::new(bench.path("relay"), b.settings().run_as, b.settings().library_dir.clone())
        .with_program(env!("CARGO_BIN_EXE_regent-agent"));
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let silent_at = Upstream { host: "127.0.0.1".to_owned(), port: silent.local_addr().unwrap().port() };
    let sources = BTreeMap::from(
        [("a", at(&a)), ("c", at(&c)), ("silent", silent_at)]
            .map(|(name, at)| (InstanceName::new(name).unwrap(), b.reader_conninfo(&at))),
    );
    let lanes = "from pg_stat_activity where query like 'copy (with own%'";
    relay.read(sources.clone(), None).await.unwrap();
    let has_several = format!("select count(*) > 1 {lanes}");
    until("several lanes are connected", || async { value::<bool>(&c, &has_several).await }).await;
    let wal = read_to(end, &b, &relay, &sources, range).await;

    // One lane loses its connection, and gets no other.
    let rules = shown(&c, "hba_file").await;
    let allowed = std::fs::read_to_string(&rules).unwrap();
    let user: String = value(&c, &format!("select usename::text {lanes} limit 1")).await;
    std::fs::write(&rules, format!("host postgres {user} all reject\n{allowed}")).unwrap();
    sql(&c, &format!("select pg_reload_conf(), pg_terminate_backend(min(pid)) {lanes}")).await;
    let again = read_to(end, &b, &relay, &sources, WalRange { round: 2, ..range }).await;
    assert!(again.bytes == wal.bytes, "the other lanes read its pages");

    let [mut other_system, mut other_timeline, mut other_history] = [(); 3].map(|()| wal.clone());
    other_system.range.system_id += 1;
    other_timeline.range.timeline += 1;
    other_history.bytes[0] ^= 1;
    for foreign in [other_system, other_timeline, other_history] {
        assert_eq!(b.append_wal(Arc::new(foreign)).await.unwrap(), 0);
    }
    assert_eq!(count(&b).await, 0);

    assert_eq!(b.append_wal(Arc::new(wal)).await.unwrap(), end - flushed.0);
    let mark = format!("pg_wal/archive_status/0000000100000000{:08X}.done", flushed.0 >> 24);
    assert!(b.settings().data_dir.join(mark).exists());
    promote(&b).await;
    assert_eq!(count(&b).await, 1);
    c.follow(&at(&b)).await.unwrap();
    sql(&b, "insert into t values (2)").await;
    shows_rows(&c, 2).await;
}

const REPLAY_WAITS_FOR: &str =
    "select coalesce(wait_event, '') from pg_stat_activity where backend_type = 'startup'";

async fn replay_waits_for(standby: &Server, event: &str) {
    until(event, || async { value::<String>(standby, REPLAY_WAITS_FOR).await == event }).await;
}

/// Commits a row, and returns the WAL that the standby lacks.
async fn buffer_with_row(standby: &Server, primary: &Server) -> Arc<BufferedWal> {
    sql(primary, "insert into t values (1)").await;
    let end = primary.observe().await.flushed.unwrap().0;
    let seen = standby.observe().await;
    let flushed = ids::Lsn(seen.flushed.unwrap().0);
    let base =
        BufferBase { system_id: seen.system_id.unwrap(), timeline: 1, flushed, segment: seen.wal_segment };
    let range = WalRange::after(base, 1).unwrap();
    let read = format!(
        "select pg_read_binary_file('pg_wal/' || pg_walfile_name(pg_current_wal_lsn()), {}, {})",
        range.from % range.segment,
        end - range.from
    );
    let bytes = value(primary, &read).await;
    Arc::new(BufferedWal { source: InstanceName::new("c").unwrap(), range, bytes })
}

/// Leaves the replay behind the returned reader, with the last page of `pg_wal` in its memory.
async fn hold_replay_on_last_page(standby: &Server, primary: &Server) -> tokio_postgres::Client {
    sql(primary, "create table one (); create table two ()").await;
    sql(primary, "select pg_switch_wal(); insert into t values (0)").await;
    shows_rows(standby, 1).await;
    let (first, second) = (connect(standby).await, connect(standby).await);
    first.batch_execute("begin; lock one in access share mode").await.unwrap();
    second.batch_execute("begin; lock two in access share mode").await.unwrap();
    let is_awaited = async |table: &str| {
        let awaited = format!("from pg_locks where not granted and relation = '{table}'::regclass");
        value::<bool>(standby, &format!("select exists(select {awaited})")).await
    };
    sql(primary, "begin; lock one; commit").await;
    until("the replay waits for the first reader", || is_awaited("one")).await;
    sql(primary, "begin; lock two; commit").await;
    catches_up(standby, primary).await;
    // Without a receiver, the replay changes from the stream to the files.
    standby.detach().await.unwrap();
    first.batch_execute("rollback").await.unwrap();
    until("the replay waits for the second reader", || is_awaited("two")).await;
    second
}

/// The agent's promotion also ends the readers that hold it up.
async fn rows_after_promotion(standby: &Server) -> i64 {
    tokio::select! {
        () = promote(standby) => count(standby).await,
        never = standby.free_replay() => match never {},
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn appended_wal_is_replayed_although_a_reader_holds_the_replay_on_the_last_page() {
    let (_bench, a, b) = primary_and_standby().await;
    let _reader = hold_replay_on_last_page(&b, &a).await;
    assert!(b.append_wal(buffer_with_row(&b, &a).await).await.unwrap() > 0);
    assert_eq!(rows_after_promotion(&b).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn appended_wal_is_replayed_although_the_replay_is_paused_on_the_last_page() {
    let (_bench, a, b) = primary_and_standby().await;
    let reader = hold_replay_on_last_page(&b, &a).await;
    sql(&b, "select pg_wal_replay_pause()").await;
    reader.batch_execute("rollback").await.unwrap();
    replay_waits_for(&b, "RecoveryPause").await;
    assert!(b.append_wal(buffer_with_row(&b, &a).await).await.unwrap() > 0);
    assert_eq!(rows_after_promotion(&b).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_does_not_wait_for_a_replay_that_is_idle() {
    let (_bench, a, b) = primary_and_standby().await;
    let mark_of_wait = b.settings().data_dir.join("pg_wal/regent.promotes");
    sql(&a, "insert into t values (0)").await;
    shows_rows(&b, 1).await;
    let sender = value(&a, "select pid from pg_stat_replication").await;
    send_signal(sender, nix::sys::signal::Signal::SIGSTOP);
    replay_waits_for(&b, "RecoveryWalStream").await;
    assert!(b.append_wal(buffer_with_row(&b, &a).await).await.unwrap() > 0);
    assert!(!mark_of_wait.exists());
    assert_eq!(rows_after_promotion(&b).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_does_not_wait_for_ever_for_a_replay_that_hangs() {
    let (_bench, a, b) = primary_and_standby().await;
    let _reader = hold_replay_on_last_page(&b, &a).await;
    let startup = value(&b, "select pid from pg_stat_activity where backend_type = 'startup'").await;
    send_signal(startup, nix::sys::signal::Signal::SIGSTOP);
    let append = b.append_wal(buffer_with_row(&b, &a).await);
    assert!(tokio::time::timeout(PATIENCE, append).await.unwrap().unwrap() > 0);
    assert!(b.settings().data_dir.join("pg_wal/regent.promotes").exists());
}
