//! Edge sites: a standby and a proxy in a place without a node. They need a cluster over relays, with TLS.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::Duration;

use anyhow::ensure;
use regent_client::{InstanceName, RegionName};
use regent_proto::lock::Lock;

use super::admin::{Admin, group};
use super::config::{Location, group_table, keys_of};
use super::groups::Member;
use super::network::free_port;
use super::proxy::{MoreKeys, PASSWORD};
use super::services::Service;
use super::topology::{GROUP, REGIONS, instance};
use super::{CLUSTER, Cluster, http, processes, superuser};
use crate::wait::Wait;
use crate::wan::relays::{LinkSpec, Relays};

/// Of all edges, and of their links.
const HOST: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 100, 1));
/// The time for a clone from another continent on a busy machine.
const READY: Wait = Wait::up_to(Duration::from_secs(120)).every_ms(500);

/// Dropping it kills its processes.
pub struct Edge {
    pub region: &'static str,
    pub instance: String,
    pub dir: PathBuf,
    pub strong: SocketAddr,
    pub causal: SocketAddr,
    pub eventual: SocketAddr,
    pub postgres: SocketAddr,
    location: Location,
    children: Vec<Option<Child>>,
}

impl Cluster {
    /// Starts the standby of an edge of the first group, at these round trips from the regions. It is not ready yet.
    pub fn add_edge(
        &self,
        region: &'static str,
        round_trips: &[Duration],
        upstream: usize,
    ) -> anyhow::Result<Edge> {
        let mut edge = Edge {
            region,
            instance: format!("{GROUP}-{region}"),
            dir: self.run.path().join(region),
            strong: self.free_edge_address()?,
            causal: self.free_edge_address()?,
            eventual: self.free_edge_address()?,
            postgres: self.free_edge_address()?,
            location: self.edge_location(region, round_trips)?,
            children: Vec::new(),
        };
        self.run.make(&edge.dir)?;
        self.run.make(&edge.location.lease_dir)?;
        edge.start_agent(self, upstream)?;
        Ok(edge)
    }

    pub fn free_edge_address(&self) -> anyhow::Result<SocketAddr> {
        free_port(HOST, &mut self.ports.locked())
    }

    /// Their places are regions, edges, and any other name given to [`Cluster::link_places`].
    pub fn relays(&self) -> anyhow::Result<&Relays> {
        self.network.relays("an edge")
    }

    /// The address at which `from` reaches a server in `to`.
    pub fn link_places(
        &self,
        from: &str,
        to: &str,
        target: SocketAddr,
        round_trip: Duration,
    ) -> anyhow::Result<SocketAddr> {
        let spec = LinkSpec { from: from.into(), to: to.into(), listen: HOST, target, round_trip };
        Ok(self.relays()?.link(spec)?)
    }

    /// Starts `regent-purge` for a table of the first group, with these `[[caches]]`, and waits until it streams.
    pub async fn add_purger(&mut self, region: usize, table: &str, caches: &str) -> anyhow::Result<()> {
        let program = self.run.add_program(&self.programs, "regent-purge")?;
        let group = self.first_group();
        let mut command = processes::command(&program, None);
        command.args(["--print-sql", table]).env_clear().env("REGENT_PASSWORD", PASSWORD);
        self.on_primary(&group, &processes::output(&mut command, "regent-purge --print-sql")?).await?;
        let address = self.free_address(region)?;
        let location = self.location(region, group.members.iter());
        let text = format!(
            "cluster = \"{CLUSTER}\"\ngroup = \"{GROUP}\"\ndatabase = \"postgres\"\n{}{}{}{caches}",
            keys_of(self.certificates.issue_reader("purge", address.ip())?),
            location.node_tables(),
            location.route_table(),
        );
        fs::write(self.run.region(region).join("purge.toml"), text)?;
        self.add_service(Service {
            region,
            name: "purge".to_owned(),
            program,
            args: vec!["--config".to_owned(), "purge.toml".to_owned()],
            variables: vec![
                ("REGENT_PASSWORD", PASSWORD.to_owned()),
                ("REGENT_HTTP_LISTEN", address.to_string()),
            ],
        })?;
        READY
            .until_true("regent-purge reads the changes", async || {
                self.check_alive()?;
                Ok(matches!(http::ask(address, "GET", "/healthz").await, Ok((200, _))))
            })
            .await
    }

    fn edge_location(&self, region: &'static str, round_trips: &[Duration]) -> anyhow::Result<Location> {
        let mut location = Location {
            region,
            gate: self.run.gate(),
            lease_dir: self.run.lease_dir(0).with_file_name(region),
            nodes: Vec::new(),
            routes: Vec::new(),
        };
        for (to, round_trip) in round_trips.iter().enumerate() {
            let node = self.link_places(region, REGIONS[to], self.node(to), *round_trip)?;
            let postgres = self.link_places(region, REGIONS[to], self.postgres(to), *round_trip)?;
            location.nodes.push(node.to_string());
            location.routes.push((instance(to), postgres.to_string()));
        }
        Ok(location)
    }
}

impl Edge {
    /// Starts a program in the edge's directory, with its output in `NAME.log`.
    pub fn spawn(
        &mut self,
        cluster: &Cluster,
        name: &str,
        program: &Path,
        args: &[&str],
        variables: &[(&str, &str)],
    ) -> anyhow::Result<()> {
        // Over relays, the region only supplies a stand-in for `systemctl`.
        let mut command = cluster.region_command(0, program)?;
        command.args(args).envs(variables.iter().copied());
        let log = processes::append(&self.dir.join(format!("{name}.log")))?;
        self.children.push(Some(processes::spawn_command(command, &self.dir, log, cluster.run.user())?));
        Ok(())
    }

    /// Waits until the standby streams through this region's instance, or from the primary.
    pub async fn until_streaming(&mut self, cluster: &Cluster, through: Option<usize>) -> anyhow::Result<()> {
        let admin = Admin::of(cluster)?;
        let wanted = through.map(|region| InstanceName::new(instance(region))).transpose()?;
        let what = format!(
            "{} streams from {}",
            self.instance,
            through.map_or("the primary", |region| REGIONS[region])
        );
        READY
            .until_true(&what, async || {
                for child in self.children.iter_mut().flatten() {
                    ensure!(
                        child.try_wait()?.is_none(),
                        "a process exited: see the logs in {}",
                        self.dir.display()
                    );
                }
                let status = admin.client().status(&[group()?]).await;
                let mut instances =
                    status.iter().flat_map(|status| &status.groups).flat_map(|one| &one.instances);
                Ok(instances
                    .any(|one| one.name.as_str() == self.instance && one.streaming && one.through == wanted))
            })
            .await
    }

    /// Runs SQL on its standby as the superuser.
    pub fn query(&self, cluster: &Cluster, sql: &str) -> anyhow::Result<String> {
        let mut psql = superuser::psql_at(cluster, &self.dir, self.postgres.port(), sql);
        Ok(processes::output(&mut psql, &format!("psql on {}", self.instance))?.trim().to_owned())
    }

    /// Cuts its links first, so that no peer sees a connection close. Its processes stand still until it is dropped.
    pub fn lose(&self, cluster: &Cluster) -> anyhow::Result<()> {
        cluster.relays()?.cut(self.region);
        processes::signal_all_under(&self.dir, nix::sys::signal::Signal::SIGSTOP)?;
        Ok(())
    }

    fn start_agent(&mut self, cluster: &Cluster, upstream: usize) -> anyhow::Result<()> {
        let member = Member {
            name: self.instance.clone(),
            region: 0,
            addresses: vec![self.postgres],
            dir: self.dir.clone(),
            durable: self.dir.clone(),
        };
        let name = InstanceName::new(self.instance.as_str())?;
        let tls = cluster.certificates.issue_agent(RegionName::new(self.region)?, group()?, name)?;
        let text = cluster.agent_config_at(&self.location, &cluster.first_group(), &member, &keys_of(tls));
        let tags = format!("\n[tags]\nno_promote = true\nreplicate_from = \"{}\"\n", instance(upstream));
        fs::write(self.dir.join("agent.toml"), text + &tags)?;
        self.spawn(cluster, "agent", &cluster.run.program("regent-agent"), &["--config", "agent.toml"], &[])
    }

    /// Returns when it has found the primary.
    pub async fn start_proxy(&mut self, cluster: &Cluster) -> anyhow::Result<()> {
        let program = cluster.run.add_program(&cluster.programs, "regent-proxy")?;
        let group = cluster.first_group();
        cluster.create_proxy_role(&group, &program).await?;
        let name = format!("proxy-{}", self.region);
        let keys = MoreKeys {
            top: keys_of(cluster.certificates.issue_reader(&name, HOST)?),
            group: format!(
                "causal = \"{}\"\neventual = \"{}\"\nmax_staleness = \"30s\"\n",
                self.causal, self.eventual
            ),
        };
        fs::write(
            self.dir.join("proxy.toml"),
            cluster.proxy_config(&name, &self.location, &group_table(&group, self.strong), &keys),
        )?;
        let address = cluster.free_edge_address()?;
        let http = address.to_string();
        let state = self.dir.join("proxy").display().to_string();
        let variables = [
            ("REGENT_PASSWORD", PASSWORD),
            ("REGENT_HTTP_LISTEN", http.as_str()),
            ("STATE_DIRECTORY", state.as_str()),
        ];
        self.spawn(cluster, "proxy", &program, &["--config", "proxy.toml"], &variables)?;
        READY
            .every_ms(100)
            .until_true(&format!("{name} finds the primary"), async || {
                Ok(matches!(http::ask(address, "GET", "/healthz").await, Ok((200, _))))
            })
            .await
    }
}

impl Drop for Edge {
    fn drop(&mut self) {
        let _ = processes::kill_all_under(&self.dir);
        self.children.iter_mut().for_each(processes::end);
    }
}
