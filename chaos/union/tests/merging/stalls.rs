//! A concurrent index build beside a long query, and the wrong rules for `stalls.txt`.

use crate::locks::{until, with_items};
use crate::regions::{Kind, Mutant, answer};
use crate::server::Server;
use regent_union::Database;

/// What each does wrong, and the case that has to notice it.
const MUTANTS: &[(&str, Mutant, &str)] = &[
    (
        "a batch is applied to a table that an open migration has changed",
        ["reserve_tables", "is not false", "or true"],
        "stalls: an open transaction holds only the tables that it changes",
    ),
    (
        "a replay takes the name of home's invalid index",
        ["run_with_names_reserved", "change -> 'reserved'", "'[]'"],
        "stalls: an invalid index at home takes no other one along",
    ),
    (
        "expressions are never compared",
        ["hashes_match", "major = regent.major_version()", "false"],
        "stalls: a difference is reported until the object is equal again",
    ),
];

#[tokio::test]
#[ignore = "slow"]
async fn each_wrong_rule_is_noticed() {
    crate::cases::notice_all(MUTANTS).await;
}

#[tokio::test]
async fn an_old_snapshot_holds_no_index_build_up_and_keeps_its_rows() {
    const QUERY: &str = "select count(*) from item where name is null";
    let Some(server) = Server::start().await else { return };
    let mut regions = with_items(&server, Kind::Recommended, 3, None).await;
    let reader = server.connect(&regions.region(2).name).await;
    reader
        .batch_execute("begin isolation level repeatable read; set enable_seqscan = off; select")
        .await
        .unwrap();
    for statement in [
        "delete from item where id = 1",
        "create index concurrently by_name on item (name)",
        "alter table item add n int",
    ] {
        assert_eq!(regions.sql(1, statement).await, "");
    }
    regions.carry(1, 2).await;

    let builder = Database::new(server.connect(&regions.region(2).name).await).await.unwrap();
    builder.client().batch_execute("set lock_timeout = 0").await.unwrap();
    let applier = until("the change behind the index is applied", async || {
        regions.deliver(2, &[]).await;
        regions.sql(2, "select count(n) from item").await == "0"
    });
    tokio::join!(builder.run_statements(), applier).0.unwrap();

    assert_eq!(answer(&reader, QUERY).await, "3");
    reader.batch_execute("commit").await.unwrap();
    assert!(answer(&reader, &format!("explain {QUERY}")).await.contains("by_name"));
    assert_eq!(answer(&reader, QUERY).await, "2");
    assert_eq!(regions.sql(2, "select text from regent.problems()").await, "");
}

#[tokio::test]
async fn only_the_sessions_whose_temporary_objects_prevent_a_replay_are_ended() {
    const LATER: &str = "update regent.schema_state set failure = jsonb_set(failure - 'retry_at', '{temporary_since}', to_jsonb(now() - interval '1 min'))";
    let Some(server) = Server::start().await else { return };
    let mut regions = with_items(&server, Kind::Recommended, 1, None).await;
    assert_eq!(regions.sql(2, "create temp view harmless as select id from item").await, "");
    for (object, migration) in [
        ("create temp view names as select name from item", "alter table item drop name"),
        ("create temp table copies (items item[])", "alter table item add n float default random()"),
    ] {
        let client = server.connect(&regions.region(2).name).await;
        client.batch_execute(object).await.unwrap();
        assert_eq!(regions.sql(1, migration).await, "");
        regions.carry(1, 2).await;
        assert_eq!(answer(&client, "select failure is not null from regent.schema_state").await, "t");
        until("the replay has succeeded", async || {
            regions.sql(2, LATER).await;
            regions.deliver(2, &[]).await;
            regions.sql(2, "select failure from regent.schema_state").await == "null"
        })
        .await;
        assert!(client.batch_execute("select").await.is_err());
    }
    assert_eq!(regions.sql(2, "select count(n) from item natural join harmless").await, "1");
}
