//! The restart call. It asks the instance once, and waits until the instance is back in its role or has
//! called the restart off.
//!
//! A primary that would block commits for too long hands over instead. That stops it as well, and it starts
//! as a standby.

use super::admin::Service;
use super::stopping;
use super::switchover::refused;
use crate::node::Knowledge;
use regent_core::ids::Epoch;
use regent_core::leader::plan::HAND_OVER_PATIENCE;
use regent_core::log::state::Group;
use regent_core::message::{HandOver, Progress, Role, Step};
use regent_core::planned::restart::{How, Plan};
use regent_core::time::Time;
use regent_proto::api::{Restart, RestartPlan, Switchover};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

/// The interval between two checks of the progress.
const LOOK: Duration = Duration::from_millis(20);

impl Service {
    pub(super) async fn look_at_restart(&self, wish: Restart) -> Result<RestartPlan, Status> {
        let asked = wish.clone();
        let look = move |knowledge: &Knowledge, now| knowledge.plan_restart(&asked, now);
        let plan = self.node.ask(look).await.map_err(stopping)?.map_err(refused)?;
        Ok(answer(wish, plan))
    }

    pub(super) async fn carry_out_restart(
        &self,
        wish: Restart,
        deadline: Instant,
    ) -> Result<RestartPlan, Status> {
        self.group(&wish.group)?;
        let plan = self.node.restart(wish.clone()).await.map_err(stopping)?.map_err(refused)?;
        if let How::AfterSwitchover(to) = &plan.how {
            let away = Switchover { group: wish.group.clone(), to: Some(to.clone()), wait: wish.wait };
            let moved = self.switch(away.into(), deadline).await?;
            self.streams(&wish, moved.epoch, deadline).await?;
        } else {
            self.restarted(&wish, &plan.wish, deadline).await?;
        }
        Ok(answer(wish, plan))
    }

    /// Waits until the former primary receives WAL from the one of epoch `since`. It may also be the primary
    /// again, if its agent was restarted meanwhile.
    async fn streams(&self, wish: &Restart, since: Epoch, deadline: Instant) -> Result<(), Status> {
        let receives = move |knowledge: &Knowledge, wish: &Restart, _| {
            let (view, name) = (knowledge.view.group(&wish.group), &wish.instance);
            let leads = |group: &Group| {
                let (epoch, primary) = view.current(group);
                epoch >= since && primary == Some(name)
            };
            if knowledge.state().groups.get(&wish.group).is_some_and(leads) {
                let group = &wish.group;
                let why = format!("{name} has become the primary again: see `regent history {group}`");
                return Some(Err(format!("the restart of {name} was called off: {why}")));
            }
            let (report, _) = view.last_report(name)?;
            (report.role == Role::Standby && report.streaming).then_some(Ok(()))
        };
        self.wait_for(wish, deadline, receives).await
    }

    /// Waits until the instance reports the end of the restart.
    async fn restarted(&self, wish: &Restart, asked: &HandOver, deadline: Instant) -> Result<(), Status> {
        let (ticket, epoch) = (asked.ticket, asked.epoch);
        let ended = move |knowledge: &Knowledge, wish: &Restart, now: Time| {
            let view = knowledge.view.group(&wish.group);
            let restarted =
                |progress: &Progress| progress.ticket == ticket && progress.step == Step::Restarted;
            // An agent forgets a finished restart when it enters a new epoch.
            let was_heard =
                view.switching().is_some_and(|heard| heard.ticket == ticket && heard.step == Step::Restarted);
            if was_heard || view.progress(&wish.instance).is_some_and(restarted) {
                return Some(Ok(()));
            }
            let off =
                |why: &str| Some(Err(format!("the restart of {} was called off: {why}", wish.instance)));
            if let Some(why) = view.called_off(&wish.instance, ticket, now) {
                return off(&why);
            }
            // An instance that still claims the epoch has not yet reported why it steps down. One that still
            // reports the restart continues it in a new epoch.
            let claims = view.last_report(&wish.instance).is_some_and(|(report, at)| {
                let continues = report.hand_over.as_ref().is_some_and(|progress| progress.ticket == ticket);
                (report.claims == Some(epoch) || continues) && now < at + HAND_OVER_PATIENCE
            });
            let over = |group: &Group| view.current(group).0 > epoch && !claims;
            let over = knowledge.state().groups.get(&wish.group).is_some_and(over);
            if over {
                off(&format!("epoch {epoch} is over: see `regent history {}`", wish.group))
            } else {
                None
            }
        };
        self.wait_for(wish, deadline, ended).await
    }

    async fn wait_for(
        &self,
        wish: &Restart,
        deadline: Instant,
        ended: impl Fn(&Knowledge, &Restart, Time) -> Option<Result<(), String>> + Clone + Send + 'static,
    ) -> Result<(), Status> {
        let looked = async {
            loop {
                let (asked, ended) = (wish.clone(), ended.clone());
                match self.node.ask(move |knowledge: &Knowledge, now| ended(knowledge, &asked, now)).await {
                    Ok(None) => tokio::time::sleep(LOOK).await,
                    Ok(Some(done)) => return done.map_err(Status::failed_precondition),
                    Err(stopped) => return Err(stopping(stopped)),
                }
            }
        };
        timeout_at(deadline, looked).await.unwrap_or_else(|_| {
            Err(Status::deadline_exceeded(format!(
                "group {}: the restart of {} did not finish in time, and goes on; see `regent status`",
                wish.group, wish.instance
            )))
        })
    }
}

fn answer(wish: Restart, plan: Plan) -> RestartPlan {
    let Plan { how, pause, pending, .. } = plan;
    RestartPlan { group: wish.group, instance: wish.instance, how, pause, pending }
}
