//! Whether this node talks to others with TLS, and whether it may do without.
//!
//! A cluster that runs without TLS goes on like that. A new one has to ask for it, unless only its own machine
//! can reach it. A node that has used TLS always has to ask.

use crate::config::Config;
use crate::membership;
use crate::node::{Handle, Input};
use crate::raft;
use crate::rpc::peers::Peers;
use regent_core::ids::NodeId;
use regent_core::log::state::State;
use regent_core::time::in_words;
use regent_proto::api::Protection;
use regent_proto::transport::{Dialer, Holder, Identity, MissingKey, PlainPeer, Tls, TlsError, TlsMode};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// The time between two looks at what the status says of the connections.
const INTERVAL: Duration = Duration::from_secs(1);
/// The most peers without TLS that the status names.
const NAMED: usize = 20;

#[derive(Debug, thiserror::Error)]
pub enum SecurityError {
    #[error(transparent)]
    Files(#[from] TlsError),
    #[error("{key}: {problem}", key = .0.key, problem = .0)]
    Missing(#[from] MissingKey),
    #[error(
        "tls_cert: expected the certificate of {expected}, got that of {got}: name another file, or issue one"
    )]
    OtherNode { expected: String, got: Identity },
    #[error(
        "listen: anybody who reaches {listen} could take over this new cluster. Give the node a certificate, with \
         tls_ca, tls_cert and tls_key (`regent pki --help`), or listen on 127.0.0.1. Only in a network that you \
         trust, set insecure = true"
    )]
    Exposed { listen: SocketAddr },
    /// A configuration that has lost its keys for TLS must not open the cluster to everybody.
    #[error(
        "this node has used TLS, as {} shows, but its configuration has no tls_ca, tls_cert and tls_key: put them \
         back. Only if the cluster is to go on without TLS, set insecure = true",
        .memory.display()
    )]
    WithoutKeys { memory: PathBuf },
}

/// Reads the certificate of this node, if it has one, and which peers have used TLS. Changes nothing.
pub fn load(config: &Config) -> Result<Option<Tls>, SecurityError> {
    let Some(files) = config.tls_files()? else {
        let memory = Tls::memory_in(&config.data_dir).filter(|_| !config.insecure);
        return memory.map_or(Ok(None), |memory| Err(SecurityError::WithoutKeys { memory }));
    };
    let tls = Tls::load(files)?;
    let got = tls.identity();
    let (region, id) = (config.region.clone(), NodeId(config.node));
    let expected = Identity { cluster: config.cluster.clone(), holder: Holder::Node { region, id } };
    if got != expected {
        return Err(SecurityError::OtherNode { expected: expected.to_string(), got });
    }
    tls.recall(&config.data_dir)?;
    Ok(Some(tls))
}

/// The connections of a node that runs. It remembers which peers have used TLS.
pub fn dialer(config: &Config) -> Result<Dialer, SecurityError> {
    let tls = load(config)?;
    if let Some(tls) = &tls {
        tls.remember_in(&config.data_dir)?;
    }
    Ok(Dialer::new(tls))
}

/// Whether strangers could reach this node, and nothing allows that.
fn is_exposed(config: &Config) -> bool {
    let open = config.tls_files().is_ok_and(|files| files.is_none()) && !config.listen.ip().is_loopback();
    open && !config.insecure
}

/// Refuses a new cluster without TLS on a network. A node that joins a cluster without TLS may start.
pub async fn allow(config: &Config) -> Result<(), SecurityError> {
    if !is_exposed(config) || !raft::is_unused(&config.data_dir) {
        return Ok(());
    }
    let settings = raft::Settings::for_round_trip(config.max_round_trip());
    let exposed = SecurityError::Exposed { listen: config.listen };
    let Ok(settings) = settings else { return Err(exposed) };
    let peers = Peers::new(config.cluster.clone(), settings, Dialer::default());
    peers.set_peers(&membership::others(config, &State::new(config.cluster.clone())));
    peers.led().await.map(drop).ok_or(exposed)
}

/// Says what an operator should know about the connections of this node.
pub fn announce(config: &Config, tls: Option<&Tls>) {
    match tls.map(Tls::mode) {
        Some(TlsMode::Required) => {}
        Some(TlsMode::Optional) => tracing::warn!(
            "tls = \"optional\" protects nothing yet: when all nodes, agents and clients have certificates, remove it"
        ),
        None if config.listen.ip().is_loopback() => {}
        None => tracing::warn!(
            "connections are not encrypted, and anybody who reaches {} can move primaries and remove nodes: \
             docs/security.md says how to move over to TLS",
            config.listen
        ),
    }
}

/// Tells the main loop how the connections are protected, at each change until `end`.
pub async fn observe(config: Arc<Config>, tls: Option<Tls>, node: Handle, end: CancellationToken) {
    let mut last = Protection::default();
    while !end.is_cancelled() {
        let now = protection(&config, tls.as_ref());
        if now != last && node.send(Input::Protection(now.clone())).await.is_err() {
            return;
        }
        last = now;
        tokio::time::sleep(INTERVAL).await;
    }
}

fn protection(config: &Config, tls: Option<&Tls>) -> Protection {
    let word = match tls.map(Tls::mode) {
        Some(TlsMode::Required) => "required",
        Some(TlsMode::Optional) => "optional",
        None if config.listen.ip().is_loopback() => "local",
        None => "insecure",
    };
    Protection {
        version: regent_core::VERSION.to_owned(),
        warnings: regent_proto::process::warnings(),
        tls: word.to_owned(),
        certificate_expires_unix_ms: tls.map(Tls::expires_unix_ms),
        certificate_needs_renewal: tls.is_some_and(Tls::needs_renewal),
        plain: tls.map(|tls| plain(tls.plain_peers(Instant::now()))).unwrap_or_default(),
        expiring_callers: tls.map(Tls::expiring_callers).unwrap_or_default(),
    }
}

/// The peers without TLS, each with the time since its last connection. Nodes and agents come first, because they are
/// few, and then the peers that were seen last.
///
/// Each change of these texts goes to all nodes. So a peer that connects every few seconds looks like one that stays
/// connected, and all other times are whole minutes.
fn plain(peers: BTreeMap<PlainPeer, Duration>) -> Vec<String> {
    let mut peers: Vec<_> = peers.into_iter().collect();
    peers.sort_by_key(|(peer, since)| (peer.process.is_none(), since.as_secs() / 60));
    let describe = |(PlainPeer { process, address }, since): (PlainPeer, Duration)| {
        let name = process.map_or_else(|| "a client".to_owned(), |process| process.to_string());
        match since.as_secs() / 60 {
            0 => format!("{name} ({address})"),
            _ => format!("{name} ({address}, last seen {} ago)", in_words(since)),
        }
    };
    let mut all: Vec<String> = peers.into_iter().map(describe).collect();
    let more = all.len().saturating_sub(NAMED);
    if more > 0 {
        all.truncate(NAMED);
        all.push(format!("{more} more"));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Flags;
    use regent_proto::transport::Process;
    use std::path::Path;

    fn config(dir: &Path, listen: &str, more: &str) -> Config {
        let text = format!(
            "cluster = \"demo\"\nnode = 1\nregion = \"r\"\nlisten = \"{listen}:7400\"\ndata_dir = {:?}\n{more}\n\
             peers = [{{ id = 1, region = \"r\", address = \"{listen}:7400\" }}, \
             {{ id = 2, region = \"r\", address = \"127.0.0.1:1\" }}]\n",
            dir.join("data")
        );
        let file = dir.join("node.toml");
        std::fs::write(&file, text).unwrap();
        Config::load(&file, &Flags::default()).unwrap()
    }

    #[tokio::test]
    async fn only_a_new_cluster_on_a_network_needs_certificates() {
        let dir = tempfile::tempdir().unwrap();
        let (inside, outside) = ("127.0.0.1", "10.0.1.5");
        assert!(allow(&config(dir.path(), inside, "")).await.is_ok());
        assert!(allow(&config(dir.path(), outside, "insecure = true")).await.is_ok());
        let refused = allow(&config(dir.path(), outside, "")).await.unwrap_err().to_string();
        assert!(refused.contains("listen: anybody who reaches 10.0.1.5:7400"), "{refused}");
        std::fs::create_dir(dir.path().join("data")).unwrap();
        std::fs::write(dir.path().join("data/identity.json"), "").unwrap();
        assert!(allow(&config(dir.path(), outside, "")).await.is_ok(), "an old cluster goes on");
    }

    #[test]
    fn a_node_that_has_used_tls_does_not_start_without_it() {
        let dir = tempfile::tempdir().unwrap();
        let memory = dir.path().join("data/tls-peers");
        std::fs::create_dir(dir.path().join("data")).unwrap();
        for (names, more, starts) in [
            (None, "", true),
            (Some("node/2\n"), "", false),
            (Some("node/2\n"), "insecure = true", true),
            (Some("\n"), "", true),
        ] {
            if let Some(names) = names {
                std::fs::write(&memory, names).unwrap();
            }
            let refused = load(&config(dir.path(), "127.0.0.1", more)).err().map(|error| error.to_string());
            assert_eq!(refused.is_none(), starts, "{names:?} {more}: {refused:?}");
            let names_the_file = |said: String| said.contains(&memory.display().to_string());
            assert!(refused.is_none_or(names_the_file));
        }
    }

    #[test]
    fn the_status_says_when_peers_without_tls_were_last_seen() {
        let peer = |process: Option<u64>, last: u8, since: u64| {
            let process = process.map(|id| Process::Node(NodeId(id)));
            (PlainPeer { process, address: [10, 0, 0, last].into() }, Duration::from_secs(since))
        };
        let few = [peer(None, 9, 7_300), peer(None, 8, 59), peer(None, 7, 0), peer(Some(2), 2, 119)];
        let expected = [
            "node 2 (10.0.0.2, last seen 1 min ago)",
            "a client (10.0.0.7)",
            "a client (10.0.0.8)",
            "a client (10.0.0.9, last seen 2 h ago)",
        ];
        assert_eq!(plain(few.into()), expected);
        let many = plain((0..=NAMED as u8).map(|last| peer(None, last, 0)).collect());
        assert_eq!((many.len(), many[NAMED].as_str()), (NAMED + 1, "1 more"));
    }

    /// The keys for TLS with the certificate of this node.
    fn keys(dir: &Path, id: u64) -> String {
        let authority = regent_pki::Authority::init(&dir.join("pki"), "demo").unwrap();
        let holder = Holder::Node { region: "r".parse().unwrap(), id: NodeId(id) };
        let made = authority.issue(holder, &regent_pki::Names::default(), time::Duration::days(30)).unwrap();
        let (cert, key) = authority.files(&made.name);
        format!("tls_ca = {:?}\ntls_cert = {cert:?}\ntls_key = {key:?}", authority.ca())
    }

    #[test]
    fn a_node_refuses_the_certificate_of_another_one() {
        let dir = tempfile::tempdir().unwrap();
        let keys = keys(dir.path(), 2);
        let refused = load(&config(dir.path(), "127.0.0.1", &keys)).unwrap_err().to_string();
        assert!(refused.contains("expected the certificate of spiffe://demo/node/r/1"), "{refused}");
    }

    #[test]
    fn a_node_that_cannot_read_which_peers_have_used_tls_does_not_start() {
        let dir = tempfile::tempdir().unwrap();
        let config = config(dir.path(), "127.0.0.1", &keys(dir.path(), 1));
        assert!(load(&config).is_ok());
        let memory = dir.path().join("data/tls-peers");
        std::fs::create_dir_all(&memory).unwrap();
        let refused = load(&config).unwrap_err().to_string();
        assert!(refused.starts_with(&format!("cannot read {}", memory.display())), "{refused}");
    }
}
