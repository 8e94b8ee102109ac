//! The addresses of hosts, known before they are needed.
//!
//! A name server can be lost with a region, and each lookup then takes seconds. Therefore no connection waits for a
//! lookup if an earlier one has succeeded. One thread for each name repeats the lookup in the background. It belongs
//! to no runtime, so a lookup that hangs delays neither other work nor the end of the process.

use super::log;
use crate::lock::Lock;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};
use std::{fmt, io};
use tokio::sync::watch;

/// The time between two lookups of a name, unless a connection asks for one.
const REFRESH: Duration = Duration::from_secs(10);
/// The shortest time between two lookups of a name.
const PAUSE: Duration = Duration::from_millis(200);
/// How long the addresses of a name are kept after its last [`Host`] was dropped.
const LINGER: Duration = Duration::from_secs(120);

static NAMES: Mutex<BTreeMap<String, Weak<Name>>> = Mutex::new(BTreeMap::new());

/// A host name or an IP address. All values of one name share its addresses within a process.
#[derive(Clone)]
pub struct Host(Kind);

#[derive(Clone)]
enum Kind {
    Address(IpAddr),
    Name(Arc<Name>),
}

type Resolver = Box<dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync>;

struct Name {
    text: String,
    resolver: Resolver,
    /// Tells its receivers of the end of each lookup.
    answer: watch::Sender<Answer>,
    /// The thread that makes the lookups, once it runs.
    thread: Mutex<Option<Thread>>,
    /// Whether a [`Host`] was made for this name since the last lookup.
    was_used: AtomicBool,
}

#[derive(Default)]
struct Answer {
    /// From the last lookup that succeeded, without ports. An `IpAddr` would lack the scope of IPv6.
    addresses: Vec<SocketAddr>,
    /// Why the last lookup that failed did so.
    failure: String,
}

impl Host {
    /// This makes no lookup. An IPv6 address may have brackets.
    pub fn new(host: &str) -> Host {
        Host::with_resolver(host, |name| Ok((name, 0).to_socket_addrs()?.collect()))
    }

    /// The host and the port of `host:port`.
    pub fn with_port(address: &str) -> Option<(Host, u16)> {
        let (host, port) = address.rsplit_once(':')?;
        Some((Host::new(host), port.parse().ok()?))
    }

    /// For tests: `resolver` replaces that of the system for this name, unless the name is in use already.
    #[doc(hidden)]
    pub fn with_resolver(
        host: &str,
        resolver: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
    ) -> Host {
        let text = host.trim_start_matches('[').trim_end_matches(']');
        if let Ok(address) = text.parse() {
            return Host(Kind::Address(address));
        }
        let mut names = NAMES.locked();
        if let Some(name) = names.get(text).and_then(Weak::upgrade) {
            name.was_used.store(true, Ordering::Relaxed);
            return Host(Kind::Name(name));
        }
        let name = Arc::new(Name {
            text: text.to_owned(),
            resolver: Box::new(resolver),
            answer: watch::Sender::default(),
            thread: Mutex::default(),
            was_used: AtomicBool::new(true),
        });
        names.retain(|_, name| name.strong_count() > 0);
        names.insert(text.to_owned(), Arc::downgrade(&name));
        Host(Kind::Name(name))
    }

    pub fn is_name(&self) -> bool {
        matches!(self.0, Kind::Name(_))
    }

    /// Begins the lookups, so that the addresses are known when a connection needs them. This never waits.
    pub fn prepare(&self) {
        if let Kind::Name(name) = &self.0 {
            name.start();
        }
    }

    /// The same, and asks for a lookup now: the name may have moved.
    pub fn refresh(&self) {
        if let Kind::Name(name) = &self.0
            && let Some(running) = name.start()
        {
            running.unpark();
        }
    }

    /// The addresses that are known now, without ports. The one that accepted the last connection is the first.
    pub fn known(&self) -> Vec<SocketAddr> {
        match &self.0 {
            Kind::Address(address) => vec![SocketAddr::new(*address, 0)],
            Kind::Name(name) => name.answer.borrow().addresses.clone(),
        }
    }

    /// The first of the known addresses. Waits for a lookup only if none is known.
    ///
    /// # Errors
    /// That lookup has failed.
    pub async fn address(&self) -> io::Result<SocketAddr> {
        let name = match &self.0 {
            Kind::Address(address) => return Ok(SocketAddr::new(*address, 0)),
            Kind::Name(name) => name,
        };
        let mut answers = name.answer.subscribe();
        self.refresh();
        if self.known().is_empty() {
            answers.changed().await.map_err(io::Error::other)?;
        }
        let answer = answers.borrow();
        let unknown = || io::Error::other(format!("the name {self} has no address: {}", answer.failure));
        answer.addresses.first().copied().ok_or_else(unknown)
    }

    /// Returns when an address is known that is not among these.
    pub(super) async fn until_other_than(&self, addresses: &[SocketAddr]) {
        let Kind::Name(name) = &self.0 else { return std::future::pending().await };
        let mut answers = name.answer.subscribe();
        // The sender lasts as long as the name.
        let _ = answers.wait_for(|answer| answer.addresses.iter().any(|one| !addresses.contains(one))).await;
    }

    /// Makes this address the first.
    pub(super) fn prefer(&self, address: SocketAddr) {
        if let Kind::Name(name) = &self.0 {
            name.answer.send_if_modified(|answer| {
                answer.addresses.sort_by_key(|one| *one != address);
                false
            });
        }
    }
}

impl Name {
    /// Starts the thread. Returns it if it was running already.
    fn start(self: &Arc<Name>) -> Option<Thread> {
        let mut running = self.thread.locked();
        if running.is_some() {
            return running.clone();
        }
        let name = self.clone();
        match thread::Builder::new().name("lookup".to_owned()).spawn(move || name.keep_current()) {
            Ok(started) => *running = Some(started.thread().clone()),
            Err(error) => self.note(Err(error)),
        }
        None
    }

    fn keep_current(self: Arc<Name>) {
        let mut last_use = Instant::now();
        loop {
            self.note((self.resolver)(&self.text));
            thread::sleep(PAUSE);
            thread::park_timeout(REFRESH - PAUSE);
            // Under this lock no further `Host` can get the name.
            let mut names = NAMES.locked();
            if self.was_used.swap(false, Ordering::Relaxed) || Arc::strong_count(&self) > 1 {
                last_use = Instant::now();
            } else if last_use.elapsed() > LINGER {
                names.remove(&self.text);
                return;
            }
        }
    }

    fn note(&self, lookup: io::Result<Vec<SocketAddr>>) {
        let failure = match lookup {
            Ok(found) if !found.is_empty() => return self.answer.send_modify(|answer| answer.update(found)),
            Ok(_) => "the name server knows none".to_owned(),
            Err(error) => error.to_string(),
        };
        // Even "no such name" keeps the addresses: the zone may be lost with a region, while the host runs.
        if !self.answer.borrow().addresses.is_empty() {
            log::rarely(format!(
                "the lookup of {} has failed ({failure}), so its last known addresses stay in use: check the name \
                 servers",
                self.text
            ));
        }
        self.answer.send_modify(|answer| answer.failure = failure);
    }
}

impl Answer {
    /// Addresses that remain keep their order, although name servers rotate them.
    fn update(&mut self, found: Vec<SocketAddr>) {
        self.addresses.retain(|address| found.contains(address));
        for address in found {
            if !self.addresses.contains(&address) {
                self.addresses.push(address);
            }
        }
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Kind::Address(address) => fmt::Display::fmt(address, f),
            Kind::Name(name) => f.write_str(&name.text),
        }
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
