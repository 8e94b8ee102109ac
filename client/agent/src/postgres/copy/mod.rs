//! The data directory: made, copied, rewound, inspected, adopted.

pub(super) mod by_command;
pub(super) mod claim;
pub(super) mod clone;
pub(super) mod directory;
pub(super) mod elsewhere;
pub(super) mod extra_files;
pub(super) mod initialise;
pub(super) mod permissions;
pub(super) mod place;
pub(super) mod reach;
pub(super) mod recovery;
pub(super) mod rewind;
pub(super) mod room;
pub(super) mod survey;
pub(super) mod takeover;

// The names that the files here share with the other directories.
use super::*;
