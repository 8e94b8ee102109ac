//! The admin's command against a node with a fixed status: its output in each format, and its exit code.
//!
//! The expected outputs are in `tests/golden/`. With UPDATE_GOLDEN=1 they are written anew. Read them
//! before you commit them.

#![allow(clippy::unwrap_used)] // tests

#[path = "command/certificates.rs"]
mod certificates;
#[path = "command/cluster.rs"]
mod cluster;
#[path = "command/command_line.rs"]
mod command_line;
#[path = "command/config.rs"]
mod config;
#[path = "command/explain.rs"]
mod explain;
#[path = "../../tests/fake/mod.rs"]
mod fake;
#[path = "command/fixture.rs"]
mod fixture;
#[path = "command/groups.rs"]
mod groups;
#[path = "command/maintenance.rs"]
mod maintenance;
#[path = "command/pki.rs"]
mod pki;
#[path = "command/plan.rs"]
mod plan;
#[path = "command/reading.rs"]
mod reading;
#[path = "command/report.rs"]
mod report;
#[path = "command/restart.rs"]
mod restart;
#[path = "command/switchover.rs"]
mod switchover;
#[path = "command/watch.rs"]
mod watch;
