//! What a majority of witnesses establishes: a lease, a decision, and the answer to a read.

pub mod lease;
pub mod quorum;
pub mod read;
pub mod vote;
