//! Random writes, links, lost slots and failovers. `REGENT_TEST_SEEDS` is the number of runs.

use crate::regions::{ALL, Kind, Regions};
use crate::server::Server;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

const TABLES: &str = "
create table account (id int primary key, balance int not null); insert into account select generate_series(1, 3), 0;
create table users (id int primary key, email int unique, tags text[] not null default '{}');
create table post (id int primary key, author int references users on delete cascade)";

fn random_write(random: &mut StdRng) -> String {
    let [first, second, third] = [(); 3].map(|()| random.random_range(1..=5));
    match random.random_range(0..6) {
        0 => format!("insert into users (id, email) values ({first}, {second})"),
        1 => format!("update users set email = nullif({second}, {third}) where id = {first}"),
        2 => format!(
            "update users set tags = array_remove(tags, '{second}') || '{third}'::text where id = {first}"
        ),
        3 => format!("delete from users where id = {first}"),
        4 => format!(
            "insert into post values ({first}, {second}) on conflict (id) do update set author = {second}"
        ),
        _ => format!("delete from post where id = {first}"),
    }
}

#[tokio::test]
async fn the_regions_become_equal_and_count_each_increment_that_has_left_its_region() {
    run(Kind::Recommended, 2).await;
}

#[tokio::test]
async fn so_do_plain_tables_before_during_and_after_the_switch_to_batches() {
    run(Kind::Format1, 4).await;
}

async fn run(kind: Kind, default_seeds: u64) {
    let Some(server) = Server::start().await else { return };
    for seed in 0..std::env::var("REGENT_TEST_SEEDS").map_or(default_seeds, |seeds| seeds.parse().unwrap()) {
        let (mut random, mut regions) =
            (StdRng::seed_from_u64(seed), Regions::of_kind(&server, kind, None).await);
        for region in ALL {
            regions.sql(region, TABLES).await;
        }
        let tables =
            [("account", "balance=counter"), ("users", "users_email_key=first tags=set"), ("post", "")];
        regions.share_tables(&tables).await.unwrap();
        let (mut total, mut standby, mut timeline) = (0, None, 1);
        // A third of the runs in format 1 keeps it, and in another third the regions switch whenever they can.
        if kind == Kind::Format1 && seed % 3 == 0 {
            regions.switch().await;
        }
        let readable = if seed % 3 == 2 { 1 } else { 2 };
        for _ in 0..300 {
            let [from, to] = ALL.sample_array(&mut random).unwrap();
            match random.random_range(0..100) {
                0..35 => drop(regions.sql(from, &random_write(&mut random)).await), // a constraint may refuse it
                35..50 => {
                    let update = format!("update account set balance = balance + 1 where id = {to}");
                    assert_eq!(regions.sql(from, &update).await, "");
                    total += 1;
                }
                50..75 => drop(regions.carry(from, to).await),
                75..93 => {
                    regions.region(from).agent.switch_format(readable).await.unwrap();
                    regions.audit(from).await;
                    assert_eq!(regions.sql(from, "table regent.differences").await, "", "seed {seed}");
                    regions.tick(from).await;
                }
                93..97 => regions.new_slot(from, to).await,
                _ => match standby.take() {
                    None => standby = Some((from, regions.standby(from).await)),
                    Some((region, name)) => {
                        // One other region gets all that the standby lacks.
                        let other = region % 3 + 1;
                        for _ in 0..8 {
                            for (from, to) in [(other, region), (region, other)] {
                                regions.region(from).agent.switch_format(readable).await.unwrap();
                                regions.silence(other % 3 + 1, from).await;
                                regions.tick(from).await;
                                regions.carry(from, to).await;
                            }
                        }
                        timeline += 1;
                        regions.promote(region, name, timeline).await;
                    }
                },
            }
        }
        for _ in 0..3 {
            for region in ALL {
                regions.region(region).agent.switch_format(readable).await.unwrap();
            }
            regions.heal().await;
        }
        assert_eq!(regions.differences().await, [""; 0], "seed {seed}");
        assert_eq!(
            regions.sql(1, "select sum(balance) from account").await,
            total.to_string(),
            "seed {seed}"
        );
        let orphans = "select count(*) from post where author not in (select id from users)";
        assert_eq!(regions.sql(1, orphans).await, "0", "seed {seed}");
        regions.remove().await;
    }
}
