//! `bench fleet` with few groups: the whole path from the creation of the groups to the figures, with real nodes
//! and played agents.

use std::time::Duration;

use regent_chaos::bench::fleet::{Plan, measure};
use regent_chaos::cluster::topology::RoundTrips;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_group_of_a_lost_region_gets_a_new_primary() {
    let _alone = crate::alone();
    let plan = Plan { groups: 6, with_agents: true, calm: Duration::from_secs(1) };
    let figures = measure(RoundTrips::parse("6,8,14").unwrap(), plan).await.unwrap();
    let figures = figures.with_agents.unwrap();
    let (calm, loss) = (&figures.calm, &figures.loss);
    let said = serde_json::to_string(&figures).unwrap();
    assert_eq!((calm.leased, loss.replaced_ms.len(), loss.waiting, loss.others), (6, 2, 0, 4), "{said}");
    assert!(calm.renewals_per_s > 0.0 && calm.node_rss_mb > 1.0 && calm.node_disk_mb > 0.01, "{said}");
}
