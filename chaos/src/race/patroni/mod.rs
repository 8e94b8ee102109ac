//! Patroni 4 with etcd. Each region has an agent and a member of etcd. The primary's agent holds a lease in
//! etcd.

mod config;
mod etcd;

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;

use super::contestant::{Contestant, Speed, State, until};
use super::fault::{Fault, HOME};
use super::installed::Peers;
use super::site::{NUMBER, Site};
use crate::cluster::emulated_network::EmulatedNetwork;
use crate::cluster::topology::{GROUP, instance};

pub struct Patroni {
    site: Site,
    synchronous: bool,
    /// Whether the primary is where it was at the start.
    is_new: bool,
}

impl Patroni {
    /// Starts etcd and a primary, and then the agents of the standbys. With `synchronous`, commits wait for a standby.
    pub async fn start(
        network: &Arc<EmulatedNetwork>,
        peers: Peers,
        speed: Speed,
        synchronous: bool,
    ) -> anyhow::Result<Patroni> {
        let mut all = Patroni { site: Site::new(network, peers)?, synchronous, is_new: true };
        all.set_up(speed).await.map_err(|error| all.site.not_started(error))?;
        Ok(all)
    }

    async fn set_up(&mut self, speed: Speed) -> anyhow::Result<()> {
        for region in 0..NUMBER {
            let text =
                serde_json::to_string_pretty(&config::of(&self.site, region, speed, self.synchronous))?;
            fs::write(self.config(region), text)?;
            etcd::start(&mut self.site, region)?;
        }
        until("a leader of etcd", || Ok(etcd::leader(&self.site)?.is_some())).await?;
        self.start_agent(HOME)?;
        let primary_serves = || Ok(self.site.psql(HOME, "SELECT pg_is_in_recovery()")? == "f");
        until("a primary", primary_serves).await?;
        (1..NUMBER).try_for_each(|region| self.start_agent(region))
    }

    fn config(&self, region: usize) -> PathBuf {
        self.site.dir(region).join("patroni.yml")
    }

    fn start_agent(&mut self, region: usize) -> anyhow::Result<()> {
        let (program, config) = (self.site.peers.patroni(), self.config(region).display().to_string());
        self.site.start(region, "agent", &program, &[&config])
    }

    /// The members in the agents' own view. Any agent can answer.
    fn members(&self) -> anyhow::Result<Vec<Member>> {
        let said = self.ctl(&["list", GROUP, "--format", "json"])?;
        serde_json::from_str(&said).with_context(|| format!("patronictl list: {said}"))
    }

    fn ctl(&self, args: &[&str]) -> anyhow::Result<String> {
        let config = self.config(NUMBER - 1).display().to_string();
        let all: Vec<&str> = ["-c", &config].into_iter().chain(args.iter().copied()).collect();
        self.site.ask(&self.site.peers.patronictl(), &all)
    }

    fn switchover(&self, from: usize, to: Option<usize>) -> anyhow::Result<()> {
        let (from, to) = (instance(from), to.map(instance));
        let mut args = vec!["switchover", GROUP, "--leader", &from, "--force"];
        if let Some(to) = &to {
            args.extend(["--candidate", to]);
        }
        self.ctl(&args).map(drop)
    }
}

/// A member in the output of `patronictl list`.
#[derive(serde::Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Member {
    role: String,
    state: String,
}

impl Member {
    fn is_well(&self) -> bool {
        match self.role.as_str() {
            "Leader" => self.state == "running",
            "Replica" | "Sync Standby" => self.state == "streaming",
            _ => false,
        }
    }
}

impl Contestant for Patroni {
    /// In `synchronous_mode`, only the standby that confirms can be the target of a switchover. Patroni chooses it, so
    /// the primary cannot always be moved back.
    fn fits(&self, _fault: Fault) -> bool {
        self.is_new || !self.synchronous
    }

    fn state(&mut self) -> anyhow::Result<State> {
        let mut state = self.site.state()?;
        if state.missing.is_some() {
            return Ok(state);
        }
        state.leader = etcd::leader(&self.site)?;
        let members = self.members()?;
        let well = members.iter().filter(|member| member.is_well()).count();
        if state.leader.is_none() || well != NUMBER {
            state.missing = Some(format!("{well} members of {NUMBER} are well"));
        } else if self.synchronous && !members.iter().any(|member| member.role == "Sync Standby") {
            // Before Patroni has chosen one, it would promote none.
            state.missing = Some("no standby confirms commits".to_owned());
        }
        Ok(state)
    }

    fn arrange(&mut self, fault: Fault, state: &State) -> anyhow::Result<()> {
        if let Some(primary) = state.primary.filter(|primary| *primary != HOME) {
            self.switchover(primary, Some(HOME))?;
        }
        match state.leader {
            Some(leader) if leader != fault.leader() => etcd::move_leader(&self.site, leader, fault.leader()),
            _ => Ok(()),
        }
    }

    fn inject(&mut self, fault: Fault) -> anyhow::Result<()> {
        self.is_new = false;
        match fault {
            Fault::Switchover => self.switchover(HOME, None),
            other => self.site.inject(other),
        }
    }

    fn undo(&mut self, fault: Fault) -> anyhow::Result<()> {
        self.site.undo(fault)?;
        if fault.kills_region() {
            etcd::start(&mut self.site, HOME)?;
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
