//! The purger's configuration.

use regent_client::{GroupName, UnionName};
use regent_config::{Document, Examples, Problem, Problems, variables};
use regent_daemon::http::Url;
use regent_daemon::tls::{SslMode, UpstreamParameters};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

const EXAMPLES: Examples = &[
    ("group", "\"orders\""),
    ("union", "\"shop\""),
    ("database", "\"shop\""),
    ("nodes.address", "\"10.1.0.10:7400\""),
    ("caches", "[[caches]] with kind, url and token_file"),
    ("caches.kind", "\"varnish\""),
    ("caches.url", "\"http://10.4.0.30:6081/\""),
    ("caches.token_file", "\"/etc/regent/purge.secret\""),
];
const DEFAULT_SETTLE: Duration = Duration::from_secs(2);

regent_daemon::config! {
    pub(crate) group: Option<GroupName>,
    pub(crate) union: Option<UnionName>,
    pub(crate) database: String,
    /// Of the role `regent_purge`.
    #[serde(default)]
    pub(crate) password: String,
    pub(crate) caches: Vec<CacheConfig>,
    #[serde(default, deserialize_with = "regent_daemon::duration")]
    settle: Option<Duration>,
    #[serde(default, deserialize_with = "regent_config::addresses")]
    pub(crate) routes: BTreeMap<String, String>,
    #[serde(default)]
    pub(crate) upstream_parameters: UpstreamParameters,
}

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CacheConfig {
    pub kind: Kind,
    pub url: Url,
    pub token_file: PathBuf,
    pub requests_per_minute: Option<u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    Varnish,
    Cloudflare,
    Fastly,
}

impl Config {
    pub(crate) fn load(file: &Path) -> Result<Config, Problems> {
        let mut document = Document::load(file, EXAMPLES)?;
        document.override_by_variables(&variables::PURGE, std::env::vars_os())?;
        document.read_secret_file("password")?;
        let config = Config { places: document.places(), ..document.read()? };
        let problems = [config.problems(), config.cache_problems()].concat();
        if problems.is_empty() { Ok(config) } else { Err(Problems(problems)) }
    }

    /// The longest time from an application's query until its response is in the cache.
    pub(crate) fn settle(&self) -> Duration {
        self.settle.unwrap_or(DEFAULT_SETTLE)
    }

    fn problems(&self) -> Vec<Problem> {
        let upstream = &self.upstream_parameters;
        let lacks_roots = upstream.sslmode >= SslMode::VerifyCa && upstream.sslrootcert.is_none();
        let rules = [
            (
                self.group.is_some() == self.union.is_some(),
                "group",
                "set either group or union, like group = \"orders\"",
            ),
            (
                self.nodes.is_empty(),
                "nodes",
                "name at least one node, like [{ address = \"10.1.0.10:7400\" }]",
            ),
            (self.caches.is_empty(), "caches", "name at least one cache"),
            (
                self.password.is_empty(),
                "password",
                "missing. Set REGENT_PASSWORD to that of the role regent_purge",
            ),
            (
                lacks_roots,
                "upstream_parameters.sslrootcert",
                "missing. This sslmode needs the servers' authority",
            ),
        ];
        rules.into_iter().filter(|rule| rule.0).map(|(_, key, what)| self.places.problem(key, what)).collect()
    }

    fn cache_problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut urls = BTreeSet::new();
        for (index, cache) in self.caches.iter().enumerate() {
            let (key, what) = if !urls.insert(cache.url.to_string()) {
                ("url", "this cache is listed twice")
            } else if cache.kind != Kind::Varnish && !cache.url.is_confidential() {
                ("url", "the API token would be sent unencrypted. Use https")
            } else if cache.requests_per_minute == Some(0) {
                ("requests_per_minute", "expected at least 1")
            } else {
                continue;
            };
            problems.push(self.places.problem(&format!("caches.{index}.{key}"), what));
        }
        problems
    }
}
