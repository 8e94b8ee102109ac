//! A cluster without TLS moves over to it while clients write, and then gets new certificates. `docs/security.md` has
//! the steps.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, ensure};
use regent_chaos::clock::now_ns;
use regent_chaos::cluster::admin::Admin;
use regent_chaos::cluster::topology::{REGIONS, RoundTrips};
use regent_chaos::cluster::{Cluster, Options, Process};
use regent_chaos::demo::{figures::longest_silence, setup};
use regent_chaos::history::History;
use regent_chaos::invariants::{accounted_rows, one_writable_primary};
use regent_chaos::wait::Wait;
use regent_chaos::workload::{Account, Table, Workload};
use regent_core::log::replication::Mode;
use regent_proto::transport::TlsMode;

/// No step may stop writes for longer.
const GAP_MS: f64 = 1_000.0;
/// Nothing takes this long, even on a busy machine.
const LONG: Duration = Duration::from_secs(90);
/// For this long, nodes may take the last report of an ended agent for fresh.
const STALE: Duration = Duration::from_secs(2);
/// All processes have replaced their connections by then.
const REPLACED: Duration = Duration::from_secs(60);
/// All processes have closed the connections with revoked certificates by then.
const REVOKED: Duration = Duration::from_secs(15);
/// Rows that the clients of each region write after a step.
const WARM: usize = 20;
/// In ms.
const ROUND_TRIPS: &str = "10,20,30";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes a few minutes; `deploy/test --long` runs it"]
async fn a_running_cluster_moves_over_to_tls() {
    let _alone = crate::alone();
    let mut moving = Moving::begin().await.unwrap();
    let moved = moving.by_all_steps().await;
    moving.cluster.keeping_logs(moved).unwrap();
}

struct Moving {
    cluster: Cluster,
    history: History,
    account: Account,
}

impl Moving {
    async fn begin() -> anyhow::Result<Moving> {
        let over_relays = Options::over_relays(RoundTrips::parse(ROUND_TRIPS)?);
        let (cluster, account) = setup::start_with(Options { tls: false, ..over_relays }).await?;
        let history = cluster.new_history()?;
        setup::set_mode(&cluster, Mode::Sync { count: 1 }).await?;
        Ok(Moving { cluster, history, account })
    }

    async fn by_all_steps(&mut self) -> anyhow::Result<()> {
        let clients = (0..self.cluster.regions()).map(|region| self.cluster.writers(region));
        let writing = Workload::start(clients.collect(), &self.account, &self.history);
        self.is_well("clients write", now_ns()).await?;

        self.restart_each(Process::Node, TlsMode::Optional).await?;
        // A change by a client without TLS.
        setup::set_mode(&self.cluster, Mode::Sync { count: 1 }).await?;
        self.restart_each(Process::Agent, TlsMode::Optional).await?;
        self.cluster.set_tls_of_clients(Some(TlsMode::Optional));
        self.restart_each(Process::Agent, TlsMode::Required).await?;
        self.cluster.set_tls_of_clients(Some(TlsMode::Required));
        self.restart_each(Process::Node, TlsMode::Required).await?;
        self.replace_certificates().await?;

        self.cluster.set_tls_of_clients(None);
        let stranger = Admin::of(&self.cluster)?.view().await;
        let refused = stranger.err().context("a client without a certificate was answered")?.to_string();
        ensure!(refused.contains("may accept only TLS"), "{refused}");
        self.cluster.set_tls_of_clients(Some(TlsMode::Required));
        self.judge(writing).await
    }

    /// Restarts one node or agent after the other. From then on it uses TLS like this.
    async fn restart_each(&mut self, which: Process, mode: TlsMode) -> anyhow::Result<()> {
        for (region, name) in REGIONS.iter().enumerate().take(self.cluster.regions()) {
            let begun = now_ns();
            self.cluster.set_tls(region, which, Some(mode))?;
            self.cluster.terminate_process(region, which)?;
            self.cluster.start_process(region, which)?;
            tokio::time::sleep(STALE).await;
            self.is_well(&format!("{which:?} in {name} with TLS {mode:?}"), begun).await?;
        }
        Ok(())
    }

    /// Replaces the certificates of all nodes and agents together, and revokes the former ones together.
    async fn replace_certificates(&mut self) -> anyhow::Result<()> {
        let begun = now_ns();
        self.cluster.certificates().replace()?;
        tokio::time::sleep(REPLACED).await;
        self.is_well("new certificates", begun).await?;
        let begun = now_ns();
        self.cluster.certificates().revoke_replaced()?;
        tokio::time::sleep(REVOKED).await;
        self.is_well("the former certificates are revoked", begun).await
    }

    /// Waits until nothing is missing and the clients of all regions write. Writes may not have stopped for too
    /// long since `since_ns`.
    async fn is_well(&mut self, what: &str, since_ns: u64) -> anyhow::Result<()> {
        self.cluster.until_whole(what, LONG).await?;
        for client in self.cluster.names() {
            let (wait, what) = (Wait::up_to(LONG).every_ms(20), format!("{what}, clients in {client}"));
            self.history.until_more(wait, &what, WARM, |write| write.client == *client).await?;
        }
        let gap_ms = longest_silence(&self.history.writes(), None, since_ns..now_ns());
        println!("{what}; longest write gap {gap_ms:.0} ms");
        ensure!(gap_ms < GAP_MS, "{what}: no write for {gap_ms:.0} ms, allowed are {GAP_MS} ms");
        Ok(())
    }

    /// Stops the clients. Every acknowledged row must be there, and none may come from an old primary.
    async fn judge(&mut self, writing: Workload) -> anyhow::Result<()> {
        let view = self.cluster.until_whole("whole", LONG).await?;
        writing.stop().await;
        let primary = view.primary.context("a whole group has a primary")?;
        let writes = self.history.writes();
        let writable = one_writable_primary::check(&writes);
        ensure!(writable.holds(), "S1 is broken: {writable:?}");
        let rows = Table::rows(self.cluster.postgres(primary), &self.account).await?;
        let accounted = accounted_rows::check(&writes, &rows, &[], &BTreeSet::new());
        ensure!(accounted.holds() && accounted.lost.is_empty(), "rows are missing: {accounted:?}");
        Ok(())
    }
}
