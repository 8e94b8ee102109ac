//! Reads the primary and the standbys' replay positions from a node's status.

use crate::config::Config;
use crate::decide::Time;
use crate::decide::view::{Primary, Replay, View};
use regent_client::{GroupName, InstanceStatus, Overview, UnionRoutes};

pub(crate) fn members(routes: &UnionRoutes) -> Vec<GroupName> {
    routes.members.iter().map(|member| member.group.clone()).collect()
}

pub(crate) fn view(
    overview: &Overview,
    group: &GroupName,
    asked: Time,
    config: &Config,
) -> Result<View, String> {
    let status = overview.status.groups.iter().find(|status| status.group.name == *group);
    let status =
        status.ok_or("the nodes do not know this group. `regent group list` shows those that exist")?;
    let group = &status.group;
    let mut view = View { epoch: status.epoch.0, revision: group.revision.0, ..View::default() };
    for (name, instance) in &group.instances {
        if status.primary.as_ref() == Some(name) {
            let address = config.routes.get(name.as_str()).unwrap_or(&instance.address).clone();
            view.primary = Some(Primary { name: name.to_string(), address, system: group.system_id });
        } else if !instance.tags.no_load_balance {
            let report = status.instances.iter().find(|report| report.name == *name);
            view.standbys.insert(
                name.to_string(),
                report.and_then(|report| replay(report, asked)).unwrap_or_default(),
            );
        }
    }
    Ok(view)
}

fn replay(report: &InstanceStatus, asked: Time) -> Option<Replay> {
    let position = report.position?;
    Some(Replay {
        timeline: position.timeline,
        lsn: position.replayed.0,
        heard: asked.saturating_sub(report.heard?),
    })
}
