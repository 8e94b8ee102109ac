//! Gives any bytes to everything in this crate that reads files. Only the fuzz targets in `chaos/fuzz` call this.
//!
//! The functions panic if a reader does, or if it accepts what would do harm.

pub use crate::raft::fuzz::{log, snapshot, store};

use crate::config::{Config, EXAMPLES, Flags};
use crate::node::record;
use regent_config::Document;

pub fn witness(bytes: &[u8]) {
    if let Ok(durable) = record::decode(bytes) {
        let stored = |durable| record::encode(&durable).expect("a record can be written again");
        let once = stored(durable);
        let again = record::decode(&once).expect("and read again");
        assert!(stored(again) == once, "and is the same then");
    }
}

pub fn configuration(bytes: &[u8]) {
    if let Ok(document) = Document::parse("node.toml", bytes, EXAMPLES) {
        let _ = Config::read(document, [], &Flags::default());
    }
}
