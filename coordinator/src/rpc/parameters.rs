//! Changes the PostgreSQL parameters of a group. The log gets the change, and every PostgreSQL of the group
//! that runs tries it. If one refuses it, it is taken back.

use super::admin::Service;
use super::status::status;
use super::stopping;
use crate::node::Knowledge;
use regent_core::leader::parameters::{Refusal, able, refusals, waiting};
use regent_core::log::command::Command;
use regent_core::log::level::{Level, Outdated, check_agents};
use regent_core::log::state::Group;
use regent_proto::api::{GroupStatus, NewParameters};
use regent_proto::convert::{outdated, rejection};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tonic::Status;

/// How long the instances may take to try a change. Most do it within two seconds.
const PATIENCE: Duration = Duration::from_secs(15);
/// The interval between two looks at the instances.
const LOOK: Duration = Duration::from_millis(20);
/// How long it may take to take a change back.
const UNDO: Duration = Duration::from_secs(1);

type Changes = BTreeMap<String, Option<String>>;

impl Service {
    pub(super) async fn change_parameters(
        &self,
        wish: NewParameters,
        deadline: Instant,
    ) -> Result<GroupStatus, Status> {
        let NewParameters { group, changes } = wish;
        let deadline = deadline.min(Instant::now() + PATIENCE);
        let before = Arc::new(self.group(&group)?);
        before.check_running().map_err(|paused| rejection(&paused))?; // no PostgreSQL would try the change
        self.can_be_tried(before.clone()).await?;
        self.write_parameters(&before, changes.clone(), deadline).await?;
        let known = Arc::new(self.group(&group)?);
        if let Some(refusal) = self.tried(&known, &changes, deadline).await? {
            let former = |name: &String| (name.clone(), before.parameters.get(name).cloned());
            let former = changes.keys().map(former).collect();
            self.write_parameters(&known, former, Instant::now() + UNDO).await?;
            return Err(Status::invalid_argument(format!("{refusal}. Nothing was changed")));
        }
        let look = move |knowledge: &Knowledge, now| status(knowledge, &[group], now).groups.pop();
        let seen = self.node.ask(look).await.map_err(stopping)?;
        seen.ok_or_else(|| Status::not_found(format!("group {} has just been deleted", known.name)))
    }

    async fn write_parameters(
        &self,
        known: &Group,
        changes: Changes,
        deadline: Instant,
    ) -> Result<(), Status> {
        let (group, since) = (known.name.clone(), known.parameters_since);
        self.write(Command::SetParameters { group, since, changes }, deadline).await
    }

    /// Refuses the change if no PostgreSQL can say whether it is right.
    async fn can_be_tried(&self, known: Arc<Group>) -> Result<(), Status> {
        let name = known.name.clone();
        let look = move |knowledge: &Knowledge, now| -> Result<bool, Outdated> {
            let view = knowledge.view.group(&known.name);
            if able(&known, view, now).next().is_some() {
                return Ok(true);
            }
            check_agents(Level::SECOND, view.all_fresh(&known, now)).map(|()| false)
        };
        match self.node.ask(look).await.map_err(stopping)? {
            Ok(true) => Ok(()),
            Ok(false) => Err(Status::failed_precondition(format!(
                "no PostgreSQL of group {name} runs, so none can check the parameters: start one first"
            ))),
            Err(behind) => Err(outdated(&behind)),
        }
    }

    /// Waits until every PostgreSQL that runs has tried the changes, or until one refuses them.
    async fn tried(
        &self,
        known: &Arc<Group>,
        changes: &Changes,
        deadline: Instant,
    ) -> Result<Option<Refusal>, Status> {
        loop {
            let group = known.clone();
            let look = move |knowledge: &Knowledge, now| {
                let view = knowledge.view.group(&group.name);
                (refusals(&group, view, now), waiting(&group, view, now))
            };
            let (refused, waiting) = self.node.ask(look).await.map_err(stopping)?;
            let refusal = refused.into_iter().find(|refusal| changes.contains_key(&refusal.parameter));
            if refusal.is_some() || waiting.is_empty() {
                return Ok(refusal);
            }
            if Instant::now() > deadline {
                let waiting: Vec<String> = waiting.iter().map(ToString::to_string).collect();
                return Err(Status::aborted(format!(
                    "group {}: the parameters are set, but {} did not take them over in time; see `regent \
                     status`",
                    known.name,
                    waiting.join(", ")
                )));
            }
            sleep(LOOK).await;
        }
    }
}
