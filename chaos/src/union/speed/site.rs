//! Three regions with the benchmark's tables, whichever system replicates them.

use super::System;
use crate::clock::now_ns;
use crate::union::stage::{ALL, UNION, connect, until};
use crate::wait::Wait;
use anyhow::ensure;
use futures::future::try_join_all;
use std::path::PathBuf;
use std::time::Duration;
use tokio_postgres::Client;

/// The superuser of the harness, and the application name of sessions whose CPU time is not the system's.
pub const METER: &str = "meter";
const DIGESTS: &str = "select string_agg(tablename || ' ' || (xpath('//sum/text()', query_to_xml(
        format('select coalesce(sum(hashtext(t::text)), 0) as sum from %I t', tablename), false, true, '')))[1]::text, ', ' order by tablename)
    from pg_tables where schemaname = 'public' and (tablename <> 'account' or $1)";
const LOST_INCREMENTS: &str =
    "select (select count(*) from entry) - (select sum(balance)::int8 from account)";

pub struct Site {
    pub system: System,
    /// The instances of each region, as in a URL.
    pub hosts: Vec<String>,
    /// Of [`METER`].
    pub password: u128,
    /// All processes of the system work below it.
    pub dir: PathBuf,
    pub postgres_bin: PathBuf,
}

/// A document of `wide` has 50 kB.
pub fn schema(large_rows: u32) -> String {
    format!(
        "create table mark (id int primary key, n bigint not null);
        create table account (id bigint primary key, email text not null unique, name text not null, balance bigint not null, seen timestamptz);
        create table entry (id bigserial primary key, account bigint not null references account, amount int not null, note text,
            at timestamptz not null default now());
        create table wide (id bigint primary key, n int not null, doc jsonb not null);
        create table log (id bigserial primary key, line text not null, at timestamptz not null default now());
        insert into mark select i, 0 from generate_series(0, 2) i;
        insert into account select i, i || '@shop.example', 'name ' || i, 0 from generate_series(1, 10000) i;
        insert into wide select i, 0, (select jsonb_object_agg('key' || k, md5(i || '.' || k)) from generate_series(1, 1100) k)
            from generate_series(1, 90) i;
        {}{}",
        narrow_table("narrow", 90),
        narrow_table("large", large_rows)
    )
}

pub fn narrow_table(name: &str, rows: u32) -> String {
    format!(
        "create table {name} (id bigint primary key, n int not null, name text not null, at timestamptz not null);
        insert into {name} select i, 0, md5(i::text), '2026-01-01' from generate_series(1, {rows}) i;"
    )
}

impl Site {
    pub fn create_meter(&self) -> String {
        format!("create role {METER} superuser login password '{}'", self.password)
    }

    pub fn url(&self, region: usize, application: &str) -> String {
        self.url_of("app:app", region, application)
    }

    fn url_of(&self, login: &str, region: usize, application: &str) -> String {
        let hosts = &self.hosts[region];
        // The driver asks with a statement, which would warm a new session up.
        let target = if hosts.contains(',') { "read-write" } else { "any" };
        format!(
            "postgresql://{login}@{hosts}/{UNION}?application_name={application}&target_session_attrs={target}"
        )
    }

    /// A session of the tables' owner.
    pub async fn client(&self, region: usize, application: &str) -> anyhow::Result<Client> {
        open(self.url(region, application)).await
    }

    /// A superuser's session in each region.
    pub async fn meters(&self) -> anyhow::Result<Vec<Client>> {
        let login = format!("{METER}:{}", self.password);
        try_join_all(ALL.map(|region| open(self.url_of(&login, region, METER)))).await
    }

    pub async fn everywhere(&self, statements: &str) -> anyhow::Result<()> {
        try_join_all(self.meters().await?.iter().map(|meter| meter.batch_execute(statements))).await?;
        Ok(())
    }

    /// Waits until every region has what any has committed. An overload may have cost a primary its lease for a moment.
    pub async fn settle(&self) -> anyhow::Result<()> {
        until("the regions have caught up", async || exchange_marks(&self.meters().await?).await).await
    }

    /// pglogical has no counters, so its balances are not compared.
    pub async fn check(&self) -> anyhow::Result<String> {
        self.settle().await?;
        let has_counters = self.system == System::Regent;
        let meters = self.meters().await?;
        // A write that has met a locked row may come after the mark.
        Wait::up_to(Duration::from_secs(20))
            .every_ms(500)
            .until("the regions differ", async || {
                let mut digests: Vec<String> = Vec::new();
                for meter in &meters {
                    digests.push(meter.query_one(DIGESTS, &[&has_counters]).await?.try_get(0)?);
                }
                ensure!(digests.iter().all(|digest| *digest == digests[0]), "{digests:#?}");
                Ok(())
            })
            .await?;
        let lost: i64 = meters[0].query_one(LOST_INCREMENTS, &[]).await?.get(0);
        if !has_counters {
            return Ok(format!("equal rows apart from the balances, which lack {lost} increments"));
        }
        ensure!(lost == 0, "the balances lack {lost} increments");
        Ok("equal rows and exact counters".to_owned())
    }
}

/// Writes in each region, and waits until all have these writes.
pub async fn exchange_marks(sessions: &[Client]) -> anyhow::Result<()> {
    let mark = now_ns();
    for (region, session) in sessions.iter().enumerate() {
        session.batch_execute(&format!("update mark set n = {mark} where id = {region}")).await?;
    }
    for session in sessions {
        let missing = session.prepare(&format!("select from mark where n < {mark}")).await?;
        let wait = Wait::up_to(Duration::from_secs(300));
        wait.until_true("the writes arrive", async || Ok(session.execute(&missing, &[]).await? == 0)).await?;
    }
    Ok(())
}

async fn open(url: String) -> anyhow::Result<Client> {
    let config = url.parse()?;
    until("the benchmark connects", async || connect(&config).await).await
}
