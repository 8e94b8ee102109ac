//! The other proxies of the region. A causal transaction asks each of them for its positions first, so that it sees
//! what an application has written or read through any of them.

use crate::control::Instance;
use crate::group::Group;
use crate::scram::Secret;
use crate::wire::{Failure, Wire};
use crate::{ROLE, now};
use regent_pgwire::login::{Proof, log_in};
use regent_proto::transport::warn_rarely;
use regent_proxy_core::frame::{message, split_string};
use regent_proxy_core::position::Position;
use regent_proxy_core::reads::Known;
use regent_proxy_core::startup::Startup;
use regent_proxy_core::{Tier, Time};
use regent_runtime::lock::Lock;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

/// The startup parameter by which a proxy knows its peers.
pub(crate) const PARAMETER: &str = "regent.peer";
/// A proxy with peers listens for this long before it serves a client. So if its address has refused connections at
/// shorter intervals, it has served nobody in between.
pub(crate) const WARM_UP: Duration = Duration::from_millis(500);
/// How often a peer is asked while no read needs it, and how long a read waits for it.
const INTERVAL: Duration = Duration::from_millis(100);
const PATIENCE: Duration = Duration::from_secs(2);
/// Counts the other proxies of this region by their [`Group::application_name`]. PostgreSQL cuts that at 63 bytes, so the
/// connections of one proxy may show more or less of its name.
const NEIGHBOURS: &str = "WITH seen AS (\
        SELECT coalesce(host(client_addr), '') || ' ' || split_part(application_name, ' ', 6) AS proxy, \
            octet_length(application_name) = 63 AS is_cut \
        FROM pg_stat_activity WHERE usename = current_user AND application_name LIKE 'proxy %' \
        AND state_change > now() - interval '10 s' \
        AND split_part(application_name, ' ', 5) = split_part(current_setting('application_name'), ' ', 5)) \
    SELECT count(DISTINCT proxy) - 1 FROM seen WHERE NOT (is_cut AND EXISTS (\
        SELECT FROM seen longer WHERE longer.proxy <> seen.proxy AND starts_with(longer.proxy, seen.proxy)))";

type Answer = oneshot::Sender<Option<Known>>;

/// Whom an address in `peers` leads to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Reached {
    /// Nobody, this proxy itself, or one of another region or other groups.
    NoNeighbour,
    /// By its [`identity`].
    Neighbour(String),
    /// By its address: it is silent, or older than 1.2.0.
    Unknown(String),
}

/// Its task ends when this is dropped.
#[derive(Clone)]
struct Peer {
    questions: mpsc::UnboundedSender<Answer>,
    is_silent: Arc<AtomicBool>,
    reached: Arc<Mutex<Reached>>,
}

#[derive(Default)]
pub(crate) struct Peers(Mutex<BTreeMap<String, Peer>>);

impl Peers {
    pub fn configure(&self, group: &Arc<Group>, addresses: &[String]) {
        let mut peers = self.0.locked();
        peers.retain(|address, _| addresses.contains(address));
        for address in addresses {
            peers.entry(address.clone()).or_insert_with(|| {
                let (questions, receiver) = mpsc::unbounded_channel();
                let is_silent = Arc::new(AtomicBool::new(true));
                let reached = Arc::new(Mutex::new(Reached::Unknown(address.clone())));
                let caller =
                    Caller { group: group.clone(), address: address.clone(), wire: None, refused: None };
                group
                    .shared
                    .spawn("peer connection", caller.run(receiver, is_silent.clone(), reached.clone()));
                Peer { questions, is_silent, reached }
            });
        }
    }

    /// The positions of each peer, as of some time after this call began; `None` for a silent one.
    pub async fn ask(&self) -> Vec<Option<Known>> {
        let peers: Vec<Peer> = self.0.locked().values().cloned().collect();
        futures::future::join_all(peers.into_iter().map(Peer::ask)).await
    }

    pub fn is_empty(&self) -> bool {
        self.0.locked().is_empty()
    }

    pub fn silent(&self) -> Vec<String> {
        self.0
            .locked()
            .iter()
            .filter(|(_, peer)| peer.is_silent.load(Relaxed))
            .map(|(name, _)| name.clone())
            .collect()
    }
}

/// A warning, if the primary has more proxies of this region than a causal read asks.
pub(crate) async fn lacking(group: &Group, instance: &Instance) -> Option<String> {
    let is_primary = group.topology().ready() == Some(&instance.name);
    if !is_primary || !group.config().ports().any(|(tier, _)| tier == Tier::Causal) {
        return None;
    }
    let others: usize = instance.query(NEIGHBOURS.to_owned()).await?.rows.first()?.parse().ok()?;
    let mut reached: BTreeSet<Reached> =
        group.peers.0.locked().values().map(|peer| peer.reached.locked().clone()).collect();
    reached.remove(&Reached::NoNeighbour);
    let asked = reached.len();
    (asked < others).then(|| {
        format!(
            "peers reaches {asked} of the {others} other proxies of this region, so causal reads can miss writes. \
             List the strong port of each; `regent status` names them"
        )
    })
}

/// Tells this process from all others, and names its region.
fn identity(group: &Group) -> String {
    format!("{} {}", group.shared.settings().config.region, group.shared.id)
}

impl Peer {
    async fn ask(self) -> Option<Known> {
        if self.is_silent.load(Relaxed) {
            return None;
        }
        let (sender, answer) = oneshot::channel();
        self.questions.send(sender).ok()?;
        timeout(INTERVAL, answer).await.inspect_err(|_| self.is_silent.store(true, Relaxed)).ok()?.ok()?
    }
}

struct Caller {
    group: Arc<Group>,
    address: String,
    wire: Option<Wire>,
    /// When the last attempt began, if the address refused it.
    refused: Option<Time>,
}

impl Caller {
    async fn run(
        mut self,
        mut questions: mpsc::UnboundedReceiver<Answer>,
        is_silent: Arc<AtomicBool>,
        reached: Arc<Mutex<Reached>>,
    ) {
        let mut batch = Vec::new();
        // One question serves all reads that arrived before it was sent.
        while timeout(INTERVAL, questions.recv_many(&mut batch, usize::MAX)).await != Ok(0) {
            let (position, whom) = self.position().await;
            is_silent.store(position.is_none(), Relaxed);
            *reached.locked() = whom;
            for answer in batch.drain(..) {
                let _ = answer.send(position);
            }
        }
    }

    async fn position(&mut self) -> (Option<Known>, Reached) {
        let began = now();
        let refused = self.refused.take();
        match timeout(PATIENCE, self.call()).await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(answer) => answer,
            Err(Failure::Io(error)) if error.kind() == ErrorKind::ConnectionRefused => {
                if refused.is_none_or(|refused| now() > refused + WARM_UP / 2) {
                    self.group.topology().miss_positions(now());
                }
                if refused.is_none() {
                    warn_rarely(format!(
                        "peer {} refuses connections, and counts as stopped. If it runs, correct peers or the firewall: \
                         causal reads can miss its writes",
                        self.address
                    ));
                }
                self.refused = Some(began);
                (Some(Known::default()), Reached::NoNeighbour)
            }
            Err(failure) => {
                warn_rarely(format!(
                    "peer {} does not answer: {failure}. Causal reads go to the primary meanwhile. If its machine is \
                     gone for good, remove it from peers and reload",
                    self.address
                ));
                (None, Reached::Unknown(self.address.clone()))
            }
        }
    }

    async fn call(&mut self) -> Result<(Option<Known>, Reached), Failure> {
        let mut wire = match self.wire.take() {
            Some(wire) => wire,
            None => self.connect().await?,
        };
        let reply = wire.query(self.group.name.as_str()).await?;
        self.wire = Some(wire);
        // A proxy of 1.0.0 sends only the required position, which is never the lower one.
        let [required, shown] =
            [reply.rows.first(), reply.rows.last()].map(|row| row.and_then(|text| Position::parse(text)));
        let region = format!("{} ", self.group.shared.settings().config.region);
        let reached = match &reply.rows[..] {
            [_, theirs, _] if theirs.starts_with(&region) && *theirs != identity(&self.group) => {
                Reached::Neighbour(theirs.clone())
            }
            [_, _, _] => Reached::NoNeighbour,
            _ => Reached::Unknown(self.address.clone()),
        };
        Ok((required.zip(shown).map(|(required, shown)| Known { required, shown }), reached))
    }

    /// SCRAM with channel binding proves each proxy to the other, so no certificate is checked.
    async fn connect(&self) -> Result<Wire, Failure> {
        let settings = self.group.shared.settings();
        let wire = Wire::plain(TcpStream::connect(&self.address).await?)?;
        let mut wire = wire.secure(&self.address, &settings.to_peers).await?;
        let mut startup = Startup::default();
        startup.set("user", ROLE);
        startup.set(PARAMETER, "on");
        let secret = Secret::Password(settings.config.password.clone());
        log_in(&mut wire, startup, Proof::Scram { secret: &secret, is_expected: true }).await?;
        Ok(wire)
    }
}

/// Answers an authenticated peer. Each of its queries is the name of a group. Older proxies read only the first
/// and the last row, so the [`identity`] stands between them.
pub(crate) async fn answer(peer: &mut Wire, groups: &[Arc<Group>]) -> Result<(), Failure> {
    let ready = message(b'Z', &[b"I"]);
    peer.send(&ready).await?;
    while let (b'Q', body) = peer.receive().await? {
        let all = groups.iter().flat_map(Group::with_relatives);
        let named: Vec<_> =
            all.filter(|group| group.name.as_str().as_bytes() == split_string(&body).0).collect();
        let known =
            named.iter().try_fold(Known::default(), |known, group| group.topology().known(&[Some(known)]));
        let own = named.first().map_or_else(|| "-".to_owned(), |group| identity(group));
        let row = |text: &str| message(b'D', &[&[0, 1], &(text.len() as u32).to_be_bytes(), text.as_bytes()]);
        let rows = match known {
            Some(known) => {
                [known.required.to_string(), own, known.shown.to_string()].map(|text| row(&text)).concat()
            }
            None => row(""),
        };
        peer.send(&[&rows[..], &ready].concat()).await?;
    }
    Ok(())
}
