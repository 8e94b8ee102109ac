//! A standby that received through this server before its promotion. What it reported then confirms no new
//! commit.

use super::bound::{passes, standby_of};
use super::*;
use std::os::unix::fs::MetadataExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

/// A standby that speaks the replication protocol, and reports what the test wants.
struct Standby {
    stream: UnixStream,
    /// The end of the WAL that it has received.
    received: u64,
}

impl Standby {
    async fn connect(server: &Server, name: &str) -> Standby {
        let stream = UnixStream::connect(server.dir.path().join(".s.PGSQL.5432")).await.unwrap();
        let mut standby = Standby { stream, received: 0 };
        let parameters = format!("user\0postgres\0replication\0true\0application_name\0{name}\0\0");
        let mut startup = (8 + parameters.len() as u32).to_be_bytes().to_vec();
        startup.extend(0x0003_0000_u32.to_be_bytes()); // version 3.0 of the protocol
        startup.extend(parameters.as_bytes());
        standby.stream.write_all(&startup).await.unwrap();
        standby.until(b'Z').await;
        standby.send(b'Q', b"IDENTIFY_SYSTEM\0").await; // PostgreSQL 14 wants to be asked this first
        standby.until(b'Z').await;
        standby
    }

    async fn send(&mut self, kind: u8, body: &[u8]) {
        let mut message = vec![kind];
        message.extend((4 + body.len() as u32).to_be_bytes());
        message.extend(body);
        self.stream.write_all(&message).await.unwrap();
    }

    /// Receives one message, and returns its kind.
    async fn receive(&mut self) -> u8 {
        let message = async {
            let kind = self.stream.read_u8().await?;
            let length = self.stream.read_u32().await?;
            let mut body = vec![0; length as usize - 4];
            self.stream.read_exact(&mut body).await?;
            Ok::<_, std::io::Error>((kind, body))
        };
        let (kind, body) = tokio::time::timeout(PATIENCE, message).await.expect("a message").unwrap();
        assert_ne!(kind, b'E', "{}", String::from_utf8_lossy(&body));
        // WAL comes behind its position, the end of the server's WAL, and a time.
        if kind == b'd' && body[0] == b'w' {
            let start = u64::from_be_bytes(body[1..9].try_into().unwrap());
            self.received = start + body[25..].len() as u64;
        }
        kind
    }

    async fn until(&mut self, kind: u8) {
        while self.receive().await != kind {}
    }

    async fn receive_up_to(&mut self, end: u64) {
        while self.received < end {
            self.receive().await;
        }
    }

    async fn request(&mut self, from: u64, timeline: u32) {
        let (high, low) = (from >> 32, from & 0xFFFF_FFFF);
        let command = format!("START_REPLICATION {high:X}/{low:X} TIMELINE {timeline}\0");
        self.send(b'Q', command.as_bytes()).await;
        self.until(b'W').await;
    }

    async fn report(&mut self, flushed: u64, replayed: u64) {
        let mut body = vec![b'r'];
        for value in [flushed, flushed, replayed, 0] {
            body.extend(value.to_be_bytes());
        }
        body.push(0); // it requests no answer
        self.send(b'd', &body).await;
    }
}

async fn position(client: &Client, function: &str) -> u64 {
    number(client, &format!("SELECT ({function}() - '0/0')::bigint")).await as u64
}

/// A commit of a promoted server that waits for the only standby. By its last report, which is from before
/// the promotion, this standby would have the commit.
struct Promoted {
    server: Server,
    watcher: Client,
    standby: Standby,
    backend: i32,
    commit: Commit,
    /// It has the library that the function `regent_gate` of both servers names.
    _primary: Server,
}

impl Promoted {
    async fn start(build: Build) -> Promoted {
        let settings = "wal_sender_timeout = 0\nregent.commit_wait = 600s";
        let primary = Server::start_with(build, settings).await;
        let server = standby_of(&primary);
        let watcher = server.connect().await;
        let mark = "SELECT (pg_create_restore_point('x') - '0/0')::bigint";
        let mark = number(&primary.connect().await, mark).await as u64;
        eventually("the heir receives", async || position(&watcher, "pg_last_wal_replay_lsn").await >= mark)
            .await;

        // The standby has flushed the beginning of a long record, and can replay nothing of it.
        let replayed = position(&watcher, "pg_last_wal_replay_lsn").await;
        let flushed = replayed + (1 << 20);
        let mut standby = Standby::connect(&server, "b").await;
        standby.request(replayed, 1).await;
        standby.report(flushed, replayed).await;
        sql(&watcher, "SELECT pg_promote()").await.unwrap();
        standby.until(b'c').await;
        standby.send(b'c', &[]).await;
        standby.until(b'Z').await;
        standby.request(replayed, 2).await;

        let lease = server.lease();
        lease.name_places(["b"]);
        lease.set_confirm(Words([1, 0]));
        lease.open_until(2, until(LONG));
        let (backend, commit) = spawn_with_pid(server.connect().await, INSERT).await;
        until_waits(&watcher, 1).await;
        assert!(position(&watcher, "pg_current_wal_flush_lsn").await < flushed);

        // Others write on. Then as much was sent as the standby had reported, and it has not answered yet.
        let other = server.connect_with("-c synchronous_commit=local").await;
        sql(&other, "INSERT INTO t SELECT generate_series(1, 50000)").await.unwrap();
        standby.receive_up_to(flushed).await;
        Promoted { server, watcher, standby, backend, commit, _primary: primary }
    }
}

#[tokio::test]
async fn a_report_from_before_the_promotion_confirms_no_new_commit() {
    let Promoted { server, watcher, mut standby, backend, commit, _primary } =
        Promoted::start(Build::Real).await;
    // The backend looks once more before it ends.
    number(&watcher, &format!("SELECT pg_terminate_backend({backend})::int::bigint")).await;
    let result = tokio::time::timeout(PATIENCE, commit).await.expect("prompt").unwrap();
    assert_silent(result, "a commit that no standby has");

    // With the first record of the new timeline, the standby confirms as any other.
    let commit = spawn(server.connect().await, INSERT);
    until_waits(&watcher, 2).await;
    let end = position(&watcher, "pg_current_wal_flush_lsn").await;
    standby.receive_up_to(end).await;
    standby.report(end, end).await;
    passes(commit).await;
}

#[tokio::test]
async fn a_promotion_holds_early_requests_and_fills_no_segment_with_zeros() {
    let primary = Server::start_with(Build::Real, "wal_keep_size = 64MB").await;
    let server = primary.standby("b", "recovery_end_command = 'sleep 0.1'");
    let (writer, watcher) = (primary.connect().await, server.connect().await);
    let fill = "SELECT (pg_logical_emit_message(false, '', repeat('x', \
        (31000000 - (pg_current_wal_insert_lsn() - '0/0') % 16777216)::int % 16777216)) - '0/0')::bigint";
    let end = number(&writer, fill).await as u64;
    sql(&writer, "CHECKPOINT").await.unwrap();
    eventually("the standby replays", async || position(&watcher, "pg_last_wal_replay_lsn").await >= end)
        .await;

    let mut relay = Standby::connect(&server, "c").await;
    sql(&watcher, "SELECT pg_promote(false)").await.unwrap();
    if number(&watcher, "SELECT current_setting('server_version_num')::bigint").await >= 150_000 {
        relay.send(b'Q', format!("START_REPLICATION PHYSICAL 0/{end:X} TIMELINE 2\0").as_bytes()).await;
        relay.until(b'W').await;
    }
    eventually("it is promoted", async || {
        number(&watcher, "SELECT pg_is_in_recovery()::int::bigint").await == 0
    })
    .await;
    assert!(!server.log().contains("received replication command"));

    let next = "SELECT current_setting('data_directory') || '/pg_wal/' || pg_walfile_name(('0/' || to_hex((pg_current_wal_lsn() - '0/0')::bigint + 16777216))::pg_lsn)";
    let path: String = watcher.query_one(next, &[]).await.unwrap().get(0);
    let file = std::fs::metadata(path).unwrap();
    assert_eq!(file.len(), 16 << 20);
    assert!(file.blocks() * 512 < file.len() / 2, "{} blocks", file.blocks());
    assert_eq!(number(&watcher, "SELECT current_setting('wal_init_zero')::bool::int::bigint").await, 1);
}

#[tokio::test]
async fn the_checkpoint_after_a_promotion_flushes_its_unlogged_tables() {
    const TABLES: usize = 300;
    let primary = Server::start_unfenced("fsync = off").await;
    let writer = primary.connect().await;
    let tables: String = (0..TABLES).map(|n| format!("CREATE UNLOGGED TABLE u{n} (v int);")).collect();
    sql(&writer, &tables).await.unwrap();
    let server = primary.standby("b", "fsync = on\nlog_checkpoints = on");
    let client = server.connect().await;
    sql(&client, "SELECT pg_promote(); CHECKPOINT").await.unwrap();

    let log = server.log();
    let counts = log.split("sync files=").skip(1).map(|rest| rest.split(',').next().unwrap());
    assert!(counts.map(|count| count.parse::<usize>().unwrap()).sum::<usize>() >= TABLES, "{log}");
    assert!(!log.contains("DEBUG"), "{log}");
    assert_eq!(number(&client, "SELECT count(*) FROM u0").await, 0);
}

#[tokio::test]
async fn a_gate_that_counts_old_reports_is_caught_by_the_test_above() {
    let promoted = Promoted::start(Build::CountsOldReports).await;
    passes(promoted.commit).await;
}
