//! Takes drains and primaries from the nodes' status, and remembers forced failovers across restarts.

use crate::Shared;
use crate::config::Config;
use crate::decide::cluster::{Authority, Home, Report};
use regent_client::{GroupName, GroupStatus, Status};
use regent_config::Problem;
use regent_daemon::{Unions, now};
use regent_proto::transport::{Host, warn_rarely};
use regent_runtime::high_water::HighWater;
use regent_runtime::lock::Lock;
use std::net::IpAddr;

pub(crate) fn open_generations(config: &Config) -> Result<HighWater, Problem> {
    if config.nodes.is_empty() {
        return Ok(HighWater::default());
    }
    let directory = config.state_dir();
    let generations = nix::unistd::access(directory, nix::unistd::AccessFlags::W_OK)
        .map_err(std::io::Error::from)
        .and_then(|()| HighWater::open(&directory.join("generations")));
    generations.map_err(|error| {
        let what = format!(
            "cannot use {}: {error}. It must be a directory that this user can write",
            directory.display()
        );
        config.places.problem("state_dir", what)
    })
}

impl Shared {
    /// Takes what a node says. After a forced failover, this waits for the disk.
    pub fn observe(&self, report: Report) {
        // No other report may come between the comparison and the update.
        let generations = self.generations.locked();
        let mut is_outranked = false;
        for (group, epoch, mut addresses) in report.primaries {
            if epoch.generation() < generations.get(group.as_str()) {
                warn_rarely(format!(
                    "a node is ignored because it has missed a forced failover of {group}. If the cluster was built \
                     anew, empty state_dir and restart"
                ));
                is_outranked = true;
                continue;
            }
            // A primary is published only once a restart could not go back behind it.
            if let Err(error) = generations.raise(group.as_str(), epoch.generation()) {
                warn_rarely(format!("cannot store the forced failover of {group}: {error}. Check state_dir"));
                addresses.clear();
            }
            self.state.locked().cluster.observe_primary(&group, epoch, addresses);
        }
        if !is_outranked {
            let cluster = &mut self.state.locked().cluster;
            cluster.observe_drains(report.drained, report.authority, now());
            report.homes.into_iter().for_each(|(union, home)| cluster.observe_home(union, home));
        }
    }
}

pub(crate) fn report(status: Status, unions: &Unions, groups: &[GroupName]) -> Report {
    let members = unions.values().flat_map(|routes| &routes.members).map(|member| &member.group);
    let published: Vec<_> = members.chain(groups).cloned().collect();
    let homes = unions.iter().filter_map(|(name, routes)| {
        let member = routes.members.iter().find(|member| member.group == routes.home)?;
        let version = (routes.id, routes.revision.0);
        Some((name.clone(), Home { version, group: member.group.clone(), region: member.region.clone() }))
    });
    let primaries = status.groups.iter().map(|status| {
        let name = &status.group.name;
        (
            name.clone(),
            status.epoch,
            if published.contains(name) { primary_addresses(status) } else { Vec::new() },
        )
    });
    let is_leader = status.leader == Some(status.node);
    let authority = Authority { has_leader: status.leader.is_some(), term: status.term, is_leader };
    Report { primaries: primaries.collect(), homes: homes.collect(), drained: status.drained, authority }
}

/// The host names of all instances are resolved in the background, so the next primary's is known in advance.
fn primary_addresses(status: &GroupStatus) -> Vec<IpAddr> {
    let mut addresses = Vec::new();
    for (name, instance) in &status.group.instances {
        let Some((host, _)) = Host::with_port(&instance.address) else { continue };
        host.prepare();
        if status.primary.as_ref() == Some(name) {
            addresses.extend(host.known().iter().map(|address| address.ip()));
        }
    }
    addresses
}
