//! Begins the actions of a day, and ends them.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context;

use crate::clock::now_ns;
use crate::cluster::Cluster;
use crate::cluster::processes;
use crate::cluster::shell::application;
use crate::cluster::superuser::end_sessions;
use crate::cluster::topology::REGIONS;
use crate::record::ActionRecord;
use crate::scenario::action::Action;
use crate::scenario::place::Roles;

/// The limit for the command of an action. What takes longer has to go on in the background.
const BEGINNING: Duration = Duration::from_secs(60);
/// The limit for undoing an action. The server may be down for most of it.
const UNDOING: Duration = Duration::from_secs(80);
const AGAIN: Duration = Duration::from_millis(500);

/// An action that has begun.
pub struct Ongoing {
    action: Action,
    /// The regions, each with the directory `DIR`.
    places: Vec<(usize, PathBuf)>,
    from_ns: u64,
}

/// Runs the command of an action in each of its regions.
pub async fn begin(
    cluster: &Cluster,
    action: &Action,
    roles: &Roles,
    number: usize,
) -> anyhow::Result<Ongoing> {
    let (mut places, from_ns) = (Vec::new(), now_ns());
    for region in roles.regions(&action.place).into_iter().filter(|region| *region < cluster.instances()) {
        let dir = cluster.run_dir().region(region).join(format!("action-{number}"));
        cluster.run_dir().make(&dir)?;
        cluster
            .run_shell(region, &dir, &action.run, BEGINNING)
            .await
            .with_context(|| format!("action {}", action.name))?;
        places.push((region, dir));
    }
    Ok(Ongoing { action: action.clone(), places, from_ns })
}

impl Ongoing {
    /// Ends the processes of the action, removes its directory, and undoes the rest.
    pub async fn end(self, cluster: &Cluster) -> anyhow::Result<ActionRecord> {
        for (region, dir) in &self.places {
            processes::kill_all_under(dir)?;
            // A server that refuses this is stopped, and has no sessions.
            let _ = end_sessions(cluster, *region, &application(dir));
            fs::remove_dir_all(dir).with_context(|| format!("cannot remove {}", dir.display()))?;
            if let Some(undo) = &self.action.undo {
                self.undo(cluster, *region, undo).await?;
            }
            let _ = fs::remove_file(dir.with_extension("log"));
        }
        let Action { name, run, .. } = self.action;
        let regions = self.places.iter().map(|(region, _)| *region).collect();
        Ok(ActionRecord { name, command: run, regions, from_ns: self.from_ns, to_ns: now_ns() })
    }

    /// Repeats the command until it succeeds. A server that is being copied cannot be changed.
    async fn undo(&self, cluster: &Cluster, region: usize, command: &str) -> anyhow::Result<()> {
        let (start, home) = (Instant::now(), cluster.run_dir().region(region));
        loop {
            let undone = cluster.run_shell(region, &home, command, BEGINNING).await;
            let Err(error) = undone else { return Ok(()) };
            if start.elapsed() > UNDOING {
                let name = &self.action.name;
                return Err(error).with_context(|| format!("undoing {name} in {}", REGIONS[region]));
            }
            tokio::time::sleep(AGAIN).await;
        }
    }
}
