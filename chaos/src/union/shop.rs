//! The schema, transactions and migrations of an application that writes the same rows in every region.

use rand::RngExt;
use rand::rngs::StdRng;

/// Tables that merge rules alone can share.
pub const TABLES: &str = "
create table account (id int primary key, balance bigint not null default 0, high int, low int, open boolean not null default true,
    options jsonb not null default '{}', name text, street text, city text, changed timestamptz);
create table payment (id bigserial primary key, token bigint not null, cause bigint, paid timestamptz default clock_timestamp());
create index on payment (token);
create table bag (id bigint primary key, tokens text[] not null);
create table users (id int primary key, email text unique);
create table post (id int primary key, author int references users on delete cascade)";
pub const ROWS: &str = "insert into account (id) select generate_series(1, 100)";
/// The arguments of `regent union share` for each table.
pub const SHARED: [&str; 5] = [
    "account --column balance=counter --column high=max --column low=min --column open=flag --column options=map --together address=street,city",
    "payment",
    "bag --column tokens=set",
    "users --unique users_email_key=first",
    "post",
];
/// The same rules for `regent union create --from`.
pub const RULES: &str = "--column account.balance=counter --column account.high=max --column account.low=min \
    --column account.open=flag --column account.options=map --together account.address=street,city --column bag.tokens=set";
/// Tables that need a home region: expression, partial and composite indexes, a foreign key cycle, and no key at all.
pub const ORDINARY_TABLES: &str = "
create table customer (id bigint generated always as identity primary key, token bigint not null unique, name text not null, pinned bigint);
create unique index on customer (lower(name));
create table note (id bigserial primary key, token bigint not null, customer bigint not null references customer, place int);
create unique index on note (customer, place) where place > 0;
alter table customer add foreign key (pinned) references note deferrable initially deferred;
create table visit (token bigint not null, page text);
create table cart (token bigint primary key, content text);
create table document (id int primary key, revision bigint not null, body jsonb not null);
create table migration (number int primary key)";
/// They repeat in this order. Each is one transaction, unless it says `concurrently`.
pub const MIGRATIONS: [&str; 8] = [
    "alter table note add score int; update note set score = token % 7; alter table note alter score set default 0, alter score set not null",
    "create table label (id bigserial primary key, note bigint references note, name text not null unique);
     insert into label (note, name) select id, token from note limit 5",
    "alter table note rename score to rating; alter table account add since timestamptz not null default now()",
    "alter table note alter rating type bigint using rating * 100",
    "create index concurrently if not exists by_rating on note (rating)",
    "alter table users add secret uuid not null unique default gen_random_uuid()",
    "alter table note add check (rating >= 0); truncate label",
    "drop table label; alter table note drop rating; alter table account drop since; alter table users drop secret",
];
/// Each transaction has a unique *token*. Those of a region's clients begin at its position times this.
pub const TOKENS: i64 = 1_000_000_000;
/// Recent payments that are here without the one that their transaction had read.
pub const UNCAUSED: &str = "select token, cause from generate_series(1::int8, 4) as region,
    lateral (select * from payment where token < region * 1000000000 order by token desc limit 30) as recent
    where cause is not null and (select true from payment where token = recent.cause limit 1) is null";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mix {
    Payments,
    /// All of [`TABLES`].
    Merging,
    /// Also [`ORDINARY_TABLES`], with checks of causal order.
    Ordinary,
}

/// Where a transaction leaves its token for good.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Trace {
    /// It has added 1 to a balance as well.
    Payment,
    Bag,
    Customer,
    Note,
    Visit,
}

impl Trace {
    pub fn table(self) -> &'static str {
        match self {
            Trace::Payment => "payment",
            Trace::Bag => "bag",
            Trace::Customer => "customer",
            Trace::Note => "note",
            Trace::Visit => "visit",
        }
    }

    /// Whether a constraint may refuse the transaction, at once or at home.
    pub fn is_contested(self) -> bool {
        matches!(self, Trace::Customer | Trace::Note)
    }
}

impl Mix {
    /// `second` is the same in all regions, so that they claim the same names at the same time.
    pub fn draw(self, token: i64, second: u64, random: &mut StdRng) -> (String, Option<Trace>) {
        let kinds = match self {
            Mix::Payments => 1,
            Mix::Merging => 10,
            Mix::Ordinary => 19,
        };
        match random.random_range(0..kinds) {
            0..4 => (payment(token, random), Some(Trace::Payment)),
            4 => (element(token), Some(Trace::Bag)),
            5..10 => (other_write(token, random), None),
            10 => (
                format!("insert into customer (token, name) values ({token}, 'Name {second}')"),
                Some(Trace::Customer),
            ),
            11 => (note(token, random), Some(Trace::Note)),
            12 => (format!("insert into visit values ({token}, '/')"), Some(Trace::Visit)),
            13 => (
                format!("update customer set name = 'NAME {second}' where id = {}", newest_customer(random)),
                None,
            ),
            14..17 => (cart(token), None),
            _ => (document(token, random), None),
        }
    }
}

/// A condition for the tokens of one region.
fn of_any_region(random: &mut StdRng) -> String {
    let first = random.random_range(0..4) * TOKENS;
    format!("token between {first} and {}", first + TOKENS - 1)
}

fn newest_customer(random: &mut StdRng) -> String {
    format!("(select id from customer where {} order by token desc limit 1)", of_any_region(random))
}

fn payment(token: i64, random: &mut StdRng) -> String {
    let id = random.random_range(1..=100);
    format!(
        "update account set balance = balance + 1 where id = {id}; insert into payment (token, cause) select {token}, max(token) from payment where {}",
        of_any_region(random)
    )
}

fn note(token: i64, random: &mut StdRng) -> String {
    let place = random.random_range(0..3);
    format!(
        "with new as (insert into note (token, customer, place) values ({token}, {}, {place}) returning id, customer) \
         update customer set pinned = new.id from new where customer.id = new.customer",
        newest_customer(random)
    )
}

/// Steady inserts and deletes, of keys that never return.
fn cart(token: i64) -> String {
    let first = token / TOKENS * TOKENS;
    format!(
        "insert into cart values ({token}, repeat('x', 200)); delete from cart where token between {first} and {token} - 100"
    )
}

/// Mostly an update beside an unchanged large value, which other regions replace or delete at the same time.
fn document(token: i64, random: &mut StdRng) -> String {
    let id = random.random_range(1..=4);
    match random.random_range(0..16) {
        0 => format!("delete from document where id = {id}"),
        1..4 => format!(
            "insert into document select {id}, {token}, jsonb_agg(md5('{token}.' || part)) from generate_series(1, 300) as part \
             on conflict (id) do update set body = excluded.body"
        ),
        _ => format!("update document set revision = {token} where id = {id}"),
    }
}

fn element(token: i64) -> String {
    format!(
        "insert into bag values ({}, '{{{token}}}') on conflict (id) do update set tokens = bag.tokens || excluded.tokens",
        token % TOKENS / 200
    )
}

fn other_write(token: i64, random: &mut StdRng) -> String {
    let [id, other] = [(); 2].map(|()| random.random_range(1..=100));
    match random.random_range(0..8) {
        0 => format!(
            "update account set name = 'n{token}', changed = now(), high = {token} % {TOKENS}, low = -{token} % {TOKENS} where id = {id}"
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
