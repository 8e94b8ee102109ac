//! Configuration keys and kinds of values that the daemons share.

use regent_config::{HttpListen, Places};
use regent_proto::transport::TlsKeys;
use regent_runtime::log;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use std::path::{Path, PathBuf};
use std::time::Duration;

const LONGEST_DURATION: Duration = Duration::from_secs(86_400);
const SHORTEST_TOKEN: usize = 20;

/// Declares `Config` with the keys of [`Common`] and the given ones. With serde's `flatten`, unknown keys would pass.
#[macro_export]
macro_rules! config {
    ($($fields:tt)*) => {
        #[derive(Clone, serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        pub struct Config {
            $($fields)*
            pub(crate) cluster: Option<String>,
            #[serde(default)]
            pub(crate) nodes: Vec<$crate::Node>,
            #[serde(default)]
            log_format: regent_runtime::log::Format,
            #[serde(default)]
            http_listen: regent_config::HttpListen,
            http_token_file: Option<std::path::PathBuf>,
            tls: Option<regent_proto::transport::TlsMode>,
            pub(crate) tls_ca: Option<std::path::PathBuf>,
            tls_cert: Option<std::path::PathBuf>,
            tls_key: Option<std::path::PathBuf>,
            tls_revoked: Option<std::path::PathBuf>,
            #[serde(skip)]
            pub(crate) places: regent_config::Places,
        }

        impl From<Config> for $crate::Common {
            fn from(config: Config) -> Self {
                let Config { cluster, nodes, log_format, http_listen, http_token_file, places, .. } = config;
                let Config { tls: mode, tls_ca: ca, tls_cert: cert, tls_key: key, tls_revoked: revoked, .. } = config;
                let tls = regent_proto::transport::TlsKeys { mode, ca, cert, key, revoked };
                Self { cluster, nodes, log_format, http_listen, http_token_file, tls, places }
            }
        }
    };
}

#[derive(Clone)]
pub struct Common {
    /// If set, nodes of another cluster are ignored.
    pub cluster: Option<String>,
    pub nodes: Vec<Node>,
    pub log_format: log::Format,
    pub http_listen: HttpListen,
    pub http_token_file: Option<PathBuf>,
    pub tls: TlsKeys,
    pub places: Places,
}

impl Common {
    /// The first key that differs in `new` and cannot change while the daemon runs.
    pub(crate) fn needs_restart(&self, new: &Common) -> Option<&'static str> {
        let keys = [
            ("tls", self.tls != new.tls),
            ("log_format", self.log_format != new.log_format),
            ("http_listen", self.http_listen != new.http_listen),
            ("http_token_file", self.http_token_file != new.http_token_file),
        ];
        keys.into_iter().find_map(|(key, differs)| differs.then_some(key))
    }
}

#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Node {
    pub id: Option<u64>,
    #[serde(deserialize_with = "regent_config::address")]
    pub address: String,
}

pub fn duration<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
    let text = String::deserialize(from)?;
    match humantime::parse_duration(text.trim()) {
        Ok(duration) if !duration.is_zero() && duration <= LONGEST_DURATION => Ok(Some(duration)),
        _ => Err(D::Error::custom(format!(
            "expected a duration like \"5s\", above zero and at most 24h, got {text:?}"
        ))),
    }
}

/// The secret in a file. It is safe in an HTTP header, and no error quotes it.
pub fn read_token(file: &Path) -> Result<String, String> {
    let text = String::from_utf8(crate::tls::read(file)?).unwrap_or_default();
    let token = text.trim_start_matches('\u{feff}').trim();
    if token.len() < SHORTEST_TOKEN || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(format!(
            "{} holds no token: expected one line of at least {SHORTEST_TOKEN} ASCII characters without spaces",
            file.display()
        ));
    }
    Ok(token.to_owned())
}
