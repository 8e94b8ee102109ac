//! The SQL of a union on a real PostgreSQL. Each test has a server, and each region is a database in it. The test
//! carries the journals, so it chooses what arrives when. `chaos/tests/union.rs` has the links, agents and nodes.
//!
//! `REGENT_PG_BIN` chooses the PostgreSQL.

#![allow(clippy::unwrap_used, reason = "a test ends where it cannot go on")]

#[path = "merging/beats.rs"]
mod beats;
#[path = "merging/cases.rs"]
mod cases;
#[path = "merging/model.rs"]
mod model;
#[path = "merging/refusals.rs"]
mod refusals;
#[path = "merging/regions.rs"]
mod regions;
#[path = "merging/server.rs"]
mod server;
