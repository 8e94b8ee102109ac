//! Clients that ask which instance is primary. In each region one client reads the latest assignment
//! repeatedly, and one client watches. The theorems of the simulation (`regent_world::history`) judge the
//! answers by the final log and the votes that were cast.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::StreamExt;
use regent_client::{Assignment, Client, Consistency, Epoch, Event, GroupName, InstanceName, Options};
use regent_world::history::{Log, Violation, linearizable_assignment, watch};
use tokio::task::JoinSet;

use crate::clock::now_ns;
use crate::cluster::Cluster;
use crate::cluster::certificates::Caller;
use crate::timeline;
use linearizable_assignment::Operation;
use watch::What;

/// The usual time between an answer and the next question.
pub const PAUSE: Duration = Duration::from_millis(50);

/// The running clients. They stop when this is dropped. The default has none.
#[derive(Default)]
pub struct Readers {
    told: Arc<Mutex<Told>>,
    /// Aborted when this is dropped.
    _tasks: JoinSet<()>,
}

#[derive(Default)]
struct Told {
    operations: Vec<Operation>,
    /// Answered reads, by region.
    answered: Vec<usize>,
    /// Events, by watcher.
    watched: Vec<Vec<watch::Event>>,
}

impl Readers {
    /// Starts a reader and a watcher in each region. They turn to other nodes when the node of their region
    /// is lost.
    pub fn start(pause: Duration, cluster: &Cluster, group: &GroupName) -> anyhow::Result<Readers> {
        let told = Arc::new(Mutex::new(Told::default()));
        let mut tasks = JoinSet::new();
        for region in 0..cluster.regions() {
            let runtime = cluster.clients(region);
            let _there = runtime.enter();
            let nodes = cluster.nodes_seen_from(region);
            let client = cluster.client(Caller::Reader, nodes, Options::default())?;
            locked(&told).watched.push(vec![event(What::Begun { from: None })]);
            locked(&told).answered.push(0);
            tasks.spawn(ask(client.clone(), group.clone(), region, told.clone(), pause));
            tasks.spawn(watch(client, group.clone(), region, told.clone()));
        }
        Ok(Readers { told, _tasks: tasks })
    }

    /// The lowest of the epochs that the watchers heard of last.
    pub fn watched_up_to(&self) -> Epoch {
        let last = |events: &Vec<watch::Event>| events.iter().rev().find_map(|event| epoch(&event.what));
        locked(&self.told)
            .watched
            .iter()
            .map(|events| last(events).unwrap_or(Epoch(0)))
            .min()
            .unwrap_or(Epoch(0))
    }

    pub fn answered(&self, region: usize) -> usize {
        locked(&self.told).answered[region]
    }

    /// Finds answers that break a theorem. Every watcher must have heard of the last epoch of the log.
    pub fn check(&self, log: &Log, votes: &[timeline::Event]) -> Vec<Violation> {
        let told = locked(&self.told);
        let settled = log.last_key_value().map(|(epoch, _)| *epoch);
        judge(&told.operations, &told.watched, log, votes, settled)
    }

    pub fn reads(&self) -> Vec<Operation> {
        locked(&self.told).operations.clone()
    }

    pub fn watched(&self) -> Vec<Vec<watch::Event>> {
        locked(&self.told).watched.clone()
    }
}

/// Finds watches that break S6 and reads that break S7. Every watcher must have heard of the epoch `settled`.
pub fn judge(
    reads: &[Operation],
    watched: &[Vec<watch::Event>],
    log: &Log,
    votes: &[timeline::Event],
    settled: Option<Epoch>,
) -> Vec<Violation> {
    let operations: Vec<Operation> = reads.iter().cloned().chain(decided(votes)).collect();
    let watched = watched.iter().flat_map(|events| watch::check(events, log, settled));
    linearizable_assignment::check(&operations, log).into_iter().chain(watched).collect()
}

/// Turns each vote in the nodes' audit files into the beginning of a decision.
fn decided(events: &[timeline::Event]) -> impl Iterator<Item = Operation> + '_ {
    let votes = events.iter().filter(|event| event.event == "vote");
    votes.filter_map(|vote| {
        let primary = InstanceName::new(vote.instance.clone()?).ok()?;
        Some(Operation::Decide {
            begun: vote.cast_ns.unwrap_or(vote.t_ns),
            epoch: Epoch(vote.epoch?),
            primary,
            known: None,
        })
    })
}

async fn ask(client: Client, group: GroupName, region: usize, told: Arc<Mutex<Told>>, pause: Duration) {
    loop {
        let begun = now_ns();
        // A read without an answer shows nothing.
        if let Ok(assignment) = client.primary(&group, Consistency::Linearizable).await {
            let at = now_ns();
            let epoch = assignment.epoch;
            let answer = primary(assignment).map(|primary| (epoch, primary));
            let mut told = locked(&told);
            told.operations.push(Operation::Read { begun, at, answer });
            told.answered[region] += 1;
        }
        tokio::time::sleep(pause).await;
    }
}

async fn watch(client: Client, group: GroupName, watcher: usize, told: Arc<Mutex<Told>>) {
    let mut events = client.watch([group]);
    while let Some(Ok(heard)) = events.next().await {
        let what = match heard {
            Event::Present(assignment) => {
                What::Present { epoch: assignment.epoch, primary: primary(assignment) }
            }
            Event::Changed { assignment, jumped, .. } => {
                let epoch = assignment.epoch;
                let Some(primary) = primary(assignment) else { continue };
                What::Changed { epoch, primary, jumped }
            }
            Event::Compacted => What::Compacted,
            // After an interruption the watch continues where it was, and delivers the missed changes.
            _ => continue,
        };
        locked(&told).watched[watcher].push(event(what));
    }
}

fn event(what: What) -> watch::Event {
    watch::Event { at: now_ns(), what }
}

fn epoch(what: &What) -> Option<Epoch> {
    match what {
        What::Present { epoch, .. } | What::Changed { epoch, .. } => Some(*epoch),
        What::Begun { .. } | What::Compacted => None,
    }
}

fn primary(assignment: Assignment) -> Option<InstanceName> {
    assignment.primary.map(|primary| primary.instance)
}

// A poisoned lock is safe to use: a panic never interrupts a change of the data.
fn locked(told: &Mutex<Told>) -> MutexGuard<'_, Told> {
    told.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(begun: u64, at: u64, epoch: u64, primary: &str) -> Operation {
        let primary = InstanceName::new(primary).unwrap();
        Operation::Read { begun, at, answer: Some((Epoch(epoch), primary)) }
    }

    fn vote(t_ns: u64, epoch: u64, instance: &str) -> timeline::Event {
        timeline::Event {
            t_ns,
            proc: "regentd".into(),
            region: "us-east".into(),
            event: "vote".into(),
            epoch: Some(epoch),
            instance: Some(instance.into()),
            ..timeline::Event::default()
        }
    }

    #[tokio::test]
    async fn an_answer_that_is_older_than_one_given_before_it_was_asked_for_is_found() {
        let name = |name: &str| InstanceName::new(name).unwrap();
        let log: Log = [(Epoch(1), name("a")), (Epoch(2), name("b"))].into();
        let verdict = |reads: Vec<Operation>| {
            let told = Arc::new(Mutex::new(Told { operations: reads, ..Told::default() }));
            Readers { told, _tasks: JoinSet::new() }.check(&log, &[vote(15, 2, "b")])
        };
        assert_eq!(verdict(vec![read(1, 10, 1, "a"), read(18, 20, 2, "b"), read(19, 30, 1, "a")]), []);
        assert_eq!(verdict(vec![read(18, 20, 2, "b"), read(21, 30, 1, "a")]).len(), 1);
        // An answer from before the first vote, and an answer that contradicts the log.
        assert_eq!(verdict(vec![read(1, 10, 2, "b")]).len(), 1);
        assert_eq!(verdict(vec![read(18, 20, 2, "a")]).len(), 1);
    }
}
