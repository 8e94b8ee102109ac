//! A union on the test [cluster](crate::cluster): `regent-chaos demo --union`, `regent-chaos union`, and its benchmark.
//!
//! - [`stage`] has a group in each region, and [`membership`] makes them a union.
//! - [`load`] runs the transactions of [`shop`], and [`verdict`] judges what the regions have afterwards.
//! - [`soak`] adds random [`faults`], and [`figures`] measures lag, write gaps and lost writes.
//! - `speed` compares a union with pglogical.

#[cfg(feature = "harness")]
pub mod bench;
#[cfg(feature = "harness")]
mod bulk;
pub mod demo;
#[cfg(feature = "harness")]
pub mod faults;
pub mod figures;
pub mod load;
pub mod membership;
pub mod shop;
#[cfg(feature = "harness")]
pub mod soak;
#[cfg(feature = "harness")]
pub(crate) mod speed;
pub mod stage;
#[cfg(feature = "harness")]
mod storage;
pub mod verdict;
