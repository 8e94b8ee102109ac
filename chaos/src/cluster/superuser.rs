//! Statements for the servers of a cluster, with all rights and without a network.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};

use super::topology::REGIONS;
use super::{Cluster, processes};

/// Runs SQL in a region as the superuser, which can only log in through the unix socket. Returns the answer
/// without headings. It waits at most 30 s, because a server may accept a connection and never answer.
pub fn as_superuser(cluster: &Cluster, region: usize, sql: &str) -> anyhow::Result<String> {
    let output = psql(cluster, region, sql).output().context("cannot run psql")?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "psql in {}: {}: {said}", REGIONS[region], output.status);
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Ends the sessions of a program that did not end them itself. PostgreSQL does not notice that a client is gone while
/// it works for it, so the locks of such a session would stay.
pub fn end_sessions(cluster: &Cluster, region: usize, application: &str) -> anyhow::Result<()> {
    let statement = format!(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = '{application}'"
    );
    // The locks may be in the usual database.
    let output = psql(cluster, region, &statement).args(["-d", "template1"]).output();
    ensure!(output.context("cannot run psql")?.status.success(), "the sessions of {application} may go on");
    Ok(())
}

/// The command for that.
pub fn psql(cluster: &Cluster, region: usize, sql: &str) -> Command {
    psql_at(cluster, &cluster.run_dir().region(region), cluster.postgres(region).port(), sql)
}

/// The same for the server whose socket is in `dir`.
pub(super) fn psql_at(cluster: &Cluster, dir: &Path, port: u16, sql: &str) -> Command {
    let mut psql = processes::command("timeout", cluster.run_dir().user());
    psql.arg("30").arg(cluster.postgres_bin().join("psql")).env("PGCONNECT_TIMEOUT", "5");
    psql.args(["-X", "-q", "-A", "-t", "-v", "ON_ERROR_STOP=1", "-U", "postgres", "-d", "postgres"]);
    psql.arg("-h").arg(dir).args(["-p", &port.to_string(), "-c", sql]).current_dir(dir);
    psql
}
