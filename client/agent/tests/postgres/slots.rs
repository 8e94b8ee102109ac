//! What slots keep, and what they do not. A standby that was away comes back, also to a new primary. One that
//! is away for too long fills no disk.

use regent_agent::postgres::*;

use super::fixture::*;

/// What is heard of an instance: its timeline, and how far it has flushed. It reports this itself while it
/// runs.
async fn owner(of: &Server) -> Owner {
    let seen = of.observe().await;
    let flushed = seen.timeline.zip(seen.flushed);
    Owner { instance: of.settings().instance.clone(), flushed, heard: seen.accepting }
}

async fn slot(on: &Server, of: &str) -> Option<Slot> {
    let name = slot_name(of);
    let question = "select active, wal_status = 'lost', (restart_lsn - '0/0')::int8 from pg_replication_slots \
                    where slot_name = $1::text::name";
    let row = connect(on).await.query_opt(question, &[&name]).await.unwrap()?;
    let from = row.get::<_, Option<i64>>(2).map(|at| Lsn(at as u64));
    Some(Slot { name, active: row.get(0), lost: row.get::<_, Option<bool>>(1).unwrap_or(false), from })
}

/// Writes that many segments of WAL, and lets the server remove what it may.
async fn fill(server: &Server, segments: u32) {
    for _ in 0..segments {
        sql(server, "insert into t values (0); select pg_switch_wal()").await;
    }
    sql(server, "checkpoint").await;
}

/// The settings of a server that keeps WAL only for slots.
fn only_slots(bench: &Bench, name: &str, limit: &str) -> Settings {
    with_parameters(bench.settings_with(name, &LITTLE_WAL), &[("max_slot_wal_keep_size", limit)])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_that_was_away_comes_back_to_the_primary_and_to_a_new_one() {
    let bench = Bench::new();
    let [a, b, c] = ["a", "b", "c"].map(|name| only_slots(&bench, name, "4GB"));
    let a = new_primary(a).await;
    let b = new_standby(b, &a).await;
    // The copy of c begins with a checkpoint. Without a slot, that removes WAL that a slow b still needs.
    a.keep_slots(&[owner(&b).await]).await.unwrap();
    let c = new_standby(c, &a).await;
    sql(&a, "select pg_create_physical_replication_slot('mine')").await;
    for (on, others) in [(&a, [&b, &c]), (&b, [&a, &c])] {
        let owners = [owner(others[0]).await, owner(others[1]).await];
        let kept = on.keep_slots(&owners).await.unwrap();
        assert_eq!((kept.slots.len(), kept.troubles), (2, Vec::new()));
        assert_eq!(on.keep_slots(&owners).await.unwrap().slots.len(), 2, "each once");
    }
    // Neither the primary nor the standby keeps WAL that c has already.
    fill(&a, 4).await;
    let everything = a.observe().await.flushed;
    until("both have everything", || async {
        b.observe().await.replayed >= everything && c.observe().await.replayed >= everything
    })
    .await;
    let said = owner(&c).await;
    for on in [&a, &b] {
        let before = slot(on, "c").await.unwrap().from;
        let kept = on.keep_slots(std::slice::from_ref(&said)).await.unwrap();
        let after = slot(on, "c").await.unwrap().from;
        assert!(after > before && after <= said.flushed.map(|(_, lsn)| lsn), "{before:?} to {after:?}");
        assert_eq!(kept.slots.len(), 1, "slots without an owner are dropped");
    }

    // c is away for twelve segments. Without a slot, two are kept.
    c.stop(Mode::Fast, PATIENCE).await.unwrap();
    fill(&a, 12).await;
    start_standby(&c, &a).await;

    // The same again, but then the primary is gone. The standby that takes over has kept the WAL as well.
    c.stop(Mode::Fast, PATIENCE).await.unwrap();
    fill(&a, 12).await;
    let everything = a.observe().await.flushed;
    until("b has everything", || async { b.observe().await.replayed >= everything }).await;
    sql(&b, "checkpoint").await;
    a.stop(Mode::Immediate, PATIENCE).await.unwrap();
    promote(&b).await;
    fill(&b, 12).await;
    start_standby(&c, &b).await;
    shows_rows(&c, count(&b).await).await;
    assert_eq!(b.drop_slots().await.unwrap(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_that_stays_away_fills_no_disk_and_is_said() {
    let bench = Bench::new();
    let a = new_primary(only_slots(&bench, "a", "64MB")).await;
    let b = new_standby(only_slots(&bench, "b", "64MB"), &a).await;
    sql(&a, "select pg_create_physical_replication_slot('mine')").await;
    let there = owner(&b).await;
    a.keep_slots(std::slice::from_ref(&there)).await.unwrap();
    b.stop(Mode::Fast, PATIENCE).await.unwrap();
    let away = [Owner { heard: false, ..there }];
    fill(&a, 3).await;
    let kept = a.keep_slots(&away).await.unwrap();
    assert!(kept.warning(&away).contains("MiB of WAL are kept for b, of at most 64"), "{kept:?}");
    fill(&a, 12).await;
    let kept = a.keep_slots(&away).await.unwrap();
    assert!(kept.slots[0].lost && kept.warning(&away).contains("no longer kept"), "{kept:?}");
    let held: i64 = value(&a, "select sum(size)::int8 from pg_ls_waldir()").await;
    assert!(held < 160 << 20, "of {} MiB written", 15 * 16);
    // The standby is heard again, so WAL is kept for it from now on. A user's own slot is as it was.
    let back = [Owner { heard: true, ..away[0].clone() }];
    let kept = a.keep_slots(&back).await.unwrap();
    assert!(!kept.slots[0].lost && kept.warning(&back).is_empty(), "{kept:?}");
    let mine = "select count(*) from pg_replication_slots where slot_name = 'mine'";
    assert_eq!(value::<i64>(&a, mine).await, 1);
}

/// On PostgreSQL 17 standbys stream by their slots if the group has failover slots.
#[tokio::test(flavor = "multi_thread")]
async fn a_removed_standby_loses_its_slot_even_while_it_streams_by_it() {
    let (_bench, a, b) = primary_and_standby().await;
    let there = [owner(&b).await];
    a.keep_slots(&there).await.unwrap();
    reconfigure(&b, "primary_slot_name = 'regent_b'").await;
    until("it streams by its slot", || async { a.keep_slots(&there).await.unwrap().slots[0].active }).await;
    // The standby soon connects again, and may be faster on a busy machine. So the agent does this every two
    // seconds.
    until("the slot is gone", || async {
        a.take_slots_from(&["b".to_owned()]).await.unwrap();
        a.keep_slots(&[]).await.unwrap().slots.is_empty()
    })
    .await;
}
