//! However the harness ends, nothing of its run is left.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use regent_chaos::cluster::processes;
use regent_chaos::wait::Wait;

fn reaper(run: &Path, leases: &Path) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_regent-chaos"));
    command.arg("reap").args([run, leases]).stdin(Stdio::piped()).spawn().unwrap()
}

#[test]
fn the_end_of_the_harness_ends_the_run() {
    let _alone = crate::alone();
    let home = tempfile::tempdir().unwrap().keep().canonicalize().unwrap();
    let (run, leases) = (home.join("run"), home.join("leases"));
    fs::create_dir(&run).unwrap();
    fs::create_dir(&leases).unwrap();
    let daemon = ["-c", "setsid -f sleep 600"];
    let mut shell = processes::spawn(Path::new("/bin/sh"), &daemon, &run, &home.join("log"), None).unwrap();
    shell.wait().unwrap();
    let wait = Wait::up_to(Duration::from_secs(20)).every_ms(5);
    wait.block_until("the daemon runs", || Ok(!processes::under(&run)?.is_empty())).unwrap();
    let mut reaper = reaper(&run, &leases);
    std::thread::sleep(Duration::from_millis(300));
    assert!(reaper.try_wait().unwrap().is_none(), "the reaper waits for the harness to end");
    assert!(run.exists());
    // The kernel does the same for a harness that was killed.
    drop(reaper.stdin.take());
    assert!(reaper.wait().unwrap().success());
    assert!(processes::under(&run).unwrap().is_empty());
    assert!(!run.exists() && !leases.exists());
    fs::remove_dir_all(home).unwrap();
}

#[test]
fn files_are_kept_on_request_and_processes_are_not() {
    let _alone = crate::alone();
    let home = tempfile::tempdir().unwrap();
    let run = home.path().canonicalize().unwrap().join("run");
    fs::create_dir(&run).unwrap();
    fs::write(run.join("keep"), "").unwrap();
    let mut sleeper =
        processes::spawn(Path::new("/bin/sleep"), &["600"], &run, &run.join("log"), None).unwrap();
    let mut reaper = reaper(&run, &home.path().join("leases"));
    drop(reaper.stdin.take());
    assert!(reaper.wait().unwrap().success());
    assert!(!sleeper.wait().unwrap().success());
    assert!(run.join("log").exists());
}
