//! Databases that are restored from a repository, apart from the group.

use std::fs;
use std::path::Path;

use anyhow::Context;

use super::{TTL, Timing};
use crate::cluster::admin::Admin;
use crate::cluster::superuser::as_superuser;
use crate::cluster::topology::{GROUP, RoundTrips};
use crate::cluster::{CLUSTER, Cluster, Options, processes};
use crate::recovery::backup::recovered_rows;
use crate::recovery::ledger::Rows;
use crate::recovery::operator::{Running, say, words};
use crate::recovery::stage::WAIT;
use crate::terminal::shell_word;

/// New nodes and instances with the names of the group. Every mode needs a second instance.
pub fn new_cluster(timing: Timing, directory: &Path) -> anyhow::Result<Cluster> {
    say("new nodes start");
    let backup_table = timing.backup_table(directory);
    Cluster::start(Options { instances: 2, backup_table, ..Options::over_relays(RoundTrips::NONE) })
}

/// Takes the manual's steps after the loss of all hosts. Returns the region of the primary.
pub async fn rebuild(cluster: &mut Cluster) -> anyhow::Result<usize> {
    let admin = Admin::of(cluster)?;
    WAIT.until("creating the group", async || admin.create_group(Some(TTL)).await).await?;
    cluster.until("the standby streams", WAIT.limit, |view| view.is_led() && view.streaming == 1).await?;
    // No standby can copy a database with a damaged page, and the command waits for them.
    let line = format!("restore {GROUP} --allow other-database --yes --wait 60s");
    Running::start(cluster, 0, &words(&line))?.succeed().await?;
    admin.view().await?.primary.context("the rebuilt group has no primary")
}

/// Also reads the table in which pages are damaged.
pub fn rows(cluster: &Cluster, primary: usize) -> anyhow::Result<Rows> {
    as_superuser(cluster, primary, "SELECT count(*) FROM ballast")?;
    as_superuser(cluster, primary, "SELECT id FROM regent_writes")?
        .lines()
        .map(|id| Ok(id.parse()?))
        .collect()
}

/// Restores one backup into `dir` and recovers it along a timeline, with pgBackRest and PostgreSQL alone.
pub fn plain_rows(
    cluster: &Cluster,
    snapshot: &Path,
    label: &str,
    timeline: u32,
    dir: &Path,
) -> anyhow::Result<Rows> {
    let options = [
        "--no-config".to_owned(),
        "--log-level-file=off".to_owned(),
        format!("--stanza={GROUP}"),
        format!("--repo1-path={}", snapshot.join(CLUSTER).display()),
        format!("--pg1-path={}", dir.display()),
    ];
    cluster.run_dir().make(dir)?;
    let mut restore = processes::command("pgbackrest", cluster.run_dir().user());
    restore.current_dir(dir).args(&options).arg(format!("--lock-path={}.lock", dir.display()));
    restore.args(["--log-level-console=off", "--log-level-stderr=error", "--target-timeline=current"]);
    processes::output(restore.args(["--set", label, "restore"]), "pgBackRest fails")?;
    // PostgreSQL asks for the history file of a timeline that is given by number, even if the backup is on it.
    let start = format!("START TIMELINE: {timeline}");
    let is_on_it = fs::read_to_string(dir.join("backup_label"))?.lines().any(|line| line == start);
    let target = if is_on_it { "current".to_owned() } else { timeline.to_string() };
    let quoted = options.map(|option| shell_word(&option)).join(" ");
    recovered_rows(cluster, dir, &format!("pgbackrest {quoted} archive-get %f %p"), &target)
}
