//! What is measured. CPU time is the sum of all regions; rates and WAL are those of one.

use super::cpu::{self, Snapshot, Usage};
use super::lag::WhenLate;
use super::peak::{self, Trial};
use super::results::Results;
use super::site::{Site, exchange_marks, narrow_table};
use super::window::{Window, Work};
use super::{Settings, Setup, System, beside, name, pglogical, regent};
use crate::bench::report::quantile;
use crate::union::figures::LAG_LIMIT_MS;
use crate::union::stage::ALL;
use anyhow::{Context, ensure};
use std::time::{Duration, Instant};
use tokio::time::sleep;

const REGIONS: f64 = ALL.len() as f64;
const ACCOUNTS: u32 = 10_000;
const TABLES: u32 = 200;
const PROBE_SECONDS: u32 = 5;
const PAYMENT: &str = "begin;
update account set balance = balance + 1, seen = now() where id = :id;
insert into entry (account, amount, note) values (:id, 1, 'a note of an ordinary length');
commit;";

/// They run in this order, so that what one leaves to prune and vacuum disturbs the next ones least.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Case {
    /// No client
    Idle,
    /// A session's first transaction
    First,
    /// The WAL of an update beside 50 kB of unchanged jsonb, and of a narrow row
    Wide,
    /// Each transaction increments one of 10,000 counters, and inserts a child row
    Shop,
    /// The same on 10 counters
    Hot,
    /// The shop's highest rate with a p99 lag under 500 ms
    Peak,
    /// Updates of 200 tables in turn
    Tables,
    /// One statement updates all rows of a large table
    Update,
    /// The lag between two regions while they apply that update of the third, and the largest process
    Beside,
    /// One statement deletes up to a fifth of them
    Delete,
    /// One session inserts as many rows of 1 kB, 100 in each transaction
    Bandwidth,
}

struct Bench<'a> {
    site: &'a Site,
    settings: &'a Settings,
    results: &'a mut Results,
}

/// Fails if the regions end with wrong rows. A failed case only goes into the results.
pub async fn run(
    site: &Site,
    setup: Setup,
    settings: &Settings,
    results: &mut Results,
) -> anyhow::Result<()> {
    site.everywhere("vacuum analyze mark, account, entry, wide, narrow, large").await?;
    results.say("is set up");
    let mut bench = Bench { site, settings, results };
    for case in settings.cases(setup) {
        let outcome = Box::pin(bench.prepare(case)).await;
        let runs = match case {
            _ if outcome.is_err() => 0,
            Case::Peak => 1,
            _ => settings.runs,
        };
        bench.results.conclude(&name(&case), outcome);
        for run in 0..runs {
            let outcome = Box::pin(bench.measure(case, run)).await;
            bench.results.conclude(&name(&case), outcome);
        }
    }
    results.say(&site.check().await?);
    Ok(())
}

fn payments(accounts: u32) -> String {
    format!("\\set id random(1, {accounts})\n{PAYMENT}")
}

/// Each region has its own 30 rows.
fn updates(table: &str) -> String {
    format!("\\set id random(0, 29) * 3 + :region + 1\nupdate {table} set n = n + 1 where id = :id;")
}

impl Bench<'_> {
    async fn prepare(&self, case: Case) -> anyhow::Result<()> {
        self.site.settle().await?;
        let is_union = self.site.system == System::Regent;
        if is_union && case != Case::Idle {
            self.site.everywhere(regent::PRUNE_SOON).await?;
        }
        if case == Case::Tables {
            for &region in if is_union { &ALL[..1] } else { &ALL[..] } {
                let client = self.site.client(region, "shop").await?;
                for number in 1..=TABLES {
                    client.batch_execute(&narrow_table(&format!("t{number}"), 90)).await?;
                }
            }
            if !is_union {
                self.site.everywhere(pglogical::ADD_TABLES).await?;
            }
        }
        Ok(())
    }

    async fn measure(&mut self, case: Case, run: u32) -> anyhow::Result<()> {
        match case {
            Case::Idle => self.idle().await,
            Case::First => self.first_transaction().await,
            Case::Wide => self.wide_row().await,
            Case::Shop => self.steady("shop", self.work(payments(ACCOUNTS))).await,
            Case::Hot => self.steady("hot", self.work(payments(10))).await,
            Case::Peak => self.peak().await,
            Case::Tables => {
                let script = format!("\\set turn :turn % {TABLES} + 1\n{}", updates("t:turn"));
                // At the usual rate, each session has met each table by then.
                self.steady("tables", Work { protocol: "simple", warm_up_seconds: 5, ..self.work(script) })
                    .await
            }
            Case::Update => self.statement("update", "update large set n = n + 1").await,
            Case::Beside => self.beside().await,
            Case::Bandwidth => self.bandwidth().await,
            Case::Delete => {
                let rows = self.settings.rows / self.settings.runs.max(5);
                let delete =
                    format!("delete from large where id > {} and id <= {}", run * rows, (run + 1) * rows);
                self.statement("delete", &delete).await
            }
        }
    }

    fn work(&self, script: String) -> Work {
        let Settings { rate, seconds, .. } = *self.settings;
        Work {
            script,
            protocol: "prepared",
            rate,
            warm_up_seconds: 1,
            seconds,
            when_late: WhenLate::Continue,
        }
    }

    async fn idle(&mut self) -> anyhow::Result<()> {
        let meters = self.site.meters().await?;
        let before = Snapshot::take(self.site, &meters, &[]).await?;
        sleep(Duration::from_secs(self.settings.seconds.into())).await;
        let usage = Snapshot::take(self.site, &meters, &[]).await?.since(before);
        self.note_usage("idle", "second", &usage, usage.seconds);
        Ok(())
    }

    /// The median of eleven sessions.
    async fn first_transaction(&mut self) -> anyhow::Result<()> {
        let meters = self.site.meters().await?;
        let mut micros = Vec::new();
        for account in 1..=11 {
            let client = self.site.client(0, "first").await?;
            let newest = "select pid from pg_stat_activity where application_name = 'first' order by backend_start desc limit 1";
            let pid = meters[0].query_one(newest, &[]).await?.get(0);
            let before = cpu::seconds_of(pid)?;
            client.batch_execute(&PAYMENT.replace(":id", &account.to_string())).await?;
            // The kernel adds the latest time of a process when that goes to sleep.
            sleep(Duration::from_millis(10)).await;
            micros.push((cpu::seconds_of(pid)? - before) * 1e6);
        }
        self.results.note("first.cpu_us", quantile(&micros, 0.5));
        Ok(())
    }

    /// Bytes vary little, so short runs do.
    async fn wide_row(&mut self) -> anyhow::Result<()> {
        let mut sizes = Vec::new();
        for table in ["narrow", "wide"] {
            let usual = self.work(updates(table));
            let work = Work { rate: usual.rate.min(100), seconds: usual.seconds.min(5), ..usual };
            let window = Box::pin(work.run(self.site)).await?;
            self.note_usage(table, "row", &window.usage, window.transactions);
            sizes.push(window.usage.wal_bytes / window.transactions);
        }
        self.results.note("wide.wal_to_narrow", sizes[1] / sizes[0]);
        Ok(())
    }

    async fn steady(&mut self, case: &str, work: Work) -> anyhow::Result<()> {
        let window = Box::pin(work.run(self.site)).await?;
        ensure!(!window.is_saturated, "the clients reached only {:.0} a second", window.rate);
        self.note_window(case, &window);
        Ok(())
    }

    async fn peak(&mut self) -> anyhow::Result<()> {
        let attempt = async |rate, trial| {
            let full = self.settings.seconds;
            let seconds = if trial == Trial::Probe { full.min(PROBE_SECONDS) } else { full };
            let outcome = self.carry(rate, seconds).await;
            let verdict = match &outcome {
                Ok(window) => {
                    format!("reached {:.0}, p99 lag {:.0} ms", window.rate, quantile(&window.lags_ms, 0.99))
                }
                Err(error) => format!("{error:#}"),
            };
            self.results.say(&format!("{rate} a second for {seconds} s: {verdict}"));
            outcome.ok()
        };
        let runs = self.settings.runs as usize;
        let found = peak::find(self.settings.first_rate(self.site.system), runs, attempt).await;
        let windows = found.context("even the lowest rate is not carried")?;
        for _failed in windows.len()..runs {
            self.results.note("peak.rate", 0.0);
        }
        for window in &windows {
            self.results.note("peak.rate", window.rate);
            self.note_window("peak", window);
        }
        Ok(())
    }

    async fn carry(&self, rate: u32, seconds: u32) -> anyhow::Result<Window> {
        let work = Work { rate, seconds, when_late: WhenLate::Fail, ..self.work(payments(ACCOUNTS)) };
        let window = Box::pin(work.run(self.site)).await?;
        let p99 = quantile(&window.lags_ms, 0.99);
        ensure!(p99 < LAG_LIMIT_MS, "the p99 lag is {p99:.0} ms");
        Ok(window)
    }

    /// From its start in the first region until all have its rows.
    async fn statement(&mut self, case: &str, statement: &str) -> anyhow::Result<()> {
        let meters = self.site.meters().await?;
        let client = self.site.client(0, "shop").await?;
        let before = Snapshot::take(self.site, &meters, &[]).await?;
        let began = Instant::now();
        let rows = client.execute(statement, &[]).await? as f64;
        self.results.note(&format!("{case}.commit_ms"), began.elapsed().as_secs_f64() * 1e3);
        exchange_marks(&meters).await?;
        let usage = Snapshot::take(self.site, &meters, &[]).await?.since(before);
        self.note_usage(case, "row", &usage, rows);
        self.results.note(&format!("{case}.rows_per_second"), rows / usage.seconds);
        Ok(())
    }

    async fn beside(&mut self) -> anyhow::Result<()> {
        let meters = self.site.meters().await?;
        let (lag, bytes) = beside::measure(self.site, &meters).await?;
        self.results.note("beside.lag_max_ms", lag.as_secs_f64() * 1e3);
        self.results.note("beside.private_mb", bytes / 1e6);
        exchange_marks(&meters).await
    }

    async fn bandwidth(&mut self) -> anyhow::Result<()> {
        const INSERT: &str =
            "insert into log (line) select repeat(md5(random()::text), 31) from generate_series(1, 100)";
        const MEGABITS: f64 = 0.8;
        let meters = self.site.meters().await?;
        let client = self.site.client(0, "shop").await?;
        let (began, count) = (Instant::now(), self.settings.rows / 100);
        for _ in 0..count {
            client.batch_execute(INSERT).await?;
        }
        exchange_marks(&meters).await?;
        self.results
            .note("bandwidth.mbit_per_second", f64::from(count) * MEGABITS / began.elapsed().as_secs_f64());
        Ok(())
    }

    fn note_window(&mut self, case: &str, window: &Window) {
        self.note_usage(case, "tx", &window.usage, window.transactions);
        self.results.note(&format!("{case}.lag_p99_ms"), quantile(&window.lags_ms, 0.99));
    }

    fn note_usage(&mut self, case: &str, unit: &str, usage: &Usage, count: f64) {
        let factor = 1e6 / count;
        let roles =
            usage.cpu_seconds.iter().map(|(role, seconds)| (role.clone(), seconds * factor)).collect();
        self.results.note_with_roles(
            &format!("{case}.cpu_us_per_{unit}"),
            usage.replication() * factor,
            roles,
        );
        self.results.note(&format!("{case}.all_cpu_us_per_{unit}"), usage.total() * factor);
        self.results.note(&format!("{case}.wal_bytes_per_{unit}"), usage.wal_bytes / REGIONS / count);
    }
}
