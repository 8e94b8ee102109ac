//! The streams of the agents. Sending a message to an agent never waits for that agent.

use regent_core::ids::{GroupName, InstanceName};
use regent_core::log::state::{Group, State};
use regent_core::message::ToAgent;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{mpsc, watch};

/// Messages that may wait for one agent: some seconds of answers.
const QUEUE: usize = 512;

/// Why this node ended an agent's stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Gone {
    #[error(
        "a newer stream of this instance has replaced this one; check that only one agent runs for the \
         instance"
    )]
    Replaced,
    #[error("the agent reads its messages too slowly; connect again")]
    Slow,
    #[error("the group no longer accepts this instance; connect again for the reason")]
    Refused,
}

/// The main loop's end of an agent's stream.
pub struct AgentStream {
    id: u64,
    /// The address of the agent's machine, for messages.
    from: String,
    queue: mpsc::Sender<ToAgent>,
    gone: watch::Sender<Option<Gone>>,
}

/// The gRPC service's end of an agent's stream.
pub struct AgentQueue {
    pub messages: mpsc::Receiver<ToAgent>,
    /// Set when the stream has to end.
    pub gone: watch::Receiver<Option<Gone>>,
}

impl AgentStream {
    pub fn open(from: String) -> (Arc<AgentStream>, AgentQueue) {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        let (queue, messages) = mpsc::channel(QUEUE);
        let (gone, told) = watch::channel(None);
        let stream = AgentStream { id: NEXT.fetch_add(1, Ordering::Relaxed), from, queue, gone };
        (Arc::new(stream), AgentQueue { messages, gone: told })
    }

    /// Unique in this process.
    pub fn id(&self) -> u64 {
        self.id
    }

    pub fn from(&self) -> &str {
        &self.from
    }

    /// Queues a message. Returns `false` if the stream cannot take it. A full queue ends the stream.
    fn tell(&self, message: ToAgent) -> bool {
        let sent = self.queue.try_send(message);
        if let Err(mpsc::error::TrySendError::Full(_)) = &sent {
            self.gone.send_replace(Some(Gone::Slow));
        }
        sent.is_ok()
    }
}

#[derive(Default)]
pub struct Agents {
    of: BTreeMap<GroupName, BTreeMap<InstanceName, Arc<AgentStream>>>,
    /// The number of streams in `of`.
    count: usize,
    /// The instances that each stream is assigned to.
    assigned: BTreeMap<u64, BTreeSet<(GroupName, InstanceName)>>,
    /// The groups with PostgreSQL parameters, as the log has them. The witness has them without.
    with_parameters: BTreeMap<GroupName, Arc<Group>>,
}

impl Agents {
    /// Assigns a stream to an instance, and ends an older stream of that instance. Returns `false` if the
    /// stream was assigned already.
    pub fn attach(&mut self, group: GroupName, instance: InstanceName, stream: &Arc<AgentStream>) -> bool {
        let old = self.of.entry(group.clone()).or_default().insert(instance.clone(), stream.clone());
        match old {
            Some(old) if old.id == stream.id => return false,
            Some(old) => {
                old.gone.send_replace(Some(Gone::Replaced));
                self.detach(old.id);
            }
            None => self.count += 1,
        }
        self.assigned.entry(stream.id).or_default().insert((group, instance));
        true
    }

    /// Removes a stream that has ended. Returns the instances that it was assigned to.
    pub fn detach(&mut self, id: u64) -> Vec<(GroupName, InstanceName)> {
        let mut gone: Vec<_> = self.assigned.remove(&id).into_iter().flatten().collect();
        gone.retain(|(group, instance)| {
            let current = self.is_of(id, group, instance);
            if let Some(streams) = self.of.get_mut(group).filter(|_| current) {
                streams.remove(instance);
                self.count -= 1;
                if streams.is_empty() {
                    self.of.remove(group);
                }
            }
            current
        });
        gone
    }

    /// Ends the streams of instances that the group no longer accepts.
    pub fn end_refused(&mut self, group: &Group) {
        let streams = self.of.get(&group.name).into_iter().flatten();
        let refused = streams.filter(|(instance, _)| group.deleted || group.admits(instance).is_err());
        for stream in refused.map(|(_, stream)| stream.clone()).collect::<Vec<_>>() {
            stream.gone.send_replace(Some(Gone::Refused));
            self.detach(stream.id);
        }
    }

    /// Ends the streams of instances in lost regions.
    pub fn end_lost(&mut self, state: &State) {
        for group in state.groups.values() {
            for (name, _) in group.instances.iter().filter(|(_, at)| state.lineage.lost.contains(&at.region))
            {
                if let Some(stream) = self.stream(&group.name, name).cloned() {
                    stream.gone.send_replace(Some(Gone::Refused));
                    self.detach(stream.id);
                }
            }
        }
    }

    /// The number of instances with a connected agent.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Whether the stream `id` is the current one of that instance.
    pub fn is_of(&self, id: u64, group: &GroupName, instance: &InstanceName) -> bool {
        self.stream(group, instance).is_some_and(|stream| stream.id == id)
    }

    /// The stream of an instance, if its agent is connected.
    pub fn stream(&self, group: &GroupName, instance: &InstanceName) -> Option<&Arc<AgentStream>> {
        self.of.get(group)?.get(instance)
    }

    /// The streams of all connected agents of a group.
    pub fn streams(&self, group: &GroupName) -> impl Iterator<Item = &Arc<AgentStream>> {
        self.of.get(group).into_iter().flat_map(BTreeMap::values)
    }

    /// Notes the parameters of a group, which its agents get with each later word of it.
    pub fn set_parameters(&mut self, group: &Arc<Group>) {
        if group.deleted || group.parameters.is_empty() {
            self.with_parameters.remove(&group.name);
        } else {
            self.with_parameters.insert(group.name.clone(), group.clone());
        }
    }

    /// Sends a message to an agent. An agent that cannot take it loses its stream.
    pub fn tell(&mut self, stream: &AgentStream, mut message: ToAgent) {
        // The log may be behind the witness after a start, and ahead of it at the end of a turn.
        if let ToAgent::Known(group) = &mut message
            && let Some(logged) = self.with_parameters.get(&group.name)
            && logged.parameters_since == group.parameters_since
        {
            group.parameters.clone_from(&logged.parameters);
        }
        if !stream.tell(message) {
            self.detach(stream.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_stream_replaces_an_older_one_for_all_of_its_groups() {
        let [g, h] = ["g", "h"].map(|name| GroupName::new(name).unwrap());
        let a = InstanceName::new("a").unwrap();
        let (mut agents, (old, queue), (new, _newer)) =
            (Agents::default(), AgentStream::open(String::new()), AgentStream::open(String::new()));
        assert!(agents.attach(g.clone(), a.clone(), &old) && agents.attach(h.clone(), a.clone(), &old));
        assert!(!agents.attach(h.clone(), a.clone(), &old), "assigned already");
        assert!(agents.attach(g.clone(), a.clone(), &new));
        assert_eq!(*queue.gone.borrow(), Some(Gone::Replaced));
        assert!(agents.is_of(new.id, &g, &a) && agents.stream(&h, &a).is_none());
        assert_eq!(agents.count(), 1);
        assert_eq!(agents.detach(old.id), []);
        assert_eq!(agents.detach(new.id), [(g.clone(), a)]);
        assert_eq!(agents.streams(&g).count(), 0);
    }
}
