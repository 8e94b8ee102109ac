//! A data directory that is a link, with tablespaces and WAL in other places.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use regent_agent::postgres::*;

use super::fixture::*;

/// Copies the primary, and waits until the copy streams. Returns the directory that was replaced.
async fn copied(server: &Server, primary: &Server) -> Option<PathBuf> {
    let replaced = server.clone_from(&at(primary), &mut |_| ()).await.unwrap().replaced;
    start_copy(server, primary).await;
    assert_eq!(value::<i64>(server, "select count(*) from far").await, 1);
    replaced
}

/// Both servers are on one machine, so the tablespace of the primary is in the way of a plain copy.
#[tokio::test(flavor = "multi_thread")]
async fn each_copy_stays_where_the_last_one_was() {
    let (bench, a) = lone_primary().await;
    let [tablespace, disk, wal] = ["tablespace", "disk", "wal"].map(|name| directory(&bench, name));
    sql(&a, &format!("create tablespace fast location '{}'", tablespace.display())).await;
    sql(&a, "create table far tablespace fast as select 1").await;

    let b = bench.server("b");
    let data_dir = b.settings().data_dir.clone();
    symlink(disk.join("b"), &data_dir).unwrap();
    assert_eq!(copied(&b, &a).await, None);
    let tablespaces = |of: &PathBuf| {
        let links = fs::read_dir(of.join("pg_tblspc")).unwrap().flatten();
        links.map(|link| fs::read_link(link.path()).unwrap()).collect::<Vec<_>>()
    };
    let first = tablespaces(&data_dir);
    assert!(first.len() == 1 && first[0].parent() == Some(tablespace.as_path()), "{first:?}");

    // The operator moves the WAL to another disk.
    b.stop(Mode::Fast, PATIENCE).await.unwrap();
    fs::rename(data_dir.join("pg_wal"), wal.join("b")).unwrap();
    symlink(wal.join("b"), data_dir.join("pg_wal")).unwrap();
    let old = copied(&b, &a).await.unwrap();
    assert!(data_dir.is_symlink() && old.starts_with(&disk), "{old:?}");
    let present = fs::read_link(data_dir.join("pg_wal")).unwrap();
    assert_eq!(present.parent(), Some(wal.join("b").as_path()));
    let second = tablespaces(&data_dir);
    assert!(second != first && second[0].parent() == Some(tablespace.as_path()), "{second:?}");
    // The replaced directory is still whole.
    assert_eq!((tablespaces(&old), fs::read_link(old.join("pg_wal")).unwrap()), (first, wal.join("b")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rewind_leaves_the_tablespace_of_another_instance_alone() {
    let (bench, a) = lone_primary().await;
    let tablespace = directory(&bench, "tablespace");
    sql(&a, &format!("create tablespace fast location '{}'", tablespace.display())).await;
    sql(&a, "create table far tablespace fast as select 1").await;
    let b = bench.server("b");
    copied(&b, &a).await;
    promote(&b).await;
    b.checkpoint().await.unwrap();
    sql(&a, "insert into far values (2)").await;
    a.stop(Mode::Fast, PATIENCE).await.unwrap();

    let rewind = a.rewind_from(&at(&b), None).await.unwrap();
    assert!(
        matches!(&rewind, Rewind::Failed { reason } if reason.contains("another instance")),
        "{rewind:?}"
    );
    copied(&a, &b).await;
}
