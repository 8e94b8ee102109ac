//! The read API: the primary of a group, once or as a stream of changes.

use super::guard::Permit;
use super::{Reply, patience, stopping};
use crate::node::{Handle, Knowledge};
use crate::reads::{ReadError, Reads};
use crate::watch::{Hub, Watch, WatchError, jumped};
use futures::TryStreamExt;
use regent_core::ids::{Epoch, GroupName};
use regent_core::log::state::State;
use regent_core::migration::Route;
use regent_core::time::Time;
use regent_proto::api::{Assignment, Consistency, PrimaryQuery, Told, WatchQuery};
use regent_proto::convert::rejection;
use regent_proto::v1;
use regent_proto::v1::leadership_server::Leadership;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{Instant, timeout_at};
use tokio_stream::Stream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

type Events = Pin<Box<dyn Stream<Item = Result<v1::WatchEvent, Status>> + Send>>;

#[derive(Clone)]
pub struct Service {
    pub node: Handle,
    pub reads: Reads,
    pub raft: crate::raft::Raft,
    pub hub: Arc<Hub>,
    pub stop: CancellationToken,
}

#[tonic::async_trait]
impl Leadership for Service {
    async fn get_primary(&self, request: Request<v1::GetPrimaryRequest>) -> Reply<v1::Assignment> {
        let (patience, permit) = (patience(&request), Permit::of(&request)?);
        let query: PrimaryQuery = request.into_inner().try_into()?;
        permit.allow([&query.group])?;
        let deadline = Instant::now() + patience;
        let Some(route) = self.routes(&permit).remove(&query.group) else {
            return Ok(Response::new(self.primary(&query, deadline).await?.into()));
        };
        let serving = PrimaryQuery { group: route.serving.clone(), ..query.clone() };
        Ok(Response::new(renamed(self.primary(&serving, deadline).await?, &query.group, &route).into()))
    }

    type WatchStream = Events;

    async fn watch(&self, request: Request<v1::WatchRequest>) -> Reply<Self::WatchStream> {
        let permit = Permit::of(&request)?;
        let query: WatchQuery = request.into_inner().try_into()?;
        permit.allow(&query.groups)?;
        let events = self.watch_routed(query, &permit)?;
        Ok(Response::new(Box::pin(futures::StreamExt::take_until(events, self.raft.until_fenced()))))
    }
}

impl Service {
    /// Of the names that lead elsewhere, or have done so. An agent means its own group.
    fn routes(&self, permit: &Permit) -> BTreeMap<GroupName, Route> {
        let mut routes = self.raft.state().borrow().state.routes.clone();
        routes.retain(|_, route| route.first > Epoch(0) && permit.allow([]).is_ok());
        routes
    }

    /// When a watched name leads to another group, the stream ends, and the watcher comes back.
    fn watch_routed(&self, mut query: WatchQuery, permit: &Permit) -> Result<Events, Status> {
        let names = query.groups.clone();
        let mut log = self.raft.state();
        let firsts = firsts(&log.borrow().state, &names);
        let mut streams: Vec<Events> = Vec::new();
        for (name, route) in self.routes(permit).into_iter().filter(|(name, _)| names.contains(name)) {
            query.groups.remove(&name);
            let last = query.from.remove(&name);
            let from = last.filter(|last| *last >= route.first).map(|last| Epoch(last.0 - route.shift));
            let serving = WatchQuery {
                groups: [route.serving.clone()].into(),
                from: from.map(|from| (route.serving.clone(), from)).into_iter().collect(),
                awaits_writes: query.awaits_writes,
            };
            let watch = self.hub.watch(&serving).map_err(watch_failed)?;
            let is_news = last.is_some() && from.is_none();
            streams.push(Box::pin(events(watch, serving, self.stop.clone()).map_ok(move |mut event| {
                event.jumped.iter_mut().for_each(|epoch| *epoch += route.shift);
                event.present &= !is_news;
                if let Some(assignment) = &mut event.assignment {
                    assignment.group = name.to_string();
                    assignment.epoch += route.shift;
                }
                event
            })));
        }
        if streams.is_empty() || !query.groups.is_empty() {
            let watch = self.hub.watch(&query).map_err(watch_failed)?;
            streams.push(Box::pin(events(watch, query, self.stop.clone())));
        }
        let rerouted =
            async move { drop(log.wait_for(|now| self::firsts(&now.state, &names) != firsts).await) };
        Ok(Box::pin(futures::StreamExt::take_until(futures::stream::select_all(streams), rerouted)))
    }

    async fn primary(&self, query: &PrimaryQuery, deadline: Instant) -> Result<Assignment, Status> {
        let group = &query.group;
        loop {
            let patience = deadline.saturating_duration_since(Instant::now());
            let assignment = match query.consistency {
                Consistency::Local => self.local(group).await?,
                Consistency::Linearizable => {
                    self.reads.primary(group, patience).await.map_err(read_failed)?
                }
            };
            let (Some(primary), true) = (&assignment.primary, query.awaits_writes) else {
                return Ok(assignment);
            };
            match timeout_at(deadline, self.hub.until_writable(group, assignment.epoch)).await {
                Ok(epoch) if epoch == Some(assignment.epoch) => return Ok(assignment),
                // A later primary has accepted writes, or the group is gone.
                Ok(_) if Instant::now() < deadline => {}
                _ => {
                    return Err(Status::aborted(format!(
                        "{} is the primary of group {group} in epoch {}, but this node has not heard that it accepts \
                         writes; ask again, or ask for the decided primary (`--decided`)",
                        primary.instance, assignment.epoch
                    )));
                }
            }
        }
    }

    async fn local(&self, group: &GroupName) -> Result<Assignment, Status> {
        let assignment = self.hub.present(group).map_err(|unknown| rejection(&unknown))?;
        let Some(primary) = assignment.primary.as_ref().map(|primary| primary.instance.clone()) else {
            return Ok(assignment);
        };
        let (group, epoch) = (group.clone(), assignment.epoch);
        let look = move |knowledge: &Knowledge, now: Time| {
            let claimed = knowledge.view.group(&group).last_report(&primary);
            let claimed = claimed.filter(|(report, _)| report.claims == Some(epoch));
            now.since(claimed.map_or(knowledge.witness.started(), |(_, at)| at))
        };
        let age: Duration = self.node.ask(look).await.map_err(stopping)?;
        Ok(Assignment { age, ..assignment })
    }
}

/// They change whenever one of these names leads to another group.
fn firsts(state: &State, names: &BTreeSet<GroupName>) -> Vec<Epoch> {
    let routes = state.routes.iter().filter(|(name, route)| names.contains(*name) && route.first > Epoch(0));
    routes.map(|(_, route)| route.first).collect()
}

fn renamed(assignment: Assignment, name: &GroupName, route: &Route) -> Assignment {
    Assignment { group: name.clone(), epoch: route.shown(assignment.epoch), ..assignment }
}

fn read_failed(error: ReadError) -> Status {
    let text = error.to_string();
    match error {
        ReadError::Unknown(unknown) => rejection(&unknown),
        ReadError::NoMajority { .. } | ReadError::Stopping(_) => Status::unavailable(text),
        ReadError::InTransition { .. } => Status::aborted(text),
    }
}

fn watch_failed(error: WatchError) -> Status {
    match error {
        WatchError::Unknown(unknown) => rejection(&unknown),
        WatchError::Compacted { .. } => Status::out_of_range(error.to_string()),
    }
}

/// The first events, then all later ones. The stream ends when the watcher leaves or falls behind, or when
/// the node stops.
fn events(
    watch: Watch,
    mut query: WatchQuery,
    stop: CancellationToken,
) -> impl Stream<Item = Result<v1::WatchEvent, Status>> {
    let Watch { first, mut news, mut awaited } = watch;
    async_stream::stream! {
        for told in first {
            advance(&mut query, &told.assignment);
            yield Ok(Told::clone(&told).into());
        }
        loop {
            let received = tokio::select! {
                received = news.recv() => received,
                () = stop.cancelled() => {
                    yield Err(stopping(crate::node::Stopping));
                    break;
                }
            };
            match received {
                Ok(told) => {
                    let group = &told.assignment.group;
                    // A watcher may have heard more from another node than this one knows.
                    let known = query.from.get(group).copied().unwrap_or_default();
                    let wanted = query.groups.is_empty() || query.groups.contains(group);
                    if wanted && told.assignment.epoch > known {
                        yield Ok(for_watcher(&told, &mut query, &mut awaited).into());
                    }
                }
                Err(RecvError::Lagged(missed)) => {
                    let text = format!(
                        "this watcher reads too slowly and missed {missed} events; watch again with `from` set to the last \
                         epoch seen"
                    );
                    yield Err(Status::resource_exhausted(text));
                    break;
                }
                Err(RecvError::Closed) => break,
            }
        }
    }
}

/// The watcher's previous event may differ from the one that this node sent last. A watcher that waits for writes may
/// have had no event of the group.
fn for_watcher(event: &Told, query: &mut WatchQuery, awaited: &mut BTreeSet<GroupName>) -> Told {
    let mut event = event.clone();
    let last = advance(query, &event.assignment);
    event.present = awaited.remove(&event.assignment.group);
    match last {
        _ if event.present => event.jumped.clear(),
        // A watcher that has seen no epoch has not missed those of a deleted group of that name.
        None | Some(Epoch(0)) => {}
        Some(last) => event.jumped = jumped(last, event.assignment.epoch),
    }
    event
}

/// Stores the watcher's last epoch, and returns the previous epoch. Nothing is stored for a watcher that gets exactly this
/// node's events: thousands of watchers may watch thousands of groups.
fn advance(query: &mut WatchQuery, assignment: &Assignment) -> Option<Epoch> {
    if !query.awaits_writes && !query.from.contains_key(&assignment.group) {
        return None;
    }
    query.from.insert(assignment.group.clone(), assignment.epoch)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watch::testing::{begun, certificate, group, record, tell};
    use tokio_stream::StreamExt;
    use tonic::Code;

    fn query(from: Option<u64>) -> WatchQuery {
        let from = from.map(|epoch| (group(), Epoch(epoch))).into_iter().collect();
        WatchQuery { from, ..WatchQuery::default() }
    }

    /// All events of a watch that has ended, each as its epoch and the epochs that it skips.
    async fn collect_events(watch: Watch, query: WatchQuery) -> Vec<(u64, Vec<u64>)> {
        let events = events(watch, query, CancellationToken::new()).map(Result::unwrap);
        events.map(|event| (event.assignment.unwrap().epoch, event.jumped)).collect().await
    }

    #[tokio::test]
    async fn a_node_that_is_behind_its_watcher_skips_only_what_the_watcher_has_not_seen() {
        let cases = [
            (2, vec![(4, vec![3]), (7, vec![5, 6])]),
            (3, vec![(4, vec![]), (7, vec![5, 6])]),
            (4, vec![(7, vec![5, 6])]),
            (5, vec![(7, vec![6])]),
        ];
        for (from, expected) in cases {
            for awaits_writes in [false, true] {
                let (hub, state) = (Hub::default(), begun());
                tell(&hub, &state);
                let query = WatchQuery { awaits_writes, ..query(Some(from)) };
                let watch = hub.watch(&query).unwrap();
                for epoch in [4, 7] {
                    hub.decided(&certificate(&state, epoch));
                    hub.opened(&group(), Epoch(epoch));
                }
                drop(hub);
                let events = collect_events(watch, query).await;
                assert_eq!(events, expected, "from {from}, awaits writes: {awaits_writes}");
            }
        }
    }

    #[tokio::test]
    async fn an_announced_epoch_that_the_log_left_out_is_skipped_for_a_returning_watcher() {
        let (hub, mut state) = (Hub::default(), begun());
        tell(&hub, &state);
        hub.decided(&certificate(&state, 2));
        hub.opened(&group(), Epoch(2));
        record(&mut state, 3);
        tell(&hub, &state);
        let query = WatchQuery { awaits_writes: true, ..query(Some(1)) };
        let watch = hub.watch(&query).unwrap();
        hub.opened(&group(), Epoch(3));
        drop(hub);
        assert_eq!(collect_events(watch, query).await, [(3, vec![2])]);
    }

    #[tokio::test]
    async fn a_watcher_that_reads_too_slowly_is_told_so_and_can_come_back() {
        let (hub, mut state) = (Hub::default(), begun());
        tell(&hub, &state);
        let watch = hub.watch(&query(None)).unwrap();
        let mut slow = std::pin::pin!(events(watch, WatchQuery::default(), CancellationToken::new()));
        for epoch in 2..=1_200 {
            record(&mut state, epoch);
            tell(&hub, &state);
        }
        let first = slow.next().await.unwrap().unwrap();
        assert!(first.present);
        let end = slow.next().await.unwrap().unwrap_err();
        assert_eq!(end.code(), Code::ResourceExhausted, "{end}");
        assert!(end.message().contains("watch again with `from`"), "{end}");
        assert!(slow.next().await.is_none());
        // Some of the changes that it missed are no longer kept. The error says so, and what to do.
        let compacted = watch_failed(hub.watch(&query(Some(1))).err().unwrap());
        assert_eq!(compacted.code(), Code::OutOfRange, "{compacted}");
        assert!(compacted.message().starts_with("COMPACTED: "), "{compacted}");
        let watch = hub.watch(&query(Some(1_190))).unwrap();
        let mut back = std::pin::pin!(events(watch, WatchQuery::default(), CancellationToken::new()));
        for epoch in 1_191..=1_200 {
            let event = back.next().await.unwrap().unwrap();
            assert_eq!(event.assignment.unwrap().epoch, epoch);
        }
    }
}
