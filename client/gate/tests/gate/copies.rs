//! A copy of an instance has its configuration. It touches nothing of the instance, and says how it can be written to.

use super::*;
use regent_gate::CommitsFile;

/// A primary that was started as by an agent, with an archive and a pid file outside of its directory.
async fn instance() -> (Server, CommitsFile) {
    let mut server = Server::start().await;
    let dir = server.dir.path().display();
    server.set(&format!(
        "archive_mode = on\narchive_command = 'cp %p {dir}/%f'\nrestore_command = 'false'\n\
         recovery_end_command = 'touch {dir}/ended'\nexternal_pid_file = '{dir}/pid'\nlog_directory = '{dir}'"
    ));
    let owner = server_user().map(|user| (user.uid.as_raw(), user.gid.as_raw()));
    let file = CommitsFile::open(&server.lease_path(), owner).unwrap();
    server.stop();
    fs::remove_file(server.dir.path().join("data/regent.origin")).unwrap();
    server.child =
        Server::spawn_with(&server.dir, &[format!("regent.lease_file={}", server.lease_path().display())]);
    server.lease().open_until(1, until(LONG));
    server.connect().await;
    (server, file)
}

/// Starts a backup of the instance after a shell command has changed it. Only its socket is elsewhere.
fn start_copy(instance: &Server, change: &str, given: &[&str]) -> Server {
    let (dir, shm) = instance.backup();
    run(as_server_user("sh".into()).current_dir(dir.path().join("data")).args(["-c", change]));
    let mut given: Vec<String> = given.iter().map(ToString::to_string).collect();
    given.push(format!("unix_socket_directories={}", dir.path().display()));
    let child = Server::spawn_with(&dir, &given);
    Server { dir, shm, child }
}

/// The hint with which a write is refused, if it is.
async fn refusal(server: &Server) -> Option<String> {
    let error = writes(server).await.err()?;
    Some(error.as_db_error().unwrap().hint().unwrap().to_owned())
}

#[tokio::test]
async fn a_copy_beside_its_instance_touches_nothing_of_it() {
    let (instance, file) = instance().await;
    let postmaster = instance.child.id() as i32;
    let before = file.read(postmaster).expect("the gate tells");
    // Without `regent.origin`, the backup is one of an earlier release.
    for (change, writes) in [
        ("touch recovery.signal", true),
        ("touch regent.restored; rm regent.origin", true),
        ("true", false),
        ("rm regent.origin", false),
    ] {
        let mut copy = start_copy(&instance, change, &[]);
        let hint = refusal(&copy).await;
        assert_eq!(hint.is_none(), writes, "{change}: {hint:?}");
        assert!(
            hint.is_none_or(|hint| hint.contains("regent.restored") && !hint.contains("primary")),
            "{change}"
        );
        for (name, value) in [
            ("archive_mode", "off"),
            ("log_directory", "log"),
            ("regent.lease_file", ""),
            ("max_logical_replication_workers", "0"),
        ] {
            assert_eq!(shown(&copy, name).await, value, "{change}");
        }
        copy.stop();
        let mut single_user = as_server_user(pg_bin("postgres"));
        single_user.arg("--single").arg("-D").arg(copy.dir.path().join("data"));
        run(single_user.args(["-c", "archive_mode=off", "postgres"]));
        assert_eq!(file.read(postmaster), Some(before), "{change}");
        let pid = fs::read_to_string(instance.dir.path().join("pid")).unwrap();
        assert_eq!(pid.trim(), postmaster.to_string(), "{change}");
        assert!(!instance.dir.path().join("ended").exists(), "{change}");
    }

    let copy = start_copy(&instance, "true", &["archive_mode=on", "archive_command=true"]);
    assert_eq!(shown(&copy, "archive_mode").await, "on", "the command line is meant for the copy");
    let shares = format!("rm -r pg_wal; ln -s {}/data/pg_wal pg_wal", instance.dir.path().display());
    let mut copy = start_copy(&instance, &shares, &[]);
    eventually("the copy ends", async || copy.child.try_wait().unwrap().is_some()).await;
    assert!(copy.log().contains("shares the directory \"pg_wal\""), "{}", copy.log());
}

#[tokio::test]
async fn only_a_server_that_may_be_a_copy_says_how_its_gate_is_opened() {
    let (mut server, file) = instance().await;
    // An instance that is started by hand stays the instance.
    server.restart();
    assert_eq!(refusal(&server).await, None);
    assert!(file.read(server.child.id() as i32).is_some());
    // So it does after a boot, before its agent has made a lease file.
    fs::remove_file(server.lease_path()).unwrap();
    assert_refused(sql(&server.connect().await, INSERT).await, "a commit of an instance");

    // A snapshot of its disk, at the same path on another machine.
    let data = server.dir.path().join("data");
    fs::write(data.join("regent.origin"), format!("another machine\n{}\n", data.display())).unwrap();
    server.restart();
    let hint = refusal(&server).await.expect("it has no lease");
    assert!(hint.contains("create the file \"regent.restored\"") && !hint.contains("primary"), "{hint}");
    fs::write(data.join("regent.restored"), "").unwrap();
    server.restart();
    assert_eq!(refusal(&server).await, None);
}
