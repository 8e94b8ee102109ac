//! The calls about repairs. An admin begins one, and each report of an agent takes it a step further.

use super::admin::{Service, Turn};
use super::content::{Auditable, Content};
use super::deletion::standings;
use super::guard::Permit;
use super::peers::Peers;
use super::{Reply, patience, reply, stopping};
use crate::clock;
use crate::node::Knowledge;
use regent_core::ids::{GroupName, InstanceName};
use regent_core::log::command::Command;
use regent_core::log::level::{Level, check_agents};
use regent_core::log::repair::{self, Outcome, Progress, Step};
use regent_core::log::review::Consent;
use regent_core::log::state::Group;
use regent_core::postgres::backup::owner::Settings;
use regent_core::postgres::backup::request::Request as BackupRequest;
use regent_core::time::outlived;
use regent_proto::convert::{name, outdated};
use regent_proto::v1;
use regent_proto::v1::repairs_server::Repairs;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tonic::{Request, Status};

/// The time limit for the entry that reopens a group.
const PATIENCE: Duration = Duration::from_secs(10);

#[tonic::async_trait]
impl Repairs for Service {
    async fn repair(&self, request: Request<v1::RepairRequest>) -> Reply<v1::Group> {
        match self.turn_to(request, <(GroupName, repair::Request)>::try_from, Peers::repairs).await? {
            Turn::Pass(mut leader, request) => self.heard_newer(leader.repair(request).await),
            Turn::Here((group, request), deadline) => {
                let request = self.fit_to_releases(self.group(&group)?, request).await?;
                reply(self.write_repair(&group, Step::Request(request), deadline).await?)
            }
        }
    }

    async fn report_repair(&self, request: Request<v1::ReportRepairRequest>) -> Reply<v1::Group> {
        let permit = Permit::of(&request)?;
        let read = move |mut wire: v1::ReportRepairRequest| -> Result<_, Status> {
            let settings = wire.settings.take().map(Settings::try_from).transpose()?;
            permit.allow([&name::<GroupName>("group", wire.group.clone())?])?;
            let (group, progress) = <(GroupName, Progress)>::try_from(wire)?;
            permit.allow_instance(&progress.instance)?;
            Ok((group, progress, settings))
        };
        match self.turn_to(request, read, Peers::repairs).await? {
            Turn::Pass(mut leader, request) => self.heard_newer(leader.report_repair(request).await),
            Turn::Here((group, progress, settings), deadline) => {
                if let Some(settings) = settings {
                    self.restore_settings(self.group(&group)?, &progress, settings, deadline).await?;
                }
                reply(self.advance_repair(self.group(&group)?, progress, deadline).await?)
            }
        }
    }

    async fn get_repairs(&self, request: Request<v1::GetRepairsRequest>) -> Reply<v1::Group> {
        reply(self.group(&name("group", request.into_inner().group)?)?)
    }

    async fn list_backups(&self, request: Request<v1::ListBackupsRequest>) -> Reply<v1::BackupAnswer> {
        let patience = patience(&request);
        let group = self.group(&name("group", request.into_inner().group)?)?;
        reply(self.ask_about_backups(group, BackupRequest::List, patience).await?)
    }

    async fn take_backup(&self, request: Request<v1::TakeBackupRequest>) -> Reply<v1::BackupAnswer> {
        Content::take(&request);
        let patience = patience(&request);
        let v1::TakeBackupRequest { group, ticket, full, take_over } = request.into_inner();
        let request = BackupRequest::Take { ticket, is_full: full, takes_over: take_over };
        reply(self.ask_about_backups(self.group(&name("group", group)?)?, request, patience).await?)
    }

    async fn migrate(&self, request: Request<v1::MigrateRequest>) -> Reply<v1::MigrationState> {
        let permit = Permit::of(&request)?;
        match self.turn_to(request, |wire| super::migration::read_step(wire, &permit), Peers::repairs).await?
        {
            Turn::Pass(mut leader, request) => self.heard_newer(leader.migrate(request).await),
            Turn::Here((group, step), deadline) => reply(self.take_step(group, step, deadline).await?),
        }
    }

    async fn get_migration(&self, request: Request<v1::GetMigrationRequest>) -> Reply<v1::MigrationState> {
        let (patience, permit) = (patience(&request), Permit::of(&request)?);
        let v1::GetMigrationRequest { group, with_progress } = request.into_inner();
        let group = name("group", group)?;
        permit.allow([&group])?;
        self.group(&group)?;
        if with_progress {
            return reply(self.ask_about_migration(&group, json!("progress").to_string(), patience).await?);
        }
        reply(self.migration_state(&group, String::new()))
    }

    async fn operate_migration(&self, request: Request<v1::MigrateRequest>) -> Reply<v1::MigrationState> {
        Content::take(&request);
        let patience = patience(&request);
        let v1::MigrateRequest { group, content } = request.into_inner();
        reply(self.ask_about_migration(&name("group", group)?, content, patience).await?)
    }
}

impl Service {
    /// Refuses what an agent would not obey. The command of 1.0.0, which has asked its question already, gets a review
    /// where that is possible.
    async fn fit_to_releases(
        &self,
        group: Group,
        request: repair::Request,
    ) -> Result<repair::Request, Status> {
        match &request {
            repair::Request::Propose { source, .. } => {
                self.expect_repairing_agents(group, Some(source.clone())).await?
            }
            repair::Request::Replace { source, plan } => {
                let can_review =
                    self.expect_repairing_agents(group.clone(), Some(source.clone())).await.is_ok();
                if can_review && self.raft.lowest_level() >= Level::EIGHTH {
                    let consent = Consent { is_confirmed: true, ..Consent::default() };
                    return Ok(repair::Request::Propose {
                        source: source.clone(),
                        plan: plan.clone(),
                        consent,
                    });
                }
                self.expect_repairing_agents(group, None).await?;
            }
            repair::Request::Reinit(_) => self.expect_repairing_agents(group, None).await?,
            _ => {}
        }
        Ok(request)
    }

    async fn expect_repairing_agents(
        &self,
        group: Group,
        source: Option<InstanceName>,
    ) -> Result<(), Status> {
        let checked = self.node.ask(move |knowledge: &Knowledge, now| {
            let view = knowledge.view.group(&group.name);
            check_agents(Level::SIXTH, view.all_fresh(&group, now))?;
            check_agents(Level::EIGHTH, source.and_then(|source| view.fresh(&group, &source, now)))
        });
        checked.await.map_err(stopping)?.map_err(|behind| outdated(&behind))
    }

    /// After an error, the agent reports again.
    async fn advance_repair(
        &self,
        group: Group,
        progress: Progress,
        deadline: Instant,
    ) -> Result<Group, Status> {
        match (group.repairs.awaiting(&progress), &progress.outcome) {
            (Some(_), Outcome::Installed(database)) => {
                let standings = standings(&self.node, &self.peers, &group).await;
                let highest = group.highest_before_seal(&standings).ok_or_else(unsettled)?;
                let step = Step::Reopen { revision: group.revision, highest, database: *database };
                let service = self.clone();
                // A long ttl outlasts the call.
                let reopening = tokio::spawn(async move {
                    // A lease rests on a promise that one of these witnesses gave before it answered.
                    sleep(outlived(group.longest_ttl())).await;
                    service.write_repair(&group.name, step, Instant::now() + PATIENCE).await
                });
                return reopening.await.map_err(|_| stopping(crate::node::Stopping))?;
            }
            (Some(active), Outcome::Prepared) if active.is_upgrading() => {
                let standings = standings(&self.node, &self.peers, &group).await;
                if !group.is_undisputed(&standings) {
                    return Err(unsettled());
                }
            }
            (None, Outcome::Copied) if group.repairs.outdated.contains_key(&progress.instance) => {}
            (None, _) => return Ok(group),
            (Some(_), _) => {}
        }
        self.write_repair(&group.name, Step::Progress(progress), deadline).await
    }

    async fn write_repair(&self, group: &GroupName, step: Step, deadline: Instant) -> Result<Group, Status> {
        self.write(Command::Repair { group: group.clone(), step, at_unix_ms: clock::unix_ms() }, deadline)
            .await?;
        self.group(group)
    }
}

fn unsettled() -> Status {
    Status::failed_precondition("a majority of the group's voting nodes has not confirmed the last step yet")
}

impl Auditable for v1::RepairRequest {
    fn kept(&self) -> Value {
        let plan = self.plan.clone().and_then(|plan| repair::Plan::try_from(plan).ok());
        json!({
            "group": self.group, "action": self.action().as_str_name(), "instance": self.instance, "plan": plan,
            "consent": self.consent.clone().map(Consent::from), "ticket": self.ticket,
        })
    }
}

impl Auditable for v1::ReportRepairRequest {
    fn kept(&self) -> Value {
        let outcome = self.outcome().as_str_name();
        json!({"group": self.group, "instance": self.instance, "ticket": self.ticket, "outcome": outcome})
    }
}
