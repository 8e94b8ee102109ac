//! The purger's decisions, and the purger between real servers and mock caches. The tests play the nodes themselves.
//! `deploy/test routing` has it between a whole cluster and Varnish.

#![allow(clippy::unwrap_used)] // clippy.toml allows it in tests, but not in their helpers

mod decisions;
mod lab;
mod migrations;
mod postgres;

use regent_test_support::server;
