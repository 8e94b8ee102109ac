//! The proxies in front of a group. They are shown to people, and no decision depends on them.

use serde::{Deserialize, Serialize};

/// A `regent-proxy`, as it describes itself to the primary. PostgreSQL may have cut its name and region.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Proxy {
    pub name: String,
    pub region: String,
    /// The IP address from which it connects.
    pub address: String,
    pub version: String,
    /// The number of its client sessions.
    pub sessions: u32,
    /// The end of the day on which its certificate expires, in UTC. `None` if it has none.
    pub certificate_expires_unix_ms: Option<u64>,
    /// Whether one of its pools is too small for its distance from the primary.
    #[serde(default)]
    pub has_small_pool: bool,
    /// Whether it has a causal port, and does not ask all other proxies of its region.
    #[serde(default)]
    pub lacks_peer: bool,
}

impl Proxy {
    /// A proxy without sessions and without a certificate.
    pub fn new(name: String, region: String, address: String, version: String) -> Proxy {
        Proxy {
            name,
            region,
            address,
            version,
            sessions: 0,
            certificate_expires_unix_ms: None,
            has_small_pool: false,
            lacks_peer: false,
        }
    }
}
