//! Failovers that an operator forces, and the two-region layout that relies on them.
//!
//! - [`failover`]: which instance takes over, and when the old lease is surely over.
//! - [`sequence`]: the order of its steps.
//! - [`generation`]: how the surviving nodes go on without a region, and what nodes conclude when they meet again.
//! - [`layout`]: who votes in a group that spans two regions.
//!
//! `log/state/recovery.rs` has their effect on the state, and `docs/internals/protocol/forcing.md` the argument.

pub mod failover;
pub mod generation;
pub mod layout;
pub mod sequence;
