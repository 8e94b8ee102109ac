//! Large transactions among the ordinary ones of the [shop](super::shop).

use super::stage::{ALL, Stage, connect};
use anyhow::ensure;
use std::time::Duration;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

/// An update of all rows makes a batch that lets others pass.
const TABLES: &str = "create table stock (id int primary key, count bigint not null, name text not null);
    create table delivery (id bigserial primary key);
    insert into stock select id, 0, repeat(md5(id::text), 10) from generate_series(1, 20000) id";
pub const RULE: &str = "--column stock.count=counter";
const DELIVER: &str = "update stock set count = count + 1; insert into delivery default values";
const COUNTS: &str = "select min(count), max(count), (select count(*) from delivery) from stock";

/// Before the union is made.
pub async fn create(stage: &Stage) -> anyhow::Result<()> {
    Ok(stage.connect(0).await?.batch_execute(TABLES).await?)
}

/// The regions take turns. A fault may end any attempt, and [`check`] counts those that are left.
pub fn start(stage: &Stage, pause: Duration) -> AbortOnDropHandle<()> {
    let configs = ALL.map(|region| stage.application(region));
    AbortOnDropHandle::new(tokio::spawn(async move {
        for config in configs.iter().cycle() {
            sleep(pause).await;
            if let Ok(client) = connect(config).await {
                let _ = tokio::time::timeout(Duration::from_secs(30), client.batch_execute(DELIVER)).await;
            }
        }
    }))
}

/// For equal regions. Returns the number of large transactions.
pub async fn check(stage: &Stage) -> anyhow::Result<i64> {
    let row = stage.connect(stage.members[0]).await?.query_one(COUNTS, &[]).await?;
    let [lowest, highest, deliveries] = [0, 1, 2].map(|column| row.get::<_, i64>(column));
    ensure!(deliveries > 0, "no large transaction has committed");
    ensure!(
        [lowest, highest] == [deliveries; 2],
        "{deliveries} deliveries have left counts from {lowest} to {highest}"
    );
    Ok(deliveries)
}
