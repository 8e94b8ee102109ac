//! Gives libpq the known addresses of a host name, so that it asks no name server.
//!
//! The name stays in `host`, for `verify-full` and password files. It is no last resort after the addresses: a WAL
//! receiver that hangs in a lookup cannot be ended, and would delay a promotion.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use regent_proto::transport::Host;

use crate::postgres::conninfo::{first_value, pair, pairs};

/// A connection string of the agent, split into its servers and the other parameters.
struct Parts<'a> {
    /// Each host with its port, once.
    servers: Vec<(String, String)>,
    /// The value of `hostaddr`, or nothing.
    addresses: String,
    rest: &'a str,
}

impl Parts<'_> {
    /// `None` for a string that the agent has not made, or if the operator's parameters choose the server.
    fn of(conninfo: &str) -> Option<Parts<'_>> {
        let (hosts, rest) = first_value(conninfo.strip_prefix("host=")?)?;
        let (ports, rest) = first_value(rest.strip_prefix(" port=")?)?;
        let (addresses, rest) = match rest.strip_prefix(" hostaddr=") {
            Some(rest) => first_value(rest)?,
            None => (String::new(), rest),
        };
        if pairs(rest)?.iter().any(|(name, _)| matches!(name.as_str(), "host" | "hostaddr" | "port")) {
            return None;
        }
        let servers = hosts.split(',').zip(ports.split(','));
        let mut servers: Vec<_> = servers.map(|(host, port)| (host.to_owned(), port.to_owned())).collect();
        servers.dedup();
        Some(Parts { servers, addresses, rest })
    }

    /// The string with one entry for each of the addresses of a host.
    fn with(&self, addresses_of: impl Fn(&str) -> Vec<String>) -> String {
        let (mut hosts, mut ports, mut addresses) = (Vec::new(), Vec::new(), Vec::new());
        for (host, port) in &self.servers {
            let mut known = addresses_of(host);
            if known.is_empty() {
                known.push(String::new());
            }
            for address in known {
                hosts.push(host.as_str());
                ports.push(port.as_str());
                addresses.push(address);
            }
        }
        let mut text = String::new();
        pair(&mut text, "host", &hosts.join(","));
        pair(&mut text, "port", &ports.join(","));
        if addresses.iter().any(|address| !address.is_empty()) {
            pair(&mut text, "hostaddr", &addresses.join(","));
        }
        text + self.rest
    }
}

/// The connection string with the addresses that are known now.
pub(crate) fn add(conninfo: &str) -> String {
    Parts::of(conninfo).map_or_else(|| conninfo.to_owned(), |parts| parts.with(known))
}

/// The connection string as it was before [`add`].
pub(crate) fn remove(conninfo: &str) -> String {
    Parts::of(conninfo).map_or_else(|| conninfo.to_owned(), |parts| parts.with(|_| Vec::new()))
}

/// Whether a WAL receiver should get the present addresses in place of those in its connection string. That
/// interrupts its stream. Therefore a stream that works stays, unless its next connection would need a name server.
pub(crate) fn is_outdated(conninfo: &str, is_streaming: bool) -> bool {
    let Some(parts) = Parts::of(conninfo) else { return false };
    let present: Vec<String> = parts.servers.iter().flat_map(|(host, _)| known(host)).collect();
    let given: Vec<&str> = parts.addresses.split(',').filter(|address| !address.is_empty()).collect();
    if present.is_empty() || is_streaming {
        return !present.is_empty() && given.is_empty();
    }
    let is_same_set =
        BTreeSet::from_iter(present.iter().map(String::as_str)) == BTreeSet::from_iter(given.clone());
    // libpq waits for seconds at an address that drops packets, so the first one has to be right.
    !is_same_set || present[0] != given[0]
}

/// The addresses of a name as `hostaddr` has them. A socket's directory and an IP address need none.
fn known(host: &str) -> Vec<String> {
    if host.starts_with('/') {
        return Vec::new();
    }
    let host = Host::new(host);
    if !host.is_name() {
        return Vec::new();
    }
    host.known().into_iter().map(without_port).collect()
}

fn without_port(address: SocketAddr) -> String {
    match address {
        SocketAddr::V6(address) if address.scope_id() != 0 => {
            format!("{}%{}", address.ip(), address.scope_id())
        }
        _ => address.ip().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn name_with_two_addresses(name: &str) -> Host {
        let addresses = ["[fd00::1]:0", "10.0.0.1:0"].map(|address| address.parse().unwrap());
        let host = Host::with_resolver(name, move |_| Ok(addresses.to_vec()));
        host.address().await.unwrap();
        host
    }

    #[tokio::test]
    async fn each_address_gets_an_entry_with_the_name() {
        let _host = name_with_two_addresses("a.test").await;
        for (plain, expected) in [
            (
                "host='a.test' port='1' user='u'",
                "host='a.test,a.test' port='1,1' hostaddr='fd00::1,10.0.0.1' user='u'",
            ),
            (
                "host='/relay,a.test' port='7,1'",
                "host='/relay,a.test,a.test' port='7,1,1' hostaddr=',fd00::1,10.0.0.1'",
            ),
        ] {
            assert_eq!(add(plain), expected);
            assert_eq!(add(expected), expected);
            assert_eq!(remove(expected), plain);
        }
        for unchanged in [
            "",
            "host='10.0.0.1' port='1' user='u'",
            "host='unknown.test' port='1' user='u'",
            "host='a.test' port='1' user='u' hostaddr='10.0.0.9'",
            "postgresql://a.test/db",
        ] {
            assert_eq!((add(unchanged).as_str(), remove(unchanged).as_str()), (unchanged, unchanged));
            assert!(!is_outdated(unchanged, false), "{unchanged}");
        }
    }

    #[tokio::test]
    async fn a_stream_is_interrupted_only_for_its_first_addresses() {
        let _host = name_with_two_addresses("b.test").await;
        // The string, and whether it is outdated with a stream and without one.
        for (conninfo, expected) in [
            ("host='b.test' port='1'", (true, true)),
            ("host='b.test' port='1' hostaddr='10.0.0.9'", (false, true)),
            ("host='b.test,b.test' port='1,1' hostaddr='10.0.0.1,fd00::1'", (false, true)),
            ("host='/relay,b.test,b.test' port='7,1,1' hostaddr=',fd00::1,10.0.0.1'", (false, false)),
            // After a start of the agent, the addresses in PostgreSQL are the only ones.
            ("host='unknown.test' port='1' hostaddr='10.0.0.9'", (false, false)),
        ] {
            assert_eq!((is_outdated(conninfo, true), is_outdated(conninfo, false)), expected, "{conninfo}");
        }
    }
}
