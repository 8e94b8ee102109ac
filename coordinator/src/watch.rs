//! The events for watchers, and which past events a returning watcher can still get.
//!
//! This node learns of a decision twice: at once from a certificate, and later from the log. Watchers get
//! whichever comes first. Epochs strictly increase, and an event lists the epochs that it skips.

mod writable;

use regent_core::ids::{Epoch, GroupName, InstanceName, Revision};
use regent_core::log::state::{Group, Rejected};
use regent_core::majority::vote::{Certificate, Reason};
use regent_proto::api::{Assignment, Primary, Told, WatchQuery};
use regent_proto::lock::Lock;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::broadcast;
use writable::Writable;

/// The most events that a watcher may be behind. The stream of a slower watcher ends, and it has to watch
/// again.
const QUEUE: usize = 1_024;
/// The most skipped epochs that one event lists. More would not fit into a message.
const JUMPS: u64 = 1_024;

/// Sends events to all watchers.
pub struct Hub {
    groups: Mutex<BTreeMap<GroupName, Known>>,
    news: broadcast::Sender<Arc<Told>>,
    /// For watchers that wait for writes.
    writable_news: broadcast::Sender<Arc<Told>>,
}

struct Known {
    group: Group,
    /// Events from certificates that the log does not hold yet, in order.
    ahead: Vec<Arc<Told>>,
    /// The highest epoch that was sent to watchers.
    told: Epoch,
    /// What a new watcher is told first. All of them share it, because each may watch thousands of groups.
    present: Arc<Told>,
    writable: Writable,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchError {
    #[error(transparent)]
    Unknown(#[from] Rejected),
    /// The changes after `from` are no longer kept.
    #[error(
        "COMPACTED: some changes of group {group} after epoch {from} are no longer kept. The oldest that is \
         kept led to epoch {oldest}. Watch again without `from`"
    )]
    Compacted {
        group: GroupName,
        /// The last epoch that the watcher has seen.
        from: Epoch,
        /// The epoch of the oldest change that is still kept.
        oldest: Epoch,
    },
}

pub struct Watch {
    pub first: Vec<Arc<Told>>,
    /// All later events, of all groups. Their epochs are above those in `first`.
    pub news: broadcast::Receiver<Arc<Told>>,
    /// The groups whose present is not in `first`, because their primary has not accepted writes yet.
    pub awaited: BTreeSet<GroupName>,
}

impl Default for Hub {
    fn default() -> Self {
        let [news, writable_news] = [QUEUE; 2].map(broadcast::Sender::new);
        Hub { groups: Mutex::default(), news, writable_news }
    }
}

impl Hub {
    /// Takes a group's state from the log or, at the start, from the witness's own record.
    pub fn applied(&self, group: &Group) {
        let mut groups = self.groups.locked();
        if group.deleted {
            // When the log is replayed after a restart, the name may belong to a later group already.
            let is_meant = |known: &Known| known.group.revision <= group.revision;
            if groups.get(&group.name).is_some_and(is_meant) {
                groups.remove(&group.name);
            }
            return;
        }
        let Some(known) = groups.get_mut(&group.name) else {
            // `catch_up` replaces it.
            let present = Arc::new(no_primary(group));
            let known = Known {
                group: group.clone(),
                ahead: Vec::new(),
                told: group.above,
                present,
                writable: Writable::default(),
            };
            groups.entry(group.name.clone()).or_insert(known).catch_up(&self.news);
            return;
        };
        if group.revision >= known.group.revision {
            known.group = group.clone();
            known.catch_up(&self.news);
            known.announce(&self.writable_news);
        }
    }

    /// Takes a decision that the log may not hold yet.
    pub fn decided(&self, certificate: &Certificate) {
        let mut groups = self.groups.locked();
        let Some(known) = groups.get_mut(certificate.group()) else { return };
        let (epoch, primary) = (certificate.epoch(), certificate.named());
        let event = known.event(epoch, primary, None, certificate.reason());
        if let Some(event) = event.filter(|_| epoch > known.told) {
            let event = Arc::new(event);
            known.ahead.push(event.clone());
            known.present = Arc::new(known.as_present());
            known.tell(event, &self.news);
            known.announce(&self.writable_news);
        }
    }

    /// The highest decided epoch of a group and its primary, as far as this node knows.
    pub fn present(&self, group: &GroupName) -> Result<Assignment, Rejected> {
        let groups = self.groups.locked();
        groups.get(group).map(|known| known.present.assignment.clone()).ok_or_else(|| unknown(group, &groups))
    }

    /// The assignment for the result of a read. `None` if this node does not know the instance yet.
    pub fn assignment(&self, group: &GroupName, epoch: Epoch, primary: &InstanceName) -> Option<Assignment> {
        let groups = self.groups.locked();
        let known = groups.get(group)?;
        let revision = known.revision_of(epoch);
        known.event(epoch, primary, revision, Reason::First).map(|told| told.assignment)
    }

    /// Begins a watch. No event is lost between `first` and `news`.
    pub fn watch(&self, query: &WatchQuery) -> Result<Watch, WatchError> {
        let groups = self.groups.locked();
        let names = query.groups.iter().chain(query.from.keys());
        if let Some(stranger) = names.into_iter().find(|name| !groups.contains_key(*name)) {
            return Err(unknown(stranger, &groups).into());
        }
        let news = if query.awaits_writes { &self.writable_news } else { &self.news };
        let mut watch = Watch { first: Vec::new(), news: news.subscribe(), awaited: BTreeSet::new() };
        let wanted = |name: &GroupName| query.groups.is_empty() || query.groups.contains(name);
        for (name, known) in groups.iter().filter(|(name, _)| wanted(name)) {
            match query.from.get(name) {
                from if query.awaits_writes => {
                    let first = known.first_writable(from.copied())?;
                    if from.is_none() && first.is_empty() {
                        watch.awaited.insert(name.clone());
                    }
                    watch.first.extend(first);
                }
                None => watch.first.push(known.present.clone()),
                Some(from) => watch.first.extend(known.since(*from)?),
            }
        }
        Ok(watch)
    }
}

fn unknown(got: &GroupName, groups: &BTreeMap<GroupName, Known>) -> Rejected {
    Rejected::UnknownGroup { got: got.clone(), known: groups.keys().cloned().collect() }
}

impl Known {
    /// Sends the changes in the log that watchers do not know yet.
    fn catch_up(&mut self, news: &broadcast::Sender<Arc<Told>>) {
        let logged: Vec<Told> = self.logged().filter(|told| told.assignment.epoch > self.told).collect();
        for mut told in logged {
            told.jumped = jumped(self.told, told.assignment.epoch);
            self.tell(Arc::new(told), news);
        }
        self.told = self.told.max(self.group.epoch);
        self.ahead.retain(|told| told.assignment.epoch > self.group.epoch);
        self.present = Arc::new(self.as_present());
    }

    fn tell(&mut self, told: Arc<Told>, news: &broadcast::Sender<Arc<Told>>) {
        self.told = told.assignment.epoch;
        // An error only means that there are no watchers.
        let _ = news.send(told);
    }

    /// The changes that the log still has, oldest first.
    fn logged(&self) -> impl Iterator<Item = Told> + '_ {
        let mut before = None;
        self.group.history.iter().filter_map(move |change| {
            let mut told = self.event(change.epoch, &change.primary, Some(change.revision), change.reason)?;
            told.jumped = before.map_or(Vec::new(), |before| jumped(before, change.epoch));
            before = Some(change.epoch);
            Some(told)
        })
    }

    fn event(
        &self,
        epoch: Epoch,
        primary: &InstanceName,
        revision: Option<Revision>,
        reason: Reason,
    ) -> Option<Told> {
        let at = self.group.instances.get(primary)?;
        let primary =
            Primary { instance: primary.clone(), region: at.region.clone(), address: at.address.clone() };
        let assignment = Assignment {
            group: self.group.name.clone(),
            epoch,
            primary: Some(primary),
            revision,
            age: Duration::ZERO,
        };
        let jumped = jumped(self.told, epoch);
        Some(Told { assignment, present: false, jumped, reason: reason.to_string() })
    }

    fn revision_of(&self, epoch: Epoch) -> Option<Revision> {
        let recorded = self.group.history.iter().rev().find(|change| change.epoch == epoch);
        recorded.map(|change| change.revision).or((self.group.epoch == epoch).then_some(self.group.revision))
    }

    /// The last decision, as a watcher is told of it first.
    fn as_present(&self) -> Told {
        if let Some(ahead) = self.ahead.last() {
            return Told { present: true, jumped: Vec::new(), ..Told::clone(ahead) };
        }
        let (epoch, revision) = (self.group.epoch, self.revision_of(self.group.epoch));
        let change = self.group.history.last();
        let reason = change.map_or(String::new(), |change| change.reason.to_string());
        let told = self
            .group
            .primary
            .as_ref()
            .and_then(|primary| self.event(epoch, primary, revision, Reason::First))
            .unwrap_or_else(|| no_primary(&self.group));
        Told { present: true, jumped: Vec::new(), reason, ..told }
    }

    /// The changes after `from`, in order. If `from` is the current epoch, the present state.
    fn since(&self, from: Epoch) -> Result<Vec<Arc<Told>>, WatchError> {
        let history = &self.group.history;
        let whole =
            history.first().map_or(self.group.epoch == Epoch(0), |first| first.reason == Reason::First);
        let reaches = whole || history.first().is_some_and(|first| first.epoch <= from.next());
        if !reaches && from < self.group.epoch {
            let oldest = history.first().map_or(self.group.epoch, |first| first.epoch);
            return Err(WatchError::Compacted { group: self.group.name.clone(), from, oldest });
        }
        let ahead = self.ahead.iter().map(|told| Told::clone(told));
        let all = self.logged().chain(ahead).filter(|told| told.assignment.epoch > from);
        let mut last = from;
        let missed: Vec<Arc<Told>> = all
            .map(|told| {
                let jumped = jumped(last, told.assignment.epoch);
                last = told.assignment.epoch;
                Arc::new(Told { jumped, ..told })
            })
            .collect();
        if missed.is_empty() && self.present.assignment.epoch == from {
            return Ok(vec![self.present.clone()]);
        }
        Ok(missed)
    }
}

fn no_primary(group: &Group) -> Told {
    let (epoch, primary, revision) = (Epoch(0), None, Some(group.revision));
    let assignment = Assignment { group: group.name.clone(), epoch, primary, revision, age: Duration::ZERO };
    Told { assignment, present: true, jumped: Vec::new(), reason: String::new() }
}

/// Rule "A watch names the epochs that it skips" in `docs/internals/protocol.md`.
pub(crate) fn jumped(from: Epoch, to: Epoch) -> Vec<Epoch> {
    let first = to.0.saturating_sub(JUMPS).max(from.0 + 1).max(to.0 - to.ordinal() + 1);
    (first..to.0).map(Epoch).collect()
}

/// Helpers for tests: a state that grows without Raft.
#[cfg(test)]
pub(crate) mod testing {
    use super::*;
    use regent_core::ids::{NodeId, RegionName};
    use regent_core::log::command::{Command, Instance, Terms};
    use regent_core::log::state::State;
    use regent_core::majority::vote::Vote;

    pub fn group() -> GroupName {
        GroupName::new("g").unwrap()
    }

    pub fn certificate(state: &State, epoch: u64) -> Certificate {
        let known = state.group(&group()).unwrap();
        let named = InstanceName::new(if epoch.is_multiple_of(2) { "b" } else { "a" }).unwrap();
        let vote = |witness: &NodeId| Vote {
            group: group(),
            witness: *witness,
            floor: Epoch(epoch),
            named: named.clone(),
            since: Epoch(epoch),
            rest: Vec::new(),
            seq: None,
            ttl: Duration::from_millis(250),
            basis: known.epoch,
            revision: known.revision,
            electorate: known.electorate.clone(),
            configuration: None,
            reason: Reason::Silent,
        };
        Certificate::new(known.electorate.iter().map(vote).collect()).unwrap()
    }

    pub fn record(state: &mut State, epoch: u64) {
        let certificate = certificate(state, epoch);
        let (positions, at_unix_ms) = (BTreeMap::new(), 0);
        state.apply(&Command::Record { certificate, electorate: None, positions, at_unix_ms }).unwrap();
    }

    /// A group in epoch 1 with primary `a` and a second instance `b`.
    pub fn begun() -> State {
        let mut state = State::new("c");
        let region = RegionName::new("r").unwrap();
        let node = regent_core::log::command::Node { region: region.clone(), address: "n:1".into() };
        state.apply(&Command::SetNode { id: NodeId(1), node }).unwrap();
        let electorate = [NodeId(1)].into();
        let create =
            Command::CreateGroup { group: group(), terms: Terms::default(), electorate, first: None };
        state.apply(&create).unwrap();
        for name in ["a", "b"] {
            let at = Instance {
                region: region.clone(),
                address: format!("{name}:5432"),
                tags: Default::default(),
            };
            let instance = InstanceName::new(name).unwrap();
            state.apply(&Command::Register { group: group(), instance, at }).unwrap();
        }
        let primary = InstanceName::new("a").unwrap();
        state.apply(&Command::Begin { group: group(), primary, at_unix_ms: 0 }).unwrap();
        state
    }

    pub fn epochs(told: &Told) -> (u64, Vec<u64>) {
        (told.assignment.epoch.0, told.jumped.iter().map(|epoch| epoch.0).collect())
    }

    pub fn tell(hub: &Hub, state: &State) {
        hub.applied(state.group(&group()).unwrap());
    }
}

#[cfg(test)]
mod tests {
    use super::testing::{begun, certificate, epochs, group, record, tell};
    use super::*;
    use regent_core::log::state::State;

    /// All events so far, each as its epoch and the epochs that it skips.
    fn heard(watch: &mut Watch) -> Vec<(u64, Vec<u64>)> {
        let news = std::iter::from_fn(|| watch.news.try_recv().ok());
        watch.first.drain(..).chain(news).map(|told| epochs(&told)).collect()
    }

    fn from(epoch: u64) -> WatchQuery {
        WatchQuery { from: [(group(), Epoch(epoch))].into(), ..WatchQuery::default() }
    }

    #[test]
    fn a_decision_is_told_once_whether_certificate_or_log_comes_first() {
        let (hub, mut state) = (Hub::default(), begun());
        tell(&hub, &state);
        let mut watch = hub.watch(&WatchQuery::default()).unwrap();
        assert!(watch.first[0].present);
        hub.decided(&certificate(&state, 2));
        record(&mut state, 2);
        tell(&hub, &state);
        record(&mut state, 3);
        tell(&hub, &state);
        hub.decided(&certificate(&begun(), 3));
        assert_eq!(heard(&mut watch), [(1, vec![]), (2, vec![]), (3, vec![])]);
    }

    #[test]
    fn an_event_names_the_epochs_it_jumps_and_an_overtaken_one_is_left_out() {
        let (hub, mut state) = (Hub::default(), begun());
        tell(&hub, &state);
        let mut watch = hub.watch(&from(1)).unwrap();
        hub.decided(&certificate(&state, 4));
        hub.decided(&certificate(&state, 3));
        record(&mut state, 2);
        tell(&hub, &state);
        assert_eq!(heard(&mut watch), [(1, vec![]), (4, vec![2, 3])]);
        assert_eq!(hub.present(&group()).unwrap().revision, None);
        record(&mut state, 4);
        tell(&hub, &state);
        assert!(hub.present(&group()).unwrap().revision.is_some());
    }

    #[test]
    fn a_returning_watcher_hears_what_it_missed_or_that_it_is_compacted() {
        let (hub, mut state) = (Hub::default(), begun());
        for epoch in 2..=5 {
            record(&mut state, epoch);
        }
        tell(&hub, &state);
        hub.decided(&certificate(&state, 7));
        let missed = heard(&mut hub.watch(&from(3)).unwrap());
        assert_eq!(missed, [(4, vec![]), (5, vec![]), (7, vec![6])]);
        assert!(heard(&mut hub.watch(&from(9)).unwrap()).is_empty());
        for epoch in 8..=600 {
            record(&mut state, epoch);
        }
        tell(&hub, &state);
        let oldest = state.group(&group()).unwrap().history[0].epoch;
        assert_eq!(heard(&mut hub.watch(&from(oldest.0 - 1)).unwrap()).len(), 256);
        let error = hub.watch(&from(3)).err().unwrap();
        assert!(error.to_string().starts_with("COMPACTED: "), "{error}");
        assert_eq!(heard(&mut hub.watch(&WatchQuery::default()).unwrap()), [(600, vec![])]);
    }

    /// Each of thousands of watchers may ask for all groups, and read nothing.
    #[test]
    fn watchers_share_what_they_are_told_first() {
        let (hub, state) = (Hub::default(), begun());
        tell(&hub, &state);
        let [one, two] = [(); 2].map(|()| hub.watch(&WatchQuery::default()).unwrap());
        assert!(Arc::ptr_eq(&one.first[0], &two.first[0]));
    }

    /// After a restart, a node knows the present group from its witness, and then replays the log.
    #[test]
    fn a_replayed_deletion_does_not_hide_a_later_group_of_that_name() {
        let (hub, mut state) = (Hub::default(), begun());
        let deleted = |state: &State| Group { deleted: true, ..state.group(&group()).unwrap().clone() };
        let earlier = deleted(&state);
        record(&mut state, 2);
        tell(&hub, &state);
        hub.applied(&earlier);
        assert_eq!(hub.present(&group()).unwrap().epoch, Epoch(2));
        hub.applied(&deleted(&state));
        assert!(hub.present(&group()).is_err());
    }

    #[test]
    fn an_unknown_group_is_refused_by_name() {
        let hub = Hub::default();
        tell(&hub, &begun());
        let stranger = GroupName::new("nope").unwrap();
        let query = WatchQuery { groups: [stranger].into(), ..WatchQuery::default() };
        assert_eq!(hub.watch(&query).err().unwrap().to_string(), "no group nope: known are g");
    }
}
