//! Looks at the configuration again on SIGHUP.
//!
//! A running node changes nothing: its restart takes a second, and no primary moves for it. So this says what
//! is wrong with the file, or what a restart would change.

use crate::check;
use crate::config::{Config, Flags};
use regent_runtime::signal::Signals;
use std::path::{Path, PathBuf};

/// Looks at the file at each signal. `present` is the configuration that the node runs with.
pub async fn listen(mut hangups: Signals, file: PathBuf, flags: Flags, present: Config) {
    loop {
        hangups.recv().await;
        let (file, flags, present) = (file.clone(), flags.clone(), present.clone());
        // On a thread of its own: a disk that hangs must not stop the node.
        let looked = tokio::task::spawn_blocking(move || look(&file, &flags, &present)).await;
        match looked.unwrap_or_else(|failed| std::panic::resume_unwind(failed.into_panic())) {
            Ok(said) => tracing::info!("the configuration was read again: {said}"),
            Err(wrong) => {
                wrong.lines().for_each(|line| tracing::error!("{line}"));
                tracing::error!(
                    "the configuration has errors. The node goes on with the former one, but would not start \
                     with this one: correct it"
                );
            }
        }
    }
}

/// What a restart would change, or everything that is wrong.
fn look(file: &Path, flags: &Flags, present: &Config) -> Result<String, String> {
    let new = Config::load(file, flags).map_err(|problems| problems.to_string())?;
    check::refuse(&new).map_err(|error| error.to_string())?;
    let faults = check::faults(&new);
    if !faults.is_empty() {
        return Err(faults.join("\n"));
    }
    Ok(match changed(present, &new).as_slice() {
        [] => "nothing has changed".to_owned(),
        keys => format!("restart this node for the changes of {}. No primary moves for it", keys.join(", ")),
    })
}

/// The keys with another value. A new key does not compile before it is here.
fn changed(present: &Config, new: &Config) -> Vec<&'static str> {
    let Config {
        cluster,
        node,
        region,
        listen,
        data_dir,
        max_round_trip_ms,
        audit,
        log_format,
        tls,
        tls_ca,
        tls_cert,
        tls_key,
        tls_revoked,
        insecure,
        http_listen,
        http_token_file,
        peers,
    } = new;
    let keys = [
        ("cluster", *cluster != present.cluster),
        ("node", *node != present.node),
        ("region", *region != present.region),
        ("listen", *listen != present.listen),
        ("data_dir", *data_dir != present.data_dir),
        ("max_round_trip_ms", *max_round_trip_ms != present.max_round_trip_ms),
        ("audit", *audit != present.audit),
        ("log_format", *log_format != present.log_format),
        ("tls", *tls != present.tls),
        ("tls_ca", *tls_ca != present.tls_ca),
        ("tls_cert", *tls_cert != present.tls_cert),
        ("tls_key", *tls_key != present.tls_key),
        ("tls_revoked", *tls_revoked != present.tls_revoked),
        ("insecure", *insecure != present.insecure),
        ("http_listen", *http_listen != present.http_listen),
        ("http_token_file", *http_token_file != present.http_token_file),
        ("peers", *peers != present.peers),
    ];
    keys.into_iter().filter(|(_, changed)| *changed).map(|(key, _)| key).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_look_says_what_a_restart_would_change_or_what_is_wrong() {
        let dir = tempfile::tempdir().unwrap();
        let (file, flags) = (dir.path().join("node.toml"), Flags::default());
        let text = "cluster = \"demo\"\nnode = 1\nregion = \"r\"\nlisten = \"127.0.0.1:7400\"\n\
                    data_dir = \"/nowhere/node\"\npeers = [{ id = 1, region = \"r\", address = \"a:1\" }]\n";
        std::fs::write(&file, text).unwrap();
        let present = Config::load(&file, &flags).unwrap();
        for (from, to, expected) in [
            ("", "", Ok("nothing has changed")),
            ("a:1", "b:1", Ok("the changes of peers. ")),
            ("listen", "max_round_trip_ms = 90\nlisten", Ok("the changes of max_round_trip_ms. ")),
            ("node = 1", "node = 2", Err("node 2 is not in the list")),
            ("region = \"r\"\n", "region = \"r\"\ncolour = 1\n", Err("colour: there is no such key")),
        ] {
            std::fs::write(&file, text.replacen(from, to, 1)).unwrap();
            let (said, expected) = match (look(&file, &flags, &present), expected) {
                (Ok(said), Ok(expected)) | (Err(said), Err(expected)) => (said, expected),
                (other, _) => panic!("{to}: {other:?}"),
            };
            assert!(said.contains(expected), "{said}");
        }
    }
}
