//! Who gets in, and what those who do not can cause.

use crate::lab::*;
use crate::program::*;
use crate::raw::{Raw, startup};
use crate::server::eventually;
use regent_config::Document;
use regent_pgwire::login::{Method, ask_method};
use regent_pgwire::wire::Wire;
use regent_proxy::{Config, EXAMPLES, setup_sql};
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

const CLIENTS: &str = "192.0.2.0/24";
const WRONG: &str = "password authentication failed";
/// Leaves the schema as the setup SQL of 1.0.0 made it.
const RELEASED_SETUP: &str = "
    DROP FUNCTION regent_proxy.hba_rules;
    CREATE OR REPLACE FUNCTION regent_proxy.verifier(role_name bytea) RETURNS text
    LANGUAGE sql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
        SELECT login.rolpassword FROM pg_authid login
        WHERE login.rolname = convert_from(role_name, getdatabaseencoding())::name
          AND login.rolcanlogin AND login.rolpassword LIKE 'SCRAM-SHA-256$%'
          AND NOT EXISTS (SELECT FROM pg_authid other
              WHERE (other.rolsuper OR other.rolreplication) AND pg_has_role(login.oid, other.oid, 'MEMBER'))
    $$";

async fn restart_with_rules(lab: &mut Lab, rules: &str) {
    std::fs::write(lab.servers[0].dir.path().join("data/pg_hba.conf"), rules).unwrap();
    lab.servers[0].restart();
    lab.servers[0].connect().await;
}

#[tokio::test]
async fn a_trusting_server_gets_no_options_of_a_remote_client_and_tells_it_nothing() {
    if !own_network() {
        return;
    }
    let mut lab = Lab::start(&[]).await;
    lab.admin(0, "SET password_encryption = md5; CREATE ROLE old LOGIN PASSWORD 'pw'").await;
    restart_with_rules(&mut lab, "local all old md5\nlocal all all trust\n").await;
    let proxy = Program::open_to(CLIENTS, lab.networks[0].address, "").await;
    let preloading = "user=postgres options='-c session_preload_libraries=no_such_library'";
    for parameters in
        [preloading, "user=raw", "user=nobody", "user=raw dbname=missing", "user=old password=x"]
    {
        proxy.expect(REMOTE, parameters, WRONG).await;
    }
    assert!(!lab.servers[0].log().contains("no_such_library"));
    proxy.expect(LOCAL, preloading, "no_such_library").await;
    for user in ["app", "old"] {
        let parameters = format!("user={user} options='-c search_path=mine'");
        assert_eq!(proxy.psql(REMOTE, &parameters, "RESET ALL; SHOW search_path").await, "mine\n");
    }
}

#[tokio::test]
async fn an_expired_password_is_refused_under_trust_even_with_the_released_setup() {
    let mut lab = Lab::start(&[]).await;
    restart_with_rules(&mut lab, "local all all trust\n").await;
    let proxy = Program::local(&lab, "").await;
    for setup in ["", RELEASED_SETUP] {
        lab.admin(0, setup).await;
        for (expiry, expected) in [("2020-01-01", WRONG), ("infinity", ADMITTED)] {
            lab.admin(0, &format!("ALTER ROLE app VALID UNTIL '{expiry}'")).await;
            proxy.expect(LOCAL, "", expected).await;
        }
        assert_eq!(proxy.check().await.contains("--print-sql"), setup == RELEASED_SETUP);
    }
    lab.admin(0, "REVOKE SELECT ON pg_roles, pg_database FROM PUBLIC").await;
    for port in [STRONG, CAUSAL, EVENTUAL] {
        assert_eq!(code(lab.log_in(port, "").await), "ok");
    }
    lab.admin(0, &setup_sql(None)).await;
    lab.admin(0, "ALTER ROLE app VALID UNTIL '2020-01-01'").await;
    proxy.expect(LOCAL, "", WRONG).await;
}

#[tokio::test]
async fn slowed_logins_keep_nobody_out() {
    let lab = Lab::start(&[]).await;
    let proxy = Program::local(&lab, "").await;
    futures::future::join_all((0..8).map(|_| proxy.expect(LOCAL, "user=nobody", WRONG))).await;
    let mut guessers = Vec::new();
    // With a place for each delay and for each silence after it, these would outlast psql's patience.
    for _ in 0..400 {
        let mut stream = TcpStream::connect((LOCAL, proxy.port)).await.unwrap();
        stream.write_all(&startup(&[("user", "nobody")])).await.unwrap();
        guessers.push(stream);
    }
    proxy.expect(LOCAL, "", ADMITTED).await;
}

#[tokio::test]
async fn a_rule_for_the_clients_address_is_reported_until_the_proxy_has_it_too() {
    if !own_network() {
        return;
    }
    let mut lab = Lab::start(&[]).await;
    lab.servers[0].set("listen_addresses = '127.0.0.1'");
    let rules =
        format!("host all app {CLIENTS} reject\nhost all all 127.0.0.1/32 md5\nlocal all all trust\n");
    restart_with_rules(&mut lab, &rules).await;
    let proxy = Program::open_to(CLIENTS, "127.0.0.1:5432".parse().unwrap(), "").await;
    let warning = format!("pg_hba.conf line 1 (host all app {CLIENTS} reject) has no effect");
    let report = proxy.check().await;
    assert!(report.contains(&warning), "{report}");
    proxy.until_logged(&warning, 1).await;
    proxy.expect(REMOTE, "", ADMITTED).await;

    let access = format!(
        "[[access]]\naction = 'reject'\nroles = ['app']\nnetworks = ['{CLIENTS}']\n\
         [[access]]\naction = 'allow'\ndatabases = ['postgres']"
    );
    proxy.add_keys(&access).await;
    proxy.expect(REMOTE, "", "an access rule of regent-proxy rejects host \"192.0.2.1\"").await;
    proxy.expect(LOCAL, "", ADMITTED).await;
    proxy.expect(LOCAL, "dbname=template1", "no access rule").await;
    assert!(!proxy.check().await.contains("warning"));
}

#[test]
fn an_access_rule_that_would_not_do_what_it_says_is_an_error() {
    for (keys, expected) in [
        ("roles = ['app']", "access.action: missing"),
        ("action = 'allow'\nnetworks = []", "the list is empty"),
        ("action = 'allow'\nrole = ['app']", "access.role"),
        ("action = 'reject'\nroles = ['+admins']", "expected exact names"),
        ("action = 'reject'\ndatabases = ['all']", "expected exact names"),
    ] {
        let text = format!("region = 'r'\n[[access]]\n{keys}");
        let document = Document::parse("test", text.as_bytes(), EXAMPLES).unwrap();
        let problems = Config::read(&document).err().unwrap().to_string();
        assert!(problems.contains(expected), "{problems}");
    }
}

#[tokio::test]
async fn each_wrong_password_is_logged_and_further_attempts_are_slowed() {
    let lab = Lab::start(&[]).await;
    let proxy = Program::local(&lab, "").await;
    for _ in 0..5 {
        futures::future::join_all((0..6).map(|_| proxy.expect(LOCAL, "password=guess", WRONG))).await;
    }
    let began = Instant::now();
    proxy.expect(LOCAL, "", ADMITTED).await;
    assert!(began.elapsed() >= Duration::from_secs(1));
    proxy.until_logged(&format!("login from {LOCAL} failed: {WRONG} for user \"app\""), 30).await;
}

#[tokio::test]
async fn only_the_proxy_reads_verifiers_and_none_of_a_role_that_can_become_a_superuser() {
    let lab = Lab::start(&[]).await;
    let defaults =
        "DROP SCHEMA regent_proxy CASCADE; ALTER DEFAULT PRIVILEGES GRANT ALL ON SCHEMAS TO app, PUBLIC;
                    ALTER DEFAULT PRIVILEGES GRANT ALL ON FUNCTIONS TO app";
    for sql in [defaults, &setup_sql(None), &setup_sql(None)] {
        lab.admin(0, sql).await;
    }
    let is_open = "SELECT bool_or(has_function_privilege('app', oid, 'EXECUTE')
                          OR has_schema_privilege('app', pronamespace, 'USAGE, CREATE'))
                   FROM pg_proc WHERE pronamespace = 'regent_proxy'::regnamespace";
    assert_eq!(lab.admin(0, is_open).await, "f");
    let is_createrole_safe =
        lab.admin(0, "SELECT current_setting('server_version_num')::int >= 160000").await;
    for (attribute, expected) in [
        ("CREATEDB", "t"),
        ("CREATEROLE", &is_createrole_safe),
        ("IN ROLE pg_execute_server_program", "f"),
        ("IN ROLE pg_read_server_files", "f"),
        ("IN ROLE pg_write_server_files", "f"),
    ] {
        let sql = format!(
            "CREATE ROLE other LOGIN PASSWORD 'pw' {attribute}; \
             SELECT regent_proxy.verifier('other') IS NOT NULL; DROP ROLE other"
        );
        assert_eq!(lab.admin(0, &sql).await, expected, "{attribute}");
    }
    let tracking = setup_sql(Some("secret")) + "SHOW pg_stat_statements.track_utility";
    assert_eq!(lab.admin(0, &tracking).await, "off");
}

#[tokio::test]
async fn tls_1_2_works_with_channel_binding() {
    let lab = Lab::start(&[]).await;
    let identity = rcgen::generate_simple_self_signed([LOCAL.to_owned()]).unwrap();
    let file = lab.servers[0].dir.path().join("proxy.pem");
    std::fs::write(&file, identity.cert.pem() + &identity.signing_key.serialize_pem()).unwrap();
    let proxy = Program::local(&lab, &format!("client_tls_cert = {file:?}\nclient_tls_key = {file:?}")).await;
    proxy
        .expect(LOCAL, "sslmode=require channel_binding=require ssl_max_protocol_version=TLSv1.2", ADMITTED)
        .await;
}

#[tokio::test]
async fn silent_connections_keep_nobody_out() {
    if !own_network() {
        return;
    }
    let lab = Lab::start(&[]).await;
    let proxy = Program::open_to("198.51.100.0/24", lab.networks[0].address, "").await;
    proxy.expect(REMOTE, "", "accepts no connections from 192.0.2.1").await;
    // If strangers held places even for the shorter time, 400 of them would outlast psql's patience.
    for (host, count) in [(REMOTE, 400), (LOCAL, 70)] {
        let connections = (0..count).map(|_| TcpStream::connect((host, proxy.port)));
        let _silent = futures::future::try_join_all(connections).await.unwrap();
        proxy.expect(LOCAL, "", ADMITTED).await;
    }
}

#[tokio::test]
async fn the_primary_judges_a_login_on_the_read_ports() {
    let mut lab = Lab::start(&[""]).await;
    let changes = [
        ("changed", "scram-sha-256", "ALTER ROLE changed PASSWORD 'new'", "28P01"),
        ("locked", "scram-sha-256", "ALTER ROLE locked NOLOGIN", "28P01"),
        ("dropped", "scram-sha-256", "DROP ROLE dropped", "28P01"),
        ("limited", "scram-sha-256", "ALTER ROLE limited CONNECTION LIMIT 0", "53300"),
        ("revoked", "scram-sha-256", "REVOKE guests FROM revoked", "42501"),
        ("locked_md5", "md5", "ALTER ROLE locked_md5 NOLOGIN", "28000"),
        ("expired_md5", "md5", "ALTER ROLE expired_md5 VALID UNTIL '2020-01-01'", "28P01"),
    ];
    let guests = "CREATE ROLE guests ROLE app; REVOKE CONNECT ON DATABASE postgres FROM PUBLIC;
                  GRANT CONNECT ON DATABASE postgres TO guests";
    lab.admin(0, guests).await;
    for (role, kind, ..) in changes {
        let sql = format!(
            "SET password_encryption = '{kind}'; CREATE ROLE {role} LOGIN PASSWORD 'pw' IN ROLE guests"
        );
        lab.admin(0, &sql).await;
    }
    lab.stop_replication().await;
    for (role, _, change, expected) in changes {
        let user = format!("user={role}");
        assert_eq!(code(lab.log_in(EVENTUAL, &user).await), "ok", "{role}");
        lab.admin(0, change).await;
        // On a busy machine the primary can seem silent for a moment. The standby never learns of the change.
        eventually(change, async || {
            let (causal, eventual) = tokio::join!(lab.log_in(CAUSAL, &user), lab.log_in(EVENTUAL, &user));
            [code(causal), code(eventual)] == [expected; 2]
        })
        .await;
    }
    eventually("the new password works", async || {
        lab.log_in(EVENTUAL, "user=changed password=new").await.is_ok()
    })
    .await;
    lab.kill(0);
    assert_eq!(code(lab.log_in(EVENTUAL, "").await), "ok");
}

/// On one thread, the client's key derivation would stall the proxy until the primary seems silent.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_causal_session_outlives_the_same_password_being_set_again() {
    let lab = Lab::start(&[""]).await;
    lab.catch_up().await;
    let client = lab.log_in(CAUSAL, "").await.unwrap();
    client.batch_execute("SELECT 1").await.unwrap();
    lab.admin(0, "ALTER ROLE app PASSWORD 'pw'").await;
    assert_eq!(code(client.batch_execute("INSERT INTO t VALUES (1)").await), "ok");
}

#[tokio::test]
async fn a_startup_packet_without_room_for_the_proxys_parameters_gets_a_clear_error() {
    let lab = Lab::start(&[]).await;
    for (length, expected) in [(9_600, "ZI"), (9_950, "54000 closed")] {
        let packet = startup(&[("app.note", &"x".repeat(length))]);
        assert_eq!(Raw::open(lab.port(STRONG)).await.ask(&packet).await, expected);
    }
}

#[tokio::test]
async fn oauth_is_not_taken_for_scram() {
    let listener = tokio::net::TcpListener::bind((LOCAL, 0)).await.unwrap();
    for (mechanisms, expected) in
        [("OAUTHBEARER\0\0", Method::Relayed), ("SCRAM-SHA-256-PLUS\0SCRAM-SHA-256\0\0", Method::Scram)]
    {
        let wire = Wire::plain(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap()).unwrap();
        let mut server = Wire::plain(listener.accept().await.unwrap().0).unwrap();
        server.send(&regent_pgwire::scram::request(10, mechanisms.as_bytes())).await.unwrap();
        assert!(ask_method(wire, &Default::default()).await.ok() == Some(expected), "{mechanisms}");
    }
}

#[tokio::test]
async fn the_backend_that_told_of_trust_has_ended_before_the_login_goes_on() {
    let listener = tokio::net::TcpListener::bind((LOCAL, 0)).await.unwrap();
    let wire = Wire::plain(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap()).unwrap();
    let mut server = Wire::plain(listener.accept().await.unwrap().0).unwrap();
    server.send(&regent_pgwire::scram::request(regent_pgwire::scram::OK, &[])).await.unwrap();
    let startup = Default::default();
    let mut asking = Box::pin(ask_method(wire, &startup));
    let terminated = async {
        while !server.input.ends_with(b"X\0\0\0\x04") {
            server.fill().await.unwrap();
        }
    };
    tokio::select! {
        biased;
        _ = &mut asking => panic!("the backend still counts against its role's limit"),
        () = terminated => {}
    }
    drop(server);
    assert!(asking.await.ok() == Some(Method::Trust));
}
