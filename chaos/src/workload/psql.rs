//! An application that uses libpq itself, so that its host list and timeouts are the real ones: `psql`, started
//! again whenever it fails.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Mutex;

use anyhow::Context;
use regent_proto::lock::Lock;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Command;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::application::{Acknowledged, Application, Observations, insert};
use super::{Clients, PACE};
use crate::clock::now_ns;
use crate::history::History;

impl Application {
    /// One session with single statements. `history` only numbers its rows.
    pub fn start_psql(psql: PathBuf, url: String, clients: Clients, history: History) -> Application {
        let mut application = Application::with_sessions(1);
        let observations = application.observations.clone();
        let stop = application.stop.clone();
        let Clients { region, runtime, .. } = clients;
        // A child inherits the network namespace of the thread that starts it.
        let work = async move {
            while !stop.is_cancelled() {
                // A failed login is repeated. `until_all_write` reports one that never works.
                let _ = session(&psql, &url, region, &history, &observations, &stop).await;
                sleep(PACE).await;
            }
        };
        application.tasks.spawn_on(work, &runtime);
        application
    }
}

async fn session(
    psql: &Path,
    url: &str,
    region: &'static str,
    history: &History,
    observations: &Mutex<Observations>,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let mut command = Command::new(psql);
    command.args(["-XqAt", "-v", "ON_ERROR_STOP=1", url]).kill_on_drop(true);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let mut input = child.stdin.take().context("psql has no input")?;
    let mut output = BufReader::new(child.stdout.take().context("psql has no output")?).lines();
    input.write_all(b"\\echo connected\n").await?;
    output.next_line().await?.context("psql cannot connect")?;
    while !stop.is_cancelled() {
        let sent_ns = now_ns();
        let id = history.invoke("psql", region, 0);
        input.write_all(format!("{};\n", insert(id, region)).as_bytes()).await?;
        if output.next_line().await?.is_none() {
            let mut observations = observations.locked();
            observations.incidents.dropped_connections += 1;
            observations.incidents.unknown_outcomes += 1;
            break;
        }
        observations.locked().sessions[0].push(Acknowledged { id, sent_ns, answered_ns: now_ns() });
        sleep(PACE).await;
    }
    Ok(())
}
