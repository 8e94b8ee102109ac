//! Logs the steps of a migration, passes requests on to its agent, and calls off a switch that nobody ends.

use super::admin::Service;
use super::content::Auditable;
use super::guard::Permit;
use super::stopping;
use crate::node::Knowledge;
use regent_core::ids::{GroupName, Revision};
use regent_core::log::command::Command;
use regent_core::log::level::{Level, check_agents};
use regent_core::log::state::{Group, State};
use regent_core::migration::{LONGEST_SWITCH, Proof, Step};
use regent_core::union::question::{Answer, Question, Topic};
use regent_proto::api::MigrationState;
use regent_proto::convert::{name, outdated};
use regent_proto::v1;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

/// How long a decision waits for the witnesses of the side that was closed.
const WITNESSES: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(5);

pub(super) fn read_step(wire: v1::MigrateRequest, permit: &Permit) -> Result<(GroupName, Step), Status> {
    let group = name("group", wire.group)?;
    permit.allow([&group])?;
    let step = serde_json::from_str(&wire.content).map_err(|_| {
        Status::invalid_argument("this node does not know that step of a migration: upgrade it")
    })?;
    if matches!(step, Step::Begin { .. } | Step::Finish | Step::Cancel | Step::Release) {
        // Refuses every agent.
        permit.allow([])?;
    }
    Ok((group, step))
}

/// The targets in a switch.
fn switches(state: &State) -> Vec<(GroupName, Revision)> {
    let migrations = state.groups.values().filter_map(|group| Some((&group.name, group.migration.as_ref()?)));
    let switches =
        migrations.filter(|(name, migration)| migration.target == **name && migration.phase.is_switch());
    switches.map(|(name, migration)| (name.clone(), migration.since)).collect()
}

impl Service {
    pub(super) async fn take_step(
        &self,
        group: GroupName,
        step: Step,
        deadline: Instant,
    ) -> Result<MigrationState, Status> {
        match &step {
            Step::Begin { source } => {
                for name in source.iter().chain([&group]) {
                    self.expect_migrating_agents(self.group(name)?).await?;
                    self.exclude_older_gates(self.group(name)?, deadline).await?;
                }
            }
            Step::Decide { proof, .. } => self.await_witnesses(&group, proof).await?,
            _ => {}
        }
        self.write(Command::Migrate { group: group.clone(), step }, deadline).await?;
        Ok(self.migration_state(&group, String::new()))
    }

    pub(super) fn migration_state(&self, name: &GroupName, result: String) -> MigrationState {
        let state = self.state();
        let group = state.groups.get(name);
        let source = group.and_then(|group| state.groups.get(group.migration.as_ref()?.source.as_ref()?));
        let [group, source] =
            [group, source].map(|group| Some(Group { history: Vec::new(), ..group?.clone() }));
        MigrationState::new(group, source, result)
    }

    async fn expect_migrating_agents(&self, group: Group) -> Result<(), Status> {
        let checked = self.node.ask(move |knowledge: &Knowledge, now| {
            check_agents(Level::TENTH, knowledge.view.group(&group.name).all_fresh(&group, now))
        });
        checked.await.map_err(stopping)?.map_err(|behind| outdated(&behind))
    }

    /// The gate that knows `regent.durability` also obeys a migration. Once that is noted, no older one takes over.
    async fn exclude_older_gates(&self, group: Group, deadline: Instant) -> Result<(), Status> {
        if group.terms.knows_durability {
            return Ok(());
        }
        let name = group.name.clone();
        let is_known = self.node.ask(move |knowledge: &Knowledge, now| {
            let view = knowledge.view.group(&group.name);
            let mut needed =
                group.primary.iter().chain(&group.succession).map(|name| view.fresh(&group, name, now));
            group.primary.is_some()
                && needed.all(|report| report.is_some_and(|report| report.knows_durability == Some(true)))
        });
        // Otherwise the log refuses the migration, and says why.
        if is_known.await.map_err(stopping)? {
            self.write(Command::NoteDurability { group: name }, deadline).await?;
        }
        Ok(())
    }

    /// If the phase changes meanwhile, the log refuses the decision.
    async fn await_witnesses(&self, target: &GroupName, proof: &Proof) -> Result<(), Status> {
        let migration = self.group(target)?.migration;
        let Some(closed) = migration.as_ref().and_then(|migration| migration.sides().0) else {
            return Ok(());
        };
        let (deadline, epoch) = (Instant::now() + WITNESSES, proof.closed);
        while Instant::now() < deadline {
            let group = self.group(closed)?;
            let is_known = self.node.ask(move |knowledge: &Knowledge, now| {
                group.is_phase_known(epoch, knowledge.view.group(&group.name).standings(&group, now))
            });
            if is_known.await.map_err(stopping)? {
                return Ok(());
            }
            sleep(POLL).await;
        }
        Err(Status::failed_precondition(format!(
            "a majority of the voting nodes of group {closed} has not confirmed its fence: see `regent status {closed}`"
        )))
    }

    pub(super) async fn ask_about_migration(
        &self,
        name: &GroupName,
        request: String,
        patience: Duration,
    ) -> Result<MigrationState, Status> {
        let group = self.group(name)?;
        self.expect_migrating_agents(group.clone()).await?;
        let primary = group.primary.ok_or_else(|| {
            Status::failed_precondition(format!("group {name} has no primary yet: start its agents first"))
        })?;
        let question = Question { database: "postgres".to_owned(), topic: Topic::Migration(request) };
        match timeout(patience, self.union_agents.ask(name, &primary, question)).await {
            Ok(Some(Answer::Result(result))) => Ok(self.migration_state(name, result)),
            Ok(Some(Answer::Refused(why))) => {
                Err(Status::failed_precondition(format!("{primary}: {}", why.join("; "))))
            }
            Ok(_) => {
                Err(Status::unavailable(format!("the agent of {primary} is not connected to this node")))
            }
            Err(_) => {
                Err(Status::deadline_exceeded(format!("the agent of {primary} has not answered in time")))
            }
        }
    }

    /// Both sides are closed during a switch, and the agent that began it may be lost. Ends with the log.
    pub(super) async fn call_off_switches(self) {
        let mut log = self.raft.state();
        while log.wait_for(|now| now.state.level >= Level::TENTH).await.is_ok() {
            let begun = switches(&log.borrow_and_update().state);
            if begun.is_empty() {
                if log.changed().await.is_err() {
                    return;
                }
                continue;
            }
            let has_ended =
                log.wait_for(|now| switches(&now.state).iter().all(|switch| !begun.contains(switch)));
            if timeout(LONGEST_SWITCH, has_ended).await.is_ok() || !self.raft.leadership().borrow().ready {
                continue;
            }
            for (group, since) in begun {
                let command = Command::Migrate { group: group.clone(), step: Step::CallOff { since } };
                if self.write(command, Instant::now() + LONGEST_SWITCH).await.is_ok() {
                    tracing::warn!(
                        "the switch of the migration into {group} took too long, and is called off"
                    );
                }
            }
        }
    }
}

/// A request to an agent can have a password, so only its kind is kept.
impl Auditable for v1::MigrateRequest {
    fn kept(&self) -> Value {
        let content = match serde_json::from_str::<Step>(&self.content) {
            Ok(step) => json!(step),
            Err(_) => json!(self.content.split('"').nth(1).filter(|kind| kind.len() < 16)),
        };
        json!({"group": self.group, "content": content})
    }
}
