//! Three regions, each with its own nodes and its own group. The first region has two instances, the others one.
//! Everything is done through `regent` and `psql`, as an admin would.

use super::config::{Files, issue};
use crate::cluster::network::free_port;
use crate::cluster::run_dir::{Programs, RunDir};
use crate::cluster::topology::{REGIONS, RoundTrips, address};
use crate::cluster::{CLUSTER, ending, processes};
use crate::wait;
use crate::wan::relays::{LinkSpec, Relays};
use anyhow::{Context, ensure};
use nix::sys::signal::Signal;
use regent_pki::{Authority, Names};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Child;
use std::time::Duration;
use tokio::process::Command;
use tokio_postgres::config::{LoadBalanceHosts, TargetSessionAttrs};
use tokio_postgres::{Client, Config, NoTls};

pub const UNION: &str = "shop";
pub const ALL: [usize; 3] = [0, 1, 2];
/// It only ends a wait for something that does not come.
pub const PATIENCE: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug)]
pub struct Layout {
    pub round_trips: RoundTrips,
    pub nodes_in_region: u64,
    /// Whether links use TLS and log in with certificates, instead of a password.
    pub has_link_certificates: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Part {
    Node(u64),
    Instance,
}

/// A node, or an agent with its PostgreSQL. All its processes work in its directory.
pub struct Machine {
    pub name: String,
    pub part: Part,
    pub region: usize,
    pub address: SocketAddr,
    pub dir: PathBuf,
    process: Option<Child>,
}

/// Dropping it kills every process.
pub struct Stage {
    pub machines: Vec<Machine>,
    pub relays: Relays,
    /// For each region, the address at which it reaches each machine.
    seen: Vec<Vec<SocketAddr>>,
    admin: [PathBuf; 3],
    postgres_bin: PathBuf,
    run: RunDir,
}

#[derive(Debug)]
pub struct Answer {
    pub code: i32,
    /// Its output, and then its errors.
    pub text: String,
}

pub fn group(region: usize) -> String {
    format!("{UNION}-{}", REGIONS[region])
}

impl Stage {
    /// Returns when every group has its primary, an empty database, and the role of the application.
    pub async fn start(layout: Layout) -> anyhow::Result<Stage> {
        let mut stage = Stage::make(&layout)?;
        for machine in 0..stage.machines.len() {
            stage.start_machine(machine)?;
        }
        let prepared = stage.prepare_groups(&layout).await;
        stage.keeping_logs(prepared)?;
        Ok(stage)
    }

    fn make(layout: &Layout) -> anyhow::Result<Stage> {
        let (programs, relays) = (Programs::find()?, Relays::start()?);
        let run = RunDir::create(&programs, ALL.len())?;
        let (mut machines, mut ports) = (Vec::new(), BTreeSet::new());
        for region in ALL {
            let nodes = node_ids(layout, region).map(|id| (format!("node-{id}"), Part::Node(id)));
            let instances = ["a", "b"].iter().take(if region == 0 { 2 } else { 1 });
            for (name, part) in
                nodes.chain(instances.map(|letter| (format!("{}-{letter}", group(region)), Part::Instance)))
            {
                let dir = run.region(region).join(&name);
                run.make(&dir)?;
                machines.push(Machine {
                    name,
                    part,
                    region,
                    address: free_port(address(region), &mut ports)?,
                    dir,
                    process: None,
                });
            }
        }
        let mut seen = Vec::new();
        for from in ALL {
            let addresses = machines.iter().map(|machine| {
                match machine.region == from || layout.round_trips.longest_ms() == 0 {
                    true => Ok(machine.address),
                    false => relays.link(LinkSpec {
                        from: REGIONS[from].to_owned(),
                        to: REGIONS[machine.region].to_owned(),
                        listen: address(from),
                        target: machine.address,
                        round_trip: layout.round_trips.between(from, machine.region),
                    }),
                }
            });
            seen.push(addresses.collect::<Result<Vec<_>, _>>()?);
        }
        let authority = Authority::init(&run.secrets(), CLUSTER)?;
        let files = Files {
            run: &run,
            postgres_bin: &programs.postgres_bin,
            layout,
            machines: &machines,
            authority: &authority,
        };
        for machine in &machines {
            std::fs::write(machine.dir.join("config.toml"), files.text(machine, &seen[machine.region])?)?;
        }
        let (certificate, key) = issue(&run, &authority, "admin/harness", &Names::default())?;
        Ok(Stage {
            machines,
            relays,
            seen,
            admin: [authority.ca(), certificate, key],
            postgres_bin: programs.postgres_bin,
            run,
        })
    }

    async fn prepare_groups(&self, layout: &Layout) -> anyhow::Result<()> {
        for region in ALL {
            let electorate = node_ids(layout, region).map(|id| id.to_string()).collect::<Vec<_>>().join(",");
            // Load takes both processors of a small machine, and a lease has to last through that.
            let create = format!(
                "group create {0} --first {0}-a --electorate {electorate} --ttl-ms 1000 --suspicion-ms 1200",
                group(region)
            );
            until("the group is made", async || {
                let answer = self.regent(&create).await?;
                ensure!(answer.code == 0 || answer.text.contains("already exists"), "{}", answer.text);
                Ok(())
            })
            .await?;
        }
        let sync = format!("group set {} --mode sync --sync-count 1 --policy proceed", group(0));
        until("the first group has its standby", async || self.succeed(&sync).await).await?;
        for region in ALL {
            let primary = self.primary(region).await?;
            self.psql(primary, "postgres", "create role app login password 'app'").await?;
            self.psql(primary, "postgres", &format!("create database {UNION} owner app")).await?;
        }
        Ok(())
    }

    /// Keeps the files of the run if this has failed.
    pub fn keeping_logs<T>(&mut self, result: anyhow::Result<T>) -> anyhow::Result<T> {
        if result.is_err() {
            self.run.keep();
        }
        result.with_context(|| format!("logs are kept in {}", self.run.path().display()))
    }

    pub fn start_machine(&mut self, index: usize) -> anyhow::Result<()> {
        let machine = &mut self.machines[index];
        let program =
            self.run.program(if machine.part == Part::Instance { "regent-agent" } else { "regentd" });
        let (log, config) = (machine.dir.join("regent.log"), machine.dir.join("config.toml"));
        let arguments = ["--config", &config.to_string_lossy()];
        machine.process = Some(processes::spawn(&program, &arguments, &machine.dir, &log, self.run.user())?);
        Ok(())
    }

    pub fn kill(&mut self, index: usize) -> anyhow::Result<()> {
        processes::signal_all_under(&self.machines[index].dir, Signal::SIGSTOP)?;
        processes::kill_all_under(&self.machines[index].dir)?;
        processes::end(&mut self.machines[index].process);
        Ok(())
    }

    pub fn signal(&self, index: usize, signal: Signal) -> anyhow::Result<()> {
        processes::signal_all_under(&self.machines[index].dir, signal).map(drop)
    }

    /// The address at which a region reaches a machine.
    pub fn seen_from(&self, region: usize, machine: usize) -> SocketAddr {
        self.seen[region][machine]
    }

    /// The variables with which `regent` calls the nodes of these regions as an admin.
    pub fn variables(&self, regions: &[usize]) -> Vec<(&'static str, String)> {
        let nodes = self
            .machines
            .iter()
            .filter(|machine| machine.part != Part::Instance && regions.contains(&machine.region));
        let endpoints = nodes.map(|node| node.address.to_string()).collect::<Vec<_>>().join(",");
        let files = ["REGENT_TLS_CA", "REGENT_TLS_CERT", "REGENT_TLS_KEY"].into_iter().zip(&self.admin);
        files
            .map(|(name, path)| (name, path.display().to_string()))
            .chain([("REGENT_ENDPOINTS", endpoints)])
            .collect()
    }

    pub fn program(&self, name: &str) -> PathBuf {
        self.run.program(name)
    }

    pub async fn regent(&self, arguments: &str) -> anyhow::Result<Answer> {
        self.regent_in(&ALL, arguments).await
    }

    /// The same with the nodes of these regions only.
    pub async fn regent_in(&self, regions: &[usize], arguments: &str) -> anyhow::Result<Answer> {
        let mut command = Command::new(self.program("regent"));
        command.envs(self.variables(regions)).args(["--timeout", "20s"]).args(arguments.split_whitespace());
        let output = command.kill_on_drop(true).output().await.context("cannot run regent")?;
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        Ok(Answer { code: output.status.code().unwrap_or(-1), text })
    }

    /// Runs `regent`, and returns its answer if the exit code is 0.
    pub async fn succeed(&self, arguments: &str) -> anyhow::Result<String> {
        let Answer { code, text } = self.regent(arguments).await?;
        ensure!(code == 0, "regent {arguments} has ended with {code}:\n{text}");
        Ok(text)
    }

    pub async fn until_calm(&self) -> anyhow::Result<()> {
        self.succeed("status --wait 2m").await.map(drop)
    }

    /// The machine of a region's primary, as soon as it accepts writes.
    pub async fn primary(&self, region: usize) -> anyhow::Result<usize> {
        let find = async || {
            let answer = self.regent_in(&[region], &format!("primary {}", group(region))).await?;
            self.machines
                .iter()
                .position(|machine| machine.address.to_string() == answer.text.trim())
                .context(answer.text)
        };
        until("the group has a primary", find).await
    }

    /// Runs statements as the superuser. Returns the rows without headings.
    pub async fn psql(&self, machine: usize, database: &str, statements: &str) -> anyhow::Result<String> {
        let machine = &self.machines[machine];
        let mut psql = Command::from(processes::command(self.postgres_bin.join("psql"), self.run.user()));
        psql.args(["-XqAt", "-v", "ON_ERROR_STOP=1", "-U", "postgres", "-d", database]);
        psql.args(["-c", statements, "-h"]).arg(&machine.dir);
        psql.args(["-p", &machine.address.port().to_string()])
            .current_dir(self.run.path())
            .kill_on_drop(true);
        let output = tokio::time::timeout(PATIENCE, psql.output()).await.context("psql does not end")??;
        ensure!(
            output.status.success(),
            "psql on {}: {}",
            machine.name,
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    /// The same in the database of the union, on the primary of a region.
    pub async fn as_superuser(&self, region: usize, statements: &str) -> anyhow::Result<String> {
        self.psql(self.primary(region).await?, UNION, statements).await
    }

    /// How the application of a region connects: to whichever of its instances accepts writes.
    pub fn application(&self, region: usize) -> Config {
        let mut config = Config::new();
        for machine in
            self.machines.iter().filter(|machine| machine.part == Part::Instance && machine.region == region)
        {
            config.host(machine.address.ip().to_string()).port(machine.address.port());
        }
        config
            .user("app")
            .password("app")
            .dbname(UNION)
            .application_name("shop")
            // A frozen server takes the whole time of an attempt, so it must not always be asked first.
            .load_balance_hosts(LoadBalanceHosts::Random)
            .target_session_attrs(TargetSessionAttrs::ReadWrite);
        config
    }

    pub async fn connect(&self, region: usize) -> anyhow::Result<Client> {
        let config = self.application(region);
        until("the application connects", async || connect(&config).await).await
    }

    /// Runs statements as the application, in every region.
    pub async fn everywhere(&self, statements: &str) -> anyhow::Result<()> {
        for region in ALL {
            self.connect(region).await?.batch_execute(statements).await?;
        }
        Ok(())
    }

    pub async fn create_union(&self) -> anyhow::Result<()> {
        self.succeed(&format!(
            "union create {UNION} --database {UNION} --groups {} --wait 2m",
            ALL.map(group).join(",")
        ))
        .await?;
        until("all regions have switched to batches", async || self.settle().await).await?;
        self.until_calm().await
    }

    /// Waits until every region has all that any region has committed so far.
    pub async fn settle(&self) -> anyhow::Result<()> {
        for from in ALL {
            let token: String =
                self.connect(from).await?.query_one("select regent.token()", &[]).await?.get(0);
            for to in ALL {
                let row =
                    self.connect(to).await?.query_one("select regent.await($1, '20 s')", &[&token]).await?;
                ensure!(
                    row.get::<_, bool>(0),
                    "{} has not reached the token {token} of {}",
                    REGIONS[to],
                    REGIONS[from]
                );
            }
        }
        Ok(())
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        let _ = ending::end_all(self.run.path());
        self.machines.iter_mut().for_each(|machine| processes::end(&mut machine.process));
    }
}

fn node_ids(layout: &Layout, region: usize) -> impl Iterator<Item = u64> + use<> {
    let first = region as u64 * layout.nodes_in_region + 1;
    first..first + layout.nodes_in_region
}

/// A frozen server accepts the connection and never answers.
pub async fn connect(config: &Config) -> anyhow::Result<Client> {
    let (client, connection) = tokio::time::timeout(Duration::from_secs(3), config.connect(NoTls)).await??;
    tokio::spawn(connection);
    Ok(client)
}

/// Repeats an attempt until it succeeds.
pub async fn until<T>(what: &str, attempt: impl AsyncFnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    wait::until(&format!("waited in vain until {what}"), PATIENCE, attempt).await
}
