//! Writes files so that a reader sees the old or the new contents, and a key so that only its owner sees it.

use crate::PkiError;
use regent_runtime::file::replace_as;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

/// The mode of a file with a secret, and that of any other.
const SECRET: u32 = 0o600;
const OPEN: u32 = 0o644;

pub fn make_directory(dir: &Path) -> Result<(), PkiError> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(PkiError::file(dir))
}

/// Fails if this user cannot look into the directory. `Path::exists` would say that there is no file.
pub fn exists(path: &Path) -> Result<bool, PkiError> {
    path.try_exists().map_err(PkiError::file(path))
}

pub fn read(path: &Path) -> Result<String, PkiError> {
    std::fs::read_to_string(path).map_err(PkiError::file(path))
}

pub fn write(path: &Path, text: &str) -> Result<(), PkiError> {
    replace(path, text, OPEN)
}

pub fn write_key(path: &Path, text: &str) -> Result<(), PkiError> {
    replace(path, text, SECRET)
}

fn replace(path: &Path, text: &str, mode: u32) -> Result<(), PkiError> {
    replace_as(path, text.as_bytes(), mode, None).map_err(PkiError::file(path))
}
