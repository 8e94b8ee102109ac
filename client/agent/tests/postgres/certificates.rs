//! Instances that log in at each other with certificates, and servers that show theirs.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use regent_agent::postgres::*;
use regent_pki::{Authority, Names};
use regent_proto::transport::Identity;

use super::fixture::*;
use super::rejoin::diverged_on;

const ADDRESS: &str = "127.0.0.1";

pub fn authority(dir: &Path) -> Authority {
    let authority = Authority::init(dir, "shop").unwrap();
    set_mode(dir, 0o755);
    authority
}

/// Makes a certificate that PostgreSQL's user can read.
pub fn issue(authority: &Authority, holder: &str, host: Option<&str>) -> (PathBuf, PathBuf) {
    let identity: Identity = format!("spiffe://shop/{holder}").parse().unwrap();
    let names = Names { hosts: host.map(str::to_owned).into_iter().collect(), common_name: None };
    let made = authority.issue(identity.holder, &names, time::Duration::days(30)).unwrap();
    let (cert, key) = authority.files(&made.name);
    give_to_postgres(&key);
    (cert, key)
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

/// Settings with which an instance asks for certificates, shows its own, and has no password.
fn secured(authority: &Authority, settings: Settings) -> Settings {
    let (cert, key) = issue(authority, &format!("agent/east/orders/{}", settings.instance), Some(ADDRESS));
    let ca = text(&authority.ca());
    let mut settings = with_parameters(settings, &[("ssl", "on"), ("ssl_ca_file", &ca)]);
    for (name, file) in
        [("ssl_crl_file", &authority.revoked()), ("ssl_cert_file", &cert), ("ssl_key_file", &key)]
    {
        settings.parameters.insert(name.into(), text(file));
    }
    for (name, value) in
        [("sslmode", "verify-full"), ("sslrootcert", &ca), ("sslcert", &text(&cert)), ("sslkey", &text(&key))]
    {
        settings.upstream_parameters.0.insert(name.into(), value.to_owned());
    }
    settings.require_tls = true;
    settings.replication_certificates = vec![ADDRESS.into()];
    settings.replication_password = None;
    settings
}

/// What the server answers to a caller as the role of the instances.
fn ask(server: &Server, parameters: &str) -> Result<String, String> {
    let port = server.settings().port;
    let place = format!("host={ADDRESS} port={port} user=regent_replication dbname=postgres {parameters}");
    let question = "select ssl from pg_stat_ssl where pid = pg_backend_pid()";
    let mut psql = as_ordinary_user(program(server, "psql")); // the owner of the keys
    psql.args(["--no-psqlrc", "--no-password", "--no-align", "--tuples-only", "--command", question, &place]);
    psql.env("PGPASSWORD", "it's \\ secret").env("HOME", "/nonexistent");
    let said = psql.output().unwrap();
    let words = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if said.status.success() { Ok(words(&said.stdout)) } else { Err(words(&said.stderr)) }
}

#[tokio::test(flavor = "multi_thread")]
async fn instances_with_certificates_need_no_password() {
    let pki = tempfile::tempdir().unwrap();
    let authority = Arc::new(authority(pki.path()));
    let same = authority.clone();
    let bench = Bench::with(move |settings| secured(&same, settings));
    // Copying, streaming, asking and rewinding: everything that one instance does at another one.
    let (a, b) = diverged_on(&bench).await;
    assert!(matches!(a.rewind_from(&at(&b), None).await.unwrap(), Rewind::Rewound { .. }));
    start_standby(&a, &b).await;
    let encrypted = "select bool_and(ssl) from pg_stat_replication join pg_stat_ssl using (pid)";
    assert!(value::<bool>(&b, encrypted).await);

    // The password of the role is right, but no longer enough.
    sql(&b, "alter role regent_replication password 'it''s \\ secret'").await;
    let (cert, key) = issue(&authority, "reader/webshop", None);
    let with =
        |cert: &Path, key: &Path| format!("sslmode=require sslcert={} sslkey={}", text(cert), text(key));
    let files = authority.files("agent.orders.a");
    assert_eq!(ask(&b, &with(&files.0, &files.1)), Ok("t".to_owned()));
    for (parameters, expected) in [
        ("sslmode=disable", "pg_hba.conf rejects"),
        ("sslmode=require", "requires a valid client certificate"),
        (&with(&cert, &key), "certificate authentication failed"),
    ] {
        let refused = ask(&b, parameters).unwrap_err();
        assert!(refused.contains(expected), "{parameters}: {refused}");
    }
    // PostgreSQL reads the list when it is reloaded.
    authority.revoke("agent.orders.a", false).unwrap();
    sql(&b, "select pg_reload_conf()").await;
    until("the certificate is refused", || async { ask(&b, &with(&files.0, &files.1)).is_err() }).await;
}
