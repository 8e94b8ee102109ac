//! `migrate_to`: a second group on the same hosts.

use super::fixture::{PLAIN, regent_at};
use super::init::{config, files_in, init};
use regent_command::Exit;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

const FILE: &str = r#"cluster = "shop"
group = "orders"
postgres = 15
networks = ["10.0.0.0/8"]
mode = "sync"
extension_packages = ["postgresql-15-cron"]
backup = { directory = "/mnt/backups" }
hosts = [
    { region = "east", address = "10.1.0.10", node = 1, run = ["postgres", "proxy"] },
    { region = "west", address = "10.2.0.10", node = 2, run = ["postgres"] },
    { region = "eu", address = "10.3.0.10", node = 3 },
    { region = "asia", address = "10.4.0.10", run = ["postgres"], edge_of = "west" },
]
"#;
const SECOND: &str = "[[migrate_to]]\ngroup = 'orders17'\npostgres = 17\n";
const THIRD: &str = "[[migrate_to]]\ngroup = 'orders18'\npostgres = 18\n";

fn read(dir: &Path, name: &str) -> String {
    fs::read_to_string(dir.join("shop").join(name)).unwrap()
}

fn inventory(dir: &Path) -> Value {
    serde_json::from_str::<Value>(&read(dir, "inventory.json")).unwrap()["regent"].take()
}

fn without_first() -> String {
    FILE.replace("postgres = 15\n", "")
}

#[tokio::test]
async fn a_second_agent_shares_no_file_port_or_unit_with_the_first() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let file = format!("{FILE}[agent]\nhttp_listen = '0.0.0.0:8009'\npostgres.data_dir = '/srv/pg/data'\n");
    init(dir, &file).await.expect_message(Exit::Ok, "");
    let proxy = read(dir, "hosts/east/etc/proxy.toml");
    init(dir, &format!("{file}{SECOND}")).await.expect_message(Exit::Ok, "");
    assert_eq!(read(dir, "hosts/east/etc/proxy.toml"), proxy);
    let second = config(dir, "asia.orders17", "agent");
    for agent in [&config(dir, "asia", "agent"), &second] {
        assert_eq!(agent["postgres"]["parameters"]["wal_level"].as_str(), Some("logical"));
    }
    for (item, expected) in [
        (&second["instance"], "orders17-asia"),
        (&second["state_dir"], "/var/lib/regent/agent-orders17"),
        (&second["http_listen"], "0.0.0.0:8017"),
        (&second["tls_key"], "/etc/regent/orders17/agent.orders17.orders17-asia.key"),
        (&second["postgres"]["data_dir"], "/srv/pg/orders17"),
        (&second["postgres"]["advertise"], "10.4.0.10:5417"),
        (&second["postgres"]["bin_dir"], "/usr/lib/postgresql/17/bin"),
        (&second["tags"]["replicate_from"], "orders17-west"),
    ] {
        assert_eq!(item.as_str(), Some(expected));
    }
    assert!(!second.to_string().replace("/etc/regent/orders17/", "").contains("/etc/regent"));
    let setup = read(dir, "hosts/east.orders17/setup");
    for part in [
        "\nprograms='agent'\nmajor=17\nextensions='postgresql-17-cron'\n",
        "\netc=/etc/regent/orders17\n",
        " unit=regent-$1@orders17 ",
        "command -v regent-agent ",
        "-- regent-agent --config ",
    ] {
        assert!(setup.contains(part), "{part}");
    }
    assert!(
        read(dir, "create-groups")
            .contains("create orders17 --first orders17-east --timeout 60s --mode 'sync'")
    );
    assert!(read(dir, "prometheus-targets.json").contains("10.4.0.10:8017"));
    assert_eq!(inventory(dir)["hosts"]["east.orders17"]["regent_is_target"], true);
}

#[tokio::test]
async fn the_second_group_stays_as_it_is_when_the_first_leaves_and_a_third_comes() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    init(dir, &format!("{FILE}{SECOND}")).await.expect_message(Exit::Ok, "begins with one group");
    let own = dir.join("shop/hosts/east.orders17");
    let before = (files_in(&own), read(dir, "hosts/east/etc/proxy.toml"));
    let alone = without_first() + SECOND;
    let ran = init(dir, &alone).await;
    assert!(!ran.err.contains("regent upgrade"), "{}", ran.err);
    ran.expect_message(Exit::Ok, "remove instance orders-east, instance orders-west, instance orders-asia:");
    assert!(!read(dir, "create-groups").contains("orders "));
    assert!(!dir.join("shop/hosts/east/etc/agent.toml").exists());
    let Value::Object(hosts) = inventory(dir)["hosts"].take() else { panic!("no hosts") };
    let stopping = hosts.iter().filter(|(_, host)| host["regent_departures"] != json!([]));
    assert_eq!(stopping.count(), 3);
    assert_eq!(hosts["asia.orders17"]["regent_departures"], json!(["agent.orders.orders-asia"]));
    assert!(hosts.values().all(|host| host["regent_is_target"].is_null()));
    assert_eq!(inventory(dir)["vars"]["regent_former_group"], "orders");

    init(dir, &format!("{alone}{THIRD}")).await.expect_message(Exit::Ok, "");
    assert!((files_in(&own), read(dir, "hosts/east/etc/proxy.toml")) == before);
    let last = without_first() + THIRD;
    init(dir, &last).await.expect_message(Exit::Ok, "instance orders17-east");

    let drill = dir.join("drill.toml");
    let host = "{ region = 'lab', address = '10.9.0.1', node = 1, run = ['postgres'] }";
    fs::write(&drill, format!("drill_of = 'cluster.toml'\nmode = 'async'\nhosts = [{host}]")).unwrap();
    regent_at("", &["init", drill.to_str().unwrap()], PLAIN, "").await.expect_message(Exit::Ok, "");
    assert!(read(dir, "../shop-drill/create-groups").contains("create orders18 "));
    assert!(read(dir, "../shop-drill/hosts/lab/setup").contains("major=18\nextensions='postgresql-18-cron'"));

    // New nodes, after a total loss, know no former name.
    init(dir, &last.replace("\"orders\"", "'orders18'")).await.expect_message(Exit::Ok, "");
    assert_eq!(config(dir, "east", "proxy")["groups"][0]["name"].as_str(), Some("orders18"));
    assert!(inventory(dir)["vars"]["regent_former_group"].is_null());
}

#[tokio::test]
async fn the_first_group_keeps_its_wal_level_when_the_second_leaves() {
    let dir = tempfile::tempdir().unwrap();
    init(dir.path(), &format!("{FILE}{SECOND}")).await.expect_message(Exit::Ok, "");
    let before = read(dir.path(), "hosts/east/etc/agent.toml");
    init(dir.path(), FILE).await.expect_message(Exit::Ok, "remove instance orders17-east");
    assert_eq!(read(dir.path(), "hosts/east/etc/agent.toml"), before);
}

#[tokio::test]
async fn a_second_group_that_cannot_work_or_would_move_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let both = format!("{FILE}{SECOND}");
    init(dir.path(), &both).await.expect_message(Exit::Ok, "");
    let before = files_in(&dir.path().join("shop"));
    for (text, part) in [
        (format!("layout = 'union'\n{both}"), "a union cannot be migrated"),
        (both.replace("orders17", "orders"), "use a new name"),
        (without_first() + &SECOND.replace("orders17", "orders"), "is the first group"),
        (both.replace("= 17", "= 14"), "from 15 to 18"),
        (both.replace("= 17", "= 18"), "with port = 5417"),
        (FILE.replace("\"orders\"", "'orders17'"), "keep it in `migrate_to`"),
        (format!("{both}{THIRD}port = 5417"), "cannot use port 5417"),
        (format!("{both}{THIRD}port = 5408"), "with 8008 for HTTP"),
        (format!("agent.postgres.parameters.wal_level = 'replica'\n{both}"), "a migration needs"),
        (without_first().replace("\"orders\"", "'sales'") + SECOND, "would rename"),
        (without_first().replace("node = 1", "node = 1, name = 'e'") + SECOND, "has the data of"),
        (without_first(), "postgres: missing"),
    ] {
        init(dir.path(), &text).await.expect_message(Exit::Usage, part);
        assert!(files_in(&dir.path().join("shop")) == before, "{text}");
    }
}
