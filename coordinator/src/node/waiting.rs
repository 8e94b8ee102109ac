//! Reports that wait for the main loop. A routine report replaces the one of its instance that still waits, so a node
//! that is behind answers the newest, and its queue stops growing.

use regent_core::ids::GroupName;
use regent_core::message::Report;
use regent_proto::lock::Lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// A place in the queue of the main loop.
#[derive(Clone)]
pub(crate) struct WaitingReport(Arc<Mutex<Option<Box<Report>>>>);

impl WaitingReport {
    pub(super) fn take(&self) -> Option<Box<Report>> {
        self.0.locked().take()
    }
}

/// The last report of each group on one stream.
#[derive(Default)]
pub(crate) struct WaitingReports(BTreeMap<GroupName, WaitingReport>);

impl WaitingReports {
    /// Returns what has to be queued, unless the report has replaced a waiting one. A routine report differs from the
    /// one before only in its number, position and round trip.
    pub fn add(&mut self, mut report: Box<Report>, is_routine: bool) -> Option<WaitingReport> {
        if is_routine
            && let Some(last) = self.0.get(&report.group)
            && let Some(stale) = &mut *last.0.locked()
        {
            report.setup = stale.setup.take();
            *stale = report;
            return None;
        }
        let group = report.group.clone();
        let waiting = WaitingReport(Arc::new(Mutex::new(Some(report))));
        self.0.insert(group, waiting.clone());
        Some(waiting)
    }

    /// Another kind of message is queued, which no later report may overtake.
    pub fn seal(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use regent_proto::v1;

    fn report(number: u64) -> Box<Report> {
        let report = v1::Report {
            group: "g".into(),
            instance: "a".into(),
            seq: Some(v1::Seq { incarnation: 1, number }),
            role: v1::Role::Standby.into(),
            position: Some(v1::Position::default()),
            ..Default::default()
        };
        Box::new(report.try_into().unwrap())
    }

    #[test]
    fn a_routine_report_replaces_a_waiting_one_and_no_news_is_lost() {
        let mut reports = WaitingReports::default();
        let first =
            reports.add(Box::new(Report { setup: Some(Box::default()), ..*report(1) }), false).unwrap();
        assert!(reports.add(report(2), true).is_none());
        let changed = reports.add(report(3), false).expect("a change has a place of its own");
        let handled = first.take().unwrap();
        assert_eq!((handled.seq.number, handled.setup.is_some()), (2, true));
        assert_eq!(changed.take(), Some(report(3)));
        assert!(reports.add(report(4), true).is_some(), "none waits");
        reports.seal();
        assert!(reports.add(report(5), true).is_some(), "it must not overtake a release");
    }
}
