//! Starts, and refused starts with one line and exit code 2.

use super::support::{Cluster, config_text, eventually, free_address, until};
use nix::sys::resource::{Resource, getrlimit};
use regent_proto::v1::GetStatusRequest;
use std::io::Write;
use std::net::TcpListener;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::{Command, Output};

fn regentd(args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_regentd"));
    command.args(args).env_remove("RUST_LOG").output().unwrap()
}

/// Starts `regentd`. Expects exit code 2, and one line that contains all of `parts`.
fn refused(config: &Path, more: &[&str], parts: &[&str]) {
    let mut args = vec!["--config", config.to_str().unwrap()];
    args.extend(more);
    let output = regentd(&args);
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{said}");
    assert_eq!(said.lines().count(), 1, "{said}");
    assert!(parts.iter().all(|part| said.contains(part)), "{said}: expected {parts:?}");
}

struct File(tempfile::TempDir, String);

impl File {
    fn new() -> File {
        let dir = tempfile::tempdir().unwrap();
        let addresses: Vec<String> = (0..3).map(|_| free_address()).collect();
        let text = config_text(1, dir.path(), &addresses, 50);
        File(dir, text)
    }

    fn with(&self, from: &str, to: &str) -> std::path::PathBuf {
        assert!(self.1.contains(from), "{from:?} is not in {}", self.1);
        let path = self.0.path().join("node.toml");
        std::fs::write(&path, self.1.replacen(from, to, 1)).unwrap();
        path
    }
}

#[test]
fn a_wrong_configuration_is_refused_in_one_line() {
    let file = File::new();
    let cases: &[(&str, &str, &[&str])] = &[
        ("node = 1\n", "node = 9\n", &["node 9 is not in the list [1, 2, 3]"]),
        ("id = 2", "id = 1", &["two nodes with id 1"]),
        ("cluster = \"test\"", "cluster = \"Te st\"", &["cluster", "\"Te st\""]),
        ("region = \"r1\"", "region = \"R 1\"", &["node.toml:3", "region", "\"R 1\""]),
        ("node = 1\n", "node = 1\ncolour = 2\n", &["node.toml:3", "colour"]),
        ("node = 1\n", "node = = 1\n", &["node.toml:2"]),
        ("node = 1\n", "", &["node: missing. Add it, like node = 1"]),
        ("max_round_trip_ms = 50", "max_round_trip_ms = 0", &["max_round_trip_ms"]),
        ("id = 2", "id = 0", &["peers.id"]),
    ];
    for (from, to, parts) in cases {
        let path = file.with(from, to);
        refused(&path, &[], parts);
        refused(&path, &["--check"], parts);
    }
    refused(Path::new("/nonexistent.toml"), &[], &["/nonexistent.toml", "--config FILE"]);
}

#[test]
fn a_right_configuration_passes_the_check_and_nothing_is_started() {
    let file = File::new();
    let path = file.with("node = 1", "node = 1");
    let output = regentd(&["--config", path.to_str().unwrap(), "--check"]);
    assert_eq!(output.status.code(), Some(0));
    assert!(String::from_utf8(output.stdout).unwrap().starts_with("valid: node 1 of cluster test in r1"));
    assert!(!file.0.path().join("data1").exists());
}

#[test]
fn the_program_says_its_own_name() {
    let said = String::from_utf8(regentd(&["--version"]).stdout).unwrap();
    assert_eq!(
        said,
        format!("regentd {} ({})\n", env!("CARGO_PKG_VERSION"), regent_runtime::version::COMMIT)
    );
}

#[test]
fn the_check_finds_what_the_start_would_find() {
    let file = File::new();
    let addresses: Vec<&str> = file.1.lines().filter(|line| line.starts_with("address = ")).collect();
    let path = file.with(addresses[2], addresses[1]);
    refused(&path, &["--check"], &["nodes 2 and 3 have one address"]);
    let other = file.0.path().join("data1");
    std::fs::create_dir(&other).unwrap();
    std::fs::write(other.join("notes"), "").unwrap();
    let path = file.with("node = 1", "node = 1");
    refused(&path, &[], &["expected an empty directory"]);
    refused(&path, &["--check"], &["expected an empty directory"]);
}

#[test]
fn the_check_fails_with_what_keeps_the_node_from_starting() {
    let file = File::new();
    let dir = file.0.path();
    std::fs::create_dir(dir.join("taken")).unwrap();
    let listen = file.1.lines().find(|line| line.starts_with("listen = ")).unwrap();
    for (from, to, parts) in [
        ("/audit1\"", "/taken\"", ["/taken: Is a directory", "correct `audit`"]),
        ("/audit1\"", "/missing/audit\"", ["/missing/audit: No such file", "correct `audit`"]),
        (listen, "listen = \"0.0.0.0:0\"", ["anybody who reaches 0.0.0.0:0", "insecure = true"]),
    ] {
        let path = file.with(from, to);
        refused(&path, &[], &parts);
        refused(&path, &["--check"], &parts);
    }

    let data = dir.join("data1");
    std::fs::create_dir(&data).unwrap();
    let owner = r#"{"cluster_id": "test", "node_id": 1, "incarnation": 7, "stage": "used"}"#;
    std::fs::write(data.join("identity.json"), owner).unwrap();
    std::fs::write(data.join("tls-peers"), "node/2\n").unwrap();
    let (path, parts) = (file.with("node = 1", "node = 1"), ["has used TLS, as", "/data1/tls-peers"]);
    refused(&path, &[], &parts);
    refused(&path, &["--check"], &parts);
    let allowed = regentd(&["--config", path.to_str().unwrap(), "--check", "--insecure"]);
    assert_eq!(allowed.status.code(), Some(0));
}

#[test]
fn a_port_in_use_is_named() {
    let file = File::new();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let path = file.with("node = 1", "node = 1");
    refused(&path, &["--listen", &address], &[&address, "in use"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_of_another_is_refused_and_a_stop_is_graceful() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    assert_eq!(cluster.node(leader).terminate().code(), Some(0));
    let next = cluster.leader().await;
    assert_ne!(next, leader);
    let config = |id: u64| cluster.dir.path().join(format!("node{id}.toml"));
    let used = cluster.dir.path().join(format!("data{leader}"));
    let free = free_address();
    let elsewhere = ["--data-dir", used.to_str().unwrap(), "--listen", &free];
    refused(&config(next), &elsewhere, &[&format!("node {leader} of cluster")]);
    let keys = "Correct `data_dir`, `cluster` or `node`";
    refused(&config(leader), &["--cluster", "other"], &["other", "test", keys]);
    let running = cluster.dir.path().join(format!("data{next}"));
    let locked = ["--data-dir", running.to_str().unwrap(), "--listen", &free];
    refused(&config(next), &locked, &["another process is using"]);
    // The node that was stopped comes back.
    cluster.node(leader).start();
    cluster.leader().await;
    let back = &cluster.nodes[leader as usize - 1];
    eventually("the node that was stopped", || async { back.status().await.ok()?.leader }).await;
}

/// Otherwise the node would retry in a busy loop, and no message would explain why it does not answer. The
/// first node may open nothing at all, the second only as much as its own files need.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_can_open_nothing_more_says_so_and_goes_on_when_it_can() {
    let cluster = Cluster::start().await;
    for (node, left) in cluster.nodes.iter().zip([None, Some(9)]) {
        let allowed = node.limit_descriptors(left.map_or(0, |left| node.descriptors() + left));
        let mut admin = node.admin();
        tokio::spawn(async move { admin.get_status(GetStatusRequest::default()).await });
        until("it says so", || node.log().contains("no connection can be accepted")).await;
        node.limit_descriptors(allowed);
        eventually("it serves", || async { node.status().await.ok() }).await;
    }
}

/// Otherwise a thousand watchers would leave no descriptors for the agents.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_may_open_as_much_as_the_hard_limit_says() {
    let mut cluster = Cluster::start().await;
    cluster.leader().await;
    let node = cluster.node(1);
    node.kill();
    node.start_with("ulimit -Sn 256");
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    eventually("it serves", || async { node.status().await.ok() }).await;
    assert_eq!(node.limit_descriptors(most), most);
}

#[tokio::test]
async fn a_node_raises_its_own_session_and_no_other() {
    let autogroup = |pid: u32| std::fs::read_to_string(format!("/proc/{pid}/autogroup")).unwrap_or_default();
    let own = autogroup(std::process::id());
    let may_raise = Command::new("nice").args(["-n", "-10", "nice"]).output().unwrap().stdout == b"-10\n";
    for (launcher, is_raised) in [("env", false), ("setsid", may_raise && !own.is_empty())] {
        let file = File::new();
        let mut command = tokio::process::Command::new(launcher);
        command.args([env!("CARGO_BIN_EXE_regentd"), "--config"]).arg(file.with("node = 1", "node = 1"));
        command.env("REGENT_HTTP_LISTEN", "off").stderr(std::process::Stdio::null());
        let mut node = command.kill_on_drop(true).spawn().unwrap();
        let pid = node.id().unwrap();
        until("it starts", || file.0.path().join("data1").exists()).await;
        if is_raised {
            until("its session is raised", || autogroup(pid).ends_with("nice -10\n")).await;
        }
        assert_eq!(autogroup(std::process::id()), own);
        node.kill().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_locks_its_code_in_memory_or_says_how_to_allow_that() {
    let mut cluster = Cluster::start().await;
    cluster.leader().await;
    let node = cluster.node(1);
    eventually("it serves", || async { node.status().await.ok() }).await;
    let unprivileged = "exec setpriv --bounding-set -ipc_lock \"$0\" \"$@\"";
    let privileges = Command::new("setpriv").args(["--dump", "--dump"]).output().unwrap().stdout;
    let may_lock = String::from_utf8_lossy(&privileges)
        .lines()
        .any(|line| line.starts_with("Effective") && line.contains("ipc_lock"));
    if may_lock {
        assert!(node.kilobytes("VmLck:") >= node.kilobytes("VmExe:") + node.kilobytes("VmLib:"));
    }
    node.kill();
    node.start_with(&format!("ulimit -l 64; {}", if may_lock { unprivileged } else { ":" }));
    eventually("it serves without the lock", || async { node.status().await.ok() }).await;
    until("it names the setting", || node.log().contains("set LimitMEMLOCK=64M")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_blocked_log_serves_and_every_status_names_it() {
    let mut cluster = Cluster::start().await;
    cluster.leader().await;
    let path = cluster.dir.path().join("pipe");
    nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
    let mut pipe =
        std::fs::File::options().read(true).write(true).custom_flags(libc::O_NONBLOCK).open(&path).unwrap();
    while pipe.write(&[0; 4096]).is_ok() {}
    cluster.node(1).kill();
    cluster.node(1).start_with(&format!("exec 2>'{}'", path.display()));
    for node in &cluster.nodes {
        let problem = eventually("the blocked log is named", || async {
            let problems = node.status().await.ok()?.problems?.problems;
            problems.into_iter().find(|problem| problem.kind == "log_blocked")
        });
        assert!(problem.await.text.starts_with("node 1: the log is blocked"));
    }
}
