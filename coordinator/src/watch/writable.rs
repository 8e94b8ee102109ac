//! The events for watchers that wait for writes: an epoch has its event when its primary has opened its gate.

use super::{Hub, JUMPS, Known, WatchError, jumped};
use regent_core::ids::{Epoch, GroupName};
use regent_core::majority::vote::Reason;
use regent_proto::api::Told;
use regent_proto::lock::Lock;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::broadcast::{self, error::RecvError};

#[derive(Default)]
pub(super) struct Writable {
    /// The highest epoch with an open gate. This node may not know its decision yet.
    opened: Epoch,
    /// The highest epoch that had its event; 0 before the first one since the start of this node.
    announced: Epoch,
    /// The last epochs that events have skipped.
    skipped: BTreeSet<Epoch>,
}

impl Hub {
    /// The primary of this epoch has accepted writes.
    pub fn opened(&self, group: &GroupName, epoch: Epoch) {
        if let Some(known) = self.groups.locked().get_mut(group) {
            known.writable.opened = known.writable.opened.max(epoch);
            known.announce(&self.writable_news);
        }
    }

    /// Waits until the primary of this epoch or of a later one has accepted writes, and returns that epoch. `None` if
    /// the group is gone.
    pub async fn until_writable(&self, group: &GroupName, epoch: Epoch) -> Option<Epoch> {
        let mut news = self.writable_news.subscribe();
        loop {
            let announced = self.groups.locked().get(group)?.writable.announced;
            if announced >= epoch {
                return Some(announced);
            }
            if matches!(news.recv().await, Err(RecvError::Closed)) {
                return None;
            }
        }
    }
}

impl Known {
    pub(super) fn announce(&mut self, news: &broadcast::Sender<Arc<Told>>) {
        let Writable { opened, announced, .. } = self.writable;
        if opened <= announced.max(self.group.above) {
            return;
        }
        let Some(mut told) = self.event_of(opened) else { return };
        told.jumped = jumped(announced.max(self.group.above), opened);
        if announced > Epoch(0) {
            self.writable.skipped.extend(&told.jumped);
            self.writable.skipped.retain(|epoch| epoch.0 + JUMPS > opened.0);
        }
        self.writable.announced = opened;
        // An error only means that there are no watchers.
        let _ = news.send(Arc::new(told));
    }

    fn event_of(&self, epoch: Epoch) -> Option<Told> {
        if let Some(told) = self.ahead.iter().find(|told| told.assignment.epoch == epoch) {
            return Some(Told::clone(told));
        }
        match self.group.history.iter().rfind(|change| change.epoch == epoch) {
            Some(change) => self.event(epoch, &change.primary, Some(change.revision), change.reason),
            // After a start, the witness's record has no history.
            None if epoch == self.group.epoch => {
                let event =
                    self.event(epoch, self.group.primary.as_ref()?, self.revision_of(epoch), Reason::First)?;
                Some(Told { reason: String::new(), ..event })
            }
            None => None,
        }
    }

    /// The first events of a watch. There are none while the present primary has not accepted writes.
    pub(super) fn first_writable(&self, from: Option<Epoch>) -> Result<Vec<Arc<Told>>, WatchError> {
        let Writable { announced, skipped, .. } = &self.writable;
        let present = self.present.assignment.epoch;
        let Some(mut last) = from else {
            let is_writable = present <= *announced;
            return Ok(is_writable.then(|| self.present.clone()).into_iter().collect());
        };
        let mut events = Vec::new();
        for told in self.since(last)? {
            let epoch = told.assignment.epoch;
            // Of the time before its start, this node knows only the log.
            let is_before_start = *announced == Epoch(0) && epoch < present;
            if told.present || ((epoch <= *announced || is_before_start) && !skipped.contains(&epoch)) {
                events.push(Arc::new(Told { jumped: jumped(last, epoch), ..Told::clone(&told) }));
                last = epoch;
            }
        }
        Ok(events)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watch::testing::{begun, certificate, epochs, group, record, tell};
    use regent_proto::api::WatchQuery;

    fn query(from: Option<u64>) -> WatchQuery {
        let from = from.map(|epoch| (group(), Epoch(epoch))).into_iter().collect();
        WatchQuery { from, awaits_writes: true, ..WatchQuery::default() }
    }

    #[test]
    fn an_epoch_has_its_event_when_its_gate_opens_and_is_skipped_if_it_never_does() {
        let (hub, mut state) = (Hub::default(), begun());
        tell(&hub, &state);
        let mut watch = hub.watch(&query(None)).unwrap();
        assert!(watch.first.is_empty(), "the first primary has not opened its gate");
        assert!(watch.awaited.contains(&group()));
        hub.opened(&group(), Epoch(1));
        assert_eq!(epochs(&watch.news.try_recv().unwrap()), (1, vec![]));
        assert!(hub.watch(&query(None)).unwrap().first[0].present);

        record(&mut state, 2);
        tell(&hub, &state);
        // The report of the open gate overtakes the decision.
        hub.opened(&group(), Epoch(3));
        assert!(watch.news.try_recv().is_err());
        hub.decided(&certificate(&state, 3));
        assert_eq!(epochs(&watch.news.try_recv().unwrap()), (3, vec![2]));
        hub.opened(&group(), Epoch(3));
        assert!(watch.news.try_recv().is_err(), "an epoch has one event");

        let missed = hub.watch(&query(Some(1))).unwrap().first;
        assert_eq!(missed.iter().map(|told| epochs(told)).collect::<Vec<_>>(), [(3, vec![2])]);
    }

    #[test]
    fn a_node_that_has_just_started_replays_the_log_and_waits_for_the_present_primary() {
        let (hub, mut state) = (Hub::default(), begun());
        (2..=3).for_each(|epoch| record(&mut state, epoch));
        tell(&hub, &state);
        let missed = hub.watch(&query(Some(1))).unwrap().first;
        assert_eq!(missed.iter().map(|told| epochs(told)).collect::<Vec<_>>(), [(2, vec![])]);
    }
}
