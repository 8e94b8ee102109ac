//! All connections between processes of Regent: [`Dialer`] opens them, and [`accept`] takes them. [`HttpPort`] takes those
//! of load balancers, scrapers and browsers.
//!
//! With TLS, both sides show a certificate. The [`Identity`] in it names the caller. Without TLS, a caller has no
//! name that could be checked.

mod accept;
mod cause;
mod credentials;
mod dial;
mod expiring;
#[doc(hidden)]
pub mod fuzz;
mod host;
mod http;
mod identity;
mod keys;
mod log;
mod memory;
mod passed_on;
mod plain;
mod revocations;
mod stream;
mod tcp;
mod tls;
mod trust;

pub use accept::{Handshakes, accept};
pub use cause::{is_of_transport, is_unsent, reason, root_cause};
pub use credentials::{TlsError, TlsFiles};
pub use dial::{Dialer, Limits, Target, is_address};
pub use expiring::MOST_EXPIRING;
pub use host::Host;
pub use http::HttpPort;
pub use identity::{BadName, Holder, Identity, NoIdentity, PersonName, Process};
pub use keys::{MissingKey, TlsKeys};
pub use log::rarely as warn_rarely;
pub use passed_on::follow_revocations;
pub use plain::PlainPeer;
pub use stream::{Caller, Connection, Impostor, NotAccepted};
pub use tls::Tls;

/// Whether connections without TLS are possible beside those with it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TlsMode {
    #[default]
    Required,
    /// For a cluster that moves over to TLS. It protects nothing yet.
    Optional,
}
