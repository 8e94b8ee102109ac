//! What a design of a cluster costs, how long it is down, and what it loses, before it is built.
//!
//! | to learn | read |
//! |---|---|
//! | what a design is, and where it comes from | [`design`], [`file`](mod@file), [`what_if`] |
//! | distances and prices | [`data`], `network`, `traffic`, `money` |
//! | what happens to a group when regions are lost | `loss`, `course`, and the formulas in [`regent_core::budget`] |
//! | zones, active-active, and what applications see | `zones`, `union`, `clients` |
//! | whether the aims are met, and what would meet them | `aims`, `reach`, [`odds`], `mend` |
//! | the answer for programs, and for people | [`answer`], [`tables`], [`page`] |
//!
//! There is no clock, network, file or terminal here. The same input always gives the same answer.

mod advice;
mod aims;
pub mod answer;
mod clients;
mod course;
pub mod data;
pub mod design;
pub mod file;
mod loss;
mod mend;
mod money;
mod network;
pub mod odds;
pub mod page;
mod reach;
mod spelling;
pub mod tables;
mod traffic;
mod union;
mod units;
pub mod what_if;
mod worse;
mod zones;

pub use answer::{Plan, plan};
pub use data::Data;
pub use design::Design;

/// A file to begin with.
pub const EXAMPLE: &str = include_str!("example.toml");

/// The steps from one region to many, by name.
pub const PHASES: [(&str, &str); 3] = [
    ("phase-a", include_str!("phases/a.toml")),
    ("phase-b", include_str!("phases/b.toml")),
    ("phase-c", include_str!("phases/c.toml")),
];
