//! Everything that a node looks at before it starts. The start and `--check` call the same functions, and
//! none of them changes anything.

use crate::audit;
use crate::config::Config;
use crate::security;
use crate::server::{ServeError, raft_config};
use regent_config::variables;
use regent_proto::http::Tokens;
use regent_proto::transport::Dialer;
use std::io::ErrorKind;
use std::net::TcpListener;

/// Refuses what keeps the node from starting. An address in use is only found by the start, because the node
/// itself may be running.
pub fn refuse(config: &Config) -> Result<(), ServeError> {
    raft_config(config, Dialer::default()).check()?;
    security::load(config)?;
    if let Some(file) = &config.audit {
        audit::expect_usable(file).map_err(|source| ServeError::Audit { file: file.clone(), source })?;
    }
    match TcpListener::bind((config.listen.ip(), 0)) {
        Err(source) if source.kind() == ErrorKind::AddrNotAvailable => {
            Err(ServeError::Listen { address: config.listen, source })
        }
        _ => Ok(()),
    }
}

/// What does not keep the node from starting, but will not work.
pub fn faults(config: &Config) -> Vec<String> {
    let mut faults = Vec::new();
    for (index, peer) in config.peers.iter().enumerate() {
        if let Some(first) = config.peers[..index].iter().find(|first| first.address == peer.address) {
            let (one, other, address) = (first.id, peer.id, &peer.address);
            faults.push(format!("peers: nodes {one} and {other} have one address, {address}: correct it"));
        }
    }
    let tokens = Tokens::check(config.http_token_file.as_deref(), config.tls_cert.is_some());
    faults.extend(tokens.err().map(|error| error.to_string()));
    faults
}

/// Unusual settings. The configuration may be right nevertheless.
pub fn hints(config: &Config) -> Vec<String> {
    let mut hints = Vec::new();
    if config.data_dir.starts_with("~") {
        hints.push("data_dir: `~` is an ordinary name here: write the whole path".to_owned());
    }
    hints.extend(variables::strangers(std::env::vars_os().map(|(name, _)| name)));
    hints
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Flags;

    fn config(listen: &str, second: &str) -> Config {
        let dir = tempfile::tempdir().unwrap();
        let text = format!(
            "cluster = \"demo\"\nnode = 1\nregion = \"r\"\nlisten = \"{listen}\"\ndata_dir = \"~/node\"\n\
             peers = [{{ id = 1, region = \"r\", address = \"a:1\" }}, \
             {{ id = 2, region = \"r\", address = \"{second}\" }}]\n"
        );
        let file = dir.path().join("node.toml");
        std::fs::write(&file, text).unwrap();
        Config::load(&file, &Flags::default()).unwrap()
    }

    #[test]
    fn what_would_not_work_is_found_before_the_start() {
        let good = config("127.0.0.1:7400", "b:1");
        assert!(refuse(&good).is_ok() && faults(&good).is_empty());
        assert!(hints(&good)[0].contains("write the whole path"));
        // An address for documentation, which no machine has.
        let refused = refuse(&config("192.0.2.1:7400", "b:1")).unwrap_err().to_string();
        assert!(refused.contains("cannot listen on 192.0.2.1:7400"), "{refused}");
        let twice = faults(&config("127.0.0.1:7400", " http://a:1/"));
        assert_eq!(twice, ["peers: nodes 1 and 2 have one address, a:1: correct it"]);
    }
}
