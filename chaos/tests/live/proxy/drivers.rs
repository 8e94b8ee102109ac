//! Real drivers at their defaults, all at once, through a failover and a switchover.
//!
//! Each client of `chaos/tests/drivers` writes the numbers from 1 on into `proxied`, until the file `stop` exists.
//! It prints each committed number, and `retry` after SQLSTATE 40001. Any other error ends it. Most take their name
//! from a setting of the session, so a lost setting or a hidden reconnect is an error as well.

mod fraiseql;
mod graphql;
mod reads;

use std::fs::{self, File};
use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail, ensure};
use regent_chaos::cluster::processes;
use regent_chaos::cluster::proxy::Proxy;
use regent_chaos::wait::Wait;
use regent_chaos::workload::PlainSession;
use tokio::task::JoinHandle;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Statement};

use super::{HOME, LONG, NEAR, SYNC, Stage, connect, expect_value, with_proxy};

/// The region whose standby is not promoted.
const FAR: usize = HOME + 2;
const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/drivers");

struct Driver {
    name: &'static str,
    log: PathBuf,
    task: JoinHandle<anyhow::Result<()>>,
}

impl Driver {
    fn spawn(
        name: &'static str,
        dir: &Path,
        program: &str,
        script: &str,
        url: &str,
    ) -> anyhow::Result<Driver> {
        let log = dir.join(format!("{name}.log"));
        let script = format!("{SCRIPTS}/{script}");
        let mut child = processes::spawn(Path::new(program), &[&script, name, url], dir, &log, None)?;
        let task = tokio::task::spawn_blocking(move || {
            let status = child.wait()?;
            ensure!(status.success(), "{status}");
            Ok(())
        });
        Ok(Driver { name, log, task })
    }

    fn output(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    fn committed(&self) -> usize {
        self.output().lines().filter(|line| line.parse::<u32>().is_ok()).count()
    }

    fn retries(&self) -> usize {
        self.output().lines().filter(|line| *line == "retry").count()
    }

    async fn join(&mut self) -> anyhow::Result<()> {
        let result = (&mut self.task).await?;
        let output = self.output();
        let messages: Vec<_> = output.lines().filter(|line| line.parse::<u32>().is_err()).collect();
        result.with_context(|| format!("{} failed:\n{}\n", self.name, messages.join("\n")))
    }
}

#[test]
#[ignore = "needs the drivers that `deploy/test drivers` installs"]
fn real_drivers_keep_their_sessions_and_write_each_row_once() {
    with_proxy(NEAR, SYNC, async |stage, proxy| {
        let dir = stage.cluster.run_dir().path().join("drivers");
        fs::create_dir(&dir)?;
        let session = connect(stage, proxy).await?;
        session.run("CREATE TABLE dumped AS SELECT n, md5(n::text) FROM generate_series(1, 20000) n").await?;
        let expected_dump = dump(stage, stage.cluster.postgres(HOME))?;
        let pgbouncer =
            stage.cluster.add_pgbouncer(NEAR, proxy.strong, "transaction", &stage.account).await?;
        let mut drivers = start_all(stage, &dir, proxy, pgbouncer.address).await?;
        all_write(&mut drivers).await?;
        stage.nearest_is_heir().await?;

        stage.cluster.kill_region(HOME)?;
        ensure!(dump(stage, proxy.strong)? == expected_dump, "a dump that began in the failover differs");
        all_write(&mut drivers).await?;
        stage.cluster.restore_region(HOME)?;
        stage.whole().await?;

        let retries: Vec<usize> = drivers.iter().map(Driver::retries).collect();
        stage.switch_to(HOME).await?;
        all_write(&mut drivers).await?;
        File::create(dir.join("stop"))?;
        for (driver, retries) in drivers.iter_mut().zip(retries) {
            driver.join().await?;
            let name = driver.name;
            let rows = driver.committed();
            println!("{name}: {rows} rows, {retries} retries in the failover");
            ensure!(retries <= 1, "{name} got {retries} errors in one failover");
            ensure!(driver.retries() == retries, "{name} got an error in the switchover");
            let counts = format!(
                "SELECT concat_ws(' ', count(*), count(DISTINCT number), max(number)) FROM proxied WHERE client = '{name}'"
            );
            expect_value(&session, &counts, &format!("{rows} {rows} {rows}")).await?;
        }
        stage.cluster.remove_service(pgbouncer.service);
        session.run("DROP TABLE dumped").await?;
        Ok(())
    });
}

async fn start_all(
    stage: &Stage,
    dir: &Path,
    proxy: Proxy,
    pgbouncer: SocketAddr,
) -> anyhow::Result<Vec<Driver>> {
    let account = &stage.account;
    let url = account.url(&[proxy.strong]);
    let jdbc = reads::jdbc_url(account, proxy.strong);
    let mut drivers = vec![
        Driver::spawn("pgjdbc", dir, "java", "Writer.java", &jdbc)?,
        Driver::spawn("node-postgres", dir, "node", "writer.cjs", &url)?,
        Driver::spawn("postgres.js", dir, "node", "pipelining.cjs", &url)?,
        Driver::spawn("pdo", dir, "php", "writer.php", &url)?,
        Driver::spawn("asyncpg", dir, "python3", "async_writer.py", &url)?,
        Driver::spawn("pgbouncer", dir, "python3", "writer.py", &account.url(&[pgbouncer]))?,
    ];
    for name in ["psycopg", "copy", "pipeline", "sqlalchemy"] {
        drivers.push(Driver::spawn(name, dir, "python3", "writer.py", &url)?);
    }
    let log = dir.join("tokio-postgres.log");
    let task = tokio::spawn(engine(connect(stage, proxy).await?, File::create(&log)?, dir.join("stop")));
    drivers.push(Driver { name: "tokio-postgres", log, task });
    Ok(drivers)
}

/// Enough rows that every driver has begun to use prepared statements.
async fn all_write(drivers: &mut [Driver]) -> anyhow::Result<()> {
    let targets: Vec<usize> = drivers.iter().map(|driver| driver.committed() + 20).collect();
    for (driver, target) in drivers.iter_mut().zip(targets) {
        Wait::up_to(LONG)
            .until_true(driver.name, async || Ok(driver.task.is_finished() || driver.committed() >= target))
            .await?;
        if driver.task.is_finished() {
            driver.join().await?;
            bail!("{} exited early", driver.name);
        }
    }
    Ok(())
}

fn dump(stage: &Stage, address: SocketAddr) -> anyhow::Result<Vec<String>> {
    let mut command = Command::new("timeout");
    command.arg("30").arg(stage.cluster.postgres_bin().join("pg_dump"));
    let text = processes::output(command.args(["-t", "dumped", &stage.account.url(&[address])]), "pg_dump")?;
    // `\restrict` and `\unrestrict` have a random key.
    Ok(text.lines().filter(|line| !line.contains("restrict ")).map(str::to_owned).collect())
}

/// Like a GraphQL engine with row-level security: a pooled connection that is never tested, cached prepared
/// statements, and a setting for each transaction.
async fn engine(mut session: PlainSession, mut log: File, stop: PathBuf) -> anyhow::Result<()> {
    let client = &mut session.client;
    let set = client.prepare("SELECT set_config('app.client', $1, true)").await?;
    let insert = client.prepare("INSERT INTO proxied VALUES (current_setting('app.client'), $1)").await?;
    let mut number = 1;
    while !stop.exists() {
        match request(client, &set, &insert, number).await {
            Ok(()) => {
                writeln!(log, "{number}")?;
                number += 1;
            }
            Err(error) if error.code() == Some(&SqlState::T_R_SERIALIZATION_FAILURE) => {
                writeln!(log, "retry")?
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

async fn request(
    client: &mut Client,
    set: &Statement,
    insert: &Statement,
    number: i32,
) -> Result<(), tokio_postgres::Error> {
    let transaction = client.transaction().await?;
    transaction.execute(set, &[&"tokio-postgres"]).await?;
    transaction.execute(insert, &[&number]).await?;
    transaction.commit().await
}
