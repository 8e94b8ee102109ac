//! Runs the programs of the operator's own image.

use crate::state::Files;
use crate::status::Status;
use anyhow::{Context, bail};
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::process::{Output, Stdio};
use std::time::Duration;
use tokio::process::Command;

/// Longer than any command's own limit.
const PATIENCE: Duration = Duration::from_secs(180);
const CERTIFICATE: [(&str, &str); 3] = [
    ("REGENT_TLS_CA", "ca.pem"),
    ("REGENT_TLS_CERT", "admin.init.pem"),
    ("REGENT_TLS_KEY", "admin.init.key"),
];
const ENDPOINTS: &str = "endpoints";

/// Without the operator's variables, which would override a configuration.
pub fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path))).kill_on_drop(true);
    command
}

pub async fn output(command: &mut Command) -> anyhow::Result<Output> {
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    let outcome = tokio::time::timeout(PATIENCE, command.stdin(Stdio::null()).output()).await;
    outcome
        .with_context(|| format!("{program} has not ended"))?
        .with_context(|| format!("cannot run {program}"))
}

/// Fails with what the program has said, unless it succeeds.
pub async fn run(command: &mut Command) -> anyhow::Result<()> {
    let Output { status, stdout, stderr } = output(command).await?;
    if !status.success() {
        bail!("{}", String::from_utf8_lossy(if stderr.is_empty() { &stdout } else { &stderr }).trim());
    }
    Ok(())
}

/// The administrator's access to one cluster. It is in files, so that `regent-operator admin` has it too.
pub struct Admin {
    dir: PathBuf,
}

impl Admin {
    pub fn of(resource: &str) -> Admin {
        Admin { dir: std::env::temp_dir().join("regent-operator").join(resource) }
    }

    /// `files` are those of `regent init`.
    pub fn store(&self, files: &Files, endpoints: &[String]) -> anyhow::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        let mut own = vec![(ENDPOINTS, endpoints.join(","))];
        for (_, name) in CERTIFICATE {
            own.push((
                name,
                files.get(&format!("pki/{name}")).with_context(|| format!("{name} is missing"))?.clone(),
            ));
        }
        for (name, text) in own {
            regent_runtime::file::replace_as(&self.dir.join(name), text.as_bytes(), 0o600, None)?;
        }
        Ok(())
    }

    pub fn command(&self, program: &str) -> anyhow::Result<Command> {
        let endpoints = fs::read_to_string(self.dir.join(ENDPOINTS)).context(
            "the operator has no valid RegentCluster of this name: see `kubectl get regentclusters`",
        )?;
        let mut command = command(program);
        command
            .env("REGENT_ENDPOINTS", endpoints)
            .envs(CERTIFICATE.map(|(variable, name)| (variable, self.dir.join(name))));
        Ok(command)
    }

    /// `None` if that node does not answer.
    pub async fn status(&self, endpoint: &str) -> anyhow::Result<Option<Status>> {
        let mut command = self.command("regent")?;
        command.args(["--endpoints", endpoint, "--timeout=2s", "--output=json", "status"]);
        let Output { status, stdout, stderr } = output(&mut command).await?;
        if !matches!(status.code(), Some(0 | 1)) {
            tracing::debug!("{endpoint} gives no status: {}", String::from_utf8_lossy(&stderr).trim());
            return Ok(None);
        }
        serde_json::from_slice(&stdout).map(Some).context("cannot read the output of `regent status`")
    }
}
