//! What the causal and the eventual port promise, judged by what their clients saw.
//!
//! Each key has one writer, whose versions increase. A read returns the highest version of a key. Each promise is a
//! lower bound on that version, as of the moment the read was sent. A version that a failover has lost sets no bound:
//! whether the mode allows a loss is the subject of [`super::lost_within`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::clock::ms_between;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    Write,
    Causal,
    Eventual,
}

/// An acknowledged write or an answered read.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Operation {
    pub kind: Kind,
    /// Of the client and its proxy.
    pub region: usize,
    /// The region of the instance that answered.
    pub server: usize,
    pub key: usize,
    /// Unique across keys; 0 if a read found none.
    pub version: u64,
    pub from_ns: u64,
    pub to_ns: u64,
}

#[derive(Clone, Copy, Debug)]
pub enum Promise {
    /// A read sees the writes that were acknowledged through any proxy of its region.
    ReadYourWrites,
    /// A read sees what earlier reads of its kind saw through any proxy of its region.
    MonotonicReads,
    /// A read sees the writes of all regions that were acknowledged longer ago than this.
    Staleness(Duration),
}

/// Returns one sentence for each read of this kind that breaks the promise. `present` has the versions that exist at
/// the end.
pub fn check(promise: Promise, kind: Kind, operations: &[Operation], present: &BTreeSet<u64>) -> Vec<String> {
    let (source, verb, grace) = match promise {
        Promise::ReadYourWrites => (Kind::Write, "acknowledged", Duration::ZERO),
        Promise::MonotonicReads => (kind, "read", Duration::ZERO),
        Promise::Staleness(limit) => (Kind::Write, "acknowledged", limit),
    };
    let mut sources: Vec<&Operation> =
        operations.iter().filter(|one| one.kind == source && present.contains(&one.version)).collect();
    sources.sort_by_key(|one| one.to_ns);
    let mut sources = sources.into_iter().peekable();
    let mut reads: Vec<&Operation> = operations.iter().filter(|one| one.kind == kind).collect();
    reads.sort_by_key(|read| read.from_ns);

    let mut bounds = BTreeMap::new();
    let mut violations = Vec::new();
    for read in reads {
        let horizon = Duration::from_nanos(read.from_ns).saturating_sub(grace);
        while let Some(earlier) = sources.next_if(|one| Duration::from_nanos(one.to_ns) < horizon) {
            let bound = bounds.entry(scope(promise, earlier)).or_insert(earlier);
            if earlier.version > bound.version {
                *bound = earlier;
            }
        }
        if let Some(bound) = bounds.get(&scope(promise, read))
            && read.version < bound.version
        {
            violations.push(format!(
                "the read of key {} at {} ns got version {}, but version {} was {verb} {:.1} ms before",
                read.key,
                read.from_ns,
                read.version,
                bound.version,
                ms_between(bound.to_ns, read.from_ns)
            ));
        }
    }
    violations
}

/// Operations bound each other if this is equal.
fn scope(promise: Promise, operation: &Operation) -> (usize, Option<usize>) {
    match promise {
        Promise::ReadYourWrites | Promise::MonotonicReads => (operation.key, Some(operation.region)),
        Promise::Staleness(_) => (operation.key, None),
    }
}
