//! The connections to the nodes: several endpoints, connected when needed. Every call has a deadline.
//!
//! Any node answers any call. The client begins with the node that answered last. It turns to the next one when that
//! node fails, and to all others when it is slow. Each node has the whole time that is left.
//!
//! Reads are repeated freely, and the first answer counts. A call that changes something goes to one node at a time,
//! and is sent again only when it was certainly not carried out. This is certain when no connection was made, or when
//! the node itself said that it cannot.

use crate::backoff::Backoff;
use crate::error::{Error, Tried};
use crate::fault::{Verdict, judge, judge_connection};
use crate::wire::{Attempt, Fault};
use async_stream::stream;
use futures::future::BoxFuture;
use futures::stream::SelectAll;
use futures::{Stream, StreamExt};
use regent_core::ids::NodeId;
use regent_core::process::address::{NotAnAddress, address};
use regent_core::time::in_words;
use regent_proto::transport::{Dialer, Limits, Target};
use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tonic::transport::Channel;

/// The preferred node is asked alone for one of this many parts of a call's time. If all were asked at once, every
/// call would be work for every node.
const HEAD_START_PARTS: u32 = 10;
/// Longer than a healthy node in another region needs.
const LONGEST_HEAD_START: Duration = Duration::from_millis(500);

type Answer = Box<dyn Any + Send>;
type Call<'a> = dyn Fn(Attempt) -> BoxFuture<'static, Result<Answer, Fault>> + Sync + 'a;

enum Effect {
    Read,
    Write,
}

fn erase<T: Any + Send>(
    call: impl Future<Output = Result<T, Fault>> + Send + 'static,
) -> BoxFuture<'static, Result<Answer, Fault>> {
    Box::pin(async { Ok(Box::new(call.await?) as Answer) })
}

fn restore<T: Any>(answer: Answer) -> T {
    *answer.downcast().expect("the answer comes from the call that was given")
}

/// The time limits of a client.
#[derive(Debug, Clone)]
pub struct Options {
    /// The limit of a whole call with all its attempts. Default: 5 s.
    pub timeout: Duration,
    /// The limit of one attempt to connect. Default: 500 ms, three times the longest round trip that Regent
    /// is made for.
    pub connect_timeout: Duration,
    /// How long a connection may be silent, although the client asks, before it is given up. Default: 1 s.
    /// This limits how long a watch can hang on a node that vanished silently. A call that changes something waits
    /// at least 5 s, because it cannot be repeated.
    pub idle_timeout: Duration,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            timeout: Duration::from_secs(5),
            connect_timeout: Duration::from_millis(500),
            idle_timeout: Duration::from_secs(1),
        }
    }
}

/// One node, and the connection to it once there is one.
#[derive(Debug)]
struct Link {
    name: String,
    target: Target,
    /// The same node, after a connection has broken: only this tells why a node refuses a caller.
    accepting: Target,
    /// Whether the last connection has broken.
    broken: AtomicBool,
    channel: Mutex<Option<Channel>>,
}

#[derive(Debug)]
pub(crate) struct Connection {
    links: Vec<Link>,
    /// The index of the node that answered last.
    preferred: AtomicUsize,
    options: Options,
}

pub(crate) struct Opening<T> {
    /// The stream and its endpoint, if a node has opened one.
    pub stream: Option<(T, String)>,
    /// The last failure at each endpoint that had one.
    pub failures: Vec<(Verdict, String)>,
}

impl Connection {
    /// Each endpoint may have the id of its node. Then no other node is accepted there.
    pub fn new(
        endpoints: Vec<(Option<NodeId>, String)>,
        options: Options,
        dialer: &Dialer,
    ) -> Result<Connection, Error> {
        if endpoints.is_empty() {
            return Err(Error::NoEndpoint);
        }
        let link = |(node, name)| Link::new(node, name, &options, dialer);
        let links = endpoints.into_iter().map(link).collect::<Result<_, _>>()?;
        Ok(Connection { links, preferred: AtomicUsize::new(0), options })
    }

    /// The number of nodes.
    pub fn width(&self) -> usize {
        self.links.len()
    }

    pub fn timeout(&self) -> Duration {
        self.options.timeout
    }

    fn head_start(&self) -> Duration {
        (self.timeout() / HEAD_START_PARTS).min(LONGEST_HEAD_START)
    }

    /// A call that changes nothing. The nodes are asked again and again until the deadline.
    pub async fn read<T: Any + Send, F>(&self, call: impl Fn(Attempt) -> F + Sync) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Fault>> + Send + 'static,
    {
        self.run(Effect::Read, &|attempt| erase(call(attempt))).await.map(restore)
    }

    /// A call that changes something. It is carried out at most once.
    pub async fn write<T: Any + Send, F>(&self, call: impl Fn(Attempt) -> F + Sync) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Fault>> + Send + 'static,
    {
        self.run(Effect::Write, &|attempt| erase(call(attempt))).await.map(restore)
    }

    /// Neither generic nor `async`, so the retries are compiled once, and not for each call in each program.
    fn run<'a>(&'a self, effect: Effect, call: &'a Call<'a>) -> BoxFuture<'a, Result<Answer, Error>> {
        match effect {
            Effect::Read => Box::pin(self.repeat(call)),
            Effect::Write => Box::pin(self.send_once(call)),
        }
    }

    async fn repeat(&self, call: &Call<'_>) -> Result<Answer, Error> {
        let mut failures = Failures::new(self);
        let attempt = |index: usize, limit: Duration| self.links[index].attempt(limit, &call);
        let mut attempts = self.attempts(Instant::now() + self.timeout(), Duration::ZERO, &attempt);
        while let Some((index, result)) = attempts.next().await {
            match result {
                Ok(answer) => return Ok(self.stay(index, answer)),
                Err(verdict) => failures.add(index, verdict)?,
            }
        }
        Err(failures.into_error())
    }

    async fn send_once(&self, call: &Call<'_>) -> Result<Answer, Error> {
        let begun = Instant::now();
        let deadline = begun + self.timeout();
        let mut failures = Failures::new(self);
        // Only the connections are made side by side.
        let connect = |index: usize, limit: Duration| self.links[index].connect_for_change(limit);
        // A near node that cannot would otherwise be connected first every time, and keep the change from a distant one.
        let mut connections = self.attempts(deadline, self.head_start(), &connect);
        while let Some((index, result)) = connections.next().await {
            let left = deadline.saturating_duration_since(Instant::now());
            let channel = match result {
                Ok(_) if left.is_zero() => break,
                Ok(channel) => channel,
                Err(verdict) => {
                    failures.add(index, verdict)?;
                    continue;
                }
            };
            let link = &self.links[index];
            let endpoint = link.name.clone();
            match link.call(channel, left, &call).await {
                Ok(answer) => return Ok(self.stay(index, answer)),
                Err(verdict @ (Verdict::Unable(_) | Verdict::NotAccepted(_))) => {
                    failures.add(index, verdict)?
                }
                Err(Verdict::Final(error)) => return Err(error),
                Err(Verdict::InTransition(message)) => return Err(Error::InTransition { message }),
                Err(Verdict::Broken(problem)) => return Err(Error::Interrupted { endpoint, problem }),
                Err(Verdict::Late) => {
                    return Err(Error::DeadlineExceeded { endpoint, after: begun.elapsed() });
                }
                Err(Verdict::Compacted) => {
                    let problem = "it reports a compacted watch, but none was requested".to_owned();
                    return Err(Error::Malformed { endpoint, problem });
                }
            }
        }
        Err(failures.into_error())
    }

    /// Opens a stream that lasts longer than a call. Gives up when every node has failed, or when the answer of one
    /// holds for all.
    pub async fn open<T, F>(&self, call: impl Fn(Attempt) -> F) -> Opening<T>
    where
        F: Future<Output = Result<T, Fault>>,
    {
        let mut failures = BTreeMap::new();
        let mut stream = None;
        let attempt = |index: usize, limit: Duration| self.links[index].attempt(limit, &call);
        let mut attempts = self.attempts(Instant::now() + self.timeout(), Duration::ZERO, &attempt);
        while let Some((index, result)) = attempts.next().await {
            let endpoint = self.links[index].name.clone();
            match result {
                Ok(opened) => {
                    stream = Some((self.stay(index, opened), endpoint));
                    break;
                }
                Err(verdict) => {
                    let holds_for_all = matches!(verdict, Verdict::Final(_) | Verdict::Compacted);
                    failures.insert(index, (verdict, endpoint));
                    if holds_for_all || failures.len() == self.width() {
                        break;
                    }
                }
            }
        }
        Opening { stream, failures: failures.into_values().collect() }
    }

    /// The results of attempts at all nodes until the deadline, each with the index of its node. `attempt` gets that
    /// index, and the time that is left. A node has one attempt at a time. After a failure it waits for `rest`, unless
    /// all nodes have failed.
    fn attempts<T, A, G>(
        &self,
        deadline: Instant,
        rest: Duration,
        attempt: &A,
    ) -> impl Stream<Item = (usize, T)> + Unpin
    where
        A: Fn(usize, Duration) -> G,
        G: Future<Output = T>,
    {
        let preferred = self.preferred.load(Ordering::Relaxed);
        let all_begin = Instant::now() + self.head_start();
        // The number of nodes that have failed. Before that time, it is the last place whose node may begin.
        let turn = watch::Sender::new(0);
        let mut attempts = SelectAll::new();
        for place in 0..self.width() {
            let (index, turn) = ((preferred + place) % self.width(), turn.clone());
            // This node may first be needed when a name server is lost.
            self.links[index].target.prepare();
            attempts.push(Box::pin(stream! {
                let _ = timeout_at(all_begin, until_turn(&turn, place)).await;
                let (mut backoff, mut has_failed) = (Backoff::new(), false);
                while Instant::now() < deadline {
                    let result = attempt(index, deadline.saturating_duration_since(Instant::now())).await;
                    yield (index, result);
                    // The caller wants another result, so this one has not helped.
                    if !std::mem::replace(&mut has_failed, true) {
                        turn.send_modify(|turn| *turn += 1);
                    }
                    let _ = timeout_at(deadline.min(Instant::now() + rest), until_turn(&turn, self.width())).await;
                    sleep_until(deadline.min(Instant::now() + backoff.wait())).await;
                }
            }));
        }
        attempts
    }

    /// Prefers the next node, if this one is still preferred.
    pub fn leave(&self, endpoint: &str) {
        let Some(from) = self.links.iter().position(|link| link.name == endpoint) else { return };
        let next = (from + 1) % self.links.len();
        // If another call has moved on already, its choice stands.
        let _ = self.preferred.compare_exchange(from, next, Ordering::Relaxed, Ordering::Relaxed);
    }

    fn stay<T>(&self, index: usize, answer: T) -> T {
        self.preferred.store(index, Ordering::Relaxed);
        answer
    }
}

impl Link {
    fn new(node: Option<NodeId>, name: String, options: &Options, dialer: &Dialer) -> Result<Link, Error> {
        let name = address(&name).map_err(|NotAnAddress { got }| Error::BadEndpoint { got })?;
        let half = options.idle_timeout / 2;
        let to = |connect| {
            let target = dialer.to(&name, Limits { connect, ping: half, silence: half }, node);
            target.map_err(|_| Error::BadEndpoint { got: name.clone() })
        };
        let target = to(options.connect_timeout)?;
        let accepting = to(options.connect_timeout.saturating_mul(2))?.that_accepts();
        Ok(Link { name, target, accepting, broken: AtomicBool::new(false), channel: Mutex::new(None) })
    }

    /// Concurrent callers wait for the same connection.
    async fn connect(&self, limit: Duration) -> Result<Channel, Verdict> {
        let connecting = async {
            let mut kept = self.channel.lock().await;
            if let Some(channel) = &*kept {
                return Ok(channel.clone());
            }
            let target = if self.broken.load(Ordering::Relaxed) { &self.accepting } else { &self.target };
            let channel = target.connect().await.map_err(|error| judge_connection(&error))?;
            *kept = Some(channel.clone());
            Ok(channel)
        };
        timeout(limit, connecting).await.unwrap_or(Err(Verdict::Late))
    }

    /// Concurrent callers do not wait for each other. The connection is not kept: it is too patient for a watch.
    async fn connect_for_change(&self, limit: Duration) -> Result<Channel, Verdict> {
        let target = self.target.clone().for_change();
        let connected = timeout(limit, target.connect()).await.map_err(|_| Verdict::Late)?;
        connected.map_err(|error| judge_connection(&error))
    }

    async fn attempt<T, F>(&self, limit: Duration, call: &impl Fn(Attempt) -> F) -> Result<T, Verdict>
    where
        F: Future<Output = Result<T, Fault>>,
    {
        let end = Instant::now() + limit;
        let channel = self.connect(limit).await?;
        self.call(channel, end.saturating_duration_since(Instant::now()), call).await
    }

    async fn call<T, F>(
        &self,
        channel: Channel,
        limit: Duration,
        call: &impl Fn(Attempt) -> F,
    ) -> Result<T, Verdict>
    where
        F: Future<Output = Result<T, Fault>>,
    {
        let fault = match timeout(limit, call(Attempt { channel, limit })).await {
            Ok(Ok(answer)) => {
                self.broken.store(false, Ordering::Relaxed);
                return Ok(answer);
            }
            Ok(Err(fault)) => fault,
            Err(_) => {
                self.forget().await;
                return Err(Verdict::Late);
            }
        };
        let verdict = judge(&self.name, fault);
        self.broken.store(matches!(verdict, Verdict::Broken(_)), Ordering::Relaxed);
        if matches!(verdict, Verdict::Broken(_) | Verdict::Late) {
            self.forget().await;
        }
        Err(verdict)
    }

    /// The next call connects anew.
    async fn forget(&self) {
        *self.channel.lock().await = None;
    }
}

async fn until_turn(turn: &watch::Sender<usize>, place: usize) {
    // The sender is here, so this cannot fail.
    let _ = turn.subscribe().wait_for(|turn| *turn >= place).await;
}

/// The last failure of each node in one call.
struct Failures<'a> {
    connection: &'a Connection,
    verdicts: BTreeMap<usize, Verdict>,
}

impl<'a> Failures<'a> {
    fn new(connection: &'a Connection) -> Failures<'a> {
        Failures { connection, verdicts: BTreeMap::new() }
    }

    /// Returns the error for the caller, if no further attempt can help.
    fn add(&mut self, index: usize, verdict: Verdict) -> Result<(), Error> {
        match verdict {
            Verdict::Final(error) => return Err(error),
            // The deadline cut this attempt short, so its silence says less than the last answer.
            Verdict::Late if self.verdicts.contains_key(&index) => return Ok(()),
            verdict => self.verdicts.insert(index, verdict),
        };
        let mut refusals = BTreeSet::new();
        for index in 0..self.connection.width() {
            // Any other node may still answer, also one that cannot be reached now.
            let Some(Verdict::NotAccepted(refusal)) = self.verdicts.get(&index) else { return Ok(()) };
            refusals.insert(refusal.0);
        }
        Err(Error::NotAccepted { message: format!("every node {}", Vec::from_iter(refusals).join(", or ")) })
    }

    /// The error at the deadline.
    fn into_error(self) -> Error {
        let after = self.connection.timeout();
        let mut tried = Vec::new();
        for (index, verdict) in self.verdicts {
            let problem = match verdict {
                Verdict::Final(error) => return error,
                Verdict::InTransition(message) => return Error::InTransition { message },
                Verdict::Unable(problem) | Verdict::Broken(problem) => problem,
                Verdict::NotAccepted(refusal) => refusal.to_string(),
                Verdict::Late => format!("no answer within {}", in_words(after)),
                Verdict::Compacted => "nothing to resume".to_owned(),
            };
            tried.push(Tried { endpoint: self.connection.links[index].name.clone(), problem });
        }
        Error::Unavailable { after, tried }
    }
}
