//! The files in `deploy/monitoring/` and the status page, with the programs that they are made for.
//! `deploy/test --long monitoring` installs those, and runs the tests `in_front::`.
//! Each test has its own servers.

mod browser;
mod haproxy;
mod haproxy_routing;
mod page;
mod plan;
mod prometheus;

use std::time::Duration;

use regent_chaos::cluster::Cluster;
use regent_chaos::cluster::topology::RoundTrips;
use regent_chaos::demo::fault::{HOME, bring_home};
use regent_chaos::demo::setup;
use regent_chaos::workload::Account;

/// Nothing takes this long, even on a busy machine.
const LONG: Duration = Duration::from_secs(90);

/// Three regions as far apart as continents, with the primary at [`HOME`].
async fn cluster() -> anyhow::Result<(Cluster, Account)> {
    let (cluster, account) = setup::start(RoundTrips::parse("60,80,140")?).await?;
    bring_home(&cluster, HOME, LONG).await?;
    Ok((cluster, account))
}
