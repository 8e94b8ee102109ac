//! PostgreSQL connections and logins, for the proxy and the purger. Both need single messages, which `tokio-postgres`
//! does not expose. The parsers are those of `regent-proxy-core`, and are fuzzed there.

pub mod login;
pub mod scram;
pub mod wire;
