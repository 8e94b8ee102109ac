//! The prepared statements of the extended protocol. The proxy keeps their texts and types, and prepares each one
//! again on whichever server connection first needs it.

use crate::Side;
use crate::description::{Description, FIRST_LOCAL_OID, has_local_parameter};
use crate::frame::split_string;
use crate::mutant::{self, Mutant};
use crate::sql::Kind;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

/// The memory for the texts of one role's sessions. A session with a text that did not fit cannot move.
const MOST_BYTES: usize = 64 << 20;
/// PostgreSQL tells statements apart by this many bytes of their names.
const LONGEST_NAME: usize = 63;
/// A statement that a pooled connection has not used for this many loans and executions does not pass to another client.
const LONGEST_UNUSED: u64 = 2048;

/// The texts of one role's sessions. Equal texts are stored once.
#[derive(Clone, Default)]
pub struct Texts(Arc<Mutex<Store>>);

#[derive(Default)]
struct Store {
    by_hash: BTreeMap<u64, Weak<Text>>,
    bytes: usize,
}

/// The body of a `Parse` after the name: the query and its parameter types.
pub(crate) struct Text {
    pub bytes: Box<[u8]>,
    pub hash: u64,
    is_plain: bool,
    texts: Texts,
}

impl Texts {
    /// Whether anything but this handle refers to them.
    pub fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    fn store(&self) -> MutexGuard<'_, Store> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn keep(&self, bytes: &[u8]) -> Option<Arc<Text>> {
        let hash = hash(bytes);
        // Dropping a text takes the lock, so none may be dropped while it is held.
        let mut store = self.store();
        if let Some(text) = store.by_hash.get(&hash).and_then(Weak::upgrade) {
            drop(store);
            if *text.bytes == *bytes {
                return Some(text);
            }
            drop(text);
            store = self.store();
        }
        if store.bytes + bytes.len() > MOST_BYTES {
            return None;
        }
        let query = split_string(bytes).0;
        let is_plain = query.is_ascii() && !query.contains(&b'\\');
        let text = Arc::new(Text { bytes: bytes.into(), hash, is_plain, texts: self.clone() });
        store.bytes += bytes.len();
        store.by_hash.insert(hash, Arc::downgrade(&text));
        Some(text)
    }
}

impl Drop for Text {
    fn drop(&mut self) {
        let mut store = self.texts.store();
        store.bytes -= self.bytes.len();
        // Another thread may have stored the same text again already.
        if store.by_hash.get(&self.hash).is_some_and(|text| text.strong_count() == 0) {
            store.by_hash.remove(&self.hash);
        }
    }
}

pub(crate) fn hash(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(bytes);
    hasher.finish()
}

pub(crate) fn key(name: &[u8]) -> &[u8] {
    &name[..name.len().min(LONGEST_NAME)]
}

#[derive(Clone)]
pub(crate) struct Statement {
    pub kind: Kind,
    pub text: Option<Arc<Text>>,
    /// By the first server that has parsed it.
    pub description: Arc<OnceLock<Description>>,
    /// Its type OIDs below this one are valid on the current server.
    pub oid_limit: u32,
}

impl Statement {
    pub fn new(kind: Kind, text: Option<Arc<Text>>) -> Statement {
        Statement { kind, text, description: Arc::default(), oid_limit: u32::MAX }
    }

    /// The worst that a statement or portal of unknown text can be.
    pub fn unknown() -> Statement {
        Statement::new(Kind::Script { may_begin: false }, None)
    }

    /// Whether a server that has parsed one would run the other alike. The meaning of a backslash or of other bytes
    /// than ASCII depends on settings.
    fn is_like(&self, other: &Statement) -> bool {
        let [one, two] = [self, other].map(|statement| {
            let description = statement.description.get().filter(|_| statement.oid_limit == u32::MAX)?;
            Some((&statement.text.as_ref().filter(|text| text.is_plain)?.bytes, description.hash(u32::MAX)))
        });
        Arc::ptr_eq(&self.description, &other.description) || one.is_some() && one == two
    }
}

/// A message that changes the prepared statements if it succeeds.
#[derive(Clone)]
pub(crate) enum Step {
    Parse(Vec<u8>, Statement),
    Close(Vec<u8>),
    /// Changes nothing, but has the same reply as a message of the proxy.
    Shown,
    Deallocate(Vec<u8>),
    DeallocateAll,
    /// The proxy prepares a statement again. The client does not see the reply.
    Restore(Vec<u8>),
    /// The proxy asks for a statement's types, to keep or to compare them.
    Describe(Vec<u8>, Statement),
    /// The proxy closes a statement, and may then give its name to another.
    Displace(Vec<u8>),
    /// Another message of the proxy.
    Hidden,
}

impl Step {
    /// Whether it changes what the name means to the client.
    pub fn redefines(&self, name: &[u8]) -> bool {
        match self {
            Step::Parse(key, _) | Step::Close(key) | Step::Deallocate(key) => key == name,
            Step::DeallocateAll => !name.is_empty(),
            _ => false,
        }
    }
}

/// What a server connection has under a name.
#[derive(Clone)]
struct Slot {
    /// `None` if it may be anything.
    statement: Option<Statement>,
    used: u64,
}

/// The statements of one server connection.
#[derive(Clone, Default)]
pub(crate) struct Prepared {
    /// Only names that its session has too.
    slots: BTreeMap<Vec<u8>, Slot>,
    /// Statements that the server has and the client does not.
    stale: Vec<Vec<u8>>,
    /// Counts loans and executions.
    clock: u64,
    /// The version of the session that has left it.
    version: Weak<()>,
}

/// The statements that the client believes it has. Only `DEALLOCATE ALL` and a change of region visit them all.
#[derive(Clone, Default)]
pub(crate) struct Statements {
    pub texts: Texts,
    /// The client has sent or got the OID of a user-defined type, which drivers cache.
    pub knows_local_types: bool,
    entries: BTreeMap<Vec<u8>, Statement>,
    /// How many of the named ones have no text.
    textless: usize,
    /// Replaced whenever a name loses its statement.
    version: Arc<()>,
    servers: [Prepared; 2],
}

impl Statements {
    pub fn new(texts: Texts) -> Statements {
        Statements { texts, ..Statements::default() }
    }

    /// The statement, and whether this side lacks it.
    pub fn get(&self, name: &[u8], side: Option<Side>) -> Option<(&Statement, bool)> {
        let statement = self.entries.get(name)?;
        let is_missing = side.is_some_and(|side| {
            self.servers[side as usize].slots.get(name).is_none_or(|slot| slot.statement.is_none())
        });
        Some((statement, is_missing))
    }

    pub fn count(&self) -> usize {
        self.entries.len()
    }

    pub fn can_move(&self) -> bool {
        self.textless == 0
    }

    pub fn has_all_texts(&self) -> bool {
        self.can_move() && self.entries.get(&b""[..]).is_none_or(|unnamed| unnamed.text.is_some())
    }

    pub fn note_use(&mut self, name: &[u8], side: Side) {
        let server = &mut self.servers[side as usize];
        server.clock += 1;
        if let Some(slot) = server.slots.get_mut(name) {
            slot.used = server.clock;
        }
    }

    /// What stays on this side's connection, which the session leaves.
    pub fn bequeath(&mut self, side: Side) -> Prepared {
        let mut left = std::mem::take(&mut self.servers[side as usize]);
        left.slots.remove(&b""[..]);
        left.version = Arc::downgrade(&self.version);
        left
    }

    /// Keeps those statements of a pooled connection that the client has too. The next exchange closes the others.
    pub fn inherit(&mut self, side: Side, mut left: Prepared) {
        left.clock += 1;
        if left.version.as_ptr() != Arc::as_ptr(&self.version) {
            left.slots.retain(|name, slot| {
                let is_shared =
                    self.entries.get(name).zip(slot.statement.as_ref()).is_some_and(|(own, other)| {
                        own.is_like(other) || mutant::on(Mutant::ForeignStatementKept)
                    });
                let is_kept = is_shared && left.clock - slot.used <= LONGEST_UNUSED;
                if !is_kept {
                    left.stale.push(name.clone());
                }
                is_kept
            });
        }
        self.servers[side as usize] = left;
    }

    /// The server has deallocated a statement, and the proxy does not know which.
    pub fn distrust(&mut self, side: Side) {
        self.servers[side as usize].slots.values_mut().for_each(|slot| slot.statement = None);
    }

    /// The client has been told of this step. `side` is `None` if the proxy has answered by itself.
    pub fn apply(&mut self, step: Step, side: Option<Side>) {
        match step {
            Step::Parse(name, statement) => {
                self.remove(&name, side);
                let types = statement.text.as_ref().map(|text| split_string(&text.bytes).1);
                self.knows_local_types |= types.is_some_and(has_local_parameter);
                self.textless += usize::from(!name.is_empty() && statement.text.is_none());
                self.entries.insert(name.clone(), statement);
                self.mark(&name, side, true);
            }
            Step::Close(name) | Step::Deallocate(name) => self.remove(&name, side),
            Step::DeallocateAll => {
                let names: Vec<_> = self.entries.keys().filter(|name| !name.is_empty()).cloned().collect();
                names.iter().for_each(|name| self.remove(name, side));
            }
            Step::Restore(name) | Step::Describe(name, _) => self.mark(&name, side, true),
            Step::Displace(name) => self.mark(&name, side, false),
            Step::Shown | Step::Hidden => {}
        }
    }

    /// The server may have made this step, but the client will never hear of it.
    pub fn undo(&mut self, step: Step, side: Side) {
        match step {
            Step::Parse(name, _) | Step::Close(name) | Step::Deallocate(name) | Step::Displace(name) => {
                let server = &mut self.servers[side as usize];
                server.slots.remove(&name);
                server.stale.push(name);
            }
            Step::DeallocateAll => self.distrust(side),
            Step::Restore(_) | Step::Describe(..) | Step::Shown | Step::Hidden => {}
        }
    }

    /// This side has no statements.
    pub fn forget(&mut self, side: Side) {
        self.servers[side as usize] = Prepared::default();
    }

    /// Any `Query`, also one of the proxy, destroys the unnamed statement.
    pub fn forget_unnamed(&mut self, side: Side) {
        self.mark(b"", Some(side), false);
    }

    pub fn change_region(&mut self) {
        self.version = Arc::default();
        self.entries.values_mut().for_each(|statement| statement.oid_limit = FIRST_LOCAL_OID);
    }

    /// The server has the client's statement under this name, or else anything.
    fn mark(&mut self, name: &[u8], side: Option<Side>, is_present: bool) {
        if let (Some(statement), Some(side)) = (self.entries.get(name), side) {
            let server = &mut self.servers[side as usize];
            server.clock += 1;
            let slot = Slot { statement: is_present.then(|| statement.clone()), used: server.clock };
            server.slots.insert(name.to_vec(), slot);
        }
    }

    pub fn take_stale(&mut self, side: Side) -> Vec<Vec<u8>> {
        std::mem::take(&mut self.servers[side as usize].stale)
    }

    fn remove(&mut self, name: &[u8], side: Option<Side>) {
        let Some(statement) = self.entries.remove(name) else { return };
        if !name.is_empty() {
            self.textless -= usize::from(statement.text.is_none());
            self.version = Arc::default();
        }
        for other in Side::BOTH {
            let server = &mut self.servers[other as usize];
            if server.slots.remove(name).is_some() && Some(other) != side {
                server.stale.push(name.to_vec());
            }
        }
    }
}
