//! A union of three regions with real processes: `regent-chaos demo --union`, `regent-chaos union`, and its benchmark.
//!
//! - [`stage`] runs the processes, and `config` has their files.
//! - [`load`] writes in every region, and [`verdict`] judges what the regions have afterwards.
//! - [`faults`] breaks things meanwhile.

#[cfg(feature = "harness")]
pub mod bench;
mod config;
pub mod demo;
#[cfg(feature = "harness")]
pub mod faults;
pub mod load;
pub mod stage;
pub mod verdict;
