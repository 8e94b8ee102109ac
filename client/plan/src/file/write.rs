//! A design as a file that gives the same design.

use crate::clients::Route;
use crate::design::{Circuit, Design, Layout, Member, Survive, distinct};
use crate::odds::{Failure, Failures};
use crate::union::Topology;
use crate::units::{list, ms};
use regent_core::ids::RegionName;
use std::fmt::Display;
use std::time::Duration;

pub fn write(design: &Design) -> String {
    let aims = &design.aims;
    let mut tables = vec![
        table("", [("cloud", design.cloud.as_ref().map(quoted)), ("nodes", Some(members(&design.nodes)))]),
        table(
            "[aims]\n",
            [
                ("rto", aims.rto.map(span)),
                ("rpo", aims.rpo.map(span)),
                ("commit", aims.commit.map(span)),
                ("read", aims.read.map(span)),
                ("users", (!aims.users.is_empty()).then(|| texts(&aims.users))),
                ("availability", aims.availability.map(|percent| quoted(format!("{percent}%")))),
                ("budget", aims.budget.map(|usd| quoted(format!("${usd}")))),
                ("survive", (aims.survive == Survive::Zone).then(|| quoted("zone"))),
                ("paths", aims.paths.map(|paths| paths.to_string())),
            ],
        ),
    ];
    for group in &design.groups {
        let (hub, direct) = match group.topology() {
            Some(Topology::Hub { hub, direct }) => {
                (Some(hub), list(direct.iter().map(|(one, other)| texts([one, other]))))
            }
            Some(Topology::Mesh) | None => (None, String::new()),
        };
        let keys = [
            ("name", Some(quoted(&group.name))),
            ("instances", Some(members(&group.instances))),
            ("electorate", group.electorate.as_deref().map(members)),
            ("writes", group.writes.map(|bytes| quoted(format!("{}kB/s", bytes.round() / 1e3)))),
            ("burst", group.burst.map(|(bytes, length)| quoted(format!("{bytes}B/s for {}ms", ms(length))))),
            ("mode", Some(quoted(group.mode_name()))),
            ("hub", hub.map(quoted)),
            ("direct", (!direct.is_empty()).then(|| format!("[{direct}]"))),
            ("failover", (group.layout == Layout::Manual).then(|| quoted("manual"))),
            ("edges", (!group.edges.is_empty()).then(|| members(&group.edges))),
            ("policy", group.policy.map(quoted)),
            ("local_sync", group.has_local_sync.then(|| "true".to_owned())),
            ("rpo", group.union_rpo.filter(|_| group.topology().is_some()).map(span)),
            ("ttl", group.ttl.map(span)),
            ("suspicion", group.suspicion.map(span)),
            ("promotion_io", group.promotion_io.map(span)),
            ("max_promotion_lag", group.max_promotion_lag.map(|bytes| quoted(format!("{bytes}B")))),
            ("cpus", Some(group.cpus.to_string())),
            ("disk", Some(quoted(format!("{}GB", group.disk / 1e9)))),
            ("restarts", Some(group.restarts.to_string())),
        ];
        tables.push(table("[[group]]\n", keys));
    }
    let regions: Vec<&RegionName> = distinct(design.regions().into_iter().chain(design.places.keys()));
    for name in regions {
        let place = design.places.get(name).cloned().unwrap_or_default();
        let keys = [
            ("name", Some(quoted(name))),
            ("is", place.is.map(quoted)),
            ("place", place.point.map(|point| format!("[{}, {}]", point.latitude, point.longitude))),
            ("instance", place.instance.map(|usd| usd.to_string())),
            ("node", place.node.map(|usd| usd.to_string())),
        ];
        tables.push(table("[[region]]\n", keys));
    }
    for ((one, other), link) in &design.links {
        let keys = [
            ("between", Some(texts([one, other]))),
            ("rtt", link.rtt.map(span)),
            ("via", link.via.as_ref().map(quoted)),
            ("transfer", link.transfer.map(|usd| usd.to_string())),
        ];
        tables.push(table("[[link]]\n", keys) + &circuit("", link.circuit));
    }
    tables.extend(surroundings(design));
    tables.retain(|table| !table.is_empty());
    tables.join("\n")
}

fn circuit(header: &str, circuit: Circuit) -> String {
    let keys = [
        ("bandwidth", circuit.bandwidth.map(|bytes| quoted(format!("{bytes}B/s")))),
        ("burst", circuit.burst.map(|bytes| quoted(format!("{bytes}B/s")))),
        ("paths", circuit.paths.map(|paths| paths.to_string())),
        ("price", circuit.price.map(|usd| usd.to_string())),
    ];
    table(header, keys)
}

fn surroundings(design: &Design) -> Vec<String> {
    let Design { clients, failures, .. } = design;
    let keys = [
        ("through", (clients.route != Route::default()).then(|| quoted(clients.route.name()))),
        ("regions", (!clients.regions.is_empty()).then(|| members(&clients.regions))),
        ("proxies", (clients.proxies > 0).then(|| clients.proxies.to_string())),
    ];
    let mut tables = vec![table("[clients]\n", keys), circuit("[network]\n", design.circuit)];
    for service in &design.services {
        let keys = [
            ("name", Some(quoted(&service.name))),
            ("price", service.price.map(|usd| usd.to_string())),
            ("traffic", service.traffic.map(|(bytes, _)| quoted(format!("{bytes}B")))),
            ("transfer", service.traffic.map(|(_, usd)| usd.to_string())),
        ];
        tables.push(table("[[service]]\n", keys));
    }
    if *failures != Failures::default() {
        let hazards = Failure::ALL.map(|failure| {
            let hazard = failures.of(failure);
            (
                failure.key(),
                Some(format!("{{ per_year = {}, repair = {} }}", hazard.per_year, span(hazard.repair))),
            )
        });
        let keys = [
            ("response", Some(span(failures.response))),
            ("failed_failovers", Some(quoted(format!("{}%", failures.failed_percent)))),
        ];
        tables.push(table("[failures]\n", hazards) + &table("", keys));
    }
    tables
}

/// Empty if no key has a value.
fn table<const KEYS: usize>(header: &str, keys: [(&str, Option<String>); KEYS]) -> String {
    let lines: String =
        keys.into_iter().filter_map(|(key, value)| Some(format!("{key} = {}\n", value?))).collect();
    if lines.is_empty() { lines } else { header.to_owned() + &lines }
}

fn quoted(text: impl Display) -> String {
    let text = text.to_string();
    let escaped = text.chars().map(|c| match c {
        '"' | '\\' | '\0'..' ' | '\u{7f}' => format!("\\u{:04x}", u32::from(c)),
        _ => c.to_string(),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

fn texts<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    format!("[{}]", list(items.into_iter().map(quoted)))
}

fn members(members: &[Member]) -> String {
    texts(members.iter().map(|member| match member.zone {
        Some(zone) => format!("{}/{zone}", member.region),
        None => member.region.to_string(),
    }))
}

fn span(span: Duration) -> String {
    quoted(format!("{}ms", ms(span)))
}
