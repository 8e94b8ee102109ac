//! `regent restart`: says what it would do, asks, shows the steps as they happen, and tells how long commits
//! waited. It decides nothing: a node says how an instance is restarted, and what is refused or called off.

use super::exit::Exit;
use super::planned_change::{Confirmation, POLL, PlannedChange};
use super::print::{Failure, Outcome};
use super::switchover::lines_of;
use super::voters;
use regent_client::{Error, VoterQuery};
use regent_core::ids::{GroupName, InstanceName};
use regent_core::planned::restart::{How, IN_PLACE};
use regent_proto::api::{Restart, RestartOrder, RestartPlan, WithRemarks};
use regent_status::view::RestartView;
use regent_status::words;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a stop and a start may take, in addition to the checkpoint.
pub const PATIENCE: Duration = Duration::from_secs(130);

pub struct Options {
    pub instance: InstanceName,
    pub group: Option<GroupName>,
    /// Restart only if changed parameters wait for it.
    pub pending: bool,
    /// How long the checkpoint before the restart may take.
    pub wait: Duration,
}

impl PlannedChange<'_, '_> {
    pub async fn restart(mut self, options: Options, confirmation: Confirmation) -> Outcome {
        let group = self.group_of(&options).await?;
        let wish = Restart { group, instance: options.instance, wait: Some(options.wait) };
        let preview = self.client.plan_restart_with_remarks(&wish).await?;
        let plan = &preview.plan;
        let view = RestartView::of(&preview, None);
        if options.pending && plan.pending.is_empty() {
            let words = || format!("no parameter of {} waits for a restart: nothing to do\n", plan.instance);
            return self.session.answer(&view, words);
        }
        if !self.confirm(&words_of(&preview), &view, confirmation)? {
            return Ok(Exit::Ok);
        }
        let (done, waited) = self.carry_out(wish, plan).await?;
        let words = || {
            let waited = waited.map(|waited| format!("; commits waited for about {}", words::span(waited)));
            format!("{} is restarted{}\n", done.plan.instance, waited.unwrap_or_default())
        };
        self.session.answer(&RestartView::of(&done, waited), words)?;
        if let How::AfterSwitchover(_) = done.plan.how
            && let Ok(Some(status)) = self.group(&done.plan.group).await
        {
            let query = VoterQuery::majority(status.group.name, status.epoch);
            return voters::wait(self.client, self.session, &query, voters::PATIENCE).await.map(voters::exit);
        }
        Ok(Exit::Ok)
    }

    /// Restarts an instance as planned, and prints the steps. Returns what was done, and how long commits waited.
    pub async fn carry_out(
        &mut self,
        wish: Restart,
        plan: &RestartPlan,
    ) -> Result<(WithRemarks<RestartPlan>, Option<Duration>), Failure> {
        let patient = self.patient;
        let order = RestartOrder { wish, announced: Some(plan.how.clone()) };
        let done = self.show_steps_until(&order.wish.group, patient.order_restart(&order)).await?;
        let waited =
            if done.plan.how == How::AsStandby { None } else { self.commits_waited(&done.plan).await? };
        Ok((done, waited))
    }

    /// How long commits waited, if a node has heard that they pass again.
    async fn commits_waited(&self, done: &RestartPlan) -> Result<Option<Duration>, Failure> {
        let end = Instant::now() + self.patience;
        loop {
            let status = self.group(&done.group).await?;
            let switching = status.and_then(|status| status.switching);
            let Some(switching) = switching.filter(|one| one.from == done.instance) else { return Ok(None) };
            if switching.over || Instant::now() > end {
                return Ok(switching.held.filter(|_| switching.over));
            }
            sleep(POLL).await;
        }
    }

    /// The given group, or else the only one with an instance of that name.
    async fn group_of(&self, options: &Options) -> Result<GroupName, Failure> {
        if let Some(group) = &options.group {
            return Ok(group.clone());
        }
        let groups = self.client.groups().await?;
        let mut of = groups.iter().filter(|group| group.instances.contains_key(&options.instance));
        match (of.next(), of.next()) {
            (Some(group), None) => Ok(group.name.clone()),
            (Some(one), Some(other)) => Err(Failure::Usage(format!(
                "groups {} and {} both have an instance {}: add --group",
                one.name, other.name, options.instance
            ))),
            (None, _) => {
                let known = groups.iter().flat_map(|group| group.instances.keys());
                let known = words::list(known);
                let message = format!("no instance {}: known are {known}", options.instance);
                Err(Error::NotFound { message }.into())
            }
        }
    }
}

pub fn words_of(WithRemarks { plan, remarks }: &WithRemarks<RestartPlan>) -> String {
    let RestartPlan { group, instance, how, pause, pending } = plan;
    let long = pause.is_some_and(|pause| pause > IN_PLACE);
    let wait = pause.map(|pause| format!(" for about {}", words::span(pause))).unwrap_or_default();
    let what = match how {
        How::AsStandby if pause.is_none() => {
            format!("{instance} restarts as a standby; no commit waits.")
        }
        How::AsStandby => {
            format!("{instance} restarts as a standby. Commits that it has to confirm wait{wait} meanwhile.")
        }
        How::InPlace if long => format!(
            "{instance} stays primary and is restarted in place. Commits wait{wait} meanwhile; those that \
             wait for longer than a second are refused."
        ),
        How::InPlace => {
            format!("{instance} stays primary and is restarted in place. Commits wait{wait} meanwhile.")
        }
        How::AfterSwitchover(to) => format!(
            "A restart of {instance} in place would take too long: the primary moves to {to}, commits \
             wait{wait} meanwhile, and {instance} starts again as a standby."
        ),
    };
    let pending = if pending.is_empty() {
        String::new()
    } else {
        format!(" It is needed for {}.", words::clean(&words::list(pending)))
    };
    format!("{group}: {what}{pending}{}", lines_of(remarks))
}
