//! The agent keeps slots on its server for the instances that a node names, whichever of them is primary. It
//! also keeps its lease file in place. Here a whole agent runs, with a node that gives the answers of the
//! test.

use nix::sys::signal::Signal;
use regent_agent::postgres::Server;
use regent_gate::LeaseFile;
use regent_proto::v1;
use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use super::fake::{Inner, Node};
use super::fixture::*;

/// An agent beside a running server.
pub struct Agent(Child);

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Agent {
    /// The agent of instance a. It finds the lease file of an earlier agent. So it need not wait for the end
    /// of a lease that the server may have mapped.
    pub fn of(a: &Server, bench: &Bench, node: &Node, run_dir: &Path) -> Agent {
        drop(LeaseFile::open(&run_dir.join("demo.orders.a.lease"), 0).unwrap());
        let mut command = Agent::command(a, bench, node, run_dir, &[]);
        let log = File::create(bench.path("agent.log")).unwrap();
        Agent(command.stdout(Stdio::null()).stderr(log).spawn().unwrap())
    }

    /// Has the agent read its configuration again.
    pub fn reload(&self) {
        send_signal(self.0.id() as i32, Signal::SIGHUP);
    }

    /// The agent's program with these arguments, and its configuration.
    pub fn command(a: &Server, bench: &Bench, node: &Node, run_dir: &Path, words: &[&str]) -> Command {
        let settings = a.settings();
        let run_as = ordinary_user_name().map(|name| format!("run_as = \"{name}\"\n")).unwrap_or_default();
        let bin_dir = settings.bin_dir.as_ref().map(|dir| format!("bin_dir = \"{}\"\n", dir.display()));
        let password = &settings.replication_password.as_ref().unwrap().0;
        let text = format!(
            "cluster = \"demo\"\ngroup = \"orders\"\ninstance = \"a\"\nregion = \"a\"\nstate_dir = \"{state}\"\n\
             nodes = [{{ id = 1, address = \"{node}\" }}]\n[postgres]\ndata_dir = \"{data}\"\nlisten_address = \"127.0.0.1\"\n\
             port = {port}\nrun_dir = \"{run}\"\nreplication_password = {password:?}\n{run_as}{bin_dir}",
            state = bench.path("state").display(),
            node = node.endpoint(),
            data = settings.data_dir.display(),
            port = settings.port,
            run = run_dir.display(),
            bin_dir = bin_dir.unwrap_or_default(),
        );
        std::fs::write(bench.path("agent.toml"), text).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_regent-agent"));
        command.args(words).arg("--config").arg(bench.path("agent.toml"));
        command
    }
}

/// What a node knows of the group at that revision.
pub fn status(revision: u64, instances: &[&str]) -> v1::Status {
    let terms = v1::Terms {
        ttl_us: 250_000,
        suspicion_us: 400_000,
        mode: "async".into(),
        max_promotion_lag: 16 << 20,
        ..Default::default()
    };
    let at = |name: &&str| v1::Instance {
        name: name.to_string(),
        region: name.to_string(),
        address: "127.0.0.1:1".into(),
        ..Default::default()
    };
    let group = v1::Group {
        name: "orders".into(),
        revision,
        epoch: 1,
        since: 1,
        primary: Some("a".into()),
        electorate: vec![1],
        terms: Some(terms),
        instances: instances.iter().map(at).collect(),
        ..Default::default()
    };
    let one = |name: &&str| v1::InstanceStatus {
        name: name.to_string(),
        region: name.to_string(),
        address: "127.0.0.1:1".into(),
        ..Default::default()
    };
    let known = v1::GroupStatus {
        group: Some(group),
        epoch: 1,
        primary: "a".into(),
        instances: instances.iter().map(one).collect(),
        ..Default::default()
    };
    v1::Status { cluster: "demo".into(), node: 1, groups: vec![known], ..Default::default() }
}

/// Sets what the node knows, and waits until the agent has asked for it and followed it. The agent asks again
/// only after that.
///
/// On a busy machine it may not have followed yet. If PostgreSQL is slow it tries again later, and soon after
/// its start it asks for another reason as well. So a test waits for what has to change.
pub async fn knows(node: &Node, status: v1::Status) {
    let asked = || node.calls().iter().filter(|call| *call == "status").count();
    node.inner.lock().unwrap().status = status;
    let before = asked();
    until("the agent has asked twice", || async { asked() >= before + 2 }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_keeps_wal_for_the_instances_in_the_newest_answer() {
    let (bench, a) = lone_primary().await;
    sql(&a, "select pg_create_physical_replication_slot('mine')").await;
    let memory = in_memory();
    let node = Node::start(Inner { status: status(5, &["a", "b", "c"]), ..Inner::default() }).await;
    let _agent = Agent::of(&a, &bench, &node, memory.path());

    let slots = || async {
        let names =
            "select coalesce(string_agg(slot_name, ' ' order by slot_name), '') from pg_replication_slots";
        value::<String>(&a, names).await
    };
    until("there is a slot for each other", || async { slots().await == "mine regent_b regent_c" }).await;
    knows(&node, status(6, &["a", "b"])).await;
    until("an instance that left the group has no slot", || async { slots().await == "mine regent_b" }).await;
    knows(&node, status(5, &["a", "b", "c"])).await;
    assert_eq!(slots().await, "mine regent_b", "an older word than the newest is no news");
    knows(&node, v1::Status { groups: Vec::new(), ..status(7, &[]) }).await;
    assert_eq!(slots().await, "mine regent_b", "no word of the group is no news");
    knows(&node, v1::Status { cluster: "other".into(), ..status(7, &["a", "x"]) }).await;
    assert_eq!(slots().await, "mine regent_b", "a group of that name in another cluster is no news");
    knows(&node, status(7, &["a", "b", "d"])).await;
    until("a new instance has one", || async { slots().await == "mine regent_b regent_d" }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_makes_a_removed_run_directory_anew() {
    let bench = Bench::new();
    let memory = in_memory();
    let run_dir = memory.path().join("run");
    std::fs::create_dir(&run_dir).unwrap();
    let node = Node::start(Inner::default()).await;
    let _agent = Agent::of(&bench.server("a"), &bench, &node, &run_dir);
    let files = ["demo.orders.a.lease", "demo.orders.a.lease.commits"].map(|name| run_dir.join(name));
    let are_there = || async { files.iter().all(|file| file.exists()) };
    until("the agent runs", are_there).await;
    // All at once: the agent may put one file back while the next is removed.
    let removed = memory.path().join("removed");
    std::fs::rename(&run_dir, &removed).unwrap();
    std::fs::remove_dir_all(removed).unwrap();
    until("the files are there again", are_there).await;
    appears_in(&bench.path("agent.log"), "was removed, and the agent has made it anew").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_locks_its_code_in_memory() {
    let privileges = Command::new("setpriv").args(["--dump", "--dump"]).output().unwrap().stdout;
    let privileges = String::from_utf8_lossy(&privileges);
    if !privileges.lines().any(|line| line.starts_with("Effective") && line.contains("ipc_lock")) {
        return regent_test_support::skip(
            "without CAP_IPC_LOCK, the usual limit for locked memory is too low",
        );
    }
    let bench = Bench::new();
    let memory = in_memory();
    let node = Node::start(Inner::default()).await;
    let agent = Agent::of(&bench.server("a"), &bench, &node, memory.path());
    until("the agent runs", || async { memory.path().join("demo.orders.a.lease.commits").exists() }).await;
    let status = std::fs::read_to_string(format!("/proc/{}/status", agent.0.id())).unwrap();
    let [locked, program, libraries] = ["VmLck:", "VmExe:", "VmLib:"].map(|field| {
        let size = status.lines().find_map(|line| line.strip_prefix(field)).unwrap();
        size.trim().trim_end_matches(" kB").parse::<u64>().unwrap()
    });
    assert!(locked >= program + libraries, "{status}");
}

/// Without a lease, the adopted server would acknowledge no commits.
#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_adopted_into_a_group_that_does_not_take_it() {
    let (bench, a) = lone_primary().await;
    let elsewhere = v1::Status { cluster: "other".into(), ..status(5, &["a", "b"]) };
    let mut removed = status(5, &["b"]);
    removed.groups[0].group.as_mut().unwrap().removed.push("a".into());
    let node = Node::start(Inner::default()).await;
    for (status, why) in [
        (elsewhere, "expected \"demo\", got \"other\""),
        (removed, "instance a was removed from group orders"),
    ] {
        node.inner.lock().unwrap().status = status;
        let words = ["adopt", "--dry-run"];
        let output = Agent::command(&a, &bench, &node, &bench.path("run"), &words).output().unwrap();
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(!output.status.success() && said.contains(why), "{said}");
    }
}
