//! What one turn of the main loop stores, and what it lets out afterwards.
//!
//! Only the newest record of each group is written, all in one write with one flush. Nothing leaves before that
//! is durable. For other processes this is the same as a slow network: each message could have arrived that late
//! if every record had been flushed by itself.
//! Rule "A vote is stored before it is sent" in `docs/internals/protocol.md`.

use super::agents::AgentStream;
use super::{Node, NodeError, RECORDS, record};
use crate::raft::Record;
use regent_core::ids::GroupName;
use regent_core::message::{ToAgent, ToNode};
use regent_core::witness::Durable;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Long enough to use up most of a thin lease margin.
const SLOW_FLUSH: Duration = Duration::from_millis(75);

#[derive(Default)]
pub(super) struct Turn {
    /// The newest record of each group that has changed.
    records: BTreeMap<GroupName, Box<Durable>>,
    outputs: Vec<Output>,
}

enum Output {
    Agent(Arc<AgentStream>, ToAgent),
    Nodes(ToNode),
    /// Anything else that other processes or tasks can notice.
    Other(Box<dyn FnOnce(&mut Node) + Send>),
}

impl Turn {
    pub fn store(&mut self, durable: Box<Durable>) {
        self.records.insert(durable.group.name.clone(), durable);
    }

    pub fn tell_agent(&mut self, stream: Arc<AgentStream>, message: ToAgent) {
        self.outputs.push(Output::Agent(stream, message));
    }

    pub fn tell_nodes(&mut self, message: ToNode) {
        self.outputs.push(Output::Nodes(message));
    }

    pub fn then(&mut self, act: impl FnOnce(&mut Node) + Send + 'static) {
        self.outputs.push(Output::Other(Box::new(act)));
    }
}

impl Node {
    /// Ends a turn: makes its records durable, and then lets out what may rest on them.
    pub(super) async fn end_turn(&mut self) -> Result<(), NodeError> {
        let Turn { records, mut outputs } = std::mem::take(&mut self.turn);
        if !records.is_empty() {
            let records = records.into_values().map(|durable| {
                let value = record::encode(&durable).map_err(NodeError::Encode)?;
                let name = format!("{RECORDS}{}", durable.group.name);
                Ok(Record { level: durable.level(), name, value })
            });
            let began = Instant::now();
            self.store.put_all(records.collect::<Result<_, NodeError>>()?).await?;
            if began.elapsed() >= SLOW_FLUSH {
                let flush_ms = began.elapsed().as_millis() as u64;
                tracing::info!(flush_ms, "lease renewals waited for a flush: check the disk of data_dir");
            }
        }
        for output in outputs.drain(..) {
            match output {
                Output::Agent(stream, message) => self.agents.tell(&stream, message),
                Output::Nodes(message) => {
                    self.outboxes.values().for_each(|outbox| outbox.put(&message));
                }
                Output::Other(act) => act(self),
            }
        }
        // The next turn uses the same memory, unless it has begun already.
        if self.turn.outputs.is_empty() {
            self.turn.outputs = outputs;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::audit::Audit;
    use crate::node::{Knowledge, Outbox, Parts, listen_to_log};
    use crate::raft::Raft;
    use crate::server::raft_config;
    use crate::watch::testing::{begun, certificate, group};
    use futures::poll;
    use regent_core::ids::NodeId;
    use regent_proto::transport::Dialer;
    use std::pin::pin;
    use tokio_util::sync::CancellationToken;

    #[tokio::test]
    async fn no_message_and_no_answer_leaves_before_the_records_are_durable() {
        let (dir, state) = (tempfile::tempdir().unwrap(), begun());
        let mut config = Arc::unwrap_or_clone(Knowledge::of(state.clone()).config);
        config.data_dir = dir.path().join("data");
        let (on_change, log) = listen_to_log();
        let raft = Raft::start(raft_config(&config, Dialer::default()), on_change).await.unwrap();
        let (audit, _) = Audit::open(None, config.node, config.region.as_str()).unwrap();
        let parts = Parts {
            union_agents: Arc::default(),
            config: Arc::new(config),
            raft: raft.clone(),
            log,
            hub: Arc::default(),
            audit,
        };
        let (mut node, handle) = Node::new(parts).unwrap();

        let (outbox, (stream, mut agent)) = (Arc::new(Outbox::default()), AgentStream::open(String::new()));
        node.outboxes.insert(NodeId(2), outbox.clone());
        let decided = certificate(&state, 2);
        node.turn.tell_nodes(ToNode::Decided(decided.clone()));
        node.turn.tell_agent(stream, ToAgent::Decided(decided));
        node.turn.store(Box::new(Durable::new(state.group(&group()).unwrap().clone())));
        let (store, hanging) = (node.store.clone(), node.store.hang());

        let mut answer = pin!(handle.ask(|knowledge, _| knowledge.me));
        let mut sent = pin!(outbox.next());
        let mut run = pin!(node.run(CancellationToken::new()));
        assert!(poll!(&mut answer).is_pending() && poll!(&mut run).is_pending());
        assert!(store.get(&format!("{RECORDS}{}", group())).is_some(), "the turn waits for the disk");
        assert!(poll!(&mut answer).is_pending(), "an answer has left");
        assert!(poll!(&mut sent).is_pending(), "a message to a node has left");
        assert!(agent.messages.try_recv().is_err(), "a message to an agent has left");

        drop(hanging);
        tokio::select! {
            ended = &mut run => panic!("{ended:?}"),
            answered = &mut answer => assert_eq!(answered, Ok(NodeId(1))),
        }
        assert!(poll!(&mut sent).is_ready() && agent.messages.try_recv().is_ok());
        raft.shutdown().await;
    }
}
