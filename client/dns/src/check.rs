//! `regent-dns --check`. What the server can run without is only a warning: it is needed most during an outage.

use crate::config::{Config, Target};
use crate::decide::steering::Service;
use crate::probes::Probe;
use crate::{Settings, discovery};
use regent_config::Problems;
use regent_daemon::{Finding, Nodes};
use std::net::IpAddr;

pub(crate) async fn check(config: Config, nodes: &Nodes) -> Result<Vec<Finding>, Problems> {
    discovery::open_generations(&config)?;
    let settings = Settings::load(config, None)?;
    let config = &settings.config;
    let mut findings = vec![Ok(format!("the zone {} is valid", config.zone))];
    findings.extend(config.build_zone()?.services.iter().flat_map(missing_families));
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

fn missing_families(service: &Service) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (regions, family, effect) in [
        (service.lacking(IpAddr::is_ipv4), "IPv4", "get the A records of another region"),
        (service.lacking(IpAddr::is_ipv6), "IPv6", "and others of their resolver get no AAAA record"),
    ] {
        findings.extend(regions.iter().map(|region| {
            Ok(format!(
                "warning: {} has no {family} address in {region}, so its users {effect}. Add one",
                service.name
            ))
        }));
    }
    findings
}

async fn probe(target: &Target, settings: &Settings) -> Finding {
    let (url, address) = target;
    Ok(match Probe::new(target, settings).run().await {
        Ok(()) => format!("{url} at {address} is up"),
        Err(why) => format!("warning: {url} at {address} is down: {why}"),
    })
}
