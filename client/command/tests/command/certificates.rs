//! Commands for nodes that require TLS.

use super::fixture::{PLAIN, Ran, regent_within};
use regent_command::Exit;
use regent_pki::{Authority, Names};
use regent_proto::transport::{Handshakes, Identity, Tls, TlsFiles, TlsMode, accept};
use std::time::{Duration, Instant};
use time::Duration as Span;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::TcpListenerStream;

/// Starts a node that judges its callers, and answers none. Returns its address.
async fn start_node(authority: &Authority) -> String {
    let (cert, key) = authority.files("node.1");
    let (ca, revoked) = (authority.ca(), Some(authority.revoked()));
    let tls = Tls::load(TlsFiles { mode: TlsMode::Required, ca, cert, key, revoked }).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let handshakes = Handshakes { on: Handle::current(), most: 100 };
    tokio::spawn(async move {
        let mut accepted = std::pin::pin!(accept(TcpListenerStream::new(listener), Some(tls), handshakes));
        while accepted.next().await.is_some() {}
    });
    address
}

async fn status(authority: &Authority, name: Option<&str>, timeout: &str, nodes: &[&str]) -> Ran {
    let mut args = vec!["status".to_owned()];
    if let Some(name) = name {
        let (cert, key) = authority.files(name);
        for (option, file) in [("ca", authority.ca()), ("cert", cert), ("key", key)] {
            args.extend([format!("--tls-{option}"), file.display().to_string()]);
        }
    }
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    regent_within(timeout, &nodes.join(","), &args, PLAIN, "").await
}

#[tokio::test]
async fn a_certificate_that_every_node_refuses_ends_the_command_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::init(&dir.path().join("pki"), "shop").unwrap();
    for (holder, hours) in [("node/east/1", 100), ("admin/eve", 100), ("admin/old", -1)] {
        let identity: Identity = format!("spiffe://shop/{holder}").parse().unwrap();
        authority.issue(identity.holder, &Names::default(), Span::hours(hours)).unwrap();
    }
    authority.revoke("admin.eve", false).unwrap();
    let (one, two) = (start_node(&authority).await, start_node(&authority).await);
    for (name, expected) in [
        (Some("admin.eve"), "regent: every node refuses this certificate, because it is revoked"),
        (Some("admin.old"), "regent: every node refuses this certificate, because it has expired"),
        (None, "regent: every node may accept only TLS, which needs a certificate here"),
    ] {
        let begun = Instant::now();
        let ran = status(&authority, name, "1m", &[&one, &two]).await;
        ran.expect(Exit::Unreachable, "");
        assert!(ran.err.starts_with(expected) && ran.err.contains("--tls-cert"), "{}", ran.err);
        assert!(begun.elapsed() < Duration::from_secs(30), "{:?}", begun.elapsed());
    }
    // A node that cannot be reached may still answer.
    let ran = status(&authority, Some("admin.eve"), "2s", &[&one, "127.0.0.1:1"]).await;
    assert_eq!(ran.exit, Exit::Unreachable);
    assert!(ran.err.starts_with("regent: no node answered the request within 2 s: "), "{}", ran.err);
}

/// Otherwise a stolen key of a node could name a wrong primary to programs that ask with `regent`.
#[tokio::test]
async fn a_node_with_a_revoked_certificate_gets_no_request() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::init(&dir.path().join("pki"), "shop").unwrap();
    for holder in ["node/east/1", "admin/alice"] {
        let identity: Identity = format!("spiffe://shop/{holder}").parse().unwrap();
        authority.issue(identity.holder, &Names::default(), Span::hours(100)).unwrap();
    }
    authority.revoke("node.1", false).unwrap();
    let node = start_node(&authority).await;
    let (cert, key) = authority.files("admin.alice");
    let without_list = dir.path().join("ca.pem");
    std::fs::copy(authority.ca(), &without_list).unwrap();
    let [cert, key, list, beside_list, without_list] =
        [cert, key, authority.revoked(), authority.ca(), without_list].map(|file| file.display().to_string());
    let ask = async |files: &[&str]| {
        let mut args = vec!["status", "--tls-cert", &cert, "--tls-key", &key];
        args.extend(files);
        regent_within("2s", &node, &args, PLAIN, "").await
    };
    let refused = "its certificate is revoked";
    for files in [&["--tls-ca", &beside_list][..], &["--tls-ca", &without_list, "--tls-revoked", &list]] {
        let ran = ask(files).await;
        ran.expect_message(Exit::Unreachable, refused);
    }
    // Without a list, only the node ends the connection.
    let ran = ask(&["--tls-ca", &without_list]).await;
    assert_eq!(ran.exit, Exit::Unreachable, "{}", ran.err);
    assert!(!ran.err.contains(refused), "{}", ran.err);
    let ran = ask(&["--tls-ca", &without_list, "--tls-revoked", "/nowhere/revoked.pem"]).await;
    assert_eq!(ran.exit, Exit::Usage, "{}", ran.err);
    let expected = "regent: --tls-revoked or REGENT_TLS_REVOKED: cannot read /nowhere/revoked.pem";
    assert!(ran.err.starts_with(expected), "{}", ran.err);
}

#[tokio::test]
async fn an_error_names_the_option_for_the_file() {
    let all = "status --tls-ca /nowhere/ca.pem --tls-cert /nowhere/a.pem --tls-key /nowhere/a.key";
    let all: Vec<&str> = all.split(' ').collect();
    for (args, expected) in [
        (&all[..3], "regent: --tls-cert or REGENT_TLS_CERT is missing"),
        (&all[..], "regent: --tls-ca or REGENT_TLS_CA: cannot read /nowhere/ca.pem"),
    ] {
        let ran = regent_within("5s", "127.0.0.1:1", args, PLAIN, "").await;
        assert_eq!(ran.exit, Exit::Usage);
        assert!(ran.err.starts_with(expected), "{}", ran.err);
    }
}
