//! What must hold when no state is on its way any more. It rests on the tables and on what clients were told, not on
//! `regent union check`.

use super::load::Account;
use super::stage::{ALL, Stage, UNION, until};
use anyhow::ensure;
use std::collections::BTreeSet;

/// The rows of every table.
const ROWS: &str = "select concat_ws(' ',
    (select md5(string_agg(t::text, '' order by id)) from account t), (select md5(string_agg(t::text, '' order by id)) from payment t),
    (select md5(string_agg(t::text, '' order by id)) from bag t), (select md5(string_agg(t::text, '' order by id)) from users t),
    (select md5(string_agg(t::text, '' order by id)) from post t))";
/// What the rules have recorded for the table `account`, and how much is left to do.
const SHADOWS: &str = "
select md5(string_agg((regent.state_1(key) - 'row')::text, '' order by key)),
    (select count(*) from regent.waiting) + (select count(*) from regent.missing_parent) from regent.keys_1() as key";
const SUMS: &str = "select (select sum(balance)::int8 from account), (select count(*) from payment),
    (select count(*) from account where substr(street, 2) <> substr(city, 2)),
    (select count(*) from post where author not in (select id from users))";

/// Waits until the regions are equal, and checks them. Returns a sentence with what it has counted.
pub async fn judge(stage: &Stage, account: &Account) -> anyhow::Result<String> {
    ensure!(account.surprises.is_empty(), "clients got errors: {:?}", account.surprises);
    until("all writes have arrived", async || stage.settle().await).await?;
    until("the regions are equal, and no state waits", async || are_equal(stage).await).await?;
    let client = stage.connect(0).await?;
    let sums = client.query_one(SUMS, &[]).await?;
    let [balance, payments, mixed, orphans] = [0, 1, 2, 3].map(|column| sums.get::<_, i64>(column));
    ensure!(balance == payments, "the balances add up to {balance}, and there are {payments} payments");
    ensure!(mixed == 0, "{mixed} accounts have the street of one writer and the city of another");
    ensure!(orphans == 0, "{orphans} posts have no author");
    for (what, query, acknowledged) in [
        ("payments", "select token from payment", &account.payments),
        ("added elements", "select unnest(tokens)::int8 from bag", &account.elements),
    ] {
        let present: BTreeSet<i64> = client.query(query, &[]).await?.iter().map(|row| row.get(0)).collect();
        let lost: Vec<_> = acknowledged.difference(&present).collect();
        ensure!(
            lost.is_empty(),
            "{} of {} acknowledged {what} are lost: {:?}",
            lost.len(),
            acknowledged.len(),
            &lost[..lost.len().min(10)]
        );
        ensure!(!acknowledged.is_empty(), "no {what} were acknowledged, so the run shows nothing");
    }
    stage.succeed(&format!("union check {UNION}")).await?;
    stage.succeed("union status --wait 2m").await?;
    Ok(format!(
        "all regions are equal; 0 of {} increments and 0 of {} added elements are lost",
        account.payments.len(),
        account.elements.len()
    ))
}

async fn are_equal(stage: &Stage) -> anyhow::Result<()> {
    let mut regions = Vec::new();
    for region in ALL {
        regions.push(stage.as_superuser(region, &format!("{ROWS}; {SHADOWS}")).await?);
    }
    ensure!(regions.iter().all(|region| *region == regions[0] && region.ends_with("|0")), "{regions:#?}");
    Ok(())
}
