//! Stores a union of a release in `chaos/releases/VERSION`, for `chaos/union/tests/merging/released.rs`.

use crate::commands::{case_of, concurrently, until_all_have, write};
use regent_chaos::cluster::processes;
use regent_chaos::cluster::run_dir::Programs;
use regent_chaos::union::stage::{Layout, Stage, UNION};
use std::process::Command;

const OPTIONS: &str = "--together item.pair=a,b --column item.stock=counter --column item.high=max \
    --column item.low=min --column item.tags=set --column item.is_open=flag --column item.options=map \
    --unique item_code_key=first --owned ledger --local job";

/// It overwrites no file. The hashes are those of the release's commit. Only psql understands `\restrict`.
const STORE: &str = r#"
    set -euo pipefail -o noclobber
    into=chaos/releases/$REGENT_TEST_FROM
    sql=$(awk -v version="$REGENT_TEST_FROM" '$1 == version { print $2 }' deploy/releases):client/union/sql
    mkdir -p "$into"
    git ls-tree -r --name-only "$sql" | while read -r file; do
        git show "$sql/$file" | sha256sum | sed "s|-|$file|"
    done >"$into/union.sha256"
    grep -Ev '^\\(un)?restrict ' "$DUMP" | gzip -9n >"$into/union.sql.gz""#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "writes into the repository; `deploy/test samples` runs it"]
async fn a_release_stores_its_union() {
    let released = std::env::var_os("REGENT_TEST_RELEASED").expect("REGENT_TEST_RELEASED names the programs");
    let older = Some(Programs::of_build(released.into()).unwrap());
    Stage::run(Layout { older, ..Layout::new(super::round_trips()) }, store).await.unwrap();
}

async fn store(stage: &mut Stage) -> anyhow::Result<()> {
    write(stage, 0, include_str!("../../releases/union-tables.sql")).await?;
    write(stage, 0, "insert into item (id) values (1), (2)").await?;
    stage.create_from_first(OPTIONS).await?;
    stage.everywhere("update item set stock = stock + 1; insert into visit values ('old')").await?;
    write(stage, 2, "delete from item where id = 2").await?;
    let signup = "insert into users (name) values ('alice')";
    concurrently(stage, signup, "insert into users values (2, 'alice')").await?;
    case_of(stage, "users", "2").await?;
    stage.settle().await?;
    until_all_have(stage, "select id, stock from item", "1|3").await?;

    let dump = stage.cluster.run_dir().path().join("union.sql");
    let arguments = ["--inserts", "--no-publications", "--no-subscriptions", UNION];
    std::fs::write(&dump, stage.run_client(stage.primary(0).await?, "pg_dump", &arguments).await?)?;
    let mut bash = Command::new("bash");
    bash.current_dir(regent_test_support::root()).env("DUMP", dump).args(["-c", STORE]);
    processes::output(&mut bash, "cannot store the union").map(drop)
}
