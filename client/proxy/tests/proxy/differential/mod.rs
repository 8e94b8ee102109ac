//! Plays random sessions through the proxy and on a direct connection, and compares messages and final rows.
//!
//! `REGENT_TEST_MINUTES` plays fresh seeds for that long, and `REGENT_TEST_SEED` repeats one.

mod alarms;
mod client;
mod crowd;
mod cuts;
mod results;
mod script;
mod tenants;

use crate::lab::*;
use alarms::Alarm;
use client::{Answer, Client};
use cuts::{Cut, Cutter};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use script::{Message, ROWS, Request, SCHEMA, SCRIPTS, Script};
use std::time::{Duration, Instant};

/// Each pair of servers plays this many sessions. The last one meets a real failover.
const SEEDS: u64 = 15;
/// These have found faults that the first seeds miss.
const KNOWN: [u64; 4] = [2_367_174_399, 26_053_856_754, 36_433_777_429, 47_200_639_736];
const PIPELINES: usize = 120;

/// All that may differ, by the names in the manual. Scripts do not meet those without a code.
const PERMITTED: [(&str, Option<&str>); 9] = [
    ("Lost transaction", Some("40001")),
    ("Lost result", Some("RG002")),
    ("Unknown outcome", Some("08007")),
    ("No server", None),
    ("Pinned session", None),
    ("Backend state", None),
    ("Termination", None),
    ("Reads on a standby", Some("25006")),
    ("Protocol", None),
];

#[test]
fn the_manual_lists_the_same_differences() {
    let manual =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/proxy.md")).unwrap();
    let (_, rest) = manual.split_once("| Difference |").unwrap();
    let rows: Vec<_> = rest.lines().skip(2).take_while(|line| line.starts_with('|')).collect();
    assert_eq!(rows.len(), PERMITTED.len());
    for (row, (name, code)) in rows.iter().zip(PERMITTED) {
        assert!(row.starts_with(&format!("| {name} |")) && row.contains(code.unwrap_or_default()), "{row}");
    }
}

#[tokio::test]
async fn random_sessions_get_the_answers_and_rows_of_a_direct_connection() {
    play_chosen(false).await;
}

#[tokio::test]
async fn pooled_sessions_get_them_too() {
    play_chosen(true).await;
}

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|value| value.parse().expect(variable))
}

async fn play_chosen(is_pooled: bool) {
    if let Some(seed) = number("REGENT_TEST_SEED") {
        return play(seed..seed + 1, is_pooled).await;
    }
    let Some(minutes) = number("REGENT_TEST_MINUTES") else {
        return play(KNOWN.into_iter().chain(0..SEEDS), is_pooled).await;
    };
    let end = Instant::now() + Duration::from_secs(minutes * 60);
    while Instant::now() < end {
        let first = u64::from(rand::random::<u32>()) * SEEDS;
        play(first..first + SEEDS, is_pooled).await;
    }
}

async fn play(seeds: impl Iterator<Item = u64>, is_pooled: bool) {
    let mut lab = Lab::start(&[""]).await;
    // The direct connection must outlive the failover.
    let reference = Lab::start(&[]).await;
    for lab in [&lab, &reference] {
        lab.admin(0, "CREATE DATABASE played OWNER raw").await;
        let mut admin = crate::raw::Raw::open(lab.networks[0].address).await;
        admin.ask(&crate::raw::startup(&[("user", "postgres"), ("database", "played")])).await;
        assert_eq!(admin.sql("DROP SCHEMA public").await, "DROP ZI");
    }
    let cutter = lab.with_cutter(if is_pooled { "pool_size = 3" } else { "" }).await;
    Box::pin(results::play(&lab, &reference, &cutter, is_pooled)).await;
    let mut failures = Vec::new();
    for seed in seeds {
        if is_pooled && seed % SEEDS < 2 {
            tenants::play(seed, &lab, &reference).await;
        }
        for address in [lab.port(STRONG), reference.networks[0].address] {
            assert_eq!(query(address, SCHEMA).await.code, "");
        }
        lab.catch_up().await;
        let port = lab.port([STRONG, CAUSAL][seed as usize % 2]);
        let mut pair = Pair {
            proxied: Client::log_in(port, &[("database", "played"), ("regent.report", "on")]).await,
            neighbor: if is_pooled { Some(Client::connect(port, "played").await) } else { None },
            direct: Client::connect(reference.networks[0].address, "played").await,
            block: Block::None,
            unconfirmed: Vec::new(),
            has_lost_work: false,
            has_set: false,
            may_end: false,
            copies: 0,
            log: Vec::new(),
        };
        let mut result = pair.play(seed, &mut lab, &cutter).await;
        let copies = pair.copies;
        let log = pair.into_log();
        if result == Ok(()) {
            result =
                same(&query(lab.port(STRONG), ROWS).await, &query(reference.networks[0].address, ROWS).await);
        }
        println!(
            "seed {seed}: {} steps, {copies} parked, {}",
            log.len(),
            if result.is_ok() { "equal rows" } else { "ended early" }
        );
        if let Err(End::Difference(difference)) = result {
            failures.push(format!("REGENT_TEST_SEED={seed}\n{}\n{difference}", log.join("\n")));
        }
    }
    drop((lab, reference));
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

impl Lab {
    async fn with_cutter(&mut self, settings: &str) -> Cutter {
        let cutter = Cutter::default();
        for network in &mut self.networks {
            network.address = cutter.in_front_of(network.address).await;
        }
        self.proxy = regent_proxy::Proxy::start(config(settings, "hold = '20s'")).unwrap();
        self.introduce(&self.proxy).await;
        cutter
    }
}

async fn query(address: std::net::SocketAddr, sql: &str) -> Answer {
    Client::connect(address, "played").await.ask(&[Message::Query(sql.to_owned())]).await
}

#[derive(PartialEq)]
enum End {
    UnknownOutcome,
    Difference(String),
}

fn same<T: PartialEq + std::fmt::Debug>(proxied: &T, direct: &T) -> Result<(), End> {
    require(proxied == direct, &format!("proxied: {proxied:?}\ndirect:  {direct:?}"))
}

fn require(holds: bool, difference: &str) -> Result<(), End> {
    if holds { Ok(()) } else { Err(End::Difference(difference.to_owned())) }
}

#[derive(Clone, Copy, PartialEq)]
enum Block {
    None,
    Open,
    /// A connection was cut while it was open.
    Exposed,
    Lost,
}

/// What excuses an error in one pipeline.
#[derive(Clone, Copy)]
struct Excuses {
    is_cut_in_flight: bool,
    /// The proxy runs a statement again only once, and not behind a later commit.
    cannot_repeat: bool,
    /// A pipeline, or a query with several statements.
    has_complex_commit: bool,
}

struct Pair {
    proxied: Client,
    /// Another client of the same pool.
    neighbor: Option<Client>,
    direct: Client,
    block: Block,
    /// Closes what the direct session has prepared, while the proxied one got an error.
    unconfirmed: Request,
    has_lost_work: bool,
    /// The outcome of a commit that changes the session is unknown.
    has_set: bool,
    /// The last request with a statement text has one that ends a block. A later request may execute it.
    may_end: bool,
    /// How many requests were parked.
    copies: usize,
    log: Vec<String>,
}

impl Pair {
    fn into_log(self) -> Vec<String> {
        self.log
    }

    async fn play(&mut self, seed: u64, lab: &mut Lab, cutter: &Cutter) -> Result<(), End> {
        let mut script = Script::new(StdRng::seed_from_u64(seed));
        let mut alarms = StdRng::seed_from_u64(!seed);
        // The long runs have time for more.
        let chance =
            if number("REGENT_TEST_MINUTES").or(number("REGENT_TEST_SEED")).is_some() { 0.05 } else { 0.01 };
        let mut was_cut = false;
        for index in 0..PIPELINES {
            if let Some(neighbor) = self.neighbor.as_mut().filter(|_| index % 3 > 0) {
                same(&neighbor.ask(&tenants::disturbance(index)).await.status, &Some('I'))?;
            }
            let is_failover = seed % SEEDS == SEEDS - 1 && index == PIPELINES / 3;
            // The reads of a causal session would be lost with the candidate.
            let may_park = self.neighbor.is_some() && self.block == Block::None && seed.is_multiple_of(2);
            let has_standby = seed % SEEDS != SEEDS - 1 || index < PIPELINES / 3;
            let alarm = if is_failover { Some(Alarm::Failover) } else { Alarm::choose(&mut alarms, chance) };
            let alarm = alarm.filter(|_| may_park && (has_standby || is_failover));
            if is_failover {
                // Flushes the commits that PostgreSQL does not wait for.
                lab.admin(0, "INSERT INTO t VALUES (0)").await;
                lab.catch_up().await;
            }
            if let Some(alarm) = alarm {
                alarm.raise(lab).await;
            } else if is_failover {
                lab.kill(0);
                lab.promote().await;
            }
            if script.random.random_bool(0.08) || is_failover {
                if alarm != Some(Alarm::Failover) {
                    cutter.cut_now();
                }
                self.expose();
                was_cut = true;
            }
            let pipeline = script.pipeline();
            let cut = Cut {
                is_in_answer: script.random.random_bool(0.7),
                after_bytes: script.random.random_range(0..90),
            };
            let is_planned = script.random.random_bool(0.08);
            cutter.plan(is_planned.then_some(cut));
            self.proxied.send(&pipeline).await;
            if let Some(alarm) = alarm {
                self.log.push(format!("-- {alarm:?}"));
                self.copies += usize::from(alarm.end(lab).await);
            }
            let mut answers = Vec::new();
            let mut last_survivor = None;
            for request in &pipeline {
                let answer = self.proxied.receive(request).await;
                // The proxy reports one position for all the commits that it has recovered, ahead of their answers.
                let has_position = self.proxied.parameters.remove("regent.commit").is_some();
                if answer.code == "RG002" || has_committed_rows(&answer) && !has_position {
                    last_survivor = Some(answers.len());
                }
                answers.push(answer);
            }
            lab.networks[1].is_cut.send_replace(false);
            let is_cut_in_flight = cutter.plan(None).is_none() && is_planned;
            let excuses = Excuses {
                is_cut_in_flight,
                cannot_repeat: was_cut || last_survivor.is_some(),
                has_complex_commit: has_text(&pipeline, SCRIPTS) || pipeline.len() > 1,
            };
            self.log.push(if is_cut_in_flight { format!("-- {cut:?}") } else { "--".to_owned() });
            for (index, (request, answer)) in pipeline.iter().zip(&answers).enumerate() {
                self.log.push(format!("{request:?} -> {:.300}", answer.messages.join(", ")));
                if Some(index) <= last_survivor && self.has_lost_answer(answer) {
                    require(is_cut_in_flight && self.block != Block::Lost, "a needless RG002")?;
                    self.catch_up(request, answer).await?;
                } else {
                    self.compare(request, answer, excuses).await?;
                }
                if Some(index) == last_survivor {
                    let closing = [std::mem::take(&mut self.unconfirmed), vec![Message::Sync]].concat();
                    self.direct.ask(&closing).await;
                }
            }
            if self.block == Block::None {
                same(&self.proxied.parameters, &self.direct.parameters)?;
            }
            was_cut = is_cut_in_flight;
        }
        Ok(())
    }

    fn expose(&mut self) {
        self.log.push("-- cut".to_owned());
        if self.block == Block::Open {
            self.block = Block::Exposed;
        }
    }

    fn has_lost_answer(&self, answer: &Answer) -> bool {
        answer.code == "RG002"
            || answer.code == "40001" && self.block == Block::None && answer.status == Some('I')
    }

    /// The server has run this request, and its answer was lost. It has written exactly if the proxy says so.
    async fn catch_up(&mut self, request: &Request, answer: &Answer) -> Result<(), End> {
        let direct = self.direct.ask(request).await;
        for message in request.iter().take(direct.completed).skip(answer.completed) {
            if let Message::Parse(name, _) = message {
                self.unconfirmed.push(Message::Close(name));
            }
        }
        self.block = Block::None;
        self.has_lost_work = true;
        if answer.code == "RG002" {
            return same(&("", answer.status), &(&direct.code[..], direct.status));
        }
        let has_inserted =
            direct.code.is_empty() && direct.messages.iter().any(|text| text.starts_with("C INSERT"));
        require(!has_inserted, "a needless 40001 for a statement that has committed")
    }

    async fn compare(&mut self, request: &Request, answer: &Answer, excuses: Excuses) -> Result<(), End> {
        if excuses.is_cut_in_flight && self.block == Block::Open {
            self.block = Block::Exposed;
        }
        // A client that rolls back gets no error for its lost transaction.
        self.has_lost_work |= self.block == Block::Exposed;
        self.has_set = self.has_set && self.block != Block::None
            || has_text(std::slice::from_ref(request), &["SET", "RESET", "DISCARD"]);
        let ends = request.iter().filter_map(|message| match message {
            Message::Query(text) | Message::Parse(_, text) => {
                Some(text.contains("COMMIT") || text.contains("ROLLBACK"))
            }
            _ => None,
        });
        self.may_end = ends.max().unwrap_or(self.may_end);
        match answer.code.as_str() {
            "40001" => {
                let has_partial_answer = answer.messages.len() > 2;
                let is_excused = excuses.is_cut_in_flight && (has_partial_answer || excuses.cannot_repeat);
                require(
                    is_excused || matches!(self.block, Block::Exposed | Block::Lost),
                    "a needless 40001",
                )?;
                require(
                    self.block == Block::None || self.may_end || answer.status != Some('I'),
                    "a lost transaction ended without its client",
                )?;
                self.lose(request, answer).await;
                return Ok(());
            }
            "25006" if self.block != Block::None && answer.messages[0].contains("uses for reads") => {
                self.direct.ask(&[Message::Query("fail".to_owned())]).await;
            }
            "08007" => {
                let is_excused = excuses.has_complex_commit || self.has_set;
                require(excuses.is_cut_in_flight && is_excused, "a needless 08007")?;
                return Err(End::UnknownOutcome);
            }
            _ => {
                let is_commit =
                    has_text(std::slice::from_ref(request), &["COMMIT"]) && answer.status == Some('I');
                require(
                    !(self.block == Block::Lost && is_commit),
                    "the COMMIT of a lost transaction gave no error",
                )?;
                let mut direct = self.direct.ask(request).await;
                // A rollback leaves a new custom setting empty. Lost work leaves no trace of it.
                for (own, row) in direct.messages.iter_mut().zip(&answer.messages) {
                    let as_empty =
                        row.strip_suffix(&r"\xff".repeat(4)).map(|row| row.to_owned() + &r"\x00".repeat(4));
                    if self.has_lost_work && row.contains("kB") && as_empty.as_ref() == Some(own) {
                        own.clone_from(row);
                    }
                    // A custom setting that another client has used is empty in place of undefined.
                    let as_empty =
                        own.strip_suffix(&r"\xff".repeat(4)).map(|own| own.to_owned() + &r"\x00".repeat(4));
                    if self.neighbor.is_some() && own.contains("kB") && as_empty.as_ref() == Some(row) {
                        own.clone_from(row);
                    }
                }
                same(answer, &direct)?;
            }
        }
        self.block = match (answer.status, self.block) {
            (Some('I'), _) => Block::None,
            (Some(_), Block::None) if excuses.is_cut_in_flight => Block::Exposed,
            (Some(_), Block::None) => Block::Open,
            (_, block) => block,
        };
        Ok(())
    }

    /// The direct session does what the client has seen succeed, and then loses its transaction too.
    async fn lose(&mut self, request: &Request, answer: &Answer) {
        let (done, rest) = match &request[0] {
            Message::Query(_) => request.split_at(0),
            _ => request.split_at(answer.completed),
        };
        self.has_lost_work = true;
        let mut messages = done.to_vec();
        messages.extend(rest.iter().filter(|message| matches!(message, Message::Close(_))).cloned());
        if rest.iter().any(|message| matches!(message, Message::Query(_) | Message::Parse("", _))) {
            messages.push(Message::Close(""));
        }
        self.block = if answer.status == Some('I') { Block::None } else { Block::Lost };
        let steps =
            if self.block == Block::Lost { &["ROLLBACK", "BEGIN", "fail"][..] } else { &["ROLLBACK"] };
        for sql in steps {
            let bind = Message::Bind { name: "own", has_parameter: false, is_binary: false };
            messages.extend([
                Message::Close("own"),
                Message::Parse("own", (*sql).to_owned()),
                bind,
                Message::Execute,
            ]);
        }
        messages.push(Message::Sync);
        self.direct.ask(&messages).await;
    }
}

fn has_committed_rows(answer: &Answer) -> bool {
    let [.., tag, _] = &answer.messages[..] else { return false };
    answer.status == Some('I')
        && ["C INSERT", "C UPDATE", "C DELETE"].iter().any(|command| tag.starts_with(command))
        && !tag.ends_with(r" 0\x00")
}

fn has_text(pipeline: &[Request], beginnings: &[&str]) -> bool {
    pipeline.iter().flatten().any(|message| match message {
        Message::Query(text) | Message::Parse(_, text) => {
            beginnings.iter().any(|start| text.starts_with(start))
        }
        _ => false,
    })
}
