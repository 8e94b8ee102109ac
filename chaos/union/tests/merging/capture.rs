//! Triggers make random writes in the middle of random statements. `REGENT_TEST_SEEDS` is the number of runs.

use crate::locks::with_items;
use crate::regions::{ALL, Regions, answer};
use crate::server::Server;

/// Each of 150 groups has four keys, and three rows from before the sharing.
const TABLE: &str = "
create table item (team int, id int, stock int not null default 5, a int, b int, tags text[] not null default '{x}', primary key (team, id));
insert into item select * from generate_series(1, 150) team, generate_series(1, 3) id;
create function stir(chosen int) returns void language plpgsql as $$
declare
    n int := random() * 1000;
begin
    case floor(random() * 8)
        when 0 then update item set stock = stock + n, a = n % 2 where team = chosen and random() < 0.8;
        when 1 then update item set b = n % 2, tags = array[(n % 3)::text] where team = chosen and random() < 0.8;
        when 2 then update item set a = a where team = chosen;
        when 3 then update item set id = id % 4 + 1 where team = chosen and random() < 0.5;
        when 4 then delete from item where team = chosen and random() < 0.6;
        when 5 then insert into item select chosen, generate_series(1, 4), n on conflict do nothing;
        when 6 then insert into item select chosen, generate_series(1, 4), n on conflict (team, id) do update set stock = item.stock + 1;
        else with gone as (delete from item where team = chosen returning id) insert into item select chosen, id, n from gone;
    end case;
exception when unique_violation or triggered_data_change_violation or cardinality_violation then
    null;
end $$;
create function meddle() returns trigger language plpgsql as $$
begin
    if pg_trigger_depth() < 4 and random() < 0.2 then perform stir(coalesce(new.team, old.team)); end if;
    return coalesce(new, old);
end $$;
create trigger early before insert or update or delete on item for each row execute function meddle();
create trigger late after insert or update or delete on item for each row execute function meddle()";
const ROWS: &str = "select * from item order by team, id";

#[tokio::test]
async fn other_regions_get_the_rows_as_they_were_committed() {
    let Some(server) = Server::start().await else { return };
    for seed in
        0..std::env::var("REGENT_TEST_SEEDS").map_or(1, |seeds| seeds.parse::<u32>().unwrap().min(100))
    {
        let mut regions = Regions::new(&server, None).await;
        for region in ALL {
            assert_eq!(regions.sql(region, &format!("{TABLE}; select setseed(0.{seed}{region})")).await, "");
        }
        regions.switch().await;
        regions.share("item", "stock=counter tags=set").await.unwrap();
        for region in [1, 3] {
            let writes = "select count(stir(n % 150 + 1)) from generate_series(1, 200) n";
            assert_eq!(regions.sql(region, writes).await, "200");
        }
        regions.carry(1, 2).await;
        assert_eq!(regions.sql(2, ROWS).await, regions.sql(1, ROWS).await, "seed {seed}");
        regions.heal().await;
        assert_eq!(regions.differences().await, [""; 0], "seed {seed}, with the concurrent writes");
        regions.remove().await;
    }
}

#[tokio::test]
async fn serializable_inserts_of_different_keys_do_not_conflict() {
    let Some(server) = Server::start().await else { return };
    let regions = with_items(&server, 0, None).await;
    let other = server.connect(&regions.region(1).name).await;
    for step in [
        "begin isolation level serializable",
        "insert into item values (1@)",
        "insert into item values (2@)",
        "commit",
    ] {
        assert_eq!(regions.sql(1, &step.replace('@', "1")).await, "");
        assert_eq!(answer(&other, &step.replace('@', "2")).await, "");
    }
}
