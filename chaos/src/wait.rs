//! Waits for a condition, up to a limit.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

/// The first look is at once, and the last one is after the limit.
#[derive(Clone, Copy)]
pub struct Wait {
    pub limit: Duration,
    pause: Duration,
}

/// [`Wait::until`] with the usual pause.
pub async fn until<T>(
    what: &str,
    limit: Duration,
    attempt: impl AsyncFnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    Wait::up_to(limit).until(what, attempt).await
}

impl Wait {
    pub const fn up_to(limit: Duration) -> Wait {
        Wait { limit, pause: Duration::from_millis(50) }
    }

    pub const fn every_ms(self, pause_ms: u64) -> Wait {
        Wait { pause: Duration::from_millis(pause_ms), ..self }
    }

    /// Returns the first result that `is_final` accepts, or the last one.
    pub async fn repeat<T>(self, mut look: impl AsyncFnMut() -> T, is_final: impl Fn(&T) -> bool) -> T {
        let start = Instant::now();
        loop {
            let result = look().await;
            if is_final(&result) || start.elapsed() > self.limit {
                return result;
            }
            tokio::time::sleep(self.pause).await;
        }
    }

    /// Repeats an attempt until it succeeds. Fails with its last error.
    pub async fn until<T>(
        self,
        what: &str,
        attempt: impl AsyncFnMut() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        self.repeat(attempt, Result::is_ok).await.with_context(|| what.to_owned())
    }

    pub async fn until_some<T>(self, what: &str, mut look: impl FnMut() -> Option<T>) -> anyhow::Result<T> {
        let found = self.repeat(async || look(), Option::is_some).await;
        found.with_context(|| format!("{what}: not within {:?}", self.limit))
    }

    /// An error of the condition ends the wait.
    pub async fn until_true(
        self,
        what: &str,
        condition: impl AsyncFnMut() -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        let is_true = self.repeat(condition, |result| !matches!(result, Ok(false))).await?;
        ensure!(is_true, "{what}: not within {:?}", self.limit);
        Ok(())
    }

    /// The same for a caller that is not async.
    pub fn block_until(
        self,
        what: &str,
        condition: impl FnMut() -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        ensure!(self.comes_true(condition)?, "{what}: not within {:?}", self.limit);
        Ok(())
    }

    /// Blocks like [`Wait::block_until`], for a caller that continues after the limit.
    pub fn comes_true(self, mut condition: impl FnMut() -> anyhow::Result<bool>) -> anyhow::Result<bool> {
        let start = Instant::now();
        while !condition()? {
            if start.elapsed() >= self.limit {
                return Ok(false);
            }
            std::thread::sleep(self.pause);
        }
        Ok(true)
    }
}
