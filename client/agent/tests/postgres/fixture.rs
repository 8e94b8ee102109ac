//! Servers for one test, on free ports and in one directory. All are gone when the test ends, in whatever
//! way.

use std::future::Future;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use regent_agent::postgres::*;
use regent_test_support::server::{lasting_dir, run};
use tokio::sync::OnceCell;
use tokio_postgres::types::FromSqlOwned;

mod support;

pub use support::*;

/// Longer than any condition in these tests should take.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// With these parameters, a server soon removes WAL that no slot keeps.
pub const LITTLE_WAL: [(&str, &str); 3] =
    [("wal_keep_size", "0"), ("min_wal_size", "32MB"), ("max_wal_size", "32MB")];

/// One directory, with the servers in it.
pub struct Bench {
    dir: tempfile::TempDir,
    /// Changes the settings of every server.
    change: Box<dyn Fn(Settings) -> Settings + Send + Sync>,
}

impl Bench {
    pub fn new() -> Self {
        Bench::with(|settings| settings)
    }

    pub fn with(change: impl Fn(Settings) -> Settings + Send + Sync + 'static) -> Self {
        let dir = tempfile::Builder::new().prefix("rg").tempdir().unwrap();
        // PostgreSQL runs as another user when the test runs as root.
        set_mode(dir.path(), 0o755);
        Bench { dir, change: Box::new(change) }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn settings(&self, name: &str) -> Settings {
        let mut settings = settings_in(self.dir.path(), name);
        settings.bin_dir = std::env::var_os("REGENT_PG_BIN").map(PathBuf::from);
        settings.parameters.insert("shared_buffers".into(), "16MB".into());
        // A killed server leaves its other kinds of shared memory behind.
        settings.parameters.insert("dynamic_shared_memory_type".into(), "mmap".into());
        settings.parameters.insert("max_connections".into(), "20".into());
        (self.change)(settings)
    }

    pub fn settings_with(&self, name: &str, parameters: &[(&str, &str)]) -> Settings {
        with_parameters(self.settings(name), parameters)
    }

    pub fn server(&self, name: &str) -> Server {
        Server::new(self.settings(name)).unwrap()
    }

    pub async fn initialised(&self, name: &str) -> Server {
        let server = self.server(name);
        server.initialise().await.unwrap();
        server
    }

    pub async fn primary(&self, name: &str) -> Server {
        new_primary(self.settings(name)).await
    }

    /// A running standby that streams.
    pub async fn standby(&self, name: &str, upstream: &Server) -> Server {
        let server = new_copy(self.settings(name), upstream).await;
        start_copy(&server, upstream).await;
        server
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        // Every data directory is below this one, and every process works in its data directory.
        kill_all_below(self.dir.path());
        let deadline = Instant::now() + Duration::from_secs(5);
        while !processes_below(self.dir.path()).is_empty() && Instant::now() < deadline {
            std::thread::yield_now();
        }
    }
}

pub fn with_parameters(mut settings: Settings, parameters: &[(&str, &str)]) -> Settings {
    for (name, value) in parameters {
        settings.parameters.insert((*name).into(), (*value).into());
    }
    settings
}

/// Makes a new database cluster, and starts it as a primary.
pub async fn start_new(settings: Settings) -> Server {
    let server = Server::new(settings).unwrap();
    server.initialise().await.unwrap();
    start_primary(&server).await;
    server
}

/// A running primary with one table.
pub async fn new_primary(settings: Settings) -> Server {
    let server = start_new(settings).await;
    sql(&server, "create table t (x int)").await;
    server
}

/// A running primary that shows which library is preloaded, and with which lease file. Any library will do as its gate,
/// and every server has this one.
pub async fn with_gate(bench: &Bench) -> Server {
    let gate = Gate { library: "plpgsql".into(), lease_file: bench.path("lease") };
    start_new(Settings { gate: Some(gate), ..bench.settings("a") }).await
}

pub async fn new_copy(settings: Settings, upstream: &Server) -> Server {
    let server = Server::new(settings).unwrap();
    server.clone_from(&at(upstream), &mut |_| ()).await.unwrap();
    server
}

/// A standby that streams, but still under the name of a copy.
pub async fn new_standby(settings: Settings, upstream: &Server) -> Server {
    let server = new_copy(settings, upstream).await;
    start_standby(&server, upstream).await;
    server
}

/// The primary `a`. It ends with the bench.
pub async fn lone_primary() -> (Bench, Server) {
    // `initdb` takes longer than most tests, so all these primaries are copies with one system identifier.
    static TEMPLATE: OnceCell<PathBuf> = OnceCell::const_new();
    let bench = Bench::new();
    let template = TEMPLATE.get_or_init(initialise_template).await;
    run(Command::new("cp").arg("-a").arg(template).arg(bench.path("a")));
    let a = bench.server("a");
    start_primary(&a).await;
    sql(&a, "create table t (x int)").await;
    (bench, a)
}

async fn initialise_template() -> PathBuf {
    let bench = Bench::new();
    bench.initialised("a").await;
    let template = lasting_dir().join("data");
    std::fs::rename(bench.path("a"), &template).unwrap();
    template
}

/// The primary `a` and its standby `b`. They end with the bench.
pub async fn primary_and_standby() -> (Bench, Server, Server) {
    let (bench, a) = lone_primary().await;
    let b = bench.standby("b", &a).await;
    (bench, a, b)
}

pub async fn start_primary(server: &Server) {
    server.start(&Role::Primary).await.unwrap();
    accepts(server).await;
}

pub async fn start_standby(server: &Server, upstream: &Server) {
    server.start(&Role::Standby { upstream: Some(at(upstream)) }).await.unwrap();
    streams_from(server, upstream).await;
}

/// Starts a new copy as its agent would: it streams under its own name once it is consistent.
pub async fn start_copy(server: &Server, upstream: &Server) {
    server.start(&Role::Standby { upstream: Some(at(upstream)) }).await.unwrap();
    accepts(server).await;
    server.follow(&at(upstream)).await.unwrap();
    // The stream under the name of a copy is still there for a moment, and then there is none.
    streams_as(upstream, &server.settings().instance).await;
    streams_from(server, upstream).await;
}

pub async fn promote(server: &Server) {
    server.promote().await.unwrap();
    becomes_primary(server).await;
}

pub async fn kill_server(server: &Server) {
    kill_now(server.observe().await.pid.unwrap());
    server.wait_exit().await;
}

/// An empty directory of PostgreSQL's user.
pub fn directory(bench: &Bench, name: &str) -> PathBuf {
    let path = bench.path(name);
    std::fs::create_dir(&path).unwrap();
    give_to_postgres(&path);
    path
}

/// A directory on tmpfs, as a lease file needs it.
pub fn in_memory() -> tempfile::TempDir {
    tempfile::Builder::new().prefix("rg").tempdir_in("/dev/shm").unwrap()
}

pub fn set_mode(path: impl AsRef<Path>, mode: u32) {
    std::fs::set_permissions(path, PermissionsExt::from_mode(mode)).unwrap();
}

pub fn give_to_postgres(path: &Path) {
    if let Some(RunAs { uid, gid }) = ordinary_user() {
        std::os::unix::fs::chown(path, Some(uid), Some(gid)).unwrap();
    }
}

pub fn processes_below(dir: &Path) -> Vec<i32> {
    let processes = std::fs::read_dir("/proc").unwrap().flatten();
    processes
        .filter_map(|entry| {
            let pid = entry.file_name().to_str()?.parse().ok()?;
            let cwd = std::fs::read_link(entry.path().join("cwd")).ok()?;
            cwd.starts_with(dir).then_some(pid)
        })
        .collect()
}

pub fn as_ordinary_user(program: impl AsRef<Path>) -> Command {
    let mut command = Command::new(program.as_ref());
    if let Some(RunAs { uid, gid }) = ordinary_user() {
        command.uid(uid).gid(gid);
    }
    command.current_dir("/");
    command
}

/// The path of one of PostgreSQL's programs.
pub fn program(of: &Server, name: &str) -> PathBuf {
    let bin_dir = || {
        let said = Command::new("pg_config").arg("--bindir").output().unwrap();
        PathBuf::from(String::from_utf8(said.stdout).unwrap().trim())
    };
    of.settings().bin_dir.clone().unwrap_or_else(bin_dir).join(name)
}

/// Polls for a value, so that no sleep can be too short.
pub async fn until_some<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(found) = look().await {
            return found;
        }
        assert!(Instant::now() < deadline, "waited in vain until {what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

pub async fn until<F: Future<Output = bool>>(what: &str, mut holds: impl FnMut() -> F) {
    until_some(what, async || holds().await.then_some(())).await;
}

/// Each look at a starting server forks a backend, which takes CPU time from all servers. So a refusal costs a pause.
async fn observe_gently(server: &Server) -> Observation {
    let seen = server.observe().await;
    if !seen.accepting {
        tokio::time::sleep(Duration::from_millis(30)).await;
    }
    seen
}

pub async fn accepts(server: &Server) {
    until("it accepts", || async { observe_gently(server).await.accepting }).await;
}

/// A busy machine may not answer in time. This means not yet, and is no failure.
pub async fn becomes_primary(server: &Server) {
    until("it is primary", || async { matches!(server.in_recovery().await, Ok(false)) }).await;
}

pub async fn appears_in(file: &Path, words: &str) {
    until(words, || async { std::fs::read_to_string(file).unwrap().contains(words) }).await;
}

/// Waits until a standby streams from the server under this name.
pub async fn streams_as(upstream: &Server, name: &str) {
    until(&format!("{name} streams"), || async {
        let standbys = upstream.observe().await.standbys;
        standbys.iter().any(|one| one.application_name == name && one.state == "streaming")
    })
    .await;
}

pub async fn streams_from(server: &Server, upstream: &Server) {
    until("it streams", || async {
        let from = observe_gently(server).await.streaming_from;
        from.is_some_and(|from| from.status == "streaming" && from.port == upstream.settings().port)
    })
    .await;
}

pub async fn sql(server: &Server, statement: &str) {
    connect(server).await.batch_execute(statement).await.unwrap();
}

/// Sets a parameter with `ALTER SYSTEM`, and reloads.
pub async fn reconfigure(server: &Server, assignment: &str) {
    sql(server, &format!("alter system set {assignment}")).await;
    sql(server, "select pg_reload_conf()").await;
}

pub async fn value<T: FromSqlOwned>(server: &Server, query: &str) -> T {
    connect(server).await.query_one(query, &[]).await.unwrap().get(0)
}

pub async fn shown(server: &Server, parameter: &str) -> String {
    value(server, &format!("show {parameter}")).await
}

pub async fn count(server: &Server) -> i64 {
    value(server, "select count(*) from t").await
}

/// Waits until the server shows this number of rows.
pub async fn shows_rows(server: &Server, rows: i64) {
    until("the rows are there", || async { count(server).await == rows }).await;
}

pub async fn cluster(server: &Server) -> Cluster {
    match server.directory().await.unwrap() {
        Directory::Cluster(cluster) => cluster,
        other => panic!("expected a cluster, got {other:?}"),
    }
}

pub fn send_signal(pid: i32, signal: Signal) {
    kill(Pid::from_raw(pid), signal).unwrap();
}

pub fn kill_now(pid: i32) {
    send_signal(pid, Signal::SIGKILL);
}

pub fn kill_all_below(dir: &Path) {
    for pid in processes_below(dir) {
        let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
    }
}
