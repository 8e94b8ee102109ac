//! Sessions on the ports of a union. Each region is one server, and the test plays the replication between them: a token
//! is the number of rows in `t`. `chaos/tests/live` has a real union.

use crate::lab::*;
use crate::raw::Raw;
use crate::server::eventually;
use regent_config::Document;
use regent_proxy::{Config, EXAMPLES, Proxy};
use regent_proxy_core::frame::query;
use regent_proxy_core::union::{Listing, Membership};
use serde_json::Value;
use tokio::net::TcpListener;

const REGIONS: [&str; 2] = ["near", "far"];
const LOCAL: usize = 0;
const HOME: usize = 1;
const SCHEMA: &str = "
    CREATE SCHEMA regent; GRANT USAGE ON SCHEMA regent TO PUBLIC;
    CREATE FUNCTION regent.token(interval) RETURNS text LANGUAGE sql AS 'SELECT count(*)::text FROM t';
    CREATE FUNCTION regent.await(text, interval) RETURNS bool LANGUAGE sql AS 'SELECT count(*) >= $1::int FROM t'";
const PLACE: &str = "SELECT name || count(v) FROM region LEFT JOIN t ON true GROUP BY name";

struct Union {
    proxy: Proxy,
    regions: [Lab; 2],
    _silent_node: TcpListener,
}

impl Union {
    async fn start() -> Union {
        let regions = [Lab::start(&[]).await, Lab::start(&[]).await];
        let node = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let text = format!(
            "region = 'r'\npassword = 'secret'\nhttp_listen = 'off'\nnodes = [{{ address = '{}' }}]\n[[unions]]\n\
             name = 'u'\nlocal = '127.0.0.1:0'\nhome = '127.0.0.1:0'\nhold = '20s'\nregion_timeout = '2s'",
            node.local_addr().unwrap()
        );
        let config = Config::read(&Document::parse("test", text.as_bytes(), EXAMPLES).unwrap()).unwrap();
        let union = Union { proxy: Proxy::start(config).unwrap(), regions, _silent_node: node };
        union.drain("");
        for (name, lab) in REGIONS.into_iter().zip(&union.regions) {
            let view =
                format!("CREATE VIEW region AS SELECT '{name}' AS name; GRANT ALL ON region TO PUBLIC");
            lab.admin(0, &format!("{SCHEMA}; {view}")).await;
            union.proxy.set_roster(name, roster([lab.networks[0].address]));
            lab.until(
                0,
                "count(*) = 1 FROM pg_stat_activity WHERE state = 'idle' AND query LIKE 'SELECT regent.%'",
            )
            .await;
        }
        union.until("/unions/0/local", "near").await;
        union
    }

    fn drain(&self, drained: &str) {
        let members = REGIONS
            .map(|name| (name.into(), Listing { is_local: name == "near", is_drained: name == drained }));
        let membership = Membership {
            version: (1, 1),
            database: "postgres".into(),
            home: "far".into(),
            members: members.into(),
        };
        self.proxy.set_membership("u", membership);
    }

    async fn until(&self, pointer: &str, expected: impl Into<Value>) {
        let expected = expected.into();
        eventually(pointer, async || self.proxy.status().pointer(pointer) == Some(&expected)).await;
    }

    async fn session(&self, port: usize, sql: &str) -> Raw {
        let mut session = Raw::connect(self.proxy.addresses()[port]).await;
        session.sql(sql).await;
        session
    }

    async fn log_in(&self, database: &str) -> Result<tokio_postgres::Client, tokio_postgres::Error> {
        let port = self.proxy.addresses()[LOCAL].port();
        let text = format!("host=127.0.0.1 port={port} dbname={database} user=app password=pw");
        let (client, connection) = tokio_postgres::connect(&text, tokio_postgres::NoTls).await?;
        tokio::spawn(connection);
        Ok(client)
    }
}

#[tokio::test]
async fn a_drain_lets_transactions_finish_and_every_session_sees_their_writes() {
    let union = Union::start().await;
    assert_eq!(code(union.log_in("template1").await), "3D000");
    assert_eq!(union.session(HOME, "").await.sql(PLACE).await, "=far0 SELECT ZI");
    let mut reader = union.session(LOCAL, "SET myapp.tenant = 7").await;
    let mut writer = union.session(LOCAL, "BEGIN; INSERT INTO t VALUES (1)").await;
    let mut pinned = union.session(LOCAL, "LISTEN x").await;
    let with_another_salt = union.log_in("postgres").await.unwrap();

    union.drain("near");
    assert_eq!(pinned.answer().await, "57P01 closed");
    assert_eq!(reader.sql("SHOW myapp.tenant").await, "=7 SHOW ZI");
    assert_eq!(code(with_another_salt.simple_query(PLACE).await), "57P01");
    assert_eq!(writer.sql("COMMIT").await, "COMMIT ZI");
    reader.send(&query(PLACE)).await;
    union.until("/groups/0/waiting_sessions", 1).await;
    union.regions[1].admin(0, "INSERT INTO t VALUES (1)").await;
    assert_eq!(reader.answer().await, "=far1 SELECT ZI");
    assert_eq!(writer.sql(PLACE).await, "=far1 SELECT ZI");

    union.drain("far");
    union.until("/unions/0/local", "near").await;
    assert_eq!(writer.sql(PLACE).await, "=near1 SELECT ZI");
}

#[tokio::test]
async fn sessions_leave_a_silent_region_and_learn_what_is_in_doubt() {
    let union = Union::start().await;
    let mut reader = union.session(LOCAL, PLACE).await;
    let mut writer = union.session(LOCAL, "INSERT INTO t VALUES (1)").await;
    let mut open = union.session(LOCAL, "BEGIN; INSERT INTO t VALUES (2)").await;
    let mut committing = union.session(LOCAL, "BEGIN; INSERT INTO t VALUES (3)").await;

    union.regions[0].networks[0].is_frozen.send_replace(true);
    assert_eq!(committing.sql("COMMIT").await, "08007 closed");
    assert_eq!(union.regions[0].rows(0).await, "1 3", "so 40001 would have been wrong");
    assert_eq!(open.sql("COMMIT").await, "40001 ZI");
    assert_eq!(reader.sql(PLACE).await, "=far0 SELECT ZI");
    assert_eq!(writer.sql(PLACE).await, "RG001 =far0 SELECT ZI");
    assert_eq!(writer.sql(PLACE).await, "=far0 SELECT ZI");
    assert_eq!(union.proxy.status()["healthy"], true);
}

#[tokio::test]
async fn a_groups_port_repeats_no_write_that_another_region_may_have() {
    for (shared, answer, rows) in [("postgres", "08007 closed", ""), ("other", "INSERT ZI", "1")] {
        let lab = Lab::start(&[""]).await;
        let mut listed = roster(lab.networks.iter().map(|network| network.address));
        listed.union_databases.insert(shared.into());
        let mut writer = lab.raw(STRONG).await;
        lab.proxy.set_roster("g", listed);
        lab.stop_replication().await;
        let blocker = lab.servers[0].connect().await;
        blocker.batch_execute("SELECT pg_advisory_lock(1)").await.unwrap();
        writer.send(&query("INSERT INTO t SELECT 1 FROM pg_advisory_xact_lock(1)")).await;
        lab.until_waiting(0, "advisory", 1).await;
        lab.networks[0].is_frozen.send_replace(true);
        blocker.batch_execute("SELECT pg_advisory_unlock(1)").await.unwrap();
        lab.until(0, "count(*) = 1 FROM t").await;
        lab.promote().await;
        assert_eq!(writer.answer().await, answer);
        assert_eq!(lab.rows(1).await, rows);
    }
}
