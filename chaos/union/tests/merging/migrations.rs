//! Schema changes under load, with failovers, and at random. `schema.txt` has the single cases.
//!
//! `REGENT_TEST_SEEDS` is the number of random runs, and `REGENT_TEST_FIRST_SEED` the first one.

use crate::home::ids;
use crate::regions::{ALL, Mutant, Regions};
use crate::server::Server;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::LazyLock;
use tokio_postgres::Client;

/// What each does wrong, and the case that has to notice it.
const MUTANTS: &[(&str, Mutant, &str)] = &[
    (
        "misfits wait for the end of a migration",
        ["apply_part", "regent.settle_batch(part.writer, part.number)", "null"],
        "oracle: a statement finds the rows that home wrote before it",
    ),
    (
        "a replay reads its own clock",
        ["run_in_session", "session -> 'clock'", "null"],
        "session: settings and the clock travel",
    ),
    (
        "a replay may write shared rows",
        ["run_in_session", "session is not null", "false"],
        "session: a replay writes no shared row",
    ),
    (
        "no row is lifted",
        ["run_with_lifting", "suspects <@ emptied", "true"],
        "schema: add, backfill and set not null while all write",
    ),
    (
        "each region keeps its own now()",
        ["set_missing_values", "value is not null", "false"],
        "schema: a default of now() is that of home",
    ),
    (
        "home does not stamp what it has computed",
        ["answer_translated", "translated.computed", "'{}'"],
        "schema: the writes of a region that is cut off arrive converted",
    ),
    (
        "home sends no row once its computed column is dropped",
        [
            "answer_translated",
            "translation -> 'has_computed' = 'true'",
            "translated.state -> 'row' ?| translated.computed",
        ],
        "shortcuts: a write reaches a region that could not convert a column that is gone at home",
    ),
    (
        "home does not join what it has left out",
        ["join_left_out", "jsonb_build_array(state)", "'[]'"],
        "shortcuts: a write that converts only after a further change is joined at home",
    ),
    (
        "a column is skipped although another one reads it",
        ["without_column", "exit when", "exit when false and"],
        "shortcuts: columns that come and go are skipped unless another one reads them",
    ),
    (
        "home always begins with the same late writes",
        ["answer_late_writes", "offset passed", "offset 0"],
        "shortcuts: late writes that have to wait take turns, and do not hold others up",
    ),
    (
        "a new primary of home asks nobody",
        ["follow_home", "regent.awaited_regions() = '{}'", "true"],
        "schema: a new primary of home takes over what a region has applied",
    ),
    (
        "a region still follows the former primary of home",
        ["is_vouched_for", "regent.number_in(timelines, home::text)", "0"],
        "schema: a change of a former primary arrives too late",
    ),
    (
        "a promoted standby does not ask home",
        ["is_vouched_for", "first_writer = regent.writer()", "true"],
        "schema: a change of a former primary arrives too late",
    ),
    (
        "a unique constraint stays the key",
        ["next_key", "primary_key is null", "true"],
        "keys: a primary key wins, also after the rows and a unique constraint",
    ),
    (
        "home carries a late write over in its own name",
        ["carry_step", "late.writer ||", "regent.writer() ||"],
        "keys: a conversion keeps the writes of all regions",
    ),
    (
        "late inserts still merge by the former key",
        ["are_rivals", "or shared.is_keyless", "or true"],
        "keys: a conversion keeps the writes of all regions",
    ),
    (
        "each region chooses its texts by its own format",
        ["has_old_texts", "regent.has_exact_texts()", "regent.has_format(3)"],
        "exact: a table without a key keeps the texts of 1.0.0 until it is converted",
    ),
    (
        "a census judges rows that were written meanwhile",
        ["judge_tally", "age($3)", "-100000000"],
        "exact: the audit covers a table without a key",
    ),
];

#[tokio::test]
#[ignore = "slow"]
async fn each_wrong_rule_is_noticed() {
    crate::cases::notice_all(MUTANTS).await;
}

const SCHEMA: &str = "select (select string_agg(writer, ' ' order by version) from regent.schema_change), (select home from regent.membership),
    array(select regent.shape(name::regclass, false) from regent.shared order by name)";
const UNFINISHED: &str = "select failure::text from regent.schema_state where failure is not null
    union all select name from regent.pending_index union all select state::text from regent.late_write where regent.is_home()
    union all select 'the barrier' where regent.is_home() and not regent.acts_as_home()
    union all select reason from regent.rejection where reason like 'it cannot be translated%'";
const IDS: &str = "select id + 9 from team union all select id + 9 from person";
const RECORDED: &str =
    "select (key ->> 'id')::int + 9 from regent.rejected_writes where operation = 'insert'";
const ORPHANS: &str =
    "select key from regent.shared s join pg_constraint k on conrelid = name::regclass and contype = 'f',
    regent.suspected_orphans(s, k) as key";

impl Regions<'_> {
    /// What the agent runs outside a transaction.
    pub async fn run_statements(&self, number: u8) {
        self.region(number).agent.run_statements().await.unwrap();
    }

    async fn schema_differences(&self) -> Vec<String> {
        let mut found = Vec::new();
        let mut schemas = BTreeSet::new();
        for region in ALL {
            schemas.insert(self.sql(region, SCHEMA).await);
            found.push(self.sql(region, UNFINISHED).await);
        }
        found.retain(|finding| !finding.is_empty());
        if schemas.len() > 1 {
            found.extend(schemas);
        }
        if found.is_empty() { self.differences().await } else { found }
    }

    /// Runs rounds until the regions are equal.
    async fn converge(&mut self, context: &str) {
        for _ in 0..8 {
            for region in ALL {
                self.sql(region, "update regent.pending_index set failed_at = null").await;
                self.sql(region, "update regent.schema_state set failure = failure - 'retry_at'").await;
            }
            self.rounds(3).await;
            if self.schema_differences().await.is_empty() {
                return;
            }
        }
        panic!("{context}: {:#?}", self.schema_differences().await);
    }
}

async fn start<'a>(server: &'a Server, tables: &str, options: &Value) -> Regions<'a> {
    let mut regions = Regions::new(server, None).await;
    for region in ALL {
        assert_eq!(regions.sql(region, tables).await, "");
    }
    regions.share_all(options.clone()).await.unwrap();
    regions.rounds(1).await;
    regions
}

/// Returns the number of its transactions.
async fn keep_writing(client: &Client, is_done: &Cell<bool>) -> u32 {
    let mut count = 0;
    while !is_done.get() {
        let write = "update item set n = n + 1 where id = 0; insert into item (n) values (1)";
        client.batch_execute(write).await.unwrap();
        client.batch_execute("select pg_sleep(0.02)").await.unwrap();
        count += 1;
    }
    count
}

#[tokio::test]
async fn a_backfill_under_load_stops_no_writer_and_no_link() {
    let Some(server) = Server::start().await else { return };
    let table =
        "create table item (id bigserial primary key, n int not null); insert into item values (0, 0)";
    let mut regions = start(&server, table, &json!({"rules": {"item": {"n": "counter"}}})).await;
    let mut clients = Vec::new();
    for region in ALL {
        clients.push(server.connect(&regions.region(region).name).await);
    }
    let is_done = Cell::new(false);
    let migrate = async {
        regions.rounds(1).await;
        let migration = "alter table item add state text default 'new'; update item set state = 'old';
            alter table item alter state set not null";
        assert_eq!(regions.sql(1, migration).await, "");
        regions.rounds(2).await;
        is_done.set(true);
    };
    let ((), first, second, third) = tokio::join!(
        migrate,
        keep_writing(&clients[0], &is_done),
        keep_writing(&clients[1], &is_done),
        keep_writing(&clients[2], &is_done)
    );
    regions.converge("after the load").await;
    let totals = "select max(n), count(state) - 1, (select count(*) from regent.rejected_writes) from item";
    assert_eq!(regions.sql(3, totals).await, format!("{0}|{0}|0", first + second + third));
}

/// How far a migration has come when home's primary is lost.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Point {
    /// It waits for the transaction that this statement has opened. The standby has all that it has committed so far.
    Behind(&'static str),
    OnStandby,
    /// The standby lacks it.
    InRegions(&'static [u8]),
}

async fn fail_over_at(server: &Server, migration: &str, point: Point) {
    let context = format!("{migration} at {point:?}");
    let mut regions = start(server, "create table item (id int primary key, n int)", &json!({})).await;
    let mut standby = regions.standby(1).await;
    if let Point::Behind(statement) = point {
        regions.region(1).worker.batch_execute(statement).await.unwrap();
        regions.sql(1, "set lock_timeout = 50").await;
    }
    let outcome = regions.sql(1, migration).await;
    assert_eq!(outcome.contains("lock timeout"), matches!(point, Point::Behind(_)), "{context}: {outcome}");
    if let Point::InRegions(reached) = point {
        for region in reached {
            regions.carry(1, *region).await;
        }
    } else {
        standby = regions.standby(1).await;
    }
    let delayed = regions.take(1, 3).await;
    regions.promote(1, standby, 2).await;
    assert_eq!(regions.sql(2, "insert into item values (1, 1)").await, "");
    assert!(regions.sql(1, "create table early ()").await.contains("has just become home"), "{context}");
    regions.converge(&context).await;
    let has_survived = matches!(point, Point::OnStandby | Point::InRegions([_, ..]));
    assert_eq!(regions.sql(3, "select to_regclass('by_n')").await == "by_n", has_survived, "{context}");

    assert_eq!(regions.sql(1, "drop index if exists by_n; alter table item drop if exists extra").await, "");
    assert_eq!(regions.sql(1, migration).await, "", "{context}");
    regions.deliver(3, &delayed).await;
    regions.converge(&context).await;
    assert_eq!(regions.sql(3, "select id, to_regclass('by_n') from item").await, "1|by_n", "{context}");
    regions.remove().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_failover_at_any_point_of_a_migration_leaves_one_history() {
    let Some(server) = Server::start().await else { return };
    let points = [
        Point::Behind("begin; lock public.item in row exclusive mode"),
        Point::Behind("begin isolation level repeatable read; table public.item"),
        Point::Behind("begin; lock regent.schema_change in share mode"),
        Point::Behind("begin; select regent.lock('regent.outbox')"),
        Point::OnStandby,
        Point::InRegions(&[]),
        Point::InRegions(&[2]),
        Point::InRegions(&[2, 3]),
    ];
    for point in points {
        for migration in [
            "create unique index by_n on item (n); alter table item add extra float default random()",
            "create unique index concurrently by_n on item (n)",
        ] {
            fail_over_at(&server, migration, point).await;
        }
    }
}

fn section(name: &str) -> Vec<&'static str> {
    static FILE: LazyLock<String> = LazyLock::new(|| crate::cases::read("migrations.txt"));
    let text = FILE.split("\n== ").find_map(|text| text.strip_prefix(name));
    text.unwrap().trim().lines().collect()
}

fn random_statement(random: &mut StdRng, kind: &str, id: u32) -> String {
    let mut statement = (*section(kind).choose(random).unwrap()).to_owned();
    for (name, table, column) in
        [("$team", "team", "id"), ("$code", "team", "code"), ("$person", "person", "id")]
    {
        let row = format!("(select {column} from {table} order by hashint8(id + $id) limit 1)");
        statement = statement.replace(name, &row);
    }
    let [one, other] = ["a", "b", "c"].sample_array(random).unwrap();
    let number = random.random_range(0..9).to_string();
    statement.replace("$id", &id.to_string()).replace("$n", &number).replace("$c", one).replace("$d", other)
}

/// Returns whether it has succeeded. Regent itself may only object that the region does not act as home.
async fn attempt(client: &Client, statement: &str) -> bool {
    let Err(error) = client.batch_execute(statement).await else { return true };
    let error = error.as_db_error().unwrap();
    let context = error.where_().unwrap_or_default();
    let is_from_regent = context.contains("regent.") || error.routine() == Some("exec_stmt_raise");
    let is_not_home = ["only the home region of a union", "has just become home"]
        .map(|part| error.message().contains(part));
    assert!(!is_from_regent || is_not_home.contains(&true), "{statement}: {error}\n{context}");
    false
}

async fn run(server: &Server, seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut options: Value = section("options")[0].parse().unwrap();
    options["deletes_win"] = json!(seed.is_multiple_of(2));
    let mut regions = start(server, &section("tables").join(";"), &options).await;
    let failing = (seed % 3 == 1).then(|| *[1, 1, 2].choose(&mut random).unwrap());
    let cut_off = random.random_range(1..6);
    let mut standby = None;
    let mut expected = ids(&regions, 1, IDS).await;
    let mut increments = 0..=0;
    for step in 0..60 {
        let [from, to] = ALL.sample_array(&mut random).unwrap();
        let may_be_lost = standby.is_some() && failing == Some(from);
        let before = ids(&regions, from, IDS).await;
        let write = random_statement(&mut random, "writes", step);
        if attempt(&regions.region(from).application, &write).await && write.contains("n + 1") {
            increments = increments.start() + u32::from(!may_be_lost)..=increments.end() + 1;
        }
        let after = ids(&regions, from, IDS).await;
        expected = &expected - &(&before - &after);
        if !may_be_lost {
            expected.extend(&after - &before);
        }
        if step % 5 == 4 {
            let home = regions.sql(from, "select home from regent.membership").await.parse().unwrap();
            attempt(&regions.region(home).application, &random_statement(&mut random, "migrations", step))
                .await;
        }
        if random.random() && !(step < 40 && [from, to].contains(&cut_off)) {
            regions.sql(from, "update regent.told set told_at = null").await;
            regions.carry(from, to).await;
            regions.run_statements(to).await;
        }
        match (failing, step) {
            (Some(region), 15) => standby = Some(regions.standby(region).await),
            (Some(region), 30) => regions.promote(region, standby.take().unwrap(), 2).await,
            // A new home gets its answers, and migrates again.
            (_, 40) => regions.rounds(2).await,
            _ => {}
        }
    }
    regions.converge(&format!("seed {seed}")).await;
    assert_eq!(regions.sql(1, ORPHANS).await, "", "seed {seed}");
    assert!(
        increments.contains(&regions.sql(2, "select n from tally").await.parse().unwrap()),
        "seed {seed}"
    );
    let accounted = &ids(&regions, 3, RECORDED).await | &ids(&regions, 3, IDS).await;
    assert_eq!(&expected - &accounted, BTreeSet::new(), "seed {seed}");
    let counts = "select format('%s schema changes, %s rejected writes', regent.schema_version() - 1, count(*)) from regent.rejection";
    println!("seed {seed}: {}", regions.sql(1, counts).await);
    regions.remove().await;
}

#[tokio::test]
async fn random_writes_migrations_cuts_and_failovers_converge_and_lose_nothing_unrecorded() {
    let Some(server) = Server::start().await else { return };
    let first = std::env::var("REGENT_TEST_FIRST_SEED").map_or(1, |seed| seed.parse().unwrap());
    for seed in (first..).take(std::env::var("REGENT_TEST_SEEDS").map_or(1, |seeds| seeds.parse().unwrap())) {
        run(&server, seed).await;
    }
}
