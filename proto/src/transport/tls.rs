//! The TLS side of a process: its certificate, the authorities that it trusts, and its open connections.
//!
//! The files are read again when they change. A certificate that is revoked then loses its open connections.
//! Nothing else ends one: not its expiry, and no clock. So a process with a new certificate opens its connections
//! anew, before the former one is revoked.

use super::TlsMode;
use super::credentials::{Contents, Credentials, TlsError, TlsFiles};
use super::expiring::Expiring;
use super::identity::{Identity, Process};
use super::log;
use super::memory::Memory;
use super::passed_on::PassedOn;
use super::plain::{PlainConnection, PlainPeer, PlainPeers};
use super::revocations::List;
use super::trust::Refusal;
use crate::lock::Lock;
use crate::v1::RevocationListNumber;
use regent_core::ids::NodeId;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use webpki::KeyUsage;

/// The time between two looks at the files.
const INTERVAL: Duration = Duration::from_secs(1);
/// The shortest time between two nodes to which connections are replaced or closed. The next connection is in use by
/// then.
pub(super) const BETWEEN_NODES: Duration = Duration::from_secs(2);
const DAY: Duration = Duration::from_secs(86_400);

/// The file with the peers that have used TLS.
const PEERS: &str = "tls-peers";
/// The file with the revocation lists that nodes have passed on.
const REVOKED: &str = "tls-revoked.pem";

/// The certificate of a process, and everything that it needs to judge others. Clones share it.
#[derive(Clone)]
pub struct Tls(Arc<Shared>);

struct Shared {
    files: TlsFiles,
    memory: Memory,
    passed_on: PassedOn,
    /// Held while the credentials are replaced, so that no older list takes the place of a newer one.
    replacing: Mutex<()>,
    present: Mutex<(Contents, Arc<Credentials>)>,
    open: Mutex<Open>,
    /// Tells when the own certificate has changed.
    changes: watch::Sender<()>,
    /// Held while connections to a node are replaced or closed, because an agent always needs a majority of the nodes.
    turn: tokio::sync::Mutex<()>,
    plain: PlainPeers,
    expiring: Expiring,
    /// When the operator was last told about the own certificate.
    advised: Mutex<Option<Instant>>,
    /// The task that looks at the files.
    looking: Mutex<Option<JoinHandle<()>>>,
}

/// The open connections, by number.
#[derive(Default)]
struct Open {
    next: u64,
    connections: BTreeMap<u64, Peer>,
}

#[derive(Clone)]
struct Peer {
    chain: Vec<CertificateDer<'static>>,
    /// The node that this process has called. None if the peer has called.
    called: Option<NodeId>,
    end: CancellationToken,
}

/// An open connection. Dropping this forgets it.
pub(super) struct Registration {
    tls: Tls,
    number: u64,
    /// Cancelled when the certificate of the peer is revoked.
    pub end: CancellationToken,
}

impl Tls {
    /// Reads the files. They are read again when they change.
    ///
    /// # Errors
    /// The error names the file, and says what is wrong with it.
    pub fn load(files: TlsFiles) -> Result<Tls, TlsError> {
        let contents = files.read()?;
        let credentials = Arc::new(files.parse(&contents)?);
        Ok(Tls(Arc::new(Shared {
            files,
            memory: Memory::default(),
            passed_on: PassedOn::default(),
            replacing: Mutex::default(),
            present: Mutex::new((contents, credentials)),
            open: Mutex::default(),
            changes: watch::Sender::new(()),
            turn: tokio::sync::Mutex::default(),
            plain: PlainPeers::default(),
            expiring: Expiring::default(),
            advised: Mutex::default(),
            looking: Mutex::default(),
        })))
    }

    /// Reads in this directory which peers have used TLS, and writes nothing there.
    ///
    /// # Errors
    /// The file with them cannot be read.
    pub fn recall(&self, dir: &Path) -> Result<(), TlsError> {
        self.0.memory.recall(&dir.join(PEERS))
    }

    /// Keeps in this directory which peers have used TLS, and the revocation lists from other nodes. Goes on with
    /// what is there. Without this, only the process knows.
    ///
    /// # Errors
    /// The file with the peers cannot be read. It then stays as it is.
    pub fn remember_in(&self, dir: &Path) -> Result<(), TlsError> {
        self.0.memory.keep_in(dir.join(PEERS))?;
        self.0.passed_on.keep_in(dir.join(REVOKED));
        if let Err(error) = self.apply_passed_on() {
            log::rarely(error.to_string());
        }
        Ok(())
    }

    /// Where it is kept in this directory which peers have used TLS, if any has. `None` also if the directory cannot be
    /// read, about which others complain.
    pub fn memory_in(dir: &Path) -> Option<PathBuf> {
        let memory = dir.join(PEERS);
        let has_names =
            std::fs::read(&memory).map_or_else(|_| memory.exists(), |text| !text.trim_ascii().is_empty());
        has_names.then_some(memory)
    }

    /// The name in the certificate of this process.
    pub fn identity(&self) -> Identity {
        self.credentials().own.clone()
    }

    pub fn expires_unix_ms(&self) -> u64 {
        self.credentials().expires.as_secs().saturating_mul(1_000)
    }

    /// Whether the certificate of this process should be renewed.
    pub fn needs_renewal(&self) -> bool {
        self.credentials().needs_renewal()
    }

    /// The peers that have connected without TLS in the last day, while that is optional. Each has the time since its
    /// last connection, which is zero while it is connected. Nodes and agents that have used TLS as well are left out.
    pub fn plain_peers(&self, now: Instant) -> BTreeMap<PlainPeer, Duration> {
        let mut peers = self.0.plain.seen(now);
        peers.retain(|peer, _| !peer.process.as_ref().is_some_and(|process| self.remembers(process)));
        peers
    }

    /// The readers, operators and admins that have connected in the last day with a certificate that should be renewed.
    /// Each has the name of its files in `regent pki`, and the time of the expiry in milliseconds since 1970.
    pub fn expiring_callers(&self) -> BTreeMap<String, u64> {
        self.0.expiring.all(Instant::now())
    }

    pub(super) fn note_plain(&self, address: IpAddr) -> Arc<PlainConnection> {
        self.0.plain.add(address)
    }

    pub fn mode(&self) -> TlsMode {
        self.0.files.mode
    }

    /// Whether this peer has used TLS before. Then it must do so again.
    pub fn remembers(&self, process: &Process) -> bool {
        self.0.memory.has(process)
    }

    /// Reads the files again, if they have changed. Returns whether they had.
    pub fn look(&self) -> Result<bool, TlsError> {
        self.0.memory.read_again();
        self.replace(Some(self.0.files.read()?))
    }

    /// Takes over revocation lists, each as DER, if an authority of this process has signed them and they are newer.
    pub fn take_over(&self, lists: &[Vec<u8>]) {
        let known = self.known_lists();
        let newer = |list: &List| list.is_newer_than(&known);
        let newer: Vec<List> = lists.iter().filter_map(|list| List::read(list)).filter(newer).collect();
        let present = self.0.present.locked().0.clone();
        let accepted = self.0.files.signed(&present, newer);
        if accepted.is_empty() {
            return;
        }
        self.0.passed_on.add(accepted);
        match self.apply_passed_on() {
            Ok(_) => {
                let revoked = self.credentials().revoked;
                tracing::info!(
                    "a newer revocation list from another node is in force (revoked certificates: {revoked})"
                );
            }
            Err(error) => {
                log::rarely(format!("a revocation list from another node is not in force: {error}"))
            }
        }
        self.0.passed_on.write();
    }

    /// Puts the lists in force that nodes have passed on. The other files stay as they are: one that cannot be
    /// read must not delay a revocation.
    fn apply_passed_on(&self) -> Result<bool, TlsError> {
        self.replace(None)
    }

    /// The numbers of the revocation lists in force.
    pub(super) fn known_lists(&self) -> Vec<RevocationListNumber> {
        self.credentials().lists.iter().map(List::number).collect()
    }

    /// The revocation lists, each as DER, that are newer than these.
    pub fn lists_newer_than(&self, known: &[RevocationListNumber]) -> Vec<Vec<u8>> {
        let now = self.credentials();
        now.lists.iter().filter(|list| list.is_newer_than(known)).map(|list| list.der.clone()).collect()
    }

    /// Goes on with these files, or else with the present ones, and with the lists that nodes have passed on.
    /// Returns whether anything has changed.
    fn replace(&self, files: Option<Contents>) -> Result<bool, TlsError> {
        let _replacing = self.0.replacing.locked();
        let mut contents = files.unwrap_or_else(|| self.0.present.locked().0.clone());
        contents.passed_on = self.0.passed_on.all();
        if self.0.present.locked().0 == contents {
            return Ok(false);
        }
        let credentials = Arc::new(self.0.files.parse(&contents)?);
        self.expect_same_process(&credentials.own)?;
        let is_new = self.0.present.locked().0.cert != contents.cert;
        let news = self.0.present.locked().0.news(&contents, &credentials);
        *self.0.present.locked() = (contents, credentials);
        news.iter().for_each(|line| tracing::info!("{line}"));
        *self.0.advised.locked() = None;
        if is_new {
            self.0.changes.send_replace(());
        }
        self.end_revoked();
        Ok(true)
    }

    /// Other nodes would refuse a process that changes its name, and it would lose all of its connections.
    fn expect_same_process(&self, got: &Identity) -> Result<(), TlsError> {
        let expected = self.identity();
        if *got == expected || !expected.is_process() {
            return Ok(());
        }
        let problem = format!(
            "expected the certificate of {expected}, got that of {got}: copy the right one, or restart this process if \
             its name has changed"
        );
        Err(TlsError::Certificate { file: self.0.files.cert.clone(), problem })
    }

    /// Tells when the certificate of this process changes, from now on.
    pub(super) fn changes(&self) -> watch::Receiver<()> {
        self.0.changes.subscribe()
    }

    /// Waits until no other connection to a node is being replaced. The next one waits for the end of the guard.
    pub(super) async fn turn(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.0.turn.lock().await
    }

    /// Looks at the files from now on, if nothing does yet. The task ends with the last clone.
    pub(super) fn keep_looking(&self) {
        let mut looking = self.0.looking.locked();
        // A task ends with the runtime that it was started in.
        if looking.as_ref().is_none_or(JoinHandle::is_finished) {
            let shared = Arc::downgrade(&self.0);
            *looking = Some(tokio::spawn(async move {
                loop {
                    tokio::time::sleep(INTERVAL).await;
                    let Some(shared) = shared.upgrade() else { break };
                    // On a thread of its own: a disk that hangs must not stop the process.
                    let look = move || {
                        let tls = Tls(shared);
                        tls.advise();
                        tls.look()
                    };
                    let looked = tokio::task::spawn_blocking(look).await;
                    if let Ok(Err(error)) = looked {
                        log::rarely(format!("{error}. The former files stay in force"));
                    }
                }
            }));
        }
    }

    pub(super) fn credentials(&self) -> Arc<Credentials> {
        self.0.present.locked().1.clone()
    }

    /// Notes a connection that was opened with these credentials, to the node `called` or by the peer.
    pub(super) fn register(
        &self,
        with: &Arc<Credentials>,
        chain: Vec<CertificateDer<'static>>,
        called: Option<NodeId>,
        identity: &Identity,
    ) -> Registration {
        if identity.holder.process().is_some_and(|process| self.0.memory.note(&process)) {
            let tls = self.clone();
            drop(tokio::task::spawn_blocking(move || tls.0.memory.write()));
        }
        if !identity.is_process() {
            self.0.expiring.note(&identity.holder, with.ending_unix_ms(&chain), Instant::now());
        }
        let peer = Peer { chain, called, end: CancellationToken::new() };
        let end = peer.end.clone();
        let mut open = self.0.open.locked();
        open.next += 1;
        let number = open.next;
        open.connections.insert(number, peer.clone());
        drop(open);
        // The certificate may have been revoked during the handshake.
        let now = self.credentials();
        if !Arc::ptr_eq(&now, with) {
            peer.end_if_revoked(&now);
        }
        Registration { tls: self.clone(), number, end }
    }

    /// Says once a day what the operator has to do about the own certificate and its key.
    fn advise(&self) {
        let Some(advice) = self.advice() else { return };
        let mut advised = self.0.advised.locked();
        if advised.is_none_or(|last| last.elapsed() > DAY) {
            tracing::warn!("{advice}");
            *advised = Some(Instant::now());
        }
    }

    /// What the operator has to do about the certificate of this process, or else about its key, if anything.
    pub fn advice(&self) -> Option<String> {
        let now = self.credentials();
        let Credentials { own, own_is_revoked, .. } = &*now;
        let left = now.left();
        if *own_is_revoked {
            Some(format!("the certificate {own} is revoked: ask for another one"))
        } else if now.valid_from > UnixTime::now() {
            Some(format!("the certificate {own} is not valid yet: correct the clock of this machine"))
        } else if left.is_zero() {
            Some(format!("the certificate {own} has expired: renew it"))
        } else if now.needs_renewal() {
            let days = left.as_secs() / DAY.as_secs() + 1;
            let unit = if days == 1 { "day" } else { "days" };
            Some(format!("the certificate {own} expires within {days} {unit}: renew it"))
        } else {
            self.0.files.advice()
        }
    }

    /// Closes the connections with revoked certificates. If several nodes have got new certificates and the former
    /// ones are revoked together, this process leaves one node after the other.
    fn end_revoked(&self) {
        let now = self.credentials();
        let (callers, called): (Vec<Peer>, Vec<Peer>) =
            self.0.open.locked().connections.values().cloned().partition(|peer| peer.called.is_none());
        callers.iter().for_each(|peer| peer.end_if_revoked(&now));
        let revoked = called.iter().filter(|peer| peer.refusal(&now).is_some());
        let nodes: BTreeSet<NodeId> = revoked.filter_map(|peer| peer.called).collect();
        for node in nodes {
            let tls = self.clone();
            tokio::spawn(async move {
                let _turn = tls.turn().await;
                tls.leave_revoked(node);
                tokio::time::sleep(BETWEEN_NODES).await;
            });
        }
    }

    fn leave_revoked(&self, node: NodeId) {
        let now = self.credentials();
        let of_node = |peer: &&Peer| peer.called == Some(node);
        let peers: Vec<Peer> = self.0.open.locked().connections.values().filter(of_node).cloned().collect();
        peers.iter().for_each(|peer| peer.end_if_revoked(&now));
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.tls.0.open.locked().connections.remove(&self.number);
    }
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Tls({})", self.identity())
    }
}

impl Peer {
    /// Why the connection has to end, if the certificate is revoked.
    fn refusal(&self, now: &Credentials) -> Option<Refusal> {
        let usage = if self.called.is_some() { KeyUsage::server_auth() } else { KeyUsage::client_auth() };
        let judged = now.trust.judge(&self.chain, usage, UnixTime::now());
        judged.err().filter(|refusal| matches!(refusal, Refusal::Revoked(_)))
    }

    fn end_if_revoked(&self, now: &Credentials) {
        if let Some(refusal) = self.refusal(now) {
            tracing::warn!("a connection is closed: {refusal}");
            self.end.cancel();
        }
    }
}
