//! The keys of a file, as they are typed.

use regent_config::Examples;
use serde::Deserialize;

pub const EXAMPLES: Examples = &[
    ("group.name", "\"orders\""),
    ("group.instances", "[\"us-east-1\", \"us-west-2\", \"eu-west-1\"]"),
    ("group.cpus", "4"),
    ("service.name", "\"CDN\""),
    ("region.name", "\"cellar\""),
    ("region.place", "[52.5, 13.4]"),
    ("link.between", "[\"us-east-1\", \"us-west-2\"]"),
];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Keys {
    pub name: Option<String>,
    pub cloud: Option<String>,
    pub nodes: Option<Vec<String>>,
    #[serde(default)]
    pub aims: AimKeys,
    #[serde(default)]
    pub group: Vec<GroupKeys>,
    #[serde(default)]
    pub region: Vec<RegionKeys>,
    #[serde(default)]
    pub link: Vec<LinkKeys>,
    #[serde(default)]
    pub network: NetworkKeys,
    #[serde(default)]
    pub clients: ClientKeys,
    #[serde(default)]
    pub failures: FailureKeys,
    #[serde(default)]
    pub service: Vec<ServiceKeys>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
pub struct AimKeys {
    pub rto: Option<String>,
    pub rpo: Option<String>,
    pub commit: Option<String>,
    pub read: Option<String>,
    #[serde(default)]
    pub users: Vec<String>,
    pub availability: Option<String>,
    pub budget: Option<String>,
    pub survive: Option<String>,
    pub paths: Option<u16>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupKeys {
    pub name: String,
    #[serde(default)]
    pub instances: Vec<String>,
    pub writes: Option<String>,
    pub mode: Option<String>,
    pub policy: Option<String>,
    #[serde(default)]
    pub local_sync: bool,
    pub rpo: Option<String>,
    pub cpus: Option<u16>,
    pub disk: Option<String>,
    pub restarts: Option<u16>,
    pub electorate: Option<Vec<String>>,
    pub ttl: Option<String>,
    pub suspicion: Option<String>,
    pub max_promotion_lag: Option<String>,
    pub promotion_io: Option<String>,
    pub failover: Option<String>,
    pub topology: Option<String>,
    pub hub: Option<String>,
    #[serde(default)]
    pub direct: Vec<Vec<String>>,
    #[serde(default)]
    pub edges: Vec<String>,
    pub burst: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RegionKeys {
    pub name: String,
    pub is: Option<String>,
    pub place: Option<Vec<f64>>,
    pub instance: Option<String>,
    pub node: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LinkKeys {
    pub between: Vec<String>,
    pub rtt: Option<String>,
    pub via: Option<String>,
    pub transfer: Option<String>,
    pub bandwidth: Option<String>,
    pub burst: Option<String>,
    pub paths: Option<u16>,
    pub price: Option<String>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default)]
pub struct NetworkKeys {
    pub bandwidth: Option<String>,
    pub burst: Option<String>,
    pub paths: Option<u16>,
    pub price: Option<String>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default)]
pub struct ClientKeys {
    pub through: Option<String>,
    pub regions: Vec<String>,
    pub proxies: Option<u8>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default)]
pub struct FailureKeys {
    pub machine: HazardKeys,
    pub disk: HazardKeys,
    pub zone: HazardKeys,
    pub region: HazardKeys,
    pub two_regions: HazardKeys,
    pub provider: HazardKeys,
    pub operator_error: HazardKeys,
    pub response: Option<String>,
    pub failed_failovers: Option<String>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default)]
pub struct HazardKeys {
    pub per_year: Option<String>,
    pub repair: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ServiceKeys {
    pub name: String,
    pub price: Option<String>,
    pub traffic: Option<String>,
    pub transfer: Option<String>,
}
