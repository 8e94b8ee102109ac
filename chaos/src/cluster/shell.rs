//! Commands of the shell in a region, as a person would type them beside PostgreSQL.

use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use super::{Cluster, processes};
use crate::cluster::topology::{GROUP, REGIONS, instance};

const LOOK: Duration = Duration::from_millis(10);

/// A command that was started. Its own processes may outlive it.
pub struct Shell {
    child: Option<Child>,
    log: PathBuf,
}

/// The name with which programs of a command log in at PostgreSQL.
pub fn application(dir: &Path) -> String {
    dir.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

impl Cluster {
    /// Starts a command in `dir`, which is below the directory of the region. It has the user of PostgreSQL, the
    /// network of the region, and the variables with which PostgreSQL's programs and `regent` find their servers.
    pub fn shell(&self, region: usize, dir: &Path, script: &str, log: &Path) -> anyhow::Result<Shell> {
        let mut command = self.network.command(region, Path::new("/bin/bash"), self.run.user())?;
        command.args(["-c", script]).env("DIR", dir).env("PGAPPNAME", application(dir));
        let path = std::env::var_os("PATH").unwrap_or_default();
        let programs = [self.postgres_bin().to_owned(), self.run.path().join("bin")];
        command.env("PATH", std::env::join_paths(programs.into_iter().chain(std::env::split_paths(&path)))?);
        command
            .env("PGHOST", self.run.region(region))
            .env("PGPORT", self.postgres(region).port().to_string());
        command.env("PGUSER", "postgres").env("PGDATABASE", "postgres").env("PGDATA", self.data_dir(region));
        command.env("LC_ALL", "C").env("PGCONNECT_TIMEOUT", "10");
        command.envs(self.variables_of_admin()).env("GROUP", GROUP).env("INSTANCE", instance(region));
        let etc = self.etc(region);
        command.env("PGETC", if etc.exists() { etc } else { self.data_dir(region) });
        command.env("AGENT_CONFIG", self.run.region(region).join("agent.toml"));
        let child = processes::spawn_command(command, dir, processes::append(log)?, self.run.user())?;
        Ok(Shell { child: Some(child), log: log.to_owned() })
    }

    /// Runs a command to its end. Fails if it fails, or takes longer than `limit`.
    pub async fn run_shell(
        &self,
        region: usize,
        dir: &Path,
        script: &str,
        limit: Duration,
    ) -> anyhow::Result<()> {
        let log = dir.with_extension("log");
        let mut shell = self.shell(region, dir, script, &log)?;
        shell.ended(limit).await.with_context(|| format!("a command in {}", REGIONS[region]))
    }
}

impl Shell {
    /// Waits until the command has ended. Fails with its output if it fails or takes too long.
    pub async fn ended(&mut self, limit: Duration) -> anyhow::Result<()> {
        let start = Instant::now();
        let output = || {
            let text = std::fs::read(&self.log).unwrap_or_default();
            let lines = String::from_utf8_lossy(&text);
            let lines: Vec<&str> = lines.lines().rev().take(5).collect();
            lines.into_iter().rev().collect::<Vec<_>>().join("; ")
        };
        let Some(child) = &mut self.child else { return Ok(()) };
        loop {
            if let Some(status) = child.try_wait()? {
                ensure!(status.success(), "{status}: {}", output());
                return Ok(());
            }
            ensure!(start.elapsed() < limit, "it still runs after {limit:?}: {}", output());
            tokio::time::sleep(LOOK).await;
        }
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        processes::end(&mut self.child);
    }
}
