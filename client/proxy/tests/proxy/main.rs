//! The proxy in front of real servers with the gate. The tests play the agents and the nodes themselves: they write
//! the lease files and promote. `chaos/tests/live` has the proxy in whole clusters.

#![allow(clippy::unwrap_used)] // clippy.toml allows it in tests, but not in their helpers

mod access;
mod differential;
mod early_logins;
mod failed_requests;
mod failover;
mod lab;
mod limits;
mod login;
mod one_session;
mod parking;
mod pools;
mod private;
mod program;
mod protocol;
mod raw;
mod reads;
mod regression;
mod rules;
mod samples;
mod sharing;
mod takeover;
mod union;

use regent_test_support::server;
