//! Plans of designs, and what the simulated world says to them.

#![allow(clippy::unwrap_used)] // tests

mod data;
mod file;
mod odds;
mod scenarios;
mod world;

use regent_plan::Data;

const TODAY: &str = "2026-12-26";

/// Some rows of AWS that never change.
fn frozen() -> Data {
    Data::of(
        include_str!("../frozen/regions.csv"),
        include_str!("../frozen/rtt.csv"),
        include_str!("../frozen/prices.csv"),
    )
    .unwrap()
}
