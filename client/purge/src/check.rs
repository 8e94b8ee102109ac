//! `regent-purge --check`: logs in at the primary, and purges an unused tag from each cache.

use crate::api::Api;
use crate::config::Config;
use crate::database::Database;
use crate::decide::outbox::PROBE;
use crate::discovery;
use crate::wire::{Purpose, Wire};
use anyhow::{Context, Error};
use regent_client::GroupName;
use regent_config::Problems;
use regent_daemon::{Finding, Nodes, now};

pub(crate) async fn check(config: &Config, nodes: &Nodes) -> Result<Vec<Finding>, Problems> {
    let apis = Api::load_all(config)?;
    let groups = match &config.union {
        Some(union) => match nodes.ask_union(union).await {
            Ok(routes) => discovery::members(&routes),
            Err(error) => return Ok(vec![Err(format!("union {union}: {error}"))]),
        },
        None => config.group.as_slice().to_vec(),
    };
    let mut findings = Vec::new();
    for group in &groups {
        let problem = match Box::pin(tables(group, config, nodes)).await {
            Ok(tables) if findings.is_empty() || tables == findings => {
                findings = tables;
                continue;
            }
            Ok(_) => format!(
                "it publishes other tables than {}. Run the same --print-sql in every region",
                groups[0]
            ),
            Err(error) => format!("{error:#}"),
        };
        return Ok(vec![Err(format!("group {group}: {problem}"))]);
    }
    for mut api in apis {
        findings.push(match api.purge(&[PROBE.to_owned()]).await {
            Ok(()) => Ok(format!("cache {}: accepts purges", api.name)),
            Err(failure) => Err(format!("cache {}: {}", api.name, failure.why)),
        });
    }
    Ok(findings)
}

async fn tables(group: &GroupName, config: &Config, nodes: &Nodes) -> anyhow::Result<Vec<Finding>> {
    let overview = nodes.ask(std::slice::from_ref(group)).await.map_err(Error::msg)?;
    let view = discovery::view(&overview, group, now(), config).map_err(Error::msg)?;
    let primary = view.primary.context("it has no primary yet")?;
    let subject = format!("{} at {}", primary.name, primary.address);
    let survey =
        Database::open(group, &primary, config).await.context(subject.clone())?.required_survey().await?;
    Wire::connect(&primary.address, config, Purpose::Replication).await.context(subject)?;
    let lines = survey.tables.iter().map(|(tag, table)| match table.key.as_slice() {
        _ if table.relation.is_none() => {
            format!("table {tag} does not exist, and will be published when it is created")
        }
        [] => format!("tags {tag}, {tag}:* (no primary key in its replica identity)"),
        key => format!("tags {tag}, {tag}:*, {tag}:{{{}}}", key.join("}:{")),
    });
    Ok(lines.chain(survey.advice()).map(Ok).chain(survey.problems().into_iter().map(Err)).collect())
}
