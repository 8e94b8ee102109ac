//! The gate and logical subscriptions. The stream of a subscriber does not count as a standby's. A publisher
//! hears of no row that a standby of the subscriber has not flushed.

use super::standbys::Receiver;
use super::*;

const LOGICAL: &str = "wal_level = logical\nwal_receiver_status_interval = 1";
const SLOT: &str = "FROM pg_replication_slots WHERE slot_name = 'west'";

/// Two servers with a lease and the table `t`. The second subscribes to the first by the subscription `west`.
async fn subscribed(build: Build) -> (Server, Server, Client, Client) {
    let publisher = Server::start_with(Build::Real, LOGICAL).await;
    let subscriber = Server::start_with(build, LOGICAL).await;
    for server in [&publisher, &subscriber] {
        let lease = server.lease();
        lease.name_places(["west"]);
        lease.open_until(1, until(LONG));
    }
    let (at_publisher, at_subscriber) = (publisher.connect().await, subscriber.connect().await);
    sql(&at_publisher, "CREATE PUBLICATION p FOR TABLE t").await.unwrap();
    let from = format!("host={} user=postgres dbname=postgres", publisher.dir.path().display());
    let subscribe = format!("CREATE SUBSCRIPTION west CONNECTION '{from}' PUBLICATION p");
    sql(&at_subscriber, &subscribe).await.unwrap();
    let ready = "SELECT count(*) FROM pg_subscription_rel WHERE srsubstate = 'r'";
    until_number("the table is ready", &at_subscriber, ready, 1).await;
    (publisher, subscriber, at_publisher, at_subscriber)
}

#[tokio::test]
async fn a_subscription_with_the_name_of_a_standby_confirms_nothing() {
    let (publisher, _subscriber, at_publisher, at_subscriber) = subscribed(Build::Real).await;
    publisher.lease().set_confirm(Words([1, 0]));
    assert_silent(sql(&publisher.connect().await, INSERT).await, "a commit that a subscriber has");
    eventually("the subscriber has it", async || rows(&at_subscriber).await == 1).await;
    let _standby = Receiver::start(&publisher, "west");
    let streams = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'";
    until_number("the standby streams", &at_publisher, streams, 2).await;
    // With a busy disk, the standby may take longer to flush a commit than the gate waits for it.
    eventually("a commit passes", async || sql(&publisher.connect().await, INSERT).await.is_ok()).await;
}

/// Whether the publisher was told that the subscriber has flushed its newest row. It waits for two more
/// reports of the worker first.
async fn is_told(publisher: &Client) -> bool {
    let reported = async || {
        let at =
            "SELECT coalesce(max(extract(epoch FROM reply_time) * 1000), 0)::bigint FROM pg_stat_replication";
        number(publisher, at).await
    };
    for _ in 0..2 {
        let before = reported().await;
        eventually("the worker reports", async || reported().await > before).await;
    }
    let is_confirmed = format!("SELECT (confirmed_flush_lsn >= pg_current_wal_lsn())::int::bigint {SLOT}");
    number(publisher, &is_confirmed).await == 1
}

#[tokio::test]
async fn a_publisher_hears_of_a_row_when_a_standby_of_the_subscriber_has_it() {
    let (_publisher, subscriber, at_publisher, at_subscriber) = subscribed(Build::Real).await;
    eventually("nothing is missing", async || is_told(&at_publisher).await).await;
    subscriber.lease().set_confirm(Words([1, 0]));
    sql(&at_publisher, INSERT).await.unwrap();
    eventually("the subscriber has the row", async || rows(&at_subscriber).await == 1).await;
    assert!(!is_told(&at_publisher).await, "told before any standby had it");

    // A new worker has committed nothing, and knows only that this server has everything.
    let worker = "SELECT coalesce(max(pid), 0)::bigint FROM pg_stat_subscription WHERE relid IS NULL";
    let first = number(&at_subscriber, worker).await;
    sql(&at_subscriber, &format!("SELECT pg_terminate_backend({first})")).await.unwrap();
    eventually("another worker runs", async || ![0, first].contains(&number(&at_subscriber, worker).await))
        .await;
    assert!(!is_told(&at_publisher).await, "told by a new worker before any standby had it");

    let _standby = Receiver::start(&subscriber, "west");
    eventually("it is told", async || is_told(&at_publisher).await).await;
}

/// The same with a gate that does not hold the worker back. Otherwise the test above would prove nothing.
#[tokio::test]
async fn a_worker_that_is_not_held_back_is_noticed() {
    let (_publisher, subscriber, at_publisher, at_subscriber) = subscribed(Build::TellsAtOnce).await;
    subscriber.lease().set_confirm(Words([1, 0]));
    sql(&at_publisher, INSERT).await.unwrap();
    eventually("the subscriber has the row", async || rows(&at_subscriber).await == 1).await;
    eventually("it is told too early", async || is_told(&at_publisher).await).await;
}
