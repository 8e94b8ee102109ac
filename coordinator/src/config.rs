//! What a node may choose for itself: paths, addresses and names. What all nodes must agree on is in the log.
//!
//! The source is a TOML file. Environment variables (`REGENT_LISTEN` and so on) override the file, and flags
//! override both.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use regent_config::{Document, Examples, HttpListen, Places, Problem, Problems, variables};
use regent_core::ids::{GroupName, RegionName};
use regent_proto::transport::{MissingKey, TlsFiles, TlsKeys, TlsMode};
pub use regent_runtime::log::Format as LogFormat;
use serde::Deserialize;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The cluster's name. Nodes and agents of another cluster are refused.
    pub cluster: String,
    /// This node's id. It never changes.
    pub node: u64,
    pub region: RegionName,
    /// The address on which the node serves. Port 0 takes any free port.
    #[serde(deserialize_with = "regent_config::socket")]
    pub listen: SocketAddr,
    pub data_dir: PathBuf,
    /// The longest round trip between two nodes with which the cluster still has to work.
    #[serde(default = "default_round_trip")]
    pub max_round_trip_ms: u64,
    /// The file to which votes, decisions and changes of the leader are appended, one JSON object per line.
    pub audit: Option<PathBuf>,
    #[serde(default)]
    pub log_format: LogFormat,
    /// Whether callers have to use TLS. Default, if there is a certificate: they have to.
    pub tls: Option<TlsMode>,
    /// The certificates of the authorities that this cluster trusts.
    pub tls_ca: Option<PathBuf>,
    pub tls_cert: Option<PathBuf>,
    pub tls_key: Option<PathBuf>,
    pub tls_revoked: Option<PathBuf>,
    /// A new cluster may use a network without TLS, and a node that has used TLS may go on without it.
    #[serde(default)]
    pub insecure: bool,
    /// Where the node answers HTTP. Default: on the address of `listen`, and port 7408.
    #[serde(default)]
    pub http_listen: HttpListen,
    /// The tokens with which browsers and scrapers read without a certificate.
    pub http_token_file: Option<PathBuf>,
    /// All nodes, including this one.
    pub peers: Vec<Peer>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Peer {
    pub id: u64,
    pub region: RegionName,
    /// Where *this* node reaches it: `host:port`.
    #[serde(deserialize_with = "regent_config::address")]
    pub address: String,
    /// Where all nodes reach it, if that differs from `address`. Every node must be configured with the same
    /// value.
    #[serde(default, deserialize_with = "regent_config::optional_address")]
    pub advertise: Option<String>,
}

fn log_formats() -> impl TypedValueParser<Value = LogFormat> {
    PossibleValuesParser::new(["text", "json"])
        .map(|word| if word == "json" { LogFormat::Json } else { LogFormat::Text })
}

fn default_round_trip() -> u64 {
    150
}

/// What flags can override.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Flags {
    /// The cluster's name
    #[arg(long)]
    pub cluster: Option<String>,
    /// This node's id
    #[arg(long)]
    pub node: Option<u64>,
    /// This node's region
    #[arg(long)]
    pub region: Option<String>,
    /// Address to listen on, as ip:port
    #[arg(long, value_parser = regent_config::parse_socket)]
    pub listen: Option<SocketAddr>,
    /// Directory for the Raft log and votes
    #[arg(long)]
    pub data_dir: Option<PathBuf>,
    /// Longest round trip between two nodes, in milliseconds
    #[arg(long)]
    pub max_round_trip_ms: Option<u64>,
    /// Audit log file
    #[arg(long)]
    pub audit: Option<PathBuf>,
    /// The format of log lines
    #[arg(long, value_parser = log_formats())]
    pub log_format: Option<LogFormat>,
    /// Whether callers have to use TLS: required or optional
    #[arg(long)]
    pub tls: Option<String>,
    /// Trusted CA certificates.
    #[arg(long)]
    pub tls_ca: Option<PathBuf>,
    /// The certificate of this node
    #[arg(long)]
    pub tls_cert: Option<PathBuf>,
    /// The key of this node's certificate
    #[arg(long)]
    pub tls_key: Option<PathBuf>,
    /// Certificate revocation lists
    #[arg(long)]
    pub tls_revoked: Option<PathBuf>,
    /// Allow running without TLS on a network, or after TLS has been used
    #[arg(long)]
    pub insecure: bool,
    /// Address for the status page and metrics: a port, ip:port, or off
    #[arg(long)]
    pub http_listen: Option<String>,
    /// File of access tokens for browsers and Prometheus
    #[arg(long)]
    pub http_token_file: Option<PathBuf>,
}

pub(crate) const EXAMPLES: Examples = &[
    ("cluster", "\"shop\""),
    ("node", "1"),
    ("region", "\"us-east\""),
    ("listen", "\"10.1.0.10:7400\""),
    ("data_dir", "\"/var/lib/regent/node\""),
    ("max_round_trip_ms", "150"),
    ("peers", "[[peers]] with id = 1, region = \"us-east\" and address = \"10.1.0.10:7400\""),
    ("tls", "\"required\""),
    ("peers.id", "1"),
    ("peers.region", "\"us-east\""),
    ("peers.address", "\"10.1.0.10:7400\""),
];

impl Config {
    /// Reads the file and what overrides it. Returns the whole configuration, or everything that is wrong
    /// with it.
    pub fn load(file: &Path, flags: &Flags) -> Result<Config, Problems> {
        Config::read(Document::load(file, EXAMPLES)?, std::env::vars_os(), flags)
    }

    pub(crate) fn read(
        mut document: Document,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
        flags: &Flags,
    ) -> Result<Config, Problems> {
        document.override_by_variables(&variables::NODE, variables)?;
        for (key, text) in flags.given() {
            document.override_by_flag(key, text);
        }
        let mut config: Config = document.read()?;
        // Unlike a text in a file, a path need not be UTF-8.
        config.data_dir = flags.data_dir.clone().unwrap_or(config.data_dir);
        config.audit = flags.audit.clone().or(config.audit);
        config.tls_ca = flags.tls_ca.clone().or(config.tls_ca);
        config.tls_cert = flags.tls_cert.clone().or(config.tls_cert);
        config.tls_key = flags.tls_key.clone().or(config.tls_key);
        config.tls_revoked = flags.tls_revoked.clone().or(config.tls_revoked);
        config.http_token_file = flags.http_token_file.clone().or(config.http_token_file);
        let problems = config.problems(&document.places());
        if problems.is_empty() { Ok(config) } else { Err(Problems(problems)) }
    }

    /// What the types cannot express.
    fn problems(&self, places: &Places) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut wrong = |key: &str, what: String| problems.push(places.problem(key, what));
        if GroupName::new(self.cluster.as_str()).is_err() {
            let expected = "1 to 63 characters of a-z, 0-9, '-' or '_', beginning with a letter or digit";
            wrong("cluster", format!("expected {expected}, got {:?}", self.cluster));
        }
        if !(1..=10_000).contains(&self.max_round_trip_ms) {
            wrong("max_round_trip_ms", format!("expected 1 to 10000, got {}", self.max_round_trip_ms));
        }
        if let Err(missing) = self.tls_files() {
            wrong(missing.key, missing.to_string());
        }
        for (index, peer) in self.peers.iter().enumerate() {
            if peer.id == 0 {
                wrong(&format!("peers.{index}.id"), "expected 1 or more, got 0".to_owned());
            }
            if let Some(first) = self.peers[..index].iter().find(|first| first.id == peer.id) {
                let (id, first, second) = (peer.id, &first.address, &peer.address);
                let what =
                    format!("two nodes with id {id} ({first} and {second}): give each an id of its own");
                wrong(&format!("peers.{index}.id"), what);
            }
        }
        let me = self.peers.iter().position(|peer| peer.id == self.node);
        match me.map(|index| (index, &self.peers[index])) {
            None => {
                let listed: Vec<u64> = self.peers.iter().map(|peer| peer.id).collect();
                let node = self.node;
                wrong(
                    "node",
                    format!(
                        "node {node} is not in the list {listed:?} of peers: add an entry with id = {node}, \
                         or correct `node`"
                    ),
                );
            }
            Some((index, me)) if me.region != self.region => {
                let what = format!("expected {}, as `region` says, got {}", self.region, me.region);
                wrong(&format!("peers.{index}.region"), what);
            }
            Some(_) => {}
        }
        problems
    }

    /// The files for TLS. None without any key for it.
    pub fn tls_files(&self) -> Result<Option<TlsFiles>, MissingKey> {
        let keys = TlsKeys {
            mode: self.tls,
            ca: self.tls_ca.clone(),
            cert: self.tls_cert.clone(),
            key: self.tls_key.clone(),
            revoked: self.tls_revoked.clone(),
        };
        keys.files()
    }

    pub fn max_round_trip(&self) -> Duration {
        Duration::from_millis(self.max_round_trip_ms)
    }
}

impl Flags {
    /// The keys that flags set, and their values as in a file.
    fn given(&self) -> Vec<(&'static str, String)> {
        let path = |path: &PathBuf| path.display().to_string();
        let format = |format: &LogFormat| match format {
            LogFormat::Text => "text".to_owned(),
            LogFormat::Json => "json".to_owned(),
        };
        let all = [
            ("cluster", self.cluster.clone()),
            ("node", self.node.map(|node| node.to_string())),
            ("region", self.region.clone()),
            ("listen", self.listen.map(|listen| listen.to_string())),
            ("data_dir", self.data_dir.as_ref().map(path)),
            ("max_round_trip_ms", self.max_round_trip_ms.map(|ms| ms.to_string())),
            ("audit", self.audit.as_ref().map(path)),
            ("log_format", self.log_format.as_ref().map(format)),
            ("tls", self.tls.clone()),
            ("tls_ca", self.tls_ca.as_ref().map(path)),
            ("tls_cert", self.tls_cert.as_ref().map(path)),
            ("tls_key", self.tls_key.as_ref().map(path)),
            ("tls_revoked", self.tls_revoked.as_ref().map(path)),
            ("insecure", self.insecure.then(|| "true".to_owned())),
            ("http_listen", self.http_listen.clone()),
            ("http_token_file", self.http_token_file.as_ref().map(path)),
        ];
        all.into_iter().filter_map(|(key, text)| Some((key, text?))).collect()
    }
}

impl Peer {
    /// The address that the log should have for this node.
    pub fn advertised(&self) -> &str {
        self.advertise.as_ref().unwrap_or(&self.address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = r#"
cluster = "demo"
node = 1
region = "us-east"
listen = "127.0.1.1:7001"
data_dir = "data"

[[peers]]
id = 1
region = "us-east"
address = "127.0.1.1:7001"

[[peers]]
id = 2
region = "us-west"
address = "127.0.1.1:7002"
advertise = "west:7002"
"#;

    fn read(text: &str, flags: &Flags) -> Result<Config, String> {
        let document = Document::parse("FILE", text.as_bytes(), EXAMPLES);
        let read = document.and_then(|document| Config::read(document, [], flags));
        read.map_err(|problems| problems.to_string())
    }

    #[test]
    fn a_good_file_is_read_with_its_defaults() {
        let config = read(GOOD, &Flags::default()).unwrap();
        assert_eq!((config.max_round_trip_ms, config.log_format), (150, LogFormat::Text));
        let advertised: Vec<_> = config.peers.iter().map(Peer::advertised).collect();
        assert_eq!(advertised, ["127.0.1.1:7001", "west:7002"]);
    }

    #[test]
    fn flags_win_over_the_file() {
        let flags = Flags {
            data_dir: Some("elsewhere".into()),
            log_format: Some(LogFormat::Json),
            node: Some(2),
            region: Some("us-west".into()),
            ..Flags::default()
        };
        let config = read(GOOD, &flags).unwrap();
        assert_eq!((config.data_dir.as_path(), config.log_format), (Path::new("elsewhere"), LogFormat::Json));
        assert_eq!((config.node, config.region.as_str()), (2, "us-west"));
        let wrong = Flags { node: Some(7), ..Flags::default() };
        assert!(
            read(GOOD, &wrong).unwrap_err().starts_with("--node: node: node 7 is not in the list [1, 2]")
        );
    }

    #[test]
    fn what_is_wrong_is_said_in_one_line_with_its_place() {
        let cases: &[(&str, &str, &[&str])] = &[
            (
                "node = 1\n",
                "node = \"one\"\n",
                &["FILE:3: node: expected a whole number, 0 or more, like 1, got"],
            ),
            ("node = 1\n", "", &["FILE: node: missing. Add it, like node = 1"]),
            ("region = \"us-east\"\nlisten", "region = \"US\"\nlisten", &["FILE:4: region:", "\"US\""]),
            ("data_dir", "colour = 1\ndata_dir", &["FILE:6: colour: there is no such key", "data_dir"]),
            ("id = 2", "id = -2", &["FILE:14: peers.id:"]),
            ("address = \"127.0.1.1:7002\"\n", "", &["FILE:13: peers.address: missing", "10.1.0.10:7400"]),
            ("node = 1\n", "node = \n", &["FILE:3", "TOML"]),
            ("id = 2", "id = 1", &["FILE:14: peers.id: two nodes with id 1", "127.0.1.1:7002"]),
            ("node = 1\n", "node = 7\n", &["FILE:3: node: node 7 is not in the list [1, 2]"]),
            ("\"127.0.1.1:7002\"", "\"nowhere\"", &["FILE:16: peers.address: expected host:port", "nowhere"]),
            ("cluster = \"demo\"", "cluster = \"De mo\"", &["FILE:2: cluster: expected", "\"De mo\""]),
            (
                "node = 1\nregion = \"us-east\"",
                "node = 1\nregion = \"mars\"",
                &["peers.region: expected mars"],
            ),
            ("node = 1\n", "node = 1\ntls_ca = \"ca.pem\"\n", &["FILE: tls_cert: missing. TLS needs tls_ca"]),
            ("node = 1\n", "node = 1\ntls = \"off\"\n", &["FILE:4: tls:", "off"]),
            ("node = 1\n", "node = 1\nmax_round_trip_ms = 0\n", &["max_round_trip_ms: expected 1 to 10000"]),
            (
                "listen = \"127.0.1.1:7001\"",
                "listen = 7001",
                &["FILE:5: listen: expected an IP address and a port"],
            ),
        ];
        for (from, to, expected) in cases {
            assert!(GOOD.contains(from), "{from}");
            let error = read(&GOOD.replacen(from, to, 1), &Flags::default()).unwrap_err();
            assert!(expected.iter().all(|part| error.contains(part)), "{to:?}: {error}");
            assert!(!error.contains('\n'), "{error}");
        }
    }
}
