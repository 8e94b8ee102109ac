//! Tests with real `regentd` processes and scripted agents.
#![allow(clippy::unwrap_used)] // in a test, an unwrap is an assertion

#[path = "node/support/mod.rs"]
mod support;

#[path = "node/bad_input.rs"]
mod bad_input;
#[path = "node/calls.rs"]
mod calls;
#[path = "node/failover.rs"]
mod failover;
#[path = "node/fleet.rs"]
mod fleet;
#[path = "node/floods.rs"]
mod floods;
#[path = "node/http.rs"]
mod http;
#[path = "node/leadership.rs"]
mod leadership;
#[path = "node/maintenance.rs"]
mod maintenance;
#[path = "node/removal.rs"]
mod removal;
#[path = "node/replaced.rs"]
mod replaced;
#[path = "node/revocations.rs"]
mod revocations;
#[path = "node/security.rs"]
mod security;
#[path = "node/start.rs"]
mod start;
