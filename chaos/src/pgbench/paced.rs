//! pgbench at a fixed rate beside a server, with the time of every acknowledgement.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Child;
use std::time::Duration;

use anyhow::{Context, ensure};
use nix::sys::signal::Signal;

use super::Server;
use crate::cluster::processes;
use crate::cluster::run_dir::RunDir;
use crate::wait::Wait;

/// Transactions per second.
pub const RATE: u32 = 200;
/// The work of `pgbench -N`. Here the history names the client, which tells whose transactions a failover has lost.
pub const SIMPLE_UPDATE: &str = "\\set account random(1, 100000 * :scale)\n\
    BEGIN;\n\
    UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid = :account;\n\
    SELECT abalance FROM pgbench_accounts WHERE aid = :account;\n\
    INSERT INTO pgbench_history VALUES (:client_id, 1, :account, 1, now());\n\
    COMMIT;\n";

/// Dropping it kills pgbench.
pub struct Paced {
    child: Child,
    dir: PathBuf,
}

/// For each client, when its transactions were acknowledged, in microseconds.
pub struct Acknowledgements(BTreeMap<u64, Vec<u64>>);

impl Paced {
    /// It works outside the server's region, so that it outlives the region and completes its log.
    pub fn start(run: &RunDir, server: &Server, script: &str, scale: u32) -> anyhow::Result<Paced> {
        let dir = tempfile::Builder::new().prefix("pgbench-").tempdir_in(run.path())?.keep();
        run.make(&dir)?;
        fs::write(dir.join("script"), script)?;
        let options =
            format!("-n -l -f script -c 16 -R {RATE} -s {scale} -T 86400 -U postgres -p {}", server.port);
        let mut command = processes::command(server.bin.join("pgbench"), run.user());
        command.args(options.split(' ')).arg("-h").arg(&server.socket_dir).arg("postgres");
        let output = processes::append(&dir.join("output"))?;
        Ok(Paced { child: processes::spawn_command(command, &dir, output, run.user())?, dir })
    }

    pub fn finish(mut self) -> anyhow::Result<Acknowledgements> {
        // This signal is how pgbench learns that the time of `-T` is over.
        processes::signal([self.child.id() as i32], Signal::SIGALRM);
        let wait = Wait::up_to(Duration::from_secs(30)).every_ms(10);
        wait.block_until("pgbench ends", || Ok(self.child.try_wait()?.is_some()))?;
        let log = fs::read_to_string(self.dir.join(format!("pgbench_log.{}", self.child.id())));
        let log = log.unwrap_or_default();
        ensure!(
            !log.is_empty(),
            "pgbench committed nothing: {}",
            fs::read_to_string(self.dir.join("output"))?
        );
        Acknowledgements::parse(&log)
    }
}

impl Drop for Paced {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// For each client, how many transactions of [`SIMPLE_UPDATE`] a server has.
pub fn history(server: &Server) -> anyhow::Result<BTreeMap<u64, usize>> {
    let counts = server.ask("SELECT tid, count(*) FROM pgbench_history GROUP BY tid")?;
    let mut stored = BTreeMap::new();
    for (client, count) in counts.lines().filter_map(|line| line.split_once('|')) {
        stored.insert(client.parse()?, count.parse()?);
    }
    Ok(stored)
}

impl Acknowledgements {
    fn parse(log: &str) -> anyhow::Result<Acknowledgements> {
        let mut clients: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        for line in log.lines().filter(|line| !line.contains("failed")) {
            let fields: Vec<u64> = line.split(' ').map_while(|field| field.parse().ok()).collect();
            let [client, _, _, _, seconds, micros] = fields
                .first_chunk::<6>()
                .with_context(|| format!("unexpected line in pgbench's log: {line}"))?;
            clients.entry(*client).or_default().push(seconds * 1_000_000 + micros);
        }
        Ok(Acknowledgements(clients))
    }

    pub fn count(&self) -> usize {
        self.0.values().map(Vec::len).sum()
    }

    /// Transactions per second since the first one, so without the logins.
    pub fn rate(&self) -> f64 {
        let times = self.0.values().flatten();
        let span = times.clone().min().zip(times.max()).map_or(0, |(first, last)| last - first);
        self.count().saturating_sub(1) as f64 * 1e6 / span.max(1) as f64
    }

    /// How many transactions a [`history`] lacks, and the milliseconds from the first of them to the
    /// last acknowledgement. The history must have been empty at the start.
    pub fn lost(&self, stored: &BTreeMap<u64, usize>) -> (usize, f64) {
        let mut lost: Vec<u64> = Vec::new();
        for (client, times) in &self.0 {
            lost.extend(times.iter().skip(stored.get(client).copied().unwrap_or(0)));
        }
        let span = lost.iter().min().zip(self.0.values().flatten().max());
        (lost.len(), span.map_or(0.0, |(first, last)| (last - first) as f64 / 1e3))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unacknowledged_commit_of_one_client_hides_no_loss_of_another() {
        let log = "0 1 900 0 7 980000 5\n0 2 900 0 7 990000 5\n0 3 failed 0 8 0 5\n1 1 900 0 8 20000 5\n";
        let acknowledgements = Acknowledgements::parse(log).unwrap();
        assert_eq!(acknowledgements.lost(&[(0, 1), (1, 2)].into()), (1, 30.0));
        assert_eq!(acknowledgements.lost(&[(0, 2), (1, 1)].into()), (0, 0.0));
        assert_eq!(acknowledgements.rate(), 50.0);
    }
}
