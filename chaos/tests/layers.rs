//! Checks the layers that `ARCHITECTURE.md` describes: which crate may depend on which, and which words may
//! appear where.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("chaos/ is inside the workspace").to_owned()
}

/// The crates of the workspace, as cargo reads the manifests.
fn packages() -> Vec<serde_json::Value> {
    let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".into());
    let out = Command::new(cargo)
        .args(["metadata", "--format-version=1", "--no-deps", "--offline"])
        .current_dir(root())
        .output()
        .expect("cargo runs");
    assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
    let metadata: serde_json::Value = serde_json::from_slice(&out.stdout).expect("cargo prints JSON");
    metadata["packages"].as_array().expect("packages").clone()
}

/// Each crate of the workspace with its normal dependencies.
fn dependencies() -> BTreeMap<String, BTreeSet<String>> {
    let normal = |package: &serde_json::Value| -> BTreeSet<String> {
        let all = package["dependencies"].as_array().expect("dependencies").iter();
        all.filter(|d| d["kind"].is_null()).map(|d| d["name"].as_str().expect("name").to_owned()).collect()
    };
    packages().iter().map(|p| (p["name"].as_str().expect("name").to_owned(), normal(p))).collect()
}

#[test]
fn the_core_depends_on_serde_and_thiserror_alone() {
    let expected: BTreeSet<String> = ["serde", "thiserror"].map(str::to_owned).into();
    assert_eq!(dependencies()["regent-core"], expected);
}

#[test]
fn crates_depend_downwards_only() {
    // Each name is without its `regent-`.
    let allowed: &[(&str, &[&str])] = &[
        ("core", &[]),
        ("runtime", &[]),
        ("proto", &["core", "runtime"]),
        ("config", &["core"]),
        ("coordinator", &["config", "core", "proto", "status", "runtime"]),
        ("client", &["core", "proto"]),
        ("pki", &["core", "proto", "runtime"]),
        ("plan", &["config", "core"]),
        ("status", &["core", "proto"]),
        ("command", &["config", "core", "proto", "client", "migration", "pki", "plan", "status", "runtime"]),
        ("proxy-core", &[]),
        ("daemon", &["client", "config", "proto", "runtime"]),
        ("dns", &["client", "config", "daemon", "proto", "runtime"]),
        ("pgwire", &["daemon", "proto", "proxy-core"]),
        ("purge", &["client", "config", "daemon", "pgwire", "proto", "proxy-core", "runtime"]),
        ("proxy", &["client", "config", "daemon", "pgwire", "proto", "proxy-core", "runtime"]),
        ("gate", &["core"]),
        ("union", &["core"]),
        ("migration", &[]),
        ("union-model", &[]),
        ("agent", &["config", "core", "proto", "client", "daemon", "gate", "migration", "union", "runtime"]),
        ("fuzz", &["agent", "coordinator", "core", "gate", "plan", "proto", "proxy-core"]),
        ("test-support", &["gate", "proto"]),
        ("world", &["core"]),
        ("model", &["core"]),
        ("mutants", &["core", "world", "model"]),
        (
            "chaos",
            &["core", "proto", "coordinator", "agent", "client", "daemon", "pki", "plan", "world", "model"],
        ),
    ];
    let all = dependencies();
    assert_eq!(all.len(), allowed.len(), "a crate without a layer: {:?}", all.keys());
    for (name, may) in allowed {
        let ours = all[&format!("regent-{name}")].iter().filter_map(|d| d.strip_prefix("regent-"));
        let bad: Vec<_> = ours.filter(|d| !may.contains(d)).collect();
        assert!(bad.is_empty(), "{name} must not depend on {bad:?}");
    }
}

/// Rules can be switched off only in builds for tests. A feature of two test programs does that, and nothing
/// else. It is off by default.
#[test]
fn no_shipped_crate_can_switch_a_rule_off() {
    for package in packages() {
        let name = package["name"].as_str().expect("name");
        let depends = package["dependencies"].as_array().expect("dependencies").iter();
        let mut asked = depends.flat_map(|d| d["features"].as_array().expect("features"));
        assert!(asked.all(|feature| feature != "mutants"), "{name} always has the mutants in it");
        let features = package["features"].as_object().expect("features").iter();
        let turns_on = |(_, on): &(&String, &serde_json::Value)| on.to_string().contains("mutants");
        let turn_on: Vec<&String> = features.filter(turns_on).map(|(feature, _)| feature).collect();
        let for_tests = ["regent-chaos", "regent-mutants"].contains(&name);
        let allowed: &[&str] = if for_tests { &["mutants"] } else { &[] };
        assert_eq!(turn_on, allowed, "features of {name} that turn the mutants on");
    }
}

fn sources(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).expect("a source directory").flatten() {
        let path = entry.path();
        if path.is_dir() {
            sources(&path, found);
        } else if path.extension().is_some_and(|ending| ending == "rs") {
            found.push(path);
        }
    }
}

/// `test = false` in a manifest saves compiling a crate once more for unit tests that it does not have.
#[test]
fn no_unit_test_is_where_none_is_run() {
    for package in packages() {
        let targets = package["targets"].as_array().expect("targets").iter();
        for target in targets.filter(|target| target["test"] == false) {
            let file = Path::new(target["src_path"].as_str().expect("a path"));
            let mut files = vec![file.to_owned()];
            if target["kind"][0] == "lib" {
                sources(file.parent().expect("a source directory"), &mut files);
            }
            for file in files {
                let text = std::fs::read_to_string(&file).expect("a source file");
                assert!(!text.contains("#[cfg(test)]"), "a test that is never run: {}", file.display());
            }
        }
    }
}

/// The lines of code (no comments) under `dir` that contain one of `words`, outside of `except`.
fn lines_with(dir: &str, words: &[&str], except: &[&str]) -> Vec<String> {
    lines_of(dir, words, except, |text| text)
}

/// The same without the tests at the end of each file.
fn production_lines_with(dir: &str, words: &[&str], except: &[&str]) -> Vec<String> {
    lines_of(dir, words, except, |text| text.split("#[cfg(test)]\nmod tests {").next().unwrap_or(text))
}

/// The same in one `part` of the text of each file.
fn lines_of(dir: &str, words: &[&str], except: &[&str], part: fn(&str) -> &str) -> Vec<String> {
    let mut files = Vec::new();
    sources(&root().join(dir), &mut files);
    assert!(!files.is_empty(), "no sources under {dir}");
    let mut hits = Vec::new();
    for file in files {
        let name = file.strip_prefix(root()).expect("under the root").display().to_string();
        if except.iter().any(|prefix| name.starts_with(prefix)) {
            continue;
        }
        let text = std::fs::read_to_string(&file).expect("a source file");
        for (number, line) in part(&text).lines().enumerate() {
            let code = line.split("//").next().unwrap_or("");
            if words.iter().any(|word| code.contains(word)) {
                hits.push(format!("{name}:{}: {}", number + 1, line.trim()));
            }
        }
    }
    hits
}

#[test]
fn openraft_and_sled_are_named_in_one_directory() {
    let hits = lines_with("coordinator/src", &["openraft", "sled::"], &["coordinator/src/raft/"]);
    assert!(hits.is_empty(), "only coordinator/src/raft may name them:\n{}", hits.join("\n"));
    for dir in ["coordinator/core/src", "client", "proto/src", "chaos/src"] {
        let hits = lines_with(dir, &["openraft", "sled::"], &[]);
        assert!(hits.is_empty(), "{}", hits.join("\n"));
    }
}

/// A connection that is opened or accepted elsewhere would have no certificate.
#[test]
fn connections_between_processes_are_made_in_one_place() {
    let words = ["Endpoint::", "connect_lazy(", "TcpListenerStream", "tcp_nodelay"];
    for dir in
        ["coordinator/src", "client/src", "client/agent/src", "client/command/src", "client/status/src"]
    {
        let hits = lines_with(dir, &words, &["coordinator/src/raft/tests/"]);
        assert!(hits.is_empty(), "only proto/src/transport does this:\n{}", hits.join("\n"));
    }
}

/// The same for calls that tests make as well. Each list of calls has the files that need them for something else.
#[test]
fn only_the_transport_connects_and_listens() {
    let ways: [(&[&str], &[&str]); 5] = [
        (&["Client::connect(", "Channel::from_", "HttpConnector", "TcpSocket", ".serve_with_shutdown("], &[]),
        // Answers readers.
        (&[".serve("], &["coordinator/src/reads.rs"]),
        // Serves connections that the transport has accepted.
        (&["Server::builder"], &["coordinator/src/rpc/mod.rs"]),
        (
            &["TcpListener"],
            &[
                // Pass the listener of the node on to the transport.
                "coordinator/src/server.rs",
                "coordinator/src/rpc/accept.rs",
                "coordinator/src/rpc/serve.rs",
                // Look whether an address can be used.
                "coordinator/src/check.rs",
                "client/agent/src/postgres/server/run.rs",
            ],
        ),
        (
            &["TcpStream::connect"],
            &[
                // Looks at the certificate of the agent's own PostgreSQL.
                "client/agent/src/postgres/service/certificates.rs",
            ],
        ),
    ];
    let others = ["proto/src/transport/", "coordinator/src/raft/tests/", "client/agent/src/tasks/tests.rs"];
    for (words, places) in ways {
        let except = [places, &others].concat();
        for dir in [
            "config/src",
            "proto/src",
            "coordinator/src",
            "client/src",
            "client/agent/src",
            "client/command/src",
            "client/gate/src",
            "client/pki/src",
            "client/status/src",
        ] {
            let hits = production_lines_with(dir, words, &except);
            assert!(hits.is_empty(), "only proto/src/transport does this:\n{}", hits.join("\n"));
        }
    }
}

/// Only gRPC services and clients may receive and send wire types. `proto/src/convert` turns them into core
/// types, and they go no further.
#[test]
fn wire_types_stay_at_the_edges() {
    let edges = [
        "coordinator/src/rpc/",
        "coordinator/src/raft/transport",
        "coordinator/src/raft/tests/",
        "client/src/wire",
        "client/agent/src/link.rs",
        "client/agent/tests/",
        "client/command/tests/",
        "client/proxy/tests/",
        "client/tests/",
        "chaos/src/hostile/wire.rs",
        "chaos/src/played_agents/stream.rs",
    ];
    for dir in ["coordinator/src", "client", "chaos/src", "coordinator/core/src"] {
        let hits = lines_with(dir, &["regent_proto::v1", "regent_proto::raft", "v1::"], &edges);
        assert!(hits.is_empty(), "wire types belong to {edges:?}:\n{}", hits.join("\n"));
    }
}

#[test]
fn the_core_knows_no_clock_no_chance_and_no_hash_order() {
    let words = [
        "Instant::",
        "SystemTime",
        "HashMap",
        "HashSet",
        "rand::",
        "tokio",
        "std::env",
        "std::fs",
        "TcpStream",
        "TcpListener",
        "UdpSocket",
        "ToSocketAddrs",
    ];
    for dir in [
        "coordinator/core/src",
        "chaos/world/src",
        "client/plan/src",
        "client/proxy/core/src",
        "client/purge/src/decide",
        "client/dns/src/decide",
    ] {
        // Its simulation draws from a seed.
        let hits = lines_with(dir, &words, &["client/proxy/core/src/tests/"]);
        assert!(hits.is_empty(), "{}", hits.join("\n"));
    }
}

/// Each line of the gate's C files, with the file's path under `client/gate`.
fn gate_lines() -> Vec<(String, String)> {
    let mut lines = Vec::new();
    for part in ["", "fence/", "session/", "union/"] {
        for entry in std::fs::read_dir(root().join("client/gate").join(part)).expect("a part").flatten() {
            if entry.path().extension().is_some_and(|ending| ending == "c" || ending == "h") {
                let name = format!("{part}{}", entry.file_name().display());
                let text = std::fs::read_to_string(entry.path()).expect("a source file");
                lines.extend(text.lines().map(|line| (name.clone(), line.to_owned())));
            }
        }
    }
    lines
}

/// A part reaches another one only through a header, and only in one direction.
#[test]
fn the_parts_of_the_gate_depend_on_the_fence_alone() {
    for (file, line) in gate_lines() {
        assert!(file.ends_with(".h") || !line.trim_start().starts_with("extern "), "{file}: {line}");
        let Some(header) = line.strip_prefix("#include \"").and_then(|rest| rest.split('"').next()) else {
            continue;
        };
        let allowed: &[&str] = match file.split('/').next() {
            Some("regent_gate.c") => &["compat.h", "fence/fence.h", "session/session.h", "union/union.h"],
            Some("fence") => &["../compat.h", "../gate_port.h"],
            Some("session" | "union") => &["../compat.h", "../gate_port.h", "../fence/fence.h"],
            Some("compat.c") => &["compat.h"],
            _ => &[],
        };
        let beside = root().join("client/gate").join(&file).with_file_name(header);
        let is_own = file.contains('/') && !header.contains('/');
        let is_ours = beside.exists() || root().join("client/gate").join(header).exists();
        assert!(!is_ours || is_own || allowed.contains(&header), "{file} must not include {header}");
    }
}

#[test]
fn only_compat_knows_the_versions_of_postgres() {
    let words = ["PG_VERSION_NUM", "PG_MAJORVERSION", "SINCE_1", "BEFORE_1", "(struct config_"];
    for (file, line) in gate_lines().iter().filter(|(file, _)| !file.starts_with("compat.")) {
        assert!(!words.iter().any(|word| line.contains(word)), "{file}: move this into compat.h: {line}");
    }
}
