//! Load without a fault: pgbench, over a server's own socket.

pub mod paced;
mod running;

use std::path::PathBuf;

use anyhow::Context;

use crate::cluster::run_dir::User;
use crate::cluster::{Cluster, processes};
pub use running::{Running, Summary};

/// Writing sessions: far more than there are processors.
pub const CLIENTS: u32 = 24;
/// The scale of pgbench's tables.
pub const SCALE: u32 = 5;

/// The server to which pgbench writes.
pub struct Server {
    pub bin: PathBuf,
    pub socket_dir: PathBuf,
    /// Part of the socket's name.
    pub port: u16,
    /// The account that may log in there, if it is not the present one.
    pub user: Option<User>,
}

#[derive(Clone, Copy, Debug)]
pub struct Throughput {
    pub tps: f64,
    /// The average.
    pub latency_ms: f64,
}

impl Server {
    /// A region's instance.
    pub fn of(cluster: &Cluster, region: usize) -> Server {
        Server {
            bin: cluster.postgres_bin().to_owned(),
            socket_dir: cluster.run_dir().region(region),
            port: cluster.postgres(region).port(),
            user: cluster.run_dir().user().cloned(),
        }
    }

    /// Creates pgbench's tables.
    pub fn prepare(&self, scale: u32) -> anyhow::Result<()> {
        self.run("pgbench", &["-q", "-i", "-s", &scale.to_string()]).map(drop)
    }

    /// Drops pgbench's tables.
    pub fn clear(&self) -> anyhow::Result<()> {
        self.run("pgbench", &["-q", "-i", "-I", "d"]).map(drop)
    }

    pub fn load(&self, script: &str, sessions: u32, seconds: u64) -> anyhow::Result<Throughput> {
        let jobs = sessions.min(2).to_string();
        let (sessions, seconds) = (sessions.to_string(), seconds.to_string());
        let said =
            self.run("pgbench", &["-n", "-b", script, "-c", &sessions, "-j", &jobs, "-T", &seconds])?;
        read(&said).with_context(|| format!("pgbench says no figures: {said}"))
    }

    /// Returns the result of one statement as text.
    pub fn ask(&self, sql: &str) -> anyhow::Result<String> {
        let said = self.run("psql", &["-X", "-q", "-A", "-t", "-v", "ON_ERROR_STOP=1", "-c", sql])?;
        Ok(said.trim().to_owned())
    }

    fn run(&self, program: &str, args: &[&str]) -> anyhow::Result<String> {
        let port = self.port.to_string();
        let mut command = processes::command(self.bin.join(program), self.user.as_ref());
        command.args(args).args(["-U", "postgres", "-p", &port, "-h"]).arg(&self.socket_dir).arg("postgres");
        command.current_dir(&self.socket_dir);
        processes::output(&mut command, &format!("{program} {args:?}"))
    }
}

fn read(said: &str) -> Option<Throughput> {
    let after = |start: &str| {
        let rest = said.lines().find_map(|line| line.strip_prefix(start))?;
        rest.split(' ').next()?.parse().ok()
    };
    Some(Throughput { tps: after("tps = ")?, latency_ms: after("latency average = ")? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_pgbench_says_is_read() {
        let said = "number of transactions actually processed: 9\nlatency average = 1.234 ms\n\
                    initial connection time = 3.0 ms\ntps = 810.5 (without initial connection time)\n";
        let read = read(said).unwrap();
        assert_eq!((read.tps, read.latency_ms), (810.5, 1.234));
        assert!(super::read("pgbench: error").is_none());
    }
}
