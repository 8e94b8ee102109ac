//! `regent rejoin`: shows the commits that only the lost region has, asks, and waits until its instances stream.

use super::exit::Exit;
use super::failover::Verification;
use super::planned_change::{Confirmation, POLL, PlannedChange};
use super::print::Outcome;
use super::switchover::lines_of;
use super::voters;
use regent_client::{Divergence, Error, ProblemKind, RegionName, RejoinPlan, VoterQuery};
use regent_core::ids::Revision;
use regent_status::words;
use tokio::time::{Instant, sleep};

impl PlannedChange<'_, '_> {
    pub async fn rejoin(mut self, region: &RegionName, mut confirmation: Confirmation) -> Outcome {
        self.session.remark(&format!("regent: contacting the nodes of {region}"))?;
        let plan = match self.patient.plan_rejoin(region).await {
            Err(error @ (Error::DeadlineExceeded { .. } | Error::Interrupted { .. }))
                if !confirmation.dry_run =>
            {
                self.session.remark(&format!("regent: the count of commits has failed: {error}"))?;
                None
            }
            plan => plan?,
        };
        // Scripts have never needed --yes here.
        confirmation.yes |=
            !self.session.terminal.interactive || plan.as_ref().is_some_and(|plan| !plan.lost);
        if !self.confirm(&describe(region, plan.as_ref()), &plan, confirmation)? {
            return Ok(Exit::Ok);
        }
        self.patient.rejoin(region).await?;
        self.session
            .remark(&format!("regent: the nodes of {region} are members; waiting for its instances"))?;
        let deadline = Instant::now() + self.patience;
        let verifications = loop {
            let mut verifications = Vec::new();
            let mut is_pending = false;
            for status in self.patient.status(&[]).await?.groups {
                if status.instances.iter().any(|one| one.region == *region) {
                    let verification = Verification::of(&status, |one| one.region == *region);
                    let is_stopped =
                        status.problems.iter().any(|problem| problem.kind == ProblemKind::FailoverNeeded);
                    is_pending |= !verification.is_complete() && !is_stopped;
                    verifications.push(verification);
                }
            }
            if !is_pending || Instant::now() > deadline {
                break verifications;
            }
            sleep(POLL * 5).await;
        };
        self.session.answer(&verifications, || verifications.iter().map(Verification::text).collect())?;
        if !verifications.iter().all(Verification::is_complete) {
            return Ok(Exit::Unwell);
        }
        for verification in &verifications {
            let query = VoterQuery::all(verification.group.clone(), Revision(0));
            let patience = deadline.saturating_duration_since(Instant::now());
            if !voters::wait(self.client, self.session, &query, patience).await? {
                return Ok(Exit::Open);
            }
        }
        self.session
            .remark(&format!("regent: `regent switchover GROUP --to {region}` moves a primary there"))?;
        Ok(Exit::Ok)
    }
}

fn describe(region: &RegionName, plan: Option<&RejoinPlan>) -> String {
    let mut lines = match plan {
        Some(plan) if !plan.lost => {
            return format!("{region} is not given up; only its instances are checked.");
        }
        Some(plan) => plan.instances.iter().map(loss).collect(),
        None => vec!["They MAY DISCARD COMMITS, which the nodes could not count".to_owned()],
    };
    if plan.is_none_or(|plan| plan.instances.iter().any(|one| one.commits > 0 || one.uncertainty.is_some())) {
        lines.push("Export the rows that you need first: afterwards only their WAL is left".to_owned());
    }
    format!("{region} rejoins, and its instances become standbys.{}", lines_of(&lines))
}

fn loss(divergence: &Divergence) -> String {
    let Divergence { group, instance, commits, bytes, first_commit, last_commit, uncertainty, .. } =
        divergence;
    let size = words::bytes(*bytes);
    let [first, last] = [first_commit, last_commit].map(|commit| commit.as_deref().unwrap_or("unknown"));
    let loss = match (commits, uncertainty) {
        (0, None) => "discards no commits".to_owned(),
        (0, Some(why)) => format!("MAY DISCARD COMMITS, which were not counted: {why}"),
        (1, None) => format!("DISCARDS 1 COMMIT in {size} of WAL: {first}"),
        (_, None) => format!("DISCARDS {commits} COMMITS in {size} of WAL, from {first} to {last}"),
        (_, Some(why)) => format!("DISCARDS {commits} OR MORE COMMITS, among them {first}: {why}"),
    };
    format!("{group}: {instance} {loss}")
}
