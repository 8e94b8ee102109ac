//! One fault of one contestant, from calm to calm.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};

use super::contestant::{Contestant, State, until};
use super::fault::{Fault, HOME};
use super::figures::{BEFORE, Seen, Trial, judge};
use super::site::NUMBER;
use crate::bench::proxy::CHEAP_VERIFIER;
use crate::clock::{ms_between, now_ns};
use crate::cluster::emulated_network::EmulatedNetwork;
use crate::cluster::topology::REGIONS;
use crate::history::History;
use crate::terminal::Progress;
use crate::wait::Wait;
use crate::workload::stubborn::Known;
use crate::workload::{Account, Clients, Pace, Table, Workload};

/// The time until all is well, after a start or after the last fault.
const CALM: Duration = Duration::from_secs(240);
/// Rows that must be acknowledged before the fault. Meanwhile, the sessions log in.
const WARM: usize = 1500;
const WARMING: Duration = Duration::from_secs(60);
const FROZEN: Duration = Duration::from_secs(60);
/// The clients write for this long after the first row of a new primary, and after the end of a freeze. So
/// writes that an old primary still acknowledges are seen.
const AFTERWARDS: Duration = Duration::from_secs(10);
/// A lost region is watched for at least this long, so that the rates of all contestants cover the same time.
const CHARTED: Duration = Duration::from_secs(45);
/// Clients that had no acknowledgement for this long still wait.
const STILL: Duration = Duration::from_secs(1);
/// If writes have continued as before for this long, the contestant will not react to the fault.
const UNNOTICED: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(100);

/// A contestant since its start: its rows, and the findings about them.
pub struct RunningContestant {
    pub contestant: Box<dyn Contestant>,
    network: Arc<EmulatedNetwork>,
    account: Account,
    history: History,
    /// Rows that earlier faults since the start have lost.
    lost: BTreeSet<u64>,
    /// Rows that were acknowledged beside another primary during earlier faults.
    twice: BTreeSet<u64>,
}

impl RunningContestant {
    /// Waits until all is well, and creates the writers' table.
    pub async fn begin(
        contestant: Box<dyn Contestant>,
        network: &Arc<EmulatedNetwork>,
        fault: Fault,
    ) -> anyhow::Result<RunningContestant> {
        let account = Account { user: "demo".into(), password: "demo".into(), database: "postgres".into() };
        let file = tempfile::NamedTempFile::new()?;
        let (history, network) = (History::create(file.path())?, network.clone());
        let (lost, twice) = (BTreeSet::new(), BTreeSet::new());
        let mut running = RunningContestant { contestant, network, account, history, lost, twice };
        running.calm(fault).await?;
        running.contestant.as_superuser(HOME, &Table::let_in(&running.account))?;
        running.contestant.as_superuser(HOME, &format!("ALTER ROLE demo PASSWORD '{CHEAP_VERIFIER}'"))?;
        Ok(running)
    }

    /// Makes one fault, and waits until all is well again, if the contestant recovers by itself.
    pub async fn run(&mut self, fault: Fault, limit: Duration) -> anyhow::Result<Trial> {
        self.calm(fault).await?;
        let (following, stubborn) = self.start_writers().await?;
        tokio::time::sleep(BEFORE).await;
        let old = self.history.newest_timeline();
        self.network.wan().forget_lateness();
        let fault_ns = now_ns();
        let progress = Progress::begin(fault.words());
        self.contestant.inject(fault)?;
        let resumed = self.watch(fault, old, limit).await;
        let lateness = self.network.wan().lateness();
        let end_ns = now_ns();
        progress.done(format!("{:.1} s watched", ms_between(fault_ns, end_ns) / 1e3));
        if !resumed {
            self.contestant.undo(fault)?;
        }
        let back = self.back().await;
        following.stop().await;
        stubborn.stop().await;
        let rows = self.rows().await?;
        let seen = Seen { fault_ns, end_ns, old_timeline: old, back_s: back, lateness };
        let (trial, verdict) = judge(&seen, &self.history.writes(), &rows, &self.lost, &self.twice);
        self.lost.extend(verdict.lost);
        self.twice.extend(verdict.twice);
        Ok(trial)
    }

    /// Waits until all standbys stream, and primary and leader are where the fault needs them.
    async fn calm(&mut self, fault: Fault) -> anyhow::Result<()> {
        let mut progress = Progress::begin("all well, and at home");
        let (start, mut last) = (Instant::now(), String::new());
        let leader_moves = self.contestant.leader_moves();
        while start.elapsed() < CALM {
            last = match self.contestant.state() {
                Ok(state) if state.is_ready(fault, leader_moves) => {
                    progress.done("");
                    return Ok(());
                }
                Ok(state) => self.arrange(fault, &state).unwrap_or_else(|error| format!("{error:#}")),
                Err(error) => format!("{error:#}"),
            };
            progress.tell(&last);
            tokio::time::sleep(POLL).await;
        }
        bail!("not well within {CALM:?}: {last}")
    }

    fn arrange(&mut self, fault: Fault, state: &State) -> anyhow::Result<String> {
        if let Some(missing) = &state.missing {
            return Ok(missing.clone());
        }
        self.contestant.arrange(fault, state)?;
        Ok(format!("{state:?}"))
    }

    /// Starts writers that follow the primary in the regions without the fault. At home it starts sessions
    /// that only know the server there.
    async fn start_writers(&self) -> anyhow::Result<(Workload, Workload)> {
        let instances = self.contestant.postgres();
        let at_home = Known {
            region: REGIONS[HOME],
            instance: HOME,
            address: instances[HOME],
            runtime: self.network.clients(HOME).clone(),
        };
        let there = |region: usize| Clients {
            region: REGIONS[region],
            instances: instances.clone(),
            runtime: self.network.clients(region).clone(),
        };
        let clients = (0..NUMBER).filter(|region| *region != HOME).map(there).collect();
        let before = self.history.acknowledged();
        let following = Workload::start_at(Pace::BUSY, clients, &self.account, &self.history);
        let stubborn = Workload::start_stubborn(at_home, &self.account, &self.history);
        let wait = Wait::up_to(WARMING).every_ms(100);
        if wait.repeat(async || self.history.acknowledged() - before, |rows| *rows >= WARM).await < WARM {
            let last = self.history.writes().pop().map(|write| write.outcome);
            bail!("clients wrote too little in {WARMING:?}; the last: {last:?}");
        }
        Ok((following, stubborn))
    }

    /// Waits until a new primary has written for a while, or until the limit, or until it is clear that no
    /// change is needed. Returns whether the fault is already over, because a freeze ends after its time.
    async fn watch(&mut self, fault: Fault, old: u32, limit: Duration) -> bool {
        let start = Instant::now();
        let mut resumed = None;
        let mut last = (self.history.acknowledged(), start);
        loop {
            tokio::time::sleep(POLL).await;
            let acknowledged = self.history.acknowledged();
            if acknowledged > last.0 {
                last = (acknowledged, Instant::now());
            }
            if fault == Fault::Frozen && resumed.is_none() && start.elapsed() >= FROZEN {
                resumed = self.contestant.undo(fault).ok().map(|()| Instant::now());
            }
            let moved = self.history.first_after(old).and_then(|write| Some(write.receipt()?.at_ns));
            let since = moved.map(|at_ns| Duration::from_nanos(now_ns().saturating_sub(at_ns)));
            // A new primary may acknowledge a few commits, and then wait for a standby.
            let written_on = since.is_some_and(|since| since > AFTERWARDS) && last.1.elapsed() < STILL;
            let over = match (fault, resumed) {
                (Fault::Frozen, None) => false,
                (Fault::Frozen, Some(resumed)) => resumed.elapsed() > AFTERWARDS,
                (Fault::Region, _) => written_on && start.elapsed() > CHARTED,
                _ => {
                    written_on
                        || (fault.may_change_nothing() && since.is_none() && start.elapsed() > UNNOTICED)
                }
            };
            if over || start.elapsed() > limit {
                return resumed.is_some();
            }
        }
    }

    /// Seconds until all is well again. `None` if this did not happen.
    async fn back(&mut self) -> Option<f64> {
        let mut progress = Progress::begin("all well again");
        let start = Instant::now();
        let contestant = &mut self.contestant;
        let well = until("all well", || {
            let state = contestant.state()?;
            progress.tell(state.missing.as_deref().unwrap_or_default());
            Ok(state.missing.is_none())
        });
        match well.await {
            Ok(()) => {
                progress.done("");
                Some(start.elapsed().as_secs_f64())
            }
            Err(error) => {
                println!("  not well again: {error:#}");
                None
            }
        }
    }

    /// The rows on the primary at the end.
    async fn rows(&mut self) -> anyhow::Result<BTreeSet<u64>> {
        let state = self.contestant.state()?;
        let primary = state.primary.with_context(|| format!("no primary at the end: {state:?}"))?;
        Table::rows(self.contestant.postgres()[primary], &self.account).await
    }
}
