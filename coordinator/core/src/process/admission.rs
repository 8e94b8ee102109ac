//! How much of a node its callers may take.
//!
//! Nodes and agents keep the leases, and their number is known. Readers may come in any number. So readers share at
//! most a half of the node's room, and one of them gets at most a half of that. The calls of each holder of a
//! certificate are limited as well. The messages of leases and Raft do not count as calls.

use crate::time::Time;
use std::collections::BTreeMap;
use std::time::Duration;

/// The most connections of all readers. With their calls, they take about a gigabyte of memory.
const READERS: usize = 10_000;
/// The most connections of any other holder. Nodes and agents need fewer than ten, and a node one more for each
/// call that it passes on.
const OTHERS: usize = 256;
/// The most calls of a holder at a time. A watch is one as well.
const CALLS: usize = 10_000;
/// The same for a node or an agent. Their calls share threads with the leases, and an agent makes one every 2 s.
const PROCESS_CALLS: usize = 100;
/// The most calls of a holder in a second: more than one processor can answer.
const RATE: usize = 50_000;
/// The same for a node or an agent.
const PROCESS_RATE: usize = 1_000;
const SECOND: Duration = Duration::from_secs(1);

/// The kinds of callers that differ in what they may take.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A node or an agent.
    Process,
    /// An operator or an admin.
    Operator,
    Reader,
}

/// What the callers have taken. `K` names the holder of a certificate.
#[derive(Debug)]
pub struct Admission<K> {
    readers: usize,
    holders: BTreeMap<K, Taken>,
}

#[derive(Debug, Default)]
struct Taken {
    connections: usize,
    calls: usize,
    /// When the second began in which calls are counted, and their number.
    second: (Time, usize),
}

/// Why a connection or a call is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Full {
    #[error(
        "readers have {0} connections to this node, and it takes no more: call another node, or close some"
    )]
    Readers(usize),
    #[error(
        "this caller has {0} connections to this node, and may have no more: share them, or call another node"
    )]
    Connections(usize),
    #[error("this caller has {0} calls in progress at this node, and may have no more: call another node")]
    Calls(usize),
    #[error(
        "this caller has made {0} calls to this node in a second, and may make no more: call more slowly"
    )]
    Rate(usize),
}

impl<K> Default for Admission<K> {
    fn default() -> Admission<K> {
        Admission { readers: 0, holders: BTreeMap::new() }
    }
}

impl<K: Ord + Clone> Admission<K> {
    /// Adds a connection. `room` is the number of connections that the node can have at all.
    pub fn connect(&mut self, holder: &K, kind: Kind, room: usize) -> Result<(), Full> {
        let readers = READERS.min(room / 2);
        let each = if kind == Kind::Reader { readers.div_ceil(2) } else { OTHERS };
        if kind == Kind::Reader && self.readers >= readers {
            return Err(Full::Readers(self.readers));
        }
        let open = self.holders.get(holder).map_or(0, |taken| taken.connections);
        if open >= each {
            return Err(Full::Connections(open));
        }
        self.holders.entry(holder.clone()).or_default().connections += 1;
        self.readers += usize::from(kind == Kind::Reader);
        Ok(())
    }

    /// Removes a connection that was added.
    pub fn disconnect(&mut self, holder: &K, kind: Kind) {
        self.readers -= usize::from(kind == Kind::Reader);
        self.give_back(holder, |taken| taken.connections -= 1);
    }

    /// Adds a call.
    pub fn begin(&mut self, holder: &K, kind: Kind, now: Time) -> Result<(), Full> {
        let (calls, rate) = match kind {
            Kind::Process => (PROCESS_CALLS, PROCESS_RATE),
            Kind::Operator | Kind::Reader => (CALLS, RATE),
        };
        let taken = self.holders.entry(holder.clone()).or_default();
        if taken.calls >= calls {
            return Err(Full::Calls(taken.calls));
        }
        if now >= taken.second.0 + SECOND {
            taken.second = (now, 0);
        }
        if taken.second.1 >= rate {
            return Err(Full::Rate(taken.second.1));
        }
        taken.second.1 += 1;
        taken.calls += 1;
        Ok(())
    }

    /// Removes a call that was added.
    pub fn end(&mut self, holder: &K) {
        self.give_back(holder, |taken| taken.calls -= 1);
    }

    fn give_back(&mut self, holder: &K, give: impl FnOnce(&mut Taken)) {
        let Some(taken) = self.holders.get_mut(holder) else { return };
        give(taken);
        if taken.connections == 0 && taken.calls == 0 {
            self.holders.remove(holder);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Connects until this is refused, and returns the number of connections.
    fn fill(admission: &mut Admission<&'static str>, holder: &'static str, kind: Kind, room: usize) -> usize {
        (0..).take_while(|_| admission.connect(&holder, kind, room).is_ok()).count()
    }

    #[test]
    fn readers_leave_room_for_nodes_and_agents_and_for_each_other() {
        let mut admission = Admission::default();
        assert_eq!(fill(&mut admission, "shop", Kind::Reader, 1_000), 250);
        assert_eq!(admission.connect(&"shop", Kind::Reader, 1_000), Err(Full::Connections(250)));
        assert_eq!(fill(&mut admission, "search", Kind::Reader, 1_000), 250);
        assert_eq!(admission.connect(&"mail", Kind::Reader, 1_000), Err(Full::Readers(500)));
        for (holder, kind) in [("node 2", Kind::Process), ("alice", Kind::Operator)] {
            assert_eq!(fill(&mut admission, holder, kind, 1_000), OTHERS);
        }
        admission.disconnect(&"shop", Kind::Reader);
        assert_eq!(admission.connect(&"mail", Kind::Reader, 1_000), Ok(()));
        assert_eq!(fill(&mut Admission::default(), "shop", Kind::Reader, 1 << 20), READERS / 2);
    }

    #[test]
    fn a_holder_has_so_many_calls_at_a_time_and_in_a_second() {
        for (kind, calls, rate) in [
            (Kind::Reader, CALLS, RATE),
            (Kind::Operator, CALLS, RATE),
            (Kind::Process, PROCESS_CALLS, PROCESS_RATE),
        ] {
            let (mut admission, mut now) = (Admission::default(), Time::ZERO + SECOND);
            for _ in 0..calls {
                assert_eq!(admission.begin(&"shop", kind, now), Ok(()));
            }
            assert_eq!(admission.begin(&"shop", kind, now), Err(Full::Calls(calls)));
            assert_eq!(admission.begin(&"search", kind, now), Ok(()));
            (0..calls).for_each(|_| admission.end(&"shop"));
            admission.connect(&"shop", kind, 1_000).unwrap();
            now = now + SECOND;
            for _ in 0..rate {
                assert_eq!(admission.begin(&"shop", kind, now), Ok(()));
                admission.end(&"shop");
            }
            assert_eq!(admission.begin(&"shop", kind, now), Err(Full::Rate(rate)));
            assert_eq!(admission.begin(&"shop", kind, now + SECOND), Ok(()));
        }
    }

    #[test]
    fn nothing_is_kept_of_those_that_left() {
        let mut admission = Admission::default();
        admission.connect(&"shop", Kind::Reader, 10).unwrap();
        admission.begin(&"shop", Kind::Reader, Time::ZERO).unwrap();
        admission.disconnect(&"shop", Kind::Reader);
        admission.end(&"shop");
        assert!(admission.holders.is_empty() && admission.readers == 0);
    }
}
