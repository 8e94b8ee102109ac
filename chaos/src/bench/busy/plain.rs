//! The baseline: a primary and two standbys without Regent, on the same disk. They use only Unix sockets, and a second
//! pgbench inserts the rows of the sessions.

use std::fs;
use std::io::Write;
use std::time::Duration;

use tokio::time::sleep;

use super::critical_path::CriticalPath;
use super::figures::Trial;
use super::stage::settle;
use super::{Args, PARAMETERS};
use crate::clock::now_ns;
use crate::cluster::processes;
use crate::cluster::run_dir::{Programs, RunDir};
use crate::demo::fault::HOME;
use crate::pgbench::Server;
use crate::pgbench::paced::{Paced, SIMPLE_UPDATE};
use crate::workload::irregular::CREATE_TABLE;

const CANDIDATE: usize = 1;
const OTHER_STANDBY: usize = 2;
/// It only names the sockets.
const PORT: u16 = 5432;
/// The time until Regent's nodes would vote.
const SILENCE: Duration = Duration::from_millis(400);
const INSERT: &str = "INSERT INTO orders(id) VALUES (txid_current());\n";

/// Dropping it kills the servers.
pub struct Servers {
    primary: Server,
    run: RunDir,
}

impl Servers {
    pub fn start(args: &Args) -> anyhow::Result<Servers> {
        let programs = Programs::find()?;
        let run = RunDir::create(&programs, 3)?;
        let user = run.user().cloned();
        let primary = Server { bin: programs.postgres_bin, socket_dir: run.region(HOME), port: PORT, user };
        let servers = Servers { primary, run };
        servers.execute(HOME, "initdb", "-U postgres --auth=trust --no-sync")?;
        servers.serve(HOME)?;
        servers.primary.prepare(args.scale)?;
        servers.primary.ask(CREATE_TABLE)?;
        servers.add_standby(OTHER_STANDBY)?;
        Ok(servers)
    }

    pub async fn trial(&self, args: &Args) -> anyhow::Result<Trial> {
        self.add_standby(CANDIDATE)?;
        settle(&self.primary)?;
        let updates = Paced::start(&self.run, &self.primary, SIMPLE_UPDATE, args.scale)?;
        let inserts = Paced::start(&self.run, &self.primary, INSERT, args.scale)?;
        sleep(Duration::from_secs(args.warm_up)).await;
        let pgbench_tps = Some(updates.finish()?.count() as f64 / args.warm_up as f64);
        inserts.finish()?;
        let mut critical_path = CriticalPath::since(now_ns());
        sleep(SILENCE).await;
        self.execute(CANDIDATE, "pg_ctl", "promote")?;
        // pg_ctl watches the control file, which changes just before the last message.
        sleep(SILENCE).await;
        self.execute(CANDIDATE, "pg_ctl", "stop -m immediate")?;
        let dir = self.run.region(CANDIDATE);
        critical_path.add_postgres(&fs::read_to_string(dir.join("postgres.log"))?);
        fs::remove_dir_all(dir.join("postgres"))?;
        Ok(Trial { pgbench_tps, critical_path, ..Trial::default() })
    }

    fn add_standby(&self, region: usize) -> anyhow::Result<()> {
        self.execute(region, "pg_basebackup", "-U postgres -R -c fast --no-sync --no-manifest")?;
        self.serve(region)
    }

    fn serve(&self, region: usize) -> anyhow::Result<()> {
        let dir = self.run.region(region);
        writeln!(
            processes::append(&dir.join("postgres/postgresql.conf"))?,
            "{PARAMETERS}wal_log_hints = on\nwal_keep_size = '32MB'\ndynamic_shared_memory_type = mmap\n\
             listen_addresses = ''\nunix_socket_directories = '{}'",
            dir.display()
        )?;
        self.execute(region, "pg_ctl", "start -l postgres.log")
    }

    /// Runs one of PostgreSQL's programs on a region's data directory.
    fn execute(&self, region: usize, program: &str, options: &str) -> anyhow::Result<()> {
        let mut command = processes::command(self.primary.bin.join(program), self.run.user());
        command.args(["-D", "postgres"]).args(options.split(' ')).current_dir(self.run.region(region));
        command.env("PGHOST", &self.primary.socket_dir).env("PGPORT", PORT.to_string()).env("LC_ALL", "C");
        processes::output(&mut command, &format!("{program} {options}")).map(drop)
    }
}
