//! Each value is accounted for after random writes and deliveries. `REGENT_TEST_SEEDS` is the number of runs.

use crate::regions::{ALL, Kind, Regions};
use crate::server::Server;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;

const TABLE: &str = "create table item (id int primary key, a int, b int); insert into item select generate_series(1, 3), 0, 0";
const LOST: &str = "select value from regent.conflicts, jsonb_each_text(lost)";

#[tokio::test]
async fn a_written_value_stays_or_is_overwritten_by_a_client_that_saw_it_or_is_recorded_once() {
    account_for_values(Kind::Recommended).await;
}

#[tokio::test]
async fn the_same_holds_for_a_plain_table() {
    account_for_values(Kind::Plain).await;
}

/// Only single states can overtake each other.
#[tokio::test]
async fn the_same_holds_in_format_1() {
    account_for_values(Kind::Format1).await;
}

async fn account_for_values(kind: Kind) {
    let Some(server) = Server::start().await else { return };
    for seed in 0..std::env::var("REGENT_TEST_SEEDS").map_or(1, |seeds| seeds.parse().unwrap()) {
        let mut random = StdRng::seed_from_u64(seed);
        let mut regions = Regions::of_kind(&server, kind, None).await;
        for region in ALL {
            regions.sql(region, TABLE).await;
        }
        regions.share("item", "").await.unwrap();
        let mut unaccounted = BTreeSet::new();
        for value in 1..300 {
            let [from, to] = ALL.sample_array(&mut random).unwrap();
            let column = if random.random() { "a" } else { "b" };
            let row = random.random_range(1..=3);
            let write = format!(
                "update item set {column} = {value} from item seen where item.id = {row} and seen.id = {row} returning seen.{column}"
            );
            unaccounted.remove(&regions.sql(from, &write).await);
            unaccounted.insert(value.to_string());
            // The slow link makes states travel through the third region.
            if (from, to) != (2, 1) || value % 10 == 0 {
                regions.carry(from, to).await;
            }
        }
        regions.heal().await;
        let mut listed = BTreeSet::new();
        for (region, query) in [(1, "select unnest(array[a, b]) from item"), (1, LOST), (2, LOST), (3, LOST)]
        {
            for value in regions.sql(region, query).await.split(", ") {
                assert!(listed.insert(value.to_owned()), "seed {seed}: {value} is listed twice");
            }
        }
        assert_eq!(&unaccounted - &listed, BTreeSet::new(), "seed {seed}");
        regions.remove().await;
    }
}
