//! A standby streams from a new primary through the relay, and directly without one.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;

use regent_agent::postgres::*;
use regent_agent::relay::Relay;
use regent_core::ids::{InstanceName, Life};
use regent_test_support::server::is_older_than;

use super::fixture::*;

/// Servers with a lease file, beside which the relay has its sockets. They run without a gate.
struct Group {
    a: Server,
    b: Server,
    c: Server,
    relay: Relay,
    bench: Bench,
}

impl Group {
    /// The relay of `c` has a connection to `b`. There is no relay before PostgreSQL 15.
    async fn new() -> Option<Group> {
        if is_older_than(15) {
            return None;
        }
        let (bench, a, b) = primary_and_standby().await;
        let c = bench.standby("c", &a).await;
        sql(&a, "insert into t values (1)").await;
        shows_rows(&b, 1).await;
        shows_rows(&c, 1).await;
        let settings = c.settings();
        let relay = Relay::new(bench.path("relay"), settings.run_as, settings.library_dir.clone())
            .with_program(env!("CARGO_BIN_EXE_regent-agent"));
        let group = Group { a, b, c, relay, bench };
        group.connect(&[&group.b]).await;
        Some(group)
    }

    async fn connect(&self, to: &[&Server]) {
        let wanted = to.iter().map(|to| (name(to), self.c.relay_conninfo(&at(to)).unwrap()));
        let wanted = BTreeMap::from_iter(wanted);
        until("the relay is connected", || async {
            self.relay.keep(wanted.clone(), 2).await == Some(wanted.keys().cloned().collect())
        })
        .await;
    }

    /// Loses the primary, promotes `b`, and has `c` follow through the relay.
    async fn lose_primary(&self) -> Upstream {
        kill_server(&self.a).await;
        let b = name(&self.b);
        let (to, relay) = (at(&self.b), self.relay.to(&b, 2));
        let (promoted, followed) = tokio::join!(self.b.promote_onto(2), self.c.follow_by(&to, Some(relay)));
        promoted.unwrap();
        followed.unwrap().expect("the relay has a connection")
    }
}

fn name(server: &Server) -> InstanceName {
    InstanceName::new(server.settings().instance.clone()).unwrap()
}

async fn streams_by(server: &Server, socket: &Upstream) {
    until("it streams through the relay", || async {
        let from = server.observe().await.streaming_from;
        from.is_some_and(|from| {
            (from.status.as_str(), &from.host, from.port) == ("streaming", &socket.host, socket.port)
        })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_confirms_through_the_relay() {
    let Some(group) = Group::new().await else { return };
    let (b, c) = (&group.b, &group.c);
    let socket = group.lose_primary().await;
    streams_by(c, &socket).await;
    sql(b, "insert into t values (2)").await;
    shows_rows(c, 2).await;
    let written = b.observe().await.flushed;
    until("the primary hears what is flushed", || async {
        let standbys = b.observe().await.standbys;
        standbys.iter().any(|s| s.application_name == "c" && s.state == "streaming" && s.flushed >= written)
    })
    .await;
    assert_eq!(c.observe().await.timeline, Some(2));
    let end = written.unwrap().0 as usize;
    let file = format!("pg_wal/0000000200000000{:08X}", end >> 24);
    let [original, copy] =
        [b, c].map(|server| std::fs::read(server.settings().data_dir.join(&file)).unwrap());
    let length = end % original.len();
    assert!(copy.len() == original.len() && copy[..length] == original[..length], "{file} differs");
    // A whole WAL file and more.
    sql(b, "create table large as select repeat(md5(i::text), 30) from generate_series(1, 30000) i").await;
    sql(b, "insert into t values (3)").await;
    shows_rows(c, 3).await;
    let from = c.observe().await.streaming_from.unwrap();
    assert_eq!((&from.host, from.port), (&socket.host, socket.port), "it is still the same stream");
}

/// A new primary does not count what comes over connections that the relay made before the standby got its life.
#[tokio::test(flavor = "multi_thread")]
async fn a_standby_streams_under_its_present_name() {
    let Some(group) = Group::new().await else { return };
    let (b, c) = (&group.b, &group.c);
    c.set_life(Life(7));
    c.set_names(StreamNames::new([(name(c), Life(7))].into()));
    c.detach().await.unwrap();
    c.follow_by(&at(b), Some(group.relay.to(&name(b), 1))).await.unwrap();
    streams_as(b, "c:00000007").await;
}

/// In `quorum`, an heir may lack a commit that another standby has. Both are on the old timeline.
#[tokio::test(flavor = "multi_thread")]
async fn an_heir_fetches_from_another_standby_through_the_relay() {
    let Some(group) = Group::new().await else { return };
    let (a, b, c) = (&group.a, &group.b, &group.c);
    c.detach().await.unwrap();
    sql(a, "insert into t values (2)").await;
    shows_rows(b, 2).await;
    kill_server(a).await;
    let followed = c.follow_by(&at(b), Some(group.relay.to(&name(b), 1))).await.unwrap();
    streams_by(c, &followed.expect("the relay has a connection")).await;
    shows_rows(c, 2).await;
    c.promote_onto(2).await.unwrap();
    becomes_primary(c).await;
    sql(c, "insert into t values (3)").await;
}

/// Until PostgreSQL has its new settings, it starts receivers with the former ones. One of them would use up the
/// socket if that had the same name.
#[tokio::test(flavor = "multi_thread")]
async fn each_stream_ends_the_older_one_and_has_a_socket_of_its_own() {
    let Some(group) = Group::new().await else { return };
    let (a, b, c) = (&group.a, &group.b, &group.c);
    group.connect(&[a, b]).await;
    c.detach().await.unwrap();
    let mut sockets = Vec::new();
    for (upstream, older) in [(a, b), (b, a), (a, b)] {
        let name = name(upstream);
        let socket = c.follow_by(&at(upstream), Some(group.relay.to(&name, 1))).await.unwrap();
        let socket = socket.expect("the relay has a connection");
        streams_by(c, &socket).await;
        until("the older stream has ended", || async {
            let standbys = older.observe().await.standbys;
            !standbys.iter().any(|s| s.application_name == "c" && s.state == "streaming")
        })
        .await;
        assert_ne!(sockets.last(), Some(&socket));
        sockets.push(socket);
        group.connect(&[a, b]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_outlives_the_agent_and_then_the_relay_is_not_needed() {
    let Some(group) = Group::new().await else { return };
    let socket = group.lose_primary().await;
    streams_by(&group.c, &socket).await;
    let Group { b, c, relay, bench: _bench, .. } = group;
    drop(relay); // as when the agent ends
    sql(&b, "insert into t values (2)").await;
    shows_rows(&c, 2).await;
    streams_by(&c, &socket).await;

    sql(&b, "select pg_terminate_backend(pid) from pg_stat_get_wal_senders()").await;
    streams_from(&c, &b).await;
    sql(&b, "insert into t values (3)").await;
    shows_rows(&c, 3).await;
    // Told the same again, it goes on as it is.
    let before = b.observe().await.standbys;
    assert_eq!(c.follow_by(&at(&b), None).await.unwrap(), Some(socket));
    assert_eq!(b.observe().await.standbys.len(), before.len());
}

/// systemd may remove the directory together with the lease file.
#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_was_removed_is_made_again() {
    let Some(group) = Group::new().await else { return };
    let directory = group.bench.path("relay");
    std::fs::remove_dir_all(&directory).unwrap();
    let socket = group.lose_primary().await;
    streams_by(&group.c, &socket).await;
    let mode = std::fs::metadata(&directory).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode, 0o700, "{mode:o}");
}

/// The new primary lacks WAL that the standby has replayed.
#[tokio::test(flavor = "multi_thread")]
async fn a_standby_that_has_diverged_gets_no_stream() {
    let Some(group) = Group::new().await else { return };
    let (a, b, c) = (&group.a, &group.b, &group.c);
    b.detach().await.unwrap();
    sql(a, "insert into t values (2)").await;
    shows_rows(c, 2).await;
    group.lose_primary().await;
    becomes_primary(b).await;
    sql(b, "insert into t values (3), (4)").await;
    // It connects directly, and its agent notices what is wrong as with any standby.
    let words = "new timeline 2 forked off current database system timeline 1 before current recovery point";
    appears_in(&c.settings().log_file, words).await;
    assert_eq!(count(c).await, 2);
}

/// The standby has received WAL that the new primary lacks, and replays it only after the stream is prepared.
#[tokio::test(flavor = "multi_thread")]
async fn a_standby_that_replays_too_far_later_confirms_nothing() {
    let Some(group) = Group::new().await else { return };
    let (a, b, c) = (&group.a, &group.b, &group.c);
    b.detach().await.unwrap();
    sql(c, "select pg_wal_replay_pause()").await;
    sql(a, "insert into t values (2)").await;
    let written = a.observe().await.flushed;
    until("it has received that", || async { c.observe().await.flushed >= written }).await;
    group.lose_primary().await;
    becomes_primary(b).await;
    sql(b, "create table large as select repeat(md5(i::text), 30) from generate_series(1, 3000) i").await;
    let written = b.observe().await.flushed;
    sql(c, "select pg_wal_replay_resume()").await;
    until("it has noticed", || async {
        let standbys = b.observe().await.standbys;
        let confirms = |s: &Standby| s.flushed >= written && s.flushed <= s.sent;
        assert!(!standbys.iter().any(confirms), "{standbys:?}");
        let log = std::fs::read_to_string(&c.settings().log_file).unwrap();
        log.contains("before current recovery point")
    })
    .await;
    assert_eq!(count(c).await, 2);
}
