//! The status names the versions of nodes and agents, and the proxies that the primary sees.

use std::time::{Duration, SystemTime};

use anyhow::{Context, ensure};
use regent_chaos::cluster::superuser::as_superuser;
use regent_chaos::cluster::topology::GROUP;
use regent_core::VERSION;
use serde_json::{Value, json};

use super::stage::{HOME, Stage, play};

#[test]
fn the_status_has_each_version_and_the_proxies_with_their_certificates() {
    play(async |stage| {
        as_superuser(&stage.cluster, HOME, "create role regent_proxy login password 'proxy'")?;
        let soon = humantime::format_rfc3339(SystemTime::now() + Duration::from_secs(5 * 86_400)).to_string();
        let names = [
            "regent-proxy".to_owned(),
            "proxy of somebody else".to_owned(),
            "proxy 7.1.0 012 2001-02-03 eu-west expired".to_owned(),
            format!("proxy 7.1.0 0 {soon:.10} eu-west soon"),
            "proxy 7.1.0 +90 2999-01-01 eu-west valid".to_owned(),
            format!("proxy 7.1.0 0 - {} cut-off", "r".repeat(60)),
        ];
        let server = stage.cluster.postgres(HOME);
        let mut login = tokio_postgres::Config::new();
        login
            .hostaddr(server.ip())
            .port(server.port())
            .dbname("postgres")
            .user("regent_proxy")
            .password("proxy");
        let mut sessions = Vec::new();
        for name in &names {
            let (session, connection) = login.application_name(name).connect(tokio_postgres::NoTls).await?;
            sessions.push((session, tokio::spawn(connection)));
        }
        let status = stage.seen("the status has the proxies", || status_with(stage, 4)).await?;
        let group = &status["groups"][0];
        ensure!(column(&status["nodes"], "version") == [VERSION; 3], "{status}");
        ensure!(column(&group["instances"], "version") == [VERSION; 3], "{status}");
        ensure!(column(&group["proxies"], "name") == ["expired", "soon", "valid", "?"], "{status}");
        let first =
            ["version", "sessions", "certificate_expires_unix_ms"].map(|key| &group["proxies"][0][key]);
        ensure!(json!(first) == json!(["7.1.0", 12, 981_244_799_000_u64]), "{status}");
        let problems = status["problem_details"].as_array().context("the status has no problem")?;
        let expiring: Value =
            problems.iter().filter(|problem| problem["kind"] == "certificate_expires").cloned().collect();
        ensure!(column(&expiring, "degree") == ["problem", "note"], "{expiring}");
        let small: Value =
            problems.iter().filter(|problem| problem["kind"] == "pool_too_small").cloned().collect();
        ensure!(column(&small, "degree") == ["note"] && small.to_string().contains("proxy valid"), "{small}");
        let lacking: Value =
            problems.iter().filter(|problem| problem["kind"] == "peer_missing").cloned().collect();
        ensure!(column(&lacking, "degree") == ["problem"], "{lacking}");
        ensure!(lacking.to_string().contains("proxy expired"), "{lacking}");

        for (session, connection) in sessions {
            drop(session);
            connection.await??;
        }
        stage.seen("the proxies are gone", || status_with(stage, 0)).await.map(drop)
    });
}

/// The status, if it has that many proxies.
fn status_with(stage: &Stage, proxies: usize) -> Option<Value> {
    let output = stage.regent(&["status", GROUP, "-o", "json"]).ok()?;
    let status: Value = serde_json::from_slice(&output.stdout).ok()?;
    (column(&status["groups"][0]["proxies"], "name").len() == proxies).then_some(status)
}

fn column<'a>(rows: &'a Value, key: &str) -> Vec<&'a str> {
    rows.as_array().into_iter().flatten().filter_map(|row| row[key].as_str()).collect()
}
