//! The tokens of browsers and scrapers: a file with one in each line. With two lines, one can replace the other
//! without a gap.

use crate::transport::warn_rarely;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;
use subtle::ConstantTimeEq;

/// A shorter token could be guessed.
const SHORTEST: usize = 20;
/// The time between two looks at the file.
const INTERVAL: Duration = Duration::from_secs(1);

/// The tokens in force. Clones share them.
#[derive(Clone, Default)]
pub struct Tokens(Arc<RwLock<Vec<String>>>);

/// No message quotes the file.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    #[error("http_token_file: cannot read {}: {problem}. Correct the path, or the mode of the file", .file.display())]
    Unreadable { file: PathBuf, problem: std::io::Error },
    #[error(
        "http_token_file: line {line} of {} is no token: expected at least {SHORTEST} characters of ASCII without \
         spaces. `openssl rand -hex 24` makes one",
        .file.display()
    )]
    Unfit { file: PathBuf, line: usize },
    #[error(
        "http_token_file: tokens are accepted only over TLS: set tls_ca, tls_cert and tls_key, or remove this key"
    )]
    WithoutTls,
}

impl Tokens {
    /// Looks at the file, if there is one. A mistake keeps no process from starting: leases do not depend on tokens.
    ///
    /// # Errors
    /// The error names the file, and says what is wrong with it.
    pub fn check(file: Option<&Path>, has_tls: bool) -> Result<(), TokenError> {
        match file {
            None => Ok(()),
            Some(_) if !has_tls => Err(TokenError::WithoutTls),
            Some(file) => read(file).map(drop),
        }
    }

    /// Reads the file every second, and never returns. No token counts while the file is missing or wrong.
    pub async fn follow(self, file: PathBuf) {
        loop {
            let file = file.clone();
            // On a thread of its own: a disk that hangs must not stop the process.
            if let Ok(tokens) = tokio::task::spawn_blocking(move || read(&file)).await {
                let tokens = tokens
                    .inspect_err(|error| warn_rarely(format!("{error}. No token is accepted meanwhile")));
                *self.0.write().unwrap_or_else(PoisonError::into_inner) = tokens.unwrap_or_default();
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    pub fn contains(&self, token: &str) -> bool {
        let tokens = self.0.read().unwrap_or_else(PoisonError::into_inner);
        tokens.iter().any(|valid| valid.as_bytes().ct_eq(token.as_bytes()).into())
    }
}

fn read(file: &Path) -> Result<Vec<String>, TokenError> {
    let bytes =
        std::fs::read(file).map_err(|problem| TokenError::Unreadable { file: file.to_owned(), problem })?;
    let text = String::from_utf8_lossy(&bytes);
    let mut tokens = Vec::new();
    for (index, line) in text.trim_start_matches('\u{feff}').lines().map(str::trim).enumerate() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if line.len() < SHORTEST || !line.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(TokenError::Unfit { file: file.to_owned(), line: index + 1 });
        }
        tokens.push(line.to_owned());
    }
    Ok(tokens)
}
