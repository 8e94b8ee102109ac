//! Makes the faults of a run when they are due, and ends them when they are over.

use std::time::{Duration, Instant};

use anyhow::Context;

use super::super::faults::{self, Ongoing};
use super::super::testbed::{HOME, straighten};
use super::super::{open_files, report};
use super::{POLL, ScenarioRun};
use crate::clock::{ms_between, now_ns};
use crate::cluster::admin::View;
use crate::cluster::faults::NothingThere;
use crate::live::choice::Run;
use crate::record::FaultRecord;
use crate::scenario::fault::Fault;
use crate::scenario::place::Roles;
use crate::scenario::random::Shift;
use crate::scenario::{Begins, Ends, Planned};
use crate::terminal::Progress;
use crate::wan::terms::Change;

/// A promotion that has not happened within this time will not happen.
const NEVER: Duration = Duration::from_secs(40);

pub(super) struct ActiveFault {
    fault: Ongoing,
    /// The position of its record in the run's list.
    record: usize,
    /// When it is to end. `None` while it waits for a promotion.
    until: Option<Instant>,
    /// It waits for an acknowledgement on a timeline later than this one, and then for this duration. The
    /// last value is the start of the wait.
    waits: Option<(u32, Duration, Instant)>,
}

impl ScenarioRun<'_> {
    /// Makes each fault at its time, until the last one is over.
    pub(super) async fn schedule(&mut self, progress: &mut Progress) -> anyhow::Result<()> {
        let scenario = &self.run.scenario;
        let mut ahead = planned(self.run);
        let (before, mut promoted) = (self.history.newest_timeline(), None);
        let (start, lasts) = (Instant::now(), scenario.planned_for());
        let mut looked = Instant::now();
        while !ahead.is_empty() || !self.active.is_empty() || start.elapsed() < lasts {
            // The roles must be known before a fault. Afterwards there may be no node that can answer.
            if looked.elapsed() > Duration::from_millis(200) {
                looked = Instant::now();
                let older = self.history.newest_timeline().saturating_sub(1).max(before);
                if let Ok(Ok(view)) = tokio::time::timeout(10 * POLL, self.testbed.view()).await {
                    self.view = view;
                } else if let Some(write) = self.history.first_after(older) {
                    // Busy nodes may never answer in time. The clients know of a new primary all the same.
                    self.view.primary = Some(write.instance);
                    self.view.heir.take_if(|heir| *heir == write.instance);
                }
            }
            let elapsed = start.elapsed();
            let never = self
                .faults
                .first()
                .is_some_and(|first| ms_between(first.from_ns, now_ns()) > NEVER.as_millis() as f64);
            if promoted.is_none() && (self.history.first_after(before).is_some() || never) {
                promoted = Some(elapsed);
            }
            let due: Vec<_> = ahead.extract_if(.., |(begins, _)| begins.is_due(elapsed, promoted)).collect();
            for (_, planned) in due {
                progress.tell(planned.fault.words());
                self.inject(planned).await?;
            }
            self.active.iter_mut().try_for_each(|active| active.fault.tick(self.testbed))?;
            self.end_what_is_over()?;
            tokio::time::sleep(POLL).await;
        }
        // The next scenario must not get the links that a fault has changed.
        straighten(&self.testbed.cluster, Change::default())
    }

    pub(super) fn roles(&self) -> Roles {
        let View { primary, heir, leader, .. } = self.view;
        let regions = self.testbed.cluster.regions();
        let home = primary.unwrap_or(HOME);
        let other = (0..regions).find(|region| *region != home).unwrap_or(home);
        Roles { regions, home, heir: heir.unwrap_or(other), leader: leader.unwrap_or(home) }
    }

    async fn inject(&mut self, planned: &Planned) -> anyhow::Result<()> {
        let (roles, place) = (self.roles(), &planned.place);
        let fault = Fault { count: open_files::fit(planned.fault.count), ..planned.fault };
        if fault.count < planned.fault.count {
            report::fewer(planned.fault.count, fault.count);
        }
        let words = format!("{} ({place})", fault.words());
        let (from_ns, timeline) = (now_ns(), self.history.newest_timeline());
        let begun = faults::inject(self.testbed, &fault, place, &roles, self.view.epoch).await;
        let (name, regions) = (fault.row().name.to_owned(), roles.regions(place));
        let ongoing = match begun {
            Ok(ongoing) => ongoing,
            // A part of the fault may have happened.
            Err(why) if self.run.scenario.by_chance && is_missed(&why) => {
                let words = format!("{words}: {why:#}");
                report::missed(&words);
                self.faults.push(FaultRecord { name, words, regions, from_ns, to_ns: now_ns() });
                return Ok(());
            }
            Err(why) => return Err(why.context(words)),
        };
        self.faults.push(FaultRecord { name, words, regions, from_ns, to_ns: from_ns });
        let record = self.faults.len() - 1;
        let now = Instant::now();
        let (until, waits) = match planned.ends {
            Ends::AtOnce => return Ok(()),
            Ends::After(time) => (Some(now + time), None),
            Ends::AfterPromotion(time) => (None, Some((timeline, time, now))),
        };
        self.active.push(ActiveFault { fault: ongoing, record, until, waits });
        Ok(())
    }

    fn end_what_is_over(&mut self) -> anyhow::Result<()> {
        let now = Instant::now();
        for active in &mut self.active {
            if let Some((timeline, time, since)) = active.waits
                && (self.history.first_after(timeline).is_some() || since.elapsed() > NEVER)
            {
                (active.until, active.waits) = (Some(now + time), None);
            }
        }
        let is_due = |active: &ActiveFault| active.until.is_some_and(|until| until <= now);
        // The author of a scenario knows how the end of one fault affects the others. Random faults can
        // overlap. Then all of them continue until the last is due, because the end of the first would undo
        // the others.
        let goes_on = |one: &ActiveFault| {
            let mut others = self.active.iter().filter(|other| !is_due(other));
            self.run.scenario.by_chance && others.any(|other| other.fault.is_tangled_with(&one.fault))
        };
        let over = self.active.iter().filter(|one| is_due(one) && !goes_on(one));
        let over: Vec<usize> = over.map(|active| active.record).collect();
        let over: Vec<ActiveFault> =
            self.active.extract_if(.., |active| over.contains(&active.record)).collect();
        for ActiveFault { fault, record, .. } in over {
            fault.end(self.testbed).with_context(|| format!("ending: {}", self.faults[record].words))?;
            self.faults[record].to_ns = now_ns();
        }
        Ok(())
    }
}

/// Whether a fault found no target, or was a request that Regent did not answer or had to refuse.
fn is_missed(why: &anyhow::Error) -> bool {
    why.downcast_ref::<NothingThere>().is_some() || why.downcast_ref::<regent_client::Error>().is_some()
}

/// The planned faults in the order of time. Chance delays each a little, unless the scenario is exact.
fn planned(run: &Run) -> Vec<(Begins, &Planned)> {
    let mut shift = Shift::new(run.seed);
    let mut begins = |planned: &Planned| match planned.begins {
        Begins::At(time) if !run.scenario.exact => Begins::At(time + shift.draw()),
        exactly => exactly,
    };
    let mut ahead: Vec<_> = run.scenario.schedule.iter().map(|planned| (begins(planned), planned)).collect();
    ahead.sort_by_key(|(begins, _)| *begins);
    ahead
}
