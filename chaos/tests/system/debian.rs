//! A cluster as Debian's `pg_createcluster` makes it is adopted, with a standby. Two switchovers and the
//! loss of the primary follow. The directory of each region stands for `/`.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::bench::{Bench, EAST, Place, WEST, text};
use nix::unistd::{User, geteuid};
use regent_chaos::cluster::run_dir;
use regent_chaos::cluster::topology::{address, instance};

#[test]
fn a_stock_debian_cluster_is_adopted_switched_over_twice_and_failed_over() {
    let _alone = crate::alone();
    let mut bench = Bench::with(place);
    create_cluster(&bench, EAST);
    start(&bench, EAST);
    bench.sql(EAST, "create table t (x int)");
    make_standby(&bench);
    let made = [EAST, WEST].map(|region| bench.identity_of_data(region));

    bench.regent(0, &["group", "create", "orders", "--first", &instance(EAST)]);
    bench.agent(0, EAST, &["adopt"]);
    bench.start_agent(EAST);
    writes(&bench, EAST, 1);
    bench.agent(0, WEST, &["adopt"]);
    bench.start_agent(WEST);
    follows(&bench, WEST, 1);

    for (to, from, rows) in [(WEST, EAST, 2), (EAST, WEST, 3)] {
        bench.regent(0, &["switchover", "orders", "--to", &instance(to), "--yes"]);
        writes(&bench, to, rows);
        follows(&bench, from, rows);
    }

    bench.crash(EAST);
    writes(&bench, WEST, 4);
    // The machine boots, and `/run` is empty.
    let sockets = &bench.place(EAST).sockets;
    fs::remove_dir_all(sockets).unwrap();
    bench.make(sockets);
    bench.start_agent(EAST);
    follows(&bench, EAST, 4);
    let now = [EAST, WEST].map(|region| bench.identity_of_data(region));
    assert_eq!(now, made, "an instance was copied again");
    assert!(statistics(&bench, EAST).is_none_or(|dir| Path::new(&dir).is_dir()), "nothing will be vacuumed");
}

/// Inserts a row, as soon as this instance is the primary. Then there are `rows` in all.
fn writes(bench: &Bench, region: usize, rows: usize) {
    bench.until("it is the primary", || bench.try_sql(region, "insert into t values (1)").is_ok());
    assert_eq!(bench.sql(region, "select count(*) from t"), rows.to_string());
}

/// Waits until this instance is the heir, and has all rows.
fn follows(bench: &Bench, region: usize, rows: usize) {
    bench.until("it is the heir", || bench.heir() == Some(instance(region)));
    let has_them = || bench.try_sql(region, "select count(*) from t") == Ok(rows.to_string());
    bench.until("it has all rows", has_them);
}

fn place(_: usize, root: &Path) -> Place {
    let major = major();
    // `pg_createcluster` names the superuser like the owner of the cluster.
    let superuser = match run_dir::user().unwrap() {
        Some(user) => user.name,
        None => User::from_uid(geteuid()).unwrap().unwrap().name,
    };
    Place {
        data: root.join(format!("var/lib/postgresql/{major}/main")),
        etc: root.join(format!("etc/postgresql/{major}/main")),
        sockets: root.join("var/run/postgresql"),
        log: root.join(format!("var/log/postgresql/postgresql-{major}-main.log")),
        agent: format!("superuser = \"{superuser}\"\nreplication_password = \"secret\"\n"),
        superuser,
    }
}

/// The major version of PostgreSQL's programs.
fn major() -> u32 {
    let program = run_dir::postgres_bin().unwrap().join("postgres");
    let said = Command::new(program).arg("--version").output().unwrap().stdout;
    let said = String::from_utf8(said).unwrap();
    let (_, version) = said.split_once("(PostgreSQL) ").unwrap();
    version.split(|c: char| !c.is_ascii_digit()).next().unwrap().parse().unwrap()
}

/// The directory for temporary statistics, up to version 14.
fn statistics(bench: &Bench, region: usize) -> Option<String> {
    let major = major();
    let dir = bench.place(region).sockets.join(format!("{major}-main.pg_stat_tmp"));
    (major < 15).then(|| text(&dir).to_owned())
}

/// Does what `pg_createcluster` does. Then the operator lets other machines in.
fn create_cluster(bench: &Bench, region: usize) {
    let Place { data, etc, sockets, log, superuser, .. } = bench.place(region);
    for dir in [data.parent().unwrap(), data, etc, &etc.join("conf.d"), sockets, log.parent().unwrap()] {
        bench.make(dir);
    }
    let auth = ["--auth-local=peer", "--auth-host=scram-sha-256"];
    bench.run("initdb", &["-D", text(data), auth[0], auth[1], "--no-sync", "-E", "UTF8"]);
    let has_tls = bench.run("postgres", &["-C", "ssl_library", "-D", text(data)]).contains("OpenSSL");
    for name in ["postgresql.conf", "pg_hba.conf", "pg_ident.conf"] {
        fs::rename(data.join(name), etc.join(name)).unwrap();
    }
    let hba = fs::read_to_string(etc.join("pg_hba.conf")).unwrap();
    let others = "host all all 127.0.0.0/8 scram-sha-256\nhost replication all 127.0.0.0/8 scram-sha-256\n";
    bench.write(&etc.join("pg_hba.conf"), &format!("local all {superuser} peer\n{hba}{others}"));

    let major = major();
    let mut conf = fs::read_to_string(etc.join("postgresql.conf")).unwrap();
    let mut set = |name: &str, value: &str| conf += &format!("{name} = '{value}'\n");
    set("data_directory", text(data));
    set("hba_file", text(&etc.join("pg_hba.conf")));
    set("ident_file", text(&etc.join("pg_ident.conf")));
    set("external_pid_file", text(&sockets.join(format!("{major}-main.pid"))));
    set("port", &bench.port(region).to_string());
    set("unix_socket_directories", text(sockets));
    set("cluster_name", &format!("{major}/main"));
    set("log_line_prefix", "%m [%p] %q%u@%d ");
    if has_tls {
        let (key, certificate) = make_key(bench, etc);
        set("ssl", "on");
        set("ssl_key_file", &key);
        set("ssl_cert_file", &certificate);
    }
    if let Some(dir) = statistics(bench, region) {
        bench.make(Path::new(&dir));
        set("stats_temp_directory", &dir);
    }
    bench.write(&etc.join("postgresql.conf"), &(conf + "include_dir = 'conf.d'\n"));
    bench.write(&etc.join("start.conf"), "disabled\n");
    bench.write(&etc.join("pg_ctl.conf"), "pg_ctl_options = ''\n");
    bench.write(&etc.join("environment"), "");
    let own = format!(
        "listen_addresses = '{}'\nshared_buffers = 16MB\ndynamic_shared_memory_type = mmap\n",
        address(region)
    );
    bench.write(&etc.join("conf.d/own.conf"), &own);
}

/// Makes a key that only its own machine trusts, like that of Debian's package `ssl-cert`.
fn make_key(bench: &Bench, dir: &Path) -> (String, String) {
    let [key, certificate] = ["snakeoil.key", "snakeoil.pem"].map(|name| text(&dir.join(name)).to_owned());
    let mut openssl = Command::new("openssl");
    openssl.args(["req", "-new", "-x509", "-days", "2", "-nodes", "-subj", "/CN=localhost"]);
    let made = openssl.args(["-keyout", &key, "-out", &certificate]).output().unwrap();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    bench.write(Path::new(&key), &fs::read_to_string(&key).unwrap());
    (key, certificate)
}

/// Does what `pg_ctlcluster` does.
fn start(bench: &Bench, region: usize) {
    let file = bench.place(region).etc.join("postgresql.conf");
    bench.start_postgres(region, &["-c", &format!("config_file={}", file.display())]);
}

/// Replaces the data of the second cluster by a copy of the first.
fn make_standby(bench: &Bench) {
    create_cluster(bench, WEST);
    let data = &bench.place(WEST).data;
    fs::remove_dir_all(data).unwrap();
    bench.sql(EAST, "create role standby login replication password 'standby'");
    let from = format!("host={} port={} user=standby password=standby", address(EAST), bench.port(EAST));
    bench.run("pg_basebackup", &["-D", text(data), "-d", &from, "-R", "-c", "fast", "--no-sync"]);
    start(bench, WEST);
    bench.until("it streams", || bench.sql(EAST, "select count(*) from pg_stat_replication") == "1");
}
