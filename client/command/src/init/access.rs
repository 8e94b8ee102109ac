//! Who may connect from where.
//!
//! PostgreSQL sees a proxy's address in place of the client's, so the proxies apply the rules. PostgreSQL then admits
//! only the cluster's own hosts, or a client could evade the rules by connecting directly.

use super::check::Check;
use super::cluster::{Cluster, Program};
use super::databases::check_name;
use ipnet::IpNet;
use serde::Deserialize;

/// A missing list matches everything.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rule {
    action: Action,
    roles: Option<Vec<String>>,
    databases: Option<Vec<String>>,
    networks: Option<Vec<String>>,
}

#[derive(PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    Allow,
    Reject,
}

impl Rule {
    fn lists(&self) -> impl Iterator<Item = (&'static str, &Vec<String>)> {
        let lists = [("roles", &self.roles), ("databases", &self.databases), ("networks", &self.networks)];
        lists.into_iter().filter_map(|(key, list)| Some((key, list.as_ref()?)))
    }

    /// Whether it matches every login that `other` does.
    fn covers(&self, other: &Rule) -> bool {
        self.lists().all(|(key, own)| {
            other.lists().any(|(other_key, items)| {
                other_key == key && items.iter().all(|item| own.iter().any(|wide| contains(wide, item)))
            })
        })
    }
}

/// Compares two networks, or two names.
fn contains(wide: &str, narrow: &str) -> bool {
    match (wide.parse::<IpNet>(), narrow.parse::<IpNet>()) {
        (Ok(wide), Ok(narrow)) => wide.contains(&narrow),
        _ => wide == narrow,
    }
}

pub fn proxy_tables(cluster: &Cluster) -> String {
    let mut text = String::new();
    for rule in &cluster.access {
        let action = if rule.action == Action::Allow { "allow" } else { "reject" };
        text += &format!("\n[[access]]\naction = \"{action}\"\n");
        text.extend(rule.lists().map(|(key, list)| format!("{key} = {list:?}\n")));
    }
    text
}

pub fn postgres_networks(cluster: &Cluster) -> Vec<String> {
    if cluster.access.is_empty() {
        return cluster.networks.clone();
    }
    let clients = cluster.hosts.iter().filter(|host| host.is_client());
    clients.filter_map(|host| Some(IpNet::from(host.ip()?).to_string())).collect()
}

/// How many of the databases this role can reach from some address. A file that lists none counts as having one.
pub fn databases_of(cluster: &Cluster, role: &str) -> usize {
    if cluster.databases.is_empty() {
        return 1;
    }
    cluster.databases.iter().filter(|database| can_connect(&cluster.access, role, &database.name)).count()
}

fn can_connect(rules: &[Rule], role: &str, database: &str) -> bool {
    let deciding = rules.iter().find(|rule| {
        includes(rule.roles.as_deref(), role)
            && includes(rule.databases.as_deref(), database)
            && (rule.action == Action::Allow || rule.networks.is_none())
    });
    deciding.map_or(rules.is_empty(), |rule| rule.action == Action::Allow)
}

fn includes(names: Option<&[String]>, name: &str) -> bool {
    names.is_none_or(|names| names.iter().any(|listed| listed == name))
}

pub fn check(check: &mut Check<'_>) {
    let cluster = check.cluster;
    if cluster.access.is_empty() {
        return;
    }
    check_enforcement(check);
    for (index, rule) in cluster.access.iter().enumerate() {
        if let Some(earlier) = cluster.access[..index].iter().position(|earlier| earlier.covers(rule)) {
            let what = format!(
                "this rule never applies, because rule {} matches first: move it up, or remove it",
                earlier + 1
            );
            check.warn(&format!("access.{index}.action"), what);
        }
        for (key, list) in rule.lists() {
            let path = format!("access.{index}.{key}");
            if list.is_empty() || list.iter().any(|item| item == "all") {
                check.report(&path, "to match all, leave the key out");
                continue;
            }
            for item in list {
                match key {
                    "roles" => {
                        check_listed(check, &path, item, cluster.logins().map(|role| &role.name).collect())
                    }
                    "databases" => check_listed(
                        check,
                        &path,
                        item,
                        cluster.databases.iter().map(|one| &one.name).collect(),
                    ),
                    _ => check_network(check, &path, item),
                }
            }
        }
    }
    if cluster.access.iter().all(|rule| rule.action == Action::Reject) {
        check.report("access", "a login that matches no rule is rejected, so nobody could connect: add a rule with action = \"allow\"");
    }
    for role in cluster.logins().filter(|role| databases_of(cluster, &role.name) == 0) {
        check.warn(
            "access",
            format!("role {} can connect to none of `databases`: add a rule that allows it", role.name),
        );
    }
}

fn check_enforcement(check: &mut Check<'_>) {
    let cluster = check.cluster;
    if !cluster.has(Program::Proxy) {
        check.report("access", "the proxies apply these rules: add \"proxy\" to `run` of a host");
    }
    if cluster.item(&["proxy", "access"]).is_some() {
        check.report("proxy.access", "this would replace [[access]]: keep one of the two");
    }
    if cluster.item(&["agent", "postgres", "networks"]).is_some() {
        check.warn(
            "agent.postgres.networks",
            "direct connections from these networks bypass [[access]]: keep applications out of them",
        );
    } else if let Some(host) = cluster.hosts.iter().find(|host| host.is_client() && host.ip().is_none()) {
        let what = format!(
            "PostgreSQL must admit only the cluster's hosts, but {} is no IP address: list the hosts' own networks in \
             `networks` under [agent.postgres]",
            host.address
        );
        check.report("access", what);
    }
}

/// Roles and databases can also be made by hand. But a misspelt name or a group role in a rule matches nobody.
fn check_listed(check: &mut Check<'_>, path: &str, name: &str, known: Vec<&String>) {
    check_name(check, path, name);
    if !known.is_empty() && !known.iter().any(|known| *known == name) {
        check.warn(path, format!("this file has no login role or database {name}, and rules match exact names, not members: check the name"));
    }
}

fn check_network(check: &mut Check<'_>, path: &str, text: &str) {
    let Ok(network) = text.parse::<IpNet>() else {
        return check.report(path, format!("expected a network like 10.0.0.0/8, got {text:?}"));
    };
    let is_admitted = check.cluster.ip_networks().any(|all| all.contains(&network) || network.contains(&all));
    if !is_admitted && !network.addr().is_loopback() {
        check.warn(path, format!("no client can connect from {network}: add it to the cluster's `networks`"));
    }
}
