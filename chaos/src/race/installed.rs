//! The programs that `deploy/get-peers` has installed.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Context;

#[derive(Debug, thiserror::Error)]
#[error("not installed: run ./deploy/get-peers")]
pub struct NotInstalled;

#[derive(Clone, Debug)]
pub struct Peers {
    dir: PathBuf,
}

impl Peers {
    /// Looks in `REGENT_PEERS`, else in `peers` of the build directory. Returns `None` if a program is
    /// missing there.
    pub fn find() -> anyhow::Result<Option<Peers>> {
        let dir = match std::env::var_os("REGENT_PEERS") {
            Some(dir) => PathBuf::from(dir),
            None => crate::cluster::run_dir::build_dir()?.join("../peers"),
        };
        let Ok(dir) = dir.canonicalize() else { return Ok(None) };
        let peers = Peers { dir };
        let programs = [
            peers.patroni(),
            peers.etcd(),
            peers.etcdctl(),
            peers.pg_autoctl(),
            peers.bin().join("postgres"),
        ];
        Ok(programs.iter().all(|program| program.exists()).then_some(peers))
    }

    /// A copy of Debian's PostgreSQL, with the extension of pg_auto_failover.
    pub fn bin(&self) -> PathBuf {
        self.dir.join("usr/lib/postgresql/15/bin")
    }

    /// Patroni's agent.
    pub fn patroni(&self) -> PathBuf {
        self.dir.join("patroni/bin/patroni")
    }

    pub fn patronictl(&self) -> PathBuf {
        self.dir.join("patroni/bin/patronictl")
    }

    /// Patroni's coordinator in this race.
    pub fn etcd(&self) -> PathBuf {
        self.dir.join("usr/bin/etcd")
    }

    pub fn etcdctl(&self) -> PathBuf {
        self.dir.join("usr/bin/etcdctl")
    }

    /// pg_auto_failover's agent, monitor and command.
    pub fn pg_autoctl(&self) -> PathBuf {
        self.dir.join("usr/bin/pg_autoctl")
    }

    pub fn versions(&self) -> anyhow::Result<Vec<String>> {
        let first = |program: PathBuf, argument: &str| {
            let said = Command::new(&program).arg(argument).output();
            let said = said.with_context(|| format!("cannot run {}", program.display()))?;
            let said = String::from_utf8_lossy(&said.stdout);
            Ok::<String, anyhow::Error>(said.lines().next().unwrap_or_default().to_owned())
        };
        Ok(vec![
            first(self.patroni(), "--version")?,
            first(self.etcd(), "--version")?.replace(" Version:", ""),
            first(self.pg_autoctl(), "version")?.replace("pg_autoctl version", "pg_auto_failover"),
            first(self.bin().join("postgres"), "--version")?,
        ])
    }
}
