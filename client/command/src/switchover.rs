//! `regent switchover`: says what it would do, waits for its time, asks, shows the steps as they happen, and
//! tells how long commits waited. It decides nothing: a node says what is refused or called off.

use super::exit::Exit;
use super::planned_change::{Confirmation, POLL, PlannedChange};
use super::print::{Failure, Outcome};
use super::{changes, moment, voters};
use regent_core::ids::InstanceName;
use regent_core::planned::restart::IN_PLACE;
use regent_proto::api::{
    Assignment, Consistency, Switchover, SwitchoverOrder, SwitchoverPlan, VoterQuery, WithRemarks,
};
use regent_status::view::SwitchoverView;
use regent_status::words;
use std::time::{Duration, SystemTime};
use tokio::time::{Instant, sleep};

/// The longest time between two looks at the wall clock, which may be set while the command waits.
const LONGEST_SLEEP: Duration = Duration::from_secs(1);

/// How long a promotion may take, beyond the time limit of a call.
const PROMOTION: Duration = Duration::from_secs(60);

enum Writes {
    /// `waited` is how long commits have waited, if a node has heard it.
    Pass {
        waited: Option<Duration>,
    },
    Wait,
}

impl PlannedChange<'_, '_> {
    /// Moves the primary, at once or at the time `at` that the admin has given.
    pub async fn switchover(
        mut self,
        mut order: SwitchoverOrder,
        at: Option<String>,
        confirmation: Confirmation,
    ) -> Outcome {
        let at =
            at.map(|text| moment::parse(&text, SystemTime::now())).transpose().map_err(Failure::Usage)?;
        if let Some(primary) = self.there_already(&order.wish).await? {
            let group = &order.wish.group;
            self.session
                .remark(&format!("regent: {primary} is primary of {group} already; nothing to do"))?;
            let assignment = self.client.primary(group, Consistency::Linearizable).await?;
            return self.moved(&assignment, &primary, None).await;
        }
        let mut preview = self.client.plan_order(&order).await?;
        if !self.confirm(&words_of(&preview), &preview, confirmation)? {
            return Ok(Exit::Ok);
        }
        if let Some(at) = at {
            self.wait_until(at).await?;
            preview = self.client.plan_order(&order).await?;
        }
        let plan = preview.plan;
        // The new primary is named even if it is the heir. So a second request after a broken connection
        // cannot move the primary twice.
        order.wish.to = Some(plan.to.clone());
        let assignment =
            self.show_steps_until(&order.wish.group, self.patient.order_switchover(&order)).await?;
        match self.writable(&plan).await? {
            Writes::Pass { waited } => self.moved(&assignment, &plan.to, waited).await,
            Writes::Wait => self.print_primary(&assignment, None).map(|_| Exit::Open),
        }
    }

    /// The present primary, if it is the requested instance or in the requested region.
    async fn there_already(&self, wish: &Switchover) -> Result<Option<InstanceName>, Failure> {
        let Some(to) = &wish.to else { return Ok(None) };
        let Some(status) = self.group(&wish.group).await? else { return Ok(None) };
        let Some(primary) = status.primary else { return Ok(None) };
        let there =
            status.instances.iter().any(|one| one.name == primary && one.region.as_str() == to.as_str());
        Ok((primary == *to || there).then_some(primary))
    }

    async fn wait_until(&mut self, at: SystemTime) -> Result<(), Failure> {
        let left = || at.duration_since(SystemTime::now()).unwrap_or_default();
        self.session.remark(&format!(
            "regent: waits until {} ({} from now) in this terminal; nothing is scheduled anywhere else: keep \
             it running, Ctrl-C cancels it",
            humantime::format_rfc3339_seconds(at),
            words::span(left())
        ))?;
        while !left().is_zero() {
            sleep(left().min(LONGEST_SLEEP)).await;
        }
        Ok(())
    }

    /// Waits until commits pass at the new primary.
    async fn writable(&mut self, plan: &SwitchoverPlan) -> Result<Writes, Failure> {
        let end = Instant::now() + self.patience + PROMOTION;
        loop {
            let status = self.group(&plan.group).await?;
            let Some(switching) = status.and_then(|status| status.switching) else {
                return Ok(Writes::Pass { waited: None });
            };
            if switching.over || switching.to != plan.to {
                return Ok(Writes::Pass { waited: switching.held.filter(|_| switching.to == plan.to) });
            }
            if Instant::now() > end {
                let words = format!(
                    "regent: {} is the new primary, but does not take writes yet; see `regent status`",
                    plan.to
                );
                self.session.remark(&words)?;
                return Ok(Writes::Wait);
            }
            sleep(POLL).await;
        }
    }

    fn print_primary(&mut self, assignment: &Assignment, waited: Option<Duration>) -> Outcome {
        let words = || {
            let waited = waited.map(|waited| format!("; commits waited for about {}", words::span(waited)));
            format!("{}{}\n", changes::assignment(assignment), waited.unwrap_or_default())
        };
        self.session.answer(&SwitchoverView::of(assignment, waited), words)
    }

    /// Prints the present primary. The exit code says whether it is the wanted one, and can do without the old region.
    async fn moved(
        &mut self,
        assignment: &Assignment,
        wanted: &InstanceName,
        waited: Option<Duration>,
    ) -> Outcome {
        self.print_primary(assignment, waited)?;
        if assignment.primary.as_ref().is_some_and(|primary| primary.instance == *wanted) {
            let query = VoterQuery::majority(assignment.group.clone(), assignment.epoch);
            return voters::wait(self.client, self.session, &query, voters::PATIENCE).await.map(voters::exit);
        }
        let group = &assignment.group;
        self.session.remark(&format!("regent: {wanted} is not the primary; see `regent history {group}`"))?;
        Ok(Exit::Unwell)
    }
}

pub fn lines_of(remarks: &[String]) -> String {
    remarks.iter().map(|remark| format!("\n  {}.", words::clean(remark))).collect()
}

pub fn words_of(WithRemarks { plan, remarks }: &WithRemarks<SwitchoverPlan>) -> String {
    let SwitchoverPlan { group, from, to, lag_bytes, pause, archive } = plan;
    let behind = match lag_bytes {
        Some(lag) => format!("{} behind", words::bytes(*lag)),
        None => "its lag is not known".to_owned(),
    };
    let long = pause.is_some_and(|pause| pause > IN_PLACE);
    let refused = if long { ", and those that wait for longer than a second are refused" } else { "" };
    let pause = pause.map(|pause| format!(" for about {}", words::span(pause))).unwrap_or_default();
    let archive = if archive.is_empty() { String::new() } else { format!(" {}.", words::clean(archive)) };
    let remarks = lines_of(remarks);
    format!(
        "{group}: the primary moves from {from} to {to} ({behind}). Commits wait{pause} meanwhile{refused}; \
         none is lost.{archive}{remarks}"
    )
}
