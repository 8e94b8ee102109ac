//! The removal of an instance. The call marks the instance in the log, and waits until the leader has dropped
//! it.

use super::admin::Service;
use super::stopping;
use crate::node::Knowledge;
use regent_core::ids::InstanceName;
use regent_core::log::command::Command;
use regent_core::log::level::{Level, Outdated, check_agents};
use regent_core::log::state::Group;
use regent_core::planned::removal;
use regent_proto::api::Removal;
use regent_proto::convert::outdated;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

impl Service {
    /// Removes an instance from its group, or allows its name again.
    pub(super) async fn set_instance(&self, wish: Removal, deadline: Instant) -> Result<Group, Status> {
        let Removal { group, instance, removed } = wish.clone();
        if removed {
            self.agents_know_removals(&wish).await?;
        }
        let command = Command::SetRemoved { group: group.clone(), instance, removed };
        self.write(command, deadline).await?;
        if removed { self.is_gone(&wish, deadline).await } else { self.group(&group) }
    }

    /// The agents that report now have to let go of an instance that is being removed.
    async fn agents_know_removals(&self, wish: &Removal) -> Result<(), Status> {
        let (known, instance) = (self.group(&wish.group)?, wish.instance.clone());
        let check = move |knowledge: &Knowledge, now| -> Result<(), Outdated> {
            let reports = knowledge.view.group(&known.name).all_fresh(&known, now);
            check_agents(Level::SECOND, reports.filter(|report| report.instance != instance))
        };
        self.node.ask(check).await.map_err(stopping)?.map_err(|behind| outdated(&behind))
    }

    /// Waits until the instance is no longer in its group.
    async fn is_gone(&self, wish: &Removal, deadline: Instant) -> Result<Group, Status> {
        let Removal { group, instance, .. } = wish;
        let mut state = self.raft.state();
        let leaves =
            |known: &Group| known.removed.contains(instance) && known.instances.contains_key(instance);
        let ended = state.wait_for(|now| !now.state.groups.get(group).is_some_and(leaves));
        if timeout_at(deadline, ended).await.is_err() {
            let why = self.why_still_there(wish).await?;
            return Err(Status::aborted(format!(
                "group {group}: {instance} has not left yet: {why}. It leaves as soon as that is possible. \
                 To wait for that, repeat the command"
            )));
        }
        let known = self.group(group)?;
        if known.instances.contains_key(instance) {
            return Err(Status::failed_precondition(stays(&known, instance)));
        }
        Ok(known)
    }

    async fn why_still_there(&self, wish: &Removal) -> Result<String, Status> {
        let (known, instance) = (self.group(&wish.group)?, wish.instance.clone());
        let look = move |knowledge: &Knowledge, now| {
            removal::obstacle(&known, knowledge.view.group(&known.name), &instance, now)
        };
        let why = self.node.ask(look).await.map_err(stopping)?;
        Ok(why.unwrap_or_else(|| "the log has not recorded it".to_owned()))
    }
}

/// Why an instance is still in its group although it is no longer marked.
fn stays(group: &Group, instance: &InstanceName) -> String {
    if group.primary.as_ref() == Some(instance) {
        format!("group {}: {instance} stays, because it has just become the primary", group.name)
    } else {
        format!("group {}: {instance} stays, because its removal was taken back", group.name)
    }
}
