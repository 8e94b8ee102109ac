//! Kills, restarts, freezes and thaws the processes of a region.

use anyhow::Context;
use nix::sys::signal::Signal;

use super::process::Loss;
use super::{Kind, NothingThere};
use crate::clock::now_ns;
use crate::cluster::topology::REGIONS;
use crate::cluster::{Cluster, Process, processes};

/// The target of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Victim {
    /// `regentd`
    Node,
    /// `regent-agent`
    Agent,
    /// PostgreSQL's first process. If it is killed, its children live on for a while.
    Postmaster,
    /// One session of a client. If it is killed, PostgreSQL ends all others itself.
    Backend,
    /// The process of a standby that replays WAL, and ends recovery at a promotion.
    Startup,
    /// The process of a standby that receives WAL.
    Receiver,
    /// All processes of PostgreSQL.
    Postgres,
    /// Every process in the region. Killing it also cuts the region's links.
    Region,
}

#[derive(Clone, Copy)]
pub enum Harm {
    Killed,
    Stopped,
}

impl Kind {
    /// The processes that a fault kills or stops.
    pub fn victim(self) -> Option<(Victim, Harm)> {
        use Harm::{Killed, Stopped};
        Some(match self {
            Kind::KillRegion => (Victim::Region, Killed),
            Kind::KillPostgres => (Victim::Postgres, Killed),
            Kind::KillPostmaster => (Victim::Postmaster, Killed),
            Kind::KillBackend => (Victim::Backend, Killed),
            Kind::KillAgent => (Victim::Agent, Killed),
            Kind::KillNode => (Victim::Node, Killed),
            Kind::FreezeRegion => (Victim::Region, Stopped),
            Kind::FreezePostgres => (Victim::Postgres, Stopped),
            Kind::FreezePostmaster => (Victim::Postmaster, Stopped),
            Kind::FreezeBackend => (Victim::Backend, Stopped),
            Kind::FreezeStartup => (Victim::Startup, Stopped),
            Kind::FreezeReceiver => (Victim::Receiver, Stopped),
            Kind::FreezeAgent => (Victim::Agent, Stopped),
            Kind::FreezeNode => (Victim::Node, Stopped),
            _ => return None,
        })
    }
}

impl Cluster {
    /// Makes a fault that has a [`Kind::victim`].
    pub fn inject(&mut self, kind: Kind, region: usize) -> anyhow::Result<Loss> {
        match kind.victim().with_context(|| format!("{kind:?} kills and stops no process"))? {
            (victim, Harm::Killed) => self.kill(region, victim),
            (victim, Harm::Stopped) => self.freeze(region, victim),
        }
    }

    /// Starts the killed victim again, or lets the stopped one continue. Does nothing for other faults.
    pub fn undo(&mut self, kind: Kind, region: usize) -> anyhow::Result<()> {
        match kind.victim() {
            Some((victim, Harm::Killed)) => self.revive(region, victim),
            Some((_, Harm::Stopped)) => self.thaw(region),
            None => Ok(()),
        }
    }

    pub fn kill(&mut self, region: usize, victim: Victim) -> anyhow::Result<Loss> {
        match victim {
            Victim::Node => self.kill_process(region, Process::Node),
            Victim::Agent => self.kill_process(region, Process::Agent),
            Victim::Postgres => self.kill_postgres(region),
            Victim::Region => self.kill_region(region),
            Victim::Postmaster | Victim::Backend | Victim::Startup | Victim::Receiver => {
                self.signal(region, victim, Signal::SIGKILL)
            }
        }
    }

    /// Brings a killed victim back. The agent restarts PostgreSQL without a request. Processes of a lost
    /// region come back with the region.
    pub fn revive(&mut self, region: usize, victim: Victim) -> anyhow::Result<()> {
        match victim {
            Victim::Node | Victim::Agent if self.regions[region].lost => Ok(()),
            Victim::Node => self.start_process(region, Process::Node),
            Victim::Agent => self.start_process(region, Process::Agent),
            Victim::Region => self.restore_region(region),
            Victim::Postgres | Victim::Postmaster | Victim::Backend | Victim::Startup | Victim::Receiver => {
                Ok(())
            }
        }
    }

    /// Stops the victim with SIGSTOP: it lives, and cannot notice the stop. Its links stay, and the kernel
    /// answers for it.
    pub fn freeze(&self, region: usize, victim: Victim) -> anyhow::Result<Loss> {
        if victim == Victim::Region {
            let at_ns = now_ns();
            // This includes processes that start meanwhile.
            let processes = processes::signal_all_under(&self.run.region(region), Signal::SIGSTOP)?;
            return Ok(Loss { at_ns, processes });
        }
        self.signal(region, victim, Signal::SIGSTOP)
    }

    /// Lets every process in the region continue.
    pub fn thaw(&self, region: usize) -> anyhow::Result<()> {
        processes::signal_all_under(&self.run.region(region), Signal::SIGCONT).map(drop)
    }

    fn signal(&self, region: usize, victim: Victim, signal: Signal) -> anyhow::Result<Loss> {
        let at_ns = now_ns();
        let pids = self.pids(region, victim)?;
        if pids.is_empty() {
            return Err(NothingThere { what: format!("{victim:?}"), region: REGIONS[region] }.into());
        }
        processes::signal(pids.iter().copied(), signal);
        Ok(Loss { at_ns, processes: pids.len() })
    }

    pub fn pids(&self, region: usize, victim: Victim) -> anyhow::Result<Vec<i32>> {
        let of = |which| self.pid(region, which).map(|pid| pid as i32).into_iter().collect();
        Ok(match victim {
            Victim::Node => of(Process::Node),
            Victim::Agent => of(Process::Agent),
            Victim::Postmaster => self.postmaster(region)?.into_iter().collect(),
            Victim::Backend => self.children(region, is_session)?.into_iter().take(1).collect(),
            Victim::Startup => self.children(region, is_startup)?,
            Victim::Receiver => self.children(region, |title| title.contains(": walreceiver "))?,
            Victim::Postgres => processes::under(&self.data_dir(region))?.into_iter().collect(),
            Victim::Region => processes::under(&self.run.region(region))?.into_iter().collect(),
        })
    }

    /// PostgreSQL's processes with a title that `of` accepts.
    fn children(&self, region: usize, of: fn(&str) -> bool) -> anyhow::Result<Vec<i32>> {
        let all = processes::under(&self.data_dir(region)).context("cannot look at what Postgres runs")?;
        Ok(all.into_iter().filter(|pid| of(&title(*pid))).collect())
    }
}

/// PostgreSQL overwrites the command lines of its processes with titles.
fn title(pid: i32) -> String {
    let title = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    String::from_utf8_lossy(&title).trim_end_matches('\0').to_owned()
}

/// A session over the network: `postgres: NAME: USER DATABASE ADDRESS(PORT) STATE`. A WAL sender has no
/// database.
fn is_session(title: &str) -> bool {
    let Some(rest) = title.strip_prefix("postgres: ") else { return false };
    let words: Vec<&str> = rest.split_whitespace().skip_while(|word| word.ends_with(':')).collect();
    words.first() != Some(&"walsender")
        && words.get(2).is_some_and(|from| from.ends_with(')') && from.contains('('))
}

/// `postgres: NAME: startup recovering 000000010000000000000003`.
fn is_startup(title: &str) -> bool {
    let Some(rest) = title.strip_prefix("postgres: ") else { return false };
    rest.split_whitespace().find(|word| !word.ends_with(':')) == Some("startup")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_is_told_from_the_rest_of_postgres() {
        let cases = [
            ("postgres: orders-us-east: demo postgres 10.77.2.1(41320) idle", true),
            ("postgres: demo postgres 127.0.0.1(41320) INSERT waiting", true),
            ("postgres: orders-us-east: checkpointer ", false),
            ("postgres: orders-us-east: walwriter ", false),
            ("postgres: orders-us-east: walsender regent 10.77.2.1(41322) streaming 0/3000148", false),
            ("postgres: postgres postgres [local] idle", false),
            ("/usr/lib/postgresql/15/bin/postgres -D /tmp/x", false),
            ("", false),
        ];
        for (title, expected) in cases {
            assert_eq!(is_session(title), expected, "{title}");
            assert!(!is_startup(title), "{title}");
        }
        assert!(is_startup("postgres: orders-us-west: startup recovering 000000010000000000000003"));
        assert!(is_startup("postgres: startup "));
    }
}
