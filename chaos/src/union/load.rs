//! An application that writes the same rows in every region, with every rule.

use super::stage::{Stage, UNION, connect};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_postgres::{Client, Config};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

pub const TABLES: &str = "
create table account (id int primary key, balance bigint not null default 0, high int, low int, open boolean not null default true,
    options jsonb not null default '{}', name text, street text, city text, changed timestamptz);
create table payment (id bigserial primary key, token bigint not null);
create table bag (id bigint primary key, tokens text[] not null);
create table users (id int primary key, email text unique);
create table post (id int primary key, author int references users on delete cascade)";
pub const ROWS: &str = "insert into account (id) select generate_series(1, 100)";
/// The arguments of `regent union share` for each table.
const SHARED: [&str; 5] = [
    "account --column balance=counter --column high=max --column low=min --column open=flag --column options=map --together address=street,city",
    "payment",
    "bag --column tokens=set",
    "users --unique users_email_key=first",
    "post",
];
/// Transactions a second, in each region.
pub const RATE: u32 = 100;

/// What the clients were told.
#[derive(Default, Debug)]
pub struct Account {
    /// Each is a row of `payment`, and has added 1 to a balance in the same transaction.
    pub payments: BTreeSet<i64>,
    /// Each was added to a bag.
    pub elements: BTreeSet<i64>,
    /// The errors that only merging can have caused.
    pub surprises: Vec<String>,
}

pub struct Writer {
    stop: CancellationToken,
    task: AbortOnDropHandle<Account>,
    acknowledged: Arc<AtomicU64>,
}

pub async fn share_all(stage: &Stage) -> anyhow::Result<()> {
    for arguments in SHARED {
        stage.succeed(&format!("union share {UNION} {arguments} --wait 2m")).await?;
    }
    stage.succeed("union status --wait 2m").await?;
    Ok(())
}

impl Writer {
    pub fn start(stage: &Stage, region: usize, seed: u64) -> Writer {
        Writer::at_rate(stage, region, seed, RATE)
    }

    /// `rate` is in transactions a second.
    pub fn at_rate(stage: &Stage, region: usize, seed: u64, rate: u32) -> Writer {
        let (stop, acknowledged) = (CancellationToken::new(), Arc::new(AtomicU64::new(0)));
        let task = tokio::spawn(write(
            stage.application(region),
            region as i64,
            seed,
            rate,
            stop.clone(),
            acknowledged.clone(),
        ));
        Writer { stop, task: AbortOnDropHandle::new(task), acknowledged }
    }

    /// The number of its transactions that were acknowledged so far.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Stops all writers, and adds up what they were told.
    pub async fn stop_all(writers: impl IntoIterator<Item = Writer>) -> anyhow::Result<Account> {
        let mut all = Account::default();
        for writer in writers {
            writer.stop.cancel();
            let mut account = writer.task.await?;
            all.payments.append(&mut account.payments);
            all.elements.append(&mut account.elements);
            all.surprises.append(&mut account.surprises);
        }
        Ok(all)
    }
}

async fn write(
    config: Config,
    region: i64,
    seed: u64,
    rate: u32,
    stop: CancellationToken,
    acknowledged: Arc<AtomicU64>,
) -> Account {
    let (mut account, mut random) =
        (Account::default(), StdRng::seed_from_u64(seed * 3 + region.unsigned_abs()));
    let (mut ticks, mut client) = (interval(Duration::from_secs(1) / rate), None::<Client>);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for token in (region..).step_by(3) {
        if stop.run_until_cancelled(ticks.tick()).await.is_none() {
            break;
        }
        let Some(session) = &client else {
            client = connect(&config).await.ok();
            continue;
        };
        let (statements, record) = match random.random_range(0..10) {
            0..4 => (payment(token, &mut random), Some(&mut account.payments)),
            4 => (element(token), Some(&mut account.elements)),
            _ => (other_write(token, &mut random), None),
        };
        match timeout(Duration::from_secs(5), session.batch_execute(&statements)).await {
            Ok(Ok(())) => {
                acknowledged.fetch_add(1, Ordering::Relaxed);
                record.map(|record| record.insert(token));
            }
            Ok(Err(error)) => match error.as_db_error().map(|error| (&error.code().code()[..2], error)) {
                // The other writes break constraints on purpose.
                Some(("23", _)) if record.is_none() => {}
                // No connection, no lease, or a server that stops.
                None | Some(("08" | "25" | "57", _)) => client = None,
                Some((_, error)) => account.surprises.push(format!("{statements}: {}", error.message())),
            },
            Err(_) => client = None,
        }
    }
    account
}

fn payment(token: i64, random: &mut StdRng) -> String {
    let id = random.random_range(1..=100);
    format!(
        "update account set balance = balance + 1 where id = {id}; insert into payment (token) values ({token})"
    )
}

fn element(token: i64) -> String {
    format!(
        "insert into bag values ({}, '{{{token}}}') on conflict (id) do update set tokens = bag.tokens || excluded.tokens",
        token / 200
    )
}

fn other_write(token: i64, random: &mut StdRng) -> String {
    let [id, other] = [(); 2].map(|()| random.random_range(1..=100));
    match random.random_range(0..8) {
        0 => format!(
            "update account set name = 'n{token}', changed = now(), high = {token}, low = -{token} where id = {id}"
        ),
        1 => format!(
            "update account set street = 's{token}', city = 'c{token}', open = not open where id = {id}"
        ),
        2 => format!(
            "update account set options = options - '{}' || '{{\"{}\": {token}}}' where id = {id}",
            token % 4,
            other % 4
        ),
        3 | 4 => format!(
            "insert into users values ({id}, 'u{other}') on conflict (id) do update set email = excluded.email"
        ),
        5 => format!(
            "insert into post values ({id}, {other}) on conflict (id) do update set author = excluded.author"
        ),
        6 => format!("delete from post where id = {id}"),
        _ => format!("delete from users where id = {id}"),
    }
}
