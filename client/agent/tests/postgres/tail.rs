//! Lost WAL is kept, and a person can read it.

use regent_agent::postgres::*;

use super::archive::{archive_in, archives};
use super::fixture::*;
use super::rejoin::{diverged, twins};

/// The number of commits that the command in the note lists.
fn commits_listed(kept: &KeptTail) -> usize {
    let note = std::fs::read_to_string(kept.path.join("README")).unwrap();
    let command = note.lines().find(|line| line.contains("--start")).unwrap().trim();
    let output = std::process::Command::new("sh").args(["-c", command]).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    text.lines().filter(|line| line.contains("desc: COMMIT")).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn what_only_the_old_primary_had_is_kept_and_can_be_read() {
    let (bench, a, b) = diverged().await;
    let lost = bench.path("lost");
    make_ready(&a);
    let kept = a.keep_lost_wal(&at(&b), &lost, 2, None).await.unwrap().expect("a row that b never got");
    assert_eq!((kept.timeline, kept.commits), (1, 1));
    assert!(kept.from < kept.to && kept.path.starts_with(&lost), "{kept:?}");
    assert_eq!(a.keep_lost_wal(&at(&b), &lost, 2, None).await.unwrap().as_ref(), Some(&kept));

    b.checkpoint().await.unwrap();
    match a.rewind_from(&at(&b), None).await.unwrap() {
        Rewind::Rewound { diverged_at, .. } => assert_eq!(diverged_at, kept.from),
        other => panic!("expected to be rewound, got {other:?}"),
    }
    start_standby(&a, &b).await;
    assert_eq!(commits_listed(&kept), 1);
    // The server now has no WAL of its own.
    a.stop(Mode::Fast, PATIENCE).await.unwrap();
    assert_eq!(a.keep_lost_wal(&at(&b), &lost, 3, None).await.unwrap(), None);
}

/// Makes segments of zeros, as PostgreSQL does ahead of its WAL.
fn make_ready(server: &Server) {
    for number in 0xE0..0xF0 {
        let segment = server.settings().data_dir.join(format!("pg_wal/0000000100000000000000{number:02X}"));
        let file = std::fs::File::create(&segment).unwrap();
        file.set_len(16 << 20).unwrap();
        give_to_postgres(&segment);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_twin_of_the_upstreams_timeline_is_kept_whole() {
    let (bench, b, c) = twins().await;
    sql(&b, "insert into t values (1)").await;
    sql(&b, "insert into t values (2)").await;
    b.stop(Mode::Immediate, PATIENCE).await.unwrap();
    let kept = b.keep_lost_wal(&at(&c), &bench.path("lost"), 3, None).await.unwrap().expect("two rows");
    assert_eq!((kept.timeline, kept.commits), (2, 2));
    assert_eq!(commits_listed(&kept), 2);
}

/// The side that is cut off changes its primary from a to b. The other side has promoted c.
#[tokio::test(flavor = "multi_thread")]
async fn wal_in_a_partial_segment_is_counted_and_unreadable_wal_is_kept() {
    let bench = Bench::new();
    let a = bench.primary("a").await;
    let b = new_standby(archives(&bench, "b", &archive_in(&bench)), &a).await;
    let c = bench.standby("c", &a).await;
    c.promote_onto(9).await.unwrap();
    becomes_primary(&c).await;
    sql(&b, "select pg_create_physical_replication_slot('keeps_wal', true)").await;
    sql(&a, "insert into t values (1)").await;
    let first: String = value(&a, "select pg_walfile_name(pg_switch_wal())").await;
    sql(&a, "insert into t values (2)").await;
    let last: String = value(&a, "select pg_walfile_name(pg_current_wal_lsn())").await;
    shows_rows(&b, 2).await;
    promote(&b).await;
    sql(&b, "insert into t values (3)").await;
    let partial = bench.path("b/pg_wal").join(format!("{last}.partial"));
    assert!(partial.exists());

    let mut preview = LostWal::default();
    b.find_lost_wal(&at(&c), None, &mut preview).await.unwrap();
    assert_eq!((preview.found.commits, preview.uncertainty), (3, None));
    b.stop(Mode::Immediate, PATIENCE).await.unwrap();
    let kept = b.keep_lost_wal(&at(&c), &bench.path("lost"), 9, None).await.unwrap().expect("three rows");
    assert_eq!((kept.commits, commits_listed(&kept)), (3, 2), "two are on the first timeline");

    for (epoch, missing) in [(10, partial), (11, bench.path("b/pg_wal").join(first))] {
        std::fs::rename(&missing, bench.path("aside")).unwrap();
        let kept =
            b.keep_lost_wal(&at(&c), &bench.path("lost"), epoch, None).await.unwrap().expect("the rest");
        assert!(kept.path.to_string_lossy().ends_with("-uncounted"), "{kept:?}");
        assert_eq!(commits_listed(&kept), 1);
        std::fs::rename(bench.path("aside"), missing).unwrap();
    }
}
