//! Runs the commands of `docs/union-tools.md` with the real tools.

use crate::cases::{play_lines, read};
use crate::regions::{Regions, answer};
use crate::server::Server;
use regent_test_support::server::{eventually, pg_bin, run, server_dir};
use regent_test_support::skip;
use std::path::Path;
use std::process::Command;

/// The first code block of the page that has this text, for another database than `shop`.
fn recipe(server: &Server, text: &str, database: &str, dir: &Path) -> Command {
    let page = read("../../../../docs/union-tools.md");
    let mut blocks = page.split("```sh\n").skip(1).map(|rest| rest.split_once("```").unwrap().0);
    let script = blocks.find(|block| block.contains(text)).expect(text).replace("shop", database);
    let mut command = server.program("/bin/sh");
    command.env("PATH", format!("{}:/usr/bin:/bin", pg_bin("").display()));
    command.current_dir(dir).args(["-ec", &script]);
    command
}

async fn server_with(extension: &str) -> Option<Server> {
    let server = Server::start().await?;
    let query = format!("select count(*) from pg_available_extensions where name = '{extension}'");
    if answer(&server.connect("postgres").await, &query).await == "0" {
        skip(&format!("this PostgreSQL lacks {extension}"));
        return None;
    }
    Some(server)
}

async fn play(regions: &mut Regions<'_>, lines: &str) {
    let lines: Vec<&str> = lines.lines().map(str::trim).collect();
    play_lines(regions, &lines.join("\n")).await.unwrap();
}

#[tokio::test]
async fn pg_restore_fills_all_regions_and_sets_them_back() {
    const SOURCE: &str = "create table users (id serial primary key, email text not null unique);
        create table post (id int generated always as identity primary key, author int references users);
        create sequence pooled increment 50; select setval('pooled', 9000001);
        create sequence ticket; select setval('ticket', 5000);
        insert into users (email) select generate_series(1, 70); insert into post (author) values (1), (70);
        create materialized view total as select count(*) from post";
    const CHECKS: &str = "heal
        all: select count(*), (table total), nextval('ticket') > 5000, nextval('pooled') > 9000050 from users
        = 70|2|t|t
        all: insert into users (email) values (nextval('pooled')); insert into post (author) values (1)
        heal
        all: select count(*), (select count(*) from post), (select count(*) from regent.rejected_writes) from users
        = 73|5|0
        all: select array(select distinct key_columns from regent.shared), array(select text from regent.problems())
        = {{id}}|{}";
    let Some(server) = Server::start().await else { return };
    let dir = server_dir(&std::env::temp_dir());
    let mut regions = Regions::new(&server, None).await;
    let home = regions.region(1).name.clone();
    let dump = dir.path().join(format!("{home}.dump"));
    let source = regions.create_database("template0").await;
    server.connect(&source).await.batch_execute(SOURCE).await.unwrap();
    run(server.program("pg_dump").args(["-Fc", &source, "-f"]).arg(&dump));
    play(&mut regions, "share all").await;
    run(&mut recipe(&server, "pg_restore", &home, dir.path()));
    // The dump has a row of region 3, but not that region's position of the sequence.
    let later_number = "heal
        3: update users set email = (select max(nextval('pooled')) from generate_series(1, 2)) where id = 2
        heal";
    play(&mut regions, later_number).await;
    run(&mut recipe(&server, "pg_dump", &home, dir.path()));
    play(&mut regions, CHECKS).await;

    let unlisted = server.program("pg_restore").args(["--clean", "-d", &home]).arg(&dump).output().unwrap();
    let errors = String::from_utf8_lossy(&unlisted.stderr);
    assert!(errors.contains("docs/union-tools.md"), "{errors}");
    assert_eq!(regions.sql(1, "select count(*), regent.tracks_schema() from users").await, "73|t");

    for region in 1..=3 {
        run(&mut recipe(&server, "--output shop.positions", &regions.region(region).name, dir.path()));
    }
    run(&mut recipe(&server, "--clean", &home, dir.path()));
    play(&mut regions, "heal").await;
    for region in 1..=3 {
        run(&mut recipe(&server, "--file shop.positions", &regions.region(region).name, dir.path()));
    }
    play(&mut regions, CHECKS).await;
}

#[tokio::test]
async fn pg_repack_keeps_the_writes_of_all_regions() {
    const TABLE: &str = "1: create role app
        share all
        1: create extension pg_repack; create table item (id serial primary key, n int)
        1: alter table item owner to app; insert into item select generate_series(-9, 0), 0
        heal";
    const WRITES: &str =
        "all: insert into item (n) values (100); update item set n = n + 1 where id = -regent.region()
        3: delete from item where id = (select min(id) from item)
        1: comment on schema public is 'a migration must not share the work tables'
        heal";
    const IS_COPIED: &str = r"select count(*) from pg_class where relname ~ '^index_\d+$'";
    const FILE: &str = "select pg_relation_filenode('item')";
    let Some(server) = server_with("pg_repack").await else { return };
    let mut regions = Regions::new(&server, None).await;
    play(&mut regions, TABLE).await;
    for region in [1, 2] {
        let database = regions.region(region).name.clone();
        // pg_repack swaps the files only after the transactions that are older than its copy.
        let older = server.connect(&database).await;
        let file = answer(&older, &format!("begin; {FILE}")).await;
        let mut command = recipe(&server, "pg_repack", &database, Path::new("/"));
        let repack = std::thread::spawn(move || run(&mut command));
        eventually("the table is copied", async || regions.sql(region, IS_COPIED).await == "1").await;
        play(&mut regions, WRITES).await;
        assert_eq!(answer(&older, &format!("{FILE}; commit")).await, file);
        repack.join().unwrap();
        assert_ne!(regions.sql(region, FILE).await, file);
    }
    play(&mut regions, WRITES).await;
    let totals = "all: select count(*), sum(n), (select count(*) from regent.shared) from item\n= 16|909|1";
    play(&mut regions, totals).await;
}

#[tokio::test]
async fn pg_partman_makes_and_drops_partitions_in_all_regions() {
    const TABLE: &str = "1: create role app
        share all
        1: grant create on schema public to app; set role app
        1: create table event (id bigserial, day date, primary key (id, day)) partition by range (day); reset role";
    const BEFORE: &str = "heal
        all: insert into event (day) values (current_date - 2), (current_date)
        heal
        1: update partman.part_config set premake = 4, retention = '1 s', retention_keep_table = false
        2: insert into event (day) values (current_date + 3)";
    const AFTER: &str = "heal
        all: select count(*), (select count(*) from event_default), (select count(*) from regent.rejected_writes) from event
        = 4|0|0";
    let Some(server) = server_with("pg_partman").await else { return };
    // It is about noon there, so the date stays.
    let admin = server.connect("postgres").await;
    let zone = answer(&admin, "select 12 - extract(hour from now() at time zone 'UTC')").await;
    admin.batch_execute(&format!("alter role postgres set timezone = {zone}")).await.unwrap();
    let mut regions = Regions::new(&server, None).await;
    let home = regions.region(1).name.clone();
    play(&mut regions, TABLE).await;
    run(&mut recipe(&server, "create_parent", &home, Path::new("/")));
    play(&mut regions, BEFORE).await;
    run(&mut recipe(&server, "run_maintenance", &home, Path::new("/")));
    play(&mut regions, AFTER).await;
}
