//! The agent builds the gate from the source that it carries.

use regent_test_support::server::{Build, Server, pg_bin, run, server_dir, shown};
use std::fs;
use std::path::Path;
use std::process::Command;

fn build_gate(bin_dir: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_regent-agent"));
    command.arg("build-gate").arg(bin_dir).current_dir("/").env("GATE_CFLAGS", "-O0");
    command
}

#[tokio::test]
async fn the_library_replaces_an_old_one_and_fences() {
    let dir = server_dir(&std::env::temp_dir());
    let [library, loaded] = ["regent_gate.so", "loaded"].map(|name| dir.path().join(name));
    fs::write(&library, "old").unwrap();
    fs::hard_link(&library, &loaded).unwrap();
    let mut broken = build_gate(&pg_bin(""));
    let output = broken.arg("--into").arg(dir.path()).env("GATE_CFLAGS", "--wrong").output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(fs::read(&library).unwrap(), b"old");

    run(build_gate(&pg_bin("")).arg("--into").arg(dir.path()));
    assert_eq!(fs::read(&loaded).unwrap(), b"old");
    let setting = format!("shared_preload_libraries = '{}'", library.display());
    let server = Server::launch(Build::Real, &setting);
    assert_eq!(Path::new(&shown(&server, "shared_preload_libraries").await), library);
    let error = server.connect().await.batch_execute("CREATE TABLE t ()").await.unwrap_err();
    assert!(error.as_db_error().unwrap().message().contains("lease"), "{error:?}");
}

#[test]
fn the_installation_has_the_library_and_the_extension() {
    let root = tempfile::tempdir().unwrap();
    run(build_gate(&pg_bin("")).env("DESTDIR", root.path()));
    for (option, file) in [("--pkglibdir", "regent_gate.so"), ("--sharedir", "extension/regent.control")] {
        let dir = run(Command::new(pg_bin("pg_config")).arg(option));
        assert!(root.path().join(dir.trim().trim_start_matches('/')).join(file).is_file(), "{file}");
    }
}
