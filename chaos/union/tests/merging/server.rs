//! A PostgreSQL on a Unix socket, which ends with its test.

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, Uid, User, chown};
use std::ffi::OsStr;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::sync::OnceCell;
use tokio_postgres::{Client, Config, NoTls};

/// An archive of the directory `data`, because `initdb` takes longer than most tests.
static EMPTY_CLUSTER: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let dir = directory();
    let options = ["-N", "-A", "trust", "-U", "postgres", "-E", "UTF8", "--locale=C"];
    output(program("initdb").args(options).arg(dir.path().join("data")));
    output(as_user("tar").arg("-cC").arg(dir.path()).arg("data"))
});

/// The gate changes roles, records writes and captures schema changes.
static GATE: LazyLock<PathBuf> = LazyLock::new(|| {
    let dir = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("gate");
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/build-gate");
    output(Command::new(script).arg(&dir).env("GATE_CFLAGS", "-Werror"));
    dir.join("regent_gate.so")
});

pub struct Server {
    postmaster: Child,
    dir: TempDir,
    /// For each region, a database with its schema `regent`. A copy is cheaper than an installation.
    pub templates: OnceCell<Vec<String>>,
}

impl Server {
    /// `None` if the PostgreSQL is too old for a union.
    pub async fn start() -> Option<Server> {
        let dir = directory();
        let data = dir.path().join("data");
        let mut tar = as_user("tar").arg("-xC").arg(dir.path()).stdin(Stdio::piped()).spawn().unwrap();
        tar.stdin.take().unwrap().write_all(&EMPTY_CLUSTER).unwrap();
        assert!(tar.wait().unwrap().success());
        if std::fs::read_to_string(data.join("PG_VERSION")).unwrap().trim().parse::<u32>().unwrap() < 15 {
            println!("skipped: a union needs PostgreSQL 15");
            return None;
        }
        // The server's user may be unable to read the build directory. With the mark, commits need no lease.
        let gate = dir.path().join("regent_gate.so");
        std::fs::copy(&*GATE, &gate).unwrap();
        std::fs::write(data.join("regent.restored"), "").unwrap();
        let mut command = program("postgres");
        command.arg("-c").arg(format!("shared_preload_libraries={}", gate.display()));
        command.arg("-D").arg(&data).arg("-k").arg(dir.path()).args([
            "-h",
            "",
            "-F",
            "-c",
            "wal_level=logical",
            "-c",
            "shared_buffers=32MB",
            "-c",
            "autovacuum=off",
        ]);
        let server = Server {
            postmaster: command.stderr(Stdio::null()).spawn().unwrap(),
            dir,
            templates: OnceCell::new(),
        };
        let deadline = Instant::now() + Duration::from_secs(60);
        while server.config("postgres").connect(NoTls).await.is_err() {
            assert!(Instant::now() < deadline, "PostgreSQL does not start");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Some(server)
    }

    fn config(&self, database: &str) -> Config {
        let mut config = Config::new();
        config.host_path(self.dir.path()).user("postgres").dbname(database).application_name("test");
        config
    }

    pub async fn connect(&self, database: &str) -> Client {
        let (client, connection) = self.config(database).connect(NoTls).await.unwrap();
        tokio::spawn(connection);
        client
    }

    /// Makes a database with a dump of another one.
    pub fn dump_into(&self, from: &str, to: &str) {
        self.dump_with(&[], from, to);
    }

    pub fn dump_with(&self, options: &[String], from: &str, to: &str) {
        let source: Vec<&str> = options.iter().map(String::as_str).chain([from]).collect();
        let dump = self.dir.path().join("dump.sql");
        let steps: [(&str, &[&str]); 2] =
            [("pg_dump", &source), ("psql", &["-Xq", "-v", "ON_ERROR_STOP=1", to])];
        for (name, args) in steps {
            output(
                program(name)
                    .env("PGOPTIONS", "-c session_replication_role=replica -c regent_union.is_restoring=on")
                    .args(["-U", "postgres", "-h"])
                    .arg(self.dir.path())
                    .arg("-f")
                    .arg(&dump)
                    .args(args),
            );
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = kill(Pid::from_raw(self.postmaster.id() as i32), Signal::SIGQUIT);
        let _ = self.postmaster.wait();
    }
}

fn directory() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    if let Some(user) = user() {
        chown(dir.path(), Some(user.uid), Some(user.gid)).unwrap();
    }
    dir
}

fn output(command: &mut Command) -> Vec<u8> {
    let ran = command.output().unwrap();
    assert!(ran.status.success(), "{command:?}: {}", String::from_utf8_lossy(&ran.stderr));
    ran.stdout
}

/// PostgreSQL does not run as root.
fn user() -> Option<User> {
    Uid::effective().is_root().then(|| User::from_name("postgres").unwrap().unwrap())
}

fn program(name: &str) -> Command {
    let bin = std::env::var_os("REGENT_PG_BIN").map(PathBuf::from).unwrap_or_else(|| {
        let said = Command::new("pg_config").arg("--bindir").output().unwrap();
        String::from_utf8(said.stdout).unwrap().trim().into()
    });
    as_user(bin.join(name))
}

fn as_user(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.current_dir("/");
    if let Some(user) = user() {
        command.uid(user.uid.as_raw()).gid(user.gid.as_raw());
    }
    command
}
