//! The first backup, the archive, and replaced data directories. Only PostgreSQL's own programs read them here.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};

use super::ledger::Rows;
use super::stage::WAIT;
use crate::cluster::lost_wal::{SEGMENT, parse_lsn};
use crate::cluster::run_dir::give;
use crate::cluster::superuser::as_superuser;
use crate::cluster::{Cluster, processes};

const SEGMENTS_IN_4_GIB: u64 = (1 << 32) / SEGMENT;

fn first(cluster: &Cluster) -> PathBuf {
    cluster.run_dir().path().join("first-backup")
}

pub async fn take_first(cluster: &Cluster, primary: usize) -> anyhow::Result<()> {
    cluster.run_dir().make(&first(cluster))?;
    let script = r#"chmod 700 . && pg_basebackup --checkpoint=fast --no-sync -D "$DIR""#;
    cluster.run_shell(primary, &first(cluster), script, WAIT.limit).await
}

/// Copies the first backup into a new directory beside an instance's data directory.
pub fn unpack(cluster: &Cluster, region: usize) -> anyhow::Result<PathBuf> {
    let dir =
        cluster.run_dir().region(region).join(format!("unpacked-{}", crate::clock::now_ns() / 1_000_000));
    let mut copy = processes::command("cp", cluster.run_dir().user());
    processes::output(copy.arg("-a").arg(first(cluster)).arg(&dir), "cannot unpack the first backup")?;
    Ok(dir)
}

/// Switches to a new WAL segment, and waits until the archive has every file that leads up to it.
pub async fn until_archived(cluster: &Cluster, primary: usize) -> anyhow::Result<()> {
    let last = as_superuser(cluster, primary, "SELECT pg_walfile_name(pg_switch_wal() - 1)")?;
    let timeline = last.get(..8).context("expected the name of a WAL file")?;
    // The first timeline has none.
    let history = fs::read_to_string(cluster.data_dir(primary).join(format!("pg_wal/{timeline}.history")));
    let mut missing = needed_files(&last, &history.unwrap_or_default())?;
    WAIT.until("the archive stays incomplete", async || {
        missing.retain(|name| !cluster.archive().join(name).exists());
        ensure!(missing.is_empty(), "it lacks {}", missing.join(", "));
        Ok(())
    })
    .await
}

/// What a recovery reads up to the segment `last`, whose timeline has this history.
fn needed_files(last: &str, history: &str) -> anyhow::Result<Vec<String>> {
    let digits = u128::from_str_radix(last, 16)?;
    let newest = (digits >> 64) as u32;
    let end = u64::from((digits >> 32) as u32) * SEGMENTS_IN_4_GIB + u64::from(digits as u32);
    let forks: Vec<(u32, u64)> = history.lines().filter_map(fork).collect();
    let mut names: Vec<String> = (2..=newest).map(|timeline| format!("{timeline:08X}.history")).collect();
    for number in 1..=end {
        let timeline =
            forks.iter().find(|(_, lsn)| number < lsn / SEGMENT).map_or(newest, |(timeline, _)| *timeline);
        names.push(format!(
            "{timeline:08X}{:08X}{:08X}",
            number / SEGMENTS_IN_4_GIB,
            number % SEGMENTS_IN_4_GIB
        ));
    }
    Ok(names)
}

fn fork(line: &str) -> Option<(u32, u64)> {
    let mut words = line.split_whitespace();
    Some((words.next()?.parse().ok()?, parse_lsn(words.next()?)?))
}

/// Recovers a data directory in place, without Regent's configuration, and reads the table.
pub fn recovered_rows(
    cluster: &Cluster,
    dir: &Path,
    restore_command: &str,
    timeline: &str,
) -> anyhow::Result<Rows> {
    let user = cluster.run_dir().user();
    for name in ["standby.signal", "postmaster.pid", "postgresql.auto.conf"] {
        if dir.join(name).exists() {
            fs::remove_file(dir.join(name))?;
        }
    }
    let settings = "fsync = off\nhot_standby = off\nexit_on_error = on\n";
    let query = "COPY regent_writes (id) TO PROGRAM 'cat > rows'\n";
    for (name, text) in [("recovery.signal", ""), ("postgresql.conf", settings), ("query", query)] {
        fs::write(dir.join(name), text)?;
        give(&dir.join(name), user)?;
    }
    let log = dir.join("recovery.log");
    let mut postgres = processes::command(cluster.postgres_bin().join("postgres"), user);
    postgres.args(["--single", "-D", ".", &format!("--recovery_target_timeline={timeline}")]);
    postgres.args([&format!("--restore_command={restore_command}"), "postgres"]);
    postgres.current_dir(dir).stdin(File::open(dir.join("query"))?).stderr(File::create(&log)?);
    ensure!(postgres.output()?.status.success(), "the recovery failed: see {}", log.display());
    fs::read_to_string(dir.join("rows"))?.lines().map(|id| Ok(id.parse()?)).collect()
}

/// The rows in all data directories that agents have moved aside.
pub fn replaced_rows(cluster: &Cluster, may_have_failed_over: bool) -> anyhow::Result<Rows> {
    let mut rows = Rows::new();
    for dir in directories(cluster, "postgres.replaced-")? {
        match recovered_rows(cluster, &dir, "false", "current") {
            Ok(found) => rows.extend(found),
            // The restore may have interrupted its rewind. The ledger notices if it was needed.
            Err(error) if may_have_failed_over => println!("{error:#}"),
            Err(error) => return Err(error.context("a replaced data directory does not start")),
        }
    }
    Ok(rows)
}

/// Deletes what the manual leaves to the operator.
pub fn remove_leftovers(cluster: &Cluster) -> anyhow::Result<()> {
    for dir in [directories(cluster, "postgres.replaced-")?, directories(cluster, "unpacked-")?].concat() {
        ensure!(processes::under(&dir)?.is_empty(), "a process still works in {}", dir.display());
        fs::remove_dir_all(&dir).with_context(|| format!("cannot remove {}", dir.display()))?;
    }
    Ok(())
}

fn directories(cluster: &Cluster, prefix: &str) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for region in 0..cluster.instances() {
        for entry in fs::read_dir(cluster.run_dir().region(region))? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(prefix) && entry.path().is_dir() {
                found.push(entry.path());
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recovery_needs_every_history_and_the_newest_timeline_of_each_segment() {
        let names = needed_files("000000030000000100000000", "# comment\n1\t0/2000148\tno target\n").unwrap();
        let first =
            ["00000002.history", "00000003.history", "000000010000000000000001", "000000030000000000000002"];
        assert_eq!(names[..4], first);
        assert_eq!(names[256..], ["0000000300000000000000FF", "000000030000000100000000"]);
    }
}
