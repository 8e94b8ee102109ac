//! A pause of a group, and instances that stay stopped. Both are marks in the log, which the witnesses and
//! the agents obey.

use super::admin::Service;
use super::stopping;
use super::switchover::refused;
use crate::clock;
use crate::node::Knowledge;
use regent_core::ids::GroupName;
use regent_core::log::command::Command;
use regent_core::log::level::{Level, check_agents};
use regent_core::log::state::Group;
use regent_core::planned::switchover::refuse_second;
use regent_proto::api::{Halt, NewPause};
use regent_proto::convert::outdated;
use tokio::time::Instant;
use tonic::Status;

impl Service {
    pub(super) async fn set_pause(&self, wish: NewPause, deadline: Instant) -> Result<Group, Status> {
        let NewPause { group, paused, lasts } = wish;
        let command = if paused {
            self.can_be_held(&group).await?;
            Command::Pause { group: group.clone(), lasts, at_unix_ms: clock::unix_ms() }
        } else {
            Command::Resume { group: group.clone(), begun: None }
        };
        self.write(command, deadline).await?;
        self.group(&group)
    }

    pub(super) async fn halt(&self, wish: Halt, deadline: Instant) -> Result<Group, Status> {
        let Halt { group, instance, stopped } = wish;
        if stopped {
            self.can_be_held(&group).await?;
        }
        self.write(Command::SetStopped { group: group.clone(), instance, stopped }, deadline).await?;
        self.group(&group)
    }

    /// Whether all agents that report would obey such a mark, and no switchover or restart is under way.
    async fn can_be_held(&self, group: &GroupName) -> Result<(), Status> {
        let known = self.group(group)?;
        let look = move |knowledge: &Knowledge, now| {
            let view = knowledge.view.group(&known.name);
            (refuse_second(&known, view, now), check_agents(Level::SECOND, view.all_fresh(&known, now)))
        };
        let (under_way, agents) = self.node.ask(look).await.map_err(stopping)?;
        under_way.map_err(refused)?;
        agents.map_err(|behind| outdated(&behind))
    }
}
