//! The configuration files of `regentd` and `regent-agent`. Only this module knows their keys.

use std::fmt::Write;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use regent_proto::transport::{TlsFiles, TlsMode};

use super::topology::{GROUP, REGIONS, instance};
use crate::shim;

/// The contents of a region's two files.
pub struct RegionConfig<'a> {
    /// Position in [`REGIONS`].
    pub region: usize,
    pub dir: &'a Path,
    /// The directory for durable files: `dir`, or a disk of its own.
    pub durable: &'a Path,
    pub lease_dir: &'a Path,
    pub gate: &'a Path,
    pub postgres_bin: &'a Path,
    /// Each node's address, as seen from this region.
    pub nodes: Vec<SocketAddr>,
    /// Whether nodes and instances are called by their host names, which the shim resolves.
    pub by_name: bool,
    /// Each node's own address. The membership has these addresses, and they are the same on all nodes.
    pub advertised: Vec<SocketAddr>,
    /// Each instance's address, as seen from this region.
    pub postgres: Vec<SocketAddr>,
    /// The networks from which PostgreSQL accepts connections.
    pub networks: &'a str,
    /// Whether PostgreSQL archives its WAL.
    pub archives: bool,
    pub max_round_trip_ms: u64,
    /// The certificates of node and agent. `None`: without TLS.
    pub tls: [Option<TlsFiles>; 2],
}

/// Most servers archive their WAL, and stop only when that is done. This archive keeps nothing, of which the status warns
/// after some failovers.
pub const ARCHIVE: &str = "archive_mode = 'on'\narchive_command = 'true'\n";

/// Nodes refuse members of a cluster with another name.
pub const CLUSTER: &str = "demo";

impl RegionConfig<'_> {
    /// The address at which this region reaches a node.
    fn node_address(&self, index: usize) -> String {
        self.named(self.nodes[index])
    }

    fn named(&self, address: SocketAddr) -> String {
        match address.ip() {
            IpAddr::V4(ip) if self.by_name => format!("{}:{}", shim::host(ip), address.port()),
            _ => address.to_string(),
        }
    }

    /// `regentd`'s file.
    pub fn node(&self) -> String {
        let here = self.region;
        let mut text = format!(
            "cluster = \"{CLUSTER}\"\nnode = {id}\nregion = \"{region}\"\nlisten = \"{listen}\"\n\
             data_dir = \"{durable}/node\"\naudit = \"{dir}/node.audit\"\nmax_round_trip_ms = {round_trip}\n{tls}",
            id = here + 1,
            region = REGIONS[here],
            listen = self.nodes[here],
            dir = self.dir.display(),
            durable = self.durable.display(),
            round_trip = self.max_round_trip_ms,
            tls = tls(self.tls[0].as_ref()),
        );
        for (index, own) in self.advertised.iter().enumerate() {
            let (id, region, address) = (index + 1, REGIONS[index], self.node_address(index));
            let _ = write!(
                text,
                "\n[[peers]]\nid = {id}\nregion = \"{region}\"\naddress = \"{address}\"\nadvertise = \"{own}\"\n"
            );
        }
        text
    }

    /// `regent-agent`'s file.
    pub fn agent(&self) -> String {
        let here = self.region;
        let mut text = format!(
            "cluster = \"{CLUSTER}\"\ngroup = \"{GROUP}\"\ninstance = \"{instance}\"\nregion = \"{region}\"\n\
             state_dir = \"{durable}/agent\"\naudit = \"{dir}/agent.audit\"\n{tls}",
            instance = instance(here),
            region = REGIONS[here],
            dir = self.dir.display(),
            durable = self.durable.display(),
            tls = tls(self.tls[1].as_ref()),
        );
        for index in 0..self.nodes.len() {
            let address = self.node_address(index);
            let _ = write!(text, "\n[[nodes]]\nid = {}\naddress = \"{address}\"\n", index + 1);
        }
        let own = self.postgres[here];
        // PostgreSQL keeps less WAL and fewer empty segments than usual. A rewind copies all of them, and
        // here rewinds are frequent.
        let _ = write!(
            text,
            "\n[postgres]\nbin_dir = \"{bin}\"\ndata_dir = \"{durable}/postgres\"\nlisten_address = \"{ip}\"\n\
             port = {port}\nsocket_dir = \"{dir}\"\ngate_library = \"{gate}\"\nrun_dir = \"{lease}\"\n\
             log_file = \"{dir}/postgres.log\"\nadvertise = \"{own}\"\n\
             networks = [\"{networks}\"]\nreplication_password = \"demo\"\n\n\
             [postgres.parameters]\ndynamic_shared_memory_type = \"mmap\"\nwal_keep_size = \"32MB\"\n\
             min_wal_size = \"32MB\"\n{archive}\n[routes]\n",
            archive = if self.archives { ARCHIVE } else { "" },
            bin = self.postgres_bin.display(),
            dir = self.dir.display(),
            durable = self.durable.display(),
            ip = own.ip(),
            port = own.port(),
            gate = self.gate.display(),
            lease = self.lease_dir.display(),
            networks = self.networks,
        );
        for (index, address) in self.postgres.iter().enumerate().filter(|(index, _)| *index != here) {
            let _ = writeln!(text, "\"{}\" = \"{}\"", instance(index), self.named(*address));
        }
        text
    }
}

fn tls(files: Option<&TlsFiles>) -> String {
    let Some(TlsFiles { mode, ca, cert, key, revoked }) = files else { return String::new() };
    let mut text = format!("tls_ca = {ca:?}\ntls_cert = {cert:?}\ntls_key = {key:?}\n");
    if let Some(revoked) = revoked {
        let _ = writeln!(text, "tls_revoked = {revoked:?}");
    }
    if *mode == TlsMode::Optional {
        text += "tls = \"optional\"\n";
    }
    text
}
