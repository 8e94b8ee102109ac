//! Remembers the incarnation of each peer.
//!
//! A node that lost its disk has forgotten its votes. If it came back empty under its old id, it could elect
//! a second leader for a term, or undo what was committed. So every store draws a random number when it is
//! created, its incarnation, and every message carries it. A peer that shows another incarnation than the
//! first time is refused for ever.

use super::durable::Durable;
use super::transport::Misdirected;

const PREFIX: &str = "raft/peer/";

/// The incarnations of the peers, as first seen. They are durable, so a restart does not forget them.
#[derive(Clone)]
pub struct Peers {
    seen: Durable,
    #[cfg(test)]
    pub cut: super::tests::Cut,
}

impl Peers {
    pub fn new(seen: Durable) -> Self {
        Self {
            seen,
            #[cfg(test)]
            cut: Default::default(),
        }
    }

    /// The incarnation of a peer, or 0 if it was never seen.
    pub fn incarnation(&self, node: u64) -> u64 {
        let seen = self.seen.get(&name(node)).and_then(|bytes| bytes.try_into().ok());
        seen.map_or(0, u64::from_be_bytes)
    }

    /// Accepts a peer with the known incarnation, or one that was never seen before.
    pub async fn admit(&self, node: u64, incarnation: u64) -> Result<(), Misdirected> {
        let shown = incarnation.to_be_bytes();
        match self.seen.put_new(&name(node), shown.to_vec()).await {
            Ok(Some(known)) if known != shown => {
                let expected = known.try_into().map_or(0, u64::from_be_bytes);
                Err(Misdirected::Incarnation { from: node, expected, got: incarnation })
            }
            Ok(_) => Ok(()),
            // This fails only when the store closes. Then nothing that follows is acknowledged either.
            Err(error) => {
                tracing::debug!("the incarnation of node {node} was not stored: {error}");
                Ok(())
            }
        }
    }
}

fn name(node: u64) -> String {
    format!("{PREFIX}{node}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::tests::{close, open};
    use std::sync::atomic::{AtomicU64, Ordering};

    const PEERS: u64 = 200;

    /// Shows `incarnation` under every id. The threads wait for each other before each id, so that their
    /// messages come at once. Returns how often the incarnation was admitted.
    fn admitted(peers: &Peers, incarnation: u64, arrived: &AtomicU64) -> usize {
        let admit = |node: &u64| {
            arrived.fetch_add(1, Ordering::SeqCst);
            while arrived.load(Ordering::SeqCst) < 2 * node {
                std::hint::spin_loop();
            }
            futures::executor::block_on(peers.admit(*node, incarnation)).is_ok()
        };
        (1..=PEERS).filter(admit).count()
    }

    #[test]
    fn of_two_first_messages_with_different_incarnations_one_is_admitted() {
        let dir = tempfile::tempdir().unwrap();
        let disk = open(dir.path()).unwrap();
        let (peers, arrived) = (Peers::new(disk.durable.clone()), AtomicU64::new(0));
        let (one, other) = std::thread::scope(|scope| {
            let one = scope.spawn(|| admitted(&peers, 1, &arrived));
            let other = scope.spawn(|| admitted(&peers, 2, &arrived));
            (one.join().unwrap(), other.join().unwrap())
        });
        assert_eq!(one + other, PEERS as usize, "{one} and {other}");
        close(disk);
    }
}
