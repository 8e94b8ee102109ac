//! pg_auto_failover: a keeper in each region, and one monitor. The monitor decides alone, and cannot be
//! moved.

mod config;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;

use super::contestant::{Contestant, Speed, State, until};
use super::fault::{ELSEWHERE, Fault, HOME};
use super::installed::Peers;
use super::site::{NUMBER, Site};
use crate::cluster::emulated_network::EmulatedNetwork;
use crate::cluster::topology::instance;

/// The monitor has a PostgreSQL of its own.
const MONITOR_PORT: u16 = 15_441;

pub struct AutoFailover {
    site: Site,
    monitor: usize,
    speed: Speed,
}

/// The monitor is the coordinator, and its own leader. It is in a region that survives the loss of the
/// primary's region. Only for the fault that must also hit the coordinator, it is at home.
fn place_of_monitor(fault: Fault) -> usize {
    if fault == Fault::Region { HOME } else { ELSEWHERE }
}

impl AutoFailover {
    /// Starts the monitor and three keepers, and waits until the group is settled.
    pub async fn start(
        network: &Arc<EmulatedNetwork>,
        peers: Peers,
        speed: Speed,
        fault: Fault,
    ) -> anyhow::Result<AutoFailover> {
        let monitor = place_of_monitor(fault);
        let mut all = AutoFailover { site: Site::new(network, peers)?, monitor, speed };
        all.set_up().await.map_err(|error| all.site.not_started(error))?;
        Ok(all)
    }

    async fn set_up(&mut self) -> anyhow::Result<()> {
        self.create_monitor()?;
        self.start_monitor()?;
        until("a monitor", || self.states().map(|_| true)).await?;
        for region in 0..NUMBER {
            self.create_keeper(region)?;
            self.start_agent(region)?;
            let primary_serves = || Ok(self.site.psql(HOME, "SELECT pg_is_in_recovery()")? == "f");
            until("a primary", primary_serves).await?;
            until("a settled group", || Ok(self.unsettled(region + 1)?.is_none())).await?;
        }
        Ok(())
    }

    fn autoctl(&self, region: usize, args: &[&str]) -> anyhow::Result<String> {
        self.site.tool(region, &self.site.peers.pg_autoctl(), args)
    }

    fn monitor_data(&self) -> PathBuf {
        self.site.dir(self.monitor).join("monitor")
    }

    /// The monitor's address for all regions.
    fn uri(&self) -> String {
        format!("postgres://autoctl_node@{}:{MONITOR_PORT}/pg_auto_failover", self.site.address(self.monitor))
    }

    fn create_monitor(&self) -> anyhow::Result<()> {
        let (data, pg_ctl) = (self.monitor_data().display().to_string(), self.pg_ctl());
        let (host, port) = (self.site.address(self.monitor).to_string(), MONITOR_PORT.to_string());
        let mut args = vec!["create", "monitor", "--pgdata", &data, "--pgctl", &pg_ctl, "--pgport", &port];
        args.extend(["--hostname", &host, "--auth", "trust", "--no-ssl"]);
        self.autoctl(self.monitor, &args)?;
        config::extend(&self.monitor_data(), &config::monitor(self.speed))
    }

    fn create_keeper(&self, region: usize) -> anyhow::Result<()> {
        let (data, pg_ctl) = (self.site.data(region).display().to_string(), self.pg_ctl());
        let (host, port) = (self.site.address(region).to_string(), self.site.port(region).to_string());
        let (name, monitor) = (instance(region), self.uri());
        let mut args = vec!["create", "postgres", "--pgdata", &data, "--pgctl", &pg_ctl, "--pgport", &port];
        args.extend(["--hostname", &host, "--name", &name, "--monitor", &monitor]);
        // Asynchronous, like all contestants. By default, the primary would wait for one of the two standbys.
        args.extend(["--auth", "trust", "--no-ssl", "--replication-quorum", "false"]);
        self.autoctl(region, &args)?;
        config::extend(&self.site.data(region), &config::server())?;
        for (name, value) in config::keeper(self.speed) {
            self.autoctl(region, &["config", "set", name, value, "--pgdata", &data])?;
        }
        Ok(())
    }

    fn pg_ctl(&self) -> String {
        self.site.peers.bin().join("pg_ctl").display().to_string()
    }

    fn start_monitor(&mut self) -> anyhow::Result<()> {
        let (program, data) = (self.site.peers.pg_autoctl(), self.monitor_data().display().to_string());
        self.site.start(self.monitor, "monitor-agent", &program, &["run", "--pgdata", &data])
    }

    fn start_agent(&mut self, region: usize) -> anyhow::Result<()> {
        let (program, data) = (self.site.peers.pg_autoctl(), self.site.data(region).display().to_string());
        self.site.start(region, "agent", &program, &["run", "--pgdata", &data])
    }

    /// The reported and the assigned state of each keeper, as the monitor knows them.
    fn states(&self) -> anyhow::Result<Vec<[String; 2]>> {
        const QUERY: &str = "SELECT reportedstate, goalstate FROM pgautofailover.node";
        let said = self
            .site
            .ask(&self.site.peers.bin().join("psql"), &[&self.uri(), "-X", "-A", "-t", "-c", QUERY])?;
        let state =
            |line: &str| line.split_once('|').map(|(reported, goal)| [reported.to_owned(), goal.to_owned()]);
        said.lines().map(|line| state(line).with_context(|| format!("the monitor says {said}"))).collect()
    }

    fn unsettled(&self, expected: usize) -> anyhow::Result<Option<String>> {
        Ok(unsettled(&self.states()?, expected))
    }
}

/// Returns all states, unless one server is primary and all others are its secondaries.
fn unsettled(states: &[[String; 2]], expected: usize) -> Option<String> {
    let settled = |state: &str| states.iter().filter(|pair| pair.iter().all(|one| one == state)).count();
    let primaries = settled("primary") + settled("single");
    let fine = (primaries, settled("secondary")) == (1, expected - 1);
    let all: Vec<String> = states.iter().map(|[reported, goal]| format!("{reported} to be {goal}")).collect();
    (!fine).then(|| all.join(", "))
}

impl Contestant for AutoFailover {
    fn state(&mut self) -> anyhow::Result<State> {
        let mut state = self.site.state()?;
        state.leader = Some(self.monitor);
        state.missing = match state.missing {
            None => self.unsettled(NUMBER)?,
            missing => missing,
        };
        Ok(state)
    }

    fn fits(&self, fault: Fault) -> bool {
        self.monitor == place_of_monitor(fault)
    }

    fn leader_moves(&self) -> bool {
        false
    }

    fn arrange(&mut self, _fault: Fault, state: &State) -> anyhow::Result<()> {
        if state.primary == Some(HOME) {
            return Ok(());
        }
        let args = ["perform", "promotion", "--monitor", &self.uri(), "--name", &instance(HOME)];
        self.site.ask(&self.site.peers.pg_autoctl(), &args).map(drop)
    }

    fn inject(&mut self, fault: Fault) -> anyhow::Result<()> {
        match fault {
            Fault::Switchover => {
                let args = ["perform", "switchover", "--monitor", &self.uri(), "--group", "0"];
                self.site.ask(&self.site.peers.pg_autoctl(), &args).map(drop)
            }
            other => self.site.inject(other),
        }
    }

    fn undo(&mut self, fault: Fault) -> anyhow::Result<()> {
        self.site.undo(fault)?;
        if fault.kills_region() && self.monitor == HOME {
            self.start_monitor()?;
        }
        if fault.kills_region() || fault == Fault::Agent {
            self.start_agent(HOME)?;
        }
        Ok(())
    }

    fn postgres(&self) -> Vec<SocketAddr> {
        self.site.postgres()
    }

    fn as_superuser(&self, region: usize, sql: &str) -> anyhow::Result<String> {
        self.site.psql(region, sql)
    }

    fn keep_files(&mut self) -> PathBuf {
        self.site.keep_files()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::ValueEnum;

    #[test]
    fn a_group_is_settled_when_each_node_has_its_goal_state() {
        let states = |all: &[(&str, &str)]| -> Vec<[String; 2]> {
            all.iter().map(|(a, b)| [(*a).to_owned(), (*b).to_owned()]).collect()
        };
        assert_eq!(unsettled(&states(&[("single", "single")]), 1), None);
        let three = [("secondary", "secondary"), ("primary", "primary"), ("secondary", "secondary")];
        assert_eq!(unsettled(&states(&three), 3), None);
        let waiting = [("primary", "primary"), ("catchingup", "secondary")];
        assert_eq!(
            unsettled(&states(&waiting), 2).as_deref(),
            Some("primary to be primary, catchingup to be secondary")
        );
        assert!(unsettled(&states(&three[..2]), 3).is_some(), "one is missing");
    }

    #[test]
    fn the_monitor_dies_with_the_region_only_where_the_coordinator_is_meant_to() {
        let at_home =
            Fault::value_variants().iter().copied().filter(|fault| place_of_monitor(*fault) == HOME);
        assert_eq!(at_home.collect::<Vec<_>>(), [Fault::Region]);
    }
}
