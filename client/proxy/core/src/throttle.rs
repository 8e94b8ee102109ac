//! Slows the guessing of passwords. Nobody is locked out, and no source can slow another.

use crate::Time;
use ipnet::IpNet;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// So many failures may be typing mistakes.
const FREE_FAILURES: u32 = 3;
const FIRST_DELAY: Duration = Duration::from_millis(50);
/// Below libpq's shortest `connect_timeout`, and the patience of a peer.
const LONGEST_DELAY: Duration = Duration::from_secs(1);
/// Failures are forgotten after this time without one.
const MEMORY: Duration = Duration::from_secs(60);
/// In each of the two generations.
const MOST_RECORDS: usize = 8192;
const LOG_PERIOD: Duration = Duration::from_secs(10);
const MOST_LINES: u32 = 200;

/// A source and a role. The empty name, which no role has, stands for all roles.
type Key = (IpNet, Vec<u8>);

#[derive(Default)]
pub struct Throttle {
    /// The number of failures, and the time of the last. When it is full, it replaces `older`.
    recent: BTreeMap<Key, (u32, Time)>,
    older: BTreeMap<Key, (u32, Time)>,
    period_end: Time,
    lines: u32,
}

impl Throttle {
    /// The wait before a password is checked. It applies to the right one too, because a guesser would otherwise hang
    /// up on any answer that is late.
    pub fn delay(&self, address: IpAddr, role: &[u8], now: Time) -> Duration {
        match self.failures(&key(address, role), now).checked_sub(FREE_FAILURES) {
            Some(excess) => LONGEST_DELAY.min(FIRST_DELAY * 2_u32.saturating_pow(excess)),
            None => Duration::ZERO,
        }
    }

    /// Returns a further wait before the refusal, for an address that tries many roles.
    pub fn fail(&mut self, address: IpAddr, role: &[u8], now: Time) -> Duration {
        let wait = self.delay(address, b"", now).saturating_sub(self.delay(address, role, now));
        if self.recent.len() >= MOST_RECORDS {
            self.older = std::mem::take(&mut self.recent);
        }
        for key in [key(address, role), key(address, b"")] {
            let failures = self.failures(&key, now).saturating_add(1);
            self.recent.insert(key, (failures, now));
        }
        wait
    }

    pub fn succeed(&mut self, address: IpAddr, role: &[u8]) {
        let key = key(address, role);
        self.recent.remove(&key);
        self.older.remove(&key);
    }

    /// Whether the log has room for one more failure.
    pub fn take_line(&mut self, now: Time) -> bool {
        if now >= self.period_end {
            self.period_end = now + LOG_PERIOD;
            self.lines = 0;
        }
        self.lines = self.lines.saturating_add(1);
        self.lines <= MOST_LINES
    }

    fn failures(&self, key: &Key, now: Time) -> u32 {
        match self.recent.get(key).or_else(|| self.older.get(key)) {
            Some((failures, last)) if now < *last + MEMORY => *failures,
            _ => 0,
        }
    }
}

/// One IPv6 host can use any address of its /64.
fn key(address: IpAddr, role: &[u8]) -> Key {
    (IpNet::new_assert(address, if address.is_ipv4() { 32 } else { 64 }).trunc(), role.to_vec())
}
