//! The agent's record of an adoption: one small file in `state_dir`, which exists as long as the instance is
//! adopted.

use super::super::{AgentError, store};
use crate::postgres::{Own, Survey};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};

/// The version of the file's format. Unknown versions are refused.
const VERSION: u32 = 1;

/// The instance as it was before its adoption.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    version: u32,
    /// Where the server's own configuration is, which stays in use.
    pub own: Own,
    /// Whether the instance was a primary and its agent had never run.
    pub was_primary: bool,
    /// The settings that were taken out of the file that `ALTER SYSTEM` writes.
    pub taken: Vec<(String, String)>,
}

impl Record {
    /// Describes the server as it is now. `first_time`: its agent has never run.
    pub fn of(survey: &Survey, first_time: bool) -> Record {
        Record {
            version: VERSION,
            own: survey.own.clone(),
            was_primary: first_time && !survey.standby,
            taken: survey.moved(),
        }
    }

    /// `None` for an instance that is not adopted.
    pub fn load(state_dir: &Path) -> Result<Option<Record>, AgentError> {
        let path = file(state_dir);
        let Some(text) = store::read_if_there(&path)? else { return Ok(None) };
        let damaged = |what: String| AgentError::DamagedAdoption { path: path.clone(), what };
        let record: Record = serde_json::from_slice(&text).map_err(|error| damaged(error.to_string()))?;
        if record.version != VERSION {
            return Err(damaged(format!("expected version {VERSION}, got {}", record.version)));
        }
        Ok(Some(record))
    }

    /// When this returns, the record is on disk.
    pub fn save(&self, state_dir: &Path) -> Result<(), AgentError> {
        let path = file(state_dir);
        let failed = |source| AgentError::Store { action: "make durable", path: path.clone(), source };
        let text = serde_json::to_vec_pretty(self).map_err(|error| failed(io::Error::other(error)))?;
        regent_runtime::file::replace(&path, &text).map_err(failed)
    }

    pub fn remove(state_dir: &Path) -> Result<(), AgentError> {
        store::remove_if_there(&file(state_dir))
    }
}

fn file(state_dir: &Path) -> PathBuf {
    state_dir.join("adopted.json")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_comes_back_until_it_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Record::load(dir.path()).unwrap(), None);
        let taken = vec![("primary_conninfo".to_owned(), "host=a".to_owned())];
        let record = Record { version: VERSION, own: Own::default(), was_primary: true, taken };
        record.save(dir.path()).unwrap();
        assert_eq!(Record::load(dir.path()).unwrap(), Some(record));
        std::fs::write(file(dir.path()), "{").unwrap();
        assert!(Record::load(dir.path()).unwrap_err().to_string().contains("adopted.json is damaged"));
        Record::remove(dir.path()).unwrap();
        assert_eq!(Record::load(dir.path()).unwrap(), None);
    }
}
