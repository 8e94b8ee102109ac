//! What a design costs a month: machines, disks, and one stream from each primary to each standby.

use crate::data::{Data, Fact, Item, Used};
use crate::design::{Design, Group, distinct, pair};
use crate::units::{count, rounded, size};
use regent_core::ids::RegionName;
use serde::Serialize;

const HOURS: f64 = 730.0;
const SECONDS: f64 = HOURS * 3_600.0;
/// The cores of the machine whose price the data has.
const CORES: f64 = 4.0;

#[derive(Clone, Debug, Default)]
pub struct Bill<'a> {
    pub lines: Vec<Line>,
    /// The prices that are not known, like `disk in af-south-1`.
    pub missing: Vec<String>,
    /// The rows of the data that it rests on.
    pub rows: Vec<Used<'a>>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Line {
    pub what: String,
    /// Of the prices that are known.
    pub usd: f64,
    pub complete: bool,
}

impl<'a> Bill<'a> {
    pub fn of(design: &'a Design, data: &'a Data) -> Bill<'a> {
        let mut clerk = Clerk { design, data, bill: Bill::default() };
        design.groups.iter().for_each(|group| clerk.group(group));
        let regions =
            design.nodes.iter().map(|node| &node.region).filter(|region| !design.has_instance_in(region));
        let nodes: Vec<Option<f64>> = regions.map(|region| clerk.node(region)).collect();
        clerk.line(format!("{} without an instance", count(nodes.len(), "node")), &nodes);
        Bill { missing: distinct(clerk.bill.missing), ..clerk.bill }
    }

    /// Without what is missing.
    pub fn total(&self) -> f64 {
        rounded(self.lines.iter().map(|line| line.usd).sum(), 2)
    }
}

struct Clerk<'a> {
    design: &'a Design,
    data: &'a Data,
    bill: Bill<'a>,
}

impl<'a> Clerk<'a> {
    fn group(&mut self, group: &Group) {
        let owner = if self.design.groups.len() > 1 { format!("{}: ", group.name) } else { String::new() };
        let (mut machines, mut disks, mut streams) = (Vec::new(), Vec::new(), Vec::new());
        let home = &group.instances[0].region;
        let volume = group.writes.map(|rate| rate * SECONDS);
        for region in group.instances.iter().map(|instance| &instance.region) {
            if let Some(whole) = self.design.places.get(region).and_then(|place| place.instance) {
                machines.push(Some(whole));
            } else {
                let machine = self.price(Item::Instance, "instance in", region);
                machines.push(machine.map(|usd| usd * HOURS * f64::from(group.cpus) / CORES));
                disks.push(self.price(Item::Disk, "disk in", region).map(|usd| usd * group.disk / 1e9));
            }
            if region != home {
                streams.push(self.transfer(home, region).zip(volume).map(|(usd, bytes)| usd * bytes / 1e9));
            }
        }
        if volume.is_none() && !streams.is_empty() {
            self.bill.missing.push(format!("writes of {}", group.name));
        }
        let cores = count(group.cpus as usize, "core");
        self.line(format!("{owner}{}, {cores}", count(machines.len(), "instance")), &machines);
        self.line(format!("{owner}{}, {}", count(disks.len(), "disk"), size(group.disk)), &disks);
        let each = volume.map(|bytes| format!(", {} each", size(bytes))).unwrap_or_default();
        self.line(format!("{owner}{}{each}", count(streams.len(), "stream")), &streams);
    }

    fn node(&mut self, region: &RegionName) -> Option<f64> {
        let typed = self.design.places.get(region).and_then(|place| place.node);
        typed.or_else(|| Some(self.price(Item::Node, "node in", region)? * HOURS))
    }

    fn price(&mut self, item: Item, words: &'static str, region: &RegionName) -> Option<f64> {
        let fact = self.data.price(item, self.design.cloud(), self.design.in_cloud(region));
        self.used(fact, words, region.to_string())
    }

    /// USD for each GB. Through a hub, both ways are paid for.
    fn transfer(&mut self, from: &RegionName, to: &RegionName) -> Option<f64> {
        let design = self.design;
        let link = design.links.get(&pair(from, to));
        if let Some(usd) = link.and_then(|link| link.transfer) {
            return Some(usd);
        }
        if let Some(hub) = link.and_then(|link| link.via.as_ref()) {
            return self
                .transfer(from, hub)
                .zip(self.transfer(hub, to))
                .map(|(first, second)| first + second);
        }
        let fact = self.data.transfer(design.cloud(), design.in_cloud(from), design.in_cloud(to));
        self.used(fact, "transfer from", format!("{from} to {to}"))
    }

    fn used(&mut self, fact: Option<&'a Fact>, item: &'static str, place: String) -> Option<f64> {
        match fact {
            Some(fact) => self.bill.rows.push(Used { item, place, fact }),
            None => self.bill.missing.push(format!("{item} {place}")),
        }
        fact.map(|fact| fact.value)
    }

    fn line(&mut self, what: String, amounts: &[Option<f64>]) {
        if !amounts.is_empty() {
            let (usd, complete) = (amounts.iter().flatten().sum(), amounts.iter().all(Option::is_some));
            self.bill.lines.push(Line { what, usd, complete });
        }
    }
}
