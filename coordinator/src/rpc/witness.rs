//! The service of the lease protocol: the streams of agents, the streams of nodes, and requests for the
//! witness's standing.

use super::calls::Call;
use super::inquiries::Inquiries;
use super::peer_stream::listen;
use super::peers::Peers;
use super::{Reply, stopping};
use crate::node::{AgentQueue, AgentStream, Gone, Handle, Input, Knowledge, WaitingReports};
use crate::raft::Raft;
use crate::unions::UnionAgents;
use regent_core::ids::{GroupName, InstanceName, NodeId};
use regent_core::log::level::Level;
use regent_core::message::ToWitness;
use regent_core::union::question::ToUnionAgent;
use regent_proto::convert::{
    Addressee, AgentReader, FromAgent, NodeHello, StandingQuery, rejection, take_of_union_agent,
};
use regent_proto::transport::{Process, warn_rarely};
use regent_proto::v1;
use regent_proto::v1::witness_server::Witness;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_stream::{Stream, StreamExt};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

#[derive(Clone)]
pub struct Service {
    pub node: Handle,
    pub cluster: String,
    pub me: NodeId,
    pub peers: Arc<Peers>,
    pub raft: Raft,
    pub union_agents: Arc<UnionAgents>,
    pub inquiries: Arc<Inquiries>,
    pub stop: CancellationToken,
}

/// How many orders and questions about a union may wait for one stream.
const UNION_QUEUE: usize = 16;

type Out<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl Witness for Service {
    type AttendStream = Out<v1::WitnessMessage>;

    async fn attend(&self, request: Request<Streaming<v1::AgentMessage>>) -> Reply<Self::AttendStream> {
        let call = Call::of(&request)?;
        let from = call.caller.address.map_or("an unknown address".to_owned(), |from| from.ip().to_string());
        let (stream, queue) = AgentStream::open(from);
        let id = stream.id();
        let (fail, failed) = oneshot::channel();
        let (union_queue, about_union) = mpsc::channel(UNION_QUEUE);
        let mut attendance = Attendance {
            call,
            words: request.into_inner(),
            reader: AgentReader::default(),
            waiting: WaitingReports::default(),
            node: self.node.clone(),
            raft: self.raft.clone(),
            me: Addressee { cluster: self.cluster.clone(), node: self.me },
            stream,
            of: BTreeMap::new(),
            union_agents: self.union_agents.clone(),
            union_queue,
            union_group: None,
            inquiries: self.inquiries.clone(),
        };
        let stop = self.stop.clone();
        tokio::spawn(async move {
            let ended = tokio::select! {
                ended = attendance.listen() => ended,
                () = stop.cancelled() => Err(stopping(crate::node::Stopping)),
            };
            if let Some(group) = &attendance.union_group {
                attendance.union_agents.detach(group, attendance.stream.id());
            }
            let _ = attendance.node.send(Input::Detach(attendance.stream.id())).await;
            if let Err(status) = ended {
                attendance.call.note_refusal(&status);
                // The sending half of the stream may have ended.
                let _ = fail.send(status);
            }
        });
        let node = self.node.clone();
        let answers = answers(queue, about_union, failed).map(move |mut answer| {
            if let Ok(answer) = &mut answer {
                answer.is_overloaded = node.is_slowed(id);
                answer.shortest_interval_ms = node.shortest_interval_ms();
            }
            answer
        });
        Ok(Response::new(Box::pin(answers)))
    }

    type ConferStream = Out<v1::NodeMessage>;

    async fn confer(&self, request: Request<Streaming<v1::NodeMessage>>) -> Reply<Self::ConferStream> {
        let call = Call::of(&request)?;
        let words = request.into_inner();
        let (node, peers, raft, stop) =
            (self.node.clone(), self.peers.clone(), self.raft.clone(), self.stop.clone());
        // Only cluster and addressee are compared with this. The hello names the sender.
        let (cluster, level) = (self.cluster.clone(), Level::PRESENT);
        let expected = NodeHello { cluster, from: self.me, to: self.me, level, takes_several: true };
        let (fail, failed) = oneshot::channel();
        // A separate task, so that the end of the stream is noticed whichever side ends it.
        tokio::spawn(async move {
            if let Err(status) = listen(words, &expected, &call.caller, &peers, &raft, &node, &stop).await {
                call.note_refusal(&status);
                // The sending half of the stream may have ended.
                let _ = fail.send(status);
            }
        });
        let silence = async_stream::stream! {
            if let Ok(status) = failed.await {
                yield Err(status);
            }
        };
        Ok(Response::new(Box::pin(silence)))
    }

    async fn get_standing(&self, request: Request<v1::GetStandingRequest>) -> Reply<v1::Standing> {
        let StandingQuery { cluster, group } = request.into_inner().try_into()?;
        if cluster != self.cluster {
            return Err(wrong_cluster(&self.cluster, &cluster));
        }
        let look = move |knowledge: &Knowledge, now| match knowledge.witness.standing(&group, now) {
            Some(standing) => Ok(standing),
            None => Err(knowledge.unknown(&group)),
        };
        let standing = self.node.ask(look).await.map_err(stopping)?;
        Ok(Response::new(standing.map_err(|unknown| rejection(&unknown))?.into()))
    }
}

/// The error for a caller that means another cluster.
pub(super) fn wrong_cluster(expected: &str, got: &str) -> Status {
    let text =
        format!("cluster: expected {expected:?}, got {got:?}; correct the addresses in the configuration");
    Status::failed_precondition(text)
}

/// The receiving half of an agent's stream.
struct Attendance {
    call: Arc<Call>,
    words: Streaming<v1::AgentMessage>,
    reader: AgentReader,
    waiting: WaitingReports,
    node: Handle,
    raft: Raft,
    me: Addressee,
    stream: Arc<AgentStream>,
    /// The instance in the agent's hello, by group.
    of: BTreeMap<GroupName, InstanceName>,
    union_agents: Arc<UnionAgents>,
    union_queue: mpsc::Sender<ToUnionAgent>,
    /// The group of the first report by an agent that knows unions.
    union_group: Option<GroupName>,
    inquiries: Arc<Inquiries>,
}

impl Attendance {
    async fn listen(&mut self) -> Result<(), Status> {
        while let Some(mut word) = self.words.message().await? {
            if self.hear_of_union(&mut word) {
                continue;
            }
            let is_routine = matches!(word.message, Some(v1::agent_message::Message::Short(_)));
            let FromAgent { to, message } = self.reader.read(word)?;
            to.map_or(Ok(()), |to| self.is_meant(&to))?;
            match message {
                ToWitness::Hello { group, instance, at, life } => {
                    let region = at.region.clone();
                    let claimed = Process::Agent { region, group: group.clone(), instance: instance.clone() };
                    self.call.caller.expect(&claimed)?;
                    self.waiting.seal();
                    let (stream, name) = (self.stream.clone(), instance.clone());
                    let attached = self.node.attach(stream, group.clone(), name, at, life);
                    if let Err(rejected) = attached.await.map_err(stopping)? {
                        return Err(self.inquiries.add_to(rejection(&rejected), &group, &instance));
                    }
                    self.of.insert(group, instance);
                }
                message => {
                    self.check(&message)?;
                    self.check_release(&message)?;
                    self.attach_for_union(&message);
                    if let Some(input) = self.input(message, is_routine) {
                        self.node.send(input).await.map_err(stopping)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// `None` if the message has replaced a report that still waits for the main loop.
    fn input(&mut self, message: ToWitness, is_routine: bool) -> Option<Input> {
        let ToWitness::Report(report) = message else {
            self.waiting.seal();
            return Some(Input::Agent(self.stream.id(), message));
        };
        Some(Input::Report(self.stream.id(), self.waiting.add(report, is_routine)?))
    }

    /// Returns whether the message is about a union. A wrong one does not end the stream, which the lease needs.
    fn hear_of_union(&self, word: &mut v1::AgentMessage) -> bool {
        match (take_of_union_agent(word), &self.union_group) {
            (Ok(None), _) => return false,
            (Ok(Some(message)), Some(group)) => self.union_agents.hear(group, self.stream.id(), message),
            (Ok(Some(_)), None) => {}
            (Err(error), _) => warn_rarely(format!("a message of an agent is ignored: {error}")),
        }
        true
    }

    /// An agent of an earlier release would end its stream at a message about a union.
    fn attach_for_union(&mut self, message: &ToWitness) {
        let ToWitness::Report(report) = message else { return };
        if self.union_group.is_none() && report.level >= Level::FIFTH {
            let (instance, queue) = (report.instance.clone(), self.union_queue.clone());
            self.union_agents.attach(&report.group, self.stream.id(), instance, report.level, queue);
            self.union_group = Some(report.group.clone());
        }
    }

    /// Refuses an agent that means another node. The agent counts the answers on this stream as those of the
    /// node that it called. If another node answered, one witness could count as two of a majority. That can
    /// happen when a name resolves to the wrong host, or when an address has a new owner.
    fn is_meant(&self, to: &Addressee) -> Result<(), Status> {
        if to.cluster != self.me.cluster {
            return Err(wrong_cluster(&self.me.cluster, &to.cluster));
        }
        if to.node != self.me.node {
            let (me, meant) = (self.me.node, to.node);
            let text = format!(
                "this is node {me}, the agent meant node {meant}; correct the addresses in its \
                 configuration, or in the DNS"
            );
            warn_rarely(format!("refused: {text}"));
            return Err(Status::failed_precondition(text));
        }
        Ok(())
    }

    /// An agent of an earlier release would take the generation for a part of the timeline. The forced failover could
    /// check only the agents that were running.
    fn check_release(&self, message: &ToWitness) -> Result<(), Status> {
        let ToWitness::Report(report) = message else { return Ok(()) };
        if report.level >= Level::SIXTH {
            return Ok(());
        }
        let state = self.raft.state().borrow().state.clone();
        if state.groups.get(&report.group).is_none_or(|group| group.last_epoch().generation() == 0) {
            return Ok(());
        }
        let text = format!(
            "group {} has had a forced failover: upgrade regent-agent of {}",
            report.group, report.instance
        );
        warn_rarely(format!("refused: {text}"));
        Err(Status::failed_precondition(text))
    }

    /// An agent may only send messages for the instances in its hellos.
    fn check(&self, message: &ToWitness) -> Result<(), Status> {
        let (group, instance) = match message {
            ToWitness::Report(report) => (&report.group, Some(&report.instance)),
            ToWitness::Release(release) => (&release.group, Some(&release.instance)),
            ToWitness::Show(certificate) => (certificate.group(), Some(certificate.named())),
            ToWitness::Hello { group, instance, .. } => (group, Some(instance)),
            ToWitness::Tail { group, tail } => (group, Some(&tail.instance)),
        };
        let of = self.of.get(group).ok_or_else(|| {
            Status::failed_precondition(format!(
                "expected a hello for group {group} first, got another message"
            ))
        })?;
        match instance.filter(|instance| *instance != of) {
            None => Ok(()),
            Some(got) => Err(Status::invalid_argument(format!(
                "group {group}: this stream belongs to instance {of}, but a message names {got}"
            ))),
        }
    }
}

/// The sending half: messages from the main loop, until the stream has to end.
fn answers(
    mut queue: AgentQueue,
    mut about_union: mpsc::Receiver<ToUnionAgent>,
    mut failed: oneshot::Receiver<Status>,
) -> impl Stream<Item = Result<v1::WitnessMessage, Status>> {
    async_stream::stream! {
        let mut dismissal = std::pin::pin!(gone(&mut queue.gone));
        loop {
            tokio::select! {
                biased;
                ended = &mut failed => {
                    if let Ok(status) = ended {
                        yield Err(status);
                    }
                    break;
                }
                gone = &mut dismissal => {
                    yield Err(Status::aborted(gone.to_string()));
                    break;
                }
                message = queue.messages.recv() => match message {
                    Some(message) => yield Ok(message.into()),
                    None => break,
                },
                Some(message) = about_union.recv() => yield Ok(message.into()),
            }
        }
    }
}

/// Waits until the main loop ends the stream, and returns its reason.
async fn gone(told: &mut watch::Receiver<Option<Gone>>) -> Gone {
    let gone = told.wait_for(Option::is_some).await.ok().and_then(|gone| *gone);
    match gone {
        Some(gone) => gone,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use crate::node::WaitingReports;
    use regent_core::message::Report;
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
