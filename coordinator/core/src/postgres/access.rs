//! The rules by which PostgreSQL lets clients in, compared between two instances.
//!
//! Clients that the primary lets in must get in after a failover as well. The files of two instances may
//! differ and still let in the same clients. So rules are compared by the clients that they concern. The options of
//! a rule are not compared.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::IpAddr;

/// A rule with another method than this one lets clients in.
const REJECT: &str = "reject";
/// Stands for every database, every user or every address.
const ALL: &str = "all";
/// In the place of a database, this stands for the stream of a standby. [`ALL`] does not include it.
const REPLICATION: &str = "replication";

/// What an instance's rules allow to other machines.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug, Serialize, Deserialize)]
pub struct Access {
    /// The rules for clients, in the order of the file, also those that reject. None of them is without effect.
    pub clients: Vec<Rule>,
    /// Whether other instances may stream from this one.
    pub standbys: bool,
    /// Whether its agent reports the rules that reject. One of an earlier release does not.
    pub has_all_rules: bool,
    /// Whether an operator has written all rules.
    pub is_adopted: bool,
    /// The rules that the agent has made for its `networks`.
    pub made: Vec<Rule>,
    /// Clients that were connected lately, each as a rule without a method.
    pub seen: Vec<Rule>,
}

/// A line of `pg_hba.conf` for connections over TCP, for one database and one user.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Rule {
    /// `host`, or for example `hostssl`.
    pub kind: String,
    pub database: String,
    pub user: String,
    pub address: Address,
    /// How clients log in, for example `scram-sha-256`.
    pub method: String,
}

/// The clients of a rule, by their addresses.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Address {
    Network {
        address: IpAddr,
        /// The number of bits that count.
        prefix: u8,
    },
    /// A keyword such as `all`, or the name of a host.
    Word(String),
}

impl Access {
    /// Evaluates all rules of an instance. `user` is the role that instances connect to each other as.
    pub fn of(rules: &[Rule], user: &str) -> Access {
        let mut access = Access { has_all_rules: true, ..Access::default() };
        for (place, rule) in rules.iter().enumerate() {
            let is_replaced = rules[..place].iter().any(|earlier| earlier.covers(rule));
            if is_replaced || rule.address.is_this_machine() {
                continue;
            }
            if rule.database == REPLICATION {
                access.standbys |= rule.lets_in() && [ALL, user].contains(&&*rule.user);
            } else if rule.user != user {
                access.clients.push(rule.clone());
            }
        }
        access
    }

    pub fn has_clients(&self) -> bool {
        self.clients.iter().any(Rule::lets_in)
    }

    /// The rules for clients that get in here, and would not get into `other` in the same way.
    pub fn missing_in(&self, other: &Access) -> Vec<Rule> {
        let mut missing: Vec<Rule> = Vec::new();
        if self.clients == other.clients {
            return missing;
        }
        if !self.has_all_rules && !other.clients.iter().all(Rule::lets_in) {
            // The same rules may reject clients here.
            let clients = other.clients.iter().filter(|rule| rule.lets_in()).cloned().collect();
            return self.missing_in(&Access { clients, ..other.clone() });
        }
        for clients in self.clients_to_try(other) {
            let Some(rule) = self.deciding(&clients).filter(|rule| rule.lets_in()) else { continue };
            let is_served = other.deciding(&clients).is_some_and(|deciding| deciding.accepts(&rule.method));
            if !is_served && !missing.iter().any(|known| known.covers(&clients)) {
                missing.push(Rule { method: rule.method.clone(), ..clients });
            }
        }
        missing
    }

    /// The clients of each rule, and those parts of them for which `other` has a rule of its own.
    ///
    /// The agent lets all of its `networks` in, which does not say that they have clients. An operator's own rules need
    /// not do the same. They are compared with the clients that were seen instead.
    fn clients_to_try(&self, other: &Access) -> Vec<Rule> {
        let mut all = Vec::new();
        for rule in self.clients.iter().filter(|rule| !other.is_adopted || !self.made.contains(rule)) {
            all.push(rule.clone());
            all.extend(other.clients.iter().filter_map(|other_rule| rule.shared_with(other_rule)));
        }
        if other.is_adopted {
            let remote = self.seen.iter().filter(|client| !client.address.is_this_machine());
            all.extend(remote.filter(|client| !other.may_let_in(client)).cloned());
        }
        all
    }

    /// Whether this client may get in by a rule that only the server can evaluate.
    fn may_let_in(&self, client: &Rule) -> bool {
        let mut earlier = self.clients.iter().take_while(|rule| !rule.covers(client));
        earlier.any(|rule| rule.lets_in() && rule.widened().covers(client))
    }

    /// The first rule that matches all of these clients.
    fn deciding(&self, clients: &Rule) -> Option<&Rule> {
        self.clients.iter().find(|rule| rule.covers(clients))
    }
}

impl Rule {
    pub fn lets_in(&self) -> bool {
        self.method != REJECT
    }

    /// Whether it concerns every database and every user.
    pub fn is_for_all(&self) -> bool {
        self.database == ALL && self.user == ALL
    }

    /// The same rule with everything in the place of groups, patterns and host names.
    fn widened(&self) -> Rule {
        let mut rule = self.clone();
        for name in [&mut rule.database, &mut rule.user] {
            if name.starts_with(['+', '/']) || name.starts_with("same") {
                ALL.clone_into(name);
            }
        }
        if let Address::Word(word) = &mut rule.address {
            ALL.clone_into(word);
        }
        if rule.kind.contains("gss") {
            "host".clone_into(&mut rule.kind);
        }
        rule
    }

    /// The clients that both rules match, if there are any.
    fn shared_with(&self, other: &Rule) -> Option<Rule> {
        let shared = Rule {
            kind: narrower(&self.kind, &other.kind, "host"),
            database: narrower(&self.database, &other.database, ALL),
            user: narrower(&self.user, &other.user, ALL),
            address: if self.address.covers(&other.address) { &other.address } else { &self.address }.clone(),
            method: self.method.clone(),
        };
        other.covers(&shared).then_some(shared)
    }

    /// Whether this rule matches every client that the other one matches.
    fn covers(&self, other: &Rule) -> bool {
        let database =
            self.database == other.database || (self.database == ALL && other.database != REPLICATION);
        (self.kind == other.kind || self.kind == "host")
            && database
            && (self.user == other.user || self.user == ALL)
            && self.address.covers(&other.address)
    }

    /// Whether clients that log in by `method` can also log in by the method of this rule.
    fn accepts(&self, method: &str) -> bool {
        match self.method.as_str() {
            "trust" => true,
            // With these, the server goes by the way in which it has stored the password.
            "md5" | "password" => matches!(method, "scram-sha-256" | "md5" | "password"),
            REJECT => false,
            own => own == method,
        }
    }
}

/// The second word if the first one stands for all.
fn narrower(first: &str, second: &str, all: &str) -> String {
    if first == all { second } else { first }.to_owned()
}

impl Address {
    fn covers(&self, other: &Address) -> bool {
        match (self, other) {
            (Address::Word(word), _) if word == ALL => true,
            (Address::Network { address, prefix }, Address::Network { address: inner, prefix: longer }) => {
                prefix <= longer && network(*address, *prefix) == network(*inner, *prefix)
            }
            _ => self == other,
        }
    }

    /// Whether only clients on the server's own machine have such an address.
    fn is_this_machine(&self) -> bool {
        match self {
            Address::Network { address, prefix } => address.is_loopback() && *prefix == bits(*address),
            Address::Word(word) => word == "samehost",
        }
    }
}

fn bits(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

/// The first `prefix` bits of an address, and the length of the address.
fn network(address: IpAddr, prefix: u8) -> (u128, u8) {
    let all = match address {
        IpAddr::V4(address) => u128::from(address.to_bits()),
        IpAddr::V6(address) => address.to_bits(),
    };
    let rest = u32::from(bits(address).saturating_sub(prefix));
    (all.checked_shr(rest).unwrap_or(0), bits(address))
}

impl From<String> for Address {
    /// Reads what `Display` writes.
    fn from(text: String) -> Address {
        let network = text.split_once('/').and_then(|(address, prefix)| {
            let (address, prefix): (IpAddr, u8) = (address.parse().ok()?, prefix.parse().ok()?);
            (prefix <= bits(address)).then_some(Address::Network { address, prefix })
        });
        network.unwrap_or(Address::Word(text))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Address::Network { address, prefix } => write!(f, "{address}/{prefix}"),
            Address::Word(word) => f.write_str(word),
        }
    }
}

impl fmt::Display for Rule {
    /// Writes it as a line of `pg_hba.conf`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Rule { kind, database, user, address, method } = self;
        write!(f, "{kind} {database} {user} {address} {method}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USER: &str = "regent_replication";

    /// Reads lines of `pg_hba.conf` with one word in each column.
    fn access(lines: &[&str]) -> Access {
        let rule = |line: &&str| {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let [kind, database, user, address, method] = words.try_into().unwrap();
            let rule = Rule { kind, database, user, address: address.into(), method };
            assert_eq!(rule.to_string(), *line);
            rule
        };
        Access::of(&lines.iter().map(rule).collect::<Vec<_>>(), USER)
    }

    #[test]
    fn rules_are_compared_by_the_clients_that_they_concern() {
        let made = [
            "host replication regent_replication 10.0.0.0/8 scram-sha-256",
            "host all all 10.0.0.0/8 scram-sha-256",
        ];
        for (there, here, missing) in [
            // What the agent writes covers narrower rules with the same method.
            (&["host shop app 10.1.0.0/16 scram-sha-256"][..], &made[..], 0),
            (&["hostssl all all 10.1.2.3/32 scram-sha-256"], &made, 0),
            (&["host shop app 10.1.0.0/16 md5"], &made, 1),
            (&["host shop app 11.1.0.0/16 scram-sha-256"], &made, 1),
            (&["host shop app fd00::/8 scram-sha-256"], &made, 1),
            (&["host all all all scram-sha-256"], &made, 1),
            // An earlier rule for all of its clients replaces it.
            (&["host shop app 10.1.0.0/16 md5"], &[made[1], "host shop app 10.1.0.0/16 md5"], 1),
            (&["host shop app 10.1.0.0/16 md5"], &["host shop app 10.1.0.0/16 md5", made[1]], 0),
            (&["host all all 10.1.0.0/16 reject", "host shop app 10.1.0.0/16 md5"], &made, 0),
            (&["host shop app 10.1.0.0/16 scram-sha-256"], &["host all all 10.0.0.0/8 md5"], 0),
            (&["host shop app 10.1.0.0/16 cert"], &["host all all 0.0.0.0/0 trust"], 0),
            (&["host shop app 10.1.0.0/16 cert"], &["hostssl all all 10.1.0.0/16 cert"], 1),
            (&["host all all samenet md5"], &["host all all samenet md5"], 0),
            // An earlier rule for some of its clients replaces it for these.
            (&made, &["host all app 0.0.0.0/0 reject", made[1]], 1),
            (&made, &["hostssl shop all 10.1.0.0/16 cert", made[1]], 1),
            (&made, &["hostnossl all all all reject", made[1]], 1),
            (&made, &["host all app 11.0.0.0/8 reject", made[1]], 0),
            (&["host all app all reject", made[1]], &["host all app 10.1.0.0/16 reject", made[1]], 0),
            (&["host shop app all md5"], &["host shop app all md5", "host all app all reject", made[1]], 0),
            // Only this machine, and only other instances.
            (
                &[
                    "host all all 127.0.0.1/32 trust",
                    "host all all ::1/128 trust",
                    "host all all samehost trust",
                ],
                &[],
                0,
            ),
            (&["host postgres regent_replication 10.2.0.1/32 md5", "host replication all all md5"], &[], 0),
        ] {
            assert_eq!(access(there).missing_in(&access(here)).len(), missing, "{there:?}, {here:?}");
        }
    }

    #[test]
    fn a_rule_that_the_agent_has_made_counts_against_an_operator_only_by_its_clients() {
        let made = access(&["host all all 10.0.0.0/8 scram-sha-256"]);
        for (seen, own, is_adopted, expected) in [
            (&[][..], "host shop app 10.1.0.0/16 scram-sha-256", true, &[][..]),
            (
                &[],
                "host shop app 10.1.0.0/16 scram-sha-256",
                false,
                &["host all all 10.0.0.0/8 scram-sha-256"],
            ),
            (&["hostssl shop app 10.1.0.7/32 "], "host shop app 10.1.0.0/16 scram-sha-256", true, &[]),
            (
                &["hostssl shop app 10.1.0.7/32 ", "hostnossl books app 10.1.0.7/32 "],
                "host shop app 10.1.0.0/16 scram-sha-256",
                true,
                &["hostnossl books app 10.1.0.7/32 scram-sha-256"],
            ),
            // Only the server knows the members of a group.
            (&["hostssl shop app 10.1.0.7/32 "], "host shop +staff 10.1.0.0/16 scram-sha-256", true, &[]),
            (
                &["hostssl books app 10.1.0.7/32 "],
                "host shop +staff samenet scram-sha-256",
                true,
                &["hostssl books app 10.1.0.7/32 scram-sha-256"],
            ),
        ] {
            let primary = Access { made: made.clients.clone(), seen: access(seen).clients, ..made.clone() };
            let missing = primary.missing_in(&Access { is_adopted, ..access(&[own]) });
            assert_eq!(
                missing.iter().map(ToString::to_string).collect::<Vec<_>>(),
                expected,
                "{seen:?}, {own}"
            );
        }
    }

    #[test]
    fn rejections_that_an_earlier_agent_does_not_report_are_no_difference() {
        let file = ["host all postgres all reject", "host all all 10.0.0.0/8 md5"];
        let earlier = Access { has_all_rules: false, ..access(&file[1..]) };
        assert_eq!(earlier.missing_in(&access(&file)), []);
        assert_eq!(access(&file).missing_in(&earlier), []);
        assert_eq!(earlier.missing_in(&access(&file[..1])).len(), 1);
    }

    #[test]
    fn a_standby_needs_a_rule_of_its_own() {
        for (lines, standbys) in [
            (&["host all all all trust"][..], false),
            (&["host replication regent_replication 10.0.0.0/8 md5"], true),
            (&["host replication all 10.0.0.0/8 md5"], true),
            (&["host replication barman 10.0.0.0/8 md5"], false),
            (&["host replication all 127.0.0.1/32 md5"], false),
            (&["host replication all 10.0.0.0/8 reject", "host replication all 10.0.0.0/8 md5"], false),
        ] {
            assert_eq!(access(lines).standbys, standbys, "{lines:?}");
        }
    }
}
