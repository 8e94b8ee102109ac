//! Commands of the shell in a region, as a person would type them beside PostgreSQL.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::{Context, bail, ensure};

use super::{Cluster, Process, processes};
use crate::cluster::topology::{GROUP, REGIONS, instance};
use crate::wait::Wait;

/// The first command that fails ends the script, and is named. It is one line with the script's first one, so that
/// the numbers of lines are those of the script.
const STRICT: &str = r#"set -e; trap 'echo "line $LINENO: $BASH_COMMAND" >&2' ERR; "#;
/// How many lines of the output an error has.
const SHOWN: usize = 8;

/// The name with which programs of a command log in at PostgreSQL.
pub fn application(dir: &Path) -> String {
    dir.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

impl Cluster {
    /// Runs a script in `dir`, which is below the directory of the region. Its own processes may outlive it. Fails
    /// with its output if it fails, or takes longer than `limit`.
    pub async fn run_shell(
        &self,
        region: usize,
        dir: &Path,
        script: &str,
        limit: Duration,
    ) -> anyhow::Result<()> {
        let log = dir.with_extension("log");
        let output = File::create(&log).with_context(|| format!("cannot write {}", log.display()))?;
        let command = self.bash(region, dir, script)?;
        let mut child = processes::spawn_command(command, dir, output, self.run.user())?;
        let ended = succeeds(&mut child, limit).await;
        processes::end(&mut Some(child));
        if let Err(error) = ended {
            bail!("in {} {error}. {}", REGIONS[region], last_lines(&log));
        }
        Ok(())
    }

    /// The shell has the user of PostgreSQL, the network of the region, and the variables with which PostgreSQL's
    /// programs and `regent` find their servers.
    fn bash(&self, region: usize, dir: &Path, script: &str) -> anyhow::Result<Command> {
        let mut command = self.network.command(region, Path::new("/bin/bash"), self.run.user())?;
        command.arg("-c").arg(format!("{STRICT}{script}"));
        let shared = self.run.path().join("shared");
        self.run.make(&shared)?;
        command.env("DIR", dir).env("SHARED", shared).env("PGAPPNAME", application(dir));
        let path = std::env::var_os("PATH").unwrap_or_default();
        let programs = [self.postgres_bin().to_owned(), self.run.path().join("bin")];
        command.env("PATH", std::env::join_paths(programs.into_iter().chain(std::env::split_paths(&path)))?);
        command.env("PGHOST", self.run.region(region));
        command.env("PGPORT", self.postgres(region).port().to_string());
        command.env("PGUSER", "postgres").env("PGDATABASE", "postgres").env("PGDATA", self.data_dir(region));
        command.env("LC_ALL", "C").env("PGCONNECT_TIMEOUT", "10").env("PRIMARY", self.way_to_primary());
        command.envs(self.variables_of_admin()).env("GROUP", GROUP).env("INSTANCE", instance(region));
        let etc = self.etc(region);
        command.env("PGETC", if etc.exists() { etc } else { self.data_dir(region) });
        command.env("AGENT_CONFIG", self.run.region(region).join("agent.toml"));
        command.envs(self.pid(region, Process::Agent).map(|pid| ("AGENT_PID", pid.to_string())));
        Ok(command)
    }

    /// A connection string of libpq that leads to the socket of the primary, wherever that is.
    fn way_to_primary(&self) -> String {
        let (mut hosts, mut ports) = (Vec::new(), Vec::new());
        for region in 0..self.instances() {
            hosts.push(self.run.region(region).display().to_string());
            ports.push(self.postgres(region).port().to_string());
        }
        format!("host='{}' port={} target_session_attrs=primary", hosts.join(","), ports.join(","))
    }
}

async fn succeeds(child: &mut Child, limit: Duration) -> anyhow::Result<()> {
    let wait = Wait::up_to(limit).every_ms(10);
    let status = wait.repeat(async || child.try_wait(), |status| !matches!(status, Ok(None))).await?;
    let status =
        status.with_context(|| format!("it still ran after {limit:?}; `&` lets a command continue"))?;
    ensure!(status.success(), "it failed with {status}");
    Ok(())
}

fn last_lines(log: &Path) -> String {
    let bytes = fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<&str> = text.lines().collect();
    if lines.is_empty() {
        return "It printed nothing".to_owned();
    }
    format!("Its output ends:\n      {}", lines[lines.len().saturating_sub(SHOWN)..].join("\n      "))
}
