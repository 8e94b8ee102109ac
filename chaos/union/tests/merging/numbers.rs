//! What `numbers.txt` cannot play: sessions that run at the same time.

use crate::regions::Regions;
use crate::server::Server;
use serde_json::json;
use std::collections::BTreeSet;
use tokio::task::JoinSet;

#[tokio::test]
async fn sessions_that_reach_the_end_of_a_stripe_together_get_different_numbers() {
    const TAKE: &str = "select nextval('pooled') from generate_series(1, 500)";
    let Some(server) = Server::start().await else { return };
    let mut regions = Regions::new(&server, None).await;
    regions.share_all(json!({})).await.unwrap();
    // A stripe has two or three of its numbers.
    assert_eq!(regions.sql(1, "create sequence pooled increment 16000").await, "");
    let mut sessions = JoinSet::new();
    for _ in 0..4 {
        let client = server.connect(&regions.region(1).name).await;
        sessions.spawn(async move { client.query(TAKE, &[]).await.unwrap() });
    }
    let numbers: BTreeSet<i64> = sessions.join_all().await.iter().flatten().map(|row| row.get(0)).collect();
    assert_eq!(numbers.len(), 2_000);
    assert!(numbers.iter().all(|number| number / 65_536 % 64 == 1));
}
