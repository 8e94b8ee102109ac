//! Passes an admin's questions about sessions on to the proxies. Each keeps a stream open to its nodes, so it needs no
//! port that admins can reach. Nothing of this enters the log.

use super::content::Content;
use super::guard::Permit;
use super::{Reply, patience};
use async_stream::stream;
use futures::future::join_all;
use futures::stream::BoxStream;
use prost::Message;
use regent_proto::lock::Lock;
use regent_proto::v1::proxies_server::Proxies;
use regent_proto::v1::{ProxyAnswer, ProxyOrder, ProxySessions, SessionFilter, SessionsOfProxies};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

/// These limits are for each certificate, so that no reader can keep the proxies with another one out.
const MOST_PROXIES: usize = 2_000;
/// Of the name, the region and the groups of a proxy.
const LONGEST_HELLO: usize = 8 << 10;
/// Of the sessions in one answer: about 200,000. Clients accept 64 MiB.
const MOST_BYTES: usize = 24 << 20;

pub struct Service {
    cluster: String,
    stop: CancellationToken,
    attached: Mutex<Vec<Attached>>,
}

#[derive(Clone)]
struct Attached {
    /// The name in its certificate.
    holder: String,
    hello: ProxySessions,
    questions: mpsc::Sender<Question>,
}

struct Question {
    order: ProxyOrder,
    /// What the proxies with this certificate have sent for this call.
    bytes: Arc<AtomicUsize>,
    answer: oneshot::Sender<ProxySessions>,
}

impl Service {
    pub fn new(cluster: String, stop: CancellationToken) -> Service {
        Service { cluster, stop, attached: Mutex::default() }
    }

    fn attached(&self) -> Vec<Attached> {
        let mut attached = self.attached.locked();
        attached.retain(|proxy| !proxy.questions.is_closed());
        attached.clone()
    }

    async fn ask_all(&self, request: Request<SessionFilter>, ends: bool) -> Reply<SessionsOfProxies> {
        let limit = patience(&request);
        let order = ProxyOrder { cluster: self.cluster.clone(), filter: Some(request.into_inner()), ends };
        let mut counts: BTreeMap<String, Arc<AtomicUsize>> = BTreeMap::new();
        let answers = self.attached().into_iter().map(|proxy| {
            let (answer, answered) = oneshot::channel();
            let bytes = counts.entry(proxy.holder.clone()).or_default().clone();
            let question = Question { order: order.clone(), bytes, answer };
            async move {
                let asking = async {
                    proxy.questions.send(question).await.ok()?;
                    answered.await.ok()
                };
                let answer = timeout(limit, asking).await.ok().flatten();
                answer.unwrap_or(ProxySessions { silent: true, ..proxy.hello })
            }
        });
        Ok(Response::new(SessionsOfProxies { proxies: join_all(answers).await }))
    }
}

#[tonic::async_trait]
impl Proxies for Service {
    type AttachStream = BoxStream<'static, Result<ProxyOrder, Status>>;

    async fn attach(&self, request: Request<Streaming<ProxyAnswer>>) -> Reply<Self::AttachStream> {
        let holder = Permit::of(&request)?.operator();
        let mut answers = request.into_inner();
        let hello = answers.message().await?.and_then(|answer| answer.proxy);
        let hello = hello.filter(|hello| hello.sessions.is_empty() && hello.encoded_len() <= LONGEST_HELLO);
        let hello = hello.ok_or_else(|| Status::invalid_argument("the first message must name the proxy"))?;
        let (sender, mut questions) = mpsc::channel::<Question>(1);
        {
            let mut attached = self.attached.locked();
            attached.retain(|proxy| !proxy.questions.is_closed());
            if attached.iter().filter(|proxy| proxy.holder == holder).count() >= MOST_PROXIES {
                return Err(Status::resource_exhausted(format!(
                    "this node has {MOST_PROXIES} proxies with this certificate already"
                )));
            }
            attached.push(Attached { holder, hello, questions: sender });
        }
        let stop = self.stop.clone();
        let orders: Self::AttachStream = Box::pin(stream! {
            while let Some(Some(question)) = stop.run_until_cancelled(next(&mut questions, &mut answers)).await {
                // Nothing is ended after the admin has been told that the proxy is silent.
                if question.answer.is_closed() {
                    continue;
                }
                yield Ok(question.order);
                let Some(Some(whole)) = stop.run_until_cancelled(collect(&mut answers, &question.bytes)).await else {
                    break;
                };
                let _ = question.answer.send(whole);
            }
        });
        Ok(Response::new(orders))
    }

    async fn list_sessions(&self, request: Request<SessionFilter>) -> Reply<SessionsOfProxies> {
        self.ask_all(request, false).await
    }

    async fn end_sessions(&self, request: Request<SessionFilter>) -> Reply<SessionsOfProxies> {
        Content::take(&request);
        if request.get_ref().id.is_none() && request.get_ref().role.is_none() {
            return Err(Status::invalid_argument("name the session to end, or the role of those to end"));
        }
        self.ask_all(request, true).await
    }
}

/// `None` if the proxy has left, or speaks unasked.
async fn next(
    questions: &mut mpsc::Receiver<Question>,
    answers: &mut Streaming<ProxyAnswer>,
) -> Option<Question> {
    tokio::select! {
        question = questions.recv() => question,
        _ = answers.message() => None,
    }
}

/// Joins the parts of one answer.
async fn collect(answers: &mut Streaming<ProxyAnswer>, bytes: &AtomicUsize) -> Option<ProxySessions> {
    let mut sessions = Vec::new();
    loop {
        let ProxyAnswer { proxy, has_more } = answers.message().await.ok()??;
        let mut part = proxy?;
        // An empty session is short on the wire, but not in memory.
        let size = part.encoded_len().max(64 * part.sessions.len());
        if bytes.fetch_add(size, Ordering::Relaxed) + size > MOST_BYTES {
            return None;
        }
        sessions.append(&mut part.sessions);
        if !has_more {
            return Some(ProxySessions { sessions, ..part });
        }
    }
}
