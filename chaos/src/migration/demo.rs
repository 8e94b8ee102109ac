//! `regent-chaos demo --upgrade`: a running database moves to the next PostgreSQL, and its sessions stay connected.

use std::time::Duration;

use super::load::Load;
use super::stage::{ACROSS_VERSIONS, DATABASE, Layout, NewVersion, Side, Stage};
use crate::cluster::topology::RoundTrips;
use crate::terminal::{Progress, bold, dim};

const SESSIONS: usize = 30;
const VERSION: &str = "select split_part(current_setting('server_version'), ' ', 1)";

pub async fn run(round_trips: RoundTrips, new_version: NewVersion) -> anyhow::Result<bool> {
    let title = format!("A major upgrade without downtime, with round trips of {} ms", round_trips.words());
    println!("{}\n", bold(title));
    let progress = Progress::begin("two groups start");
    Stage::run(Layout { round_trips, ..Layout::on_loopback(new_version) }, async move |stage| {
        let old = stage.psql(Side::Source, "postgres", VERSION).await?;
        let new = stage.psql(Side::Target, "postgres", VERSION).await?;
        progress.done(format!("blue runs PostgreSQL {old}, and green is empty and runs {new}"));

        let progress = Progress::begin("a shop writes to blue");
        stage.create_shop().await?;
        let mut load = Load::start(&stage.add_proxies().await?, SESSIONS, Duration::from_millis(300)).await?;
        progress.done(format!("{SESSIONS} pooled sessions, through a proxy in each region"));

        let progress = Progress::begin("green copies, follows, compares");
        let begin = format!("--from blue --allow {ACROSS_VERSIONS}");
        stage.migrate(&begin).await?;
        load.expect_no_errors("during the copy")?;
        progress.done(format!("regent migrate green {begin}"));

        let progress = Progress::begin(format!("the shop moves to {new}"));
        let slowest = load.slowest_during(stage, "--cutover").await?;
        stage.expect_fenced(Side::Source).await?;
        progress.done("regent migrate green --cutover; blue is fenced, and follows for a rollback");

        let progress = Progress::begin("the migration ends");
        stage.migrate("--finish").await?;
        stage.until_tidy(&Side::BOTH.map(|side| (side, DATABASE))).await?;
        load.stop().await?;
        progress.done("regent migrate green --finish");

        load.expect_no_errors("from the cutover on")?;
        let rows = load.expect_each_row_once(stage, Side::Target).await?;
        println!("\n{}\n{}", dim("$ regent migrate green"), stage.succeed("migrate green").await?);
        println!("Longest wait of a session at the cutover: {}", bold(format!("{} ms", slowest.as_millis())));
        println!("No session got an error, and green has each of the {rows} acknowledged rows once.");
        Ok(true)
    })
    .await
}
