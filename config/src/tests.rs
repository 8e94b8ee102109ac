use super::*;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::net::SocketAddr;

#[derive(Debug, PartialEq, Deserialize)]
struct Secret(String);

#[derive(Debug, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Format {
    Text,
    Json,
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Config {
    region: String,
    #[serde(deserialize_with = "socket")]
    listen: SocketAddr,
    log_format: Option<Format>,
    #[serde(default)]
    audit: Option<String>,
    nodes: Vec<Node>,
    postgres: Postgres,
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Node {
    id: u64,
    #[serde(deserialize_with = "address")]
    address: String,
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Postgres {
    port: u16,
    #[serde(default)]
    require_tls: bool,
    replication_password: Option<Secret>,
    #[serde(default, deserialize_with = "list")]
    networks: Vec<String>,
    #[serde(default, deserialize_with = "parameters")]
    parameters: BTreeMap<String, String>,
}

const GOOD: &str = r#"region = "us-east" # here
listen = "10.1.0.10:7400"

[[nodes]]
id = 1
address = "10.1.0.10:7400"

[postgres]
port = 5432
networks = ["10.0.0.0/8"]

[postgres.parameters]
work_mem = "64MB"
"#;

const EXAMPLES: Examples =
    &[("region", "\"us-east\""), ("postgres", "[postgres]"), ("postgres.port", "5432"), ("nodes.id", "1")];

const KEYS: &Keys = &variables::AGENT;

fn read(text: impl AsRef<[u8]>, variables: &[(&str, &str)]) -> Result<Config, String> {
    let variables = variables.iter().map(|(name, value)| (OsString::from(name), OsString::from(value)));
    let read = || {
        let mut document = Document::parse("x.toml", text.as_ref(), EXAMPLES)?;
        document.override_by_variables(KEYS, variables)?;
        document.read()
    };
    read().map_err(|problems: Problems| problems.to_string())
}

fn with(from: &str, to: &str) -> String {
    assert!(GOOD.contains(from), "{from}");
    GOOD.replacen(from, to, 1)
}

/// The same file as other programs save it.
#[test]
fn bytes_that_mean_nothing_change_nothing() {
    let good = read(GOOD, &[]).unwrap();
    let wide = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    let mut latin = GOOD.as_bytes().to_vec();
    latin[GOOD.find("here").unwrap()] = 0xe9;
    for (name, bytes) in [
        ("byte-order mark", format!("\u{feff}{GOOD}").into_bytes()),
        ("CRLF", GOOD.replace('\n', "\r\n").into_bytes()),
        ("no newline at the end", GOOD.trim_end().as_bytes().to_vec()),
        ("tabs", GOOD.replace(" = ", "\t=\t").into_bytes()),
        ("UTF-16", wide(&format!("\u{feff}{GOOD}"))),
        ("a Latin-1 comment", latin),
    ] {
        assert_eq!(read(bytes, &[]).as_ref(), Ok(&good), "{name}");
    }
}

#[test]
fn values_are_taken_as_they_are_typed() {
    let parameters = |text: &str| {
        let config = read(with("work_mem = \"64MB\"", text), &[]).unwrap();
        config.postgres.parameters.into_iter().next().unwrap()
    };
    for (typed, name, value) in [
        ("max_connections = 150", "max_connections", "150"),
        ("log_connections = true", "log_connections", "true"),
        ("random_page_cost = 1.10", "random_page_cost", "1.10"),
        ("log_line_prefix = \"%m \"", "log_line_prefix", "%m "),
        ("auto_explain.log_min_duration = 250", "auto_explain.log_min_duration", "250"),
        ("\"auto_explain.log_analyze\" = 'on'", "auto_explain.log_analyze", "on"),
    ] {
        assert_eq!(parameters(typed), (name.to_owned(), value.to_owned()));
    }
    assert_eq!(read(with("5432", "\"5432\""), &[]).unwrap().postgres.port, 5432);
    assert!(
        read(with("port = 5432", "port = 5432\nrequire_tls = \"on\""), &[]).unwrap().postgres.require_tls
    );
    let networks =
        read(with("[\"10.0.0.0/8\"]", "\"10.0.0.0/8, fd00::/8,\""), &[]).unwrap().postgres.networks;
    assert_eq!(networks, ["10.0.0.0/8", "fd00::/8"]);
    let node = read(with("address = \"10", "address = \"http://10"), &[]).unwrap().nodes.remove(0);
    assert_eq!(node.address, "10.1.0.10:7400");
}

#[test]
fn a_password_in_a_variable_stays_as_it_is() {
    let name = "REGENT_POSTGRES__REPLICATION_PASSWORD";
    for typed in ["12345678", "true", "3.10", "\"quoted\"", " a b ", "[a, b]", "{a=b}", "'", "\\", "ä", ""] {
        let config = read(GOOD, &[(name, typed)]).unwrap();
        assert_eq!(config.postgres.replication_password, Some(Secret(typed.to_owned())));
    }
    let typed = read(with("port = 5432", "port = 5432\nreplication_password = 3.10"), &[]).unwrap();
    assert_eq!(typed.postgres.replication_password, Some(Secret("3.10".to_owned())));
}

#[test]
fn variables_override_the_file() {
    let config = read(
        GOOD,
        &[
            ("REGENT_REGION", " \"us-west\"\r"),
            ("REGENT_LOG_FORMAT", "json"),
            ("REGENT_AUDIT", "12"),
            ("REGENT_NODES", "[{id=1, address=a:1}, {id = 2, address = \"b:2\"}]"),
            ("REGENT_POSTGRES__PORT", "5433"),
            ("REGENT_POSTGRES__NETWORKS", "[10.0.0.0/8,\"fd00::/8\"]"),
            ("REGENT_POSTGRES__PARAMETERS__MAX_CONNECTIONS", "150"),
            ("REGENT_POSTGRES__PARAMETERS", "{jit=off}"),
            ("REGENT_DATA_DIR", "of the node beside it"),
        ],
    )
    .unwrap();
    assert_eq!((config.region.as_str(), config.log_format), ("us-west", Some(Format::Json)));
    assert_eq!((config.audit.as_deref(), config.postgres.port), (Some("12"), 5433));
    let nodes: Vec<_> = config.nodes.iter().map(|node| (node.id, node.address.as_str())).collect();
    assert_eq!(nodes, [(1, "a:1"), (2, "b:2")]);
    assert_eq!(config.postgres.networks, ["10.0.0.0/8", "fd00::/8"]);
    let expected = [("jit", "off"), ("max_connections", "150"), ("work_mem", "64MB")];
    let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
    assert_eq!(config.postgres.parameters, BTreeMap::from(expected));

    // The system gives variables in any order.
    let table = ("REGENT_POSTGRES__PARAMETERS", "{jit=off}");
    let one = ("REGENT_POSTGRES__PARAMETERS__WORK_MEM", "1MB");
    for variables in [[table, one], [one, table]] {
        let config = read(with("[postgres.parameters]\nwork_mem = \"64MB\"\n", ""), &variables).unwrap();
        assert_eq!(config.postgres.parameters.len(), 2, "{variables:?}");
    }
}

#[test]
fn what_is_wrong_is_said_with_its_place_and_an_example() {
    for (from, to, expected) in [
        (
            "5432",
            "\"abc\"",
            "x.toml:9: postgres.port: expected a whole number from 0 to 65535, like 5432, got \"abc\"",
        ),
        (
            "5432",
            "99999",
            "x.toml:9: postgres.port: expected a whole number from 0 to 65535, like 5432, got 99999",
        ),
        (
            "port = 5432",
            "port = 5432\nprot = 1",
            "x.toml:10: postgres.prot: there is no such key: did you mean port?",
        ),
        ("id = 1\n", "", "x.toml:4: nodes.id: missing. Add it, like id = 1"),
        ("region = \"us-east\"", "", "x.toml: region: missing. Add it, like region = \"us-east\""),
        ("\"us-east\"", "us-east", "x.toml:1: this line is not valid TOML: string values must be quoted"),
        ("\"us-east\"", "us-east", "; a text needs quotes, like region = \"us-east\""),
        ("\"64MB\"", "64MB", "; a text needs quotes"),
        ("\"10.1.0.10:7400\"", "10.1.0.10:7400", "; a text needs quotes"),
        ("\"us-east\"", "“us-east”", "type it again with plain ones"),
        (
            "\"10.1.0.10:7400\"",
            "\":7400\"",
            "x.toml:2: listen: expected an IP address and a port, like 10.1.0.10:7400",
        ),
        (
            "address = \"10.1.0.10:7400\"",
            "address = \"a\"",
            "x.toml:6: nodes.address: expected host:port, like",
        ),
        (
            "work_mem = \"64MB\"",
            "work_mem = 64_000",
            "x.toml:13: postgres.parameters.work_mem: expected a text in quotes",
        ),
        (
            "work_mem = \"64MB\"",
            "work_mem = [1]",
            "x.toml:13: postgres.parameters.work_mem: expected a text, a number",
        ),
        (
            "[[nodes]]",
            "log_format = \"xml\"\n[[nodes]]",
            "x.toml:4: log_format: expected text or json, got \"xml\"",
        ),
    ] {
        let said = read(with(from, to), &[]).unwrap_err();
        assert!(said.contains(expected) && !said.contains('\n'), "{expected}\nis not in\n{said}");
    }
    let said = read(GOOD, &[("REGENT_POSTGRES__PORT", "many")]).unwrap_err();
    assert!(
        said.starts_with("environment variable REGENT_POSTGRES__PORT: postgres.port: expected"),
        "{said}"
    );
    let said = read(with("us-east", "\u{fffd}"), &[]).unwrap_err();
    assert!(said.starts_with("x.toml:1: this value has letters in another encoding"));
}

#[test]
fn everything_that_is_wrong_is_said_at_once() {
    let text = "colour = 1\nlisten = 7\n[[nodes]]\nid = -1\naddress = \"b\"\n[postgres]\nport = true\n";
    let said = read(text, &[]).unwrap_err();
    let mut keys: Vec<&str> = said.lines().filter_map(|line| line.split(": ").nth(1)).collect();
    keys.sort_unstable();
    let expected = ["colour", "listen", "nodes.address", "nodes.id", "postgres.port", "region"];
    assert_eq!(keys, expected, "{said}");
    assert!(read("", &[]).unwrap_err().contains("postgres: missing. Add it, like [postgres]"));
}

#[test]
fn no_problem_has_a_secret_in_it() {
    for (from, to) in [
        ("port = 5432", "port = 5432\nreplication_password = [\"hush\"]"),
        ("port = 5432", "port = 5432\nreplication_password = { is = \"hush\" }"),
        ("port = 5432", "port = 5432\nreplication_pasword = \"hush\""),
        ("port = 5432", "port = 5432\nreplication_password = hush"),
        ("port = 5432", "port = 5432\nreplication_password = \"hush"),
        ("port = 5432", "port = 5432\nreplication_password = \"hush\"hush"),
        ("[postgres.parameters]\nwork_mem = \"64MB\"", "parameters = \"hush\""),
        ("\"10.1.0.10:7400\"\n\n[postgres]", "\"app:hush@b:7400\"\n\n[postgres]"),
    ] {
        let said = read(with(from, to), &[]).unwrap_err();
        assert!(!said.contains("hush"), "{said}");
    }
}
