//! Tokens, causal order and the gate's joins. `batches.txt` has more cases. `REGENT_TEST_SEEDS` is the number of runs.

use crate::differential::begins_batch;
use crate::regions::{ALL, Kind, Regions, answer};
use crate::server::Server;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::json;

pub async fn with_table<'a>(server: &'a Server, definition: &str, rules: &str) -> Regions<'a> {
    add_table(Regions::new(server, None).await, definition, rules).await
}

async fn add_table<'a>(mut regions: Regions<'a>, definition: &str, rules: &str) -> Regions<'a> {
    for region in ALL {
        assert_eq!(regions.sql(region, &format!("create table item {definition}")).await, "");
    }
    regions.share("item", rules).await.unwrap();
    regions
}

fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("REGENT_TEST_SEEDS").map_or(1, |seeds| seeds.parse().unwrap())
}

#[tokio::test]
async fn a_token_is_reached_only_when_its_rows_can_be_read() {
    let Some(server) = Server::start().await else { return };
    let table = "(id int primary key, name text); insert into item select generate_series(1, 5)";
    let mut regions = with_table(&server, table, "").await;
    regions.sql(1, "update item set name = 'new'").await;
    let refusal = regions.sql(1, "select regent.token('10 ms')").await;
    assert!(refusal.contains("have not been sent"), "{refusal}");
    let (token, _) =
        tokio::join!(regions.sql(1, "select regent.token('1 min')"), regions.region(1).agent.seal());
    let look = format!("select regent.await('{token}', '0'), count(name) from item");
    assert_eq!(regions.sql(2, &look).await, "f|0");

    let locker = server.connect(&regions.region(2).name).await;
    locker.batch_execute("begin; select from item where id = 3 for update").await.unwrap();
    regions.carry(1, 2).await;
    assert_eq!(regions.sql(2, &look).await, "f|4");
    locker.batch_execute("commit").await.unwrap();
    let wait = format!("select regent.await('{token}', '1 min')");
    assert_eq!(tokio::join!(regions.sql(2, &wait), regions.tick(2)).0, "t");
    assert_eq!(regions.sql(2, &look).await, "t|5");
}

#[tokio::test]
async fn a_client_that_commits_while_the_gate_joins_keeps_its_write() {
    const IS_BLOCKED: &str = "select count(*) from pg_locks where not granted";
    let Some(server) = Server::start().await else { return };
    // The check of the first row lets the gate wait for the third one.
    let table =
        "(id int primary key check (set_config('lock_timeout', '0', true) <> ''), stock int not null);
        insert into item select generate_series(1, 5), 0";
    let mut regions = with_table(&server, table, "stock=counter").await;
    // First without a shadow, and then with one.
    for expected in ["105", "210"] {
        regions.sql(1, "update item set stock = stock + 1").await;
        regions.sql(2, "begin; update item set stock = stock + 100 where id = 3").await;
        let rows = regions.take(1, 2).await;
        tokio::join!(regions.deliver(2, &rows), async {
            crate::locks::until("the apply waits", async || regions.sql(3, IS_BLOCKED).await == "1").await;
            regions.sql(2, "commit").await;
        });
        assert_eq!(regions.sql(2, "select sum(stock) from item").await, expected);
        regions.heal().await;
    }
}

#[tokio::test]
async fn no_region_shows_a_write_without_all_that_its_writer_saw() {
    const VIOLATIONS: &str = "select count(*) from item where not seen <@ array(select id from item)";
    let Some(server) = Server::start().await else { return };
    for seed in seeds() {
        let mut random = StdRng::seed_from_u64(seed);
        let mut regions = with_table(&server, "(id int primary key, seen int[])", "").await;
        let mut standby = None;
        for step in 2..300u32 {
            let [from, to] = ALL.sample_array(&mut random).unwrap();
            if step % 50 == 0 {
                // A mesh, a hub, and a pair with a region that has only standby links.
                let topologies =
                    [json!(null), json!([[from, to], [from, 6 - from - to]]), json!([[from, to]])];
                regions
                    .configure(&json!({"regions": ALL, "links": topologies[step as usize / 50 % 3]}))
                    .await;
            }
            match random.random_range(0..100) {
                0..25 => {
                    let insert = format!("insert into item select {step}, array_agg(id) from item");
                    assert_eq!(regions.sql(from, &insert).await, "");
                }
                25..75 => drop(regions.carry(from, to).await),
                75..85 => regions.tick(from).await,
                85..91 => regions.new_slot(from, to).await,
                91..98 => regions.silence(from, to).await,
                _ => match standby.take() {
                    None => standby = Some((from, regions.standby(from).await)),
                    Some((region, name)) => regions.promote(region, name, step).await,
                },
            }
            assert_eq!(regions.sql(to, VIOLATIONS).await, "0", "seed {seed}, step {step}");
        }
        regions.heal().await;
        regions.heal().await;
        assert_eq!(regions.differences().await, [""; 0], "seed {seed}");
        regions.remove().await;
    }
}

fn random_statement(random: &mut StdRng) -> String {
    let value = random.random_range(0..9);
    let rows = format!("id % 7 = {}", random.random_range(0..7));
    match random.random_range(0..10) {
        0 => format!("delete from item where {rows} and id > {value} * 4"),
        1 => format!(
            "insert into item select id from generate_series(1, 56) id where {rows} on conflict do nothing"
        ),
        2 | 3 => format!("update item set name = {value}, high = {value} where {rows}"),
        4 | 5 => format!("update item set stock = stock + {value} where {rows}"),
        6 | 7 => format!("update item set tags = array['{value}'] || tags[2:2] where {rows}"),
        _ => format!(
            "update item set options = options || jsonb_build_object({value} % 2, {value}) where {rows}"
        ),
    }
}

#[tokio::test]
async fn the_gate_gives_the_rows_and_losses_of_joins_in_sql() {
    compare_applies(Kind::Recommended).await;
}

#[tokio::test]
async fn the_gate_does_so_for_a_plain_table_where_updates_win() {
    compare_applies(Kind::Plain).await;
}

/// Each delivery is tried with SQL alone, rolled back, and then applied as usual.
async fn compare_applies(kind: Kind) {
    const TABLE: &str = "(id int primary key, name text, high int, stock int not null default 0, tags text[] not null default '{}',
        options jsonb not null default '{}'); insert into item select generate_series(1, 35)";
    const ONLY_JOINS: &str = "set local regent.fast_capture = off";
    const RESULT: &str = "do 'begin while regent.apply_batches() loop end loop; end';
        select regent.state_1(key)::text from regent.keys_1() as key union all select concat(kind, key, lost) from regent.conflicts order by 1";
    let Some(server) = Server::start().await else { return };
    for seed in seeds() {
        let mut random = StdRng::seed_from_u64(seed);
        let empty = Regions::of_kind(&server, kind, None).await;
        let mut regions = add_table(empty, TABLE, "high=max stock=counter tags=set options=map").await;
        for step in 0..60 {
            let [from, to] = ALL.sample_array(&mut random).unwrap();
            assert_eq!(regions.sql(random.random_range(1..=3), &random_statement(&mut random)).await, "");
            let rows = regions.take(from, to).await;
            let agent = regions.region(to).agent.client();
            // Concurrent batches of two writers may be applied in either order, and a loss records the row of its moment.
            let is_only_writer =
                answer(agent, "select count(*) from regent.heads(regent.progress())").await == "0";
            for delivery in rows.chunk_by(|_, next| is_only_writer || !begins_batch(next)) {
                crate::regions::apply(&regions.region(to).worker, delivery).await;
                let joined = answer(agent, &format!("begin; {ONLY_JOINS}; {RESULT}; rollback")).await;
                assert!(joined.contains("\"row\""), "{joined}");
                assert_eq!(answer(agent, RESULT).await, joined, "seed {seed}, step {step}");
            }
        }
        regions.heal().await;
        assert_eq!(regions.differences().await, [""; 0], "seed {seed}");
        regions.remove().await;
    }
}
