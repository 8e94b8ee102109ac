//! Whatever home accepts arrives the same, and what only home refuses is in the manual.
//!
//! Each SQL file of a directory runs, statement by statement, at home and on a plain server. The plain server skips
//! what home may refuse, so both keep the same objects, and one refusal excuses no later error. Roles belong to a whole
//! server, so here each region has its own. `refusals.json` has the refusals that each known file gets.

mod dump;
mod psql;

use crate::regions::{Regions, answer};
use crate::server::Server;
use dump::Dump;
use psql::Psql;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Instant;
use tokio_postgres::Client;

/// PostgreSQL's regression files expect this name.
const DATABASE: &str = "regression";
/// Each differs from what the union's own sessions use.
const SETTINGS: [&str; 5] = [
    "timezone = 'Pacific/Chatham'",
    "datestyle = 'sql, mdy'",
    "intervalstyle = postgres_verbose",
    "extra_float_digits = -2",
    "bytea_output = escape",
];
const HOME: u8 = 1;
const OTHER: u8 = 2;
/// The regions are compared after this many statements, and before a `DROP` removes the evidence.
const MOST_UNCOMPARED: usize = 50;
const MOST_ROUNDS: usize = 6;

/// Null if the region has nothing left to do.
const UNFINISHED: &str = "select coalesce(
    (select 'stalled: ' || (failure ->> 'error') || concat(': ', failure ->> 'statement') from regent.schema_state),
    (select min(concat('a row waits: ', reason, ': ', error)) from regent.waiting),
    (select min(concat('an index waits: ', name, ': ', error)) from regent.pending_index),
    (select min('a batch waits') from regent.heads(regent.progress())),
    (select min('a write is unsent') from regent.outbox))";
/// With one client, no write has a conflict. The note on CPU cost is due after large writes to tables without a key.
const PROBLEMS: &str = "select 'problem: ' || text from regent.problems()
        where text !~ 'in SQL instead of C.*table without a key'
    union all select 'a write was rejected in ' || table_name from regent.rejection";

/// Makes a query for the statements that give another server the same next numbers.
const SEQUENCES: &str = "select concat(string_agg(format(
        'select format(%L, %L, %s, last_value, is_called) from %2$s',
        'alter sequence %s increment %s; select setval(%1$L, %3$s, %4$L)', oid::regclass, seqincrement), ' union all '))
    from pg_sequence join pg_class on oid = seqrelid where relpersistence <> 't' and relnamespace <> 'regent'::regnamespace";

#[derive(Default)]
struct Outcome {
    statements: usize,
    /// Statements that fail on both servers.
    errors: usize,
    /// How many statements each phrase of the manual has excused.
    refusals: BTreeMap<String, usize>,
    changes: usize,
    comparisons: usize,
    faults: Vec<String>,
}

struct Oracle<'a> {
    servers: [&'a Server; 2],
    regions: Regions<'a>,
    /// A session on the plain server that fires no event trigger.
    plain: Client,
    permitted: Vec<String>,
    /// What home has accepted since the last comparison.
    uncompared: Vec<String>,
    outcome: Outcome,
}

fn in_crate(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// The parts of error messages in the last column of the manual's table.
fn permitted_refusals() -> Vec<String> {
    let manual = std::fs::read_to_string(in_crate("../../docs/union-migrations.md")).unwrap();
    let section = manual.split("\n## ").find(|section| section.starts_with("Refused statements")).unwrap();
    let cells = section.lines().filter_map(|line| line.rsplit('|').nth(1));
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(str::to_owned).collect()
}

fn begins_with(statement: &str, verbs: &[&str]) -> bool {
    let first = statement.split_whitespace().next().unwrap_or_default();
    verbs.iter().any(|verb| first.eq_ignore_ascii_case(verb))
}

fn headline(error: &str) -> &str {
    error.lines().next().unwrap()
}

impl Oracle<'_> {
    async fn play(&mut self, mut home: Psql, mut plain: Psql) {
        while let Some(statement) = home.next.clone() {
            if self.is_comparison_due(&statement) && self.is_between_transactions().await {
                self.compare().await;
                if !self.skip_stalls().await {
                    return self.fault("the rest of the file was not run".to_owned());
                }
            }
            if begins_with(&statement, &["insert", "copy"]) && self.is_between_transactions().await {
                self.align_sequences().await;
            }
            assert!(plain.next.is_some(), "only home runs {statement}");
            self.step(statement, &mut home, &mut plain).await;
        }
        assert_eq!(plain.next, None, "only the plain server runs this");
        self.compare().await;
    }

    async fn step(&mut self, statement: String, home: &mut Psql, plain: &mut Psql) {
        self.outcome.statements += 1;
        match home.run() {
            Err(error) if self.excuse(&error).is_some() => {
                println!("refused: {}", headline(&error));
                let phrase = self.excuse(&error).unwrap();
                *self.outcome.refusals.entry(phrase).or_default() += 1;
                plain.skip();
            }
            Err(error) => match plain.run() {
                Ok(()) => self.fault(format!("only home refuses {statement}\n{error}")),
                Err(usual) if error.contains(" regent.") && headline(&error) != headline(&usual) => {
                    self.fault(format!(
                        "an error of Regent hides that of PostgreSQL\n{}\n{error}",
                        headline(&usual)
                    ));
                }
                Err(_) => self.outcome.errors += 1,
            },
            Ok(()) => {
                if let Err(error) = plain.run() {
                    self.fault(format!("only home accepts {statement}\n{error}"));
                }
                self.uncompared.push(statement);
            }
        }
    }

    /// Home counts 65, 129, and so on. A file that expects 1 and 2 has to fail on the plain server too.
    async fn align_sequences(&self) {
        let query = self.ask(HOME, SEQUENCES).await;
        for row in self.regions.region(HOME).agent.client().query(&query, &[]).await.unwrap() {
            // The plain server may lack the sequence after a fault.
            answer(&self.plain, row.get(0)).await;
        }
    }

    fn excuse(&self, error: &str) -> Option<String> {
        self.permitted.iter().find(|part| headline(error).contains(*part)).cloned()
    }

    fn is_comparison_due(&self, next: &str) -> bool {
        self.uncompared.len() >= MOST_UNCOMPARED
            || begins_with(next, &["drop"])
                && self.uncompared.iter().any(|done| !begins_with(done, &["drop", "select", "set", "reset"]))
    }

    /// An open transaction may hold locks for which pg_dump would wait.
    async fn is_between_transactions(&self) -> bool {
        let query = "select count(*) from pg_stat_activity where application_name = 'oracle' and state ~ 'transaction'";
        self.ask(HOME, query).await == "0"
    }

    async fn ask(&self, region: u8, query: &str) -> String {
        answer(self.regions.region(region).agent.client(), query).await
    }

    async fn schema_version(&self, region: u8) -> usize {
        self.ask(region, "select regent.schema_version()").await.parse().unwrap()
    }

    /// Returns whether both regions have finished their work. Otherwise that is a fault.
    async fn settle(&mut self) -> bool {
        let mut unfinished = Vec::new();
        for _ in 0..MOST_ROUNDS {
            self.regions.rounds(1).await;
            unfinished = vec![self.ask(HOME, UNFINISHED).await, self.ask(OTHER, UNFINISHED).await];
            unfinished.retain(|work| work != "null");
            if unfinished.is_empty() {
                return true;
            }
        }
        self.fault(unfinished.join("; "));
        false
    }

    /// Lets one run find further faults. Returns whether the other region has caught up.
    async fn skip_stalls(&mut self) -> bool {
        for _ in 0..MOST_ROUNDS {
            if self.schema_version(OTHER).await == self.schema_version(HOME).await {
                return true;
            }
            self.ask(OTHER, "select regent.skip_statement()").await;
            self.settle().await;
        }
        false
    }

    async fn compare(&mut self) {
        let known = self.outcome.faults.len();
        if self.settle().await {
            self.outcome.comparisons += 1;
            let [home, other] = self.servers.map(Dump::of);
            for difference in home.differences(&other) {
                self.fault(difference);
            }
        }
        for region in [HOME, OTHER] {
            for problem in self.regions.region(region).agent.client().query(PROBLEMS, &[]).await.unwrap() {
                self.fault(problem.get(0));
            }
        }
        if self.outcome.faults.len() > known {
            println!("since the comparison before:\n{}\n", self.uncompared.join("\n"));
        }
        self.uncompared.clear();
    }

    fn fault(&mut self, text: String) {
        if !self.outcome.faults.contains(&text) {
            println!("FAULT: {text}");
            self.outcome.faults.push(text);
        }
    }
}

/// `None` if the PostgreSQL is too old for a union.
async fn judge(file: &Path) -> Option<Outcome> {
    let start = Instant::now();
    let [home, other, plain] = [Server::start().await?, Server::start().await?, Server::start().await?];
    for server in [&home, &other, &plain] {
        let client = server.connect("postgres").await;
        client.batch_execute(&format!("create database {DATABASE}")).await.unwrap();
        for setting in SETTINGS {
            client.batch_execute(&format!("alter database {DATABASE} set {setting}")).await.unwrap();
        }
    }
    let servers = [&home, &other];
    let mut regions = Regions::on_servers(&servers, DATABASE).await;
    regions.share_all(json!({})).await.unwrap();
    let mut oracle = Oracle {
        servers,
        regions,
        plain: plain.connect(DATABASE).await,
        permitted: permitted_refusals(),
        uncompared: Vec::new(),
        outcome: Outcome::default(),
    };
    oracle.plain.batch_execute("set session_replication_role = replica").await.unwrap();
    let first_version = oracle.schema_version(OTHER).await;
    oracle.play(Psql::start(&home, file), Psql::start(&plain, file)).await;
    oracle.outcome.changes = oracle.schema_version(OTHER).await - first_version;
    let pinned: BTreeMap<String, BTreeMap<String, usize>> =
        serde_json::from_str(&crate::cases::read("oracle/refusals.json")).unwrap();
    let expected = pinned.get(file.file_name().unwrap().to_str().unwrap());
    if let Some(expected) = expected.filter(|expected| **expected != oracle.outcome.refusals) {
        oracle.fault(format!("its refusals are not those of refusals.json: {expected:?}"));
    }
    let Outcome { statements, errors, refusals, changes, comparisons, faults } = &oracle.outcome;
    println!(
        "== {}: {statements} statements, {errors} fail everywhere, refusals {refusals:?}, {changes} replicated changes, \
         {comparisons} comparisons, {} faults, {:.0?}",
        file.file_name().unwrap().display(),
        faults.len(),
        start.elapsed()
    );
    Some(oracle.outcome)
}

/// `REGENT_TEST_SQL` names another directory, or one file. Its statements run as a superuser.
#[tokio::test]
async fn each_statement_arrives_or_its_refusal_is_in_the_manual() {
    let source =
        std::env::var_os("REGENT_TEST_SQL").map_or(in_crate("tests/merging/oracle/sql"), PathBuf::from);
    let mut files = match source.read_dir() {
        Ok(entries) => entries.map(|entry| entry.unwrap().path()).collect(),
        Err(_) => vec![source],
    };
    files.retain(|file| file.extension().is_some_and(|extension| extension == "sql"));
    files.sort();
    assert!(!files.is_empty(), "there is no SQL file");
    let mut failed = Vec::new();
    for file in files {
        let Some(outcome) = judge(&file).await else { return };
        if !outcome.faults.is_empty() {
            failed.push(file);
        }
    }
    assert!(failed.is_empty(), "see the lines with FAULT for {failed:?}");
}

#[tokio::test]
async fn each_kind_of_fault_is_noticed() {
    let Some(outcome) = judge(&in_crate("tests/merging/oracle/faulty.sql")).await else { return };
    for expected in [
        "the regions differ in -- Data for Name: item;",
        "the regions differ in -- Name: only_here; Type: VIEW",
        "the regions differ in roles",
        "only home refuses create schema regent",
        "only home accepts select regent.region()",
        "stalled: ",
        "its refusals are not those",
    ] {
        assert!(outcome.faults.iter().any(|fault| fault.starts_with(expected)), "not noticed: {expected}");
    }
    assert_eq!((outcome.refusals.into_values().sum(), outcome.errors), (1_usize, 1));
}
