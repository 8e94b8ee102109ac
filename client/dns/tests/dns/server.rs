use crate::lab::{Client, Lab, PATIENCE, TOKEN, query, summary};
use hickory_proto::op::{Edns, Message, OpCode};
use hickory_proto::rr::rdata::opt::EdnsOption;
use rand::{RngExt, SeedableRng};
use regent_client::Epoch;
use regent_daemon::http::{HttpClient, Trust};
use regent_daemon::{Daemon, Nodes};
use regent_dns::NameServer;
use regent_dns::decide::cluster::{Home, Report};
use regent_dns::decide::message::Transport;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt, BufReader};

const FROM_PARIS: &str = "api.shop.geo.test A 198.51.100.0/24";
const US: &str = "NoError aa 192.0.2.1 3s /24";
const EU: &str = "NoError aa 192.0.2.2 3s /24";

#[tokio::test]
async fn udp_and_tcp_give_the_answers_of_an_authoritative_server() {
    let mut lab = Lab::new().await;
    // Both regions share one check, so neither is ever up before the other.
    let checks: Vec<_> = lab.text.lines().filter(|line| line.starts_with("check =")).collect();
    lab.text = lab.text.replace(checks[1], checks[0]);
    let (_server, client) = lab.start();
    for (question, expected) in [
        (FROM_PARIS, EU),
        ("aPi.SHOP.gEo.tesT A", "NoError aa 192.0.2.1 3s"),
        ("api.shop.geo.test A 198.51.100.7/32", EU),
        ("api.shop.geo.test A 0.0.0.0/0", "NoError aa 192.0.2.1 3s /0"),
        ("api.shop.geo.test A 198.51.101.0/23", "FormErr"),
        ("api.shop.geo.test AAAA 2001:db8::/56", "NoError aa 2001:db8::1 3s /48"),
        ("api.shop.geo.test AAAA 198.51.100.0/24", "NoError aa SOA /0"),
        ("api.shop.geo.test A 198.51.101.128/25", "NoError aa 192.0.2.2 3s /25"),
        ("api.shop.geo.test A 198.51.101.0/24", "NoError aa 192.0.2.1 3s /25"),
        ("api.shop.geo.test A 198.51.0.0/16", US),
        ("api.shop.geo.test A ::ffff:198.51.100.0/120", "NoError aa 192.0.2.2 3s /120"),
        ("api.shop.geo.test MX 198.51.100.0/24", "NoError aa SOA /0"),
        ("shop.geo.test A", "NoError aa SOA"),
        ("www.geo.test A", "NXDomain aa SOA"),
        ("geo.test NS", "NoError aa ns.test. 3600s"),
        ("geo.test SOA", "NoError aa ns.test. hostmaster.geo.test. 1 3600 600 1209600 3 3s"),
        ("geo.test AXFR", "Refused"),
        ("other.test A", "Refused"),
    ] {
        let query = query(question);
        for response in [client.udp(&query).await, client.tcp(&query).await] {
            assert_eq!(summary(&response), expected, "{question}");
            assert!(response.queries[0].name.eq_ignore_root_case(&query.queries[0].name));
            assert!(response.metadata.id == query.metadata.id && !response.metadata.recursion_available);
        }
    }
    let mut update = query("geo.test SOA");
    update.metadata.op_code = OpCode::Update;
    assert_eq!(summary(&client.udp(&update).await), "NotImp");
}

#[tokio::test]
async fn the_error_for_a_malformed_subnet_has_the_question_and_edns() {
    let lab = Lab::new().await;
    let (_server, client) = lab.start();
    for (flaw, option) in [
        ("empty", vec![]),
        ("unknown family", vec![0, 3, 0, 0]),
        ("missing byte", vec![0, 1, 24, 0, 198, 51]),
        ("surplus byte", vec![0, 1, 24, 0, 198, 51, 100, 0]),
        ("long prefix", vec![0, 1, 33, 0, 198, 51, 100, 0, 0]),
    ] {
        let mut query = query("api.shop.geo.test. A");
        query.edns.insert(Edns::new()).options_mut().insert(EdnsOption::Unknown(8, option));
        let response = client.udp(&query).await;
        assert_eq!(summary(&response), "FormErr", "{flaw}");
        assert!(response.edns.is_some() && response.queries == query.queries, "{flaw}");
    }
}

#[tokio::test]
async fn the_check_warns_of_a_family_that_only_some_regions_have() {
    let mut lab = Lab::new().await;
    let mixed = lab.text.clone();
    for (removed, expected) in
        [("192.0.2.1, ", &["IPv4 address in us", "IPv6 address in eu"][..]), (", 2001:db8::1", &[])]
    {
        lab.text = mixed.replace(removed, "");
        let findings =
            NameServer::check(NameServer::load(&lab.file()).unwrap(), Nodes::default()).await.unwrap();
        let warnings =
            findings.iter().flatten().filter_map(|line| line.strip_prefix("warning: api.shop has no "));
        assert_eq!(Vec::from_iter(warnings.filter_map(|line| line.split(',').next())), expected);
    }
}

#[tokio::test]
async fn answers_follow_health_drains_and_reloads() {
    let mut lab = Lab::new().await;
    let (mut server, client) = lab.start();
    for (drained, expected) in [(vec!["eu".parse().unwrap()], US), (Vec::new(), EU)] {
        server.site().observe(Report { drained, ..Report::default() });
        client.until(FROM_PARIS, expected).await;
    }
    lab.entry_points.pop();
    client.until(FROM_PARIS, US).await;

    std::fs::write(lab.directory.path().join("city.mmdb"), "broken").unwrap();
    let many: Vec<_> = (1..=40).map(|host| format!("2001:db8::{host}")).collect();
    lab.text = lab.text.replace("2001:db8::1", &many.join(","));
    server.reload(NameServer::load(&lab.file()).unwrap(), Nodes::default()).unwrap();
    assert_eq!(client.ask(FROM_PARIS).await, US, "a reload keeps the health");
    assert_eq!(client.ask("api.shop.geo.test AAAA").await, "NoError aa tc");
    assert_eq!(client.tcp(&query("api.shop.geo.test AAAA")).await.answers.len(), 40);
    lab.entry_points.pop();
    client.until(FROM_PARIS, EU).await;

    let (_server, client) = lab.start();
    assert_eq!(client.ask(FROM_PARIS).await, US, "without locations, the configured order decides");
}

#[tokio::test]
async fn the_primary_never_goes_back_even_after_a_restart() {
    const FORCED: u64 = 1_000_000_003;
    let mut lab = Lab::new().await;
    lab.text.insert_str(0, "groups = ['orders']\nnodes = [{ address = 'unused:1' }]\n");
    // The epoch and host that a node names, and the host in the answer.
    let first_run = [(2, 2, Some(2)), (1, 1, Some(2)), (FORCED, 3, Some(3)), (9, 1, Some(3))];
    let second_run = [(9, 1, None), (FORCED, 3, Some(3))];
    for reports in [&first_run[..], &second_run] {
        let (server, client) = lab.start();
        for &(epoch, host, expected) in reports {
            let primaries = vec![("orders".parse().unwrap(), Epoch(epoch), vec![[10, 0, 0, host].into()])];
            server.site().observe(Report { primaries, ..Report::default() });
            let expected = expected.map_or("ServFail".into(), |host| format!("NoError aa 10.0.0.{host} 3s"));
            assert_eq!(client.ask("primary.orders.geo.test A").await, expected);
        }
    }
}

#[tokio::test]
async fn names_follow_the_home_of_a_union_while_it_is_up() {
    let mut lab = Lab::new().await;
    lab.text.insert_str(0, "unions = ['shop']\nnodes = [{ address = 'unused:1' }]\n");
    lab.text = lab.text.replace("[[names]]\n", "[[names]]\nhome_of = 'shop'\n");
    let (server, client) = lab.start();
    assert_eq!(client.ask("home.shop.geo.test A").await, "ServFail");
    // The last node is behind.
    for (revision, region, host, entry_point) in [(1, "eu", 2, EU), (3, "us", 1, US), (2, "eu", 1, US)] {
        let home =
            Home { version: (1, revision), group: region.parse().unwrap(), region: region.parse().unwrap() };
        let primaries = [("us", 1), ("eu", 2)]
            .map(|(group, host)| (group.parse().unwrap(), Epoch(1), vec![[10, 0, 0, host].into()]));
        let homes = vec![("shop".parse().unwrap(), home)];
        server.site().observe(Report { primaries: primaries.into(), homes, ..Report::default() });
        assert_eq!(client.ask("home.shop.geo.test A").await, format!("NoError aa 10.0.0.{host} 3s"));
        client.until(FROM_PARIS, entry_point).await;
    }
    drop(lab.entry_points.remove(0));
    client.until(FROM_PARIS, EU).await;
}

#[tokio::test]
async fn damaged_queries_get_a_short_valid_response_or_none() {
    let lab = Lab::new().await;
    let (server, client) = lab.start();
    let mut random = rand::rngs::StdRng::seed_from_u64(1);
    let valid = query(FROM_PARIS).to_vec().unwrap();
    let mut response = Vec::new();
    for _ in 0..10_000 {
        let mut packet = valid.clone();
        for _ in 0..2 {
            packet[random.random_range(2..valid.len())] = random.random();
        }
        packet.truncate(random.random_range(0..valid.len() * 5));
        if server.site().respond(&packet, client.0.ip(), Transport::Tcp, &mut response).is_some() {
            assert!(
                Message::from_vec(&response).is_ok() && response.len() <= packet.len() + 80,
                "{packet:?}"
            );
            assert_eq!(server.site().respond(&response, client.0.ip(), Transport::Tcp, &mut packet), None);
        }
    }
}

#[tokio::test]
async fn mistakes_in_the_configuration_are_explained() {
    let mut lab = Lab::new().await;
    let valid = lab.text.clone();
    for (right, wrong, expected) in [
        ("'api.shop'", "'api.geo.test'", "without the zone"),
        ("'api.shop'", "'*'", "without the zone"),
        ("'ns.test'", "'ns.geo.test'", "outside the zone"),
        ("latitude = 39", "latitude = 139", "us needs a latitude"),
        ("region = 'eu'", "region = 'us'", "listed twice"),
        ("check = ", "# ", "no health check"),
        ("http://", "http://user:secret@", "without a user"),
        ("'192.0.2.2'", "'192.0.2.2:443'", "without a port"),
    ] {
        lab.text = valid.replace(right, wrong);
        let problems = NameServer::load(&lab.file()).err().unwrap().to_string();
        assert!(problems.contains(expected) && !problems.contains("secret"), "{problems}");
    }
}

#[tokio::test]
async fn the_program_takes_samples_only_with_their_token() {
    let lab = Lab::new().await;
    let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_regent-dns"));
    command.env_clear().arg("--config").arg(lab.file()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut process = command.spawn().unwrap();
    let mut log = BufReader::new(process.stderr.take().unwrap()).lines();
    let mut addresses = Vec::new();
    while addresses.len() < 2 {
        let line = log.next_line().await.unwrap().unwrap();
        addresses.extend(line.split_once("served on ").map(|(_, address)| address.to_owned()));
    }
    let client = Client(addresses[0].parse().unwrap());
    let trust = Trust::load(None).unwrap();
    let samples = "198.51.100.7 eu 60000us\r\n198.51.100.0/24\tus 20\n\n".repeat(20);
    for (method, path, token, body, text, answer) in [
        ("POST", "samples", "wrong", samples.as_str(), "its own bearer token", EU),
        ("POST", "samples", TOKEN, "::1 eu 1\n::1 eu NaN", "accepted: 1; line 2", EU),
        ("POST", "samples", TOKEN, &samples, "accepted: 40", US),
        ("GET", "metrics", "", "", "regent_dns_samples_total{zone=\"geo.test\"} 41", US),
    ] {
        let url = format!("http://{}/{path}", addresses[1]).try_into().unwrap();
        let headers = [("authorization", format!("Bearer {token}"))];
        let response =
            HttpClient::new(url, trust.clone(), PATIENCE).send(method, &headers, body.into()).await.unwrap();
        assert!(String::from_utf8_lossy(response.body()).contains(text), "{response:?}");
        client.until(FROM_PARIS, answer).await;
    }
}
