//! The certificate authority on the command line. It needs no node.

use super::fixture::{PLAIN, Ran, regent_at};
use regent_command::Exit;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

async fn pki(dir: &Path, args: &[&str]) -> Ran {
    let dir = dir.display().to_string();
    let all: Vec<&str> = ["pki"].iter().chain(args).copied().chain(["--dir", &dir]).collect();
    regent_at("", &all, PLAIN, "").await
}

/// Makes an authority in `dir`, and runs the commands. Returns its directory.
async fn authority_after(dir: &Path, commands: &[&[&str]]) -> PathBuf {
    let place = dir.join("pki");
    for args in [&["init", "shop"][..]].iter().chain(commands) {
        assert_eq!(pki(&place, args).await.exit, Exit::Ok, "{args:?}");
    }
    place
}

#[tokio::test]
async fn certificates_are_issued_listed_renewed_and_revoked() {
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().join("pki");
    let none = pki(&place, &["show"]).await;
    none.expect_message(Exit::Usage, "regent pki init");

    for (args, expected) in [
        (&["init", "shop"][..], "Copy"),
        (
            &["issue", "node", "us-east", "1", "--host", "10.1.0.10"],
            "spiffe://shop/node/us-east/1 (valid until",
        ),
        (&["issue", "agent", "us-east", "orders", "orders-us-east"], "agent.orders.orders-us-east.key"),
        (&["issue", "admin", "alice", "--days", "30"], "admin.alice: spiffe://shop/admin/alice"),
        (&["renew", "node.1", "admin.alice"], "without a restart"),
        (&["revoke", "admin.alice"], "2 certificates of admin.alice are in"),
    ] {
        let ran = pki(&place, args).await;
        assert_eq!((ran.exit, ran.err.as_str()), (Exit::Ok, ""), "{args:?}");
        assert!(ran.out.contains(expected), "{args:?}: {}", ran.out);
        assert!(!ran.out.contains("PRIVATE KEY"));
    }
    let shown = pki(&place, &["show", "-o", "json"]).await.json();
    let states: Vec<(&str, &str)> = shown
        .as_array()
        .unwrap()
        .iter()
        .map(|one| (one["name"].as_str().unwrap(), one["state"].as_str().unwrap()))
        .collect();
    let (agent, node, admin) = ("agent.orders.orders-us-east", "node.1", "admin.alice");
    assert_eq!(states[2..], [(node, "replaced"), (admin, "revoked"), (admin, "revoked")]);
    assert!(states[..2].contains(&(agent, "valid")) && states[..2].contains(&(node, "valid")));

    let again = pki(&place, &["issue", "node", "us-east", "1"]).await;
    again.expect_message(Exit::Refused, "regent pki renew node.1");
}

#[tokio::test]
async fn a_revocation_list_is_written_only_if_it_gets_longer() {
    let dir = tempfile::tempdir().unwrap();
    let place = authority_after(dir.path(), &[&["issue", "node", "east", "1"]]).await;
    let list = || std::fs::read(place.join("revoked.pem")).unwrap();
    for (args, expected, is_new) in [
        (&["revoke", "node.1", "--replaced"][..], "node.1 has no replaced certificates to revoke", false),
        (&["revoke", "node.1"], "1 certificate of node.1 is in the revocation list", true),
        (&["revoke", "node.1"], "all certificates of node.1 are revoked already", false),
    ] {
        let before = list();
        let ran = pki(&place, args).await;
        assert_eq!((ran.exit, ran.err.as_str()), (Exit::Ok, ""), "{args:?}");
        assert!(ran.out.starts_with(expected), "{args:?}: {}", ran.out);
        assert_eq!(list() != before, is_new, "{args:?}");
    }
}

fn files(place: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let entries = [place.to_owned(), place.join("issued")].map(|dir| std::fs::read_dir(dir).unwrap());
    let paths = entries.into_iter().flatten().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.is_file()).map(|path| (path.clone(), std::fs::read(path).unwrap())).collect()
}

#[tokio::test]
async fn a_wrong_command_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let place =
        authority_after(dir.path(), &[&["issue", "node", "east", "1"], &["issue", "node", "west", "2"]])
            .await;
    let before = files(&place);
    for (args, expected) in [
        (&["renew", "node.2", "node.77"][..], "there is no certificate node.77"),
        (&["renew", "node.2", "node.77", "--new-key"], "there is no certificate node.77"),
        (&["issue", "reader", "a", "--host", "10.1.0.3:5432"], "without a port"),
        (&["issue", "reader", "a", "--common-name", ""], "expected 1 to 64 characters"),
        (&["issue", "reader", ".."], "Choose another name"),
    ] {
        let ran = pki(&place, args).await;
        assert_eq!((ran.exit, ran.out.as_str()), (Exit::Usage, ""), "{args:?}");
        assert!(ran.err.contains(expected), "{args:?}: {}", ran.err);
        assert!(files(&place) == before, "{args:?}");
    }

    let twice = pki(&place, &["renew", "node.2", "node.2", "-o", "json"]).await;
    assert_eq!(twice.json().as_array().unwrap().len(), 1);
    assert_eq!(files(&place).len(), before.len() + 1);
}

#[tokio::test]
async fn a_damaged_certificate_is_left_out_with_a_warning() {
    let dir = tempfile::tempdir().unwrap();
    let place =
        authority_after(dir.path(), &[&["issue", "admin", "alice"], &["issue", "admin", "bob"]]).await;
    let mut issued = std::fs::read_dir(place.join("issued")).unwrap().map(|entry| entry.unwrap().path());
    let damaged = issued.find(|path| path.display().to_string().contains("alice")).unwrap();
    std::fs::write(&damaged, "").unwrap();

    let warning = format!("regent: warning: {} has no readable certificate", damaged.display());
    for args in [&["show"][..], &["renew", "admin.bob"], &["revoke", "admin.alice"]] {
        let ran = pki(&place, args).await;
        assert_eq!(ran.exit, Exit::Ok, "{args:?}: {}", ran.err);
        assert!(ran.err.starts_with(&warning), "{args:?}: {}", ran.err);
    }
    assert_eq!(pki(&place, &["show"]).await.err, "");
}

#[tokio::test]
async fn half_of_the_files_for_tls_are_not_enough() {
    let ran = regent_at("127.0.0.1:1", &["status", "--tls-ca", "/nowhere/ca.pem"], PLAIN, "").await;
    assert_eq!(ran.exit, Exit::Usage);
    assert!(ran.err.starts_with("regent: --tls-cert or REGENT_TLS_CERT is missing"), "{}", ran.err);
}
