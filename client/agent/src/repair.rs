//! Carries out the agent's duty in a repair, and reports the outcome until the log has it. No lease waits for this.

use crate::observe::monitor::Monitor;
use crate::postgres::{LiveGroup, PostgresError, Server, Upstream};
use crate::{Config, with_causes};
use regent_core::agent::{Agent, Duty, Job};
use regent_core::log::repair::{Outcome, Plan, Progress, Replacement};
use regent_core::log::state::Group;
use regent_core::postgres::backup::owner::{Author, Settings};
use regent_proto::transport::warn_rarely;
use regent_runtime::task;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

const REPORT_AGAIN: Duration = Duration::from_millis(500);
const INSTALL_AGAIN: Duration = Duration::from_secs(5);
/// The time between two looks for an abandoned copy.
const TIDY_AGAIN: Duration = Duration::from_secs(5);

pub(crate) struct Repairer {
    queue: mpsc::UnboundedSender<(Duty, Group, CancellationToken)>,
    /// Dropping it cancels the work, which cleans up before the next begins.
    present: Option<(Duty, DropGuard)>,
    may_need_copy: Arc<AtomicBool>,
    may_need_backup: Arc<AtomicBool>,
}

struct Worker {
    server: Arc<Server>,
    monitor: Arc<Monitor>,
    configs: watch::Receiver<Arc<Config>>,
}

impl Repairer {
    pub fn start(
        server: Arc<Server>,
        monitor: Arc<Monitor>,
        configs: watch::Receiver<Arc<Config>>,
    ) -> Repairer {
        let (queue, mut duties) = mpsc::unbounded_channel();
        let worker = Worker { server, monitor, configs };
        let may_need_copy = Arc::new(AtomicBool::new(true));
        let is_copy_kept = may_need_copy.clone();
        let may_need_backup = Arc::new(AtomicBool::new(true));
        let is_backup_kept = may_need_backup.clone();
        task::auxiliary("repairs", async move {
            loop {
                match timeout(TIDY_AGAIN, duties.recv()).await {
                    Ok(Some((duty, group, cancel))) => Box::pin(worker.fulfill(duty, &group, cancel)).await,
                    Ok(None) => return,
                    Err(_) if is_copy_kept.load(Ordering::SeqCst) => {}
                    Err(_) => {
                        if let Err(error) = worker.server.remove_abandoned_copy().await {
                            warn_rarely(format!("an unfinished copy stays: {}", with_causes(&error)));
                        }
                        if !is_backup_kept.load(Ordering::SeqCst)
                            && let Err(error) = worker.server.remove_fetched_backup().await
                        {
                            warn_rarely(format!("a fetched backup stays: {}", with_causes(&error)));
                        }
                    }
                }
            }
        });
        Repairer { queue, present: None, may_need_copy, may_need_backup }
    }

    /// Call this only when the agent's record is on disk.
    pub fn follow(&mut self, agent: &Agent) {
        self.may_need_copy.store(agent.may_need_copy(), Ordering::SeqCst);
        let may_restore = agent.group().is_none_or(|group| group.repairs.active().is_some());
        self.may_need_backup.store(may_restore, Ordering::SeqCst);
        let duty = agent.duty();
        self.present.take_if(|(present, _)| Some(&*present) != duty.as_ref());
        if let (None, Some(duty), Some(group)) = (&self.present, duty, agent.group())
            && agent.may_begin_duty()
        {
            let cancel = CancellationToken::new();
            let _ = self.queue.send((duty.clone(), group.clone(), cancel.clone())); // the status shows a crashed task
            self.present = Some((duty, cancel.drop_guard()));
        }
    }
}

impl Worker {
    async fn fulfill(&self, duty: Duty, group: &Group, cancel: CancellationToken) {
        while !cancel.is_cancelled() {
            let outcome = Box::pin(self.work(&duty, group, &cancel)).await.unwrap_or_else(|error| {
                let why = with_causes(&error);
                tracing::error!("the database cannot be replaced: {why}");
                Outcome::Failed(why)
            });
            // A sealed group has no way back.
            let must_retry = matches!((&duty.job, &outcome), (Job::Install(_), Outcome::Failed(_)));
            // The core must not act on what it saw of the old directory.
            self.monitor.refresh().await;
            cancel.run_until_cancelled(Box::pin(self.report(&duty, outcome))).await;
            if !must_retry {
                return;
            }
            cancel.run_until_cancelled(sleep(INSTALL_AGAIN)).await;
        }
    }

    async fn work(
        &self,
        duty: &Duty,
        group: &Group,
        cancel: &CancellationToken,
    ) -> Result<Outcome, PostgresError> {
        let server = &self.server;
        let ticket = duty.ticket;
        let live = self.live(group);
        Ok(match &duty.job {
            Job::ReportCopy => Outcome::Copied,
            Job::Compare(plan) => {
                if let Plan::Restore { directory: None, target_time, is_rehearsal } = plan {
                    let repository = self.configs.borrow().repository();
                    server
                        .fetch_backup(
                            repository,
                            target_time.as_deref(),
                            *is_rehearsal,
                            ticket,
                            &live,
                            cancel,
                        )
                        .await?;
                }
                Outcome::Compared(server.compare_replacement(plan, ticket, &live, cancel).await?)
            }
            Job::Check { major, is_source } => {
                server.check_upgrade(*major, *is_source, cancel).await?;
                if *is_source {
                    let plan = Plan::Upgrade { major: *major, is_check: true };
                    server.expect_allowed(&plan, ticket, &live, cancel).await?;
                }
                Outcome::Checked
            }
            Job::Prepare(plan) => {
                if matches!(plan, Plan::Restore { .. }) {
                    server.expect_allowed(plan, ticket, &live, cancel).await?;
                }
                server.prepare_replacement(plan, ticket, &live, cancel).await?;
                Outcome::Prepared
            }
            Job::Install(plan) => Outcome::Installed(server.install_replacement(plan, ticket, &live).await?),
        })
    }

    fn live(&self, group: &Group) -> LiveGroup {
        let config = self.configs.borrow();
        let mut live = LiveGroup {
            system_id: group.system_id,
            former_systems: group.repairs.former_systems.clone(),
            timeline: group.timeline_of(group.last_epoch()).unwrap_or_default(),
            lease: group.longest_ttl(),
            allowed: group.repairs.active().map(Replacement::allowed).unwrap_or_default(),
            author: Author::of(group),
            settings: Some(Settings::of(group)),
            ..LiveGroup::default()
        };
        for (name, instance) in &group.instances {
            let address = config.routes.get(name.as_str()).unwrap_or(&instance.address);
            let reached = Upstream::at(address).map(|at| (name.to_string(), at));
            if group.primary.as_ref() == Some(name) {
                live.primary = reached;
            } else if !group.has_replaced_data(name) {
                live.standbys.extend(reached);
            }
        }
        live
    }

    async fn report(&self, duty: &Duty, outcome: Outcome) {
        let instance = self.configs.borrow().instance.clone();
        let is_fetched = matches!(duty.job, Job::Prepare(Plan::Restore { directory: None, .. }));
        let settings =
            if is_fetched && outcome == Outcome::Prepared { self.server.saved_settings() } else { None };
        let progress = Progress { instance, ticket: duty.ticket, outcome };
        loop {
            let config = self.configs.borrow().clone();
            let reported =
                async { config.client()?.report_restore(&config.group, &progress, settings.as_ref()).await };
            let Err(error) = Box::pin(reported).await else { return };
            warn_rarely(format!("a repair waits for the nodes: {error}"));
            sleep(REPORT_AGAIN).await;
        }
    }
}
