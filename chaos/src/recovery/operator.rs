//! Runs `regent`, and follows the advice of its status.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{self, Child, ExitStatus};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, bail, ensure};
use regent_client::ProblemKind;
use regent_core::postgres::archive::ArchivedWal;
use regent_core::postgres::backup::Backups;
use serde::Deserialize;
use tokio::time::sleep;

use super::stage::Stage;
use crate::clock::now_ns;
use crate::cluster::topology::REGIONS;
use crate::cluster::{Cluster, processes};
use crate::wait::Wait;

const POLL: Duration = Duration::from_millis(400);
/// Just after a fault has ended, the status still describes it. Advice is followed once it has stood for this long.
const STEADY: Duration = Duration::from_secs(3);
/// Advice that needs more commands than this goes in circles.
const MOST_COMMANDS: usize = 8;
/// A late restore replays the whole run.
const COMMAND_LIMIT: Duration = Duration::from_secs(180);

/// Prints a step with the time of day, as in the logs.
pub fn say(text: impl std::fmt::Display) {
    println!("  {}  {text}", &humantime::format_rfc3339_millis(SystemTime::now()).to_string()[11..23]);
}

pub fn words(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}

/// `regent` on a machine at this site. It knows all nodes, and asks the nearest first.
fn regent(cluster: &Cluster, site: usize) -> process::Command {
    let nodes: Vec<String> = cluster.nodes_seen_from(site).iter().map(ToString::to_string).collect();
    let mut command = cluster.regent();
    command.env("REGENT_ENDPOINTS", nodes.join(","));
    command
}

/// A running `regent`. Dropping it kills the process.
pub struct Running {
    child: Child,
    line: String,
    log: PathBuf,
}

impl Running {
    pub fn start(cluster: &Cluster, site: usize, arguments: &[String]) -> anyhow::Result<Running> {
        let line = format!("regent {}", arguments.join(" "));
        say(format!("{}$ {line}", REGIONS[site]));
        let dir = cluster.run_dir().path().join("commands");
        fs::create_dir_all(&dir)?;
        let log = dir.join(format!("{}-{}.log", now_ns(), arguments.first().context("an empty command")?));
        let mut command = regent(cluster, site);
        command.args(arguments);
        Ok(Running { child: processes::spawn_command(command, &dir, File::create(&log)?, None)?, line, log })
    }

    pub async fn exit_within(&mut self, limit: Duration) -> std::io::Result<Option<ExitStatus>> {
        let wait = Wait::up_to(limit).every_ms(5);
        wait.repeat(async || self.child.try_wait(), |status| !matches!(status, Ok(None))).await
    }

    pub async fn succeed(mut self) -> anyhow::Result<()> {
        let status = self.exit().await?;
        ensure!(status.success(), "`{}` ended with {status}:\n{}", self.line, self.output());
        Ok(())
    }

    /// The command may be refused or stay unfinished, but must neither be misspelled nor crash.
    pub async fn attempt(mut self) -> anyhow::Result<()> {
        let status = self.exit().await?;
        if !matches!(status.code(), Some(1 | 4..=6)) {
            return self.succeed().await;
        }
        say(format!("{status}: {}", self.output().lines().last().unwrap_or_default()));
        Ok(())
    }

    pub async fn exit(&mut self) -> anyhow::Result<ExitStatus> {
        let status = self.exit_within(COMMAND_LIMIT).await?;
        status.with_context(|| {
            format!("`{}` still runs after {COMMAND_LIMIT:?}:\n{}", self.line, self.output())
        })
    }

    pub fn output(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// From `regent status -o json`. The default stands for no answer.
#[derive(Default, Deserialize)]
pub struct Status {
    healthy: bool,
    next_command: Option<Vec<String>>,
    #[serde(default)]
    problem_details: Vec<Problem>,
    #[serde(default)]
    pub problems: Vec<String>,
    groups: Vec<Group>,
}

#[derive(Deserialize)]
struct Problem {
    /// As a word, because the programs may be of a later build.
    kind: String,
    text: String,
}

#[derive(Deserialize)]
struct Group {
    writes: String,
    last_archived: Option<ArchivedWal>,
    backups: Option<Backups>,
}

#[derive(PartialEq)]
enum Advice {
    Wait,
    Run(Vec<String>),
    /// The backup has to be unpacked again first.
    Restore,
}

impl Status {
    pub fn ask(cluster: &Cluster, site: usize) -> anyhow::Result<Status> {
        let output = regent(cluster, site).args(["status", "-o", "json"]).output()?;
        if matches!(output.status.code(), Some(4..=6)) {
            return Ok(Status::default());
        }
        serde_json::from_slice(&output.stdout)
            .with_context(|| format!("regent status: {}", processes::printed(&output)))
    }

    pub fn can_write(&self) -> bool {
        self.groups.first().is_some_and(|group| group.writes == "work")
    }

    pub fn is_green(&self) -> bool {
        self.healthy
            && self.can_write()
            && !self.has(ProblemKind::Replacing)
            && !self.has(ProblemKind::Reinitializing)
    }

    pub fn has(&self, kind: ProblemKind) -> bool {
        self.problem_details.iter().any(|problem| problem.kind == kind.word())
    }

    pub fn last_archived(&self) -> Option<&str> {
        Some(&self.groups.first()?.last_archived.as_ref()?.file)
    }

    /// The label of the backup behind "restorable from".
    pub fn oldest_backup(&self) -> Option<&str> {
        Some(&self.groups.first()?.backups.as_ref()?.oldest.as_ref()?.label)
    }

    fn advice(&self) -> Advice {
        if let Some([_, arguments @ ..]) = self.next_command.as_deref() {
            let option = match arguments.first().map(String::as_str) {
                Some("restore") if arguments.iter().any(|word| word == "--from") => return Advice::Restore,
                Some("failover") => Some("--yes".to_owned()),
                Some("rejoin") => Some("--wait=60s".to_owned()),
                _ => None,
            };
            Advice::Run(arguments.iter().cloned().chain(option).collect())
        } else if self.problem_details.iter().any(|problem| problem.text.contains("--from DIRECTORY")) {
            Advice::Restore
        } else {
            Advice::Wait
        }
    }
}

impl Stage {
    /// Does what the status advises, until `is_done` holds twice in a row at all of `sites`.
    pub async fn follow_advice(
        &mut self,
        sites: &[usize],
        is_done: fn(&Status) -> bool,
    ) -> anyhow::Result<()> {
        let mut start = Instant::now();
        let last_command = self.tally.advised + MOST_COMMANDS;
        let mut advice = Advice::Wait;
        let mut advised_since = start;
        let mut was_done = false;
        loop {
            self.cluster.check_alive()?;
            let unfinished = self.first_unfinished(sites, is_done)?;
            if unfinished.is_none() && was_done {
                return Ok(());
            }
            was_done = unfinished.is_none();
            let latest = unfinished.as_ref().map_or(Advice::Wait, |(_, status)| status.advice());
            if latest != advice {
                advice = latest;
                advised_since = Instant::now();
            }
            if let Some((site, _)) = unfinished {
                if start.elapsed() > self.patience || self.tally.advised > last_command {
                    let status = processes::printed(&regent(&self.cluster, site).arg("status").output()?);
                    bail!("the status in {} shows no way out:\n{status}", REGIONS[site]);
                }
                if advice != Advice::Wait && advised_since.elapsed() > STEADY {
                    self.obey(site, &advice).await?;
                    start = Instant::now();
                    advised_since = start;
                }
            }
            sleep(POLL).await;
        }
    }

    fn first_unfinished(
        &self,
        sites: &[usize],
        is_done: fn(&Status) -> bool,
    ) -> anyhow::Result<Option<(usize, Status)>> {
        for site in sites {
            let status = Status::ask(&self.cluster, *site)?;
            if !is_done(&status) {
                return Ok(Some((*site, status)));
            }
        }
        Ok(None)
    }

    async fn obey(&mut self, site: usize, advice: &Advice) -> anyhow::Result<()> {
        let arguments = match advice {
            Advice::Wait => return Ok(()),
            Advice::Run(arguments) => arguments.clone(),
            Advice::Restore => self.unpack_for_restore(0)?,
        };
        say("the status advises:");
        self.tally.advised += 1;
        Running::start(&self.cluster, site, &arguments)?.attempt().await
    }
}
