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
    pub fn take(&self) -> Option<Box<Report>> {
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
