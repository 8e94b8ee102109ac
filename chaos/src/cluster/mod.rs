//! Regions of real processes on one machine. Each region has a node, and most have an agent with its
//! PostgreSQL. Only relays or an emulated network connect the regions ([`network`]). A run leaves nothing
//! behind, however it ends ([`run_dir`]). The possible faults are in [`faults`]. Further processes are
//! [`services`], and further groups are in [`groups`].

pub mod admin;
pub mod adopted;
pub mod certificates;
pub mod cleanup;
mod config;
mod connections;
pub mod control_group;
pub mod disk;
pub mod edges;
pub mod emulated_network;
pub mod ending;
pub mod faults;
mod flush_count;
pub mod groups;
pub mod haproxy;
pub mod hold_up;
pub mod http;
pub mod lost_wal;
pub mod network;
mod nodes;
pub mod pgbouncer;
pub mod priority;
pub mod processes;
pub mod proxy;
pub mod read_proxies;
pub mod run_dir;
mod running;
pub mod services;
pub mod shell;
pub mod superuser;
pub mod topology;
pub mod unions;
pub mod ways;

use std::collections::BTreeSet;
use std::io::PipeReader;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, ensure};
use regent_proto::lock::Lock;
use regent_proto::transport::TlsMode;
use tokio::runtime::Handle;

use certificates::Certificates;
pub use config::CLUSTER;
use disk::Disk;
use emulated_network::EmulatedNetwork;
pub use faults::process::Loss;
pub use faults::victim::Victim;
use network::Network;
use run_dir::{Programs, RunDir};
pub use running::Process;
use topology::{REGIONS, RoundTrips};

use crate::history::History;
use crate::shim::{Library, Shim};
use crate::wan::LatenessReport;
use crate::wan::relays::Relays;
use crate::workload::Clients;
use crate::workload::application::Endpoint;
use crate::wrong_builds::WrongBuild;

/// The running regions. Dropping it kills every process.
pub struct Cluster {
    // Dropped in this order: the directory goes last, after everything that writes into it.
    regions: Vec<Region>,
    services: Vec<services::Supervised>,
    network: Network,
    run: RunDir,
    programs: Programs,
    instances: usize,
    archives: bool,
    keeps_archive: bool,
    has_logical_wal: bool,
    serves_http: bool,
    node_regions: &'static [&'static str],
    further_nodes: Vec<nodes::Node>,
    max_round_trip_ms: u64,
    max_connections: Option<u32>,
    parameters: &'static str,
    backup_table: String,
    /// Ports that were handed out. Their servers may not listen yet, or be down.
    ports: Mutex<BTreeSet<u16>>,
    wrong_build: Option<&'static WrongBuild>,
    certificates: Certificates,
    /// How the clients of the harness use TLS. `None`: not at all.
    tls_of_clients: Option<TlsMode>,
    /// The library that counts the flushes of nodes, if they are counted.
    flush_count: Option<PathBuf>,
    /// Of the proxies and PgBouncers that are added from now on.
    pub pool_size: Option<u32>,
    /// The distances that were asked for.
    pub round_trips: RoundTrips,
    /// How long a promise lasts, if not the default.
    pub ttl: Option<Duration>,
}

struct Region {
    node: SocketAddr,
    postgres: SocketAddr,
    /// Of node and agent.
    http: [SocketAddr; 2],
    /// The address of each node and each instance as seen from this region. Relays put a link before those of
    /// other regions.
    seen_nodes: Vec<SocketAddr>,
    seen_postgres: Vec<SocketAddr>,
    processes: [Option<Child>; 2],
    lost: bool,
    /// How node and agent use TLS. `None`: not at all.
    tls: [Option<TlsMode>; 2],
    shim: Option<Shim>,
    disk: Option<Disk>,
    /// The pipes of logs that are never read.
    unread: Vec<(Process, PipeReader)>,
    /// Whether its agent must not start, because its server was not adopted yet.
    awaits_adoption: bool,
}

pub struct Options {
    pub network: ChosenNetwork,
    /// The number of regions with a PostgreSQL; they are the first ones. All regions have a node.
    pub instances: usize,
    /// Whether every process runs under the shim of its region.
    pub shim: bool,
    /// Regions with a disk of their own for everything that must not be forgotten. This needs root.
    pub disks: Vec<usize>,
    /// How long a promise lasts, if not the default.
    pub ttl: Option<Duration>,
    /// Nodes and agents that are wrong on purpose.
    pub wrong_build: Option<&'static WrongBuild>,
    /// Whether the flushes of each node are counted ([`Cluster::flushes`]).
    pub count_flushes: bool,
    /// Programs of an older version, with which every region begins. [`RunDir::install`] replaces them.
    pub older: Option<Programs>,
    pub tls: bool,
    /// Whether the server of the first region was there before Regent. [`Cluster::adopt`] starts its agent.
    pub adopted: bool,
    /// The region that each node says it is in. Several may share one.
    pub node_regions: &'static [&'static str],
    /// The region of each node beyond the one that every region has. They need TLS.
    pub further_nodes: Vec<usize>,
    /// Whether the servers archive their WAL.
    pub archives: bool,
    /// Whether they do so into [`Cluster::archive`], from which they also restore.
    pub keeps_archive: bool,
    /// Whether `wal_level` is `logical`.
    pub has_logical_wal: bool,
    /// Whether nodes and agents answer HTTP.
    pub http: bool,
    /// Of each PostgreSQL, if not the default.
    pub max_connections: Option<u32>,
    /// Further lines of each agent's `[postgres.parameters]`.
    pub parameters: &'static str,
    /// Each agent's `[backup]`, with its heading. Empty if there is none.
    pub backup_table: String,
}

pub enum ChosenNetwork {
    /// Relays that emulate these distances.
    Relays(RoundTrips),
    Emulated(Arc<EmulatedNetwork>),
}

impl Options {
    /// Over relays, which need no privilege. PostgreSQL runs in every region, and there is no shim.
    pub fn over_relays(round_trips: RoundTrips) -> Options {
        Options {
            instances: round_trips.regions(),
            network: ChosenNetwork::Relays(round_trips),
            shim: false,
            disks: Vec::new(),
            ttl: None,
            wrong_build: None,
            count_flushes: false,
            older: None,
            tls: true,
            adopted: false,
            node_regions: &REGIONS,
            further_nodes: Vec::new(),
            archives: false,
            keeps_archive: false,
            has_logical_wal: false,
            http: true,
            max_connections: None,
            parameters: "",
            backup_table: String::new(),
        }
    }

    /// The same on an emulated network. The cluster must be started inside [`EmulatedNetwork::run`].
    pub fn over_network(network: &Arc<EmulatedNetwork>) -> Options {
        Options {
            network: ChosenNetwork::Emulated(network.clone()),
            ..Options::over_relays(network.round_trips())
        }
    }
}

impl Cluster {
    /// Returns as soon as the processes run, before they are ready.
    pub fn start(options: Options) -> anyhow::Result<Cluster> {
        let mut cluster = Cluster::make(&options)?;
        cluster.place_further_nodes(&options.further_nodes)?;
        if options.keeps_archive {
            cluster.run.make(&cluster.archive())?;
        }
        if options.shim {
            cluster.install_shim()?;
        }
        for region in options.disks {
            let mount = cluster.run.region(region).join(ending::DISK);
            cluster.regions[region].disk = Some(Disk::make(&mount, disk::SIZE, cluster.run.user())?);
        }
        if let Some(wrong_build) = options.wrong_build {
            wrong_build.install(&cluster.programs.bin_dir, &cluster.run.path().join("bin"))?;
        }
        if options.count_flushes {
            cluster.flush_count = Some(flush_count::library(&cluster.run.path().join("bin"))?);
        }
        for region in 0..cluster.regions() {
            if let Some(older) = &options.older {
                cluster.run.install(region, older)?;
            }
            cluster.write_config(region)?;
            if options.adopted && region == 0 {
                cluster.make_own_server(region)?;
                cluster.regions[region].awaits_adoption = true;
            }
            cluster.start_processes(region)?;
        }
        cluster.start_further_nodes()?;
        Ok(cluster)
    }

    fn make(options: &Options) -> anyhow::Result<Cluster> {
        let (programs, instances) = (Programs::find()?, options.instances);
        let network = match &options.network {
            ChosenNetwork::Relays(round_trips) => Network::Relays(Box::new(Relays::start()?), *round_trips),
            ChosenNetwork::Emulated(network) => Network::Emulated(network.clone()),
        };
        let tls = options.tls.then_some(TlsMode::Required);
        let round_trips = network.round_trips();
        let number = round_trips.regions();
        ensure!(instances <= number, "{instances} instances: expected at most {number}");
        let run = RunDir::create(&programs, number)?;
        let mut taken = BTreeSet::new();
        let nodes = network.node_addresses(&mut taken)?;
        let free = |region| network.free_address(region, &mut taken);
        let servers = (0..number).map(free).collect::<Result<Vec<_>, _>>()?;
        let mut regions = Vec::new();
        for (from, (node, postgres)) in nodes.iter().zip(&servers).enumerate() {
            let seen = |targets: &[SocketAddr]| {
                let links = targets.iter().enumerate().map(|(to, target)| network.link(from, to, *target));
                links.collect::<anyhow::Result<Vec<_>>>()
            };
            regions.push(Region {
                node: *node,
                postgres: *postgres,
                http: [network.free_address(from, &mut taken)?, network.free_address(from, &mut taken)?],
                seen_nodes: seen(&nodes)?,
                seen_postgres: seen(&servers[..instances])?,
                processes: [None, None],
                lost: false,
                tls: [tls; 2],
                shim: None,
                disk: None,
                unread: Vec::new(),
                awaits_adoption: false,
            });
        }
        let certificates = Certificates::issue(&run, &nodes, options.node_regions, instances)?;
        Ok(Cluster {
            regions,
            network,
            run,
            programs,
            instances,
            archives: options.archives,
            keeps_archive: options.keeps_archive,
            has_logical_wal: options.has_logical_wal,
            serves_http: options.http,
            node_regions: options.node_regions,
            further_nodes: Vec::new(),
            // With less, Raft elects a new leader whenever the load takes both processors.
            max_round_trip_ms: round_trips.longest_ms().max(140),
            max_connections: options.max_connections,
            parameters: options.parameters,
            backup_table: options.backup_table.clone(),
            ports: Mutex::new(taken),
            services: Vec::new(),
            pool_size: None,
            wrong_build: options.wrong_build,
            certificates,
            tls_of_clients: tls,
            flush_count: None,
            round_trips,
            ttl: options.ttl,
        })
    }

    fn install_shim(&mut self) -> anyhow::Result<()> {
        let library = Library::compile(&self.run.path().join("bin"))?;
        for region in 0..self.regions() {
            let file = self.run.region(region).join("shim");
            self.regions[region].shim = Some(Shim::new(&library, file)?);
        }
        Ok(())
    }

    /// The number of regions. They are the first ones of [`REGIONS`].
    pub fn regions(&self) -> usize {
        self.regions.len()
    }

    pub fn names(&self) -> &'static [&'static str] {
        &REGIONS[..self.regions()]
    }

    /// The number of regions with a PostgreSQL. They are the first ones.
    pub fn instances(&self) -> usize {
        self.instances
    }

    /// Controls the processes of a region. Fails if the cluster was not started under the shim.
    pub fn shim(&self, region: usize) -> anyhow::Result<&Shim> {
        self.regions[region].shim.as_ref().context("the cluster was not started under the shim")
    }

    /// An address in a region on which no server listens.
    pub fn free_address(&self, region: usize) -> anyhow::Result<SocketAddr> {
        self.network.free_address(region, &mut self.ports.locked())
    }

    /// The address at which processes in `from` reach a server in `to`. Over relays, it belongs to a new
    /// link.
    pub fn link(&self, from: usize, to: usize, target: SocketAddr) -> anyhow::Result<SocketAddr> {
        self.network.link(from, to, target)
    }

    /// How late packets were since the start or the last [`Cluster::forget_lateness`].
    pub fn lateness(&self) -> LatenessReport {
        match &self.network {
            Network::Relays(relays, _) => relays.lateness(),
            Network::Emulated(network) => network.wan().lateness(),
        }
    }

    /// Starts this measurement again.
    pub fn forget_lateness(&self) {
        match &self.network {
            Network::Relays(relays, _) => relays.forget_lateness(),
            Network::Emulated(network) => network.wan().forget_lateness(),
        }
    }

    pub fn run_dir(&self) -> &RunDir {
        &self.run
    }

    pub fn postgres_bin(&self) -> &Path {
        &self.programs.postgres_bin
    }

    /// Runs one of PostgreSQL's programs to its end, as the user of the servers.
    pub fn run_of_postgres(&self, program: &str, args: &[&str]) -> anyhow::Result<()> {
        let mut command = processes::command(self.postgres_bin().join(program), self.run.user());
        command.args(args).current_dir("/").env("LC_ALL", "C");
        processes::output(&mut command, &format!("{program} {args:?}")).map(drop)
    }

    /// Address of a region's node, as the harness reaches it.
    pub fn node(&self, region: usize) -> SocketAddr {
        self.regions[region].node
    }

    /// Address of a region's PostgreSQL, as the harness reaches it.
    pub fn postgres(&self, region: usize) -> SocketAddr {
        self.regions[region].postgres
    }

    /// Addresses of all nodes as clients in `region` see them. The region's own node is first.
    pub fn nodes_seen_from(&self, region: usize) -> Vec<SocketAddr> {
        let mut nodes = self.regions[region].seen_nodes.clone();
        nodes.rotate_left(region);
        nodes
    }

    /// Addresses of all instances as clients in `region` see them.
    pub fn postgres_seen_from(&self, region: usize) -> Vec<SocketAddr> {
        self.regions[region].seen_postgres.clone()
    }

    /// The runtime for clients of a region. Over relays it is the present one: there, clients only differ in
    /// the addresses that they know.
    pub fn clients(&self, region: usize) -> Handle {
        match &self.network {
            Network::Relays(..) => Handle::current(),
            Network::Emulated(network) => network.clients(region).clone(),
        }
    }

    /// Writers in a region. They know all instances.
    pub fn writers(&self, region: usize) -> Clients {
        let (instances, runtime) = (self.postgres_seen_from(region), self.clients(region));
        Clients { region: REGIONS[region], instances, runtime }
    }

    /// For an application in a region that knows only this address.
    pub fn endpoint(&self, region: usize, address: SocketAddr) -> Endpoint {
        Endpoint { region: REGIONS[region], address, runtime: self.clients(region) }
    }

    /// The directory for everything that a region's node, agent and PostgreSQL must not forget.
    pub(crate) fn durable(&self, region: usize) -> PathBuf {
        let disk = self.regions[region].disk.as_ref().map(|disk| disk.path().to_owned());
        disk.unwrap_or_else(|| self.run.region(region))
    }

    /// A region's data directory, with symbolic links resolved.
    pub fn data_dir(&self, region: usize) -> PathBuf {
        let named = self.durable(region).join("postgres");
        named.canonicalize().unwrap_or(named)
    }

    /// Regions that are not lost.
    pub fn living(&self) -> Vec<usize> {
        (0..self.regions()).filter(|region| !self.regions[*region].lost).collect()
    }

    /// The audit files of all nodes and agents.
    pub fn audit_files(&self) -> Vec<PathBuf> {
        let files = |region| ["node.audit", "agent.audit"].map(|name| self.run.region(region).join(name));
        (0..self.regions()).flat_map(files).collect()
    }

    /// Keeps the run's files when the run is over.
    pub fn keep_files(&mut self) {
        self.run.keep();
    }

    /// Keeps the run's files if this has failed.
    pub fn keeping_logs<T>(&mut self, result: anyhow::Result<T>) -> anyhow::Result<T> {
        if result.is_err() {
            self.keep_files();
        }
        result.with_context(|| format!("logs are in {}", self.run.path().display()))
    }

    /// Begins a history with its file among those of the run.
    pub fn new_history(&self) -> std::io::Result<History> {
        History::create(&self.run.path().join("history.jsonl"))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // The cleanup process would end them, too. This is sooner, and collects their exit statuses.
        let _ = ending::end_all(self.run.path());
        if self.run.keeps() {
            let disks = self.regions.iter().filter_map(|region| region.disk.as_ref());
            disks.for_each(|disk| drop(disk.keep()));
        }
        (0..self.regions()).for_each(|region| self.end_processes(region));
    }
}
