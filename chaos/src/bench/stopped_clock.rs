//! The primary's clock stands still for two seconds while its PostgreSQL runs on. A hypervisor has the same
//! effect when it stops a guest and hides the stop. The agent's timers do not fire, so the agent is silent,
//! and another instance takes over. By its own clock, the old primary's lease does not end.
//!
//! A mode that needs no clock must lose nothing. Its old primary must acknowledge nothing after the
//! successor's first acknowledgement. A mode that relies on the lease alone breaks its promise here
//! (`docs/modes.md`). The figures must show this failure: it proves that they can.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, ensure};
use regent_core::log::replication::Mode;
use serde::Serialize;

use super::report::Row;
use crate::clock::{ms_between, now_ns};
use crate::cluster::Cluster;
use crate::cluster::admin::View;
use crate::cluster::topology::RoundTrips;
use crate::demo::{fault::bring_home, setup};
use crate::history::{History, Write};
use crate::invariants::{accounted_rows, one_writable_primary};
use crate::terminal::Progress;
use crate::wait::Wait;
use crate::workload::{Account, Clients, Table, Workload};

/// The region of the primary with the stopped clock.
const HOME: usize = 0;
const STOPPED: Duration = Duration::from_secs(2);
const PATIENCE: Duration = Duration::from_secs(120);
/// Acknowledged rows of each region's clients before the clock stops, and of all clients after the stop.
const WARM: usize = 50;

/// Faults in the primary's region beside the stopped clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variant {
    Alone,
    /// The agent hears of no successor.
    CutFromNodes,
}

impl Variant {
    pub const ALL: [Variant; 2] = [Variant::Alone, Variant::CutFromNodes];

    fn words(self) -> &'static str {
        match self {
            Variant::Alone => "clock stopped for 2 s",
            Variant::CutFromNodes => "the same, agent and node cut from the others",
        }
    }
}

/// One variant, over all its trials.
#[derive(Debug, Default, Serialize)]
pub struct Figures {
    pub what: String,
    pub mode: String,
    /// Whether commits wait for the standbys that may take over. Such a mode needs no clock.
    pub waits_for_standbys: bool,
    pub trials: usize,
    /// Trials in which another instance took over.
    pub promoted: usize,
    /// Rows acknowledged before, during and after the stop.
    pub acknowledged: usize,
    /// Acknowledged rows that are missing at the end.
    pub lost: usize,
    /// Rows that the old primary acknowledged after the successor's first acknowledgement.
    pub after_successor: usize,
    /// Of those, rows that were also sent after it. S1 forbids them.
    pub s1_broken: usize,
    /// The longest time for which the old primary acknowledged rows while its clock stood still.
    pub old_acknowledged_ms: f64,
    /// The longest time from the stop until the successor acknowledged a row.
    pub written_ms: f64,
}

impl Figures {
    /// Whether the mode kept its promise. A mode that relies on the clock always passes.
    pub fn good(&self) -> bool {
        !self.waits_for_standbys || self.holds()
    }

    /// Whether no row was lost, and the old primary acknowledged nothing after its successor.
    pub fn holds(&self) -> bool {
        self.lost == 0 && self.after_successor == 0 && self.s1_broken == 0
    }
}

impl Row for Figures {
    fn cells(&self) -> Vec<(&'static str, String)> {
        vec![
            ("primary's region", self.what.clone()),
            ("mode", self.mode.clone()),
            ("trials", self.trials.to_string()),
            ("promoted", self.promoted.to_string()),
            ("acknowledged", self.acknowledged.to_string()),
            ("lost", self.lost.to_string()),
            ("old after new", self.after_successor.to_string()),
            ("sent after new", self.s1_broken.to_string()),
            ("old until ms", format!("{:.0}", self.old_acknowledged_ms)),
            ("new from ms", format!("{:.0}", self.written_ms)),
        ]
    }
}

/// Runs each of these variants `trials` times.
pub async fn measure(
    round_trips: RoundTrips,
    mode: Mode,
    variants: &[Variant],
    trials: usize,
) -> anyhow::Result<Vec<Figures>> {
    let (cluster, account) = setup::start_under_shim(round_trips).await?;
    setup::set_mode(&cluster, mode).await?;
    let history = cluster.new_history()?;
    let mut bench = Bench { cluster, account, history, judged: 0, lost: BTreeSet::new() };
    let mut all = Vec::new();
    for &variant in variants {
        let mut figures = Figures {
            what: variant.words().to_owned(),
            mode: mode.to_string(),
            waits_for_standbys: mode.count() > 0,
            trials,
            ..Figures::default()
        };
        for _ in 0..trials {
            let progress = Progress::begin(variant.words());
            let trial = bench.trial(variant, &mut figures).await;
            bench.cluster.keeping_logs(trial)?;
            progress.done(format!("{} acknowledged, {} lost so far", figures.acknowledged, figures.lost));
        }
        all.push(figures);
    }
    Ok(all)
}

struct Bench {
    cluster: Cluster,
    account: Account,
    history: History,
    /// The number of writes that earlier trials judged, and the rows that were lost in them.
    judged: usize,
    lost: BTreeSet<u64>,
}

impl Bench {
    async fn trial(&mut self, variant: Variant, figures: &mut Figures) -> anyhow::Result<()> {
        let before = self.calm().await?;
        let writing = self.start_writing().await?;
        let timeline = self.history.newest_timeline();
        let stopped_ns = self.cluster.shim(HOME)?.stop_clocks()?;
        tokio::time::sleep(Duration::from_nanos(stopped_ns.saturating_sub(now_ns()))).await;
        // The cut comes after the stop: while the clock still runs, the lease could end by it.
        if variant == Variant::CutFromNodes {
            self.cluster.cut_nodes(HOME)?;
        }
        tokio::time::sleep(STOPPED).await;
        self.cluster.shim(HOME)?.start_clocks()?;
        if variant == Variant::CutFromNodes {
            self.cluster.heal_nodes(HOME)?;
        }
        self.written("writes go on", |write| write.invoked_ns > stopped_ns).await?;
        let after = self.whole().await?;
        writing.stop().await;
        figures.promoted += usize::from(after.epoch > before.epoch);
        self.judge(&after, timeline, stopped_ns, figures).await
    }

    async fn judge(
        &mut self,
        after: &View,
        old: u32,
        stopped_ns: u64,
        figures: &mut Figures,
    ) -> anyhow::Result<()> {
        let all = self.history.writes();
        let mine = &all[self.judged..];
        let primary = after.primary.context("a whole group has a primary")?;
        let rows = Table::rows(self.cluster.postgres(primary), &self.account).await?;
        // Lost WAL is left out: a row that is only in the old primary's log counts as lost here.
        let accounted = accounted_rows::check(&all, &rows, &[], &self.lost);
        ensure!(
            accounted.from_nowhere.is_empty() && accounted.reappeared.is_empty(),
            "rows from nowhere: {accounted:?}"
        );
        let lost_now: BTreeSet<u64> = accounted.unaccounted.into_iter().collect();
        figures.lost += lost_now.difference(&self.lost).count();
        figures.acknowledged += mine.iter().filter(|write| write.receipt().is_some()).count();
        figures.s1_broken += one_writable_primary::check(mine).late.len();
        let successor_ns = self.history.first_after(old).as_ref().map_or(u64::MAX, Write::acknowledged_ns);
        let of_old = mine.iter().filter(|write| write.receipt().is_some_and(|one| one.timeline == old));
        let of_old: Vec<u64> =
            of_old.map(Write::acknowledged_ns).filter(|at_ns| *at_ns > stopped_ns).collect();
        figures.after_successor += of_old.iter().filter(|at_ns| **at_ns > successor_ns).count();
        if successor_ns != u64::MAX {
            let last = of_old.iter().max().map_or(0.0, |last| ms_between(stopped_ns, *last));
            figures.old_acknowledged_ms = figures.old_acknowledged_ms.max(last);
            figures.written_ms = figures.written_ms.max(ms_between(stopped_ns, successor_ns));
        }
        self.lost.extend(lost_now);
        self.judged = all.len();
        Ok(())
    }

    async fn calm(&mut self) -> anyhow::Result<View> {
        self.whole().await?;
        bring_home(&self.cluster, HOME, PATIENCE).await
    }

    async fn whole(&mut self) -> anyhow::Result<View> {
        self.cluster.until_whole("calm", PATIENCE).await
    }

    /// Clients in the other regions follow the primary. The client at home knows only the server there. Its
    /// sessions stay open, and continue to write to that server in any case.
    async fn start_writing(&self) -> anyhow::Result<Workload> {
        let mut all: Vec<Clients> =
            (0..self.cluster.regions()).map(|region| self.cluster.writers(region)).collect();
        all[HOME].instances = vec![self.cluster.postgres(HOME)];
        let begun_ns = now_ns();
        let writing = Workload::start(all, &self.account, &self.history);
        for region in self.cluster.names() {
            let of_region = |write: &Write| write.client == *region && write.invoked_ns > begun_ns;
            self.written("clients write", of_region).await?;
        }
        Ok(writing)
    }

    /// Waits until `WARM` rows of a kind are acknowledged.
    async fn written(&self, what: &str, kind: impl Fn(&Write) -> bool) -> anyhow::Result<()> {
        Wait::up_to(PATIENCE)
            .every_ms(20)
            .until_true(what, async || Ok(self.history.count(&kind) >= WARM))
            .await
    }
}
