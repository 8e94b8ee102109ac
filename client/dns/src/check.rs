//! `regent-dns --check`. What the server can run without is only a warning: it is needed most during an outage.

use crate::config::{Config, Target};
use crate::probes::Probe;
use crate::{Settings, discovery};
use regent_config::Problems;
use regent_daemon::{Finding, Nodes};

pub(crate) async fn check(config: Config, nodes: &Nodes) -> Result<Vec<Finding>, Problems> {
    discovery::open_generations(&config)?;
    let settings = Settings::load(config, None)?;
    let config = &settings.config;
    let mut findings = vec![Ok(format!("the zone {} is valid", config.zone))];
    findings.extend(
        futures::future::join_all(config.targets().iter().map(|target| probe(target, &settings))).await,
    );
    if config.nodes.is_empty() {
        findings.push(Ok("note: without nodes, `regent drain` does not affect the answers".to_owned()));
        return Ok(findings);
    }
    match nodes.ask(&config.groups).await {
        Ok(overview) => {
            let known = &overview.status.groups;
            let unknown =
                config.groups.iter().filter(|name| !known.iter().any(|status| status.group.name == **name));
            findings.extend(unknown.map(|name| Err(format!("groups: the nodes do not know {name}"))));
            for union in config.followed_unions() {
                findings.push(match nodes.ask_union(&union).await {
                    Ok(routes) => Ok(format!("union {union}: its home is {}", routes.home)),
                    Err(why) => Err(format!("union {union}: {why}")),
                });
            }
        }
        Err(why) => findings.push(Ok(format!("warning: {why}"))),
    }
    Ok(findings)
}

async fn probe(target: &Target, settings: &Settings) -> Finding {
    let (url, address) = target;
    Ok(match Probe::new(target, settings).run().await {
        Ok(()) => format!("{url} at {address} is up"),
        Err(why) => format!("warning: {url} at {address} is down: {why}"),
    })
}
