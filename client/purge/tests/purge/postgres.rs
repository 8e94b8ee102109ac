use crate::lab::{EVERYTHING, Mock, NEVER, TOKEN, config, primary, start, until_status, view};
use crate::server::eventually;
use regent_daemon::{Daemon, Nodes};
use regent_purge::decide::view::Replay;
use regent_purge::setup_sql;
use regent_runtime::lock::Lock;
use std::time::Duration;
use tokio_postgres::Client;

async fn until(client: &Client, condition: &str) {
    let sql = format!("SELECT {condition}");
    eventually(condition, async || client.query_one(&sql, &[]).await.unwrap().get(0)).await;
}

#[tokio::test]
async fn each_kind_of_change_purges_its_tags_and_no_others() {
    let (server, client) = primary().await;
    until(&client, "current_setting('pg_stat_statements.track_utility') = 'off'").await;
    let cache = Mock::start("varnish").await;
    let _purger = start(config(&server, NEVER, &[&cache]), &view(&server, 1).await);
    cache.expect(EVERYTHING).await;
    let renamed = format!("{EVERYTHING} goods goods:*");
    for (sql, tags) in [
        ("BEGIN; INSERT INTO products VALUES ('x', 1); ROLLBACK; INSERT INTO products VALUES (NULL, 7)", "products products:7"),
        ("INSERT INTO t VALUES (1); UPDATE products SET id = 8", "products products:7 products:8"),
        ("SELECT pg_logical_emit_message(true, 'regent_purge', text) FROM unnest(ARRAY['?', '[\"public\", \"t\"]']) text;
          UPDATE products SET name = 'x'", "products products:8"),
        ("ALTER TABLE products REPLICA IDENTITY FULL", "products products:*"),
        ("UPDATE products SET name = 'y'", "products products:8"),
        ("ALTER TABLE products DROP name, ADD file text", "products products:*"),
        ("INSERT INTO products VALUES (9, repeat('x', 9000000))", "products products:9"),
        // The new key comes after the part of the message that is read.
        ("UPDATE products SET id = 10 WHERE id = 9", "products products:*"),
        ("DELETE FROM products", "products products:8 products:10"),
        ("INSERT INTO products SELECT generate_series(1, 3000)", "products products:*"),
        ("TRUNCATE products", "products products:*"),
        (r#"INSERT INTO sales.part VALUES (E'*\r\n, ":é', 2)"#, "sales.It%27s%20%24%24 sales.It%27s%20%24%24:2:%2A%0D%0A%2C%20%22%3A%C3%A9"),
        ("UPDATE sales.part SET a = repeat('x', 2000)", "sales.It%27s%20%24%24 sales.It%27s%20%24%24:*"),
        ("TRUNCATE sales.part", "sales.It%27s%20%24%24 sales.It%27s%20%24%24:*"),
        ("ALTER TABLE products ADD code serial UNIQUE; ALTER TABLE products REPLICA IDENTITY USING INDEX products_code_key", EVERYTHING),
        ("INSERT INTO products VALUES (1)", "products products:*"),
        ("DROP SCHEMA sales CASCADE; ALTER TABLE products RENAME TO goods", renamed.as_str()),
    ] {
        client.batch_execute(sql).await.unwrap();
        cache.expect(tags).await;
    }
    let refusal = client.batch_execute(&setup_sql(&["t".into()], None)).await.unwrap_err();
    assert_eq!(refusal.as_db_error().unwrap().message(), "cannot publish t and keep it writable");
}

#[tokio::test]
async fn failing_caches_hold_back_neither_wal_nor_each_other_and_miss_nothing() {
    let (server, client) = primary().await;
    let caches = [Mock::start("varnish").await, Mock::start("cloudflare").await, Mock::start("fastly").await];
    let [varnish, cloudflare, fastly] = &caches;
    let config = config(&server, NEVER, &[varnish, cloudflare, fastly]);
    let mut purger = start(config.clone(), &view(&server, 1).await);
    for cache in &caches {
        cache.expect(EVERYTHING).await;
    }
    *cloudflare.refusal.locked() = Some(200);
    *fastly.refusal.locked() = Some(429);
    client.batch_execute("INSERT INTO products SELECT '', generate_series(1, 200)").await.unwrap();
    let rows = (1..=200).fold("products".to_owned(), |tags, id| format!("{tags} products:{id}"));
    varnish.expect(&rows).await;
    until_status(&purger, "HTTP 200, error 1134").await;
    until_status(&purger, "HTTP 429").await;
    assert!(!purger.site().status().to_string().contains(TOKEN));
    until(&client, "confirmed_flush_lsn >= pg_current_wal_lsn() FROM pg_replication_slots").await;

    purger.reload(config, Nodes::default()).unwrap();
    caches.iter().for_each(|cache| *cache.refusal.locked() = None);
    fastly.expect(&rows).await;
    cloudflare.expect("products products:*").await;
    assert!(varnish.take().is_empty(), "a reload purges nothing");
    drop(purger);
    until(&client, "count(*) = 0 FROM pg_replication_slots").await;
}

#[tokio::test]
async fn only_a_cache_without_a_quota_is_purged_as_soon_as_a_standby_has_replayed() {
    let (server, client) = primary().await;
    let [varnish, fastly] = [Mock::start("varnish").await, Mock::start("fastly").await];
    let mut view = view(&server, 1).await;
    view.standbys.insert("b".into(), Replay { timeline: 1, ..Replay::default() });
    let purger = start(config(&server, NEVER, &[&varnish, &fastly]), &view);
    varnish.expect(EVERYTHING).await;
    fastly.expect(EVERYTHING).await;
    view.standbys.get_mut("b").unwrap().lsn = u64::MAX;
    purger.site().observe(&"g".parse().unwrap(), view);
    varnish.expect(EVERYTHING).await;
    client.batch_execute("INSERT INTO products VALUES ('', 7)").await.unwrap();
    fastly.expect("products products:7").await;
}

#[tokio::test]
async fn a_late_standby_a_takeover_and_a_failover_each_cause_another_purge() {
    let (server, client) = primary().await;
    let standby = server.standby("b", "");
    let [cache, spare_cache] = [Mock::start("varnish").await, Mock::start("varnish").await];
    let mut before = view(&server, 1).await;
    let first = start(config(&server, "400ms", &[&cache]), &before);
    cache.until_purged("products:*", 2).await;
    let spare = start(config(&server, NEVER, &[&spare_cache]), &before);
    until_status(&spare, "\"spare\"").await;

    let lsn: i64 = client.query_one("SELECT (pg_current_wal_lsn() - '0/0')::int8", &[]).await.unwrap().get(0);
    before.standbys.insert("b".into(), Replay { timeline: 1, lsn: lsn as u64, ..Replay::default() });
    first.site().observe(&"g".parse().unwrap(), before.clone());
    client.batch_execute("INSERT INTO products VALUES ('', 7)").await.unwrap();
    cache.until_purged("products:7", 2).await;
    eventually("the repeats are over", async || {
        first.site().status()["replay_wait_ms"].as_u64() > Some(1000)
    })
    .await;
    cache.take();
    before.standbys.get_mut("b").unwrap().lsn = u64::MAX;
    first.site().observe(&"g".parse().unwrap(), before);
    cache.until_purged("products:7", 2).await;
    cache.expect("products products:7").await;
    assert!(spare_cache.take().is_empty());

    drop(first);
    spare_cache.expect(EVERYTHING).await;

    // The old primary still runs.
    spare.site().observe(&"g".parse().unwrap(), view(&standby, 2).await);
    until_status(&spare, "still in recovery").await;
    standby.connect().await.batch_execute("SELECT pg_promote()").await.unwrap();
    spare_cache.expect(EVERYTHING).await;
    until(&client, "count(*) = 0 FROM pg_replication_slots").await;
}

#[tokio::test]
async fn a_union_is_purged_after_each_region_and_wholly_when_one_has_left() {
    let regions = [primary().await, primary().await];
    let groups = ["g", "h"].map(|name| name.parse().unwrap());
    let cache = Mock::start("varnish").await;
    let purger = start(config(&regions[0].0, NEVER, &[&cache]), &view(&regions[0].0, 1).await);
    cache.expect(EVERYTHING).await;
    purger.site().observe_members(&groups, (1, 2), Duration::ZERO);
    purger.site().observe(&groups[1], view(&regions[1].0, 1).await);
    cache.expect(EVERYTHING).await;
    let later = Duration::from_secs(86_400);
    purger.site().observe_members(&groups[..1], (1, 1), later);
    for (_, client) in &regions {
        let apply = "SET session_replication_role = replica; INSERT INTO products VALUES ('x', 7)";
        client.batch_execute(apply).await.unwrap();
        cache.expect("products products:7").await;
    }
    purger.site().observe_members(&groups[..1], (1, 3), later);
    cache.expect(EVERYTHING).await;
    until(&regions[1].1, "count(*) = 0 FROM pg_replication_slots").await;
}

#[tokio::test]
async fn a_purger_gives_way_only_to_a_spare_that_reaches_more_caches() {
    let (server, client) = primary().await;
    let view = view(&server, 1).await;
    let [cache, spare_cache] = [Mock::start("varnish").await, Mock::start("varnish").await];
    *cache.refusal.locked() = Some(403);
    *spare_cache.refusal.locked() = Some(403);
    let first = start(config(&server, NEVER, &[&cache]), &view);
    until_status(&first, "\"active\"").await;
    let spare = start(config(&server, NEVER, &[&spare_cache]), &view);
    let holder = "SELECT active_pid FROM pg_replication_slots";
    let pid: i32 = client.query_one(holder, &[]).await.unwrap().get(0);
    eventually("both are overdue", async || {
        spare.site().status()["caches"][0]["pending_ms"].as_u64() > Some(11_500)
    })
    .await;
    assert_eq!(client.query_one(holder, &[]).await.unwrap().get::<_, i32>(0), pid);
    assert!(first.site().status()["healthy"] == false && spare.site().status()["healthy"] == false);

    *spare_cache.refusal.locked() = None;
    spare_cache.expect(EVERYTHING).await;
    until_status(&first, "\"spare\"").await;
    assert!(spare.site().status()["healthy"] == true);
    drop(spare);
    until_status(&first, "\"active\"").await;
}
