//! The proxy's own access rules. Unlike those of `pg_hba.conf`, they see the client's address.

use crate::notice::Notice;
use crate::startup::Startup;
use ipnet::IpNet;
use std::net::IpAddr;

/// An empty list matches everything.
#[derive(Clone, Debug, Default)]
pub struct Rule {
    pub is_allowed: bool,
    pub networks: Vec<IpNet>,
    pub roles: Vec<String>,
    pub databases: Vec<String>,
}

impl Rule {
    fn matches(&self, address: IpAddr, startup: &Startup) -> bool {
        (self.networks.is_empty() || self.networks.iter().any(|network| network.contains(&address)))
            && includes(&self.roles, startup.user())
            && includes(&self.databases, startup.database())
    }
}

pub(crate) fn includes(names: &[String], name: &[u8]) -> bool {
    names.is_empty() || names.iter().any(|listed| listed.as_bytes() == name)
}

/// As in `pg_hba.conf`, the first rule that matches decides, and a login without one is refused. Without any rules,
/// all pass.
pub fn check(rules: &[Rule], address: IpAddr, startup: &Startup) -> Result<(), Notice> {
    let verdict = match rules.iter().find(|rule| rule.matches(address, startup)) {
        Some(rule) if rule.is_allowed => return Ok(()),
        None if rules.is_empty() => return Ok(()),
        Some(_) => "an access rule of regent-proxy rejects",
        None => "no access rule of regent-proxy allows",
    };
    let user = String::from_utf8_lossy(startup.user());
    let database = String::from_utf8_lossy(startup.database());
    let message = format!("{verdict} host \"{address}\", user \"{user}\", database \"{database}\"");
    Err(Notice::error("28000", message, "See [[access]] in the proxy's configuration."))
}
