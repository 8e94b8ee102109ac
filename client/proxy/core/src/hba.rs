//! Finds the rules of `pg_hba.conf` that do not do behind the proxy what they say, because the server sees the proxy's
//! connection in place of the client's.

use crate::access::{self, includes};
use ipnet::IpNet;
use std::fmt;
use std::net::IpAddr;

/// A row of `pg_hba_file_rules` for TCP connections.
#[derive(Clone, Debug)]
pub struct Rule {
    pub line: u32,
    /// Such as `host` or `hostssl`.
    pub kind: String,
    pub databases: Vec<String>,
    pub roles: Vec<String>,
    /// A network, a host name, or a keyword such as `all`.
    pub address: String,
    pub method: String,
}

/// The way from the clients to one server.
pub struct Route<'a> {
    /// The proxy's address, as the server sees it.
    pub proxy: IpAddr,
    /// Between proxy and server.
    pub is_encrypted: bool,
    /// Where the clients on other machines are.
    pub clients: &'a [IpNet],
    pub is_tls_required: bool,
    pub access: &'a [access::Rule],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// It matches clients, but not the proxy.
    Bypassed,
    /// The rule in this line matches the proxy first.
    Shadowed(u32),
    /// It admits certain roles or databases from one network, and through the proxy from the others too.
    Widened,
    /// It admits the proxy without a password.
    Trusting,
    /// Only the server can tell whom a host name, `samehost` or `samenet` matches.
    Unresolved,
}

impl Rule {
    fn network(&self) -> Option<IpNet> {
        self.address.parse().ok()
    }

    fn matches_proxy(&self, route: &Route) -> bool {
        let is_right_kind = match self.kind.as_str() {
            "hostssl" => route.is_encrypted,
            "hostnossl" => !route.is_encrypted,
            kind => kind != "hostgssenc",
        };
        is_right_kind
            && (self.address == "all" || self.network().is_some_and(|network| network.contains(&route.proxy)))
    }

    fn may_match_clients(&self, route: &Route) -> bool {
        if self.kind == "hostgssenc" || self.kind == "hostnossl" && route.is_tls_required {
            return false;
        }
        let Some(network) = self.network() else { return !route.clients.is_empty() };
        // Loopback is the server's machine, which has clients only if the proxy runs there.
        if network.addr().is_loopback() {
            return route.proxy.is_loopback() && route.proxy.is_ipv4() == network.addr().is_ipv4();
        }
        route.clients.iter().any(|clients| clients.contains(&network) || network.contains(clients))
    }

    /// The first rule that the server applies to the proxy for all logins that this one names.
    fn deciding<'a>(&self, rules: &'a [Rule], route: &Route) -> Option<&'a Rule> {
        rules.iter().find(|rule| {
            rule.matches_proxy(route)
                && covers(&rule.roles, &self.roles)
                && covers(&rule.databases, &self.databases)
        })
    }

    fn uses_password(&self) -> bool {
        matches!(self.method.as_str(), "scram-sha-256" | "md5")
    }

    /// Whether the two differ in nothing that matters but their addresses.
    fn is_twin(&self, other: &Rule, route: &Route) -> bool {
        (&self.roles, &self.databases) == (&other.roles, &other.databases)
            && (self.method == other.method || self.uses_password() && other.uses_password())
            && (self.kind == other.kind || route.is_tls_required)
    }

    fn is_repeated_by(&self, rule: &access::Rule) -> bool {
        let has_network = match self.network() {
            Some(network) => rule.networks.iter().any(|own| own.trunc() == network.trunc()),
            None => self.address == "all" && rule.networks.is_empty(),
        };
        let has_verdict = if rule.is_allowed { self.uses_password() } else { self.method == "reject" };
        has_network
            && has_verdict
            && self.roles.iter().all(|role| includes(&rule.roles, role.as_bytes()))
            && self.databases.iter().all(|database| includes(&rule.databases, database.as_bytes()))
    }

    /// Whether some clients get more from it than from any rule for their own address. A rule for the proxy's address
    /// alone was written for the proxy.
    fn is_widened(&self, rules: &[Rule], route: &Route) -> bool {
        let twins: Vec<IpNet> =
            rules.iter().filter(|rule| rule.is_twin(self, route)).filter_map(Rule::network).collect();
        !self.refuses_proxies()
            && (self.roles != ["all"] || self.databases != ["all"])
            && self.network().is_some_and(|network| network != route.proxy.into())
            && route.clients.iter().any(|clients| !twins.iter().any(|twin| twin.contains(clients)))
    }

    /// `rules` is the whole file, of which this rule is an element.
    pub fn flaw(&self, rules: &[Rule], route: &Route) -> Option<Flaw> {
        if self.databases == ["replication"] || route.access.iter().any(|rule| self.is_repeated_by(rule)) {
            return None;
        }
        match self.deciding(rules, route) {
            Some(rule) if std::ptr::eq(rule, self) => match self.method.as_str() {
                "trust" | "ident" if !route.clients.is_empty() => Some(Flaw::Trusting),
                _ => self.is_widened(rules, route).then_some(Flaw::Widened),
            },
            _ if !self.may_match_clients(route) || self.has_working_twin(rules, route) => None,
            Some(rule) if self.matches_proxy(route) => Some(Flaw::Shadowed(rule.line)),
            _ if self.address != "all" && self.network().is_none() => Some(Flaw::Unresolved),
            _ => Some(Flaw::Bypassed),
        }
    }

    fn has_working_twin(&self, rules: &[Rule], route: &Route) -> bool {
        match self.deciding(rules, route) {
            // The proxy has no client certificate, so `cert` rejects it too.
            Some(rule) if self.refuses_proxies() => rule.refuses_proxies(),
            Some(rule) => rule.is_twin(self, route),
            None => false,
        }
    }

    fn refuses_proxies(&self) -> bool {
        matches!(self.method.as_str(), "reject" | "cert")
    }
}

fn covers(names: &[String], others: &[String]) -> bool {
    names.iter().any(|name| name == "all") || others.iter().all(|other| names.contains(other))
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Rule { line, kind, databases, roles, address, method } = self;
        write!(
            f,
            "pg_hba.conf line {line} ({kind} {} {} {address} {method})",
            databases.join(","),
            roles.join(",")
        )
    }
}
