//! The program `regent-proxy` in front of a lab's primary, with its log and its `--check`.

use crate::lab::Lab;
use crate::server::{ends_with_its_test, eventually, pg_bin};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::Signal;
use regent_proto::v1;
use regent_test_support::fake::{Inner, Node};
use std::fs;
use std::net::SocketAddr;
use tempfile::TempDir;
use tokio::process::{Child, Command};

pub const LOCAL: &str = "127.0.0.1";
/// After [`own_network`], a connection to this address also comes from it.
pub const REMOTE: &str = "192.0.2.1";
pub const ADMITTED: &str = "admitted";
const PROGRAM: &str = env!("CARGO_BIN_EXE_regent-proxy");

/// Moves the test's thread into a network namespace that has [`REMOTE`]. If that is impossible, skips the test.
pub fn own_network() -> bool {
    let has_ip = std::process::Command::new("ip").arg("-V").output().is_ok();
    if !has_ip || unshare(CloneFlags::CLONE_NEWNET).is_err() {
        regent_test_support::skip("a network namespace needs root and iproute2");
        return false;
    }
    for arguments in [&["link", "set", "lo", "up"][..], &["address", "add", REMOTE, "dev", "lo"]] {
        assert!(std::process::Command::new("ip").args(arguments).status().unwrap().success());
    }
    true
}

pub struct Program {
    pub port: u16,
    child: Child,
    dir: TempDir,
    _node: Node,
}

impl Program {
    pub async fn local(lab: &Lab, keys: &str) -> Program {
        Program::start(lab.networks[0].address, LOCAL, keys).await
    }

    /// Only after [`own_network`].
    pub async fn open_to(network: &str, server: SocketAddr, keys: &str) -> Program {
        Program::start(server, "0.0.0.0", &format!("networks = ['{network}']\ninsecure = true\n{keys}")).await
    }

    /// With 1,024 file descriptors, which make 64 places for logins.
    async fn start(server: SocketAddr, host: &str, keys: &str) -> Program {
        let node = Node::start(Inner { status: status(server), ..Inner::default() }).await;
        let dir = tempfile::tempdir().unwrap();
        let config = format!(
            "region = 'r'\npassword = 'secret'\nhttp_listen = 'off'\nstate_dir = 'state'\n\
             nodes = [{{ address = '{}' }}]\ngroups = [{{ name = 'g', strong = '{host}:0', hold = '20s' }}]\n{keys}\n",
            node.endpoint()
        );
        fs::write(dir.path().join("proxy.toml"), config).unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", "ulimit -n 1024; exec \"$0\" --config proxy.toml", PROGRAM]).current_dir(&dir);
        command.stderr(fs::File::create(dir.path().join("log")).unwrap()).env_remove("REGENT_LOG");
        command.env_remove("NOTIFY_SOCKET");
        ends_with_its_test(command.as_std_mut(), Signal::SIGKILL);
        let mut program =
            Program { port: 0, child: command.kill_on_drop(true).spawn().unwrap(), dir, _node: node };
        program.port = program.number_after(&format!("the strong port is {host}:")).await as u16;
        program
    }

    pub async fn number_after(&self, prefix: &str) -> i32 {
        self.until_logged(prefix, 1).await;
        self.log().lines().find_map(|line| line.split_once(prefix)?.1.parse().ok()).unwrap()
    }

    pub fn signal(&self, signal: Signal) {
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(self.child.id().unwrap() as i32), signal).unwrap();
    }

    pub fn edit(&self, old: &str, new: &str) {
        let file = self.dir.path().join("proxy.toml");
        fs::write(&file, fs::read_to_string(&file).unwrap().replace(old, new)).unwrap();
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap()
    }

    pub async fn until_logged(&self, text: &str, times: usize) {
        eventually(text, async || self.log().matches(text).count() == times).await;
    }

    /// Appends to the configuration, and reloads it.
    pub async fn add_keys(&self, keys: &str) {
        let file = self.dir.path().join("proxy.toml");
        fs::write(&file, fs::read_to_string(&file).unwrap() + keys).unwrap();
        self.signal(Signal::SIGHUP);
        self.until_logged("the configuration was reloaded", 1).await;
    }

    /// The output of a `--check` that must succeed.
    pub async fn check(&self) -> String {
        let mut command = Command::new(PROGRAM);
        let output = command
            .args(["--config", "proxy.toml", "--check"])
            .current_dir(&self.dir)
            .output()
            .await
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// What psql prints, as the role `app` unless `parameters` name another.
    pub async fn psql(&self, host: &str, parameters: &str, sql: &str) -> String {
        let target = format!(
            "host={host} port={} dbname=postgres user=app password=pw connect_timeout=10 {parameters}",
            self.port
        );
        let output = Command::new(pg_bin("psql")).args(["-XwqAtc", sql, &target]).output().await.unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    /// Expects [`ADMITTED`], or a part of the error.
    pub async fn expect(&self, host: &str, parameters: &str, expected: &str) {
        let answer = self.psql(host, parameters, &format!("SELECT '{ADMITTED}'")).await;
        assert!(answer.contains(expected), "{parameters} from {host}: expected {expected}, got {answer}");
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- the proxy's log ---\n{}", self.log());
        }
    }
}

fn status(server: SocketAddr) -> v1::Status {
    let terms =
        v1::Terms { ttl_us: 250_000, suspicion_us: 400_000, mode: "async".into(), ..Default::default() };
    let instance =
        v1::Instance { name: "a".into(), region: "r".into(), address: server.to_string(), tags: None };
    let group = v1::Group {
        name: "g".into(),
        revision: 1,
        electorate: vec![1, 2, 3],
        terms: Some(terms),
        instances: vec![instance],
        ..Default::default()
    };
    let groups = vec![v1::GroupStatus { group: Some(group), ..Default::default() }];
    v1::Status { cluster: "lab".into(), node: 1, groups, ..Default::default() }
}
