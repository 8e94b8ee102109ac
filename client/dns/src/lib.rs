//! `regent-dns` is an authoritative name server that answers with the nearest healthy region.
//!
//! `sockets` passes each query to [`decide`]. `probes`, `discovery` and `http` feed it with health, with drains and
//! primaries, and with latency samples, and no query waits for their I/O. Name servers do not coordinate: a wrong
//! region costs milliseconds, and a former primary is fenced.
//!
//! Recursion, zone transfers, updates and DNSSEC are left out.

mod check;
mod config;
mod datagrams;
pub mod decide;
mod discovery;
mod http;
mod locations;
mod probes;
mod sockets;

pub use config::Config;

use config::Target;
use decide::Network;
use decide::cluster::Cluster;
use decide::health::Health;
use decide::latency::Latencies;
use decide::limit::{Limiter, Verdict};
use decide::message::{Exchange, Transport};
use decide::steering::User;
use decide::zone::Zone;
use locations::Locations;
use probes::Probe;
use regent_client::Tls;
use regent_config::Problems;
use regent_daemon::http::Trust;
use regent_daemon::{Daemon, Finding, Nodes, Task, now, read_token, spawn};
use regent_runtime::high_water::HighWater;
use regent_runtime::lock::Lock;
use sockets::Port;
use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Mutex};

/// The configuration and the files that it names.
struct Settings {
    config: Config,
    trust: Trust,
    samples_token: Option<String>,
    locations: Option<Arc<Locations>>,
    locations_problem: Option<String>,
}

impl Settings {
    /// The `previous` locations stay in use if the file is broken.
    fn load(config: Config, previous: Option<Arc<Locations>>) -> Result<Settings, Problems> {
        let trust =
            Trust::load(config.tls_ca.as_deref()).map_err(|why| config.places.problem("tls_ca", why))?;
        let token = config.samples_token_file.as_deref().map(read_token).transpose();
        let samples_token = token.map_err(|why| config.places.problem("samples_token_file", why))?;
        let (locations, locations_problem) =
            match config.locations.as_deref().map(Locations::load).transpose() {
                Ok(locations) => (locations.map(Arc::new), None),
                Err(problem) => {
                    tracing::warn!("{problem}");
                    (previous, Some(problem))
                }
            };
        Ok(Settings { config, trust, samples_token, locations, locations_problem })
    }
}

#[derive(Clone, Default)]
struct Counts {
    /// By response code.
    responses: BTreeMap<u16, u64>,
    limited: u64,
    samples: u64,
}

struct State {
    settings: Arc<Settings>,
    zone: Zone,
    health: HashMap<Target, Health>,
    latencies: Latencies,
    cluster: Cluster,
    limiter: Limiter,
    counts: Counts,
}

impl State {
    /// Copies the results of the checks into the zone, and forgets the checks that it no longer has.
    fn apply_health(&mut self) {
        let known = std::mem::take(&mut self.health);
        let regions = self.zone.services.iter_mut().flat_map(|service| &mut service.regions);
        for (entry, target) in
            regions.flat_map(|region| &mut region.entry_points).zip(self.settings.config.targets())
        {
            let health = known.get(&target).copied().unwrap_or_default();
            entry.is_up = health.is_up();
            self.health.insert(target, health);
        }
    }

    fn admit(&mut self, resolver: IpAddr, transport: Transport, now: decide::Time) -> Verdict {
        if transport == Transport::Tcp {
            return Verdict::Answer;
        }
        let verdict = self.limiter.judge(Network::of(resolver), self.settings.config.rate_limit(), now);
        self.counts.limited += u64::from(verdict != Verdict::Answer);
        verdict
    }

    fn answer(&mut self, exchange: &mut Exchange, user: &User, now: decide::Time) {
        self.zone.answer(exchange, user, &mut self.latencies, &self.cluster, now);
        *self.counts.responses.entry(exchange.response.metadata.response_code.into()).or_default() += 1;
    }
}

/// What the threads and tasks of a name server share.
pub struct Shared {
    state: Mutex<State>,
    generations: Mutex<HighWater>,
    tls: Option<Tls>,
}

impl Shared {
    fn settings(&self) -> Arc<Settings> {
        self.state.locked().settings.clone()
    }

    /// `None` if there is no response. Parsing, locating and encoding happen outside the lock.
    pub fn respond(
        &self,
        query: &[u8],
        resolver: IpAddr,
        transport: Transport,
        response: &mut Vec<u8>,
    ) -> Option<()> {
        let now = now();
        let verdict = self.state.locked().admit(resolver, transport, now);
        if verdict == Verdict::Drop {
            return None;
        }
        let mut exchange = Exchange::begin(query, transport)?;
        if verdict == Verdict::Truncate {
            exchange.response.metadata.truncation = true;
        } else {
            let address = exchange.user_address(resolver);
            let mut user = User { network: Network::of(address), place: None };
            if let Some(locations) = &self.settings().locations {
                let (place, prefix) = locations.locate(address);
                // A private subnet has no location, but its resolver may.
                user.place = place.or_else(|| locations.locate(resolver).0);
                exchange.location_prefix = prefix;
            }
            self.state.locked().answer(&mut exchange, &user, now);
        }
        exchange.finish(response)
    }
}

/// A running name server. Dropping it closes its ports.
pub struct NameServer {
    shared: Arc<Shared>,
    ports: Vec<Port>,
    tasks: Vec<Task>,
}

impl NameServer {
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.ports.iter().map(|port| port.address).collect()
    }

    fn replace_tasks(&mut self, nodes: &Nodes) {
        let settings = self.shared.settings();
        let shared = self.shared.clone();
        self.tasks = nodes.follow(
            &settings.config.groups,
            &settings.config.followed_unions(),
            move |overview, unions, _| {
                let report = discovery::report(overview.status, &unions, &shared.settings().config.groups);
                tokio::task::block_in_place(|| shared.observe(report));
            },
        );
        for target in self.shared.state.locked().health.keys() {
            let probe = Probe::new(target, &settings);
            self.tasks.push(spawn("health check", probe.repeat(target.clone(), self.shared.clone())));
        }
    }
}

impl Daemon for NameServer {
    const PROGRAM: &'static str = "regent-dns";
    const HTTP_PORT: u16 = 6482;
    type Source = Path;
    type Config = Config;
    type Site = Shared;

    fn load(file: &Path) -> Result<Config, Problems> {
        Config::load(file)
    }

    async fn check(config: Config, nodes: Nodes) -> Result<Vec<Finding>, Problems> {
        check::check(config, &nodes).await
    }

    fn start(config: Config, nodes: Nodes) -> Result<NameServer, Problems> {
        let mut state = State {
            settings: Arc::new(Settings::load(config.clone(), None)?),
            zone: config.build_zone()?,
            health: HashMap::new(),
            latencies: Latencies::default(),
            cluster: Cluster::default(),
            limiter: Limiter::new(rand::random()),
            counts: Counts::default(),
        };
        state.apply_health();
        let generations = Mutex::new(discovery::open_generations(&config)?);
        let shared = Arc::new(Shared { state: Mutex::new(state), generations, tls: nodes.tls.clone() });
        let mut server = NameServer { shared, ports: Vec::new(), tasks: Vec::new() };
        server.replace_tasks(&nodes);
        for address in &config.listen {
            let port = Port::open(*address, &server.shared).map_err(|error| {
                let advice = "Port 53 needs CAP_NET_BIND_SERVICE, and an address that no local resolver uses";
                config.places.problem("listen", format!("cannot listen on {address}: {error}. {advice}"))
            })?;
            tracing::info!("the zone {} is served on {}", config.zone, port.address);
            server.ports.push(port);
        }
        Ok(server)
    }

    fn reload(&mut self, config: Config, nodes: Nodes) -> Result<(), Problems> {
        let old = self.shared.settings();
        let [before, after] = [&old.config, &config]
            .map(|config| (&config.listen, config.state_dir(), config.nodes.is_empty()));
        if before != after {
            let what =
                "a change of listen or state_dir needs a restart, as does adding or removing the key nodes";
            return Err(config.places.problem("", what).into());
        }
        let zone = config.build_zone()?;
        let settings = Arc::new(Settings::load(config, old.locations.clone())?);
        let mut state = self.shared.state.locked();
        state.zone = zone;
        state.settings = settings;
        state.apply_health();
        drop(state);
        self.replace_tasks(&nodes);
        Ok(())
    }

    fn site(&self) -> Arc<Shared> {
        self.shared.clone()
    }
}
