//! Other users of a server: subscribers, subscriptions, backups, and its operator.

use std::fs;
use std::process::Command;

use regent_agent::postgres::*;

use super::fixture::*;

#[tokio::test(flavor = "multi_thread")]
async fn the_short_times_for_standbys_reach_no_subscriber_and_no_subscription() {
    const TIMES: [&str; 3] = ["wal_sender_timeout", "wal_receiver_timeout", "wal_retrieve_retry_interval"];
    let times =
        async |server: &Server| futures::future::join_all(TIMES.map(|name| shown(server, name))).await;
    let (_bench, a, b) = primary_and_standby().await;
    assert_eq!(times(&a).await, ["1min", "1min", "5s"]);
    assert_eq!(times(&b).await, ["1min", "5s", "50ms"]);
    assert!(shown(&b, "primary_conninfo").await.contains("options='-c wal_sender_timeout=5s'"));
    b.promote().await.unwrap();
    until("a promoted server has the values of a primary", async || {
        b.refresh(false).await.unwrap();
        times(&b).await == times(&a).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_slot_of_a_backup_server_is_on_a_standby_and_never_ahead() {
    const POSITION: &str =
        "select (restart_lsn - '0/0')::int8 from pg_replication_slots where slot_name = 'barman'";
    let position = async |server: &Server| value::<i64>(server, POSITION).await;
    let bench = Bench::with(|settings| Settings { slots: vec!["barman".into()], ..settings });
    let a = bench.primary("a").await;
    let b = bench.standby("b", &a).await;
    sql(&b, "select pg_create_physical_replication_slot('mine')").await;
    assert!(a.keep_outside_slots(None).await.unwrap().is_empty());
    assert!(b.keep_outside_slots(Some(&at(&a))).await.unwrap().is_empty());
    let write_files = async || {
        for _ in 0..2 {
            sql(&a, "insert into t values (0); select pg_switch_wal()").await;
        }
    };
    write_files().await;
    sql(&a, "select pg_replication_slot_advance('barman', pg_current_wal_flush_lsn())").await;
    write_files().await;
    shows_rows(&b, 4).await;
    let received = position(&a).await;
    a.keep_outside_slots(None).await.unwrap();
    b.keep_outside_slots(Some(&at(&a))).await.unwrap();
    assert_eq!((position(&a).await, position(&b).await), (received, received));
    let is_unused = "select restart_lsn is null from pg_replication_slots where slot_name = 'mine'";
    assert!(value::<bool>(&b, is_unused).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_was_not_given_to_an_agent_stays_as_it_is() {
    let (_bench, plain) = lone_primary().await;
    plain.stop(Mode::Fast, PATIENCE).await.unwrap();
    plain.give_files_back(Back { primary: true, auto: Vec::new() }).await.unwrap();
    let pid = plain.start_as_own().await.unwrap();

    let agent = Server::new(plain.settings().clone()).unwrap();
    agent.claim().unwrap();
    assert_eq!(agent.adopt().await.unwrap(), Adopted::NotRunning { leftovers: 0 });
    assert_eq!(agent.notice_start().await, None);
    assert_eq!((plain.postmaster_pid(), count(&plain).await), (Some(pid), 0));
    plain.stop(Mode::Fast, PATIENCE).await.unwrap();
    for refusal in [
        agent.start(&Role::Primary).await.unwrap_err(),
        agent.clone_from(&at(&plain), &mut |_| ()).await.unwrap_err(),
        agent.rewind_from(&at(&plain), None).await.unwrap_err(),
    ] {
        assert!(refusal.to_string().contains("run `regent-agent adopt`"), "{refusal}");
    }
    assert!(!agent.is_managed());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_has_to_end_before_a_promotion_and_its_target_stops_no_standby() {
    let (bench, a) = lone_primary().await;
    for (name, file) in [("b", "postgresql.auto.conf"), ("c", "postgresql.conf")] {
        let standby = new_copy(bench.settings(name), &a).await;
        let (path, signal) = (bench.path(name).join(file), bench.path(name).join("recovery.signal"));
        let target = "recovery_target_time = '2001-01-01 00:00:00+00'\n";
        fs::write(&path, fs::read_to_string(&path).unwrap() + target).unwrap();
        fs::write(&signal, "").unwrap();
        let refusal = standby.start(&Role::Standby { upstream: None }).await.unwrap_err();
        assert!(refusal.to_string().contains("whose recovery has not ended") && signal.exists(), "{refusal}");

        start_standby(&standby, &a).await;
        sql(&a, "insert into t values (0)").await;
        shows_rows(&standby, count(&a).await).await;
    }
    assert!(!fs::read_to_string(bench.path("b/postgresql.auto.conf")).unwrap().contains("recovery_target"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_released_standby_keeps_the_limits_of_its_primary() {
    let (bench, a) = lone_primary().await;
    let b = new_standby(bench.settings_with("b", &[("max_wal_senders", "4")]), &a).await;
    b.stop(Mode::Fast, PATIENCE).await.unwrap();
    let auto = vec![("primary_conninfo".to_owned(), b.filed_upstream().unwrap().unwrap())];
    b.give_files_back(Back { primary: false, auto }).await.unwrap();
    let failure = b.start_as_own().await.unwrap_err().to_string();
    assert!(failure.contains("max_wal_senders") || failure.contains("insufficient"), "{failure}");
    let raised: Vec<String> = b.keep_capacity().await.unwrap().iter().map(ToString::to_string).collect();
    assert_eq!(raised, ["max_wal_senders is 4, and 16 is needed"]);
    b.start_as_own().await.unwrap();
    streams_from(&b, &a).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_whose_wal_was_removed_cannot_be_rewound_unless_the_archive_has_it() {
    let bench = Bench::with(|settings| with_parameters(settings, &LITTLE_WAL));
    let a = bench.primary("a").await;
    let b = bench.standby("b", &a).await;
    let seen = b.observe().await;
    let supply = async || a.stock_of(&at(&a)).await.unwrap().unwrap().supply(1, seen.flushed.unwrap());
    assert_eq!(supply().await, regent_core::agent::Supply::Available);
    assert_eq!(a.stock_of(&at(&b)).await.unwrap(), None, "a standby may be about to follow another primary");
    b.stop(Mode::Fast, PATIENCE).await.unwrap();
    let archive = bench.path("archive");
    assert!(
        Command::new("cp").arg("-a").arg(bench.path("a/pg_wal")).arg(&archive).status().unwrap().success()
    );
    for _ in 0..3 {
        sql(&a, "insert into t values (0); select pg_switch_wal()").await;
        sql(&a, "checkpoint").await;
    }
    assert_eq!(supply().await, regent_core::agent::Supply::Removed);
    let rewind = b.rewind_from(&at(&a), None).await.unwrap();
    assert!(matches!(&rewind, Rewind::Failed { reason } if reason.contains("has removed")), "{rewind:?}");

    let command = format!("restore_command = 'cp {}/%f %p'\n", archive.display());
    fs::write(bench.path("b/postgresql.auto.conf"), command).unwrap();
    assert_eq!(b.rewind_from(&at(&a), None).await.unwrap(), Rewind::NotNeeded);
}
