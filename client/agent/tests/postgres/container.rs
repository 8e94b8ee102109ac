//! What the agent does for containers: being process 1, secrets from files, and renewed certificates.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::process::Command;

use nix::sys::signal::Signal;
use regent_agent::Config;
use regent_agent::postgres::*;

use super::agent_slots::Agent;
use super::certificates::{authority, issue};
use super::fake::{Inner, Node};
use super::fixture::*;

const NEW_NAMESPACE: [&str; 4] = ["--pid", "--fork", "--mount-proc", "--kill-child"];

#[tokio::test(flavor = "multi_thread")]
async fn as_process_1_the_agent_reaps_orphans_forwards_the_log_and_stops_postgres() {
    if !Command::new("unshare").args(NEW_NAMESPACE).arg("true").status().is_ok_and(|status| status.success())
    {
        return regent_test_support::skip("a PID namespace needs root and `unshare`");
    }
    let bench = Bench::new();
    let a = bench.initialised("a").await;
    let settings = a.settings();
    let memory = in_memory();
    let node = Node::start(Inner::default()).await;
    let agent = Agent::command(&a, &bench, &node, memory.path(), &[]);
    drop(regent_gate::LeaseFile::open(&memory.path().join("demo.orders.a.lease"), 0).unwrap());
    // Without real nodes the agent starts no server, so it finds a standby.
    for file in [&settings.data_dir.join("standby.signal"), &settings.log_file] {
        File::create(file).unwrap();
        give_to_postgres(file);
    }
    let script = format!(
        "runuser -u {} -- {} -D {} -l {} -o '-p {} -k {} -c hot_standby=off' start >&2 && exec \"$@\"",
        ordinary_user_name().unwrap(),
        program(&a, "pg_ctl").display(),
        settings.data_dir.display(),
        settings.log_file.display(),
        settings.port,
        directory(&bench, "socket").display(),
    );
    let output = bench.path("output");
    let mut unshare = tokio::process::Command::new("unshare");
    unshare
        .args(NEW_NAMESPACE)
        .args(["sh", "-c", &script, "sh"])
        .arg(agent.get_program())
        .args(agent.get_args());
    unshare.stdout(File::create(&output).unwrap()).stderr(File::create(bench.path("errors")).unwrap());
    let mut container = unshare.current_dir("/").kill_on_drop(true).spawn().unwrap();
    appears_in(&bench.path("errors"), "PostgreSQL is running already").await;
    let calls = node.calls().len();
    until("the agent's tasks run", || async { node.calls().len() > calls }).await;
    let init = child_of(container.id().unwrap());

    let orphan = Command::new("nsenter")
        .args(["-p", "-t", &init.to_string(), "sh", "-c", "sleep 0.1 & echo $!"])
        .output();
    let orphan =
        format!("/proc/{init}/root/proc/{}", String::from_utf8_lossy(&orphan.unwrap().stdout).trim());
    until("the orphan is reaped", || async { !fs::exists(&orphan).unwrap() }).await;

    let mut log = File::options().append(true).open(&settings.log_file).unwrap();
    let filler = ("x".repeat(1 << 20) + "\n").repeat(24);
    log.write_all(format!("{filler}LOG:  password=hush\n").as_bytes()).unwrap();
    until("old lines take no space", || async { log.metadata().unwrap().blocks() * 512 < 20 << 20 }).await;

    send_signal(init, Signal::SIGTERM);
    assert!(until_some("the container ends", async || container.try_wait().unwrap()).await.success());
    assert_eq!(cluster(&a).await.state, ControlState::ShutDownInRecovery);
    let output = fs::read_to_string(output).unwrap();
    assert!(output.len() > filler.len() && output.contains("database system is shut down"));
    assert!(!output.contains("hush"));
}

fn child_of(parent: u32) -> i32 {
    let line = format!("\nPPid:\t{parent}\n");
    let mut processes = fs::read_dir("/proc").unwrap().flatten();
    let child = processes
        .find(|one| fs::read_to_string(one.path().join("status")).is_ok_and(|text| text.contains(&line)));
    child.unwrap().file_name().to_str().unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewed_certificate_reaches_postgres_without_a_signal() {
    let (bench, a) = lone_primary().await;
    let authority = authority(&bench.path("pki"));
    let (cert, key) = issue(&authority, "agent/a/orders/a", Some("localhost"));
    for (name, file) in [("ssl_cert_file", cert), ("ssl_key_file", key)] {
        sql(&a, &format!("alter system set {name} = '{}'", file.display())).await;
    }
    sql(&a, "alter system set ssl = on").await;
    let memory = in_memory();
    let node = Node::start(Inner::default()).await;
    let _agent = Agent::of(&a, &bench, &node, memory.path());
    until("the agent has reloaded the server once", || async { shown(&a, "ssl").await == "on" }).await;

    // libpq verifies the address, which only the second certificate has, before it needs a password.
    let address = format!("host=127.0.0.1 port={} sslmode=verify-full", a.settings().port);
    let mut psql = Command::new(program(&a, "psql"));
    psql.args(["-Xwc", "", &address]).env("PGSSLROOTCERT", authority.ca()).env("LC_ALL", "C");
    assert!(errors_of(&mut psql).contains("does not match host name"));
    authority.revoke("agent.orders.a", false).unwrap();
    issue(&authority, "agent/a/orders/a", Some("127.0.0.1"));
    until_some("the server shows the new one", async || errors_of(&mut psql).find("no password supplied"))
        .await;
}

fn errors_of(command: &mut Command) -> String {
    String::from_utf8_lossy(&command.output().unwrap().stderr).into_owned()
}

#[test]
fn a_password_can_come_from_a_file() {
    let dir = tempfile::tempdir().unwrap();
    let secret = dir.path().join("secret");
    let file = dir.path().join("agent.toml");
    for (contents, extra, expected) in [
        (" hush \r\n", "", Ok(" hush ")),
        ("\n", "", Err("it is empty")),
        ("hush\nhush", "", Err("more than one line")),
        ("hush", "replication_password = 'hush'", Err("remove one of them")),
        ("hush", "link_password_file = 'hush'", Err("postgres.link_password_file: cannot read")),
    ] {
        fs::write(&secret, contents).unwrap();
        let text = format!(
            "cluster = 'c'\ngroup = 'g'\ninstance = 'i'\nregion = 'r'\nstate_dir = '/nowhere'\n\
             nodes = [{{ id = 1, address = '127.0.0.1:1' }}]\n[postgres]\ndata_dir = '/nowhere/data'\n\
             listen_address = '127.0.0.1'\nport = 5432\nreplication_password_file = {secret:?}\n{extra}"
        );
        fs::write(&file, text).unwrap();
        match (Config::load(&file), expected) {
            (config, Ok(password)) => {
                assert_eq!(config.unwrap().postgres.replication_password.unwrap().0, password)
            }
            (config, Err(part)) => {
                let message = config.unwrap_err().to_string();
                assert!(message.contains(part) && !message.contains("hush"), "{message}");
            }
        }
    }
}
