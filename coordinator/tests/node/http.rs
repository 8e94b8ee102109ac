//! HTTP on a node, as `curl` meets it. Each node has an IP address of its own, so all have the usual port.

use super::failover::{CALM, calm};
use super::support::{Cluster, Node, PATIENCE, TOKEN, eventually, issue};
use regent_proto::rights::{PATHS, Server};
use serde_json::Value;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

fn address(node: &Node) -> String {
    format!("{}:7408", node.address.split_once(':').unwrap().0)
}

fn curl(node: &Node, scheme: &str, path: &str, more: &[String]) -> Command {
    let mut curl = Command::new("curl");
    curl.args(["--disable", "--silent", "--no-buffer", "--insecure", "--noproxy", "*"]).args(more);
    curl.arg(format!("{scheme}://{}{path}", address(node))).stdout(Stdio::piped()).kill_on_drop(true);
    curl
}

/// The status, and the answer with its head. The status is 0 without an answer.
async fn ask(node: &Node, scheme: &str, path: &str, more: &[String]) -> (u16, String) {
    let output = curl(node, scheme, path, more).arg("--include").output().await;
    let answer = String::from_utf8(output.expect("these tests need the package curl").stdout).unwrap();
    (answer.split(' ').nth(1).map_or(0, |status| status.parse().unwrap()), answer)
}

async fn until_status(node: &Node, scheme: &str, path: &str, more: &[String], status: u16) {
    let what = format!("{status} for {path}");
    eventually(&what, || async { (ask(node, scheme, path, more).await.0 == status).then_some(()) }).await;
}

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

/// The name of a new certificate, and the arguments with which `curl` shows it.
fn certificate(node: &Node, holder: &str) -> (String, Vec<String>) {
    let authority = node.authority();
    let name = issue(&authority, holder, time::Duration::days(30));
    let (cert, key) = authority.files(&name);
    (name, words(&format!("--cert {} --key {}", cert.display(), key.display())))
}

/// An open status page.
struct Viewer {
    lines: Lines<BufReader<ChildStdout>>,
    _curl: Child,
}

impl Viewer {
    fn open(node: &Node, scheme: &str, more: &[String]) -> Viewer {
        let mut curl = curl(node, scheme, "/events", more).spawn().unwrap();
        Viewer { lines: BufReader::new(curl.stdout.take().unwrap()).lines(), _curl: curl }
    }

    /// The next picture of which this holds. `None` if the stream ends before.
    async fn until(&mut self, holds: impl Fn(&Value) -> bool) -> Option<Value> {
        let next = async {
            while let Some(line) = self.lines.next_line().await.unwrap() {
                let picture = line.strip_prefix("data: ").map(|json| serde_json::from_str(json).unwrap());
                if picture.as_ref().is_some_and(&holds) {
                    return picture;
                }
            }
            None
        };
        tokio::time::timeout(PATIENCE, next).await.expect("such a picture, or the end")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_checks_are_open_to_all_and_the_rest_to_readers() {
    let cluster = Cluster::start().await;
    cluster.create_group(CALM).await;
    let node = &cluster.nodes[0];
    until_status(node, "http", "/readiness", &[], 200).await;
    let visitors = [
        ("http", Vec::new(), 200),
        ("http", words("--header Host:localhost:7408"), 200),
        ("http", words("--header Host:pages.example"), 403),
        ("http", words("--header Host:127.0.0.1.example"), 403),
        ("http", words(&format!("--header Host:pages.example --oauth2-bearer {TOKEN}")), 403),
        ("https", Vec::new(), 401),
        ("https", words(&format!("--oauth2-bearer {TOKEN}")), 200),
        ("https", words(&format!("--user any:{TOKEN}")), 200),
        ("https", words(&format!("--user {TOKEN}:")), 401),
        ("https", words(&format!("--oauth2-bearer {}", &TOKEN[1..])), 401),
        ("https", certificate(node, "reader/a").1, 200),
        ("https", certificate(node, "operator/a").1, 200),
        ("https", certificate(node, "agent/r1/g/a").1, 403),
    ];
    for (_, path, rights) in PATHS.iter().filter(|(server, ..)| *server == Server::Node) {
        for (scheme, more, status) in &visitors {
            let more = [more.clone(), words("--head")].concat();
            // On a busy machine, a node may not be ready for a moment.
            if rights.is_none() {
                until_status(node, scheme, path, &more, 200).await;
            } else {
                let (got, answer) = ask(node, scheme, &format!("{path}?name=g"), &more).await;
                assert_eq!(got, *status, "{scheme} {path} {more:?}: {answer}");
            }
        }
    }
    for (path, more, expected) in [
        ("/nothing", "", 404),
        ("/metrics", "--request POST", 405),
        ("/group?name=other", "", 404),
        ("/group?name=%3Cb%3E", "", 400),
        ("/liveness", "--http1.0 --request OPTIONS", 200),
    ] {
        assert_eq!(ask(node, "http", path, &words(more)).await.0, expected, "{path}");
    }
    assert!(!node.log().contains(&TOKEN[1..]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_ends_when_its_token_is_removed_or_its_certificate_is_revoked() {
    let cluster = Cluster::start().await;
    let node = &cluster.nodes[0];
    until_status(node, "http", "/liveness", &[], 200).await;
    let (name, certified) = certificate(node, "reader/a");
    let old = words(&format!("--oauth2-bearer {TOKEN}"));
    let mut viewers = [&old, &certified].map(|more| Viewer::open(node, "https", more));
    for viewer in &mut viewers {
        assert!(viewer.until(|_| true).await.is_some());
    }
    let new = TOKEN.to_uppercase();
    let file = node.authority().ca().with_file_name("tokens");
    std::fs::write(file, format!("\u{feff}# for the wall\r\n\r\n {new} \r\n")).unwrap();
    node.authority().revoke(&name, false).unwrap();
    for viewer in &mut viewers {
        assert_eq!(viewer.until(|_| false).await, None);
    }
    until_status(node, "https", "/", &words(&format!("--oauth2-bearer {new}")), 200).await;
    assert_eq!(ask(node, "https", "/", &old).await.0, 401);
    assert_eq!(ask(node, "https", "/", &certified).await.0, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_cut_off_says_so_in_its_page_its_metrics_and_its_readiness() {
    let mut cluster = Cluster::start().await;
    let _agents = calm(&cluster, CALM).await;
    let mut viewer = Viewer::open(&cluster.nodes[0], "http", &[]);
    let well = viewer.until(|picture| picture["problem_count"] == 0).await.unwrap();
    assert_eq!((&well["groups"][0]["primary"], &well["is_cut_off"]), (&"a".into(), &false.into()));

    cluster.node(2).kill();
    cluster.node(3).kill();
    let alone = viewer.until(|picture| picture["is_cut_off"] == true).await.unwrap();
    assert!(alone["heard_majority_ms_ago"].is_u64(), "{alone}");
    let node = &cluster.nodes[0];
    until_status(node, "http", "/readiness", &[], 503).await;
    assert_eq!(ask(node, "http", "/liveness", &[]).await.0, 200);
    let metrics = eventually("two unreachable nodes", || async {
        let (_, metrics) = ask(node, "http", "/metrics", &[]).await;
        metrics.contains("regent_node_problems{kind=\"node_unreachable\"} 2\n").then_some(metrics)
    })
    .await;
    assert!(metrics.contains("content-type: text/plain; version=0.0.4"), "{metrics}");
    assert!(metrics.contains("regent_node_members_reached 1\n"), "{metrics}");
    assert!(!metrics.contains("regent_node_promises_total 0\n") && !metrics.contains("group="), "{metrics}");
}

async fn until_metrics(node: &Node, lines: &[&str]) {
    eventually(&lines.join(", "), || async {
        let (_, metrics) = ask(node, "http", "/metrics", &[]).await;
        lines.iter().all(|line| metrics.contains(line)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_and_the_metrics_name_a_lost_region_and_its_failover() {
    let mut cluster = Cluster::start().await;
    let mut agents = calm(&cluster, CALM).await;
    let mut viewer = Viewer::open(&cluster.nodes[2], "http", &[]);
    let well = viewer.until(|picture| picture["groups"][0]["region_loss"]["region"] == "r2").await.unwrap();
    assert_eq!(well["groups"][0]["writes"], "work");

    // While its agent reports, a region has only lost its node.
    cluster.node(1).kill();
    let node = &cluster.nodes[2];
    until_metrics(
        node,
        &[
            r#"about_node="1",about_region="r1",group="",kind="node_unreachable"} 1"#,
            r#"regent_node_region_reachable{about_region="r1"} 1"#,
            r#"regent_node_replication_lag_seconds{about="c",group="g"} 0"#,
        ],
    )
    .await;

    drop(agents.remove(0));
    until_metrics(
        node,
        &[
            r#"{about="a",about_node="",about_region="r1",group="g",kind="instance_silent"} 1"#,
            r#"regent_node_region_reachable{about_region="r1"} 0"#,
            r#"regent_node_failover_age_seconds{from="a",group="g",to="b"}"#,
        ],
    )
    .await;
    let after =
        viewer.until(|picture| picture["groups"][0]["region_loss"]["outcome"] == "no_quorum").await.unwrap();
    assert_eq!(after["groups"][0]["region"], "r2");
    assert_eq!(after["changes"][0]["to"], "b");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_starts_with_a_wrong_token_file_and_takes_its_port_when_that_is_free() {
    let mut cluster = Cluster::start().await;
    cluster.node(1).kill();
    std::fs::write(cluster.nodes[0].authority().ca().with_file_name("tokens"), &TOKEN[1..]).unwrap();
    let other_program = std::net::TcpListener::bind(address(&cluster.nodes[0])).unwrap();
    cluster.node(1).start();
    let node = &cluster.nodes[0];
    eventually("a warning, and answers over gRPC", || async {
        node.status().await.ok().filter(|_| node.log().contains("HTTP cannot listen"))
    })
    .await;
    drop(other_program);
    until_status(node, "https", "/", &words(&format!("--oauth2-bearer {}", &TOKEN[1..])), 401).await;
    assert!(node.log().contains("line 1 of") && !node.log().contains(&TOKEN[1..]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_its_disk_is_not_ready_and_denies_no_group() {
    let mut cluster = Cluster::start().await;
    cluster.create_group(CALM).await;
    cluster.node(3).kill();
    std::fs::remove_dir_all(cluster.dir.path().join("data3")).unwrap();
    cluster.node(3).start();
    let node = &cluster.nodes[2];
    let status = eventually("it reaches the others", || async {
        node.status().await.ok().filter(|status| status.nodes.iter().all(|one| one.state != "unreachable"))
    })
    .await;
    assert_eq!(status.problems.unwrap().problems[0].kind, "node_without_data");
    until_status(node, "http", "/liveness", &[], 200).await;
    assert_eq!(ask(node, "http", "/readiness", &[]).await.0, 503);
    let refusal = node.admin().list_groups(regent_proto::v1::ListGroupsRequest {}).await.unwrap_err();
    assert_eq!(refusal.code(), tonic::Code::Unavailable);
    let request = regent_proto::v1::GetStatusRequest { groups: vec!["g".into()] };
    assert_eq!(node.admin().get_status(request).await.unwrap_err().code(), tonic::Code::Unavailable);
}
