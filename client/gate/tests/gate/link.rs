//! The subscriptions by which a region of a union receives from the others.

use super::*;

#[tokio::test]
async fn a_changed_link_starts_at_once_and_another_subscription_waits() {
    const LINK: &str = "regent_from_2";
    const OTHER: &str = "reports";
    let server = Server::start_with(Build::Real, "wal_retrieve_retry_interval = 1h").await;
    server.lease().open_until(1, until(LONG));
    let client = server.connect().await;
    if number(&client, "SELECT current_setting('server_version_num')::bigint").await < 160_000 {
        return skip("only PostgreSQL 16 and later let a link start at once");
    }
    sql(&client, "CREATE SCHEMA regent").await.unwrap();
    let starts = |name: &str| server.log().matches(&format!("subscription \"{name}\" has started")).count();
    let nowhere = format!("host={}", server.dir.path().join("missing").display());
    for name in [OTHER, LINK] {
        let create =
            format!("CREATE SUBSCRIPTION {name} CONNECTION '{nowhere}' PUBLICATION p WITH (connect = false)");
        sql(&client, &format!("{create}; ALTER SUBSCRIPTION {name} ENABLE")).await.unwrap();
        eventually("its worker starts", async || starts(name) == 1).await;
    }
    until_number("both workers have failed", &client, "SELECT count(pid) FROM pg_stat_subscription", 0).await;

    for name in [OTHER, LINK] {
        sql(&client, &format!("ALTER SUBSCRIPTION {name} DISABLE")).await.unwrap();
        sql(&client, &format!("ALTER SUBSCRIPTION {name} ENABLE")).await.unwrap();
    }
    eventually("the link starts again", async || starts(LINK) > 1).await;
    assert_eq!(starts(OTHER), 1);
}
