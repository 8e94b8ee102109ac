//! The standbys that must confirm a commit in the second look, by their names and their number.

use super::second_look::{BETWEEN, durable_but_not_acknowledged};
use super::*;

/// PostgreSQL takes a cancelled wait for its standbys for an acknowledgement, with a warning. The gate does
/// not.
#[tokio::test]
async fn a_cancelled_wait_for_standbys_is_not_acknowledged() {
    let (server, watcher) = Server::with_client("").await;
    let cancelled = async |places: u64, statements: &str| {
        server.lease().set_confirm(Words([places, 0]));
        let (backend, commit) = durable_but_not_acknowledged(&server, &watcher, statements).await;
        number(&watcher, &format!("SELECT pg_cancel_backend({backend})::int::bigint")).await;
        tokio::time::timeout(PATIENCE, commit)
            .await
            .expect("the session ends, or it is acknowledged")
            .unwrap()
    };
    for (what, statements) in BETWEEN {
        assert_silent(cancelled(1, statements).await, what);
    }
    assert_eq!(rows(&watcher).await, 3);
    // If the agent names no standby, PostgreSQL's own answer stands.
    assert!(cancelled(0, INSERT).await.is_ok());
    // A session that asks for less than a flush at its standbys has waived their confirmation.
    server.lease().set_confirm(Words([1, 0]));
    let client = server.connect_with("-c synchronous_commit=local").await;
    sql(&client, INSERT).await.unwrap();
    assert!(server.log().contains("Too few of the required standbys have confirmed it"), "{}", server.log());
}

/// A standby that only keeps the WAL: it flushes what it receives, and reports it. Dropping it ends it.
pub(super) struct Receiver {
    child: Child,
    _dir: TempDir,
}

impl Receiver {
    pub(super) fn start(server: &Server, name: &str) -> Receiver {
        let dir = server_dir(&std::env::temp_dir());
        let from = format!("host={} user=postgres application_name={name}", server.dir.path().display());
        let mut receiver = as_server_user(pg_bin("pg_receivewal"));
        receiver.arg("-D").arg(dir.path()).args(["--synchronous", "-d", &from]).stdin(Stdio::null());
        ends_with_its_test(&mut receiver, Signal::SIGQUIT);
        Receiver { child: receiver.spawn().unwrap(), _dir: dir }
    }

    pub(super) fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.child.id() as i32), signal).unwrap();
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// PostgreSQL's own list of standbys does not matter, nor the order in it. Here it is empty.
#[tokio::test]
async fn the_gate_knows_standbys_by_name_and_counts_them() {
    let (server, watcher) = Server::with_client("").await;
    let lease = server.lease();
    lease.name_places(["b", "c", "d"]);
    lease.open_until(2, until(LONG));
    let any = |count: u64, places: u64| count << 56 | places;
    let mut receivers = Vec::new();
    // The next standby that streams, the required confirmations, and whether they are there.
    for (name, cases) in [
        (None, &[([0, 0], true), ([any(1, 0b111), 0], false), ([NOBODY, 0], false)][..]),
        (Some("x"), &[([0b001, 0], false), ([any(1, 0b111), 0], false)][..]),
        (
            Some("c"),
            &[
                ([any(1, 0b111), 0], true),
                ([any(2, 0b111), 0], false),
                ([any(1, 0b101), 0], false),
                ([0b010, 0], true),
                ([0b011, 0], false),
                ([any(1, 0b111), any(1, 0b101)], false),
                ([any(1, 0b101), any(1, 0b111)], false),
                ([0, any(1, 0b101)], false),
                ([any(1, 0b010), any(1, 0b110)], true),
            ][..],
        ),
        (
            Some("d"),
            &[
                ([any(2, 0b111), 0], true),
                ([any(3, 0b111), 0], false),
                ([0b110, any(1, 0b101)], true),
                ([0b110 | NOBODY, 0], false),
            ][..],
        ),
    ] {
        receivers.extend(name.map(|name| Receiver::start(&server, name)));
        let there = receivers.len() as i64;
        let streams = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'";
        until_number("they stream", &watcher, streams, there).await;
        for (words, enough) in cases {
            lease.set_confirm(Words(*words));
            assert_eq!(lease.read().confirm, Words(*words));
            let what = format!("{name:?}, asked {words:x?}, enough: {enough}");
            // With a busy disk, a standby may take longer to flush a commit than the gate waits for it.
            eventually(&what, async || {
                let result = sql(&server.connect().await, INSERT).await;
                assert!(*enough || result.is_err(), "{what}");
                result.is_ok() == *enough
            })
            .await;
        }
    }
}

/// Temporary and unlogged tables are not replicated, so a standby lacks nothing of them.
#[tokio::test]
async fn a_commit_that_no_standby_needs_waits_for_none() {
    let server = Server::start().await;
    let lease = server.lease();
    lease.open_until(2, until(LONG));
    sql(&server.connect().await, "CREATE UNLOGGED TABLE quick (v int)").await.unwrap();
    for (statements, passes) in [
        ("INSERT INTO tmp VALUES (1)", true),
        ("INSERT INTO quick VALUES (1)", true),
        ("SELECT txid_current()", true),
        ("NOTIFY something", true),
        ("BEGIN; INSERT INTO tmp VALUES (1); INSERT INTO t VALUES (1); COMMIT", false),
        (INSERT, false),
    ] {
        let client = server.connect().await;
        sql(&client, "CREATE TEMP TABLE tmp (v int)").await.unwrap();
        // The first run may tidy up pages of the catalog, which writes WAL.
        sql(&client, statements).await.unwrap();
        lease.set_confirm(Words([NOBODY, 0]));
        let result = sql(&client, statements).await;
        if passes {
            result.unwrap_or_else(|error| panic!("{statements}: {error:?}"));
        } else {
            assert_silent(result, statements);
        }
        lease.set_confirm(Words::default());
    }
}
