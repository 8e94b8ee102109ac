//! The readers, operators and admins whose certificates should be renewed. Theirs are refused after they have expired,
//! and a check of a load balancer reads no warning.

use super::identity::Holder;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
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
        let mut callers = self.locked();
        callers.remove(caller);
        if let Some(expires) = expires_unix_ms
            && callers.len() < MOST_EXPIRING
        {
            callers.insert(caller.clone(), (expires, now));
        }
    }

    /// Each by the name of its files in `regent pki`.
    pub fn all(&self, now: Instant) -> BTreeMap<String, u64> {
        let mut callers = self.locked();
        callers.retain(|_, (_, connected)| now.saturating_duration_since(*connected) < MEMORY);
        callers
            .iter()
            .map(|(caller, (expires, _))| (caller.to_string().replace('/', "."), *expires))
            .collect()
    }

    // Code that holds this lock never panics halfway, so a poisoned lock still guards valid data.
    fn locked(&self) -> MutexGuard<'_, BTreeMap<Holder, (u64, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
