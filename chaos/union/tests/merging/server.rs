//! A PostgreSQL on a Unix socket, which ends with its test.

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, Uid, User, chown};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio_postgres::{Client, Config, NoTls};

pub struct Server {
    postmaster: Child,
    dir: TempDir,
}

impl Server {
    /// `None` if the PostgreSQL is too old for a union.
    pub async fn start() -> Option<Server> {
        let dir = tempfile::tempdir().unwrap();
        if let Some(user) = user() {
            chown(dir.path(), Some(user.uid), Some(user.gid)).unwrap();
        }
        let data = dir.path().join("data");
        let made = program("initdb")
            .args(["-N", "-A", "trust", "-U", "postgres", "-E", "UTF8", "--locale=C"])
            .arg(&data)
            .output()
            .unwrap();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        if std::fs::read_to_string(data.join("PG_VERSION")).unwrap().trim().parse::<u32>().unwrap() < 15 {
            println!("skipped: a union needs PostgreSQL 15");
            return None;
        }
        let mut command = program("postgres");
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
        let server = Server { postmaster: command.stderr(Stdio::null()).spawn().unwrap(), dir };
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
        let dump = self.dir.path().join("dump.sql");
        let steps: [(&str, &[&str]); 2] =
            [("pg_dump", &[from]), ("psql", &["-Xq", "-v", "ON_ERROR_STOP=1", to])];
        for (name, args) in steps {
            let ran = program(name)
                .args(["-U", "postgres", "-h"])
                .arg(self.dir.path())
                .arg("-f")
                .arg(&dump)
                .args(args)
                .output()
                .unwrap();
            assert!(ran.status.success(), "{name}: {}", String::from_utf8_lossy(&ran.stderr));
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = kill(Pid::from_raw(self.postmaster.id() as i32), Signal::SIGQUIT);
        let _ = self.postmaster.wait();
    }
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
    let mut command = Command::new(bin.join(name));
    command.current_dir("/");
    if let Some(user) = user() {
        command.uid(user.uid.as_raw()).gid(user.gid.as_raw());
    }
    command
}
