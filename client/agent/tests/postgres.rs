//! The local PostgreSQL, with real servers. Their programs are in `REGENT_PG_BIN`, or where the client finds
//! them.

// The fixture is not inside a test function, but is part of the tests.
#![allow(clippy::unwrap_used)]

#[path = "postgres/agent_slots.rs"]
mod agent_slots;
#[path = "postgres/archive.rs"]
mod archive;
#[path = "postgres/by_command.rs"]
mod by_command;
#[path = "postgres/certificates.rs"]
mod certificates;
#[path = "postgres/closed_archive.rs"]
mod closed_archive;
#[path = "postgres/copies.rs"]
mod copies;
#[path = "postgres/elsewhere.rs"]
mod elsewhere;
#[path = "../../tests/fake/mod.rs"]
mod fake;
#[path = "postgres/fence.rs"]
mod fence;
#[path = "postgres/fixture.rs"]
mod fixture;
#[path = "postgres/life.rs"]
mod life;
#[path = "postgres/locked_out.rs"]
mod locked_out;
#[path = "postgres/measure.rs"]
mod measure;
#[path = "postgres/others.rs"]
mod others;
#[path = "postgres/probe.rs"]
mod probe;
#[path = "postgres/refusals.rs"]
mod refusals;
#[path = "postgres/rejoin.rs"]
mod rejoin;
#[path = "postgres/relay.rs"]
mod relay;
#[path = "postgres/reload.rs"]
mod reload;
#[path = "postgres/replication.rs"]
mod replication;
#[path = "postgres/role.rs"]
mod role;
#[path = "postgres/service.rs"]
mod service;
#[path = "postgres/setup.rs"]
mod setup;
#[path = "postgres/slots.rs"]
mod slots;
#[path = "postgres/tail.rs"]
mod tail;
#[path = "postgres/timelines.rs"]
mod timelines;
