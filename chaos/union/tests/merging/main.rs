//! The SQL of a union on a real PostgreSQL. Each test has a server, and each region is a database in it. The test
//! carries the journals, so it chooses what arrives when. `chaos/tests/union.rs` has the links, agents and nodes.
//!
//! `REGENT_PG_BIN` chooses the PostgreSQL.

#![allow(clippy::unwrap_used, reason = "a test ends where it cannot go on")]

mod batches;
mod beats;
mod capture;
mod cases;
mod context;
mod differential;
mod home;
mod large;
mod locks;
mod losses;
mod members;
mod migrations;
mod model;
mod numbers;
mod oracle;
mod purger;
mod receipts;
mod refusals;
mod regions;
mod released;
mod server;
mod sharing;
mod size;
mod stalls;
mod tools;
mod upgrade;
mod values;
mod workers;
