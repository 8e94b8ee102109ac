//! Sessions with different roles and settings take turns on a small pool. It runs dry, the configuration is reloaded,
//! and clients split their requests, ignore errors and vanish. Each session is compared with a direct connection of
//! its own, to a second database on the same server. A failure is reduced to the steps that it needs.

mod pool;
mod probes;
mod session;
mod settings;
mod steps;

use super::client::{Answer, Client};
use super::script::Message;
use crate::lab::*;
use futures::FutureExt;
use pool::{Pool, soon};
use session::Session;
use settings::Catalog;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::time::{Duration, Instant};
use steps::{SEATS, Statement, Step};

const SEEDS: u64 = 12;
/// The time for reducing one failure.
const REDUCTION: Duration = Duration::from_secs(20);
const POOLED: &str = "pooled";
const DIRECT: &str = "direct";

#[tokio::test]
async fn sessions_of_a_busy_pool_get_the_answers_and_rows_of_their_own_connections() {
    let mut stage = Stage::start().await;
    let catalog = Catalog::read(&stage.pool.lab.servers[0]).await;
    let mut broken = BTreeSet::new();
    let mut played = 0;
    for seed in seeds() {
        let port = if seed % 4 == 3 { CAUSAL } else { STRONG };
        let steps = steps::steps(seed, &catalog);
        played += 1;
        let start = Instant::now();
        let Err(failure) = stage.play(&steps, port).await else {
            println!("seed {seed}: equal answers and rows, in {:.1?}", start.elapsed());
            continue;
        };
        println!("seed {seed}: {}", failure.rule);
        if broken.insert(failure.rule.clone()) {
            println!("REGENT_TEST_SEED={seed}\n{}\n", stage.reduce(steps, port, failure).await);
        }
    }
    let timeouts = stage.pool.timeouts;
    drop(stage);
    println!("{played} seeds, {timeouts} timeouts");
    assert!(broken.is_empty(), "the output above has a seed and a transcript for each of {broken:#?}");
    assert!(timeouts > 0 || played < SEEDS, "the pool never ran dry");
}

fn seeds() -> Box<dyn Iterator<Item = u64>> {
    match (super::number("REGENT_TEST_SEED"), super::number("REGENT_TEST_MINUTES")) {
        (Some(seed), _) => Box::new(std::iter::once(seed)),
        (None, Some(minutes)) => {
            let end = Instant::now() + Duration::from_secs(minutes * 60);
            Box::new((u64::from(rand::random::<u32>())..).take_while(move |_| Instant::now() < end))
        }
        (None, None) => Box::new(0..SEEDS),
    }
}

struct Failure {
    /// Stays the same while the steps are reduced.
    rule: String,
    detail: String,
}

impl Failure {
    fn new(rule: &str, detail: String) -> Failure {
        Failure { rule: rule.to_owned(), detail }
    }

    fn unless_equal(rule: &str, proxied: &[String], direct: &[String]) -> Result<(), Failure> {
        if proxied == direct {
            return Ok(());
        }
        let [proxied, direct] = [(proxied, direct), (direct, proxied)].map(|(own, other)| {
            Vec::from_iter(own.iter().filter(|line| !other.contains(line)).cloned()).join(", ")
        });
        Err(Failure::new(rule, format!("only proxied: {proxied:.600}\nonly direct:  {direct:.600}")))
    }
}

#[derive(Clone, Default)]
struct Transcript(Rc<RefCell<Vec<String>>>);

impl Transcript {
    fn add(&self, line: String) {
        self.0.borrow_mut().push(line);
    }

    /// `+` marks a pipelined request, and `/` one in several packets.
    fn add_exchange(&self, session: usize, is_pipelined: bool, statement: &Statement, answer: &Answer) {
        let marks = if is_pipelined { "+" } else { "" }.to_owned() + &"/".repeat(statement.splits.len());
        let text = Transcript::text(statement);
        let size = if text.len() > 160 { format!("... ({} bytes)", text.len()) } else { String::new() };
        let protocol = if matches!(statement.request[0], Message::Query(_)) { "" } else { " (extended)" };
        let messages = answer.messages.iter().filter(|message| !message.starts_with(['1', '2', 'T']));
        let messages = Vec::from_iter(messages.cloned()).join(", ").replace(r"\x00", "");
        self.add(format!("{session}{marks}: {text:.160}{size}{protocol} -> {messages:.160}"));
    }

    fn text(statement: &Statement) -> String {
        let parts = statement.request.iter().filter_map(|message| match message {
            Message::Query(sql) | Message::Parse("", sql) => Some(sql.trim().replace('\n', " ")),
            Message::Parse(name, sql) => Some(format!("Parse {name} as {sql}")),
            Message::Bind { name, .. } if !name.is_empty() => Some(format!("Execute {name}")),
            Message::Flush => Some("Flush".to_owned()),
            Message::Sync if statement.request.len() == 1 => Some("Sync".to_owned()),
            _ => None,
        });
        Vec::from_iter(parts).join("; ")
    }
}

struct Stage {
    pool: Pool,
    /// Of the two databases. They hold the advisory lock 1.
    admins: Vec<Client>,
    /// Of the last play.
    transcript: Transcript,
    steps_begun: usize,
}

impl Stage {
    async fn start() -> Stage {
        let lab = Lab::start(&[""]).await;
        // A pooled backend has it from the start, and with it the settings of PL/pgSQL.
        for (index, server) in lab.servers.iter().enumerate() {
            server.set("session_preload_libraries = 'plpgsql'");
            lab.until(index, "current_setting('session_preload_libraries') <> ''").await;
        }
        lab.admin(0, probes::ROLES).await;
        let mut admins = Vec::new();
        for database in [POOLED, DIRECT] {
            lab.admin(0, &format!("CREATE DATABASE {database}")).await;
            let parameters = [("user", "postgres"), ("database", database)];
            let mut admin = Client::log_in(lab.networks[0].address, &parameters).await;
            let answer = admin.ask(&[Message::Query(probes::schema() + "SELECT pg_advisory_lock(1)")]).await;
            assert_eq!(answer.code, "", "{answer:?}");
            admins.push(admin);
        }
        Stage { pool: Pool::new(lab), admins, transcript: Transcript::default(), steps_begun: 0 }
    }

    async fn in_both(&mut self, sql: &str) -> Vec<Vec<String>> {
        let mut answers = Vec::new();
        for admin in &mut self.admins {
            let answer = admin.ask(&[Message::Query(sql.to_owned())]).await;
            assert_eq!(answer.code, "", "{answer:?}");
            answers.push(answer.messages);
        }
        answers
    }

    async fn play(&mut self, steps: &[Step], port: usize) -> Result<(), Failure> {
        self.transcript = Transcript::default();
        self.steps_begun = 0;
        self.pool.reset().await;
        self.in_both("DELETE FROM public.log").await;
        self.pool.lab.catch_up().await;
        let result = AssertUnwindSafe(Box::pin(self.play_steps(steps, port))).catch_unwind().await;
        result.unwrap_or_else(|panic| {
            Err(Failure::new(
                "the test has panicked",
                panic.downcast_ref::<String>().cloned().unwrap_or_default(),
            ))
        })
    }

    async fn play_steps(&mut self, steps: &[Step], port: usize) -> Result<(), Failure> {
        let mut seats: [Option<Session>; SEATS] = Default::default();
        for step in steps {
            self.steps_begun += 1;
            match step {
                Step::Reload(line) => {
                    self.transcript.add(format!("-- reload with {line}"));
                    self.pool.reload(line).await;
                }
                Step::Resize(size) => {
                    self.transcript.add(format!("-- pool_size = {size}"));
                    self.pool.resize(*size).await;
                }
                Step::Turn(turn) => {
                    let seat = &mut seats[turn.session % SEATS];
                    let present = seat.take().filter(|session| session.number == turn.session);
                    let session = match present {
                        Some(session) => session,
                        None => {
                            Session::log_in(turn.session, port, &self.pool, self.transcript.clone()).await
                        }
                    };
                    *seat = Box::pin(session.play(turn, &mut self.pool)).await?;
                }
            }
            let pins = seats.iter().flatten().filter(|session| session.may_pin).count();
            soon("a connection is kept without a pin", async || self.pool.count("active") <= pins).await?;
            let rows = self.in_both("SELECT log::text FROM public.log ORDER BY 1").await;
            Failure::unless_equal("the rows differ", &rows[0], &rows[1])?;
        }
        Ok(())
    }

    /// Follows the play that has failed. Returns the shortest transcript that breaks the same rule.
    async fn reduce(&mut self, mut steps: Vec<Step>, port: usize, failure: Failure) -> String {
        let end = Instant::now() + REDUCTION;
        steps.truncate(self.steps_begun);
        let mut report = self.report(&failure);
        for cut in [16, 8, 4, 2, 1, 1].map(Cut::Steps).into_iter().chain([8, 3, 1].map(Cut::Statements)) {
            let mut position = 0;
            while Instant::now() < end
                && let Some(fewer) = cut.apply(&steps, position)
            {
                match self.play(&fewer, port).await {
                    Err(again) if again.rule == failure.rule => {
                        steps = fewer[..self.steps_begun].to_vec();
                        report = self.report(&again);
                    }
                    _ => position += 1,
                }
            }
        }
        report
    }

    fn report(&self, failure: &Failure) -> String {
        let lines = self.transcript.0.borrow();
        let omitted = lines.len().saturating_sub(40);
        let gap = if omitted > 0 { format!("-- {omitted} earlier lines\n") } else { String::new() };
        format!("{gap}{}\n{}\n{}", lines[omitted..].join("\n"), failure.rule, failure.detail)
    }
}

/// How many neighbors to leave out.
#[derive(Clone, Copy)]
enum Cut {
    Steps(usize),
    Statements(usize),
}

impl Cut {
    /// Without the group at this position, if there is one.
    fn apply(self, steps: &[Step], position: usize) -> Option<Vec<Step>> {
        let mut steps = steps.to_vec();
        let mut index = 0;
        let mut is_kept = |size: usize| {
            index += 1;
            (index - 1) / size != position
        };
        let size = match self {
            Cut::Steps(size) => {
                // The last step is the one that fails.
                let last = steps.pop()?;
                steps.retain(|_| is_kept(size));
                steps.push(last);
                size
            }
            Cut::Statements(size) => {
                for step in &mut steps {
                    if let Step::Turn(turn) = step {
                        turn.statements.retain(|_| is_kept(size));
                    }
                }
                size
            }
        };
        (position * size < index).then_some(steps)
    }
}
