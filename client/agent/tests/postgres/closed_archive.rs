//! A standby whose archive does not answer, or has what its upstream lacks.

use std::path::{Path, PathBuf};

use regent_agent::postgres::*;

use super::archive::{archive_in, archived, archives};
use super::fixture::*;

/// A command that never answers, and the file that shows that it was called. It has a child of its own.
fn hangs(bench: &Bench, name: &str, archive: &Path) -> (Settings, PathBuf) {
    let asked = archive.join(name);
    let command = format!("echo %f >> {}; sh -c 'sleep 1000; true'", asked.display());
    (bench.settings_with(name, &[("restore_command", &command)]), asked)
}

/// A standby of the primary that streams.
async fn standby_with(settings: Settings, primary: &Server) -> Server {
    let standby = new_copy(settings, primary).await;
    standby.close_archive().await.unwrap();
    start_copy(&standby, primary).await;
    standby
}

/// Opens the archive that `close_archive` has closed, as after a minute.
fn open_archive(server: &Server) {
    std::fs::remove_file(server.settings().data_dir.join("pg_wal/regent.closed")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_does_not_wait_for_an_archive_that_does_not_answer() {
    let (bench, a) = lone_primary().await;
    let archive = archive_in(&bench);
    let (heir, heir_asked) = hangs(&bench, "b", &archive);
    let (other, other_asked) = hangs(&bench, "c", &archive);
    let (b, c) = (standby_with(heir, &a).await, standby_with(other, &a).await);
    open_archive(&b);
    open_archive(&c);
    a.stop(Mode::Immediate, PATIENCE).await.unwrap();
    let has_line = |path: &Path| std::fs::read_to_string(path).is_ok_and(|text| text.ends_with('\n'));
    until("both ask the archive", || async { has_line(&heir_asked) && has_line(&other_asked) }).await;

    b.promote_onto(3).await.unwrap();
    becomes_primary(&b).await;
    let questions = std::fs::read_to_string(heir_asked).unwrap();
    assert_eq!(questions.lines().count(), 1, "{questions}");
    let program = |pid: &i32| std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    let left = || processes_below(&b.settings().data_dir).iter().map(program).collect::<String>();
    until("the child of the command has ended", || async { !left().contains("sleep") }).await;

    let upstream = at(&b);
    tokio::select! {
        failed = c.prefer_stream(&upstream) => panic!("{failed:?}"),
        () = async {
            c.follow(&upstream).await.unwrap();
            sql(&b, "insert into t values (1)").await;
            shows_rows(&c, 1).await;
        } => {}
    }
}

/// The standby was away, and its upstream no longer has the WAL that it needs.
#[tokio::test(flavor = "multi_thread")]
async fn a_standby_gets_from_the_archive_what_its_upstream_no_longer_has() {
    let bench = Bench::with(|settings| with_parameters(settings, &[("wal_keep_size", "0")]));
    let to = archive_in(&bench);
    let a = new_primary(archives(&bench, "a", &to)).await;
    let mut settings = bench.settings("b");
    settings.parameters.insert("restore_command".into(), format!("cp {}/%f %p", to.display()));
    let b = standby_with(settings, &a).await;
    b.stop(Mode::Fast, PATIENCE).await.unwrap();
    for row in 0..3 {
        archived(&a, row).await;
    }
    let oldest = a.settings().data_dir.join("pg_wal").join("000000010000000000000003");
    until("the WAL is removed", || async {
        a.checkpoint().await.unwrap();
        sql(&a, "select pg_switch_wal()").await;
        !oldest.exists()
    })
    .await;
    b.close_archive().await.unwrap();
    b.start(&Role::Standby { upstream: Some(at(&a)) }).await.unwrap();
    let upstream = at(&a);
    tokio::select! {
        failed = b.prefer_stream(&upstream) => panic!("{failed:?}"),
        () = async {
            accepts(&b).await;
            shows_rows(&b, 3).await;
            streams_from(&b, &a).await;
        } => {}
    }
}
