//! The readers, operators and admins whose certificates should be renewed. Theirs are refused after they have expired,
//! and a check of a load balancer reads no warning.

use super::identity::Holder;
use crate::lock::Lock;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// A caller is named for this long after its last connection.
const MEMORY: Duration = Duration::from_secs(86_400);
/// The most callers that are named.
pub const MOST_EXPIRING: usize = 20;

/// For each caller: when its certificate expires in milliseconds since 1970, and when it last connected.
#[derive(Default)]
pub(super) struct Expiring(Mutex<BTreeMap<Holder, (u64, Instant)>>);

impl Expiring {
    /// Notes a connection. `expires_unix_ms` is `None` if its certificate needs no renewal.
    pub fn note(&self, caller: &Holder, expires_unix_ms: Option<u64>, now: Instant) {
        let mut callers = self.0.locked();
        callers.remove(caller);
        if let Some(expires) = expires_unix_ms
            && callers.len() < MOST_EXPIRING
        {
            callers.insert(caller.clone(), (expires, now));
        }
    }

    /// Each by the name of its files in `regent pki`.
    pub fn all(&self, now: Instant) -> BTreeMap<String, u64> {
        let mut callers = self.0.locked();
        callers.retain(|_, (_, connected)| now.saturating_duration_since(*connected) < MEMORY);
        callers
            .iter()
            .map(|(caller, (expires, _))| (caller.to_string().replace('/', "."), *expires))
            .collect()
    }
}
