//! The nodes and agents that have used TLS. None of them is called or accepted without TLS again: any program
//! could pose as one of them.
//!
//! The file has one name a line. An operator can remove a line, for a process that goes back to an older
//! release.

use super::credentials::TlsError;
use super::identity::Process;
use super::log;
use crate::lock::Lock;
use regent_runtime::file::replace;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, OnceLock};

#[derive(Default)]
pub(super) struct Memory {
    /// Without a file, the memory ends with the process.
    file: OnceLock<PathBuf>,
    known: Mutex<BTreeSet<String>>,
    /// What the file had the last time. Held while the file is read or written.
    text: Mutex<String>,
}

impl Memory {
    /// Adds the names in a file, which need not exist yet. Does not write it.
    ///
    /// # Errors
    /// The file cannot be read. Without its names, any program could pose as one of these peers.
    pub fn recall(&self, file: &Path) -> Result<(), TlsError> {
        let mut last = self.text.locked();
        let text = match std::fs::read_to_string(file) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            Err(error) => {
                return Err(TlsError::Peers { file: file.to_owned(), problem: error.to_string() });
            }
        };
        self.known.locked().extend(names(&text));
        *last = text;
        Ok(())
    }

    /// The same, and keeps the memory in this file from now on.
    pub fn keep_in(&self, file: PathBuf) -> Result<(), TlsError> {
        self.recall(&file)?;
        let _ = self.file.set(file);
        Ok(())
    }

    /// Takes over what an operator has removed.
    pub fn read_again(&self) {
        let Some(file) = self.file.get() else { return };
        let mut last = self.text.locked();
        match std::fs::read_to_string(file) {
            Ok(text) if text == *last => {}
            Ok(text) => {
                *self.known.locked() = names(&text).collect();
                *last = text;
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => log::rarely(format!("cannot read {}: {error}", file.display())),
        }
    }

    pub fn has(&self, process: &Process) -> bool {
        self.known.locked().contains(&name(process))
    }

    /// Returns whether the file has to be written.
    pub fn note(&self, process: &Process) -> bool {
        self.known.locked().insert(name(process)) && self.file.get().is_some()
    }

    /// Writes the file, if anything has changed. Of many peers that come at once, one write notes most.
    pub fn write(&self) {
        let Some(file) = self.file.get() else { return };
        let mut last = self.text.locked();
        let text: String = self.known.locked().iter().map(|name| format!("{name}\n")).collect();
        if text == *last {
            return;
        }
        match replace(file, text.as_bytes()) {
            Ok(()) => *last = text,
            Err(error) => {
                log::rarely(format!("cannot note which peers use TLS in {}: {error}", file.display()));
            }
        }
    }
}

fn names(text: &str) -> impl Iterator<Item = String> {
    text.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned)
}

/// The region may change, and not every message has it.
fn name(process: &Process) -> String {
    match process {
        Process::Node(id) => format!("node/{id}"),
        Process::Agent { group, instance, .. } => format!("agent/{group}/{instance}"),
    }
}
