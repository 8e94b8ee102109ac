//! The agent applies other writes beside a large transaction.

use crate::commands::{until_all_have, write};
use anyhow::ensure;
use regent_chaos::union::stage::{Stage, until};

const TABLES: &str =
    "create table large (id int primary key, body text); create table small (id int primary key)";
/// Each part takes long while the test has the lock.
const SLOW_DOWN: &str = "set session_replication_role = replica;
    create function public.slow() returns trigger language plpgsql as
        'begin if not pg_try_advisory_xact_lock_shared(1) then perform pg_sleep(0.5); end if; return null; end';
    create trigger slow after insert on public.large for each row execute function public.slow();
    alter table public.large enable replica trigger slow";
const COUNTS: &str = "select (select count(*) from large), (select count(*) from small)";
const PACKS: &str = "select format, (select bool_and(unpacks) from regent.sent), (select bool_and(subbinary) from pg_subscription)
    from regent.membership";

pub async fn beside_large_transaction(stage: &mut Stage) -> anyhow::Result<()> {
    write(stage, 0, TABLES).await?;
    stage.create_from_first("").await?;
    until_all_have(stage, PACKS, "4|t|t").await?;
    let mut holders = Vec::new();
    for region in [1, 2] {
        stage.as_superuser(region, SLOW_DOWN).await?;
        let holder = stage.connect(region).await?;
        holder.batch_execute("select pg_advisory_lock(1)").await?;
        holders.push(holder);
    }
    write(stage, 0, "insert into large select generate_series(1, 60), repeat('x', 600000)").await?;
    until("the large transaction is being applied", async || {
        ensure!(
            stage.as_superuser(2, "select regent.is_beside_large_batch()").await? == "t",
            "it has not begun"
        );
        Ok(())
    })
    .await?;
    write(stage, 1, "insert into small values (1)").await?;
    let counts = until("the small write arrives", async || {
        let counts = stage.as_superuser(2, COUNTS).await?;
        ensure!(counts.ends_with("|1"), "the counts are {counts}");
        Ok(counts)
    })
    .await?;
    ensure!(counts == "0|1", "the small write has waited for the large one: {counts}");
    drop(holders);
    until_all_have(stage, COUNTS, "60|1").await
}
