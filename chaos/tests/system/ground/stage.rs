//! The stage: a cluster on a network of its own, its clients, and a record of every write.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use regent_chaos::cluster::admin::View;
use regent_chaos::cluster::disk::Disk;
use regent_chaos::cluster::emulated_network::EmulatedNetwork;
use regent_chaos::cluster::topology::RoundTrips;
use regent_chaos::cluster::{Cluster, Options};
use regent_chaos::demo::{fault::bring_home, setup};
use regent_chaos::history::History;
use regent_chaos::invariants::{accounted_rows, one_writable_primary};
use regent_chaos::wait::Wait;
use regent_chaos::workload::{Account, Table, Workload};
use regent_core::log::replication::Mode;
use regent_test_support::skip;

pub const HOME: usize = 0;
pub const LONG: Duration = Duration::from_secs(90);
pub const WAIT: Wait = Wait::up_to(LONG).every_ms(20);
/// Rows that the clients of each region write before a fault. A fault among idle clients proves nothing.
const WARM: usize = 20;

pub struct Stage {
    pub cluster: Cluster,
    pub land: Arc<EmulatedNetwork>,
    pub history: History,
    account: Account,
}

/// A network of three regions. `None` where the network, or a disk of its own, is not allowed.
pub fn land() -> Option<Arc<EmulatedNetwork>> {
    let skipped = |why: String| {
        skip(&why);
        None
    };
    if let Some(why) = Disk::unavailable() {
        return skipped(why);
    }
    match EmulatedNetwork::start(RoundTrips::even(3, Duration::from_millis(1)).unwrap(), 1) {
        Ok(land) => Some(land),
        Err(why) if why.is_not_allowed() => skipped(why.to_string()),
        Err(other) => panic!("{:#}", anyhow::Error::from(other)),
    }
}

/// Three regions with disks of their own and the shim.
pub fn options(land: &Arc<EmulatedNetwork>) -> Options {
    Options { disks: vec![0, 1, 2], shim: true, ..Options::over_network(land) }
}

/// Plays a scenario in `sync`. It begins with a whole cluster and the primary at `HOME`.
pub fn play(scenario: impl AsyncFnOnce(&mut Stage) -> anyhow::Result<()> + Send) {
    let mut turn = crate::Turn::take();
    // The stage is taken out, so that no other test uses what a failure leaves behind.
    let taken = turn.stage.take();
    let Some(land) = taken.as_ref().map(|stage| stage.land.clone()).or_else(land) else { return };
    let played = land.run(async || {
        let mut stage = match taken {
            Some(stage) => stage,
            None => Stage::build(&land).await?,
        };
        let played = stage.played(scenario).await;
        stage.cluster.keeping_logs(played).map(|()| stage)
    });
    *turn.stage = Some(played.unwrap().unwrap_or_else(|error| panic!("{error:#}")));
}

impl Stage {
    async fn build(land: &Arc<EmulatedNetwork>) -> anyhow::Result<Stage> {
        let (cluster, account) = setup::start_with(options(land)).await?;
        let history = cluster.new_history()?;
        setup::set_mode(&cluster, Mode::Sync { count: 1 }).await?;
        Ok(Stage { cluster, land: land.clone(), account, history })
    }

    async fn played(
        &mut self,
        scenario: impl AsyncFnOnce(&mut Stage) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.whole().await?;
        bring_home(&self.cluster, HOME, LONG).await?;
        self.whole().await?;
        scenario(self).await
    }

    /// Waits until the cluster is whole and every PostgreSQL answers. What the nodes know of an instance may
    /// date from before it was killed.
    pub async fn whole(&mut self) -> anyhow::Result<View> {
        for region in 0..self.cluster.regions() {
            self.cluster.answer(WAIT, region, "SELECT 1").await?;
        }
        self.cluster.until_whole("whole", LONG).await
    }

    pub async fn start_writing(&self) -> anyhow::Result<Workload> {
        let clients = (0..self.cluster.regions()).map(|region| self.cluster.writers(region));
        let writing = Workload::start(clients.collect(), &self.account, &self.history);
        self.all_write("clients write").await?;
        Ok(writing)
    }

    /// Waits until the clients of each region have more rows acknowledged.
    pub async fn all_write(&self, what: &str) -> anyhow::Result<()> {
        for region in self.cluster.names() {
            self.history.until_more(WAIT, what, WARM, |write| write.client == *region).await?;
        }
        Ok(())
    }

    pub async fn seen<T>(&self, what: &str, look: impl FnMut() -> Option<T>) -> anyhow::Result<T> {
        self.cluster.seen(WAIT, what, look).await
    }

    /// Waits until the cluster is whole and all clients write. Then every acknowledged row must be there.
    pub async fn judge(&mut self, writing: Workload, what: &str) -> anyhow::Result<()> {
        let view = self.whole().await?;
        self.all_write(what).await?;
        writing.stop().await;
        let primary = view.primary.context("a whole group has a primary")?;
        let writes = self.history.writes();
        let rows = Table::rows(self.cluster.postgres(primary), &self.account).await?;
        let writable = one_writable_primary::check(&writes);
        ensure!(writable.holds(), "S1 is broken: {writable:?}");
        let accounted = accounted_rows::check(&writes, &rows, &[], &BTreeSet::new());
        ensure!(accounted.holds() && accounted.lost.is_empty(), "rows are missing: {accounted:?}");
        Ok(())
    }
}
