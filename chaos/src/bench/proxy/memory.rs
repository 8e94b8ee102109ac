//! Resident memory for idle sessions, without TLS.
//!
//! One machine cannot run 10,000 backends. So each proxy is measured with a few hundred complete sessions, and
//! `regent-proxy` also with all sessions after their backends were terminated, as after a failover.

use anyhow::{Context, ensure};
use serde::Serialize;

use super::Route;
use super::local::{Front, Local, Primary};
use crate::bench::idle::used;
use crate::bench::report::Row;
use crate::cluster::superuser::as_superuser;
use crate::demo::fault::HOME;
use crate::live::open_files;
use crate::terminal::Progress;

/// Sessions that have a backend at the same time.
const BATCH: u32 = 250;

#[derive(Serialize)]
pub struct Figures {
    route: Route,
    sessions: u32,
    has_backends: bool,
    rss_mb: f64,
    /// The growth since the process had no session.
    kb_per_session: f64,
}

impl Figures {
    fn now(front: Front, empty_rss: u64, sessions: u32, has_backends: bool) -> anyhow::Result<Figures> {
        let rss = used(front.pid)?.rss;
        let kb_per_session = rss.saturating_sub(empty_rss) as f64 / 1e3 / f64::from(sessions);
        Ok(Figures { route: front.route, sessions, has_backends, rss_mb: rss as f64 / 1e6, kb_per_session })
    }
}

impl Row for Figures {
    fn cells(&self) -> Vec<(&'static str, String)> {
        vec![
            ("route", self.route.name().to_owned()),
            ("idle sessions", self.sessions.to_string()),
            ("server connections", if self.has_backends { "open" } else { "closed" }.to_owned()),
            ("RSS, MB", format!("{:.1}", self.rss_mb)),
            ("kB / session", format!("{:.1}", self.kb_per_session)),
        ]
    }
}

pub async fn measure(count: u32) -> anyhow::Result<Vec<Figures>> {
    ensure!(
        open_files::fit(count) == count,
        "the open file limit is too low for {count} sessions: raise `ulimit -Hn`, or lower --sessions"
    );
    let local = Local::start(Primary::Alone).await?;
    let mut rows = Vec::new();
    for front in local.fronts {
        let empty_rss = used(front.pid)?.rss;
        let mut sessions = local.open_sessions(front, BATCH.min(count)).await?;
        rows.push(Figures::now(front, empty_rss, BATCH.min(count), true)?);
        terminate_backends(&local)?;
        if front.route != Route::Proxy {
            continue;
        }
        let mut progress = Progress::begin(format!("{count} idle sessions"));
        while sessions.len() < count as usize {
            sessions.extend(local.open_sessions(front, BATCH.min(count - sessions.len() as u32)).await?);
            terminate_backends(&local)?;
            progress.tell(sessions.len());
        }
        rows.push(Figures::now(front, empty_rss, count, false)?);
        ensure!(sessions.iter().all(|session| !session.client.is_closed()), "the proxy closed idle sessions");
        for session in sessions.iter().step_by(100) {
            session.run("SELECT 1").await.context("an idle session no longer works")?;
        }
        progress.done("all still connected");
    }
    Ok(rows)
}

/// The proxy passes a termination on to its client, unless its control connection ends too, as in a shutdown.
fn terminate_backends(local: &Local) -> anyhow::Result<()> {
    let user = &local.account.user;
    let sql = format!(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename IN ('{user}', 'regent_proxy')"
    );
    as_superuser(&local.cluster, HOME, &sql).map(drop)
}
