//! The configuration files of `regentd`, `regent-agent` and `regent-proxy`. Only this module knows their keys.

use std::fmt::Write;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use regent_proto::transport::{TlsFiles, TlsMode};

use super::Cluster;
use super::certificates::Caller;
use super::groups::{Group, Member};
use super::proxy::MoreKeys;
use super::topology::REGIONS;
use crate::shim;
use crate::terminal::shell_word;

/// Most servers archive their WAL, and stop only when that is done. This archive keeps nothing, of which the status warns
/// after some failovers.
pub const ARCHIVE: &str = "archive_mode = 'on'\narchive_command = 'true'\n";

/// Nodes refuse members of a cluster with another name.
pub const CLUSTER: &str = "demo";

/// What the files of agents and proxies say about their region, and how it reaches the others.
pub(super) struct Location {
    pub region: &'static str,
    pub gate: PathBuf,
    pub lease_dir: PathBuf,
    pub nodes: Vec<String>,
    /// Instances with their addresses.
    pub routes: Vec<(String, String)>,
}

impl Location {
    pub fn node_tables(&self) -> String {
        let mut text = String::new();
        for (index, address) in self.nodes.iter().enumerate() {
            let _ = write!(text, "\n[[nodes]]\nid = {}\naddress = \"{address}\"\n", index + 1);
        }
        text
    }

    pub fn route_table(&self) -> String {
        let mut text = "\n[routes]\n".to_owned();
        for (instance, address) in &self.routes {
            let _ = writeln!(text, "\"{instance}\" = \"{address}\"");
        }
        text
    }
}

impl Cluster {
    pub(super) fn write_config(&self, region: usize) -> anyhow::Result<()> {
        let dir = self.run.region(region);
        let tls = self.tls_keys(Caller::Node(region), self.regions[region].tls[0]);
        fs::write(dir.join("node.toml"), self.node_config(region, "node", &tls))?;
        if region < self.instances() {
            let group = self.first_group();
            let tls = self.tls_keys(Caller::Agent(region), self.regions[region].tls[1]);
            fs::write(dir.join("agent.toml"), self.agent_config(&group, &group.members[region], &tls))?;
        }
        Ok(())
    }

    /// An address in the files of a region. It has a host name where the shim resolves such names.
    fn named(&self, region: usize, address: SocketAddr) -> String {
        let has_names = self.regions[region].shim.is_some() && self.network.is_emulated();
        match address.ip() {
            IpAddr::V4(ip) if has_names => format!("{}:{}", shim::host(ip), address.port()),
            _ => address.to_string(),
        }
    }

    /// `index` is a position in [`Cluster::all_nodes`], and `name` begins the names of the node's files.
    pub(super) fn node_config(&self, index: usize, name: &str, tls: &str) -> String {
        let nodes = self.all_nodes();
        let here = nodes[index].region;
        let mut text = format!(
            "cluster = \"{CLUSTER}\"\nnode = {id}\nregion = \"{region}\"\nlisten = \"{listen}\"\n\
             data_dir = \"{durable}/{name}\"\naudit = \"{dir}/{name}.audit\"\nmax_round_trip_ms = {round_trip}\n{tls}",
            id = index + 1,
            region = self.node_regions[here],
            listen = nodes[index].addresses[here],
            dir = self.run.region(here).display(),
            durable = self.durable(here).display(),
            round_trip = self.max_round_trip_ms,
        );
        // The membership has each node's own address, which is the same on all nodes.
        for (id, peer) in (1..).zip(&nodes) {
            let (region, own) = (self.node_regions[peer.region], peer.addresses[peer.region]);
            let address = self.named(here, peer.addresses[here]);
            let _ = write!(
                text,
                "\n[[peers]]\nid = {id}\nregion = \"{region}\"\naddress = \"{address}\"\nadvertise = \"{own}\"\n"
            );
        }
        text
    }

    pub(super) fn agent_config(&self, group: &Group, member: &Member, tls: &str) -> String {
        let others = group.members.iter().filter(|other| other.name != member.name);
        self.agent_config_at(&self.location(member.region, others), group, member, tls)
    }

    pub(super) fn agent_config_at(
        &self,
        here: &Location,
        group: &Group,
        member: &Member,
        tls: &str,
    ) -> String {
        let mut text = format!(
            "cluster = \"{CLUSTER}\"\ngroup = \"{group}\"\ninstance = \"{instance}\"\nregion = \"{region}\"\n\
             state_dir = \"{durable}/agent\"\naudit = \"{dir}/agent.audit\"\n{tls}{nodes}",
            group = group.name,
            instance = member.name,
            region = here.region,
            dir = member.dir.display(),
            durable = member.durable.display(),
            nodes = here.node_tables(),
        );
        let own = member.address();
        // PostgreSQL keeps less WAL and fewer empty segments than usual. A rewind copies all of them, and
        // here rewinds are frequent.
        let _ = write!(
            text,
            "\n[postgres]\nbin_dir = \"{bin}\"\ndata_dir = \"{durable}/postgres\"\nlisten_address = \"{ip}\"\n\
             port = {port}\nsocket_dir = \"{dir}\"\ngate_library = \"{gate}\"\nrun_dir = \"{lease}\"\n\
             log_file = \"{dir}/postgres.log\"\nadvertise = \"{own}\"\n\
             networks = [\"{networks}\"]\nreplication_password = \"demo\"\n\n\
             [postgres.parameters]\ndynamic_shared_memory_type = \"mmap\"\nwal_keep_size = \"32MB\"\n\
             min_wal_size = \"32MB\"\n{archive}",
            archive = self.archive_parameters(),
            bin = self.postgres_bin().display(),
            dir = member.dir.display(),
            durable = member.durable.display(),
            ip = own.ip(),
            port = own.port(),
            gate = here.gate.display(),
            lease = here.lease_dir.display(),
            networks = self.network.networks(),
        );
        if let Some(count) = self.max_connections {
            let _ = writeln!(text, "max_connections = \"{count}\"");
        }
        if self.has_logical_wal {
            text += "wal_level = \"logical\"\n";
        }
        text + self.parameters + &here.route_table() + &self.backup_table
    }

    /// The WAL archive of all regions. No fault of a link affects it.
    pub fn archive(&self) -> PathBuf {
        self.run.path().join("archive")
    }

    pub fn restore_command(&self) -> String {
        format!("cp {}/%f %p", shell_word(&self.archive().to_string_lossy()))
    }

    fn archive_parameters(&self) -> String {
        if !self.keeps_archive {
            return if self.archives { ARCHIVE } else { "" }.to_owned();
        }
        let file = format!("{}/%f", shell_word(&self.archive().to_string_lossy()));
        // Most segments are switched early, and end with zeros. Unlike `mv`, `ln` never overwrites.
        let store = format!("cp --sparse=always %p {file}.$$ && ln {file}.$$ {file} && rm {file}.$$");
        format!(
            "archive_mode = 'on'\narchive_command = {store:?}\nrestore_command = {:?}\n",
            self.restore_command()
        )
    }

    pub(super) fn proxy_config(&self, name: &str, here: &Location, table: &str, keys: &MoreKeys) -> String {
        // The network of a run belongs to the harness alone, and most of its clients have no TLS.
        format!(
            "cluster = \"{CLUSTER}\"\nname = \"{name}\"\nregion = \"{region}\"\nnetworks = [\"{networks}\"]\n\
             insecure = true\n{pools}{top}{nodes}\n{table}{more}{routes}",
            pools = self.pool_size.map(|size| format!("pool_size = {size}\n")).unwrap_or_default(),
            top = keys.top,
            more = keys.group,
            region = here.region,
            networks = self.network.networks(),
            nodes = here.node_tables(),
            routes = here.route_table(),
        )
    }

    pub(super) fn location<'a>(&self, here: usize, members: impl Iterator<Item = &'a Member>) -> Location {
        Location {
            region: REGIONS[here],
            gate: self.run.gate_of(here),
            lease_dir: self.run.lease_dir(here),
            nodes: self.all_nodes().iter().map(|node| self.named(here, node.addresses[here])).collect(),
            routes: members
                .map(|member| (member.name.clone(), self.named(here, member.addresses[here])))
                .collect(),
        }
    }

    fn tls_keys(&self, caller: Caller, mode: Option<TlsMode>) -> String {
        mode.map(|mode| keys_of(self.certificates.files(caller, mode))).unwrap_or_default()
    }
}

pub(super) fn group_table(group: &Group, strong: SocketAddr) -> String {
    format!("[[groups]]\nname = \"{}\"\nstrong = \"{strong}\"\n", group.name)
}

pub(super) fn keys_of(TlsFiles { mode, ca, cert, key, revoked }: TlsFiles) -> String {
    let mut text = format!("tls_ca = {ca:?}\ntls_cert = {cert:?}\ntls_key = {key:?}\n");
    if let Some(revoked) = revoked {
        let _ = writeln!(text, "tls_revoked = {revoked:?}");
    }
    if mode == TlsMode::Optional {
        text += "tls = \"optional\"\n";
    }
    text
}
