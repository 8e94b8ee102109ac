//! A statement commits, and its answer is cut short. The client gets that of a direct connection, or RG002.

use super::client::Client;
use super::cuts::{Cutter, READY};
use super::script::{Message, Request};
use crate::lab::*;

const SCHEMA: &str = "
    CREATE SCHEMA results; SET search_path = results;
    CREATE TABLE r (id serial, v bigint); CREATE TABLE log (id serial); CREATE TABLE ruled (v int);
    CREATE RULE also AS ON INSERT TO ruled DO ALSO INSERT INTO log SELECT FROM generate_series(1, 4);
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ DECLARE n int; BEGIN
        FOR n IN INSERT INTO log SELECT FROM generate_series(1, 5) RETURNING id LOOP END LOOP;
        IF NEW.v = 0 THEN RAISE NOTICE 'zero'; END IF; RETURN NULL; END $$;
    CREATE CONSTRAINT TRIGGER note AFTER INSERT ON r INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION note();
    CREATE TABLE parts (k int PRIMARY KEY, v text) PARTITION BY LIST (k); CREATE TABLE part (v text, k int NOT NULL);
    ALTER TABLE parts ATTACH PARTITION part DEFAULT; CREATE TABLE zero PARTITION OF parts FOR VALUES IN (0);
    CREATE TABLE guarded (v int); CREATE POLICY anyone ON guarded USING (true);
    ALTER TABLE guarded ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
    CREATE TYPE mood AS ENUM ('old'); CREATE TABLE later (command text, mood mood DEFAULT 'old');
    CREATE FUNCTION run() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN EXECUTE NEW.command; RETURN NULL; END';
    CREATE CONSTRAINT TRIGGER run AFTER INSERT ON later INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION run();
    CREATE FUNCTION add() RETURNS int LANGUAGE sql AS 'INSERT INTO r (v) VALUES (1), (2) RETURNING id'";
const INSERT: &str = "INSERT INTO r (v) VALUES (1), (2)";
const RETURNING: &str = "INSERT INTO r (v) VALUES (1), (2) RETURNING *";
const ONE_ROW: &str = "INSERT INTO r (v) VALUES (3) RETURNING v AS value, id";

/// The first bytes that the proxy does not get.
const START: &[u8] = b"";
const REPORT: &[u8] = b"regent.answer";
const COMMIT: &[u8] = b"regent.commit";

fn simple(sql: &str) -> Request {
    vec![Message::Query(sql.to_owned())]
}

fn execution(name: &'static str) -> Request {
    vec![
        Message::Bind { name, has_parameter: false, is_binary: true },
        Message::DescribePortal,
        Message::Execute,
    ]
}

fn extended(name: &'static str, texts: &[&str]) -> Request {
    let statements =
        texts.iter().flat_map(|sql| [vec![Message::Parse(name, (*sql).to_owned())], execution(name)]);
    statements.flatten().chain([Message::Sync]).collect()
}

fn description(name: &'static str, sql: &str) -> Request {
    vec![Message::Parse(name, sql.to_owned()), Message::Describe(name), Message::Flush]
}

/// As asyncpg sends it.
fn described(name: &'static str, sql: &str, execute: Message, count: usize) -> Request {
    let execution = vec![Message::Bind { name, has_parameter: false, is_binary: true }, execute];
    [description(name, sql), vec![execution; count].concat(), vec![Message::Sync]].concat()
}

pub async fn play(lab: &Lab, reference: &Lab, cutter: &Cutter, is_pooled: bool) {
    let mut proxied = Client::connect(lab.port(STRONG), "played").await;
    let mut direct = Client::connect(reference.networks[0].address, "played").await;
    for client in [&mut proxied, &mut direct] {
        assert_eq!(client.ask(&simple(SCHEMA)).await.code, "");
    }
    let state =
        simple(&format!("SELECT count(*), sum(v), {} FROM r", if is_pooled { "lastval()" } else { "0" }));
    for (mut request, cut, code) in [
        (simple(INSERT), START, ""),
        (extended("", &["UPDATE r SET v = v + 1"]), START, ""),
        (simple("WITH one AS (INSERT INTO r (v) VALUES (9)) DELETE FROM r"), START, ""),
        (simple(RETURNING), COMMIT, ""),
        (simple(RETURNING), READY, ""),
        (extended("kept", &[RETURNING]), COMMIT, ""),
        ([execution("kept"), vec![Message::Sync]].concat(), COMMIT, ""),
        (extended("", &["BEGIN", INSERT, RETURNING, "COMMIT"]), COMMIT, ""),
        (simple("SELECT add() FROM generate_series(1, 3)"), COMMIT, ""),
        (simple("INSERT INTO r (v) VALUES (0) RETURNING repeat('x', 20000)"), COMMIT, ""),
        (simple("CREATE TABLE copied AS TABLE r"), COMMIT, ""),
        (simple("DROP TABLE copied"), COMMIT, ""),
        (simple(ONE_ROW), START, ""),
        (simple(ONE_ROW), REPORT, ""),
        (extended("", &[ONE_ROW]), START, ""),
        (extended("one", &[ONE_ROW]), START, ""),
        ([execution("one"), vec![Message::Sync]].concat(), START, ""),
        (simple("UPDATE r SET v = v + 1 WHERE v = 9 RETURNING *"), START, ""),
        (simple("INSERT INTO parts VALUES (1, repeat('x', 9000)) RETURNING *"), START, ""),
        (
            simple("INSERT INTO parts VALUES (1) ON CONFLICT (k) DO UPDATE SET v = NULL RETURNING *"),
            START,
            "",
        ),
        (simple("UPDATE parts SET v = k RETURNING *"), START, ""),
        (simple("INSERT INTO r (v) VALUES (3) RETURNING random()"), START, "RG002"),
        (simple("INSERT INTO guarded VALUES (1) RETURNING *"), START, "RG002"),
        (simple("INSERT INTO later VALUES ('UPDATE later SET mood = NULL') RETURNING *"), START, "RG002"),
        (
            simple("INSERT INTO later VALUES ($$ALTER TYPE mood RENAME VALUE 'old' TO 'new'$$) RETURNING *"),
            START,
            "RG002",
        ),
        (simple(RETURNING), REPORT, "RG002"),
        (extended("", &[RETURNING]), START, "RG002"),
        (extended("", &[INSERT, INSERT, "UPDATE r SET v = v + 1", INSERT]), START, ""),
        (described("first", ONE_ROW, Message::FetchOne, 1), START, ""),
        (described("early", RETURNING, Message::FetchOne, 1), COMMIT, ""),
        (described("", ONE_ROW, Message::FetchOne, 1), START, ""),
        (described("many", INSERT, Message::Execute, 20), START, ""),
        ([description("unused", "TABLE r"), simple(INSERT)].concat(), START, ""),
        (extended("", &[INSERT, "DELETE FROM log"].repeat(13)), START, "RG002"),
        (extended("", &[INSERT, ONE_ROW]), START, "RG002"),
        (simple("INSERT INTO ruled VALUES (1)"), COMMIT, "RG002"),
    ] {
        if let Some(flush) = request.iter().position(|message| *message == Message::Flush) {
            let first: Request = request.drain(..=flush).collect();
            assert_eq!(proxied.ask(&first).await, direct.ask(&first).await, "{first:?}");
        }
        cutter.cut_answer_before(cut);
        let answer = proxied.ask(&request).await;
        let expected = direct.ask(&request).await;
        assert_eq!(answer.code, code, "{request:?}");
        if code.is_empty() {
            assert_eq!(answer, expected, "{request:?}");
        }
        let check = if code.is_empty() { state.clone() } else { simple("SELECT count(*) FROM log") };
        assert_eq!(proxied.ask(&check).await, direct.ask(&check).await, "after {request:?}");
    }
}
