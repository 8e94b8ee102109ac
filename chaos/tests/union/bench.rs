//! `regent-chaos bench union` yields its figures at the rate of the other tests. No ratio is judged here.

use regent_chaos::cluster::{processes, run_dir};
use serde_json::Value;
use std::process::Command;

const ARGUMENTS: &str = "bench union --only mesh --cases first,shop,delete --rate 20 --seconds 8 --runs 1 --rows 500 \
    --rtt 2,2,2 --ttl-ms 4000 --json";

pub fn compares_both_systems() {
    if !run_dir::postgres_bin().unwrap().join("../lib/pglogical.so").exists() {
        return regent_test_support::skip("`deploy/setup --bench` installs pglogical");
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_regent-chaos"));
    let output = command.args(ARGUMENTS.split_whitespace()).arg(file.path()).output().unwrap();
    let text = processes::printed(&output);
    if text.contains("a union needs 15") {
        return regent_test_support::skip("a union needs PostgreSQL 15");
    }
    assert!(output.status.success() && text.contains("equal rows and exact counters"), "{text}");
    let json: Value = serde_json::from_reader(file).unwrap();
    for name in ["first.cpu_us", "shop.cpu_us_per_tx", "shop.lag_p99_ms", "delete.wal_bytes_per_row"] {
        assert!(figure(&json, name)["ratio"].as_f64() > Some(0.0), "{name} has no ratio:\n{text}");
    }
    for (system, roles) in
        [("regent", "client seal walsender store apply"), ("pglogical", "client walsender apply")]
    {
        let shares = &figure(&json, "shop.cpu_us_per_tx")[system]["by_role"][0];
        for role in roles.split(' ') {
            assert!(shares[role].as_f64() > Some(0.0), "{system} has no CPU time for {role}:\n{text}");
        }
    }
}

fn figure<'a>(json: &'a Value, name: &str) -> &'a Value {
    let name = format!("mesh.{name}");
    json["figures"]["rows"].as_array().unwrap().iter().find(|row| row["name"] == name).unwrap()
}
