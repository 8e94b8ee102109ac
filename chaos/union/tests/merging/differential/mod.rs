//! The gate's C does what the SQL does. Three regions write random tables. Each capture, seal, store and apply runs in
//! SQL, is rolled back, and runs again in C, so both begin with the same data.
//!
//! `REGENT_TEST_SEEDS` is the number of runs, and `REGENT_TEST_SEED` the first one.

use crate::cases::read;
use crate::regions::{ALL, Kind, Regions, answer, sent_columns};
use crate::server::Server;
use rand::prelude::*;
use serde_json::Value;
use std::collections::BTreeMap;
use tokio_postgres::Client;

const ROUNDS: u32 = 36;
const STEPS: [&str; 5] = ["capture", "seal", "store", "apply", "join"];
const ODD_SETTINGS: &str =
    "set datestyle = german; set intervalstyle = sql_standard; set extra_float_digits = -3;
    set timezone = 'Asia/Kolkata'; set bytea_output = escape";
/// It reads no acknowledgements: home would then answer late writes, until a time limit.
const APPLY: &str = "do $$ begin while regent.apply_batches(false) loop end loop; end $$";
/// Leaves stamps that are ahead of every clock.
const SKEWED_WRITE: &str =
    "set local regent.fast_capture = off; set local session_replication_role = replica;
    alter function regent.clock rename to true_clock;
    create function regent.clock() returns bigint return regent.true_clock() + 86400000000;
    reset session_replication_role; {writes}; set local session_replication_role = replica;
    drop function regent.clock; alter function regent.true_clock rename to clock";
/// With a BEFORE trigger, an UPDATE that names a unique column waits even for the FOR KEY SHARE of a foreign key. C has
/// no statement, and need not wait. Both wait for this stronger lock.
const STRENGTHEN_LOCKS: &str = "select from parent where xmax <> '0'
    and exists (select from pg_trigger where (tgrelid, tgname) = ('parent'::regclass, '~regent')) for share";
const HANDLED: &str = "select step, total from regent.code_paths where fallback_reason is null order by step";

struct Run<'a> {
    regions: Regions<'a>,
    random: StdRng,
    /// How much of each step C has handled while it was compared.
    handled: BTreeMap<String, i64>,
}

#[tokio::test]
async fn c_and_sql_have_the_same_effects() {
    let Some(server) = Server::start().await else { return };
    execute(&server.connect("postgres").await, "create role app").await;
    let first: u64 = std::env::var("REGENT_TEST_SEED").map_or(0, |seed| seed.parse().unwrap());
    let count = std::env::var("REGENT_TEST_SEEDS").map_or(3, |seeds| seeds.parse().unwrap());
    for seed in (first..).take(count) {
        let kind = [Kind::Recommended, Kind::Plain, Kind::Format2, Kind::Recommended][seed as usize % 4];
        println!("REGENT_TEST_SEED={seed} ({kind:?})");
        let regions = Regions::of_kind(&server, kind, None).await;
        let mut run = Run { regions, random: StdRng::seed_from_u64(seed), handled: BTreeMap::new() };
        run.share_tables(kind).await;
        run.write_with_skew().await;
        for round in 1..=ROUNDS {
            if round % 15 == 0 && kind != Kind::Plain {
                let migration = run.generate(1, &format!("fuzz.new_migration('new{round}')")).await;
                execute(&run.regions.region(1).application, &migration).await;
            }
            run.round(round % 18 == 9).await;
        }
        run.regions.heal().await;
        assert_eq!(run.regions.differences().await, [""; 0], "{}", run.unequal_rows().await);
        println!("compared in C: {:?}", run.handled);
        for step in STEPS {
            assert!(run.handled.get(step) >= Some(&10), "C has left nearly every {step} to SQL");
        }
        run.regions.remove().await;
    }
}

impl Run<'_> {
    async fn generate(&mut self, region: u8, expression: &str) -> String {
        let query = format!("select setseed({}); select {expression}", self.random.random::<f64>());
        execute(&self.regions.region(region).application, &query).await
    }

    async fn everywhere(&self, statements: &str) {
        for region in self.regions.regions.values() {
            execute(&region.application, statements).await;
        }
    }

    async fn share_tables(&mut self, kind: Kind) {
        self.everywhere(&(read("differential/random.sql") + &read("differential/observe.sql"))).await;
        let tables = self.generate(1, &format!("fuzz.new_tables({})", kind != Kind::Plain)).await;
        self.everywhere(&format!("grant create on schema public to app; set role app; {tables}; reset role"))
            .await;
        let mut rules = Vec::new();
        for table in ["parent", "child", "parted"] {
            let inserts =
                format!("string_agg(fuzz.new_insert('{table}', id), ';') from generate_series(1, 4) id");
            let inserts = self.generate(1, &inserts).await;
            self.everywhere(&inserts).await;
            rules.push((table, self.generate(1, &format!("fuzz.new_rules('{table}')")).await));
        }
        println!("{}\n{rules:?}", shortened(&tables));
        let mut shared: Vec<_> = rules.iter().map(|(table, rules)| (*table, rules.as_str())).collect();
        shared.extend((kind != Kind::Plain).then_some(("log", "")));
        self.regions.share_tables(&shared).await.unwrap();
        execute(&self.regions.region(2).application, ODD_SETTINGS).await;
    }

    async fn unequal_rows(&self) -> String {
        let query = "select string_agg(concat(name, ' ', regent.row_state(number, key)), e'\n')
            from regent.shared, regent.table_keys(number) as key";
        let mut holders = BTreeMap::<String, Vec<u8>>::new();
        for (number, region) in &self.regions.regions {
            for line in execute(region.agent.client(), query).await.lines() {
                holders.entry(shortened(line)).or_default().push(*number);
            }
        }
        holders.retain(|_, regions| regions != &ALL);
        Vec::from_iter(holders.iter().map(|(line, regions)| format!("in {regions:?}: {line}"))).join("\n")
    }

    async fn write_with_skew(&mut self) {
        let writes =
            self.generate(3, "fuzz.new_insert('parent', 5) || ';' || fuzz.new_insert('parted', 5)").await;
        execute(&self.regions.region(3).application, &SKEWED_WRITE.replace("{writes}", &writes)).await;
    }

    /// One transaction of a client. Batches may arrive after its snapshot, and may be sealed before its commit.
    /// With `holds_locks`, they also arrive for its locked rows, which costs a lock timeout.
    async fn round(&mut self, holds_locks: bool) {
        let mut order = ALL;
        order.shuffle(&mut self.random);
        let [region, second, third] = order;
        let level = ["read committed", "read committed", "repeatable read", "serializable"]
            .choose(&mut self.random)
            .unwrap();
        // A schema change that arrived after the snapshot would hide the present columns from the generator.
        let version = "select regent.schema_version()";
        let is_current = self.regions.sql(region, version).await == self.regions.sql(1, version).await;
        let writes = self.generate(region, "fuzz.new_writes()").await;
        self.regions.sql(region, &format!("begin isolation level {level}; select")).await;
        if is_current && self.random.random_bool(0.4) {
            self.carry(second, region).await;
        }
        let writes = format!("set local role app; {writes}; reset role");
        compare(&self.regions.region(region).application, &writes, &mut self.handled).await;
        if holds_locks && is_current {
            // A transaction that has failed after a savepoint still has its earlier locks.
            if self.regions.sql(region, STRENGTHEN_LOCKS).await.starts_with("ERROR: ") {
                self.regions.sql(region, "rollback").await;
            }
            self.carry(third, region).await;
        }
        if self.random.random_bool(0.2) {
            self.carry(region, second).await;
        }
        execute(&self.regions.region(region).application, "commit").await;
        if self.random.random_bool(0.15) {
            self.regions.tick(region).await;
        }
        for to in [second, third] {
            if self.random.random_bool(0.5) {
                self.carry(region, to).await;
            }
        }
    }

    async fn carry(&mut self, from: u8, to: u8) {
        let sealer = self.regions.region(from).agent.client();
        compare_and_commit(sealer, "select regent.seal()", &mut self.handled).await;
        let rows = self.regions.take(from, to).await;
        let receiver = self.regions.region(to);
        let deliveries = if self.random.random_bool(0.1) { 2 } else { 1 };
        // With several new batches, the order of applying would depend on the applier's time limit.
        for batch in rows.chunk_by(|_, next| !begins_batch(next)) {
            let store = format!(
                "insert into regent.journal ({0}) select {0}
                 from jsonb_populate_recordset(null::regent.journal, $rows$[{1}]$rows$)",
                sent_columns(batch),
                batch.join(",")
            );
            for _ in 0..deliveries {
                compare_and_commit(&receiver.worker, &store, &mut self.handled).await;
                compare_and_commit(receiver.agent.client(), APPLY, &mut self.handled).await;
            }
        }
        receiver.agent.apply_batches().await.unwrap();
    }
}

pub fn begins_batch(row: &str) -> bool {
    row.parse::<Value>().unwrap()["part"] == 1
}

async fn execute(client: &Client, statements: &str) -> String {
    let answer = answer(client, statements).await;
    assert!(!answer.starts_with("ERROR: "), "{answer}\n{}", shortened(statements));
    answer
}

async fn compare_and_commit(client: &Client, step: &str, handled: &mut BTreeMap<String, i64>) {
    execute(client, "begin").await;
    let answer = compare(client, step, handled).await;
    assert!(!answer.starts_with("ERROR: "), "{answer}\n{}", shortened(step));
    execute(client, "commit").await;
}

/// Needs an open transaction, and leaves the effects of C in it. Returns the answer, which may be an error.
async fn compare(client: &Client, step: &str, handled: &mut BTreeMap<String, i64>) -> String {
    // A seal and a store touch no shared table, and reading those takes much of the test's time.
    let has_tables = !step.contains("regent.seal") && !step.contains("regent.journal");
    let began: i64 = execute(client, "select regent.clock()").await.parse().unwrap();
    let before = counters(client).await;
    execute(client, "savepoint oracle; set local regent.fast_capture = off").await;
    let expected = answer(client, step).await;
    let of_sql = if expected.starts_with("ERROR: ") { None } else { Some(observe(client, has_tables).await) };
    execute(client, "rollback to oracle; release oracle").await;
    assert_eq!(answer(client, step).await, expected, "C (left) and SQL answer {}", shortened(step));
    let Some(of_sql) = of_sql else { return expected };
    let of_c = observe(client, has_tables).await;
    let only_sql = without_chance(client, except(&of_sql, &of_c), began).await;
    let only_c = without_chance(client, except(&of_c, &of_sql), began).await;
    assert!(
        only_sql == only_c,
        "{}\n\nonly SQL:\n{}\n\nonly C:\n{}",
        shortened(step),
        shortened(&except(&only_sql, &only_c).join("\n")),
        shortened(&except(&only_c, &only_sql).join("\n"))
    );
    for (step, total) in counters(client).await {
        *handled.entry(step.clone()).or_default() += total - before.get(&step).unwrap_or(&0);
    }
    expected
}

async fn counters(client: &Client) -> BTreeMap<String, i64> {
    client.query(HANDLED, &[]).await.unwrap().iter().map(|row| (row.get(0), row.get(1))).collect()
}

async fn observe(client: &Client, has_tables: bool) -> Vec<String> {
    client
        .query("select fuzz.observe($1)", &[&has_tables])
        .await
        .unwrap()
        .iter()
        .map(|row| row.get(0))
        .collect()
}

async fn without_chance(client: &Client, lines: Vec<String>, began: i64) -> Vec<String> {
    if lines.is_empty() {
        return lines;
    }
    let query = "select array(select fuzz.without_chance(unnest($1::text[]), $2) order by 1)";
    client.query_one(query, &[&lines, &began]).await.unwrap().get(0)
}

/// Like EXCEPT ALL.
fn except(lines: &[String], others: &[String]) -> Vec<String> {
    let mut rest = lines.to_vec();
    for other in others {
        if let Some(place) = rest.iter().position(|line| line == other) {
            rest.remove(place);
        }
    }
    rest
}

/// Cuts the middle out of large values.
fn shortened(text: &str) -> String {
    let words = text.split(' ').map(|word| match word.len() {
        ..400 => word.to_owned(),
        length => format!("{word:.60}…{}", word.get(length - 60..).unwrap_or_default()),
    });
    words.collect::<Vec<_>>().join(" ")
}
