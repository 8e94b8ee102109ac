//! pgbench as a client with a URL, running until it is stopped.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, bail};
use nix::sys::signal::Signal;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStderr, Command};
use tokio::time::timeout;

use crate::cluster::processes;

const HANGING: Duration = Duration::from_secs(30);

/// Dropping it kills pgbench.
pub struct Running {
    child: Child,
    stderr: Lines<BufReader<ChildStderr>>,
    errors: Vec<String>,
}

#[derive(Debug)]
pub struct Summary {
    pub transactions: u64,
    /// Transactions that failed, and clients that aborted.
    pub errors: u64,
    pub messages: Vec<String>,
}

impl Running {
    /// Returns when all clients are connected and working. `options` are separated by spaces.
    pub async fn start(postgres_bin: &Path, url: &str, options: &str) -> anyhow::Result<Running> {
        let mut command = Command::new(postgres_bin.join("pgbench"));
        command.args(["-n", "-P", "1", "-T", "900"]).args(options.split(' ')).arg(url).env("LC_ALL", "C");
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().context("cannot start pgbench")?;
        let stderr = BufReader::new(child.stderr.take().context("pgbench has no error output")?).lines();
        let mut running = Running { child, stderr, errors: Vec::new() };
        running.next_second().await?;
        Ok(running)
    }

    pub fn pid(&self) -> Option<u32> {
        self.child.id()
    }

    /// Waits for the next unread progress report, and returns its transactions per second.
    pub async fn next_second(&mut self) -> anyhow::Result<f64> {
        match self.next_report().await? {
            Some(tps) => Ok(tps),
            None => bail!("pgbench exited: {}", self.errors.join("\n")),
        }
    }

    /// Lets each client finish its transaction.
    pub async fn finish(mut self) -> anyhow::Result<Summary> {
        // This signal is how pgbench learns that the time of `-T` is over.
        processes::signal(self.child.id().map(|pid| pid as i32), Signal::SIGALRM);
        while self.next_report().await?.is_some() {}
        let output = self.child.wait_with_output().await?;
        let text = processes::printed(&output);
        let transactions = number_after(&text, "number of transactions actually processed: ")
            .with_context(|| format!("pgbench printed no result: {text}{}", self.errors.join("\n")))?;
        // Before version 15, a serialization failure aborts its client, too.
        let failed = number_after(&text, "number of failed transactions: ").unwrap_or(0);
        let aborted = self.errors.iter().filter(|line| line.contains("client ") && line.contains(" aborted"));
        let aborted = (aborted.count() as u64).max(u64::from(!output.status.success()));
        Ok(Summary { transactions, errors: failed + aborted, messages: self.errors })
    }

    async fn next_report(&mut self) -> anyhow::Result<Option<f64>> {
        while let Some(line) = timeout(HANGING, self.stderr.next_line()).await.context("pgbench hangs")?? {
            // progress: 1.0 s, 810.5 tps, lat ...
            match line.strip_prefix("progress: ").and_then(|rest| rest.split(' ').nth(2)) {
                Some(tps) => return Ok(Some(tps.parse()?)),
                None => self.errors.push(line),
            }
        }
        Ok(None)
    }
}

fn number_after(text: &str, label: &str) -> Option<u64> {
    text.split_once(label)?.1.split_whitespace().next()?.parse().ok()
}
