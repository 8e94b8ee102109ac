//! Measures how long sharing many tables holds a writer up. `sharing.txt` tests the rule behind it.

use crate::regions::Regions;
use crate::server::Server;
use serde_json::json;
use std::cell::Cell;
use std::time::{Duration, Instant};

const TABLES: u32 = 500;

#[tokio::test]
#[ignore = "a measurement"]
async fn writes_wait_for_a_small_part_of_sharing_500_tables() {
    let Some(server) = Server::start().await else { return };
    let writer = server.connect("postgres").await;
    writer
        .batch_execute("create role app; grant create on schema public to app; set role app")
        .await
        .unwrap();
    for number in 1..=TABLES {
        let parent = number.div_ceil(2);
        let table = format!(
            "create table t{number} (id bigserial primary key, name text, at timestamptz, parent bigint references t{parent})"
        );
        writer.batch_execute(&table).await.unwrap();
    }
    let mut regions = Regions::on_servers(&[&server], "postgres").await;
    let is_shared = Cell::new(false);
    let began = Instant::now();
    let mut longest = Duration::ZERO;
    let share = async {
        regions.share_all(json!({})).await.unwrap();
        is_shared.set(true);
    };
    let write = async {
        while !is_shared.get() {
            let sent = Instant::now();
            writer.batch_execute("insert into t1 default values").await.unwrap();
            longest = longest.max(sent.elapsed());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::join!(share, write);
    println!("sharing took {:.1?}, and the longest write {longest:.2?}", began.elapsed());
    assert!(longest < began.elapsed() / 4);
}
