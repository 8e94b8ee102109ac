//! Faults of a cluster and their ends, as methods of [`super::Cluster`]. Each module has one kind. The simplest
//! faults are methods of a region's disk or shim.
//!
//! Each fault does what its name says, or returns why it cannot. No fault waits for Regent's reaction.

mod database;
pub mod disk;
mod kind;
pub mod network;
pub mod process;
pub mod resources;
mod store;
pub mod victim;

pub use kind::Kind;

/// A fault found no target.
#[derive(Debug, thiserror::Error)]
#[error("{what} of {region}: expected one that runs")]
pub struct NothingThere {
    pub what: String,
    pub region: &'static str,
}
