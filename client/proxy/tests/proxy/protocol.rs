//! Through the proxy, a client gets the messages that PostgreSQL itself would send.

use crate::lab::*;
use crate::raw::*;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use regent_proxy_core::frame::{message, query};

const STATEMENTS: [&str; 15] = [
    "SELECT 1",
    "SELECT 2",
    "SELECT 1 / (random() * 0)",
    "nonsense",
    "",
    "BEGIN",
    "COMMIT",
    "ROLLBACK",
    "INSERT INTO t VALUES (1)",
    "SELECT nextval('s') * 0",
    "SET work_mem = 77",
    "RESET work_mem",
    "SHOW work_mem",
    "DEALLOCATE x",
    "DEALLOCATE ALL",
];

fn random_exchange(random: &mut StdRng) -> Vec<u8> {
    if random.random_bool(0.3) {
        return query(STATEMENTS.choose(random).unwrap());
    }
    let messages = (0..random.random_range(0..4)).map(|_| {
        let name = *["x", "y"].choose(random).unwrap();
        let sql = STATEMENTS.choose(random).unwrap();
        let close = message(b'C', &[b"S", name.as_bytes(), b"\0"]);
        match random.random_range(0..10) {
            0..2 => [close, parse(name, sql)].concat(),
            2..4 => [parse("", sql), execute("")].concat(),
            4 => close,
            5 => message(b'H', &[]),
            _ => execute(name),
        }
    });
    synced(&messages.collect::<Vec<_>>())
}

/// On the causal port the session changes servers all the time, with its statements and settings.
#[tokio::test]
async fn random_pipelines_get_the_answers_of_a_direct_connection() {
    let lab = Lab::start(&[""]).await;
    lab.admin(0, "CREATE SEQUENCE s; GRANT ALL ON s TO PUBLIC").await;
    lab.catch_up().await;
    for seed in 0..8 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut direct = Raw::connect(lab.networks[0].address).await;
        let mut proxied = lab.raw(if seed == 0 { STRONG } else { CAUSAL }).await;
        for _ in 0..200 {
            let pipeline: Vec<_> =
                (0..random.random_range(1..3)).map(|_| random_exchange(&mut random)).collect();
            let bytes = pipeline.concat();
            direct.send(&bytes).await;
            proxied.send(&bytes).await;
            for _ in pipeline {
                assert_eq!(
                    proxied.answer().await,
                    direct.answer().await,
                    "seed {seed}: {}",
                    bytes.escape_ascii()
                );
            }
        }
    }
}

#[tokio::test]
async fn copy_large_messages_and_skipped_queries_leave_the_session_in_step() {
    let mut lab = Lab::start(&[""]).await;
    let mut session = lab.raw(STRONG).await;
    let copy = [parse("", "COPY t FROM STDIN"), execute("")].concat();
    let data = [message(b'd', &[&b"1\n".repeat(150_000)]), message(b'c', &[])].concat();
    let sync = synced(&[]);
    let long = "x".repeat(3 << 20);
    for (bytes, expected) in [
        (query("DECLARE c CURSOR WITH HOLD FOR SELECT 1"), "DECLARE ZI"),
        (query("CLOSE c"), "CLOSE ZI"),
        (query("COPY t FROM STDIN"), "G"),
        (data.clone(), "COPY ZI"),
        ([&copy[..], &sync].concat(), "1 2 G"),
        ([&sync[..], &data, &sync].concat(), "COPY ZI"),
        ([&copy[..], &sync, &message(b'c', &[]), &sync].concat(), "1 2 G"),
        (Vec::new(), "COPY ZI"),
        ([&copy[..], &sync].concat(), "1 2 G"),
        (synced(&[message(b'd', &[b"no number\n"]), message(b'c', &[])]), "22P02 ZI"),
        (synced(&[parse("", "nonsense"), query("SELECT 1"), query("SELECT 2")]), "42601 ZI"),
        (query(&format!("SELECT '{long}'")), &format!("={long} SELECT ZI")),
    ] {
        let answer = session.ask(&bytes).await;
        assert!(answer == expected, "expected {expected:.40}, got {answer:.40}");
    }
    // If anything still counted as in flight, it would be answered now.
    lab.catch_up().await;
    lab.kill(0);
    lab.promote().await;
    assert_eq!(session.sql("SELECT count(*) FROM t").await, "=300000 SELECT ZI");
}

#[tokio::test]
async fn bad_input_ends_only_its_own_connection() {
    let lab = Lab::start(&[]).await;
    let mut bystander = lab.raw(STRONG).await;
    let mut newer = startup(&[("_pq_.unknown", "1")]);
    newer[7] = 2;
    for (bytes, expected) in [
        (&b"GET / HTTP/1.1\r\n\r\n"[..], "08P01 closed"),
        (b"\0\0\0\x08\0\x02\0\0", "08P01 closed"),
        (b"\0\0\0\x0c\0\x03\0\0user", "08P01 closed"),
        (&startup(&[("user", "")]), "28000 closed"),
        (&startup(&[("replication", "database")]), "0A000 closed"),
        (&startup(&[("database", "missing")]), "3D000 closed"),
        (
            &[startup(&[("user", "app")]), message(b'p', &[b"SCRAM-SHA-256\0\0\0\0\x01n"])].concat(),
            "08P01 closed",
        ),
        (&newer, "v ZI"),
    ] {
        assert_eq!(Raw::open(lab.port(STRONG)).await.ask(bytes).await, expected, "{}", bytes.escape_ascii());
    }
    for bytes in [b"?\0\0\0\x04", b"Q\0\0\0\x03", b"Q\x7f\xff\xff\xff", b"S\0\x01\0\0"] {
        assert_eq!(lab.raw(STRONG).await.ask(bytes).await, "08P01 closed");
    }
    assert_eq!(bystander.sql("SELECT 1").await, "=1 SELECT ZI");
}
