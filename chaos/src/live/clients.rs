//! The clients during a scenario: the writers of each region, and further clients that the scenario names.

use std::net::SocketAddr;

use anyhow::Context;
use futures::TryStreamExt;
use tokio::task::JoinSet;
use tokio_postgres::NoTls;
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;
use crate::cluster::topology::REGIONS;
use crate::history::History;
use crate::scenario::Client;
use crate::workload::{self, Account, Pace, Workload};

/// Far more than the sockets on both sides can hold.
const LARGE_RESULT: &str = "SELECT repeat('x', 8000) FROM generate_series(1, 1000000)";

/// All clients. They stop when this is dropped.
pub struct Clients {
    writers: Workload,
    stop: CancellationToken,
    others: JoinSet<()>,
}

impl Clients {
    /// Starts the writers of every region, and the clients in `beside`. `home` is the primary's region.
    pub async fn start(
        cluster: &Cluster,
        account: &Account,
        history: &History,
        home: usize,
        beside: &[Client],
        pace: Pace,
    ) -> anyhow::Result<Clients> {
        let stop = CancellationToken::new();
        let mut others = JoinSet::new();
        let mut writers: Vec<_> = (0..cluster.regions()).map(|region| cluster.writers(region)).collect();
        for client in beside {
            match client {
                Client::Stubborn => writers.push(workload::Clients {
                    region: REGIONS[home],
                    instances: vec![cluster.postgres(home)],
                    runtime: cluster.clients(home),
                }),
                Client::OpenSessions => {
                    for region in [home, (home + 1) % cluster.regions()] {
                        let (address, account) = (cluster.postgres_seen_from(region)[home], account.clone());
                        let opened = async move {
                            workload::open_session(address, &account, home, REGIONS[region]).await
                        };
                        // A connection belongs to the region in which it is opened. So it is opened there,
                        // and its session runs there.
                        let session = cluster.clients(region).spawn(opened).await??;
                        others.spawn_on(session.run(history.clone(), stop.clone()), &cluster.clients(region));
                    }
                }
                // It needs processes of its own: see `super::proxied`.
                Client::Proxied => {}
                Client::NeverReads => {
                    let unread = never_reads(cluster.postgres(home), account.clone(), stop.clone());
                    others.spawn_on(unread, &cluster.clients(home));
                }
            }
        }
        let writers = Workload::start_at(pace, writers, account, history);
        Ok(Clients { writers, stop, others })
    }

    /// Stops the clients. Writes without an answer by then are unknown.
    pub async fn stop(mut self) {
        self.stop.cancel();
        self.writers.stop().await;
        while self.others.join_next().await.is_some() {}
    }
}

/// Asks for a large result, and reads only its first row.
async fn never_reads(server: SocketAddr, account: Account, stop: CancellationToken) {
    // If the server refuses the connection, there is one client less.
    let _ = stop.run_until_cancelled(hold_unread(server, &account)).await;
}

async fn hold_unread(server: SocketAddr, account: &Account) -> anyhow::Result<()> {
    let (client, mut connection) = account.login(server).connect(NoTls).await?;
    let first = async {
        let rows = client.simple_query_raw(LARGE_RESULT).await?;
        futures::pin_mut!(rows);
        rows.try_next().await?.context("no row")
    };
    tokio::select! {
        ended = &mut connection => ended?,
        first = first => drop(first?),
    }
    // The connection is held, but not polled any more.
    std::future::pending::<()>().await;
    drop((client, connection));
    Ok(())
}
