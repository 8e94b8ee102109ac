//! Random writes to tables with every kind of constraint. `REGENT_TEST_SEEDS` is the number of runs.

use crate::regions::{ALL, Regions};
use crate::server::Server;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use std::collections::BTreeSet;

const TABLES: &str = "
create table team (id int primary key, code int not null unique, boss int);
create table person (id int primary key, name int not null, is_active bool not null default true, low int default 0, high int default 9,
    team int references team (code) on update cascade on delete set null, check (low < high),
    story text default repeat(md5(random()::text), 70));
create unique index on person ((name % 7)) where is_active;
alter table team add foreign key (boss) references person;
create table booking (id int primary key, person int not null references person on delete cascade, span int4range, exclude using gist (span with &&) deferrable);
create table visit (person int references person on delete cascade, seat int unique)";
const IDS: &str = "select id from team union all select id from person union all select id from booking";
const RECORDED: &str =
    "select key ->> 'id' from regent.rejected_writes where operation = 'insert' and key ? 'id'";
const ORPHANS: &str =
    "select (select count(*) from team where boss not in (select id from person) and boss is not null)
    + (select count(*) from person p where p.team not in (select code from team) and p.team is not null)
    + (select count(*) from visit v where v.person not in (select id from person) and v.person is not null)
    + (select count(*) from booking b where b.person not in (select id from person))";
/// Most updates leave this large value out of their states.
const MISSING_STORIES: &str = "select count(*) from (select story from person union all
    select rejected_row ->> 'story' from regent.rejected_writes where table_name = 'public.person') as stories
    where length(story) is distinct from 32 * 70";

fn random_write(random: &mut StdRng, id: u32) -> String {
    let value = random.random_range(0..9);
    let [team, code, person] = [("team", "id"), ("team", "code"), ("person", "id")].map(|(table, column)| {
        format!("(select {column} from {table} order by hashint4(id + {id}) limit 1)")
    });
    match random.random_range(0..17) {
        0 | 1 => format!("insert into team values ({id}, {value}, {person})"),
        2..5 => format!("insert into person (id, name, team) values ({id}, {value}, {code})"),
        5 | 6 => format!("insert into booking values ({id}, {person}, int4range({value}, {value} + 2))"),
        7 => format!("update person set name = {value}, team = {code} where id = {person}"),
        8 => format!("update person set is_active = not is_active where id = {person}"),
        9 => format!("update person set low = {value}, story = default where high > {value}"),
        10 => format!("update person set high = {value} where low < {value}"),
        11 => "update team set code = code + 100; update team set code = 108 - code".to_owned(),
        12 => format!("update team set boss = {person} where id = {team}"),
        13 => format!("delete from team where id = {team}"),
        14 => format!("insert into visit values ({person}, nullif({value} % 3, 0))"),
        15 => format!("update visit set person = {person} where seat is distinct from {value} % 3"),
        _ => format!("delete from person where id = {person}"),
    }
}

pub async fn ids(regions: &Regions<'_>, region: u8, query: &str) -> BTreeSet<u32> {
    regions.sql(region, query).await.split_terminator(", ").map(|id| id.parse().unwrap()).collect()
}

#[tokio::test]
async fn all_regions_end_with_the_rows_of_home_and_no_insert_vanishes_unrecorded() {
    let Some(server) = Server::start().await else { return };
    for seed in 0..std::env::var("REGENT_TEST_SEEDS").map_or(2, |seeds| seeds.parse().unwrap()) {
        let mut random = StdRng::seed_from_u64(seed);
        let mut regions = Regions::new(&server, None).await;
        for region in ALL {
            assert_eq!(regions.sql(region, TABLES).await, "");
        }
        regions.share_all(json!({"deletes_win": seed % 2 == 0})).await.unwrap();
        let mut expected = BTreeSet::new();
        let mut standby = None;
        for step in 0..200 {
            let [from, to] = ALL.sample_array(&mut random).unwrap();
            let before = ids(&regions, from, IDS).await;
            let answer = regions.sql(from, &random_write(&mut random, step)).await;
            assert!(answer.is_empty() || answer.contains("violates"), "seed {seed}, step {step}: {answer}");
            let after = ids(&regions, from, IDS).await;
            expected = &(&expected | &(&after - &before)) - &(&before - &after);
            if random.random() {
                regions.carry(from, to).await;
                assert_eq!(regions.sql(1, ORPHANS).await, "0", "seed {seed}, step {step}");
            }
            if step == 100 && seed % 3 == 1 {
                standby = Some((from, regions.standby(from).await));
            } else if let Some((region, name)) = standby.take_if(|_| step == 120) {
                // A failover may lose the latest inserts.
                expected.retain(|id| *id <= 100);
                regions.promote(region, name, 2).await;
            }
        }
        regions.heal().await;
        regions.heal().await;
        assert_eq!(regions.differences().await, [""; 0], "seed {seed}");
        assert_eq!(regions.sql(1, ORPHANS).await, "0", "seed {seed}");
        assert_eq!(regions.sql(3, MISSING_STORIES).await, "0", "seed {seed}");
        let recorded = ids(&regions, 3, RECORDED).await;
        assert!(!recorded.is_empty(), "seed {seed} has no conflict");
        assert_eq!(&(&expected - &recorded) - &ids(&regions, 3, IDS).await, BTreeSet::new(), "seed {seed}");
        regions.remove().await;
    }
}
