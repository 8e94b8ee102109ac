//! Reads scenarios from TOML.
//!
//! ```toml
//! [[scenario]]
//! name = "region-lost"
//! what = "The region with primary and Raft leader is lost"
//! promotions = "1"
//! [[scenario.fault]]
//! at = "2s"
//! what = "kill-region"
//! where = "home"
//! until = "promoted + 3s"
//! ```

use std::time::Duration;

use regent_core::log::replication::{Mode, Unknown};
use serde::Deserialize;

use super::fault::{self, Fault, Needs, Wants};
use super::place::Place;
use super::{Begins, Class, Client, Ends, NoScenarios, Planned, Promotions, Scenario, Setting, Wrong};
use crate::cluster::topology::RoundTrips;
use crate::wan::terms::Change;

/// The limit for every time in a scenario.
const LONGEST: Duration = Duration::from_secs(3600);
const HEALS_WITHIN: Duration = Duration::from_secs(90);
const LASTS: Duration = Duration::from_secs(5);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    scenario: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    what: String,
    #[serde(default)]
    ci: bool,
    regions: Option<usize>,
    instances: Option<usize>,
    round_trips_ms: Option<Vec<u64>>,
    ttl: Option<String>,
    mode: Option<String>,
    policy: Option<String>,
    #[serde(default)]
    links: Change,
    #[serde(default)]
    exact: bool,
    lasts: Option<String>,
    promotions: String,
    heals_within: Option<String>,
    gap_within: Option<String>,
    clients: Option<Vec<Client>>,
    #[serde(default)]
    fault: Vec<FaultEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FaultEntry {
    at: String,
    what: String,
    #[serde(rename = "where")]
    place: String,
    lasts: Option<String>,
    until: Option<String>,
    by: Option<String>,
    count: Option<u32>,
    link: Option<Change>,
}

pub(super) fn file(class: Class, text: &str) -> Result<Vec<Scenario>, NoScenarios> {
    let file: File = toml::from_str(text).map_err(|source| NoScenarios::Text { class, source })?;
    file.scenario.into_iter().map(|entry| entry.scenario(class)).collect()
}

impl Entry {
    fn scenario(self, class: Class) -> Result<Scenario, NoScenarios> {
        let wrong = |key: &str| {
            let (name, key) = (self.name.clone(), key.to_owned());
            move |wrong| NoScenarios::Value { name, key, wrong }
        };
        let setting = self.setting().map_err(|(key, error)| wrong(key)(error))?;
        let or = |text: &Option<String>, usual| text.as_deref().map_or(Ok(usual), duration);
        let lasts = or(&self.lasts, LASTS).map_err(wrong("lasts"))?;
        let heals_within = or(&self.heals_within, HEALS_WITHIN).map_err(wrong("heals_within"))?;
        let gap_within = self.gap_within.as_deref().map(duration).transpose().map_err(wrong("gap_within"))?;
        let clients = self.clients.clone().unwrap_or_else(|| Client::ALL.into());
        let promotions = promotions(&self.promotions).map_err(wrong("promotions"))?;
        let mut schedule = Vec::new();
        for (entry, number) in self.fault.iter().zip(1..) {
            let planned = entry.planned();
            let planned = planned.map_err(|(key, error)| wrong(&format!("fault {number}, {key}"))(error))?;
            schedule.push(planned);
        }
        schedule.sort_by_key(|planned| planned.begins);
        let Entry { name, what, ci, exact, .. } = self;
        Ok(Scenario {
            name,
            class,
            what,
            ci,
            setting,
            clients,
            lasts,
            exact,
            by_chance: false,
            schedule,
            promotions,
            heals_within,
            gap_within,
            day: None,
        })
    }

    /// The number of regions, and the distances between them.
    fn round_trips(&self) -> Result<RoundTrips, (&'static str, Wrong)> {
        let regions = self.regions.unwrap_or(RoundTrips::USUAL.regions());
        if !(3..=5).contains(&regions) {
            return Err(("regions", Wrong::new("3 to 5", regions.to_string())));
        }
        let given = match &self.round_trips_ms {
            Some(given) => given.clone(),
            None if regions == RoundTrips::USUAL.regions() => return Ok(RoundTrips::USUAL),
            None => vec![40],
        };
        if let Some(long) = given.iter().find(|ms| !(1..=1000).contains(*ms)) {
            return Err(("round_trips_ms", Wrong::new("1 to 1000", long.to_string())));
        }
        let pairs: Vec<Duration> = given.iter().map(|ms| Duration::from_millis(*ms)).collect();
        let trips = match pairs[..] {
            [one] => RoundTrips::even(regions, one),
            _ => RoundTrips::of(regions, &pairs),
        };
        trips.map_err(|_| {
            let pairs = regions * (regions - 1) / 2;
            let expected = format!("one round trip, or {pairs}: one for each pair of {regions} regions");
            ("round_trips_ms", Wrong::new(expected, format!("{given:?}")))
        })
    }

    fn setting(&self) -> Result<Setting, (&'static str, Wrong)> {
        let round_trips = self.round_trips()?;
        let regions = round_trips.regions();
        let instances = self.instances.unwrap_or(regions);
        if !(2..=regions).contains(&instances) {
            return Err(("instances", Wrong::new(format!("2 to {regions}"), instances.to_string())));
        }
        let mode = mode(self.mode.as_deref()).map_err(|wrong| ("mode", wrong))?;
        let policy = self.policy.as_deref().map(str::parse).transpose();
        let policy =
            policy.map_err(|unknown: Unknown| ("policy", Wrong::new(unknown.expected, unknown.got)))?;
        let rows = || self.fault.iter().filter_map(|entry| fault::named(&entry.what));
        let needs = |what: Needs| rows().any(|row| row.needs == what);
        let (shim, disks) = (needs(Needs::Shim), needs(Needs::Disk));
        let ttl = self.ttl.as_deref().map(duration).transpose().map_err(|wrong| ("ttl", wrong))?;
        let links = self.links;
        Ok(Setting { instances, round_trips, ttl, mode, policy, links, shim, disks, ..Setting::default() })
    }
}

impl FaultEntry {
    fn planned(&self) -> Result<Planned, (&'static str, Wrong)> {
        let begins = self.begins().map_err(|wrong| ("at", wrong))?;
        let row = fault::named(&self.what).ok_or_else(|| {
            let names: Vec<&str> = fault::TABLE.iter().map(|row| row.name).collect();
            ("what", Wrong::new(format!("one of {}", names.join(", ")), &*self.what))
        })?;
        let place: Place = self.place.parse().map_err(|wrong| ("where", wrong))?;
        let mut fault = Fault::plain(row.kind);
        let wants = |wanted: Wants| row.wants == wanted;
        fault.by = told("by", wants(Wants::By), self.by.as_deref())?
            .map(duration)
            .transpose()
            .map_err(|wrong| ("by", wrong))?
            .unwrap_or_default();
        fault.count = told("count", wants(Wants::Count), self.count)?.unwrap_or_default();
        fault.link = told("link", wants(Wants::Link), self.link)?.unwrap_or_default();
        let ends = self.ends(row.lasts)?;
        Ok(Planned { begins, fault, place, ends })
    }

    fn begins(&self) -> Result<Begins, Wrong> {
        match self.at.starts_with("promoted") {
            true => promoted(&self.at).map(Begins::AfterPromotion),
            false => duration(&self.at).map(Begins::At),
        }
    }

    fn ends(&self, can_last: bool) -> Result<Ends, (&'static str, Wrong)> {
        match (&self.lasts, &self.until) {
            (None, None) if !can_last => Ok(Ends::AtOnce),
            (Some(time), None) if can_last => {
                Ok(Ends::After(duration(time).map_err(|wrong| ("lasts", wrong))?))
            }
            (None, Some(until)) if can_last => {
                Ok(Ends::AfterPromotion(promoted(until).map_err(|wrong| ("until", wrong))?))
            }
            (Some(time), _) if !can_last => {
                Err(("lasts", Wrong::new("nothing: this fault has no duration", &**time)))
            }
            (_, Some(until)) if !can_last => {
                Err(("until", Wrong::new("nothing: this fault has no duration", &**until)))
            }
            (Some(_), Some(until)) => Err(("until", Wrong::new("either `lasts` or `until`", &**until))),
            _ => Err(("lasts", Wrong::new("a time as in 5s, or `until`", "nothing"))),
        }
    }
}

/// Checks that a fault has a key exactly if it needs the key.
fn told<T>(key: &'static str, wanted: bool, got: Option<T>) -> Result<Option<T>, (&'static str, Wrong)> {
    match (wanted, got.is_some()) {
        (true, false) => Err((key, Wrong::new("a value", "nothing"))),
        (false, true) => Err((key, Wrong::new("nothing: this fault has no such value", "a value"))),
        _ => Ok(got),
    }
}

pub(super) fn duration(text: &str) -> Result<Duration, Wrong> {
    let time = humantime::parse_duration(text).ok().filter(|time| *time <= LONGEST);
    time.ok_or_else(|| Wrong::new("a time of at most 1h, as in 500ms or 1m 30s", text))
}

pub(super) fn mode(text: Option<&str>) -> Result<Mode, Wrong> {
    let text = text.unwrap_or("async");
    text.parse().map_err(|_| Wrong::new("async, sync 1, quorum 1 or bounded 100ms", text))
}

/// `promoted`, or `promoted + 3s`.
fn promoted(text: &str) -> Result<Duration, Wrong> {
    let wrong = || Wrong::new("promoted, or promoted + a time, as in promoted + 3s", text);
    match text.split_once('+') {
        None if text == "promoted" => Ok(Duration::ZERO),
        Some((before, time)) if before.trim() == "promoted" => duration(time.trim()).map_err(|_| wrong()),
        _ => Err(wrong()),
    }
}

/// `1`, `at most 1`, or `1 to 3`.
fn promotions(text: &str) -> Result<Promotions, Wrong> {
    let wrong = || Wrong::new("a number, as in 1, at most 1, or 1 to 3", text);
    let number = |text: &str| text.trim().parse::<u32>().map_err(|_| wrong());
    let (least, most) = match (text.strip_prefix("at most "), text.split_once(" to ")) {
        (Some(most), _) => (0, number(most)?),
        (None, Some((least, most))) => (number(least)?, number(most)?),
        (None, None) => (number(text)?, number(text)?),
    };
    if least > most {
        return Err(wrong());
    }
    Ok(Promotions { least, most })
}

#[cfg(test)]
#[path = "parse_tests.rs"]
mod tests;
