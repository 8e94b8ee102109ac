//! The decisions about logins, without servers.

use regent_proxy_core::access;
use regent_proxy_core::hba::{Flaw, Route, Rule};
use regent_proxy_core::startup::Startup;
use regent_proxy_core::throttle::Throttle;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
const START: Duration = Duration::ZERO;

fn rule(text: &str, line: u32) -> Rule {
    let words: Vec<String> = text.split(' ').map(String::from).collect();
    let [kind, databases, roles, address, method] = words.try_into().unwrap();
    let [databases, roles] = [databases, roles].map(|list| list.split(',').map(String::from).collect());
    Rule { line, kind, databases, roles, address, method }
}

#[test]
fn rules_that_the_proxy_voids_are_found_and_those_of_the_agent_are_not() {
    let file = [
        ("host all all 127.0.0.1/32 trust", None),
        ("host replication copier 10.9.0.0/16 md5", None),
        ("hostssl all,replication copier 10.1.0.0/16 cert", None),
        ("host all,replication copier 10.1.0.0/16 reject", None),
        ("hostssl all,replication copier 10.9.0.0/16 cert", None),
        ("hostnossl all all all reject", None),
        ("host all intern all reject", None),
        ("host all app 10.9.1.0/24 reject", Some(Flaw::Bypassed)),
        ("host all app 10.8.0.0/16 reject", None),
        ("host all app .office.example reject", Some(Flaw::Unresolved)),
        ("host all admin 10.1.0.0/16 md5", Some(Flaw::Widened)),
        ("host shop app 10.1.0.30/32 md5", None),
        ("host all cron 10.1.0.30/32 trust", Some(Flaw::Trusting)),
        ("hostssl all all 10.1.0.0/16 scram-sha-256", None),
        ("hostssl all all 10.9.0.0/16 md5", None),
        ("host all +staff 0.0.0.0/0 ldap", Some(Flaw::Shadowed(14))),
        ("hostssl payroll all 10.9.0.0/16 cert", Some(Flaw::Bypassed)),
    ];
    let route = Route {
        proxy: "10.1.0.30".parse().unwrap(),
        is_encrypted: true,
        clients: &["10.9.0.0/16".parse().unwrap()],
        is_tls_required: true,
        access: &[],
    };
    let rules: Vec<Rule> = file.iter().zip(1..).map(|((text, _), line)| rule(text, line)).collect();
    for (rule, (_, expected)) in rules.iter().zip(file) {
        assert_eq!(rule.flaw(&rules, &route), expected, "{rule}");
    }
    assert_eq!(rules[5].flaw(&rules, &Route { is_tls_required: false, ..route }), Some(Flaw::Bypassed));
}

#[test]
fn access_rules_see_the_names_that_postgres_will_use() {
    let name = "x".repeat(63);
    let rules = [
        access::Rule { databases: vec![name.clone()], ..Default::default() },
        access::Rule { is_allowed: true, ..Default::default() },
    ];
    let longer = name.clone() + "y";
    for (user, database, is_allowed) in
        [("app", &*longer, false), (&longer, "", false), (&name, "shop", true)]
    {
        let mut startup = Startup::default();
        startup.set("user", user);
        startup.set("database", database);
        assert_eq!(access::check(&rules, CLIENT, &startup).is_ok(), is_allowed, "{user}, {database}");
    }
}

#[test]
fn failures_slow_only_their_source_and_only_within_bounds() {
    let mut throttle = Throttle::default();
    for expected in [0, 0, 0, 50, 100, 200, 400, 800].into_iter().chain([1000; 100]) {
        assert_eq!(throttle.delay(CLIENT, b"app", START).as_millis(), expected);
        assert!(throttle.fail(CLIENT, b"app", START).is_zero());
    }
    assert!(throttle.delay(Ipv4Addr::new(192, 0, 2, 2).into(), b"app", START).is_zero());
    assert!(throttle.delay(CLIENT, b"app", Duration::from_secs(60)).is_zero());
    assert!(throttle.delay(CLIENT, b"other", START).is_zero());
    throttle.succeed(CLIENT, b"app");
    assert!(throttle.delay(CLIENT, b"app", START).is_zero());
    assert_eq!(throttle.fail(CLIENT, b"other", START), Duration::from_secs(1));

    for other in 0..10_000 {
        throttle.fail(Ipv4Addr::from_bits(other).into(), b"app", START);
    }
    assert!(throttle.fail(CLIENT, b"other", START).is_zero(), "the table is bounded");
    assert_eq!((0..1000).filter(|_| throttle.take_line(START)).count(), 200);
    assert!(throttle.take_line(Duration::from_secs(10)));
}
