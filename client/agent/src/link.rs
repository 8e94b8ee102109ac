//! The stream to one witness. It is opened, kept, and opened again.
//!
//! When the certificate of the agent has changed, a new stream takes the place of the present one without a gap.

use crate::tasks::divergence::Inquiries;
use crate::union::{FromNode, Inbox};
use crate::{Config, LINK_PATIENCE};
use regent_core::agent::Event;
use regent_core::ids::NodeId;
use regent_core::message::{ToAgent, ToWitness};
use regent_core::union::question::FromUnionAgent;
use regent_proto::api::Inquiry;
use regent_proto::convert::{Addressee, AgentWriter, Understood, is_dismissal, take_for_union_agent};
use regent_proto::transport::{Dialer, Limits, Target, follow_revocations, reason, root_cause, warn_rarely};
use regent_proto::v1::recovery_client::RecoveryClient;
use regent_proto::v1::witness_client::WitnessClient;
use regent_proto::v1::{ReportDivergenceRequest, WitnessMessage};
use regent_runtime::task;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::Streaming;
use tonic::transport::Channel;

/// Reports come every 50 ms. With a longer queue, unsent ones would only be stale.
const QUEUE: usize = 64;
/// The first and the longest pause before a stream is opened again. With the jitter and `LINK_PATIENCE`, an
/// attempt stays within `regent_core::witness::LINKING`. For this time after its start, a witness does not
/// count an instance as silent.
const PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(400));
/// The pause after a witness has refused this instance because it was removed. The name may be allowed again.
const DISMISSED: Duration = Duration::from_secs(30);

const LIMITS: Limits =
    Limits { connect: LINK_PATIENCE, ping: Duration::from_secs(1), silence: Duration::from_secs(1) };

/// Where the messages of a node go.
pub(super) struct Receivers {
    pub events: mpsc::Sender<Event>,
    pub union: Inbox,
    pub inquiries: Inquiries,
}

/// The agent's end of the stream to a witness. The stream ends when this is dropped.
pub(super) struct Link {
    queue: mpsc::Sender<ToWitness>,
    address: watch::Sender<String>,
    _stream: AbortOnDropHandle<()>,
}

impl Link {
    /// Keeps a stream to the witness at `address`.
    pub fn start(node: NodeId, address: String, config: &Config, receivers: Receivers) -> Link {
        let (queue, outbox) = mpsc::channel(QUEUE);
        let (address, present) = watch::channel(address);
        let to = Addressee { cluster: config.cluster.clone(), node };
        let stream =
            task::essential("witness stream", run(to, config.dialer.clone(), present, outbox, receivers));
        Link { queue, address, _stream: AbortOnDropHandle::new(stream) }
    }

    /// Sends a message while the stream is open. A link that does not drain is as good as cut: the witness
    /// will notice the silence.
    pub fn send(&self, message: ToWitness) {
        let _ = self.queue.try_send(message);
    }

    /// Opens the next stream to this address. The present one has shown that it leads to the right witness.
    pub fn set_address(&self, address: &str) {
        self.address.send_replace(address.to_owned());
    }
}

async fn run(
    to: Addressee,
    dialer: Dialer,
    present: watch::Receiver<String>,
    mut outbox: mpsc::Receiver<ToWitness>,
    receivers: Receivers,
) {
    let (node, events) = (to.node, &receivers.events);
    let mut pause = PAUSE.0;
    let mut said = String::new();
    while !events.is_closed() {
        let address = present.borrow().clone();
        let ended = match dialer.to(&address, LIMITS, Some(node)) {
            Ok(witness) => attend(&to, &witness, &dialer, &mut outbox, &receivers, &mut pause).await,
            Err(error) => error.to_string(),
        };
        if ended != said {
            tracing::warn!(%node, address, "no connection to this witness: {ended}");
            said = ended;
        }
        let _ = events.send(Event::Unlinked(node)).await;
        // Up to half of the pause is added, so that agents do not come back all at once.
        let jitter = rand::random_range(0..=pause.as_millis() as u64 / 2);
        tokio::time::sleep(pause + Duration::from_millis(jitter)).await;
        pause = (pause * 2).min(PAUSE.1);
        while outbox.try_recv().is_ok() {} // messages for the old stream are stale
    }
}

/// An open stream.
struct Stream {
    queue: mpsc::Sender<ToWitness>,
    union_queue: mpsc::Sender<FromUnionAgent>,
    answers: Streaming<WitnessMessage>,
    understood: Understood,
    channel: Channel,
    _revocations: Option<AbortOnDropHandle<()>>,
}

impl Stream {
    /// Returns whether the message is about a union. A wrong one does not end the stream, which the lease needs.
    fn pass_to_union(&self, node: NodeId, message: &mut WitnessMessage, inbox: &Inbox) -> bool {
        match take_for_union_agent(message) {
            Ok(None) => return false,
            Ok(Some(message)) => {
                drop(inbox.send(FromNode { node, message, back: self.union_queue.downgrade() }))
            }
            Err(error) => warn_rarely(format!("a message of node {node} is ignored: {error}")),
        }
        true
    }

    async fn open(to: &Addressee, dialer: &Dialer, channel: Channel) -> Result<Stream, String> {
        let _revocations = follow_revocations(dialer, channel.clone());
        let (queue, requests) = mpsc::channel(QUEUE);
        let understood = Understood::default();
        let mut writer = AgentWriter::new(to.clone(), understood.clone());
        let requests = ReceiverStream::new(requests).map(move |message| writer.write(message));
        let (union_queue, about_union) = mpsc::channel(QUEUE);
        let requests = requests.merge(ReceiverStream::new(about_union).map(Into::into));
        let mut client = WitnessClient::new(channel.clone());
        let opened = tokio::time::timeout(LINK_PATIENCE, client.attend(requests));
        match opened.await {
            Ok(Ok(response)) => Ok(Stream {
                queue,
                union_queue,
                answers: response.into_inner(),
                understood,
                channel,
                _revocations,
            }),
            Ok(Err(status)) => Err(reason(&status)),
            Err(_) => Err(format!("no answer within {} s", LINK_PATIENCE.as_secs())),
        }
    }
}

/// Opens the stream and serves it until it ends. Returns the reason for the end.
async fn attend(
    to: &Addressee,
    witness: &Target,
    dialer: &Dialer,
    outbox: &mut mpsc::Receiver<ToWitness>,
    receivers: &Receivers,
    pause: &mut Duration,
) -> String {
    let (node, events) = (to.node, &receivers.events);
    let stops = || "the agent stops".to_owned();
    // Before the first connection, so that no change of the certificate is missed. On the heap, because it is seldom
    // needed.
    let mut renewals = witness.renewals().then(|channel| Box::pin(Stream::open(to, dialer, channel)));
    let opened = match witness.connect().await {
        Ok(channel) => Stream::open(to, dialer, channel).await,
        Err(error) => Err(root_cause(&error)),
    };
    let mut stream = match opened {
        Ok(stream) => stream,
        Err(why) => return why,
    };
    if events.send(Event::Linked(node)).await.is_err() {
        return stops();
    }
    let (mut linked, mut next) = (false, None);
    let mut is_overloaded = false;
    let mut interval_ms = 0;
    loop {
        tokio::select! {
            message = outbox.recv() => {
                let Some(message) = message else { return stops() };
                // The agent greets each new stream, and the witness accepts nothing else before. So the former stream
                // is in use until then.
                if matches!(message, ToWitness::Hello { .. }) && let Some(next) = next.take() {
                    stream = next;
                }
                // If the queue is full, the connection does not drain. Reports are not worth waiting for.
                drop(stream.queue.try_send(message));
            }
            Some(renewed) = renewals.next() => {
                match renewed {
                    Ok(renewed) => next = Some(renewed),
                    Err(why) => return why,
                }
                if events.send(Event::Linked(node)).await.is_err() {
                    return stops();
                }
            }
            answer = stream.answers.next() => match answer {
                Some(Ok(mut answer)) => {
                    // The answer is the proof: a witness that refuses this agent has opened the stream as
                    // well.
                    if !std::mem::replace(&mut linked, true) {
                        tracing::info!(%node, "connected to this witness");
                    }
                    *pause = PAUSE.0;
                    stream.understood.heard(&answer);
                    if answer.is_overloaded != is_overloaded {
                        is_overloaded = answer.is_overloaded;
                        drop(events.send(Event::Load { node, is_overloaded }).await);
                    }
                    if answer.shortest_interval_ms != interval_ms {
                        interval_ms = answer.shortest_interval_ms;
                        let interval = Duration::from_millis(interval_ms.into());
                        drop(events.send(Event::Capacity { node, interval }).await);
                    }
                    if stream.pass_to_union(node, &mut answer, &receivers.union) {
                        continue;
                    }
                    match ToAgent::try_from(answer) {
                        Ok(message) => drop(events.send(Event::Heard(node, message)).await),
                        Err(error) => return format!("it has sent an invalid message: {error}"),
                    }
                }
                Some(Err(status)) => {
                    if is_dismissal(&status) {
                        *pause = DISMISSED;
                        // Sending fails only when the agent ends.
                        let _ = events.send(Event::Dismissed(node)).await;
                    }
                    if let Some(inquiry) = Inquiry::attached_to(&status) {
                        Box::pin(report_divergence(inquiry, stream.channel.clone(), receivers)).await;
                    }
                    return reason(&status);
                }
                None => return "it has closed the stream".to_owned(),
            },
        }
    }
}

/// Tells a node that has given up this region what a rejoin would discard. After a failure, the node asks again.
async fn report_divergence(inquiry: Inquiry, node: Channel, receivers: &Receivers) {
    let group = inquiry.group.to_string();
    let ticket = inquiry.ticket;
    let (answer, answered) = oneshot::channel();
    let _ = receivers.inquiries.send((inquiry, answer)).await; // a failure drops `answer`
    let Ok(divergence) = answered.await else { return };
    let request = ReportDivergenceRequest { group, ticket, divergence: Some(divergence.into()) };
    let mut client = RecoveryClient::new(node);
    if let Ok(Err(status)) = tokio::time::timeout(LINK_PATIENCE, client.report_divergence(request)).await {
        warn_rarely(format!(
            "the count of commits for `regent rejoin` was not accepted: {}",
            reason(&status)
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use regent_core::ids::{Epoch, GroupName, InstanceName};
    use regent_core::log::command::Instance;
    use regent_core::majority::vote::Reason;
    use regent_core::message::Release;
    use regent_pki::{Authority, Names};
    use regent_proto::transport::{Handshakes, Identity, Tls, TlsFiles, TlsMode, accept};
    use regent_proto::v1::witness_server::{Witness, WitnessServer};
    use regent_proto::v1::{AgentMessage, GetStandingRequest, NodeMessage, Standing};
    use std::sync::atomic::{AtomicUsize, Ordering};
    use tokio::net::TcpListener;
    use tokio::runtime::Handle;
    use tonic::{Request, Response, Status};

    /// What a witness notices of one of its streams, which are numbered.
    #[derive(Debug, PartialEq, Eq)]
    enum Noticed {
        Message(usize),
        End(usize),
    }

    /// A witness that answers nothing.
    struct Listener {
        streams: AtomicUsize,
        notices: mpsc::UnboundedSender<Noticed>,
    }

    #[tonic::async_trait]
    impl Witness for Listener {
        type AttendStream = tokio_stream::Pending<Result<WitnessMessage, Status>>;
        type ConferStream = tokio_stream::Pending<Result<NodeMessage, Status>>;

        async fn attend(
            &self,
            request: Request<Streaming<AgentMessage>>,
        ) -> Result<Response<Self::AttendStream>, Status> {
            let (stream, notices) = (self.streams.fetch_add(1, Ordering::Relaxed), self.notices.clone());
            let mut messages = request.into_inner();
            tokio::spawn(async move {
                while let Ok(Some(_)) = messages.message().await {
                    drop(notices.send(Noticed::Message(stream)));
                }
                drop(notices.send(Noticed::End(stream)));
            });
            Ok(Response::new(tokio_stream::pending()))
        }

        async fn confer(
            &self,
            _: Request<Streaming<NodeMessage>>,
        ) -> Result<Response<Self::ConferStream>, Status> {
            Err(Status::unimplemented("no node calls here"))
        }

        async fn get_standing(&self, _: Request<GetStandingRequest>) -> Result<Response<Standing>, Status> {
            Err(Status::unimplemented("no node calls here"))
        }
    }

    fn issue(authority: &Authority, holder: &str) -> Tls {
        let identity: Identity = format!("spiffe://shop/{holder}").parse().unwrap();
        let made = authority.issue(identity.holder, &Names::default(), time::Duration::days(30)).unwrap();
        let (cert, key) = authority.files(&made.name);
        let files = TlsFiles { mode: TlsMode::Required, ca: authority.ca(), cert, key, revoked: None };
        Tls::load(files).unwrap()
    }

    /// Serves a witness with this certificate. Returns its address.
    async fn serve(tls: Tls, notices: mpsc::UnboundedSender<Noticed>) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let incoming = futures::stream::unfold(listener, |listener| async move {
            let accepted = listener.accept().await.map(|(stream, _)| stream);
            Some((accepted, listener))
        });
        let incoming = accept(incoming, Some(tls), Handshakes { on: Handle::current(), most: 16 });
        let witness = WitnessServer::new(Listener { streams: AtomicUsize::new(0), notices });
        tokio::spawn(tonic::transport::Server::builder().add_service(witness).serve_with_incoming(incoming));
        address
    }

    /// Otherwise the agent would be without the promises of this witness for a while.
    #[tokio::test]
    async fn with_a_new_certificate_the_next_stream_is_open_before_the_former_one_ends() {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::init(&dir.path().join("pki"), "shop").unwrap();
        let (node, agent) = (issue(&authority, "node/east/1"), issue(&authority, "agent/east/orders/a"));
        let (notices, mut noticed) = mpsc::unbounded_channel();
        let (_address, present) = watch::channel(serve(node, notices).await);
        let to = Addressee { cluster: "shop".to_owned(), node: NodeId(1) };
        let ((queue, outbox), (events, mut inbox)) = (mpsc::channel(QUEUE), mpsc::channel(QUEUE));
        let receivers =
            Receivers { events, union: mpsc::unbounded_channel().0, inquiries: mpsc::channel(1).0 };
        let link = tokio::spawn(run(to, Dialer::new(Some(agent.clone())), present, outbox, receivers));

        let (group, instance) = (GroupName::new("orders").unwrap(), InstanceName::new("a").unwrap());
        let at = Instance {
            region: "east".parse().unwrap(),
            address: "10.1.0.20:5432".to_owned(),
            tags: Default::default(),
        };
        let hello = ToWitness::Hello { group: group.clone(), instance: instance.clone(), at, life: None };
        let release = ToWitness::Release(Release {
            group,
            instance,
            epoch: Epoch(1),
            to: None,
            reason: Reason::Switchover,
            symptom: None,
        });
        assert!(matches!(inbox.recv().await, Some(Event::Linked(NodeId(1)))));
        queue.send(hello.clone()).await.unwrap();
        assert_eq!(noticed.recv().await, Some(Noticed::Message(0)));

        authority.renew("agent.orders.a", time::Duration::days(30), true).unwrap();
        agent.look().unwrap();
        assert!(matches!(inbox.recv().await, Some(Event::Linked(NodeId(1)))));
        queue.send(release).await.unwrap();
        assert_eq!(
            noticed.recv().await,
            Some(Noticed::Message(0)),
            "the agent has not greeted the next one yet"
        );
        queue.send(hello).await.unwrap();
        let both = [noticed.recv().await.unwrap(), noticed.recv().await.unwrap()];
        assert!(both.contains(&Noticed::Message(1)) && both.contains(&Noticed::End(0)), "{both:?}");
        assert!(inbox.try_recv().is_err(), "the agent was never without a stream");
        link.abort();
    }
}
