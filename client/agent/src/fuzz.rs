//! Gives any bytes to everything in this crate that reads a text. Only the fuzz targets in `chaos/fuzz` call this.
//!
//! The functions panic if a reader does, or if it accepts what would do harm.

use crate::adoption::plan::without_password;
use crate::configuration::config::{Config, EXAMPLES};
use crate::postgres::fuzz;
use crate::relay::stream;
use regent_config::Document;

/// The texts of PostgreSQL, of its programs, and of its operators.
pub fn postgres(bytes: &[u8]) {
    fuzz::read(bytes);
    let text = String::from_utf8_lossy(bytes);
    let _ = stream::parse(&text);
    let _ = stream::begin_of(bytes);
    let _ = stream::expect_within(bytes, 7);
    let _ = without_password(&text);
    let hidden = without_password(&fuzz::with_password(&text));
    assert_eq!(hidden, "host='a' password=... port='1'", "a password is shown");
}

/// The configuration of an agent. The files that are written from it must have no line of a caller's choice.
pub fn configuration(bytes: &[u8]) {
    let Ok(document) = Document::parse("agent.toml", bytes, EXAMPLES) else { return };
    if let Ok(config) = Config::read(document, []) {
        fuzz::write(&config.settings());
    }
}
