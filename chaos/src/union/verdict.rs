//! What must hold when no write is on its way any more. It rests on `pg_dump` and on what clients were told, not on
//! `regent union check`.

use super::load::Account;
use super::shop::{TOKENS, Trace};
use super::stage::{Stage, UNION, until};
use crate::cluster::topology::REGIONS;
use anyhow::ensure;
use std::collections::{BTreeMap, BTreeSet};

const SUMS: &str = "select (select sum(balance)::int8 from account), (select count(*) from payment),
    (select count(*) from account where substr(street, 2) <> substr(city, 2))";
const WAITING: &str = "select concat_ws(' ', table_number, reason, error, state) from regent.waiting
    union all select m::text from regent.missing_parent m limit 5";
/// A query for each foreign key, which finds the rows without a parent. All keys of the tests have one column.
const ORPHANS: &str = "select format('select %L, c from %s c where %I not in (select %I from %s);', conname, conrelid::regclass, child.attname, parent.attname, confrelid::regclass)
    from pg_constraint join pg_attribute child on (child.attrelid, child.attnum) = (conrelid, conkey[1])
    join pg_attribute parent on (parent.attrelid, parent.attnum) = (confrelid, confkey[1]) where connamespace = 'public'::regnamespace";
/// Lines of a dump that differ by design: the positions of sequences, and a random key of `pg_dump`.
const LOCAL_LINES: [&str; 3] = ["SELECT pg_catalog.setval(", "\\restrict", "\\unrestrict"];

/// Waits until the regions are equal, and checks them. Returns a sentence with what it has counted.
pub async fn judge(stage: &Stage, account: &Account) -> anyhow::Result<String> {
    account.check()?;
    until_equal(stage).await?;
    equal_shadows(stage).await?;
    let client = stage.connect(stage.members[0]).await?;
    let sums = client.query_one(SUMS, &[]).await?;
    let [balance, payments, mixed] = [0, 1, 2].map(|column| sums.get::<_, i64>(column));
    ensure!(balance == payments, "the balances add up to {balance}, and there are {payments} payments");
    ensure!(mixed == 0, "{mixed} accounts have the street of one writer and the city of another");
    if account.migrations > 0 && account.salvaged.is_none() {
        let present: i64 = client.query_one("select count(*) from migration", &[]).await?.get(0);
        ensure!(
            present >= account.migrations.into(),
            "{present} of {} migrations are left",
            account.migrations
        );
    }
    let traces: BTreeSet<Trace> = account.receipts.values().filter_map(|receipt| receipt.trace).collect();
    ensure!(traces.contains(&Trace::Payment), "no payment was acknowledged, so the run shows nothing");
    let mut rejected = 0;
    for trace in traces {
        rejected += account_for(stage, account, trace).await?;
    }
    until_healthy(stage).await?;
    Ok(format!(
        "{} regions are equal, with exact counters: {}; no insert is lost, and {rejected} are recorded as rejected",
        stage.members.len(),
        account.summary()
    ))
}

/// Waits until all members have the same dump and nothing waits, and checks their foreign keys.
pub async fn until_equal(stage: &Stage) -> anyhow::Result<()> {
    // The second round brings home's answers to the first.
    stage.settle().await?;
    stage.settle().await?;
    let first = stage.members[0];
    until("the regions are equal, and no write waits", async || {
        let expected = dump(stage, first).await?;
        for &region in &stage.members[1..] {
            let found = dump(stage, region).await?;
            ensure!(
                found == expected,
                "only in {}: {:#?}\nonly in {}: {:#?}",
                REGIONS[first],
                expected.difference(&found).take(5).collect::<Vec<_>>(),
                REGIONS[region],
                found.difference(&expected).take(5).collect::<Vec<_>>()
            );
        }
        Ok(())
    })
    .await?;
    let orphans = stage.as_superuser(first, &stage.as_superuser(first, ORPHANS).await?).await?;
    ensure!(orphans.is_empty(), "rows lack their parents:\n{orphans}");
    Ok(())
}

/// Regent's own view has to agree, once the rejected writes are dismissed.
pub async fn until_healthy(stage: &Stage) -> anyhow::Result<()> {
    stage.succeed(&format!("union check {UNION}")).await?;
    stage.succeed(&format!("union dismiss {UNION} --all")).await?;
    stage.succeed("union status --wait 2m").await.map(drop)
}

/// Each line of schema and data, with the number of its occurrences.
async fn dump(stage: &Stage, region: usize) -> anyhow::Result<BTreeSet<(String, usize)>> {
    let primary = stage.primary(region).await?;
    let waiting = stage.psql(primary, UNION, WAITING).await?;
    ensure!(waiting.is_empty(), "writes wait in {}:\n{waiting}", REGIONS[region]);
    let text = stage
        .run_client(primary, "pg_dump", &["--schema=public", "--inserts", "--no-publications", UNION])
        .await?;
    let mut lines = BTreeMap::new();
    for line in text.lines().filter(|line| !LOCAL_LINES.iter().any(|local| line.starts_with(local))) {
        *lines.entry(line.to_owned()).or_default() += 1;
    }
    Ok(lines.into_iter().collect())
}

/// Equal rows would drift apart later if the merge rules had recorded different things.
async fn equal_shadows(stage: &Stage) -> anyhow::Result<()> {
    let number = stage
        .as_superuser(stage.members[0], "select number from regent.shared where name = 'public.account'")
        .await?;
    let query = format!(
        "select jsonb_build_array(key, state - 'row' - 'o', coalesce(state -> 'o', '{{}}')) \
         from regent.keys_{number}() as key, regent.state_{number}(key) as state order by key"
    );
    let expected = stage.as_superuser(stage.members[0], &query).await?;
    for &region in &stage.members[1..] {
        let found = stage.as_superuser(region, &query).await?;
        let region = REGIONS[region];
        ensure!(found.lines().count() == expected.lines().count(), "{region} has another number of shadows");
        for (found, expected) in found.lines().zip(expected.lines()) {
            ensure!(
                is_same_shadow(found, expected)?,
                "{region} has the shadow {found} in place of {expected}"
            );
        }
    }
    Ok(())
}

/// A region of revision 1 drops the notes of overwritten stamps. After its upgrade, `below` must stand for each of them.
fn is_same_shadow(one: &str, other: &str) -> anyhow::Result<bool> {
    type Notes = BTreeMap<String, u64>;
    let parse = serde_json::from_str::<(serde_json::Value, serde_json::Value, Notes)>;
    let (key, state, notes) = parse(one)?;
    let (other_key, other_state, other_notes) = parse(other)?;
    let covers = |these: &Notes, those: &Notes| {
        those.iter().all(|(slot, stamp)| {
            slot == "below" || these.get(slot) >= Some(stamp) || these.get("below") > Some(stamp)
        })
    };
    Ok(key == other_key
        && state == other_state
        && covers(&notes, &other_notes)
        && covers(&other_notes, &notes))
}

/// The values of a column in the rejected writes of a table, one in each line.
pub async fn rejected_values(stage: &Stage, table: &str, column: &str) -> anyhow::Result<String> {
    let query = format!(
        "select rejected_row ->> '{column}' from regent.rejected_writes where table_name = 'public.{table}'"
    );
    stage.as_superuser(stage.members[0], &query).await
}

/// Returns how many of these acknowledged writes are rejected ones. Fails if one is neither that nor present.
async fn account_for(stage: &Stage, account: &Account, trace: Trace) -> anyhow::Result<usize> {
    let table = trace.table();
    let column = if trace == Trace::Bag { "tokens" } else { "token" };
    let present =
        numbers(&stage.as_superuser(stage.members[0], &format!("select {column} from {table}")).await?);
    let mut rejected = numbers(&rejected_values(stage, table, column).await?);
    rejected.retain(|token| trace.is_contested() || account.salvaged == Some((token / TOKENS) as usize));
    let absent = account
        .receipts
        .iter()
        .filter(|(token, receipt)| receipt.trace == Some(trace) && !present.contains(*token));
    let (recorded, lost): (Vec<i64>, Vec<i64>) =
        absent.map(|(token, _)| *token).partition(|token| rejected.contains(token));
    ensure!(
        lost.is_empty(),
        "{} acknowledged writes to {table} are lost: {:?}",
        lost.len(),
        &lost[..lost.len().min(10)]
    );
    Ok(recorded.len())
}

pub(super) fn numbers(text: &str) -> BTreeSet<i64> {
    text.split(|character: char| !character.is_ascii_digit())
        .filter_map(|digits| digits.parse().ok())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::is_same_shadow;

    #[test]
    fn a_note_may_be_missing_only_below_the_mark_of_an_upgrade() {
        for (other, is_same) in [
            (r#"[1, {"g": 1}, {"7": 5}]"#, true),
            (r#"[1, {"g": 1}, {"below": 6}]"#, true),
            (r#"[1, {"g": 1}, {"below": 5}]"#, false),
            (r#"[1, {"g": 1}, {"7": 6}]"#, false),
            (r#"[1, {"g": 1}, {}]"#, false),
            (r#"[1, {"g": 2}, {"7": 5}]"#, false),
        ] {
            assert_eq!(is_same_shadow(r#"[1, {"g": 1}, {"7": 5}]"#, other).unwrap(), is_same, "{other}");
        }
    }
}
