//! Commits whose outcome is unknown. The control connections ask about all of them with each heartbeat.

use crate::upstream::Link;
use regent_proxy_core::position::{Lineage, Position};
use regent_proxy_core::session::Doubt;
use regent_proxy_core::topology::{Name, Topology};
pub(crate) use regent_proxy_core::verdict::Verdict;
use regent_runtime::lock::Lock;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;
use tokio::sync::oneshot;

/// The gate's limit for one question.
const MOST_ITEMS: usize = 2000;
/// A question that makes the gate read more WAL than this is not sent again while it is unanswered.
const SHORT_SCAN: u64 = 8 << 20;

struct Entry {
    /// A server that must not be asked, because its gate would end a connection that may still work.
    spared: Option<Name>,
    takes_tentative: bool,
    verdict: oneshot::Sender<Verdict>,
}

#[derive(Default)]
pub(crate) struct Doubts(Mutex<BTreeMap<Item, Entry>>);

/// An item of `regent.ask`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Item {
    since: Position,
    connection: u64,
    answers: u64,
}

impl Item {
    /// The gate terminates the backend that it is asked about. `since` is a recent position, so that it reads little WAL.
    pub fn to_terminate(connection: u64, since: Position) -> Item {
        Item { since, connection, answers: 1 }
    }

    pub fn new(doubt: Doubt, link: &Link) -> Item {
        Item { since: doubt.since, connection: link.id, answers: doubt.answers + link.hidden_answers }
    }
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:016x}/{}", self.since, self.connection, self.answers)
    }
}

/// The lineage comes last: it must be that of the primary that has answered, not of the standby that it was.
pub(crate) fn question(items: &[Item], is_tentative: bool) -> String {
    let items: Vec<_> = items.iter().map(Item::to_string).collect();
    format!(
        "SET regent_proxy.itemize = on; SET regent_proxy.receipts = on; SET regent_proxy.tentative = {is_tentative}; \
         SET regent.ask = '{}'; SHOW regent.outcomes; SHOW regent.lineage",
        items.join(" ")
    )
}

impl Doubts {
    pub fn add(&self, item: Item, spared: Option<Name>) -> oneshot::Receiver<Verdict> {
        let (verdict, receiver) = oneshot::channel();
        self.0.locked().insert(item, Entry { spared, takes_tentative: true, verdict });
        receiver
    }

    /// After a tentative verdict, or in place of one.
    pub fn add_for_final(&self, item: Item, spared: Option<Name>) -> oneshot::Receiver<Verdict> {
        let (verdict, receiver) = oneshot::channel();
        self.0.locked().insert(item, Entry { spared, takes_tentative: false, verdict });
        receiver
    }

    /// Otherwise the gate need not read its WAL until the standbys have confirmed it.
    pub fn wants_tentative(&self) -> bool {
        self.0.locked().values().any(|entry| entry.takes_tentative)
    }

    pub fn is_empty(&self) -> bool {
        self.0.locked().is_empty()
    }

    pub fn for_server(&self, name: &Name, topology: &Topology, is_asking: bool) -> Vec<Item> {
        let is_candidate = topology.ready().is_none() && topology.is_likely_successor(name);
        if !is_candidate && topology.primary() != Some(name) {
            return Vec::new();
        }
        let mut entries = self.0.locked();
        entries.retain(|_, entry| !entry.verdict.is_closed());
        let entries = entries.iter().filter(|(_, entry)| entry.spared.as_ref() != Some(name));
        let end = topology.observation(name).and_then(|observation| observation.position).unwrap_or_default();
        let items = entries.map(|(item, _)| *item);
        items
            .filter(|item| !is_asking || end.lsn.saturating_sub(item.since.lsn) < SHORT_SCAN)
            .take(MOST_ITEMS)
            .collect()
    }

    /// Takes the value of `regent.outcomes`.
    pub fn settle(&self, items: &[Item], answer: &str, lineage: Option<Lineage>) {
        let Some(Lineage { timeline, .. }) = lineage else { return };
        let mut entries = self.0.locked();
        for (item, word) in items.iter().zip(answer.split(' ')) {
            let Some(entry) = entries.get_mut(item) else { continue };
            entry.takes_tentative &= word != "unconfirmed";
            if let Some(verdict) = Verdict::read(word, timeline, entry.takes_tentative)
                && let Some(entry) = entries.remove(item)
            {
                let _ = entry.verdict.send(verdict);
            }
        }
    }
}
