//! The site of pglogical: a mesh of plain servers in which the last update wins.

use super::results::Results;
use super::site::{METER, Site, schema};
use super::{LINK_TICK, Settings, Setup, System, cases};
use crate::cluster::network::free_port;
use crate::cluster::processes;
use crate::cluster::run_dir::{Programs, RunDir};
use crate::cluster::topology::{REGIONS, RoundTrips, address};
use crate::union::stage::{ALL, UNION, until};
use crate::wan::relays::{LinkSpec, Relays};
use anyhow::{Context, ensure};
use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;

pub const ADD_TABLES: &str = "select pglogical.replication_set_add_all_tables('default', '{public}')";
/// Those of Regent's servers in the harness, and then pglogical's own.
const PARAMETERS: &str = "
wal_level = logical
wal_log_hints = on
wal_keep_size = 32MB
min_wal_size = 32MB
dynamic_shared_memory_type = mmap
track_commit_timestamp = on
autovacuum_naptime = 10s
shared_preload_libraries = pglogical
pglogical.conflict_resolution = last_update_wins
pglogical.conflict_log_level = debug1
";
const HBA: &str =
    "local all all trust\nlocal replication all trust\nhost all all 127.0.0.0/8 scram-sha-256\n";

/// Dropping it ends the servers.
struct Mesh {
    site: Site,
    servers: Vec<SocketAddr>,
    relays: Relays,
    run: RunDir,
}

pub async fn measure(
    setup: Setup,
    round_trips: RoundTrips,
    settings: &Settings,
    results: &mut Results,
) -> anyhow::Result<()> {
    let mut mesh = Mesh::new()?;
    let outcome = Box::pin(async {
        for region in ALL {
            mesh.start_primary(region)?;
            if setup == Setup::Standbys {
                mesh.start_standby(region)?;
            }
            let ids = format!("alter sequence entry_id_seq increment 64 restart {}", region + 1);
            mesh.site.client(region, "shop").await?.batch_execute(&(schema(settings.rows) + &ids)).await?;
        }
        mesh.subscribe(round_trips).await?;
        Box::pin(cases::run(&mesh.site, setup, settings, results)).await
    })
    .await;
    if outcome.is_err() {
        mesh.run.keep();
    }
    outcome.with_context(|| format!("logs are in {}", mesh.run.path().display()))
}

impl Mesh {
    fn new() -> anyhow::Result<Mesh> {
        let programs = Programs::find()?;
        let mut pg_config = processes::command(programs.postgres_bin.join("pg_config"), None);
        let library =
            format!("{}/pglogical.so", processes::output(pg_config.arg("--pkglibdir"), "pg_config")?.trim());
        ensure!(
            fs::exists(&library)?,
            "{library} is missing: run `./deploy/setup --bench`, or pass `--systems regent`"
        );
        let run = RunDir::create(&programs, ALL.len())?;
        let mut taken = BTreeSet::new();
        let servers = ALL.iter().map(|region| free_port(address(*region), &mut taken));
        let servers = servers.collect::<anyhow::Result<Vec<_>>>()?;
        let site = Site {
            system: System::Pglogical,
            hosts: servers.iter().map(SocketAddr::to_string).collect(),
            password: rand::random(),
            dir: run.path().to_owned(),
            postgres_bin: programs.postgres_bin,
        };
        let relays = Relays::start()?;
        relays.set_tick(LINK_TICK);
        Ok(Mesh { site, servers, relays, run })
    }

    /// Runs a program of PostgreSQL in a region's directory. A client reaches the primary there.
    fn tool(&self, region: usize, program: &str, arguments: &[&str]) -> anyhow::Result<()> {
        let dir = self.run.region(region);
        let mut command = processes::command(self.site.postgres_bin.join(program), self.run.user());
        command.args(arguments).current_dir(&dir).env_clear().env("PGUSER", "postgres");
        command.env("PGHOST", dir.join("primary")).env("PGPORT", self.servers[region].port().to_string());
        processes::output(&mut command, &format!("{program} in {}", REGIONS[region])).map(drop)
    }

    fn start_primary(&self, region: usize) -> anyhow::Result<()> {
        self.tool(
            region,
            "initdb",
            &["--no-sync", "--data-checksums", "-EUTF8", "--locale=C.UTF-8", "-Upostgres", "primary"],
        )?;
        let data = self.run.region(region).join("primary");
        let mut conf = fs::read_to_string(data.join("postgresql.conf"))? + PARAMETERS;
        // Only newer minor versions have this parameter.
        if conf.contains("output_plugin_libraries") {
            conf += "output_plugin_libraries = pglogical_output\n";
        }
        fs::write(data.join("postgresql.conf"), conf)?;
        fs::write(data.join("pg_hba.conf"), HBA)?;
        self.start_server(region, "primary", &self.servers[region].ip().to_string())?;
        let roles = format!("create role app login password 'app'; {}", self.site.create_meter());
        let database = format!("create database {UNION} owner app");
        self.tool(region, "psql", &["-X", "-vON_ERROR_STOP=1", "-c", &roles, "-c", &database])
    }

    fn start_standby(&self, region: usize) -> anyhow::Result<()> {
        self.tool(
            region,
            "pg_basebackup",
            &["-Dstandby", "-R", "-cfast", "--no-sync", "--create-slot", "--slot=standby"],
        )?;
        // The copy includes the lock file of the primary's socket.
        let lock = format!("standby/.s.PGSQL.{}.lock", self.servers[region].port());
        fs::remove_file(self.run.region(region).join(lock))?;
        self.start_server(region, "standby", "")
    }

    /// Its socket is in the data directory, which only its owner may enter.
    fn start_server(&self, region: usize, name: &str, listen: &str) -> anyhow::Result<()> {
        let options = format!("-h '{listen}' -k .");
        self.tool(region, "pg_ctl", &["start", "-D", name, "-l", &format!("{name}.log"), "-o", &options])
    }

    async fn subscribe(&self, round_trips: RoundTrips) -> anyhow::Result<()> {
        let meters = self.site.meters().await?;
        for (region, meter) in meters.iter().enumerate() {
            let dsn = self.dsn(self.servers[region]);
            let node = format!(
                "create extension pglogical; select pglogical.create_node('n{region}', '{dsn}'); {ADD_TABLES}"
            );
            meter.batch_execute(&node).await?;
        }
        for (region, meter) in meters.iter().enumerate() {
            for origin in ALL.into_iter().filter(|origin| *origin != region) {
                let dsn = self.dsn(self.link(region, origin, round_trips)?);
                let subscription = format!(
                    "select pglogical.create_subscription('s{origin}_{region}', '{dsn}', synchronize_data => false, forward_origins => '{{}}')"
                );
                meter.batch_execute(&subscription).await?;
            }
        }
        let streams = "select from pg_stat_replication where state = 'streaming' and usename = current_user";
        for meter in &meters {
            until("the subscriptions stream", async || {
                let count = meter.query(streams, &[]).await?.len();
                ensure!(count == ALL.len() - 1, "{count} do");
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    fn link(&self, from: usize, to: usize, round_trips: RoundTrips) -> std::io::Result<SocketAddr> {
        let target = self.servers[to];
        if round_trips.longest_ms() == 0 {
            return Ok(target);
        }
        let round_trip = round_trips.between(from, to);
        self.relays.link(LinkSpec {
            from: REGIONS[from].into(),
            to: REGIONS[to].into(),
            listen: address(from),
            target,
            round_trip,
        })
    }

    fn dsn(&self, server: SocketAddr) -> String {
        format!(
            "host={} port={} user={METER} password={} dbname={UNION}",
            server.ip(),
            server.port(),
            self.site.password
        )
    }
}
