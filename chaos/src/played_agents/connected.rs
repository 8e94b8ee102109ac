//! Agents that share one stream to each node. One task runs them all.

use std::collections::BTreeMap;

use regent_core::agent::Event;
use regent_core::ids::{GroupName, NodeId};
use regent_proto::transport::Dialer;
use tokio::sync::mpsc;

use super::agent::PlayedAgent;
use super::now;
use super::stream::{News, Outbox, keep};

/// The most news that are handled before the timers are checked again.
const BATCH: usize = 256;

/// The open streams.
pub type Outboxes = BTreeMap<NodeId, Outbox>;

pub struct ConnectedAgents {
    agents: BTreeMap<GroupName, PlayedAgent>,
    outboxes: Outboxes,
    news: mpsc::Receiver<News>,
}

impl ConnectedAgents {
    /// Opens the streams. `nodes` has the address of each node, in the order of their ids.
    pub fn start(
        agents: BTreeMap<GroupName, PlayedAgent>,
        nodes: &[String],
        dialer: &Dialer,
    ) -> anyhow::Result<ConnectedAgents> {
        let (tell, news) = mpsc::channel(BATCH);
        for (id, address) in (1..).zip(nodes) {
            keep(NodeId(id), address, dialer, tell.clone())?;
        }
        Ok(ConnectedAgents { agents, outboxes: Outboxes::new(), news })
    }

    pub async fn run(mut self) {
        let mut batch = Vec::with_capacity(BATCH);
        loop {
            let due = self.agents.values().map(PlayedAgent::wake_at).min().unwrap_or_default();
            tokio::select! {
                _ = self.news.recv_many(&mut batch, BATCH) => {}
                () = tokio::time::sleep(now().until(due)) => {}
            }
            batch.drain(..).for_each(|news| self.take(news));
            let woken = now();
            for agent in self.agents.values_mut().filter(|agent| agent.wake_at() <= woken) {
                agent.wake(now(), &self.outboxes);
            }
        }
    }

    fn take(&mut self, news: News) {
        match news {
            News::Opened(node, outbox) => {
                self.outboxes.insert(node, outbox);
                self.tell_all(&Event::Linked(node));
            }
            News::Closed(node) => {
                self.outboxes.remove(&node);
                self.tell_all(&Event::Unlinked(node));
            }
            News::Load { node, is_overloaded } => self.tell_all(&Event::Load { node, is_overloaded }),
            News::Capacity(node, interval) => self.tell_all(&Event::Capacity { node, interval }),
            News::Heard(node, message) => {
                if let Some(agent) = self.agents.get_mut(message.group()) {
                    agent.step(Event::Heard(node, message), now(), &self.outboxes);
                }
            }
        }
    }

    fn tell_all(&mut self, event: &Event) {
        for agent in self.agents.values_mut() {
            agent.step(event.clone(), now(), &self.outboxes);
        }
    }
}
