//! Prepares the actions of a day, begins them, and ends them.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;

use crate::clock::now_ns;
use crate::cluster::Cluster;
use crate::cluster::processes;
use crate::cluster::shell::application;
use crate::cluster::superuser::end_sessions;
use crate::record::ActionRecord;
use crate::scenario::action::Action;
use crate::scenario::place::{Place, Roles};
use crate::wait::Wait;

/// The limit for one command. What takes longer has to continue in the background.
pub const COMMAND: Duration = Duration::from_secs(60);
/// How long an `undo` or a `check` that fails is repeated. The server may be down for most of it.
const REPEATED: Duration = Duration::from_secs(40);
const WAIT: Wait = Wait::up_to(REPEATED).every_ms(500);
/// Writers commit so often that a flush begins within this time.
const NEXT_FLUSH: Duration = Duration::from_millis(200);

/// An action with its places.
pub struct Ongoing {
    action: Action,
    /// The regions, each with the directory `DIR`.
    places: Vec<(usize, PathBuf)>,
    from_ns: u64,
}

/// Runs the `prepare` of an action, if it has one.
pub async fn prepare(cluster: &Cluster, action: &Action, roles: &Roles) -> anyhow::Result<()> {
    let Some(script) = &action.prepare else { return Ok(()) };
    let place = action.prepare_place.as_ref().unwrap_or(&action.place);
    for (region, dir) in places(cluster, place, roles, "prepare") {
        cluster.run_dir().make(&dir)?;
        let ended = cluster.run_shell(region, &dir, script, COMMAND).await;
        ended.with_context(|| format!("`prepare` of the action {}", action.name))?;
        clear(&dir)?;
    }
    Ok(())
}

fn places(cluster: &Cluster, place: &Place, roles: &Roles, name: &str) -> Vec<(usize, PathBuf)> {
    let regions = roles.regions(place).into_iter().filter(|region| *region < cluster.instances());
    regions.map(|region| (region, cluster.run_dir().region(region).join(name))).collect()
}

/// Ends the processes that work in a directory, and removes it.
fn clear(dir: &Path) -> anyhow::Result<()> {
    processes::kill_all_under(dir)?;
    fs::remove_dir_all(dir).with_context(|| format!("cannot remove {}", dir.display()))
}

impl Ongoing {
    /// `number` tells the actions of a day apart.
    pub fn new(cluster: &Cluster, action: &Action, roles: &Roles, number: usize) -> anyhow::Result<Ongoing> {
        let places = places(cluster, &action.place, roles, &format!("action-{number}"));
        for (_, dir) in &places {
            cluster.run_dir().make(dir)?;
        }
        Ok(Ongoing { action: action.clone(), places, from_ns: now_ns() })
    }

    /// Runs the command in each region, and then slows the disk there.
    pub async fn begin(&self, cluster: &Cluster) -> anyhow::Result<()> {
        let Action { name, run, stall, flush_takes, .. } = &self.action;
        for (region, dir) in &self.places {
            let ended = cluster.run_shell(*region, dir, run, COMMAND).await;
            ended.with_context(|| format!("`run` of the action {name}"))?;
            if let Some(stall) = *stall {
                cluster.slow_disk(*region, stall)?;
                tokio::time::sleep(NEXT_FLUSH.min(stall)).await;
                cluster.slow_disk(*region, Duration::ZERO)?;
            }
            if let Some(time) = *flush_takes {
                cluster.slow_disk(*region, time)?;
            }
        }
        Ok(())
    }

    /// Whether it lasts until the end of the day.
    pub fn has_client(&self) -> bool {
        self.action.check.is_some()
    }

    /// What the client of the action lacks, if anything.
    pub async fn check(&self, cluster: &Cluster) -> Option<String> {
        let script = self.action.check.as_ref()?;
        for (region, dir) in &self.places {
            let attempt = async || cluster.run_shell(*region, dir, script, COMMAND).await;
            if let Err(error) = WAIT.repeat(attempt, Result::is_ok).await {
                return Some(format!(
                    "the `check` of the action {} failed for {REPEATED:?}: {error:#}",
                    self.action.name
                ));
            }
        }
        None
    }

    /// Ends the processes of the action, removes its directory, and undoes the rest.
    pub async fn end(self, cluster: &Cluster) -> anyhow::Result<ActionRecord> {
        for (region, dir) in &self.places {
            if self.action.flush_takes.is_some() {
                cluster.slow_disk(*region, Duration::ZERO)?;
            }
            clear(dir)?;
            // A server that refuses this is stopped, and has no sessions.
            let _ = end_sessions(cluster, *region, &application(dir));
            if let Some(script) = &self.action.undo {
                let ended = undo(cluster, *region, dir, script).await;
                let name = &self.action.name;
                ended.with_context(|| format!("`undo` of the action {name}, repeated for {REPEATED:?}"))?;
            }
        }
        let Action { name, run, .. } = self.action;
        let regions = self.places.iter().map(|(region, _)| *region).collect();
        Ok(ActionRecord { name, command: run, regions, from_ns: self.from_ns, to_ns: now_ns() })
    }
}

/// Repeats the script until it succeeds. A server that is being copied cannot be changed.
async fn undo(cluster: &Cluster, region: usize, dir: &Path, script: &str) -> anyhow::Result<()> {
    let attempt = async || {
        cluster.run_dir().make(dir)?;
        let ended = cluster.run_shell(region, dir, script, COMMAND).await;
        clear(dir)?;
        ended
    };
    WAIT.repeat(attempt, Result::is_ok).await
}
