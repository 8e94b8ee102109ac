//! Names, values and paths that are not UTF-8.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;

use regent_agent::postgres::*;

use super::archive::promoted;
use super::fixture::*;
use super::service::{inspected, reload, service_of};

const LATIN_NAME: &[u8] = b"caf\xe9";

#[tokio::test(flavor = "multi_thread")]
async fn names_and_values_that_are_no_utf8_end_no_inspection() {
    let (_bench, a) = lone_primary().await;
    let data_dir = &a.settings().data_dir;
    fs::write(data_dir.join("postgresql.auto.conf"), b"shop.name = 'caf\xe9'\n").unwrap();
    let rules = fs::read(data_dir.join("pg_hba.conf")).unwrap();
    fs::write(data_dir.join("pg_hba.conf"), [&rules[..], b"host caf\xe9 all 10.0.0.0/8 md5\n"].concat())
        .unwrap();
    reload(&a).await;
    sql(&a, "create database shop").await;
    // A session in a Latin-1 database would give it the same name.
    sql(&a, "update pg_database set datname = current_setting('shop.name') where datname = 'shop'").await;
    sql(&a, "create unlogged table cache (line text)").await;
    let service = service_of(&a).await;
    assert!(service.parameters.contains_key("shop.name"));
    assert_eq!(Vec::from_iter(service.unlogged), ["postgres"]);
    assert!(a.setup(&mut SetupMemory::default()).await.expect("the server answers").1.access.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_with_a_latin1_name_is_found() {
    let (_bench, a) = lone_primary().await;
    let data_dir = &a.settings().data_dir;
    let included = data_dir.join(OsStr::from_bytes(LATIN_NAME));
    fs::write(&included, "work_mem = '7MB'\n").unwrap();
    set_mode(&included, 0o644);
    let main = data_dir.join("postgresql.conf");
    fs::write(&main, [&fs::read(&main).unwrap()[..], b"include 'caf\xe9'\n"].concat()).unwrap();
    reload(&a).await;
    assert_eq!(shown(&a, "work_mem").await, "7MB");
    assert_eq!(inspected(&a).await.start_obstacles, [""; 0]);
    assert_eq!(a.survey(None).await.unwrap().set["work_mem"].value, "7MB");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_with_a_latin1_name_gets_the_missing_histories() {
    let bench = Bench::new();
    let a = new_primary(bench.settings_with("a", &[])).await;
    let b = new_standby(bench.settings_with("b", &[("archive_mode", "on")]), &a).await;
    let data_dir = &b.settings().data_dir;
    let archive = data_dir.join(OsStr::from_bytes(LATIN_NAME));
    fs::create_dir(&archive).unwrap();
    give_to_postgres(&archive);
    let command = b"archive_command = 'test ! -f caf\xe9/%f && cp %p caf\xe9/%f'\n";
    fs::write(data_dir.join("postgresql.auto.conf"), command).unwrap();
    reload(&b).await;
    a.stop(Mode::Fast, PATIENCE).await.unwrap();
    promoted(&b, 3).await;
    // PostgreSQL has skipped this timeline, so only the agent stores its history.
    assert!(archive.join("00000002.history").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_runs_a_restore_command_with_a_latin1_name() {
    let (bench, a) = lone_primary().await;
    let command = b"restore_command = 'touch caf\xe9; false'\n";
    let main = a.settings().data_dir.join("postgresql.conf");
    fs::write(&main, [&fs::read(&main).unwrap()[..], command].concat()).unwrap();
    let b = new_standby(bench.settings_with("b", &[]), &a).await;
    a.stop(Mode::Fast, PATIENCE).await.unwrap();
    let touched = b.settings().data_dir.join(OsStr::from_bytes(LATIN_NAME));
    until("it has asked its archive", || async { touched.exists() }).await;
}
