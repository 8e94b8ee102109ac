//! A large transaction holds up only what depends on it, and a link passes over the rows that it does not carry.

use crate::locks::until;
use crate::regions::{ALL, Regions, answer, apply};
use crate::server::Server;
use regent_union::Database;

/// The first part of a batch is for the table with the lowest number. Its row waits until the test lets it go.
const PAUSE: &str = "create function public.pause() returns trigger language plpgsql as $$ begin
        while not pg_try_advisory_xact_lock(1) loop perform pg_sleep(0.005); end loop; return null; end $$;
    create trigger pause after insert on public.first for each row execute function public.pause();
    alter table public.first enable replica trigger pause";
const STATE: &str = "select (select count(*) from public.large where n > 0), (select string_agg(name, ' ' order by name) from public.small)";

async fn store(regions: &mut Regions<'_>, from: u8, write: &str) {
    assert_eq!(regions.sql(from, write).await, "");
    let rows = regions.take(from, 2).await;
    apply(&regions.region(2).worker, &rows).await;
}

#[tokio::test]
async fn other_batches_go_on_beside_a_large_one_until_one_meets_its_rows() {
    let Some(server) = Server::start().await else { return };
    assert_eq!(after_collision(&server, "select").await, "0|beside");
    let mutant = "do $$ begin execute replace(pg_get_functiondef('regent.apply_in_sql'::regproc), 'raise lock_not_available', 'null'); end $$";
    assert_eq!(after_collision(&server, mutant).await, "0|beside collides follows", "the rule is not needed");
}

/// Returns what region 2 shows in the middle of a large batch, when another batch has met one of its rows.
async fn after_collision(server: &Server, preparation: &str) -> String {
    let mut regions = Regions::new(server, None).await;
    for region in ALL {
        let tables = "create table first (id int primary key, n int); insert into first values (0, 0);
            create table large (id int primary key, n int, body text); insert into large select generate_series(1, 100), 0;
            create table small (name text primary key)";
        assert_eq!(regions.sql(region, tables).await, "");
    }
    regions.share_tables(&[("first", ""), ("large", ""), ("small", "")]).await.unwrap();
    regions.heal().await;
    assert_eq!(answer(&regions.region(2).worker, &format!("{preparation}; {PAUSE}")).await, "");
    let large = "update first set n = 1; insert into first values (1); update large set n = 1, body = repeat('x', 100000)";
    store(&mut regions, 1, large).await;
    store(&mut regions, 1, "insert into small values ('after')").await;

    let name = &regions.region(2).name;
    let applier = Database::new(server.connect(name).await).await.unwrap();
    let second = Database::new(server.connect(name).await).await.unwrap();
    let watcher = server.connect(name).await;
    for database in [&applier, &second] {
        database.prepare_for_batches().await.unwrap();
    }
    answer(&watcher, "select pg_advisory_lock(1)").await;
    let beside = async {
        until("the large batch has begun", async || second.is_beside_large_batch().await.unwrap()).await;
        // This keeps the large batch behind its first part.
        let turn =
            answer(second.client(), "set lock_timeout = 0; select regent.lock('regent.applied', 'keep')");
        let resume = async {
            let waits =
                "select count(*) from pg_locks where classid = 'regent.applied'::regclass and not granted";
            until("the second applier waits", async || answer(&watcher, waits).await == "1").await;
            answer(&watcher, "select pg_advisory_unlock(1)").await;
        };
        assert_eq!(tokio::join!(turn, resume).0, "t");

        store(&mut regions, 3, "insert into small values ('beside')").await;
        while second.apply_batches().await.unwrap() {}
        assert_eq!(answer(&watcher, STATE).await, "0|beside");
        assert_eq!(answer(&watcher, "select regent.lock_applier('try')").await, "f");

        store(&mut regions, 3, "insert into small values ('collides'); update first set n = 3 where id = 0")
            .await;
        store(&mut regions, 3, "insert into small values ('follows')").await;
        while second.apply_batches().await.unwrap() {}
        let shown = answer(&watcher, STATE).await;
        answer(second.client(), "select regent.lock('regent.applied', 'release')").await;
        shown
    };
    let (applied, shown) = tokio::join!(applier.apply_batches(), beside);
    assert!(applied.unwrap());
    while second.apply_batches().await.unwrap() {}
    assert_eq!(answer(&watcher, STATE).await, "100|after beside collides follows");
    answer(&regions.region(2).worker, "drop function public.pause cascade").await;
    regions.heal().await;
    assert_eq!(regions.differences().await, [""; 0]);
    shown
}

#[tokio::test]
async fn a_link_buffers_only_the_journal_whatever_file_that_has() {
    const SLOT: &str = "regent_link_1_1_to_2_1";
    const ORDINARY_WORK: &str = "insert into local select id, repeat('x', 1000) from generate_series(1, 5000) id on conflict (id) do update set body = 'y';
        savepoint s; update local set body = repeat('z', 1000); release s; delete from local where id % 2 = 0;
        truncate local; insert into local select 1, string_agg(md5(n::text), '') from generate_series(1, 50000) n on conflict do nothing";
    let Some(server) = Server::start().await else { return };
    let mut regions = Regions::new(&server, None).await;
    for region in ALL {
        regions.sql(region, "create table item (id serial primary key, body text); create table local (like item including all)").await;
    }
    regions.share("item", "").await.unwrap();
    regions.heal().await;
    let [sender, receiver] = [1, 2].map(|number| regions.region(number));
    assert_eq!(answer(&sender.worker, "select regent.enter_fourth_format()").await, "");
    answer(&sender.worker, &format!("select pg_create_logical_replication_slot('{SLOT}', 'pgoutput')")).await;
    let host = answer(&sender.worker, "show unix_socket_directories").await;
    let subscribe = format!(
        "create subscription regent_from_1 connection 'host={host} user=postgres dbname={}' publication regent_to_2
         with (create_slot = false, slot_name = {SLOT}, copy_data = false, binary = true)",
        sender.name
    );
    answer(&receiver.worker, &format!("alter database {} set client_encoding = latin1", receiver.name)).await;
    assert_eq!(answer(&receiver.worker, &subscribe).await, "");
    for (round, rewrite) in (1..).zip([
        "select",
        "vacuum full regent.journal",
        "truncate regent.journal",
        "vacuum full public.local",
    ]) {
        // Such a value is too large for the row of the journal.
        let write =
            "insert into item (body) select string_agg(md5(n::text), '') from generate_series(1, 500) n";
        assert_eq!(regions.sql(1, &format!("begin; {ORDINARY_WORK}; {write}; commit")).await, "");
        assert_eq!(answer(sender.agent.client(), rewrite).await, "");
        assert_eq!(answer(sender.agent.client(), "select regent.seal()").await, "t");
        until("the row arrives", async || {
            receiver.agent.apply_batches().await.unwrap();
            regions.sql(2, "select count(*) from item where length(body) = 16000").await == round.to_string()
        })
        .await;
        if round == 3 {
            let bytes = answer(&sender.worker, "select total_bytes from pg_stat_replication_slots").await;
            assert!(
                (1..1_000_000).contains(&bytes.parse::<u64>().unwrap()),
                "the link has decoded {bytes} bytes"
            );
        }
    }
    assert_eq!(regions.sql(1, "select count(packed) from regent.journal").await, "2");

    answer(&sender.worker, "update regent.sent set unpacks = false").await;
    regions.sql(1, "insert into item (body) values ('Müller'); select regent.seal()").await;
    until("a part arrives as text", async || {
        receiver.agent.apply_batches().await.unwrap();
        regions.sql(2, "select count(*) from item").await == "5"
    })
    .await;
    assert_eq!(regions.sql(2, "select body from item order by length(body) limit 1").await, "Müller");
}
