//! What a caller can tell of a call that failed.

use super::{Cluster, LIMITS, YEAR, listen};
use regent_proto::transport::{Dialer, Limits, is_of_transport, is_unsent, reason};
use regent_proto::v1::GetStatusRequest;
use regent_proto::v1::admin_client::AdminClient;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tonic::{Code, Status};

/// The answer to a call for which a connection is opened.
async fn call(dialer: Dialer, address: &str, limits: Limits) -> Status {
    let channel = dialer.to(address, limits, None).unwrap().connect_lazily();
    AdminClient::new(channel).get_status(GetStatusRequest::default()).await.unwrap_err()
}

#[tokio::test]
async fn a_call_without_a_connection_was_certainly_not_made() {
    let (listener, address) = listen().await;
    // The kernel opens the connection, and then nothing answers the greeting, as when a region is lost.
    let cluster = Cluster::new();
    let dialer = Dialer::new(Some(cluster.issue("node/east/1", YEAR)));
    let silent = call(dialer, &address, Limits { connect: Duration::from_millis(100), ..LIMITS }).await;
    drop(listener);
    let gone = call(Dialer::default(), &address, LIMITS).await;
    for (status, why) in [(silent, "no answer in time"), (gone, "refused")] {
        assert!(is_unsent(&status), "{status:?}");
        assert_eq!(status.code(), Code::Unavailable);
        assert!(reason(&status).contains(why), "{status:?}");
    }
}

#[tokio::test]
async fn a_call_whose_connection_breaks_may_have_been_made() {
    let (listener, address) = listen().await;
    tokio::spawn(async move {
        // A caller that is cut off before it sends the request connects again.
        while let Ok((mut stream, _)) = listener.accept().await {
            stream.read_exact(&mut [0; 24]).await.unwrap();
        }
    });
    let broken = call(Dialer::default(), &address, LIMITS).await;
    assert!(is_of_transport(&broken) && !is_unsent(&broken), "{broken:?}");
}
