//! The `spec` of a `RegentCluster`, and the cluster file that follows from it.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

pub const GROUP: &str = "regent.internal";
pub const VERSION: &str = "v1";
pub const KIND: &str = "RegentCluster";
/// A replaced node's ID grows by this, so all sites can tell whose it is.
pub const ID_STEP: u64 = 1000;
const PRIVATE_NETWORKS: [&str; 4] = ["10.0.0.0/8", "100.64.0.0/10", "172.16.0.0/12", "192.168.0.0/16"];

pub type Table = Map<String, Value>;

#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub struct Spec {
    pub image: String,
    pub site: Option<String>,
    pub storage: Option<String>,
    pub storage_class: Option<String>,
    /// A claim that all instances mount at `backup.directory`.
    pub backup_claim: Option<String>,
    /// A Secret with the files that `backup` names.
    pub backup_secret: Option<String>,
    /// By the names in a host's `run`, and `node`.
    #[serde(default)]
    pub resources: Table,
    #[serde(default)]
    pub placement: Table,
    #[serde(default)]
    pub service: Exposure,
    pub hosts: Vec<Host>,
    /// The other keys of the cluster file.
    #[serde(flatten)]
    pub keys: Table,
}

/// How other sites reach a host's Service.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
pub struct Exposure {
    #[serde(rename = "type")]
    pub kind: Option<String>,
    #[serde(default)]
    pub annotations: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub struct Host {
    name: Option<String>,
    pub region: String,
    site: Option<String>,
    pub address: Option<String>,
    pub node: Option<u64>,
    #[serde(default)]
    pub run: BTreeSet<Program>,
    pub edge_of: Option<String>,
    memory: Option<String>,
    #[serde(default)]
    pub placement: Table,
    #[serde(default)]
    pub service: Exposure,
}

/// In the order of a rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Program {
    Node,
    Postgres,
    Proxy,
    Dns,
    Purge,
}

impl Program {
    pub fn name(self) -> &'static str {
        if self == Program::Postgres { "postgres" } else { self.table() }
    }

    /// Its table in the cluster file, and the stem of its configuration file.
    pub fn table(self) -> &'static str {
        match self {
            Program::Node => "node",
            Program::Postgres => "agent",
            Program::Proxy => "proxy",
            Program::Dns => "dns",
            Program::Purge => "purge",
        }
    }

    pub fn command(self) -> String {
        if self == Program::Node { "regentd".to_owned() } else { format!("regent-{}", self.table()) }
    }
}

impl Host {
    pub fn name(&self) -> &str {
        self.name.as_deref().unwrap_or(&self.region)
    }

    pub fn site(&self) -> &str {
        self.site.as_deref().unwrap_or(&self.region)
    }

    pub fn programs(&self) -> impl Iterator<Item = Program> {
        self.node.map(|_| Program::Node).into_iter().chain(self.run.iter().copied())
    }

    pub fn runs(&self, program: Program) -> bool {
        self.programs().any(|own| own == program)
    }
}

impl Spec {
    pub fn is_local(&self, host: &Host) -> bool {
        self.site.as_deref().is_none_or(|site| site == host.site())
    }

    pub fn other_sites(&self) -> BTreeSet<&str> {
        self.hosts.iter().filter(|host| !self.is_local(host)).map(Host::site).collect()
    }

    pub fn host(&self, name: &str) -> Option<&Host> {
        self.hosts.iter().find(|host| host.name() == name)
    }

    pub fn running(&self, program: Program) -> impl Iterator<Item = &Host> {
        self.hosts.iter().filter(move |host| host.runs(program))
    }

    /// The value of a key like `backup.directory`.
    pub fn key(&self, path: &str) -> Option<&Value> {
        let mut names = path.split('.');
        let top = self.keys.get(names.next()?)?;
        names.try_fold(top, |table, name| table.get(name)).filter(|value| !value.is_null())
    }

    pub fn text(&self, path: &str) -> Option<&str> {
        self.key(path)?.as_str()
    }

    pub fn layout(&self) -> &str {
        self.text("layout").unwrap_or("standard")
    }

    /// It is the same in all sites that have this version of the resource, whichever registry and machines they use.
    pub fn version(&self) -> String {
        let hosts: Vec<_> = self.hosts.iter().map(|host| (host.name(), &host.run, &host.memory)).collect();
        digest(&(self.image.rsplit('/').next(), &self.keys, hosts))
    }
}

/// A spec with the name and the namespace of its resource.
#[derive(Clone)]
pub struct Cluster {
    pub name: String,
    pub namespace: String,
    pub spec: Spec,
}

impl Cluster {
    /// The name of its Service, and so its address, in every site.
    pub fn service_of(&self, host: &Host) -> String {
        format!("{}-{}", self.name, host.name())
    }

    /// One program of one host. Its StatefulSet, claim and Secret have this name.
    pub fn unit_of(&self, host: &Host, program: Program) -> String {
        format!("{}-{}", self.service_of(host), program.name())
    }

    pub fn units(&self) -> impl Iterator<Item = (&Host, Program)> {
        let local = self.spec.hosts.iter().filter(|host| self.spec.is_local(host));
        local.flat_map(|host| host.programs().map(move |program| (host, program)))
    }

    pub fn regent_name(&self) -> &str {
        self.spec.text("cluster").unwrap_or(&self.name)
    }

    pub fn group(&self) -> &str {
        self.spec.text("group").unwrap_or(&self.name)
    }

    pub fn group_of(&self, host: &Host) -> String {
        match self.spec.layout() {
            "union" => format!("{}-{}", self.group(), host.region),
            _ => self.group().to_owned(),
        }
    }

    pub fn groups(&self) -> BTreeSet<String> {
        self.spec.running(Program::Postgres).map(|host| self.group_of(host)).collect()
    }

    pub fn instance_of(&self, host: &Host) -> String {
        format!("{}-{}", self.group(), host.name())
    }

    /// The input of `regent init`.
    pub fn file(&self) -> Value {
        let proxies = self.units().filter(|(_, program)| *program == Program::Proxy);
        let peers: Vec<_> = proxies.map(|(host, _)| format!("{}:6432", self.service_of(host))).collect();
        let mut file = json!({
            "cluster": self.name,
            "group": self.name,
            "postgres": 15,
            "networks": PRIVATE_NETWORKS,
            "hosts": self.spec.hosts.iter().map(|host| self.entry(host)).collect::<Value>(),
            "node": { "audit": "/var/lib/regent/audit" },
            // Parallel queries can fill /dev/shm.
            "agent": { "postgres": { "data_dir": "/var/lib/regent/postgres", "run_dir": "/run/regent" } },
            // One Service leads to all of them.
            "proxy": { "peers": peers },
        });
        merge(&mut file, &Value::Object(self.spec.keys.clone()));
        file["proxy_names"] = self.proxy_names().into();
        file
    }

    fn entry(&self, host: &Host) -> Value {
        let mut entry = json!({});
        let keys = json!({
            "name": host.name(), "region": host.region, "address": self.service_of(host), "node": host.node,
            "run": host.run, "edge_of": host.edge_of, "memory": host.memory,
        });
        merge(&mut entry, &keys);
        entry
    }

    fn proxy_names(&self) -> Vec<String> {
        let Cluster { name, namespace, spec } = self;
        let own =
            spec.key("proxy_names").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
        let outer = spec.running(Program::Proxy).filter_map(|host| host.address.as_deref());
        let inner = ["", ".svc", ".svc.cluster.local"].map(|domain| format!("{name}.{namespace}{domain}"));
        let names: BTreeSet<_> =
            own.chain(outer).chain([name.as_str()]).map(String::from).chain(inner).collect();
        names.into_iter().collect()
    }
}

/// Tables are merged, other values replaced, and nulls left out.
pub fn merge(base: &mut Value, more: &Value) {
    let Value::Object(table) = more else { return base.clone_from(more) };
    if !base.is_object() {
        *base = json!({});
    }
    for (key, value) in table.iter().filter(|(_, value)| !value.is_null()) {
        merge(&mut base[key], value);
    }
}

/// Short enough for a label.
pub fn digest(value: &impl Serialize) -> String {
    hex(&Sha256::digest(json!(value).to_string())[..8])
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
