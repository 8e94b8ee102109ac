//! The logins of unpooled sessions at a failover candidate.

use crate::lab::*;
use regent_proxy_core::frame::query;

#[tokio::test]
async fn a_crowd_logs_in_after_the_promotion() {
    const LOGINS: &str = "(SELECT count(*) FROM pg_stat_activity WHERE usename = 'raw')";
    let lab = Lab::start(&[""]).await;
    let mut clients = futures::future::join_all((0..18).map(|_| lab.raw(STRONG))).await;
    lab.servers[0].lease().close();
    until_status(&lab.proxy, "/primary", serde_json::Value::Null).await;
    // The start of the outage has to be over.
    lab.admin(1, "SELECT pg_sleep(0.06)").await;
    for client in &mut clients {
        client.send(&query(WHERE)).await;
    }
    until_status(&lab.proxy, "/waiting_sessions", clients.len()).await;
    lab.until(1, &format!("{LOGINS} >= 16")).await;
    lab.admin(1, "SELECT pg_promote()").await;
    assert_eq!(lab.admin(1, LOGINS).await, "16");
    lab.servers[1].lease().open_until(2, crate::server::until(crate::server::LONG));
    for client in &mut clients {
        assert_eq!(client.answer().await, "=b SELECT ZI");
    }
}
