//! The file of a design. `docs/planning.md` has its keys.

mod keys;
mod write;

pub use write::write;

use crate::data::{Data, Point, check_round_trip};
use crate::design::{Aims, Design, Group, Link, Member, Place, distinct, pair};
use crate::units::{PERCENT, RATE, SIZE, USD, list, ms, parse_span};
use keys::{AimKeys, EXAMPLES, GroupKeys, Keys, LinkKeys, RegionKeys};
use regent_config::{Document, Places, Problem, Problems, nearest};
use regent_core::ids::{GroupName, RegionName};
use regent_core::log::command::Terms;
use regent_core::log::replication::{Mode, check_numbers};
use regent_core::log::state::{MAX_INSTANCES, MAX_WITNESSES, check_terms};
use std::fmt::Display;

const MOST_GROUPS: usize = 2_000;
const MOST_REGIONS: usize = 100;
const MOST_PROBLEMS: usize = 20;

/// Reads a design, or says what is wrong with it.
pub fn read(file: &str, bytes: &[u8], data: &Data) -> Result<Design, Problems> {
    read_into(file, bytes, data, None)
}

/// Adds what a cluster does not know of itself: the cloud, prices, sizes and aims. Where the file says something else
/// than the cluster, the cluster counts.
pub fn read_beside(file: &str, bytes: &[u8], data: &Data, cluster: Design) -> Result<Design, Problems> {
    read_into(file, bytes, data, Some(cluster))
}

fn read_into(file: &str, bytes: &[u8], data: &Data, cluster: Option<Design>) -> Result<Design, Problems> {
    let document = Document::parse(file, bytes, EXAMPLES)?;
    let keys: Keys = document.read().map_err(with_hints)?;
    if keys.group.len() > MOST_GROUPS || keys.region.len() > MOST_REGIONS {
        let what =
            format!("a design has at most {MOST_GROUPS} groups and {MOST_REGIONS} regions: split the file");
        return Err(document.places().problem("", what).into());
    }
    let is_running = cluster.is_some();
    let design = cluster.unwrap_or_else(|| Design { name: file.to_owned(), ..Design::default() });
    let mut reader =
        Reader { data, places: document.places(), design, regions: Vec::new(), problems: Vec::new() };
    reader.cloud(keys.cloud.as_deref());
    for (index, region) in keys.region.iter().enumerate() {
        reader.place(&format!("region.{index}"), region);
    }
    // Without its cloud or its place, each use of a region would be another problem.
    if reader.problems.is_empty() {
        if is_running {
            reader.running_groups(&keys.group)
        } else {
            reader.groups_and_nodes(&keys)
        }
        reader.links(&keys.link);
        reader.aims(&keys.aims);
    }
    reader.problems.truncate(MOST_PROBLEMS);
    if reader.problems.is_empty() { Ok(reader.design) } else { Err(Problems(distinct(reader.problems))) }
}

/// Two slips with the tables of TOML.
fn with_hints(mut problems: Problems) -> Problems {
    for Problem { key, what, .. } in &mut problems.0 {
        match key.split_once('.') {
            None if ["group", "region", "link"].contains(&key.as_str()) => {
                *what = format!("write each as a table [[{key}]]")
            }
            Some((_, name @ ("cloud" | "nodes"))) => {
                *what = format!("move {name} to the top of the file, above all tables")
            }
            _ => {}
        }
    }
    problems
}

/// The region that a name means: one of the design, or of its cloud.
pub(crate) fn region(design: &Design, data: &Data, name: &str) -> Result<RegionName, String> {
    let clouds = data.clouds();
    let own = design.places.keys().chain(design.regions()).map(RegionName::as_str);
    let names: Vec<&str> = own.chain(clouds.get(design.cloud()).into_iter().flatten().copied()).collect();
    if names.contains(&name) {
        return RegionName::new(name).map_err(|error| error.to_string());
    }
    let other_cloud = clouds.iter().find(|(_, regions)| regions.contains(name)).map(|(cloud, _)| cloud);
    Err(match (other_cloud, nearest(&name.to_lowercase(), names)) {
        (Some(cloud), _) if design.cloud.is_none() => {
            format!("{name} is a region of {cloud}: put cloud = \"{cloud}\" at the top of the file")
        }
        (Some(cloud), _) => format!("{name} is a region of {cloud}, and not of {}", design.cloud()),
        (None, Some(meant)) => format!("there is no region {name:?}: did you mean {meant}?"),
        (None, None) => {
            format!("there is no region {name:?}. A [[region]] with this name describes a place of your own")
        }
    })
}

pub(crate) fn mode(text: &str) -> Result<Mode, String> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let mode = words.join(" ").parse::<Mode>().map_err(|error| error.to_string())?;
    check_numbers(mode).map(|()| mode).map_err(|error| error.to_string())
}

struct Reader<'a> {
    data: &'a Data,
    places: Places,
    design: Design,
    /// The names that were found already.
    regions: Vec<RegionName>,
    problems: Vec<Problem>,
}

impl Reader<'_> {
    fn wrong(&mut self, path: &str, what: impl Display) {
        self.problems.push(self.places.problem(path, what.to_string()));
    }

    fn checked<T>(&mut self, path: &str, result: Result<T, impl Display>) -> Option<T> {
        result.map_err(|what| self.wrong(path, what)).ok()
    }

    fn value<T, E: Display>(
        &mut self,
        (table, key): (&str, &str),
        text: &Option<String>,
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> Option<T> {
        self.checked(&format!("{table}.{key}"), parse(text.as_deref()?))
    }

    fn region(&mut self, path: &str, name: &str) -> Option<RegionName> {
        if let Some(region) = self.regions.iter().find(|region| region.as_str() == name) {
            return Some(region.clone());
        }
        let found = self.checked(path, region(&self.design, self.data, name));
        self.regions.extend(found.clone());
        found
    }

    /// `None` if a name is wrong.
    fn members(&mut self, path: &str, names: &[String], most: usize) -> Option<Vec<Member>> {
        if !(1..=most).contains(&names.len()) {
            let example = "[\"us-east-1\", \"us-west-2\", \"eu-west-1\"]";
            self.wrong(path, format!("expected 1 to {most} regions, like {example}, got {}", names.len()));
            return None;
        }
        let regions =
            names.iter().enumerate().map(|(index, name)| self.region(&format!("{path}.{index}"), name));
        regions.collect::<Vec<_>>().into_iter().map(|region| region.map(Member::new)).collect()
    }

    fn cloud(&mut self, name: Option<&str>) {
        let Some(name) = name.map(str::to_lowercase) else { return };
        let clouds = self.data.clouds();
        if !clouds.contains_key(name.as_str()) {
            let what = format!("there is no data for {name:?}. The clouds are {}", list(clouds.keys()));
            self.wrong("cloud", what + "; --rtt and --prices add others");
        }
        self.design.cloud = Some(name);
    }

    fn place(&mut self, path: &str, keys: &RegionKeys) {
        let Some(name) = self.checked(&format!("{path}.name"), RegionName::new(&*keys.name)) else { return };
        let of_cloud = Design { cloud: self.design.cloud.clone(), ..Design::default() };
        let data = self.data;
        let place = Place {
            is: self.value((path, "is"), &keys.is, |name| region(&of_cloud, data, name).map(String::from)),
            point: keys.place.as_ref().and_then(|place| self.checked(&format!("{path}.place"), point(place))),
            instance: self.value((path, "instance"), &keys.instance, |text| USD.parse(text)),
            node: self.value((path, "node"), &keys.node, |text| USD.parse(text)),
        };
        if self.design.places.insert(name.clone(), place).is_some() {
            self.wrong(&format!("{path}.name"), format!("region {name} is described twice"));
        }
    }

    fn groups_and_nodes(&mut self, keys: &Keys) {
        if keys.group.is_empty() {
            self.wrong(
                "group",
                "missing. A design has at least one [[group]]: `regent plan --example` prints a file",
            );
        }
        for (index, group) in keys.group.iter().enumerate() {
            self.group(&format!("group.{index}"), group);
        }
        let with_instance = self.design.groups.iter().flat_map(|group| group.instances.clone());
        self.design.nodes = distinct(with_instance);
        if let Some(names) = &keys.nodes {
            self.design.nodes = self.members("nodes", names, MAX_WITNESSES).unwrap_or_default();
        } else if self.design.nodes.len() > MAX_WITNESSES {
            self.wrong(
                "nodes",
                format!("missing: at most {MAX_WITNESSES} regions can have a node, so name them"),
            );
        }
        if self.problems.is_empty() {
            (0..keys.group.len()).for_each(|index| self.check_electorate(index));
        }
    }

    fn check_electorate(&mut self, index: usize) {
        let mut nodes = self.design.nodes.clone();
        for witness in self.design.groups[index].electorate.clone().unwrap_or_default() {
            match nodes.iter().position(|node| *node == witness) {
                Some(place) => drop(nodes.remove(place)),
                None => {
                    let what = format!(
                        "it has more nodes in {} than the design: add one to `nodes`",
                        witness.region
                    );
                    self.wrong(&format!("group.{index}.electorate"), what);
                }
            }
        }
    }

    fn group(&mut self, path: &str, keys: &GroupKeys) {
        let name = self.checked(&format!("{path}.name"), GroupName::new(&*keys.name));
        let instances = self.members(&format!("{path}.instances"), &keys.instances, MAX_INSTANCES);
        let Some((name, instances)) = name.zip(instances) else { return };
        if self.design.groups.iter().any(|group| group.name == name) {
            self.wrong(&format!("{path}.name"), format!("there are two groups {name}"));
        }
        let electorate = keys.electorate.as_ref();
        let mut group = Group {
            electorate: electorate
                .and_then(|names| self.members(&format!("{path}.electorate"), names, MAX_WITNESSES)),
            mode: self.value((path, "mode"), &keys.mode, mode).unwrap_or(Mode::Async),
            policy: self.value((path, "policy"), &keys.policy, str::parse),
            ttl: self.value((path, "ttl"), &keys.ttl, parse_span),
            suspicion: self.value((path, "suspicion"), &keys.suspicion, parse_span),
            max_promotion_lag: self.value((path, "max_promotion_lag"), &keys.max_promotion_lag, |text| {
                SIZE.parse(text).map(|bytes| bytes as u64)
            }),
            ..Group::new(name, instances)
        };
        self.checked(&format!("{path}.mode"), group.check_mode(group.mode));
        let terms = Terms::of_new_group(group.mode, group.ttl);
        self.checked(
            path,
            check_terms(&terms.clone().with_suspicion(group.suspicion.unwrap_or(terms.suspicion))),
        );
        self.sizes(path, keys, &mut group);
        self.design.groups.push(group);
    }

    fn sizes(&mut self, path: &str, keys: &GroupKeys, group: &mut Group) {
        group.writes = self.value((path, "writes"), &keys.writes, |text| RATE.parse(text)).or(group.writes);
        group.disk = self.value((path, "disk"), &keys.disk, |text| SIZE.parse(text)).unwrap_or(group.disk);
        group.restarts = keys.restarts.map_or(group.restarts, u32::from);
        group.cpus = keys.cpus.map_or(group.cpus, u32::from);
        if group.cpus == 0 {
            self.wrong(&format!("{path}.cpus"), "expected at least 1");
        }
    }

    fn running_groups(&mut self, groups: &[GroupKeys]) {
        for (index, keys) in groups.iter().enumerate() {
            let Some(place) = self.design.groups.iter().position(|group| group.name.as_str() == keys.name)
            else {
                let what = format!("the cluster has no group {:?} with an instance", keys.name);
                self.wrong(&format!("group.{index}.name"), what);
                continue;
            };
            let mut group = self.design.groups[place].clone();
            self.sizes(&format!("group.{index}"), keys, &mut group);
            self.design.groups[place] = group;
        }
    }

    fn links(&mut self, links: &[LinkKeys]) {
        let mut read = Vec::new();
        for (index, keys) in links.iter().enumerate() {
            let path = format!("link.{index}");
            let Some((one, other, mut link)) = self.link(&path, keys) else { continue };
            let ends = pair(&one, &other);
            if read.iter().any(|(_, earlier)| *earlier == ends) {
                self.wrong(&path, format!("there are two links between {one} and {other}"));
            }
            if let Some(measured) = self.design.links.get(&ends).filter(|link| link.is_measured) {
                (link.rtt, link.is_measured) = (measured.rtt, true);
            }
            self.design.links.insert(ends.clone(), link);
            read.push((path, ends));
        }
        for (path, ends) in read {
            let Some(hub) = self.design.links[&ends].via.clone() else { continue };
            let legs = [&ends.0, &ends.1].map(|end| self.design.links.get(&pair(end, &hub)));
            if hub == ends.0 || hub == ends.1 || legs.into_iter().flatten().any(|leg| leg.via.is_some()) {
                self.wrong(
                    &format!("{path}.via"),
                    "a hub is a third region, and has direct links to both ends",
                );
            }
        }
    }

    fn link(&mut self, path: &str, keys: &LinkKeys) -> Option<(RegionName, RegionName, Link)> {
        let between = format!("{path}.between");
        let [one, other] = distinct(&keys.between)[..] else {
            self.wrong(&between, "expected two different regions, like [\"us-east-1\", \"us-west-2\"]");
            return None;
        };
        let (one, other) = self.region(&between, one).zip(self.region(&between, other))?;
        let link = Link {
            rtt: self.value((path, "rtt"), &keys.rtt, parse_span),
            is_measured: false,
            via: keys.via.as_ref().and_then(|hub| self.region(&format!("{path}.via"), hub)),
            transfer: self.value((path, "transfer"), &keys.transfer, |text| USD.parse(text)),
        };
        if let Some(rtt) = link.rtt {
            let ends = [&one, &other].map(|end| (end.as_str(), self.design.point(end, self.data)));
            self.checked(&format!("{path}.rtt"), check_round_trip(ms(rtt), ends));
        }
        Some((one, other, link))
    }

    fn aims(&mut self, keys: &AimKeys) {
        let continents = self.data.continents();
        let mut users = Vec::new();
        for name in &keys.users {
            let continent = continents.iter().find(|continent| continent.eq_ignore_ascii_case(name));
            let unknown = format!("there is no continent {name:?}. They are {}", list(&continents));
            users.extend(self.checked("aims.users", continent.map(|name| (*name).to_owned()).ok_or(unknown)));
        }
        self.design.aims = Aims {
            rto: self.value(("aims", "rto"), &keys.rto, parse_span),
            rpo: self.value(("aims", "rpo"), &keys.rpo, parse_span),
            commit: self.value(("aims", "commit"), &keys.commit, parse_span),
            read: self.value(("aims", "read"), &keys.read, parse_span),
            users,
            availability: self
                .value(("aims", "availability"), &keys.availability, |text| PERCENT.parse(text)),
            budget: self.value(("aims", "budget"), &keys.budget, |text| USD.parse(text)),
        };
    }
}

fn point(degrees: &[f64]) -> Result<Point, &'static str> {
    match *degrees {
        [latitude @ -90.0..=90.0, longitude @ -180.0..=180.0] => Ok(Point { latitude, longitude }),
        _ => {
            Err("expected latitude and longitude in degrees, like [52.5, 13.4]; south and west are negative")
        }
    }
}
