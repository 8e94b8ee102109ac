//! Triggers make random writes in the middle of random statements. `REGENT_TEST_SEEDS` is the number of runs.

use crate::locks::with_items;
use crate::regions::{ALL, Kind, Regions, answer};
use crate::server::Server;
use serde_json::json;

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
        0..std::env::var("REGENT_TEST_SEEDS").map_or(3, |seeds| seeds.parse::<u32>().unwrap().min(100))
    {
        let rules = if seed % 2 == 0 { "stock=counter tags=set" } else { "stock=counter" };
        let kind = if seed % 3 == 2 { Kind::Plain } else { Kind::Recommended };
        let mut regions = Regions::of_kind(&server, kind, None).await;
        for region in ALL {
            assert_eq!(regions.sql(region, &format!("{TABLE}; select setseed(0.{seed}{region})")).await, "");
        }
        regions.share("item", rules).await.unwrap();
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
    let regions = with_items(&server, Kind::Recommended, 0, None).await;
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

/// The partition numbers its columns otherwise than its table, and one name could end the quote of a stored layout.
#[tokio::test]
async fn the_ordinary_writes_of_a_new_session_run_no_function_in_sql() {
    const TABLES: &str = r#"
        create table account (id serial primary key, balance numeric not null default 0, "$layout$}\'" text);
        create table part (id int primary key, name text, n int not null) partition by range (id);
        create table low (gone int, n int not null, name text, id int not null);
        alter table low drop gone;
        alter table part attach partition low default;
        create table log (line text, at date);
        create table price (id int primary key, cents int);
        insert into account (balance) values (1.5), (2), (3), (4);
        insert into part values (1, 'a', 1), (2, 'b', 2)"#;
    const CALLED: &str = "select funcname from pg_stat_xact_user_functions where schemaname = 'regent'
        and funcname !~ '^(capture_|adjust_|before_insert)'
        union all select ident from pg_backend_memory_contexts where name = 'PL/pgSQL function'";
    let Some(server) = Server::start().await else { return };
    let mut regions = Regions::of_kind(&server, Kind::Recommended, None).await;
    for region in ALL {
        assert_eq!(regions.sql(region, TABLES).await, "");
    }
    let rules = json!({"account": {"balance": "counter"}, "part": {"n": "counter"}});
    regions.share_all(json!({"rules": rules, "owned": ["public.price"]})).await.unwrap();
    for (level, writes) in [
        (
            "read committed",
            r#"insert into account values (default, 5, 'x'); update account set balance = balance + 1 where id = 1;
            update account set id = id where id = 2; delete from account where id = 3; insert into price values (1, 1);
            insert into log values ('a "b"', null), ('a "b"', null), ('NULL', '2020-01-02')"#,
        ),
        (
            "repeatable read",
            "insert into account values (3); update part set n = 7 where id = 1; delete from part where id = 2;
            delete from log where at is null; update price set cents = 2",
        ),
        ("serializable", "insert into part values (2, 'c', 3); delete from account where id < 3"),
    ] {
        let session = server.connect(&regions.region(1).name).await;
        let statements = format!("begin isolation level {level}; set track_functions = 'all'; {writes}; {CALLED}");
        assert_eq!(answer(&session, &statements).await, "", "{level}");
        assert_eq!(answer(&session, "commit").await, "");
    }
    // The SQL must find the shadow that C has made.
    let delete =
        "set regent.fast_capture = off; delete from log; select sum(abs(events[1])) from regent.shadow_";
    let number = regions.sql(1, "select number from regent.shared where name = 'public.log'").await;
    assert_eq!(regions.sql(1, &format!("{delete}{number}")).await, "0");
    regions.heal().await;
    assert_eq!(regions.differences().await, [""; 0]);
    assert_eq!(regions.sql(2, "table part order by id").await, "1|a|7, 2|c|3");
}

#[tokio::test]
async fn a_shadow_that_is_newer_than_the_snapshot_fails_the_write() {
    let Some(server) = Server::start().await else { return };
    let mut regions = Regions::of_kind(&server, Kind::Recommended, None).await;
    for region in ALL {
        let table = "create table item (id int primary key, n int); insert into item values (1, 0)";
        assert_eq!(regions.sql(region, table).await, "");
    }
    regions.share("item", "").await.unwrap();
    let session = server.connect(&regions.region(1).name).await;
    // What arrives changes only a shadow. The first one is new, and the second exists.
    for (arriving, write) in [
        ("update item set n = 1; update item set n = 0", "update item set n = 5"),
        ("update item set n = 1; update item set n = 0", "delete from item"),
        ("insert into item values (2); delete from item where id = 2", "insert into item values (2)"),
    ] {
        let version = answer(&session, "begin isolation level repeatable read; select xmin from item").await;
        assert_eq!(regions.sql(2, arriving).await, "");
        regions.carry(2, 1).await;
        assert_eq!(regions.sql(1, "select xmin from item").await, version);
        let outcome = answer(&session, write).await;
        assert!(outcome.contains("could not serialize"), "{write}: {outcome}");
        assert_eq!(answer(&session, "rollback").await, "");
    }
}
