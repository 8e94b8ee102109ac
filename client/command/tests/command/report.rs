//! `regent report`.

use super::cluster::{node_with, troubled};
use super::fixture::{PLAIN, regent, regent_within};
use regent_command::Exit;
use std::fs;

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
