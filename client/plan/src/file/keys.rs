//! The keys of a file, as they are typed.

use regent_config::Examples;
use serde::Deserialize;

pub const EXAMPLES: Examples = &[
    ("group.name", "\"orders\""),
    ("group.instances", "[\"us-east-1\", \"us-west-2\", \"eu-west-1\"]"),
    ("group.cpus", "4"),
    ("region.name", "\"cellar\""),
    ("region.place", "[52.5, 13.4]"),
    ("link.between", "[\"us-east-1\", \"us-west-2\"]"),
];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Keys {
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
    pub cpus: Option<u16>,
    pub disk: Option<String>,
    pub restarts: Option<u16>,
    pub electorate: Option<Vec<String>>,
    pub ttl: Option<String>,
    pub suspicion: Option<String>,
    pub max_promotion_lag: Option<String>,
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
}
