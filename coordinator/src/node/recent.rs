//! What has happened in a group lately, for the status page and the metrics.

use super::Knowledge;
use regent_core::ids::RegionName;
use regent_core::log::state::{Group, State};
use regent_core::majority::vote::Reason;
use regent_core::message::Report;
use regent_core::time::Time;
use regent_proto::api::json::millis;
use regent_status::picture::PrimaryChange;
use std::time::Duration;

/// A working link of a union has a beat within this time.
const BEAT_DUE: Duration = Duration::from_millis(1_500);

impl Knowledge {
    pub(super) fn note_trend(&mut self, report: &Report, now: Time) {
        if !self.trends.note(report, now) {
            return;
        }
        let state = self.state();
        if let Some(group) = state.groups.get(&report.group) {
            let links = self.union_lags(&state, group, now);
            self.trends.sample(group, self.view.group(&group.name), links, now);
        }
    }

    /// How late the writes of each other region of its union reach this group.
    pub fn union_lags(&self, state: &State, group: &Group, now: Time) -> Vec<(RegionName, Duration)> {
        let Some(union) = state.union_of(&group.name) else { return Vec::new() };
        let Some(report) = self.union_report(state, group, now) else { return Vec::new() };
        let lags = union.members.values().filter_map(|member| {
            let link = report.links.iter().find(|link| link.region == member.number)?;
            // The last beat says nothing of a link that has fallen silent since.
            let overdue = Duration::from_millis(link.silent_ms?).saturating_sub(BEAT_DUE);
            let lag = Duration::from_millis(link.lag_ms.try_into().unwrap_or(0));
            Some((member.region.clone(), lag + overdue))
        });
        lags.collect()
    }

    /// The last time that another instance became primary for such a reason. The log may not have it yet.
    pub fn last_change(&self, group: &Group, is_wanted: fn(Reason) -> bool) -> Option<PrimaryChange> {
        let logged = group.history.windows(2).rev().find_map(|pair| {
            let [before, change] = pair else { return None };
            let is_new = change.primary != before.primary || change.reason == Reason::First;
            (is_new && is_wanted(change.reason)).then(|| PrimaryChange {
                group: group.name.clone(),
                epoch: change.epoch,
                from: before.primary.clone(),
                to: change.primary.clone(),
                reason: change.reason,
                intervention: change.intervention.clone(),
                at_unix_ms: change.at_unix_ms,
                writable_after_ms: None,
            })
        });
        let heard = self.chronicle.explanations(&group.name).iter().rev().find_map(|heard| {
            let to = heard.to.as_ref()?;
            (*to != heard.from && is_wanted(heard.reason)).then(|| PrimaryChange {
                group: group.name.clone(),
                epoch: heard.epoch,
                from: heard.from.clone(),
                to: to.clone(),
                reason: heard.reason,
                intervention: None,
                at_unix_ms: heard.at_unix_ms,
                // A node that has not voted may have been cut off, and then its times are too long.
                writable_after_ms: if heard.was_witnessed_by(self.me) {
                    heard.moments.writable.map(millis)
                } else {
                    None
                },
            })
        });
        logged.into_iter().chain(heard).max_by_key(|change| change.epoch)
    }
}
