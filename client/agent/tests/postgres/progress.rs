//! Observations from the gate's `regent.progress` equal those of the statement.

use std::fs;

use regent_agent::postgres::*;
use regent_gate::LeaseFile;
use regent_test_support::server::{Build, library};

use super::fixture::*;
use super::service::reload;

/// Returns an observation that has needed no statement.
async fn from_gate(server: &Server) -> Observation {
    const WAS_SHOWN: &str =
        "select exists(select from pg_stat_activity where query = 'show regent.progress')";
    until_some("the gate's answer is enough", async || {
        let seen = server.observe().await;
        value::<bool>(server, WAS_SHOWN).await.then_some(seen)
    })
    .await
}

/// Compares both ways at a moment in which nothing moves.
async fn agreed(server: &Server) -> Observation {
    until_some("the gate and the statement agree", async || {
        let seen = from_gate(server).await;
        reload(server).await;
        (server.observe().await == seen).then_some(seen)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gate_tells_positions_and_hides_no_other_change() {
    let (leases, bench) = (in_memory(), Bench::new());
    give_to_postgres(leases.path());
    fs::copy(library(Build::Real), bench.path("gate.so")).unwrap();
    let gated = |name: &str| {
        let library = bench.path("gate.so").display().to_string();
        let gate = Gate { library, lease_file: leases.path().join(format!("{name}.lease")) };
        Settings { gate: Some(gate), ..bench.settings(name) }
    };
    let lease = LeaseFile::open(&leases.path().join("a.lease"), 1).unwrap();
    lease.open_until(1, u64::MAX);
    let later_lease = LeaseFile::open(&leases.path().join("b.lease"), 1).unwrap();
    let a = new_primary(gated("a")).await;
    let b = new_standby(gated("b"), &a).await;
    until("it has replayed all", || async { agreed(&b).await.asks }).await;

    sql(&b, "select pg_wal_replay_pause()").await;
    sql(&a, "insert into t values (1)").await;
    until("its replay is behind", || async {
        let (standbys, seen) = (agreed(&a).await.standbys, agreed(&b).await);
        standbys[0].replayed < standbys[0].flushed && seen.replayed < seen.flushed && !seen.asks
    })
    .await;
    sql(&b, "select pg_wal_replay_resume()").await;

    from_gate(&a).await;
    sql(&a, "alter system set max_files_per_process = 999").await;
    reload(&a).await;
    assert_eq!(a.observe().await.pending_restart, ["max_files_per_process"]);

    from_gate(&b).await;
    let history = b.settings().data_dir.join("pg_wal/00000002.history");
    fs::write(&history, "1\t0/1000000\tno reason\n").unwrap();
    assert_eq!(b.observe().await.streaming_from.unwrap().status, "turning");
    fs::remove_file(history).unwrap();

    from_gate(&a).await;
    from_gate(&b).await;
    b.promote().await.unwrap();
    let promoted = until_some("it is promoted", async || {
        Some(b.observe().await).filter(|seen| seen.in_recovery == Some(false))
    })
    .await;
    assert_eq!(promoted.timeline, Some(2));
    later_lease.open_until(2, u64::MAX);
    // Only the statement finds a pending restart.
    let pending_restart = vec!["max_files_per_process".to_owned()];
    sql(&b, "alter system set max_files_per_process = 999").await;
    reload(&b).await;
    let stated = until_some("the statement runs again", async || {
        Some(b.observe().await).filter(|seen| seen.pending_restart == pending_restart)
    })
    .await;
    let Observation { written, flushed, replayed, .. } = stated;
    assert_eq!(Observation { written, flushed, replayed, pending_restart, ..promoted }, stated);
    until("the stream has ended", || value::<bool>(&a, "select count(*) = 0 from pg_stat_replication")).await;
    assert_eq!(a.observe().await.standbys, []);
}
