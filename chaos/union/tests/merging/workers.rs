//! The loops of the agent sleep until a commit wakes them. They also look at the start of each call, so these tests
//! commit only once a call sleeps, and expect the same call to do the work.

use crate::regions::{Regions, answer, apply};
use crate::server::Server;
use std::cell::Cell;
use std::time::Duration;

/// On a busy machine, a call can end before the commit.
const ATTEMPTS: u32 = 8;

async fn while_asleep(regions: &Regions<'_>, number: u8, procedure: &str, commit: impl Future<Output = ()>) {
    const IS_ASLEEP: &str =
        "select true from pg_stat_activity where datname = current_database() and wait_event = 'Extension'";
    let region = regions.region(number);
    let has_ended = Cell::new(false);
    tokio::join!(
        async {
            region.agent.client().batch_execute(&format!("call regent.{procedure}()")).await.unwrap();
            has_ended.set(true);
        },
        async {
            while !has_ended.get() && answer(&region.worker, IS_ASLEEP).await != "t" {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            commit.await;
        }
    );
}

async fn is_sealed_after(regions: &Regions<'_>, before: &str, commit: &str) -> bool {
    for _ in 0..ATTEMPTS {
        assert_eq!(regions.sql(1, before).await, "");
        while_asleep(regions, 1, "keep_sending", async { assert_eq!(regions.sql(1, commit).await, "") })
            .await;
        if regions.sql(1, "select count(*) from regent.outbox").await == "0" {
            return true;
        }
    }
    false
}

#[tokio::test]
async fn a_commit_wakes_the_sealer_and_a_link_wakes_the_applier() {
    const WRITE: &str = "begin; insert into item default values";
    const COUNT: &str = "select count(*) from item";
    let Some(server) = Server::start().await else { return };
    let mut regions = Regions::new(&server, None).await;
    for region in regions.members.clone() {
        regions.sql(region, "create table item (id bigserial primary key)").await;
    }
    regions.share("item", "").await.unwrap();
    assert!(is_sealed_after(&regions, WRITE, "commit").await);
    assert!(
        is_sealed_after(&regions, &format!("{WRITE}; prepare transaction 'a'"), "commit prepared 'a'").await
    );
    for _ in 0..ATTEMPTS {
        regions.sql(1, &format!("{WRITE}; commit")).await;
        let rows = regions.take(1, 2).await;
        while_asleep(&regions, 2, "keep_applying", apply(&regions.region(2).worker, &rows)).await;
        if regions.sql(2, COUNT).await == regions.sql(1, COUNT).await {
            return;
        }
    }
    panic!("the applier has slept through every arrival");
}
