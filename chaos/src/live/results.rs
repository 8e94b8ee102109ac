//! The records of this session: one directory for each run. Records of good runs are removed, unless all are
//! kept.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;

use super::choice::Run;

pub struct Results {
    path: PathBuf,
    keep: bool,
    number: usize,
}

impl Results {
    pub fn create(keep: bool) -> anyhow::Result<Results> {
        let made = tempfile::Builder::new().prefix("live-").tempdir();
        let path = made.context("cannot create a directory for the records")?.keep();
        Ok(Results { path, keep, number: 0 })
    }

    /// The session's directory, unless it is empty.
    pub fn path(&self) -> Option<&Path> {
        let mut entries = fs::read_dir(&self.path).ok()?;
        entries.next().map(|_| self.path.as_path())
    }

    /// Makes the directory for a run.
    pub fn begin(&mut self, run: &Run) -> anyhow::Result<PathBuf> {
        self.number += 1;
        let dir = self.path.join(format!("{:02}-{}-{}", self.number, run.scenario.name, run.seed));
        fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        Ok(dir)
    }

    /// Removes the record of a good run, unless all are kept.
    pub fn end(&self, dir: &Path, well: bool) -> anyhow::Result<()> {
        if well && !self.keep {
            fs::remove_dir_all(dir).with_context(|| format!("cannot remove {}", dir.display()))?;
        }
        Ok(())
    }
}

impl Drop for Results {
    fn drop(&mut self) {
        // This fails if something is left in it, which is intended.
        let _ = fs::remove_dir(&self.path);
    }
}
