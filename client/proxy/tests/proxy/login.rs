//! Passwords, TLS, and the life of the process.

use crate::lab::*;
use crate::server::{eventually, pg_bin, server_user};
use std::os::unix::fs::PermissionsExt;
use tokio::process::Command;

#[tokio::test]
async fn passwords_are_those_of_postgres() {
    let mut lab = Lab::start(&[""]).await;
    let roles = "SET password_encryption = 'scram-sha-256';
                 CREATE ROLE boss SUPERUSER LOGIN PASSWORD 'pw'; CREATE ROLE deputy LOGIN PASSWORD 'pw' IN ROLE boss;
                 CREATE ROLE copier REPLICATION LOGIN PASSWORD 'pw'; CREATE ROLE \"ö'x\" LOGIN PASSWORD 'pw';
                 CREATE ROLE expired LOGIN PASSWORD 'pw' VALID UNTIL '2001-01-01';
                 SET password_encryption = md5; CREATE ROLE old LOGIN PASSWORD 'pw'";
    lab.admin(0, roles).await;
    for parameters in [
        "password=other",
        "user=boss",
        "user=deputy",
        "user=copier",
        "user=expired",
        "user=nobody",
        "user=old password=x",
    ] {
        assert_eq!(code(lab.log_in(STRONG, parameters).await), "28P01", "{parameters}");
    }
    for parameters in ["user=old", "user='ö\\'x'"] {
        assert_eq!(code(lab.log_in(STRONG, parameters).await), "ok", "{parameters}");
    }
    let client = lab.log_in(STRONG, "").await.unwrap();
    assert_eq!(code(client.batch_execute("SELECT regent_proxy.verifier('app')").await), "42501");
    client.batch_execute("ALTER ROLE app PASSWORD 'new'").await.unwrap();
    assert_eq!(code(lab.log_in(STRONG, "password=new").await), "ok");
    lab.catch_up().await;
    lab.kill(0);
    lab.promote().await;
    assert_eq!(code(client.batch_execute("SELECT 1").await), "28P01");
}

#[tokio::test]
async fn libpq_verifies_the_proxy_and_the_proxy_verifies_postgres() {
    let mut lab = Lab::start(&[]).await;
    let dir = lab.servers[0].dir.path().join("data");
    for name in ["server", "proxy"] {
        let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let key = dir.join(name).with_extension("key");
        std::fs::write(key.with_extension("crt"), identity.cert.pem()).unwrap();
        std::fs::write(&key, identity.signing_key.serialize_pem()).unwrap();
        std::fs::set_permissions(&key, PermissionsExt::from_mode(0o600)).unwrap();
        nix::unistd::chown(&key, server_user().map(|user| user.uid), None).unwrap();
    }
    let address = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    lab.servers[0].set(&format!("ssl = on\nlisten_addresses = '127.0.0.1'\nport = {}", address.port()));
    lab.servers[0].restart();
    lab.proxy.set_roster("g", roster([address]));
    let dir = dir.display();
    for (root, hold, expected) in [("server", "20s", "t\n"), ("proxy", "500ms", "invalid peer certificate")] {
        let tls = format!(
            "client_tls_cert = '{dir}/proxy.crt'\nclient_tls_key = '{dir}/proxy.key'\n\
             upstream_parameters = {{ sslmode = 'verify-full', sslrootcert = '{dir}/{root}.crt' }}"
        );
        lab.proxy.reload(config(&tls, &format!("hold = '{hold}'"))).unwrap();
        let url = format!(
            "postgresql://app:pw@{}/postgres?sslmode=verify-full&sslrootcert={dir}/proxy.crt&channel_binding=require",
            lab.port(STRONG)
        );
        let sql = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
        let output = Command::new(pg_bin("psql")).args(["-XAtc", sql, &url]).output().await.unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains(expected) && output.status.success() == (root == "server"), "{text}");
    }
}

#[tokio::test]
async fn a_proxy_that_cannot_log_in_is_unhealthy_and_keeps_its_sessions() {
    let lab = Lab::start(&[]).await;
    let mut session = lab.raw(STRONG).await;
    assert_eq!(lab.proxy.status()["healthy"], true);
    lab.admin(0, "ALTER ROLE regent_proxy PASSWORD 'other'").await;
    lab.admin(0, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'regent_proxy'")
        .await;
    eventually("the proxy is unhealthy", async || lab.proxy.status()["healthy"] == false).await;
    assert_eq!(session.sql("INSERT INTO t VALUES (1)").await, "INSERT ZI");
}

#[tokio::test]
async fn a_proxy_is_unhealthy_while_only_its_old_connections_work() {
    let mut lab = Lab::start(&[]).await;
    let mut session = lab.raw(STRONG).await;
    lab.proxy.reload(config("upstream_parameters.sslmode = 'require'", "hold = '500ms'")).unwrap();
    assert_ne!(code(lab.log_in(STRONG, "").await), "ok");
    eventually("the proxy is unhealthy", async || lab.proxy.status()["healthy"] == false).await;
    assert!(lab.proxy.status()["problems"].to_string().contains("new connections fail"));
    assert_eq!(session.sql("INSERT INTO t VALUES (1)").await, "INSERT ZI");
    lab.proxy.reload(config("", "")).unwrap();
    eventually("the proxy is healthy", async || lab.proxy.status()["healthy"] == true).await;
}

#[tokio::test]
async fn a_proxy_is_unhealthy_while_its_certificate_is_expired() {
    let mut lab = Lab::start(&[]).await;
    let file = lab.servers[0].dir.path().join("proxy.pem");
    let key = rcgen::KeyPair::generate().unwrap();
    for (year, is_healthy) in [(2001, false), (2999, true)] {
        let mut parameters = rcgen::CertificateParams::default();
        parameters.not_after = rcgen::date_time_ymd(year, 1, 1);
        std::fs::write(&file, parameters.self_signed(&key).unwrap().pem() + &key.serialize_pem()).unwrap();
        let tls = format!("client_tls_cert = '{0}'\nclient_tls_key = '{0}'", file.display());
        lab.proxy.reload(config(&tls, "")).unwrap();
        assert_eq!(lab.proxy.status()["healthy"], is_healthy);
    }
}

#[tokio::test]
async fn draining_lets_transactions_finish() {
    let lab = Lab::start(&[]).await;
    let mut idle = lab.raw(STRONG).await;
    let mut busy = lab.raw(STRONG).await;
    busy.sql("BEGIN; INSERT INTO t VALUES (1)").await;
    tokio::join!(lab.proxy.drain(), async {
        assert_eq!(idle.answer().await, "57P01 closed");
        assert_eq!(code(lab.log_in(STRONG, "").await), "57P03");
        assert_eq!(lab.proxy.status()["healthy"], false);
        assert_eq!(busy.sql("COMMIT").await, "COMMIT ZI");
        assert_eq!(busy.answer().await, "57P01 closed");
    });
}

#[tokio::test]
async fn mistakes_on_the_command_line_are_named() {
    for (flags, expected) in [
        ("--region r --listen :6432", "--listen: 0.0.0.0:6432 is reachable from other machines"),
        ("--region r --causal 127.0.0.1:6432", "--causal: 127.0.0.1:6432 is used twice"),
        ("--region r --tls-ca ca.pem", "tls_cert: missing"),
        ("", "--region: missing"),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_regent-proxy"));
        command.env("REGENT_PASSWORD", "secret").args(["--check", "--nodes", "127.0.0.1:1", "g"]);
        let output = command.args(flags.split_whitespace()).output().await.unwrap();
        let text = String::from_utf8(output.stderr).unwrap();
        assert!(text.contains(expected) && output.status.code() == Some(2), "{text}");
    }
}

#[tokio::test]
async fn a_burst_of_slow_logins_is_no_silence_of_the_primary() {
    const LOGINS: usize = 48;
    let mut lab = Lab::start(&[]).await;
    // The server has too few connections for them all.
    lab.proxy = regent_proxy::Proxy::start(config("pool_size = 2", "hold = '20s'")).unwrap();
    lab.introduce(&lab.proxy).await;
    let slow = "CREATE SEQUENCE public.calls;
                CREATE OR REPLACE FUNCTION regent_proxy.verifier(role_name bytea) RETURNS text LANGUAGE sql
                SECURITY DEFINER AS $$ SELECT nextval('public.calls'), pg_sleep(0.025); SELECT NULL::text $$";
    lab.admin(0, slow).await;
    futures::future::join_all((0..LOGINS).map(|_| lab.raw(STRONG))).await;
    // Each suspicion repeats the open questions. A busy machine may cause one or two.
    let calls: usize = lab.admin(0, "SELECT last_value FROM calls").await.parse().unwrap();
    assert!((LOGINS..=3 * LOGINS).contains(&calls), "{calls}");
}
