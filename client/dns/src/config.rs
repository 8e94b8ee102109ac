//! The name server's configuration, and the zone that it describes.

use crate::decide::steering::{EntryPoint, Place, Region, Service};
use crate::decide::zone::{Zone, domain};
use regent_client::{GroupName, RegionName, UnionName};
use regent_config::{Document, Examples, Problem, Problems, variables};
use regent_daemon::http::Url;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

const EXAMPLES: Examples = &[
    ("listen", "[\"192.0.2.53:53\"]"),
    ("zone", "\"geo.example.com\""),
    ("name_servers", "[\"ns1.example.com\", \"ns2.example.com\"]"),
    ("nodes.address", "\"10.1.0.10:7400\""),
    ("names.name", "\"api\""),
    ("names.regions", "[[names.regions]] with region and addresses"),
    ("names.regions.region", "\"eu-west\""),
    ("names.regions.addresses", "[\"203.0.113.10\"]"),
];

regent_daemon::config! {
    #[serde(deserialize_with = "sockets")]
    pub(crate) listen: Vec<SocketAddr>,
    pub(crate) zone: String,
    #[serde(deserialize_with = "regent_config::list")]
    name_servers: Vec<String>,
    #[serde(default, deserialize_with = "regent_daemon::duration")]
    ttl: Option<Duration>,
    #[serde(default, deserialize_with = "regent_daemon::duration")]
    check_timeout: Option<Duration>,
    rate_limit: Option<u32>,
    pub(crate) locations: Option<PathBuf>,
    pub(crate) samples_token_file: Option<PathBuf>,
    state_dir: Option<PathBuf>,
    /// Those whose primary is published.
    #[serde(default)]
    pub(crate) groups: Vec<GroupName>,
    /// Those whose home region's primary is published.
    #[serde(default)]
    pub(crate) unions: Vec<UnionName>,
    #[serde(default)]
    regions: BTreeMap<String, Coordinates>,
    #[serde(default)]
    pub(crate) names: Vec<NameConfig>,
}

/// In degrees, as in a location file.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct Coordinates {
    latitude: f64,
    longitude: f64,
}

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NameConfig {
    name: String,
    answers: Option<u8>,
    home_of: Option<UnionName>,
    check: Option<Url>,
    pub regions: Vec<RegionConfig>,
}

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RegionConfig {
    pub region: RegionName,
    #[serde(deserialize_with = "addresses")]
    addresses: Vec<IpAddr>,
    check: Option<Url>,
}

/// A health check, and the address that it is sent to.
pub(crate) type Target = (Url, IpAddr);

impl Config {
    pub(crate) fn load(file: &Path) -> Result<Config, Problems> {
        let mut document = Document::load(file, EXAMPLES)?;
        document.override_by_variables(&variables::DNS, std::env::vars_os())?;
        let config = Config { places: document.places(), ..document.read()? };
        let rules = [
            (config.listen.is_empty(), "listen", "name at least one address"),
            (config.name_servers.is_empty(), "name_servers", "name at least one server"),
            (
                config.names.is_empty() && config.groups.is_empty() && config.unions.is_empty(),
                "names",
                "the zone is empty. Add [[names]], groups or unions",
            ),
            (
                config.nodes.is_empty() && !config.groups.is_empty(),
                "groups",
                "set nodes too: they know the primaries",
            ),
            (
                config.nodes.is_empty() && !config.followed_unions().is_empty(),
                "nodes",
                "missing. The nodes know the home region of a union",
            ),
            (config.ttl.is_some_and(|ttl| ttl.subsec_nanos() > 0), "ttl", "expected whole seconds"),
        ];
        let broken =
            rules.into_iter().filter(|rule| rule.0).map(|(_, key, what)| config.places.problem(key, what));
        let problems: Vec<_> = broken.chain(config.build_zone().err()).collect();
        if problems.is_empty() { Ok(config) } else { Err(Problems(problems)) }
    }

    pub(crate) fn followed_unions(&self) -> Vec<UnionName> {
        let named = self.names.iter().filter_map(|name| name.home_of.as_ref());
        named.chain(&self.unions).cloned().collect::<BTreeSet<_>>().into_iter().collect()
    }

    pub(crate) fn check_timeout(&self) -> Duration {
        self.check_timeout.unwrap_or(Duration::from_millis(500))
    }

    /// UDP responses a second to each network.
    pub(crate) fn rate_limit(&self) -> u32 {
        self.rate_limit.unwrap_or(1000)
    }

    pub(crate) fn state_dir(&self) -> &Path {
        self.state_dir.as_deref().unwrap_or(Path::new("/var/lib/regent/dns"))
    }

    /// One for each entry point of the zone, in the same order.
    pub(crate) fn targets(&self) -> Vec<Target> {
        let mut targets = Vec::new();
        for name in &self.names {
            for region in &name.regions {
                let Some(url) = region.check.as_ref().or(name.check.as_ref()) else { continue };
                targets.extend(
                    region.addresses.iter().map(|address| (url.clone(), url.ip().unwrap_or(*address))),
                );
            }
        }
        targets
    }

    pub(crate) fn build_zone(&self) -> Result<Zone, Problem> {
        let places = &self.places;
        let origin = domain(&self.zone)
            .ok_or_else(|| places.problem("zone", "expected a name like \"geo.example.com\""))?;
        let servers =
            self.name_servers.iter().map(|server| match domain(server) {
                Some(name) if !origin.zone_of(&name) => Ok(name),
                _ => Err(places
                    .problem("name_servers", "expected names outside the zone, like \"ns1.example.com\"")),
            });
        let servers = servers.collect::<Result<_, _>>()?;
        let mut zone = Zone::new(origin, servers, self.ttl.map_or(3, |ttl| ttl.as_secs() as u32));
        for group in &self.groups {
            zone.add_primary(group).map_err(|why| places.problem("groups", why))?;
        }
        for union in &self.unions {
            zone.add_home(union).map_err(|why| places.problem("unions", why))?;
        }
        for (index, name) in self.names.iter().enumerate() {
            zone.add_service(self.service(index, name)?)
                .map_err(|why| places.problem(&format!("names.{index}.name"), why))?;
        }
        Ok(zone)
    }

    fn service(&self, index: usize, name: &NameConfig) -> Result<Service, Problem> {
        if name.regions.is_empty() || name.answers == Some(0) {
            return Err(self
                .places
                .problem(&format!("names.{index}"), "a name needs at least one region and answer"));
        }
        if name.regions.len() > 1 && name.check.as_ref().is_some_and(|url| url.ip().is_some()) {
            let what =
                "this would check one address for all regions. Use a host name, or give each region a check";
            return Err(self.places.problem(&format!("names.{index}.check"), what));
        }
        let regions = name.regions.iter().enumerate().map(|(position, region)| {
            let key = format!("names.{index}.regions.{position}");
            self.region(name, region)
                .map_err(|why| self.places.problem(&key, format!("{} {why}", region.region)))
        });
        let answers = name.answers.unwrap_or(1).into();
        Ok(Service {
            name: name.name.clone(),
            index,
            answers,
            home_of: name.home_of.clone(),
            regions: regions.collect::<Result<_, _>>()?,
        })
    }

    fn region(&self, name: &NameConfig, region: &RegionConfig) -> Result<Region, &'static str> {
        let coordinates = self.regions.get(region.region.as_str());
        let place = coordinates.and_then(|at| Place::from_degrees(at.latitude, at.longitude));
        if place.is_none() && (coordinates.is_some() || self.locations.is_some()) {
            Err("needs a latitude (-90 to 90) and a longitude (-180 to 180) in [regions]")
        } else if name.regions.iter().filter(|other| other.region == region.region).count() > 1 {
            Err("is listed twice")
        } else if region.addresses.is_empty() {
            Err("needs at least one address")
        } else if region.check.is_none() && name.check.is_none() {
            Err("has no health check. Add one, like check = \"https://api.example.com/healthz\"")
        } else {
            let entry_points =
                region.addresses.iter().map(|&address| EntryPoint { address, is_up: false }).collect();
            Ok(Region { name: region.region.clone(), place, entry_points, answered: 0 })
        }
    }
}

fn addresses<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<IpAddr>, D::Error> {
    let addresses = regent_config::list(from)?.into_iter().map(|text| {
        text.trim()
            .parse()
            .map_err(|_| D::Error::custom(format!("expected an IP address without a port, got {text:?}")))
    });
    addresses.collect()
}

/// An address alone has port 53, and a port alone means all IPv4 addresses.
fn sockets<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<SocketAddr>, D::Error> {
    let sockets = regent_config::list(from)?.into_iter().map(|text| {
        match (text.parse(), text.trim_start_matches(':').parse()) {
            (Ok(address), _) => Ok(SocketAddr::new(address, 53)),
            (_, Ok(port)) => Ok(SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port)),
            _ => text.parse().map_err(|_| {
                D::Error::custom("expected a list like [\"192.0.2.53:53\", \"[2001:db8::53]:53\"]")
            }),
        }
    });
    sockets.collect()
}
