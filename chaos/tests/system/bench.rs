//! Two servers of an operator, one node, and agents that can be started. All of them end with the test.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use regent_chaos::cluster::processes;
use regent_chaos::cluster::run_dir::{Programs, RunDir, give};
use regent_chaos::cluster::topology::{REGIONS, address, instance};
use regent_chaos::wait::Wait;

/// The region of the primary.
pub const EAST: usize = 0;
/// The region of its standby.
pub const WEST: usize = 1;
/// No condition here should need this long.
const PATIENCE: Duration = Duration::from_secs(90);

/// Where a server of the operator has its files.
pub struct Place {
    pub data: PathBuf,
    /// The directory of `postgresql.conf`.
    pub etc: PathBuf,
    pub sockets: PathBuf,
    /// The file for the server's output before its adoption.
    pub log: PathBuf,
    pub superuser: String,
    /// More lines for the table `[postgres]` of its agent.
    pub agent: String,
}

pub struct Bench {
    // The processes are dropped before the directory that they work in.
    agents: [Option<Child>; 2],
    node: Option<Child>,
    programs: Programs,
    run: RunDir,
    nodes: SocketAddr,
    ports: [u16; 2],
    places: [Place; 2],
}

impl Bench {
    /// The configuration of the primary is outside of its data directory.
    pub fn new() -> Bench {
        Bench::with(|region, dir| Place {
            data: dir.join("data"),
            etc: dir.join(if region == EAST { "etc" } else { "data" }),
            sockets: dir.to_owned(),
            log: dir.join("own.log"),
            superuser: "postgres".to_owned(),
            agent: String::new(),
        })
    }

    /// `place` gets a region and its directory.
    pub fn with(place: impl Fn(usize, &Path) -> Place) -> Bench {
        let programs = Programs::find().unwrap();
        let run = RunDir::create(&programs, 3).unwrap();
        let free = |region: usize| TcpListener::bind((address(region), 0)).unwrap().local_addr().unwrap();
        let nodes = free(EAST);
        let ports = [free(EAST).port(), free(WEST).port()];
        let places = [EAST, WEST].map(|region| place(region, &run.region(region)));
        let mut bench = Bench { agents: [None, None], node: None, programs, run, nodes, ports, places };
        bench.start_node("demo");
        for region in [EAST, WEST] {
            bench.write_agent(region, |config| config);
        }
        bench
    }

    /// Starts the only node of a new cluster.
    pub fn start_node(&mut self, cluster: &str) {
        let dir = self.run.region(EAST);
        let config = format!(
            "cluster = \"{cluster}\"\nnode = 1\nregion = \"{region}\"\nlisten = \"{nodes}\"\n\
             data_dir = \"{dir}/node-{cluster}\"\nmax_round_trip_ms = 100\n\n\
             [[peers]]\nid = 1\nregion = \"{region}\"\naddress = \"{nodes}\"\n",
            region = REGIONS[EAST],
            dir = dir.display(),
            nodes = self.nodes,
        );
        fs::write(dir.join("node.toml"), config).unwrap();
        let flag = dir.join("node.toml").display().to_string();
        self.node = Some(self.spawn(EAST, &self.run.program("regentd"), &["--config", &flag], "node.log"));
    }

    pub fn lose_node(&mut self) {
        processes::end(&mut self.node);
    }

    /// Moves the data of an instance and the record of its agent aside, so that it begins anew.
    pub fn set_aside(&self, region: usize) {
        for path in [self.data(region), self.dir(region).join("agent")] {
            fs::rename(&path, path.with_extension("aside")).unwrap();
        }
    }

    fn dir(&self, region: usize) -> PathBuf {
        self.run.region(region)
    }

    pub fn place(&self, region: usize) -> &Place {
        &self.places[region]
    }

    pub fn port(&self, region: usize) -> u16 {
        self.ports[region]
    }

    fn data(&self, region: usize) -> PathBuf {
        self.places[region].data.clone()
    }

    fn spawn(&self, region: usize, program: &Path, args: &[&str], log: &str) -> Child {
        let dir = self.dir(region);
        processes::spawn(program, args, &dir, &dir.join(log), self.run.user()).unwrap()
    }

    /// Makes a directory that belongs to PostgreSQL's user.
    pub fn make(&self, dir: &Path) {
        self.run.make(dir).unwrap();
    }

    fn command(&self, program: &Path) -> Command {
        let mut command = processes::command(program, self.run.user());
        command.current_dir("/").env("LC_ALL", "C");
        command
    }

    fn postgres_program(&self, name: &str) -> PathBuf {
        self.programs.postgres_bin.join(name)
    }

    /// Runs one of PostgreSQL's programs, which must succeed. Returns its output.
    pub fn run(&self, name: &str, args: &[&str]) -> String {
        let (status, said) = ended(self.command(&self.postgres_program(name)).args(args));
        assert_eq!(status, Some(0), "{name} {args:?}: {said}");
        said
    }

    /// Writes a file that belongs to PostgreSQL's user.
    pub fn write(&self, path: &Path, text: &str) {
        fs::write(path, text).unwrap();
        give(path, self.run.user()).unwrap();
    }

    /// Starts a primary with one row and a configuration outside of its data directory.
    pub fn make_primary(&self) {
        let Place { data, etc, .. } = self.place(EAST);
        self.run("initdb", &["-D", text(data), "-U", "postgres", "--auth=trust", "--no-sync", "-E", "UTF8"]);
        self.make(&etc.join("conf.d"));
        self.make(etc);
        self.write(&etc.join("conf.d/libraries.conf"), "shared_preload_libraries = 'auto_explain'\n");
        for name in ["pg_hba.conf", "pg_ident.conf"] {
            fs::rename(data.join(name), etc.join(name)).unwrap();
        }
        fs::remove_file(data.join("postgresql.conf")).unwrap();
        let more = "host replication all 127.0.0.0/8 trust\nhost all all 127.0.0.0/8 trust\n";
        let hba = fs::read_to_string(etc.join("pg_hba.conf")).unwrap() + more;
        self.write(&etc.join("pg_hba.conf"), &hba);
        let conf = format!(
            "# ours\ndata_directory = '{}'\nhba_file = '{etc}/pg_hba.conf'\nident_file = '{etc}/pg_ident.conf'\n\
             include_dir 'conf.d'\n{}",
            data.display(),
            self.own_conf(EAST),
            etc = etc.display(),
        );
        self.write(&etc.join("postgresql.conf"), &conf);
        let file = format!("config_file={}", etc.join("postgresql.conf").display());
        self.start_postgres(EAST, &["-c", &file, "-c", "max_connections=60"]);
        self.sql(EAST, "create table t (x int)");
        self.sql(EAST, "insert into t values (1)");
    }

    /// Turns on TLS with the default names of key and certificate, which are in the data directory.
    pub fn use_tls(&self, region: usize) {
        let [key, certificate] = ["server.key", "server.crt"].map(|name| self.data(region).join(name));
        let mut openssl = Command::new("openssl");
        openssl.args(["req", "-new", "-x509", "-days", "2", "-nodes", "-subj", "/CN=localhost"]);
        let (status, said) = ended(openssl.arg("-keyout").arg(&key).arg("-out").arg(&certificate));
        assert_eq!(status, Some(0), "openssl: {said}");
        for path in [key, certificate] {
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
            self.write(&path, &fs::read_to_string(&path).unwrap());
        }
        let conf = self.place(region).etc.join("postgresql.conf");
        self.write(&conf, &(fs::read_to_string(&conf).unwrap() + "ssl = on\n"));
    }

    /// Makes a standby as PostgreSQL's own documentation does.
    pub fn make_standby(&self) {
        let (data, from) = (self.data(WEST), format!("host={} port={}", address(EAST), self.ports[EAST]));
        let from = format!("{from} user=postgres application_name=west");
        self.run(
            "pg_basebackup",
            &["-D", text(&data), "-d", &from, "-R", "-C", "-S", "west", "-c", "fast", "--no-sync"],
        );
        self.write(&data.join("postgresql.conf"), &format!("max_connections = 60\n{}", self.own_conf(WEST)));
        let hba = fs::read_to_string(self.place(EAST).etc.join("pg_hba.conf")).unwrap();
        self.write(&data.join("pg_hba.conf"), &hba);
        self.write(&data.join("pg_ident.conf"), "");
        self.start_postgres(WEST, &[]);
        self.until("it streams", || self.sql(EAST, "select count(*) from pg_stat_replication") == "1");
    }

    fn own_conf(&self, region: usize) -> String {
        format!(
            "listen_addresses = '{}'\nport = {}\nunix_socket_directories = '{}'\nshared_buffers = 16MB\n\
             dynamic_shared_memory_type = mmap\n",
            address(region),
            self.ports[region],
            self.dir(region).display()
        )
    }

    pub fn start_postgres(&self, region: usize, args: &[&str]) {
        let Place { data, log, .. } = self.place(region);
        let args = [&["-D", text(data)], args].concat();
        // This test is its parent, but does not wait for it. It ends with all processes under the run's
        // directory.
        drop(self.spawn(region, &self.postgres_program("postgres"), &args, text(log)));
        self.until("it accepts", || self.try_sql(region, "select 1").is_ok());
    }

    pub fn stop_postgres(&self, region: usize) {
        let pid = self.postmaster(region);
        kill(Pid::from_raw(pid), Signal::SIGINT).unwrap();
        self.until("it has ended", || !self.data(region).join("postmaster.pid").exists());
    }

    pub fn try_sql(&self, region: usize, statement: &str) -> Result<String, String> {
        let mut command = self.command(&self.postgres_program("psql"));
        let (port, Place { sockets, superuser, .. }) = (self.ports[region].to_string(), self.place(region));
        command.args(["-XqAt", "-U", superuser, "-d", "postgres", "-p", &port]);
        command.args(["-h", text(sockets), "-c", statement]);
        match ended(&mut command) {
            (Some(0), said) => Ok(said.trim().to_owned()),
            (_, said) => Err(said),
        }
    }

    pub fn sql(&self, region: usize, statement: &str) -> String {
        self.try_sql(region, statement).unwrap_or_else(|error| panic!("{statement}: {error}"))
    }

    pub fn postmaster(&self, region: usize) -> i32 {
        let text = fs::read_to_string(self.data(region).join("postmaster.pid")).unwrap();
        text.lines().next().unwrap().trim().parse().unwrap()
    }

    /// Identifies the data directory. A clone would replace it.
    pub fn identity_of_data(&self, region: usize) -> u64 {
        fs::metadata(self.data(region)).unwrap().ino()
    }

    /// The operator's configuration.
    pub fn conf(&self, region: usize) -> String {
        fs::read_to_string(self.place(region).etc.join("postgresql.conf")).unwrap()
    }

    pub fn auto(&self, region: usize) -> String {
        fs::read_to_string(self.data(region).join("postgresql.auto.conf")).unwrap()
    }

    pub fn write_agent(&self, region: usize, change: impl FnOnce(String) -> String) {
        let dir = self.dir(region);
        let config = format!(
            "cluster = \"demo\"\ngroup = \"orders\"\ninstance = \"{instance}\"\nregion = \"{region}\"\n\
             state_dir = \"{dir}/agent\"\n\n[[nodes]]\nid = 1\naddress = \"{node}\"\n\n[postgres]\nbin_dir = \"{bin}\"\n\
             data_dir = \"{data}\"\nlisten_address = \"{ip}\"\nport = {port}\n\
             socket_dir = \"{dir}/agent.socket\"\n\
             gate_library = \"{gate}\"\nrun_dir = \"{lease}\"\nlog_file = \"{dir}/postgres.log\"\n{more}",
            instance = instance(region),
            region = REGIONS[region],
            dir = dir.display(),
            data = self.data(region).display(),
            more = self.place(region).agent,
            node = self.nodes,
            bin = self.programs.postgres_bin.display(),
            ip = address(region),
            port = self.ports[region],
            gate = self.run.gate().display(),
            lease = self.run.lease_dir(region).display(),
        );
        self.write(&dir.join("agent.toml"), &change(config));
    }

    /// Runs a command of `regent-agent`. Returns its exit code and its output.
    pub fn run_agent(&self, region: usize, args: &[&str]) -> (Option<i32>, String) {
        let config = self.dir(region).join("agent.toml");
        let mut command = self.command(&self.run.program("regent-agent"));
        command.args(args).arg("--config").arg(config);
        ended(&mut command)
    }

    /// Runs a command of `regent-agent` that must end with `code`. Returns its output.
    pub fn agent(&self, code: i32, region: usize, args: &[&str]) -> String {
        let (status, said) = self.run_agent(region, args);
        assert_eq!(status, Some(code), "regent-agent {args:?} said:\n{said}");
        eprintln!("regent-agent {args:?}\n{said}");
        said
    }

    pub fn start_agent(&mut self, region: usize) {
        let config = self.dir(region).join("agent.toml");
        let program = self.run.program("regent-agent");
        self.agents[region] = Some(self.spawn(region, &program, &["--config", text(&config)], "agent.log"));
    }

    pub fn stop_agent(&mut self, region: usize) {
        let mut agent = self.agents[region].take().unwrap();
        kill(Pid::from_raw(agent.id() as i32), Signal::SIGTERM).unwrap();
        agent.wait().unwrap();
    }

    /// Kills the server and its agent, as a crash of their machine does.
    pub fn crash(&mut self, region: usize) {
        // The agent first: it would start the server again.
        let mut agent = self.agents[region].take().unwrap();
        agent.kill().unwrap();
        agent.wait().unwrap();
        kill(Pid::from_raw(self.postmaster(region)), Signal::SIGKILL).unwrap();
    }

    /// Runs `regent`, which waits until the node answers. It must end with `code`.
    pub fn regent(&self, code: i32, args: &[&str]) -> String {
        let mut command = self.command(&self.run.program("regent"));
        let (status, said) = ended(command.args(args).env("REGENT_ENDPOINTS", self.nodes.to_string()));
        assert_eq!(status, Some(code), "regent {args:?} said:\n{said}");
        said
    }

    /// The first standby of the succession. (The forecast cannot replace this: it assumes the loss of the
    /// primary's region, and the only node is there.)
    pub fn heir(&self) -> Option<String> {
        let mut command = self.command(&self.run.program("regent"));
        command.args(["status", "-o", "json"]).env("REGENT_ENDPOINTS", self.nodes.to_string());
        let status: serde_json::Value = serde_json::from_slice(&command.output().unwrap().stdout).ok()?;
        Some(status["groups"][0]["succession"][0].as_str()?.to_owned())
    }

    pub fn until(&self, what: &str, holds: impl Fn() -> bool) {
        if let Err(error) = Wait::up_to(PATIENCE).block_until(what, || Ok(holds())) {
            panic!("{error}; files in {}", self.run.path().display());
        }
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.run.keep();
        }
        let _ = processes::kill_all_under(self.run.path());
        self.agents.iter_mut().chain([&mut self.node]).for_each(processes::end);
    }
}

pub fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn ended(command: &mut Command) -> (Option<i32>, String) {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    (output.status.code(), processes::printed(&output))
}
