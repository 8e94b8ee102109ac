//! Two groups on the same hosts. Everything is done through `regent` and PostgreSQL's programs, as an admin would.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use regent_client::{Error, GroupName, GroupStatus, InstanceName, Mode, NewGroup};
use regent_proto::lock::Lock;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::process::{Child, Command};
use tokio_postgres::Config;
use tokio_postgres::error::SqlState;

use crate::cluster::admin::Admin;
use crate::cluster::groups::{Group, Member};
use crate::cluster::run_dir::Programs;
use crate::cluster::services::ServiceId;
use crate::cluster::topology::RoundTrips;
use crate::cluster::{Cluster, Options, processes};
use crate::union::stage::{PATIENCE, connect, until};
use crate::wait::Wait;

pub const DATABASE: &str = "shop";
/// Of every role that a run creates.
pub const PASSWORD: &str = "xyzzy-7";
/// The exit code of `regent` when a request is refused or called off.
pub const REFUSED: i32 = 6;
/// The two versions come from different distributions, and neither group has backups.
pub const ACROSS_VERSIONS: &str = "no-backup,other-locale,other-settings";
pub const SCHEMA: &str = "create type mood as enum ('calm', 'busy');
    create table keyed (number bigserial primary key, id bigint not null, mood mood not null default 'calm');
    create table keyless (id bigint not null, updates int not null default 0);
    create index on keyless (id)";
/// Load takes both CPUs of a small machine, and a lease has to last through that.
const TTL: Duration = Duration::from_secs(2);
const LEFTOVERS: &str =
    "select nspname from pg_namespace where nspname in ('regent_migration', 'regent_import')
    union all select pubname from pg_publication
    union all select subname from pg_subscription
    union all select slot_name from pg_replication_slots where slot_type = 'logical'
    union all select rolname from pg_roles where rolname like 'regent_migration%'
    union all select relname from pg_class where relname in ('keyed', 'keyless') and relreplident <> 'd'";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Source,
    Target,
}

/// The target's PostgreSQL, if it differs from the source's.
#[derive(Clone, Default, clap::Args)]
pub struct NewVersion {
    /// The programs of the PostgreSQL to migrate to, from deploy/get-postgres. Default: the source's
    #[arg(long, value_name = "DIR", requires = "new_gate")]
    new_postgres: Option<PathBuf>,
    /// The gate for that version, from deploy/build-gate
    #[arg(long, value_name = "FILE", requires = "new_postgres")]
    new_gate: Option<PathBuf>,
}

pub struct Layout {
    pub round_trips: RoundTrips,
    /// Of each group, one in each of the first regions.
    pub instances: usize,
    pub mode: Mode,
    pub new_version: NewVersion,
}

pub struct Stage {
    pub cluster: Cluster,
    /// By side, and then by region.
    pub agents: [Vec<ServiceId>; 2],
    /// For one command, or one wait for a state.
    pub limit: Duration,
    groups: [Group; 2],
    /// Its programs can read both sides.
    newest_bin: PathBuf,
    pub source_bin: PathBuf,
    /// Everything that `regent` has printed.
    printed: Mutex<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    Following,
    CuttingOver,
    CutOver,
    RollingBack,
    Finished,
    Cancelled,
    RolledBack,
}

/// The answer of `regent migrate TARGET`.
#[derive(Debug, Deserialize)]
pub struct State {
    pub phase: Phase,
    pub stage: String,
    pub detail: String,
    pub problem: Option<String>,
    pub copy_ms: Option<f64>,
    pub late_writes: u64,
}

#[derive(Debug, Deserialize)]
pub struct Obstacle {
    /// `None` if it cannot be allowed.
    pub kind: Option<String>,
    pub what: String,
}

#[derive(Deserialize)]
struct DryRun {
    obstacles: Vec<Obstacle>,
}

impl Side {
    pub const BOTH: [Side; 2] = [Side::Source, Side::Target];

    pub fn name(self) -> &'static str {
        ["blue", "green"][self as usize]
    }

    pub fn other(self) -> Side {
        [Side::Target, Side::Source][self as usize]
    }
}

impl Layout {
    pub fn on_loopback(new_version: NewVersion) -> Layout {
        Layout { round_trips: RoundTrips::NONE, instances: 2, mode: Mode::Async, new_version }
    }
}

impl Stage {
    /// Starts two empty groups, and runs `play`. A failure keeps the logs.
    pub async fn run<T>(
        layout: Layout,
        play: impl AsyncFnOnce(&mut Stage) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let mut stage = Box::new(Stage::start(&layout)?);
        let created = Box::pin(stage.create_groups(layout.mode)).await;
        stage.cluster.keeping_logs(created)?;
        let result = Box::pin(play(&mut stage)).await;
        if result.is_err() {
            for arguments in ["status", "migrate green"] {
                let answer = stage.regent(arguments).await;
                let text =
                    answer.map_or_else(|error| error.to_string(), |output| processes::printed(&output));
                eprintln!("$ regent {arguments}\n{text}");
            }
        }
        stage.cluster.keeping_logs(result)
    }

    fn start(layout: &Layout) -> anyhow::Result<Stage> {
        let mut cluster = Cluster::start(Options {
            instances: 0,
            has_logical_wal: true,
            http: false,
            max_connections: Some(200),
            ..Options::over_relays(layout.round_trips)
        })?;
        cluster.pool_size = Some(32);
        let mut programs = [Programs::find()?, Programs::find()?];
        if let NewVersion { new_postgres: Some(bin), new_gate: Some(gate) } = &layout.new_version {
            programs[1].postgres_bin = std::path::absolute(bin)?;
            programs[1].gate = gate.clone();
        }
        let mut groups = Side::BOTH.map(|side| Group { name: side.name().to_owned(), members: Vec::new() });
        for group in &mut groups {
            for region in 0..layout.instances {
                group.members.push(cluster.new_member(format!("{}-{}", group.name, region + 1), region)?);
            }
        }
        let agents = [
            cluster.add_routed_agents(&groups[0], &groups[1], &programs[0])?,
            cluster.add_routed_agents(&groups[1], &groups[0], &programs[1])?,
        ];
        let [source_bin, newest_bin] = programs.map(|programs| programs.postgres_bin);
        Ok(Stage {
            cluster,
            agents,
            limit: PATIENCE,
            groups,
            newest_bin,
            source_bin,
            printed: Mutex::default(),
        })
    }

    async fn create_groups(&self, mode: Mode) -> anyhow::Result<()> {
        let admin = Admin::of(&self.cluster)?;
        for group in &self.groups {
            until("the group is created", async || {
                let first = Some(InstanceName::new(group.members[0].name.as_str())?);
                let plain = NewGroup::new(GroupName::new(group.name.as_str())?);
                let new = NewGroup { first, mode: Some(mode), ttl: Some(TTL), ..plain };
                match Box::pin(admin.client().create_group(new)).await {
                    Ok(_) | Err(Error::AlreadyExists { .. }) => Ok(()),
                    Err(error) => Err(error.into()),
                }
            })
            .await?;
        }
        self.until_calm().await
    }

    /// Creates the application's role, database and tables in the source.
    pub async fn create_shop(&self) -> anyhow::Result<()> {
        self.psql(Side::Source, "postgres", &format!("create role app login password '{PASSWORD}'")).await?;
        self.psql(Side::Source, "postgres", &format!("create database {DATABASE} owner app")).await?;
        // From PostgreSQL 16 on, an apply worker writes as the table's owner unless it is told otherwise.
        let policy = "alter table keyed enable row level security, force row level security;
            create policy everyone on keyed using (true)";
        self.psql(Side::Source, DATABASE, &format!("set role app; {SCHEMA}; {policy}")).await.map(drop)
    }

    /// Starts a pooling proxy for the source's name, and returns how the application connects to it.
    pub async fn add_proxy(&mut self, region: usize) -> anyhow::Result<Config> {
        // It needs routes to both sides, but only the source gets its role: the migration has to bring that along.
        let members = self.groups.iter().flat_map(|group| group.members.clone()).collect();
        let group = Group { name: Side::Source.name().to_owned(), members };
        Ok(application(Box::pin(self.cluster.add_proxy_for(&group, region)).await?.strong))
    }

    pub async fn add_proxies(&mut self) -> anyhow::Result<Vec<Config>> {
        let mut proxies = Vec::new();
        for region in 0..self.cluster.regions() {
            proxies.push(self.add_proxy(region).await?);
        }
        Ok(proxies)
    }

    pub fn members(&self, side: Side) -> &[Member] {
        &self.groups[side as usize].members
    }

    async fn status(&self, side: Side) -> anyhow::Result<GroupStatus> {
        let admin = Admin::of(&self.cluster)?;
        let mut status = Box::pin(admin.client().status(&[GroupName::new(side.name())?])).await?;
        let group = status.groups.pop().context("the node does not know the group")?;
        ensure!(group.leased, "{} has no lease: {:?}", side.name(), group.troubles);
        Ok(group)
    }

    pub async fn primary(&self, side: Side) -> anyhow::Result<&Member> {
        let status = until("the group has a primary", async || self.status(side).await).await?;
        let name = status.primary.context("a lease without a primary")?;
        self.members(side).iter().find(|member| member.name == name.as_str()).with_context(|| {
            format!("the primary of {} is {name}, which is not one of its instances", side.name())
        })
    }

    /// Waits until all standbys stream, and both groups can fail over.
    pub async fn until_calm(&self) -> anyhow::Result<()> {
        for side in Side::BOTH {
            until("all standbys stream", async || {
                let GroupStatus { group, instances, troubles, .. } = self.status(side).await?;
                let streaming = instances.iter().filter(|one| one.streaming).count();
                let has_candidate = instances.iter().any(|one| one.streaming && one.place.is_some());
                let is_settled = group.in_force() || !group.terms.mode.waits_for_standbys();
                let is_calm = streaming + 1 >= self.members(side).len() && has_candidate && is_settled;
                ensure!(is_calm, "{}: {troubles:?}", side.name());
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Starts `regent`. Dropping the result kills it.
    pub fn spawn(&self, arguments: &str) -> anyhow::Result<Child> {
        let mut command = Command::from(self.cluster.regent());
        command.args(["--timeout", "20s"]).args(arguments.split_whitespace()).env("PGPASSWORD", PASSWORD);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.kill_on_drop(true).spawn().context("cannot run regent")
    }

    pub async fn output(&self, child: Child) -> anyhow::Result<Output> {
        let output = tokio::time::timeout(self.limit, child.wait_with_output()).await;
        let output = output.with_context(|| format!("the command still runs after {:?}", self.limit))??;
        self.printed.locked().push_str(&processes::printed(&output));
        Ok(output)
    }

    pub async fn regent(&self, arguments: &str) -> anyhow::Result<Output> {
        Box::pin(self.output(self.spawn(arguments)?)).await.with_context(|| format!("regent {arguments}"))
    }

    /// Runs `regent`, and returns its standard output if the exit code is 0.
    pub async fn succeed(&self, arguments: &str) -> anyhow::Result<String> {
        let output = self.regent(arguments).await?;
        ensure!(
            output.status.success(),
            "regent {arguments}: {}:\n{}",
            output.status,
            processes::printed(&output)
        );
        Ok(String::from_utf8(output.stdout)?)
    }

    /// `regent migrate TARGET ... --yes`, which must succeed.
    pub async fn migrate(&self, flags: &str) -> anyhow::Result<String> {
        self.succeed(&format!("migrate green {flags} --yes")).await
    }

    pub async fn obstacles(&self, source: &str) -> anyhow::Result<Vec<Obstacle>> {
        let output = self.regent(&format!("migrate green --from {source} --dry-run -o json")).await?;
        let DryRun { obstacles } = parse(&output)?;
        let code = if obstacles.is_empty() { 0 } else { REFUSED };
        ensure!(
            output.status.code() == Some(code),
            "the dry run found {obstacles:?}, with {}",
            output.status
        );
        Ok(obstacles)
    }

    pub async fn until_state(&self, what: &str, is_wanted: impl Fn(&State) -> bool) -> anyhow::Result<State> {
        let waiting = Wait::up_to(self.limit).every_ms(200).until(what, async || {
            let state: State = parse(&self.regent("migrate green -o json").await?)?;
            ensure!(is_wanted(&state), "last seen: {state:?}");
            Ok(state)
        });
        Box::pin(waiting).await
    }

    /// Runs bash as PostgreSQL's user. Its client programs reach the server with this socket as the superuser.
    pub async fn shell_at(
        &self,
        socket: &Path,
        port: u16,
        script: &str,
        arguments: &[&str],
    ) -> anyhow::Result<String> {
        let run = self.cluster.run_dir();
        let mut command = Command::from(processes::command("/bin/bash", run.user()));
        command.args(["-euo", "pipefail", "-c", script, "-"]).args(arguments).current_dir(socket);
        command.env("PATH", format!("{}:/usr/bin:/bin", self.newest_bin.display()));
        command.env("PGHOST", socket).env("PGPORT", port.to_string()).env("PGUSER", "postgres");
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let output = Box::pin(tokio::time::timeout(self.limit, command.output())).await;
        let output = output.with_context(|| format!("{script} {arguments:?} does not end"))??;
        ensure!(
            output.status.success(),
            "{script} {arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    /// The same on the primary of a side.
    pub async fn shell(&self, side: Side, script: &str, arguments: &[&str]) -> anyhow::Result<String> {
        let primary = self.primary(side).await?;
        Box::pin(self.shell_at(&primary.dir, primary.address().port(), script, arguments)).await
    }

    /// Returns the rows without headings.
    pub async fn psql(&self, side: Side, database: &str, statements: &str) -> anyhow::Result<String> {
        self.shell(side, PSQL, &[database, statements]).await
    }

    pub async fn direct(&self, side: Side) -> anyhow::Result<Config> {
        Ok(application(self.primary(side).await?.address()))
    }

    /// The side still answers reads, but refuses a write.
    pub async fn expect_fenced(&self, side: Side) -> anyhow::Result<()> {
        let config = self.direct(side).await?;
        connect(&config).await?.batch_execute("select count(*) from keyed").await?;
        expect_error(&config, "insert into keyless values (0)", &SqlState::READ_ONLY_SQL_TRANSACTION).await
    }

    /// Waits for the end of the migration, after which nothing of it may be left in these databases.
    pub async fn until_tidy(&self, databases: &[(Side, &str)]) -> anyhow::Result<()> {
        self.until_state("the migration is done", |state| state.stage == "done").await?;
        for (side, database) in databases {
            let leftovers = self.psql(*side, database, LEFTOVERS).await?;
            ensure!(leftovers.is_empty(), "left in {database} of {}: {leftovers}", side.name());
        }
        Ok(())
    }

    /// Looks for passwords and verifiers in all logs and audit files, and in everything that `regent` has printed.
    pub async fn expect_no_secrets(&self, further: &[&str]) -> anyhow::Result<()> {
        for arguments in ["status", "status -o json", "migrate green", "history blue", "history green"] {
            self.regent(arguments).await?;
        }
        let mut texts = vec![("the output of regent".to_owned(), self.printed.locked().clone())];
        let regions = (0..self.cluster.regions()).map(|region| self.cluster.run_dir().region(region));
        let members = self.groups.iter().flat_map(|group| &group.members);
        for dir in regions.chain(members.map(|member| member.dir.clone())) {
            for entry in fs::read_dir(dir)? {
                let path = entry?.path();
                if path.extension().is_some_and(|extension| extension == "log" || extension == "audit") {
                    texts.push((
                        path.display().to_string(),
                        String::from_utf8_lossy(&fs::read(&path)?).into_owned(),
                    ));
                }
            }
        }
        ensure!(texts.iter().any(|(name, _)| name.ends_with("postgres.log")), "no server log was found");
        for (name, text) in &texts {
            for secret in [PASSWORD, "SCRAM-SHA-256$"].iter().chain(further) {
                if let Some(line) = text.lines().find(|line| line.contains(*secret)) {
                    bail!("{name} has a secret: {line}");
                }
            }
        }
        Ok(())
    }
}

/// A script for [`Stage::shell`], whose arguments are a database and statements.
pub const PSQL: &str = r#"psql -XqAt -v ON_ERROR_STOP=1 -d "$1" -c "$2""#;

pub fn application(address: SocketAddr) -> Config {
    let mut config = Config::new();
    config.host(address.ip().to_string()).port(address.port());
    config.user("app").password(PASSWORD).dbname(DATABASE);
    config
}

/// Runs a statement in a new session.
pub async fn expect_error(config: &Config, statement: &str, code: &SqlState) -> anyhow::Result<()> {
    match connect(config).await?.batch_execute(statement).await {
        Err(error) if error.code() == Some(code) => Ok(()),
        other => bail!("{statement}: expected {}, got {other:?}", code.code()),
    }
}

fn parse<T: DeserializeOwned>(output: &Output) -> anyhow::Result<T> {
    serde_json::from_slice(&output.stdout).with_context(|| processes::printed(output))
}
