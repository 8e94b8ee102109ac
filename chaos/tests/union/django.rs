//! The Django site of `chaos/tests/drivers` runs in one region, and then unchanged in three.

use anyhow::{Context, ensure};
use regent_chaos::cluster::processes;
use regent_chaos::cluster::topology::REGIONS;
use regent_chaos::cluster::ways::Ways;
use regent_chaos::union::stage::{ALL, Layout, PATIENCE, Stage};
use regent_chaos::union::verdict::{rejected_values, until_equal, until_healthy};
use regent_chaos::wait::Wait;
use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command};

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/drivers");

struct Visitors {
    process: Child,
    log: PathBuf,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Django, which `deploy/test django` installs"]
async fn a_site_becomes_a_union_and_migrates_through_a_cut_and_a_failover() {
    Stage::run(Layout { has_logical_wal: false, ..Layout::new(super::round_trips()) }, life).await.unwrap();
}

async fn life(stage: &mut Stage) -> anyhow::Result<()> {
    manage(stage, 0, "migrate sessions")?;
    manage(stage, 0, "migrate blog 0001")?;
    let mut visitors = vec![Visitors::start(stage, 0)?];
    all_publish(&mut visitors).await?;
    println!("{}", stage.create_from_first("").await?);
    visitors.extend([Visitors::start(stage, 1)?, Visitors::start(stage, 2)?]);
    all_publish(&mut visitors).await?;
    let refusal = manage(stage, 1, "migrate").err().context("us-west has migrated")?.to_string();
    ensure!(refusal.contains("home"), "{refusal}");
    manage(stage, 0, "migrate auth")?;

    println!("eu-west is cut off");
    stage.cluster.cut(&Ways::Around(2))?;
    manage(stage, 0, "migrate blog 0002")?;
    manage(stage, 0, "migrate admin")?;
    all_publish(&mut visitors).await?;

    println!("home fails over");
    stage.until_calm().await?;
    let former = stage.primary(0).await?;
    stage.kill(former)?;
    all_publish(&mut visitors).await?;
    stage.cluster.heal(&Ways::Around(2))?;
    stage.start_machine(former)?;
    stage.settle().await?;
    manage(stage, 0, "migrate")?;
    all_publish(&mut visitors).await?;

    fs::write(stage.cluster.run_dir().path().join("stop"), "")?;
    for one in &mut visitors {
        ensure!(one.process.wait()?.success(), "the site has failed: see {}", one.log.display());
    }
    until_equal(stage).await?;
    ensure!(manage(stage, 2, "migrate")?.contains("No migrations to apply"));
    judge(stage, &visitors).await?;
    until_healthy(stage).await
}

async fn judge(stage: &Stage, visitors: &[Visitors]) -> anyhow::Result<()> {
    for (one, name) in visitors.iter().zip(REGIONS) {
        let logins = one.events("login");
        for origin in ALL.map(|region| REGIONS[region]) {
            ensure!(
                logins.iter().any(|email| email.contains(origin)),
                "no user of {origin} has logged in in {name}"
            );
        }
        let failures = one.events("failed");
        println!(
            "{name}: {} logins, {} failed requests: {:#?}",
            logins.len(),
            failures.len(),
            BTreeSet::from_iter(&failures)
        );
    }
    for (event, table, column) in [("signup", "auth_user", "email"), ("post", "blog_post", "title")] {
        let present = stage.as_superuser(0, &format!("select {column} from {table}")).await?;
        let mut absent: Vec<String> = visitors.iter().flat_map(|one| one.events(event)).collect();
        let acknowledged = absent.len();
        absent.retain(|value| present.lines().all(|line| line != value));
        println!("{table}: {acknowledged} acknowledged, {} rejected", absent.len());
        ensure!(
            event != "signup" || !absent.is_empty(),
            "no name was contested, so the run shows too little"
        );
        let rejected = rejected_values(stage, table, column).await?;
        absent.retain(|value| rejected.lines().all(|line| line != value));
        ensure!(absent.is_empty(), "these have vanished from {table} unrecorded: {absent:?}");
    }
    Ok(())
}

async fn all_publish(visitors: &mut [Visitors]) -> anyhow::Result<()> {
    let counts: Vec<usize> = visitors.iter().map(|one| one.events("post").len()).collect();
    for (one, before) in visitors.iter_mut().zip(counts) {
        Wait::up_to(PATIENCE)
            .until_true("visitors publish posts", async || {
                ensure!(one.process.try_wait()?.is_none(), "the site has failed: see {}", one.log.display());
                Ok(one.events("post").len() >= before + 8)
            })
            .await?;
    }
    Ok(())
}

fn python(stage: &Stage, region: usize, script: &str) -> Command {
    let servers = stage.machines.iter().filter(|machine| machine.region == region);
    let (hosts, ports): (Vec<_>, Vec<_>) =
        servers.map(|server| (server.address.ip().to_string(), server.address.port().to_string())).unzip();
    let mut command = Command::new("python3");
    command
        .args(["-u", &format!("{SCRIPTS}/{script}")])
        .env("PGHOST", hosts.join(","))
        .env("PGPORT", ports.join(","));
    command.env("PYTHONPYCACHEPREFIX", concat!(env!("CARGO_TARGET_TMPDIR"), "/pyc"));
    command.envs([
        ("PGUSER", "app"),
        ("PGPASSWORD", "app"),
        ("PGTARGETSESSIONATTRS", "read-write"),
        ("PGOPTIONS", "-c statement_timeout=2min"),
    ]);
    command
}

fn manage(stage: &Stage, region: usize, arguments: &str) -> anyhow::Result<String> {
    let what = format!("manage.py {arguments} in {}", REGIONS[region]);
    let output = processes::output(python(stage, region, "manage.py").args(arguments.split(' ')), &what)?;
    println!("{what}: {} applied", output.matches("... OK").count());
    Ok(output)
}

impl Visitors {
    fn start(stage: &Stage, region: usize) -> anyhow::Result<Visitors> {
        let run = stage.cluster.run_dir();
        let log = run.region(region).join("visitors.log");
        let mut command = python(stage, region, "visitors.py");
        command.arg(REGIONS[region]);
        Ok(Visitors {
            process: processes::spawn_command(command, run.path(), processes::append(&log)?, None)?,
            log,
        })
    }

    fn events(&self, kind: &str) -> Vec<String> {
        let log = fs::read_to_string(&self.log).unwrap();
        log.lines().filter_map(|line| Some(line.strip_prefix(kind)?.trim().to_owned())).collect()
    }
}
