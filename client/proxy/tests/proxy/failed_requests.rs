//! What follows a request that has found no server.

use crate::lab::*;
use crate::pools::pooled;
use crate::raw::{Raw, cancel, execute, parse, synced};
use regent_proxy_core::frame::query;

const INSERT: &str = "INSERT INTO t VALUES (1)";

/// Each pipeline, and its answers. Only its first request has arrived when the wait begins.
fn pipelines() -> Vec<(Vec<Vec<u8>>, &'static str)> {
    let extended = |sql| synced(&[parse("", sql), execute("")]);
    vec![
        (["BEGIN", INSERT, "ROLLBACK"].map(query).into(), "ZE, 40001 ZE, ROLLBACK ZI"),
        (["START TRANSACTION", INSERT, "COMMIT"].map(extended).into(), "ZE, 40001 ZE, 40001 ZI"),
        (["SET ROLE tenant", INSERT].map(query).into(), "ZI, 57014 ZI"),
        (vec![query(INSERT)], "ZI"),
    ]
}

async fn play(lab: &Lab, client: &mut Raw, waiting: &str) {
    for (requests, expected) in pipelines() {
        until_status(&lab.proxy, waiting, 0).await;
        client.send(&requests[0]).await;
        until_status(&lab.proxy, waiting, 1).await;
        client.send(&requests[1..].concat()).await;
        cancel(lab.port(STRONG), client.key).await;
        let mut answers = Vec::new();
        for _ in &requests {
            answers.push(client.answer().await);
        }
        assert_eq!(answers.join(", "), format!("57014 {expected}"));
    }
}

#[tokio::test]
async fn a_transaction_whose_begin_finds_the_pool_busy_commits_nothing() {
    let mut lab = pooled(&[], 1).await;
    let (mut holder, mut client) = (lab.raw(STRONG).await, lab.raw(STRONG).await);
    holder.sql("BEGIN").await;
    play(&lab, &mut client, "/instances/0/pools/0/waiting").await;

    lab.proxy.reload(config("pool_size = 1", "hold = '100ms'")).unwrap();
    assert_eq!(client.sql("BEGIN").await, "57P03 ZE");
    lab.proxy.reload(config("pool_size = 1", "hold = '20s'")).unwrap();
    holder.sql("COMMIT").await;
    assert_eq!(client.sql(INSERT).await, "40001 ZE");
    assert_eq!(client.sql("BEGIN; INSERT INTO t VALUES (2); COMMIT").await, "BEGIN INSERT COMMIT ZI");
    assert_eq!(lab.rows(0).await, "2");
}

#[tokio::test]
async fn nor_does_one_that_finds_no_primary() {
    let lab = Lab::start(&[]).await;
    let mut client = lab.raw(STRONG).await;
    lab.networks[0].is_frozen.send_replace(true);
    until_status(&lab.proxy, "/primary", serde_json::Value::Null).await;
    play(&lab, &mut client, "/waiting_sessions").await;
    lab.networks[0].is_frozen.send_replace(false);
    assert_eq!(client.sql("INSERT INTO t VALUES (2)").await, "INSERT ZI");
    assert_eq!(lab.rows(0).await, "2");
}
