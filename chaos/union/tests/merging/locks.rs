//! States for rows that a client or another link has locked.

use crate::regions::{ALL, Kind, Mutant, Regions, answer, apply};
use crate::server::Server;
use std::time::{Duration, Instant};

const WAITING: &str = "select count(*) from regent.waiting";

pub async fn until(what: &str, condition: impl AsyncFn() -> bool) {
    let began = Instant::now();
    while !condition().await {
        assert!(began.elapsed() < Duration::from_secs(60), "waited in vain until {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

pub async fn with_items(server: &Server, kind: Kind, count: u32, mutant: Option<Mutant>) -> Regions<'_> {
    let mut regions = Regions::of_kind(server, kind, mutant).await;
    for region in ALL {
        regions.sql(region, "create table item (id int primary key, name text)").await;
        regions.sql(region, &format!("insert into item select generate_series(1, {count})")).await;
    }
    regions.share("item", "").await.unwrap();
    regions
}

/// Returns the answer with which a region sends a write again that region 2 has missed. Only format 1 has answers.
async fn missed_write(regions: &mut Regions<'_>, from: u8, write: &str) -> Vec<String> {
    regions.sql(from, write).await;
    regions.new_slot(from, 2).await;
    until("the region answers", async || !regions.region(from).agent.beat(&ALL, &ALL).await.unwrap()).await;
    regions.take(from, 2).await
}

#[tokio::test]
async fn a_locked_row_stops_no_other_one_and_the_report_names_its_client() {
    let Some(server) = Server::start().await else { return };
    let mut regions = with_items(&server, Kind::Recommended, 2, None).await;
    let client = server.connect(&regions.region(2).name).await;
    client.batch_execute("begin; select from item where id = 1 for update").await.unwrap();
    regions.sql(1, "update item set name = 'new'").await;
    regions.carry(1, 2).await;
    assert_eq!(regions.sql(2, "select name from item order by id").await, "null, new");
    let report = regions.region(2).agent.report().await.unwrap();
    let pid: i32 = client.query_one("select pg_backend_pid()", &[]).await.unwrap().get(0);
    assert_eq!(
        report.tables[0].waiting[0].detail,
        format!("key {{\"id\": \"1\"}}, locked by process {pid} of user postgres (test), sent by region 1")
    );
    client.batch_execute("commit").await.unwrap();
    regions.heal().await;
    assert_eq!(regions.differences().await, [""; 0]);
}

#[tokio::test]
async fn waiting_states_are_tried_for_as_long_as_some_of_them_are_joined() {
    const SLOW_JOINS: &str = "
        create function public.slow() returns trigger language plpgsql as 'begin perform pg_sleep(0.11) from regent.waiting having count(*) > 52; return new; end';
        create trigger slow after update on public.item for each row execute function public.slow();
        alter table public.item enable replica trigger slow";
    const EARLIER_SCHEMA: &str = "
        drop function regent.retry();
        create function regent.retry() returns void language plpgsql as 'begin end'";
    let Some(server) = Server::start().await else { return };
    // Each locked row takes 2 ms, so these use up the time of a transaction.
    let mut regions = with_items(&server, Kind::Recommended, 55, None).await;
    let client = server.connect(&regions.region(2).name).await;
    client.batch_execute("begin; select from item for update").await.unwrap();
    regions.sql(1, "update item set name = 'new'").await;
    regions.carry(1, 2).await;
    let (agent, long) = (&regions.region(2).agent, Duration::from_secs(60));
    let retry = async |limit| (agent.retry(limit).await.unwrap(), answer(&client, WAITING).await);
    assert_eq!(retry(long).await, (false, "55".to_owned()), "locked rows do not keep the agent busy");
    client.batch_execute("commit").await.unwrap();
    agent.client().batch_execute(SLOW_JOINS).await.unwrap();
    assert_eq!(retry(Duration::ZERO).await, (true, "54".to_owned()));
    assert_eq!(retry(long).await, (false, "0".to_owned()));
    agent.client().batch_execute(EARLIER_SCHEMA).await.unwrap();
    assert!(!agent.retry(long).await.unwrap());
}

#[tokio::test]
async fn the_short_timeout_ends_with_the_join() {
    let Some(server) = Server::start().await else { return };
    for kind in [Kind::Recommended, Kind::Format1] {
        let mut regions = with_items(&server, kind, 2, None).await;
        regions.sql(2, "begin; select from item for update").await;
        regions.sql(1, "update item set name = 'new'").await;
        let rows = regions.take(1, 2).await;
        let region = regions.region(2);
        let applier = if kind == Kind::Format1 { &region.worker } else { region.agent.client() };
        applier.batch_execute("begin").await.unwrap();
        regions.deliver(2, &rows).await;
        assert_eq!(answer(applier, WAITING).await, "2");
        assert_eq!(answer(applier, "show lock_timeout").await, "400ms");
    }
}

#[tokio::test]
async fn answers_with_the_same_row_take_turns() {
    const QUEUED: &str =
        "select count(*) from pg_locks where locktype = 'advisory' and waitstart < now() - interval '0.5 s'";
    let Some(server) = Server::start().await else { return };
    let no_turns = ["receive", "perform regent.wait_for_turn();", "null;"];
    for (mutant, put_aside) in [(None, "0"), (Some(no_turns), "1")] {
        let mut regions = with_items(&server, Kind::Format1, 1, mutant).await;
        regions.heal().await;
        let first = missed_write(&mut regions, 1, "update item set name = 'first'").await;
        let second = missed_write(&mut regions, 3, "update item set name = 'second'").await;
        let other_worker = server.connect(&regions.region(2).name).await;
        other_worker.batch_execute("set session_replication_role = replica; begin").await.unwrap();
        apply(&other_worker, &first).await;
        tokio::join!(regions.deliver(2, &second), async {
            let query = format!("select ({QUEUED}) + ({WAITING})");
            until("the second answer has met the first", async || regions.sql(2, &query).await == "1").await;
            other_worker.batch_execute("commit").await.unwrap();
        });
        assert_eq!(regions.sql(2, WAITING).await, put_aside);
        regions.heal().await;
        assert_eq!(regions.differences().await, [""; 0]);
    }
}

#[tokio::test]
async fn no_waiting_state_is_tried_beside_an_answer() {
    let Some(server) = Server::start().await else { return };
    let mut regions = with_items(&server, Kind::Format1, 2, None).await;
    regions.heal().await;
    let missed = missed_write(&mut regions, 3, "update item set name = 'missed' where id = 2").await;
    regions.sql(2, "begin; select from item for update").await;
    regions.sql(1, "update item set name = 'new' where id = 1").await;
    regions.carry(1, 2).await;
    regions.sql(2, "commit").await;
    let region = regions.region(2);
    region.worker.batch_execute("begin").await.unwrap();
    regions.deliver(2, &missed).await;
    assert!(!region.agent.retry(Duration::ZERO).await.unwrap());
    assert_eq!(regions.sql(2, WAITING).await, "1");
    region.worker.batch_execute("commit").await.unwrap();
    region.agent.retry(Duration::ZERO).await.unwrap();
    assert_eq!(regions.sql(2, WAITING).await, "0");
}

#[tokio::test]
async fn the_report_does_not_wait_for_a_migration_that_drops_a_table() {
    let Some(server) = Server::start().await else { return };
    let regions = with_items(&server, Kind::Recommended, 1, None).await;
    regions.sql(1, "select setval('regent.joined_1', 7); select regent.report()").await;
    let migration = server.connect(&regions.region(1).name).await;
    migration.batch_execute("begin; drop table item").await.unwrap();
    let report = "set lock_timeout = 100; select jsonb_path_query(regent.report(), '$.tables.joined')";
    assert_eq!(regions.sql(1, report).await, "7");
}
