//! A primary that was there before Regent, with Debian's defaults: TLS, and the superuser only on the socket.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use regent_proto::transport::TlsMode;

use super::Cluster;
use super::certificates::Caller;
use super::config::ARCHIVE;
use super::running::Process;
use super::superuser::psql;
use super::topology::REGIONS;
use crate::cluster::{processes, run_dir};

const HBA: &str = "local all postgres peer\nlocal all all peer\nhost all all 127.0.0.1/32 scram-sha-256\n\
    local replication all peer\nhost replication all 127.0.0.1/32 scram-sha-256\n";

/// All settings of a server, also those for roles and databases, each with a name.
const SETTINGS: &str = "select name, setting from pg_settings union all \
    select concat('for role ', setrole, ' in database ', setdatabase), setconfig::text from pg_db_role_setting";

impl Cluster {
    /// Makes the server of a region, which its agent adopts later ([`Cluster::adopt`]).
    pub(super) fn make_own_server(&self, region: usize) -> anyhow::Result<()> {
        let data = self.durable(region).join("postgres");
        let path = data.display().to_string();
        let auth = ["--auth-local=peer", "--auth-host=scram-sha-256"];
        self.run_of_postgres(
            "initdb",
            &["-D", &path, "-U", "postgres", auth[0], auth[1], "--no-sync", "-E", "UTF8"],
        )?;
        // Debian keeps configuration and certificates outside of the data directory. A copy does not get them.
        let etc = self.etc(region);
        self.run.make(&etc)?;
        let files = self.certificates.files(Caller::Agent(region), TlsMode::Required);
        let [certificate, key] = ["server.crt", "server.key"].map(|name| etc.join(name));
        self.give(&certificate, &fs::read_to_string(&files.cert)?)?;
        self.give(&key, &fs::read_to_string(&files.key)?)?;
        let (address, network) = (self.postgres(region), self.network.networks());
        // An operator lets other machines in.
        let hba = format!(
            "{HBA}host all all {network} scram-sha-256\nhost replication all {network} scram-sha-256\n"
        );
        self.give(&data.join("pg_hba.conf"), &hba)?;
        let conf = fs::read_to_string(data.join("postgresql.conf"))?;
        fs::remove_file(data.join("postgresql.conf"))?;
        let own = format!(
            "data_directory = '{path}'\nhba_file = '{path}/pg_hba.conf'\nident_file = '{path}/pg_ident.conf'\n\
             listen_addresses = '{}'\nport = {}\nunix_socket_directories = '{}'\nssl = on\nssl_cert_file = '{}'\n\
             ssl_key_file = '{}'\nshared_buffers = 32MB\ndynamic_shared_memory_type = mmap\nwal_keep_size = 32MB\n\
             min_wal_size = 32MB\n{ARCHIVE}",
            address.ip(),
            address.port(),
            self.run.region(region).display(),
            certificate.display(),
            key.display(),
        );
        self.give(&etc.join("postgresql.conf"), &(conf + &own))
    }

    /// The directory with the configuration of an adopted server.
    pub(super) fn etc(&self, region: usize) -> PathBuf {
        self.run.region(region).join("etc")
    }

    pub fn awaits_adoption(&self, region: usize) -> bool {
        self.regions[region].awaits_adoption
    }

    /// Lets the agent of a region adopt the server there, and starts the agent. The group must exist.
    pub fn adopt(&mut self, region: usize) -> anyhow::Result<()> {
        let dir = self.run.region(region);
        let program = self.run.program_of(region, "regent-agent");
        let mut command: Command = self.network.command(region, &program, self.run.user())?;
        command.args(["adopt", "--config"]).arg(dir.join("agent.toml")).current_dir(&dir);
        command.arg("--postgresql-conf").arg(self.etc(region).join("postgresql.conf"));
        if let Some(shim) = &self.regions[region].shim {
            command.envs(shim.environment());
        }
        let output = command.output().context("cannot run regent-agent adopt")?;
        let words = processes::printed(&output);
        ensure!(output.status.success(), "adopting the server of {}: {words}", REGIONS[region]);
        self.regions[region].awaits_adoption = false;
        self.start_process(region, Process::Agent)
    }

    /// Writes a file that belongs to PostgreSQL's user, and that nobody else can read.
    fn give(&self, path: &Path, text: &str) -> anyhow::Result<()> {
        fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))?;
        fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
        Ok(run_dir::give(path, self.run.user())?)
    }
}

/// A plain PostgreSQL of somebody else in a region.
pub struct Neighbour {
    pub region: usize,
    pub address: std::net::SocketAddr,
    pub(crate) dir: PathBuf,
}

impl Neighbour {
    /// Makes and starts it. It ends with the cluster.
    pub fn start(cluster: &Cluster, region: usize) -> anyhow::Result<Neighbour> {
        Neighbour::start_with(cluster, region, "trust", "")
    }

    /// The same with an authentication method for the network, and further lines of its configuration.
    pub fn start_with(
        cluster: &Cluster,
        region: usize,
        method: &str,
        settings: &str,
    ) -> anyhow::Result<Neighbour> {
        let (dir, address) = (cluster.run.region(region).join("neighbour"), cluster.free_address(region)?);
        let data = dir.display().to_string();
        cluster.run_of_postgres(
            "initdb",
            &["-D", &data, "-U", "postgres", "--auth=trust", "--no-sync", "-E", "UTF8"],
        )?;
        let network = cluster.network.networks();
        cluster.give(
            &dir.join("pg_hba.conf"),
            &format!("local all all trust\nhost all all {network} {method}\n"),
        )?;
        let own = format!(
            "listen_addresses = '{}'\nport = {}\nunix_socket_directories = '{data}'\nshared_buffers = 16MB\n\
             dynamic_shared_memory_type = mmap\nfsync = off\nlogging_collector = off\n{settings}",
            address.ip(),
            address.port(),
        );
        let conf = fs::read_to_string(dir.join("postgresql.conf"))?;
        cluster.give(&dir.join("postgresql.conf"), &(conf + &own))?;
        let program = cluster.postgres_bin().join("postgres");
        let mut command = cluster.network.command(region, &program, cluster.run.user())?;
        command.args(["-D", &data]);
        let log = cluster.run.region(region).join("neighbour.log");
        processes::spawn_command(command, &dir, processes::append(&log)?, cluster.run.user())?;
        Ok(Neighbour { region, address, dir })
    }

    /// Its files of configuration and its settings, each by its name in words.
    pub fn state(&self, cluster: &Cluster) -> anyhow::Result<BTreeMap<String, String>> {
        let mut state = BTreeMap::new();
        for entry in fs::read_dir(&self.dir)? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if !name.contains("postmaster") && path.is_file() {
                let text = String::from_utf8_lossy(&fs::read(&path)?).into_owned();
                state.insert(format!("the file {name}"), text);
            }
        }
        let mut psql = psql(cluster, self.region, SETTINGS);
        // Of two options, the later one counts.
        psql.arg("-h").arg(&self.dir).args(["-p", &self.address.port().to_string()]);
        let settings = processes::output(&mut psql, "psql")?;
        for (name, value) in settings.lines().filter_map(|line| line.split_once('|')) {
            state.insert(format!("the setting {name}"), value.to_owned());
        }
        Ok(state)
    }
}
