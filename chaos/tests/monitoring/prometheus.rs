//! The configuration, the alert rules and the dashboard in `deploy/monitoring/`, and the names of the metrics.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context, ensure};
use regent_chaos::cluster::topology::GROUP;
use regent_chaos::cluster::{Cluster, Process, http, processes};
use regent_chaos::wait;
use serde_json::Value;

use super::{HOME, LONG, cluster};
use crate::ALERTS;

struct Prometheus(SocketAddr);

impl Prometheus {
    /// It works in the directory of a region, so it ends with the cluster.
    fn start(cluster: &Cluster, region: usize) -> anyhow::Result<Prometheus> {
        let mut config = include_str!("../../../deploy/monitoring/prometheus.yml").replace("15s", "1s");
        config =
            config.replace("/etc/prometheus/regent", &cluster.certificates().directory().to_string_lossy());
        for to in 0..cluster.regions() {
            for (example, which) in [("10:7408", Process::Node), ("20:8008", Process::Agent)] {
                let example = format!("10.{}.0.{example}", to + 1);
                ensure!(config.contains(&example), "deploy/monitoring/prometheus.yml has no {example}");
                config = config.replace(&example, &cluster.http(to, which).to_string());
            }
        }
        let (dir, address) = (cluster.run_dir().region(region), cluster.free_address(region)?);
        fs::write(dir.join("prometheus.yml"), config)?;
        fs::write(dir.join("alerts.yml"), ALERTS)?;
        let listen = format!("--web.listen-address={address}");
        let args = ["--config.file=prometheus.yml", "--storage.tsdb.path=prometheus", &listen];
        processes::spawn(Path::new("prometheus"), &args, &dir, &dir.join("prometheus.log"), None)?;
        Ok(Prometheus(address))
    }

    async fn get(&self, path: &str) -> anyhow::Result<Value> {
        let (status, body) = http::ask(self.0, "GET", &format!("/api/v1/{path}")).await?;
        ensure!(status == 200, "{status}: {body}");
        Ok(serde_json::from_str::<Value>(&body)?["data"].take())
    }

    async fn query(&self, query: &str) -> anyhow::Result<Vec<Value>> {
        let encoded: String = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let data = self.get(&format!("query?query={encoded}")).await.context(query.to_owned())?;
        data["result"].as_array().cloned().context("a query has a list of results")
    }

    async fn until_result(&self, query: &str) -> anyhow::Result<()> {
        wait::until(query, LONG, async || {
            let results = self.query(query).await?;
            ensure!(results.iter().any(|result| result["value"][1] != "NaN"), "only {results:?}");
            Ok(())
        })
        .await
    }

    /// Waits until all of these alerts are pending or fire, or none if the list is empty.
    async fn until_alerts(&self, expected: &[&str]) -> anyhow::Result<()> {
        wait::until("alerts", LONG, async || {
            let alerts = self.get("alerts").await?["alerts"].to_string();
            let has_all = expected.iter().all(|name| alerts.contains(&format!("\"Regent{name}\"")));
            ensure!(has_all && (alerts == "[]") == expected.is_empty(), "expected {expected:?}: {alerts}");
            ensure!(!alerts.contains("<no value>") && !alerts.contains("error expanding"), "{alerts}");
            Ok(())
        })
        .await
    }
}

/// The names of Regent's metrics in a text. A histogram has one.
fn metric_names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let names = words.filter(|word| word.starts_with("regent_") && !word.ends_with('_'));
    names
        .map(|name| name.trim_end_matches("_bucket").trim_end_matches("_sum").trim_end_matches("_count"))
        .collect()
}

fn queries_of_dashboard() -> anyhow::Result<Vec<String>> {
    let dashboard: Value = serde_json::from_str(include_str!("../../../deploy/monitoring/dashboard.json"))?;
    let panels = dashboard["panels"].as_array().into_iter().flatten();
    let targets = panels.filter_map(|panel| panel["targets"].as_array()).flatten();
    let queries = targets.filter_map(|target| target["expr"].as_str()).map(|query| {
        query.replace("$cluster", "prod").replace("$group", ".*").replace("$__rate_interval", "1m")
    });
    Ok(queries.collect())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus: deploy/test --long monitoring"]
async fn every_query_has_a_result_and_faults_raise_their_alerts() -> anyhow::Result<()> {
    let (mut cluster, _) = cluster().await?;
    let prometheus = Prometheus::start(&cluster, 1)?;
    prometheus.until_result("sum(up) == 6 and count(regent:problems) > 0").await?;
    prometheus.until_alerts(&[]).await?;

    cluster.kill_region(HOME)?;
    prometheus.until_alerts(&["PrimaryReplaced", "NodeTrouble", "InstanceTrouble", "MetricsStop"]).await?;
    let queries = queries_of_dashboard()?;
    ensure!(queries.len() > 10, "{queries:?}");
    for query in queries {
        prometheus.until_result(&query).await?;
    }

    let rules = prometheus.get("rules").await?;
    for rule in rules["groups"][0]["rules"].as_array().context("the rules are loaded")? {
        ensure!(rule["health"] == "ok", "{rule}");
    }
    prometheus.until_result("regent_agent_group_problems").await?;
    let exported = prometheus.get("label/__name__/values").await?.to_string();
    let (exported, documented) = (metric_names(&exported), include_str!("../../../docs/metrics.md"));
    ensure!(metric_names(ALERTS).is_subset(&exported), "an alert has a metric that is not in {exported:?}");
    let mut documented = metric_names(documented);
    // This Prometheus scrapes no proxy.
    documented.retain(|name| !name.starts_with("regent_proxy"));
    // These servers archive nothing.
    documented.retain(|name| exported.contains(name) || !name.starts_with("regent_agent_archive"));
    let differing: Vec<_> = documented.symmetric_difference(&exported).collect();
    ensure!(differing.is_empty(), "only exported, or only in docs/metrics.md: {differing:?}");

    ensure!(cluster.regent().args(["pause", GROUP]).output()?.status.success());
    prometheus
        .until_result(
            "regent:problems{kind=\"paused\"} > 0 and on (cluster) regent_node_longest_pause_seconds > 1",
        )
        .await?;
    cluster.kill_process(2, Process::Node)?;
    prometheus.until_alerts(&["NoMajority"]).await
}
