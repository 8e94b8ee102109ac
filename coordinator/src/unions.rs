//! This node's contact with the agents of unions: it sends them their orders and questions, and keeps their reports.
//!
//! Nothing here passes through the main loop, so no union delays a lease.

use crate::clock;
use crate::raft::Replicated;
use regent_core::ids::{GroupName, InstanceName};
use regent_core::log::level::Level;
use regent_core::log::state::State;
use regent_core::time::Time;
use regent_core::union::orders::{Orders, first_format, readable_format, version};
use regent_core::union::problems::FRESH;
use regent_core::union::question::{Answer, FromUnionAgent, Question, ToUnionAgent};
use regent_core::union::report::Report;
use regent_proto::lock::Lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, mpsc, oneshot, watch};

/// Orders that did not fit into the queue of a stream are sent again after this time.
const AGAIN: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct UnionAgents {
    /// By group, and then by the id of their streams. The newest stream has the highest.
    agents: Mutex<BTreeMap<GroupName, BTreeMap<u64, Agent>>>,
    attached: Notify,
}

struct Agent {
    instance: InstanceName,
    level: Level,
    gate_format: Option<i16>,
    queue: mpsc::Sender<ToUnionAgent>,
    /// The id of the union, the version and the formats of the last orders that it was sent.
    ordered: Option<(u64, u64, i16, Option<i16>)>,
    report: Option<(Time, Arc<Report>)>,
    /// The number of the last question.
    asked: u64,
    open_questions: BTreeMap<u64, oneshot::Sender<Answer>>,
}

/// By the newest stream of that instance.
fn abilities(streams: &BTreeMap<u64, Agent>, instance: &InstanceName) -> Option<(Level, Option<i16>)> {
    let agent = streams.values().rfind(|agent| agent.instance == *instance)?;
    Some((agent.level, agent.gate_format))
}

impl UnionAgents {
    /// Adds the stream of an agent that knows unions.
    pub fn attach(
        &self,
        group: &GroupName,
        stream: u64,
        instance: InstanceName,
        level: Level,
        queue: mpsc::Sender<ToUnionAgent>,
    ) {
        let agent = Agent {
            instance,
            level,
            gate_format: None,
            queue,
            ordered: None,
            report: None,
            asked: 0,
            open_questions: BTreeMap::new(),
        };
        self.agents.locked().entry(group.clone()).or_default().insert(stream, agent);
        self.attached.notify_one();
    }

    pub fn detach(&self, group: &GroupName, stream: u64) {
        let mut agents = self.agents.locked();
        let Some(streams) = agents.get_mut(group) else { return };
        streams.remove(&stream);
        if streams.is_empty() {
            agents.remove(group);
        }
    }

    pub fn hear(&self, group: &GroupName, stream: u64, message: FromUnionAgent) {
        let mut agents = self.agents.locked();
        let Some(agent) = agents.get_mut(group).and_then(|streams| streams.get_mut(&stream)) else { return };
        match message {
            FromUnionAgent::Report(report) => agent.report = Some((clock::now(), Arc::new(report))),
            FromUnionAgent::GateFormat(format) => {
                if agent.gate_format.replace(format) != Some(format) {
                    self.attached.notify_one();
                }
            }
            FromUnionAgent::Answer(number, answer) => {
                if let Some(caller) = agent.open_questions.remove(&number) {
                    // The caller may have given up.
                    let _ = caller.send(answer);
                }
            }
        }
    }

    /// The last report of an instance, if it is fresh.
    pub fn report(&self, group: &GroupName, instance: &InstanceName, now: Time) -> Option<Arc<Report>> {
        let agents = self.agents.locked();
        let streams = agents.get(group)?.values().filter(|agent| agent.instance == *instance);
        let (heard, report) =
            streams.filter_map(|agent| agent.report.as_ref()).max_by_key(|(heard, _)| *heard)?;
        (now < *heard + FRESH).then(|| report.clone())
    }

    /// `None` if the instance has no stream to this node, or if the stream ends first.
    pub async fn ask(
        &self,
        group: &GroupName,
        instance: &InstanceName,
        question: Question,
    ) -> Option<Answer> {
        let (caller, answer) = oneshot::channel();
        {
            let mut agents = self.agents.locked();
            let agent = agents.get_mut(group)?.values_mut().rfind(|agent| agent.instance == *instance)?;
            agent.asked += 1;
            agent.queue.try_send(ToUnionAgent::Question(agent.asked, question)).ok()?;
            agent.open_questions.retain(|_, caller| !caller.is_closed());
            agent.open_questions.insert(agent.asked, caller);
        }
        answer.await.ok()
    }

    /// Sends new orders whenever the log has them. Ends with the log.
    pub async fn follow(self: Arc<Self>, mut log: watch::Receiver<Replicated>) {
        loop {
            let state = log.borrow_and_update().state.clone();
            self.order(&state);
            tokio::select! {
                changed = log.changed() => if changed.is_err() { return },
                () = self.attached.notified(), if !state.unions.is_empty() => {}
                () = tokio::time::sleep(AGAIN), if !state.unions.is_empty() => {}
            }
        }
    }

    fn order(&self, state: &State) {
        for union in state.unions.values() {
            let mut agents = self.agents.locked();
            let first_format =
                first_format(state, union, |group, instance| abilities(agents.get(group)?, instance));
            for group in union.groups() {
                let readable_format =
                    readable_format(state, group, |instance| abilities(agents.get(group)?, instance));
                let present = Some((union.id, version(state, union), readable_format, first_format));
                let streams = agents.get_mut(group).into_iter().flat_map(BTreeMap::values_mut);
                for agent in streams.filter(|agent| agent.ordered != present) {
                    let orders = Orders { readable_format, first_format, ..Orders::of(state, union) };
                    if agent.queue.try_send(ToUnionAgent::Orders(orders)).is_ok() {
                        agent.ordered = present;
                    }
                }
            }
        }
    }
}
