//! `regent report`.

use super::cluster::{node_with, troubled};
use super::fixture::{PLAIN, regent, regent_within};
use regent_command::Exit;
use std::fs;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

const CONFIG: &str = r#"
group = "orders"
audit = "DIR/audit"
state_dir = "DIR"
http_token_file = "SECRET-11"
nodes = [{ id = 1, address = "http://me:SECRET-12@node:7400" }]
key_of_a_later_release = "SECRET-1"
[hooks]
on_promote = "curl -u me:SECRET-2 pager"
[postgres]
data_dir = "DIR/data"
port = 5433
replication_password = 'SECRET-3"'
[postgres.parameters]
work_mem = "4MB"
archive_command = "copy --key SECRET-4 %p"
"app.pin" = 4711
"#;

const POSTGRES_LOG: &str = "\
[7] LOG:  database system is ready to accept connections
[8] ERROR:  duplicate key SECRET-5
[8] STATEMENT:  ALTER ROLE a
\tPASSWORD 'SECRET-6' LOG:  SECRET-7
[9] app@shop psql LOG:  SECRET-13
[9] LOG:  statement: SELECT SECRET-8
[7] LOG:  parameter \"primary_conninfo\" changed to \"password=SECRET-9\"
";

#[tokio::test]
async fn a_report_has_the_status_the_configuration_and_the_logs_and_no_secret() {
    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("agent.toml");
    fs::write(&config, CONFIG.replace("DIR", dir.path().to_str().unwrap())).unwrap();
    let audit = [r#"{"event":"failed","why":"SECRET-3\" was refused"}"#, "not a value: SECRET\t10"];
    fs::write(dir.path().join("audit"), audit.join("\n")).unwrap();
    fs::write(dir.path().join("parameters.json"), r#"{"since":7,"values":{"app.key":"SECRET\t10"}}"#)
        .unwrap();
    fs::write(dir.path().join("data.log"), POSTGRES_LOG).unwrap();
    let (node, args) = (node_with(troubled()).await, ["report", "--config", config.to_str().unwrap()]);

    let ran = regent(&node, &args).await;
    assert_eq!(ran.exit, Exit::Ok, "{}", ran.err);
    for expected in [
        "!! orders: orders-us-east holds no lease",
        "postgres.port = 5433",
        "postgres.parameters.work_mem = 4MB",
        "postgres.parameters.app.pin = (hidden)",
        "\"why\":\"(hidden) was refused\"",
        "ready to accept connections",
    ] {
        assert!(ran.out.contains(expected), "no {expected} in {}", ran.out);
    }
    assert!(!ran.out.contains("SECRET"), "{}", ran.out);

    let endpoint = node.endpoint();
    drop(node);
    fs::write(&config, "password = SECRET-1 and no TOML").unwrap();
    let ran = regent_within("300ms", &endpoint, &args, PLAIN, "").await;
    assert_eq!(ran.exit, Exit::Ok, "{}", ran.err);
    assert!(ran.out.contains("cannot be asked") && ran.out.contains("no valid TOML"), "{}", ran.out);
    assert!(!ran.out.contains("SECRET"), "{}", ran.out);
}

const AGENT_LOG: &str = r#"2026-01-01T00:00:00.000001Z  INFO the hook after_role_change begins
2026-01-01T00:00:00.000002Z  INFO hook after_role_change: --  http://pager/path?token=SECRET-20
{"timestamp":"2026-01-01T00:00:00.000003Z","level":"INFO","fields":{"message":"hook on_fence: SECRET-21"}}
2026-01-01T00:00:00.000004Z  INFO cloning: + fetch SECRET-22
2026-01-01T00:00:00.000005Z ERROR fetch failed (exit status: 1): SECRET-23
2026-01-01T00:00:00.000006Z ERROR PostgreSQL ended while it was promoted. The end of its log /a.log: SECRET-24
restore: SECRET-25
2026-01-01T00:00:00.000007Z ERROR pg_rewind failed (exit status: 1): no common ancestor
2026-01-01T00:00:00.000008Z  WARN a part of a command, SECRET-4, and a variable, SECRET-26
"#;

#[tokio::test]
async fn a_report_has_no_output_of_the_operators_programs() {
    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("agent.toml");
    fs::write(&config, CONFIG.replace("DIR", dir.path().to_str().unwrap())).unwrap();
    let log = dir.path().join("agent.log");
    fs::write(&log, AGENT_LOG).unwrap();
    // Plays the agent until its input is closed.
    let mut agent = Command::new("/bin/sh");
    agent
        .arg0("regent-agent")
        .args(["-c", "read line", "--config"])
        .arg(&config)
        .env("PAGER_TOKEN", "SECRET-26");
    let mut agent = agent.stdin(Stdio::piped()).stderr(fs::File::open(&log).unwrap()).spawn().unwrap();

    let node = node_with(troubled()).await;
    let report = regent(&node, &["report", "--config", config.to_str().unwrap()]).await.out;
    agent.wait().unwrap();

    for expected in
        ["after_role_change begins", "hook on_fence: (hidden)", "no common ancestor", "a variable, (hidden)"]
    {
        assert!(report.contains(expected), "no {expected} in {report}");
    }
    assert!(!report.contains("SECRET"), "{report}");
}

/// The status shortens a long value, so a search for the whole value would miss it.
#[tokio::test]
async fn the_status_prints_no_parameter_that_could_be_a_secret() {
    let command = format!("copy SECRET {}", "x".repeat(200));
    let parameters = [("app.pin", "SECRET"), ("archive_command", &command), ("work_mem", "4MB")];
    let mut status = troubled();
    status.groups[0].group.as_mut().unwrap().parameters =
        parameters.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let node = node_with(status).await;
    for args in [&["status"][..], &["report", "--config", "/nonexistent.toml"]] {
        let text = regent(&node, args).await.out;
        assert!(text.contains("app.pin = (hidden), archive_command = (hidden), work_mem = 4MB"), "{text}");
        assert!(!text.contains("SECRET"), "{text}");
    }
}
