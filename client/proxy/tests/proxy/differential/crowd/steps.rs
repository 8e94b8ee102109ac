//! What the clients do, and what happens around them. Steps do not depend on answers, so errors are ignored, and any
//! step or statement can be left out.

use super::super::script::{Message, Request};
use super::probes::PROBES;
use super::settings::{Assignment, Catalog, SHOW_ALL};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};

/// Sessions at a time. Session N takes the place of session N - `SEATS`. No pool is smaller, so pins starve nobody.
pub const SEATS: usize = 3;
const STEPS: usize = 60;
/// Each session prepares `BEGIN` under this name when it logs in.
pub const BEGIN: &str = "begin";

const IDENTITIES: &[&str] = &[
    "SET ROLE staff",
    "SET ROLE staff",
    "SET ROLE staff",
    "SET ROLE guest",
    "SET ROLE guest",
    "SET LOCAL ROLE staff",
    "SET LOCAL ROLE guest",
    "SELECT set_config('role', 'guest', false)",
    "RESET ROLE",
    "SET SESSION AUTHORIZATION raw",
    "RESET ALL",
    "DISCARD ALL",
];

#[derive(Clone)]
pub enum Step {
    Turn(Turn),
    /// A line for `postgresql.conf`.
    Reload(String),
    Resize(usize),
}

/// One session acts while the others are idle.
#[derive(Clone)]
pub struct Turn {
    pub session: usize,
    pub statements: Vec<Statement>,
    pub outage: Option<Outage>,
    pub exit: Option<Exit>,
}

/// Other clients hold the whole pool until the first of these in a turn is over.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Outage {
    /// The first packet times out, and the rest is sent only then.
    Packet,
    Answer,
    Pipeline,
}

/// Where the client vanishes.
#[derive(Clone, Copy, Debug)]
pub enum Exit {
    Transaction,
    /// This many bytes before the end of a request.
    Request(usize),
    Queue,
    LockWait,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Kind {
    Begin,
    Commit,
    Rollback,
    Set,
    Other,
}

#[derive(Clone)]
pub struct Statement {
    pub kind: Kind,
    pub request: Request,
    pub may_pin: bool,
    /// It is sent before the answer to the previous one is read.
    pub is_pipelined: bool,
    /// Where new packets begin, as fractions of its length.
    pub splits: Vec<f64>,
}

impl Statement {
    pub fn new(kind: Kind, request: Request) -> Statement {
        Statement { kind, request, may_pin: false, is_pipelined: false, splits: Vec::new() }
    }

    pub fn simple(kind: Kind, sql: &str) -> Statement {
        Statement::new(kind, vec![Message::Query(sql.to_owned())])
    }

    pub fn executes(&self) -> bool {
        self.request.iter().any(|message| matches!(message, Message::Query(_) | Message::Execute))
    }
}

fn execution(name: &'static str) -> Request {
    vec![Message::Bind { name, has_parameter: false, is_binary: false }, Message::Execute, Message::Sync]
}

pub fn extended(name: &'static str, sql: &str) -> Request {
    [vec![Message::Parse(name, sql.to_owned())], execution(name)].concat()
}

/// On its own connection too, a session can meet the plans that it made under earlier settings. So it uses each probe
/// in only one *epoch*, in which its role and settings stay the same. Any stale plan is then another session's.
#[derive(Default)]
struct History {
    session: usize,
    epoch: usize,
    probes: BTreeMap<&'static str, usize>,
    prepared: BTreeSet<&'static str>,
    has_discarded: bool,
    has_used_temp_table: bool,
}

struct Author<'a> {
    random: StdRng,
    catalog: &'a Catalog,
    seats: [History; SEATS],
    seat: usize,
}

pub fn steps(seed: u64, catalog: &Catalog) -> Vec<Step> {
    let mut random = StdRng::seed_from_u64(seed);
    // A seed without one kind of event gets further with the others.
    let [outages, exits, reloads] =
        [0.3, 0.1, 0.08].map(|rate| if random.random_bool(0.6) { rate } else { 0.0 });
    let seats = std::array::from_fn(|session| History { session, ..History::default() });
    let mut author = Author { random, catalog, seats, seat: 0 };
    let mut steps = Vec::new();
    while steps.len() < STEPS {
        if author.random.random_bool(0.25) {
            steps.extend(author.duet());
        } else {
            steps.push(author.step(outages, exits, reloads));
        }
    }
    steps
}

impl Author<'_> {
    fn history(&mut self) -> &mut History {
        &mut self.seats[self.seat]
    }

    fn step(&mut self, outages: f64, exits: f64, reloads: f64) -> Step {
        if self.random.random_bool(reloads / 3.0) {
            return Step::Resize(SEATS + self.random.random_range(0..3));
        }
        if self.random.random_bool(reloads) {
            self.seats.iter_mut().for_each(|history| history.epoch += 1);
            let Assignment { name, value, .. } = self.catalog.visible(&mut self.random);
            return Step::Reload(format!("{name} = '{value}'"));
        }
        self.seat = self.random.random_range(0..SEATS);
        let outage = *[Outage::Packet, Outage::Answer, Outage::Answer, Outage::Pipeline]
            .choose(&mut self.random)
            .unwrap();
        let missing = self.random.random_range(1..40);
        let exit = *[Exit::Transaction, Exit::Request(missing), Exit::Queue, Exit::LockWait]
            .choose(&mut self.random)
            .unwrap();
        let turn = Turn {
            session: self.history().session,
            statements: self.statements(),
            outage: self.random.random_bool(outages).then_some(outage),
            exit: self.random.random_bool(exits).then_some(exit),
        };
        if turn.exit.is_some() || self.random.random_bool(0.2) {
            self.replace_session();
        }
        Step::Turn(turn)
    }

    fn replace_session(&mut self) {
        *self.history() = History { session: self.history().session + SEATS, ..History::default() };
    }

    /// Two new sessions that differ in little use the same probes. More differences would hide the one that the gate
    /// overlooks. The second session may begin like the first, and change only once it has that one's connection.
    fn duet(&mut self) -> Vec<Step> {
        let first = self.random.random_range(0..SEATS);
        let mut probes = PROBES.to_vec();
        probes.retain(|_| self.random.random_bool(0.6));
        let mut steps = Vec::new();
        let mut statements = Vec::new();
        for (index, seat) in [first, (first + 1) % SEATS, first].into_iter().enumerate() {
            self.seat = seat;
            if index == 2 || self.random.random_bool(0.7) {
                statements.clear();
            }
            if index < 2 {
                self.replace_session();
                // The copied change may be a `DISCARD ALL`.
                self.history().has_discarded = !statements.is_empty();
                if self.random.random_bool(0.8) {
                    statements.push(self.change());
                }
            }
            let uses = probes.iter().map(|probe| self.probe(*probe));
            let statements = statements.iter().cloned().chain(uses).collect();
            steps.push(Step::Turn(Turn {
                session: self.history().session,
                statements,
                outage: None,
                exit: None,
            }));
        }
        steps
    }

    fn statements(&mut self) -> Vec<Statement> {
        let mut statements = match self.random.random_range(0..10) {
            0..4 => self.transaction(),
            4..8 => [self.changes(), self.work()].concat(),
            _ => self.work(),
        };
        if self.random.random_bool(0.3) {
            statements.push(self.statement(Kind::Other, SHOW_ALL));
        }
        // As asyncpg's `prepare()`.
        if self.random.random_bool(0.05) {
            let parse = Message::Parse("", "SELECT n FROM public.log".to_owned());
            statements.push(Statement::new(Kind::Other, vec![parse, Message::Describe(""), Message::Flush]));
        }
        let pipelining = *[0.0, 0.7, 1.0].choose(&mut self.random).unwrap();
        let splitting = *[0.0, 0.0, 0.4].choose(&mut self.random).unwrap();
        for statement in &mut statements {
            statement.is_pipelined = self.random.random_bool(pipelining);
            statement.splits = vec![0.0, self.random.random()];
            statement.splits.retain(|_| self.random.random_bool(splitting));
        }
        statements
    }

    fn transaction(&mut self) -> Vec<Statement> {
        let mut statements = vec![self.begin()];
        let has_changes = self.random.random_bool(0.4);
        if has_changes {
            statements.extend(self.changes());
        }
        statements.extend(self.work());
        // A client that starts again without a `ROLLBACK`.
        if self.random.random_bool(0.15) {
            statements.extend([self.begin(), self.insert()]);
        }
        let ends = [(Kind::Commit, "COMMIT"), (Kind::Commit, "END"), (Kind::Rollback, "ROLLBACK")];
        let (kind, sql) = *ends.choose(&mut self.random).unwrap();
        statements.push(self.statement(kind, sql));
        self.history().epoch += usize::from(has_changes);
        if self.random.random_bool(0.3) {
            statements.push(self.insert());
        }
        statements
    }

    fn begin(&mut self) -> Statement {
        let insert = self.insertion();
        match self.random.random_range(0..8) {
            0 => Statement::simple(Kind::Begin, &format!("BEGIN; {insert}")),
            // As pgjdbc sends it.
            1 => Statement::new(Kind::Begin, [&extended("", "BEGIN")[..3], &extended("", &insert)].concat()),
            2 if !self.history().has_discarded => Statement::new(Kind::Begin, execution(BEGIN)),
            3 => self.statement(Kind::Begin, "START TRANSACTION ISOLATION LEVEL REPEATABLE READ"),
            _ => self.statement(Kind::Begin, "BEGIN"),
        }
    }

    fn statement(&mut self, kind: Kind, sql: &str) -> Statement {
        if self.random.random() {
            Statement::simple(kind, sql)
        } else {
            Statement::new(kind, extended("", sql))
        }
    }

    fn insertion(&mut self) -> String {
        format!("INSERT INTO public.log VALUES ({})", self.random.random::<u16>())
    }

    fn insert(&mut self) -> Statement {
        let sql = self.insertion();
        self.statement(Kind::Other, &sql)
    }

    fn changes(&mut self) -> Vec<Statement> {
        self.history().epoch += 1;
        (0..self.random.random_range(1..4)).map(|_| self.change()).collect()
    }

    fn change(&mut self) -> Statement {
        let assignment = match self.random.random_range(0..40) {
            0..12 => {
                let sql = IDENTITIES.choose(&mut self.random).unwrap();
                self.history().has_discarded |= sql.starts_with("DISCARD");
                return self.statement(Kind::Set, sql);
            }
            12..22 => self.catalog.visible(&mut self.random),
            22..25 => self.catalog.custom(&mut self.random),
            25 => self.catalog.assignment("temp_buffers", "2000".to_owned()),
            // Only `staff` may set it, but it stays set under the next role.
            26 | 27 => self.catalog.assignment("default_text_search_config", "internal.words".to_owned()),
            _ => self.catalog.any(&mut self.random),
        };
        let Assignment { name, value, may_pin } = assignment;
        // After its own temporary table, only a session that has kept its backend would be refused.
        if name == "temp_buffers" && self.history().has_used_temp_table {
            return self.change();
        }
        let sql = match self.random.random_range(0..10) {
            0 => format!("RESET {name}"),
            1 => format!("SET LOCAL {name} TO $v${value}$v$"),
            2..6 => format!("SET {name} TO $v${value}$v$"),
            form => format!("SELECT length(set_config('{name}', $v${value}$v$, {}))", form == 6),
        };
        Statement { may_pin, ..self.statement(Kind::Set, &sql) }
    }

    fn work(&mut self) -> Vec<Statement> {
        (0..self.random.random_range(1..7)).map(|_| self.task()).collect()
    }

    fn task(&mut self) -> Statement {
        match self.random.random_range(0..40) {
            0..9 => self.insert(),
            9 => self.statement(Kind::Other, "SELECT 1 / (random() * 0)"),
            10 => self.statement(Kind::Other, "SELECT count(*) FROM public.log"),
            11 => {
                self.history().has_used_temp_table = true;
                self.statement(Kind::Other, "CREATE TEMP TABLE scratch ON COMMIT DROP AS SELECT 1")
            }
            _ => {
                let probe = *PROBES.choose(&mut self.random).unwrap();
                self.probe(probe)
            }
        }
    }

    fn probe(&mut self, (name, expression): (&'static str, &str)) -> Statement {
        let history = &mut self.seats[self.seat];
        if *history.probes.entry(name).or_insert(history.epoch) != history.epoch {
            return self.statement(Kind::Other, "SELECT current_user");
        }
        let sql = format!("SELECT ({expression})::text");
        let request = match self.random.random_range(0..6) {
            0..3 if history.prepared.contains(name) => execution(name),
            0 if history.prepared.insert(name) => vec![Message::Parse(name, sql), Message::Sync],
            1 if history.prepared.insert(name) => extended(name, &sql),
            _ => return self.statement(Kind::Other, &format!("SELECT public.{name}()")),
        };
        Statement::new(Kind::Other, request)
    }
}
