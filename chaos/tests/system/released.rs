//! Servers that the agent has made go on without Regent: because the operator wants that, or because a
//! majority of the nodes is lost for good. `docs/troubles.md` describes what to do then.

use crate::bench::{Bench, EAST, Place, WEST};
use std::path::Path;

/// The server of an instance that its agent makes.
fn made(_: usize, dir: &Path) -> Place {
    Place {
        data: dir.join("data"),
        etc: dir.join("data"),
        sockets: dir.join("agent.socket"),
        log: dir.join("own.log"),
        superuser: "postgres".to_owned(),
        agent: "networks = [\"127.0.0.0/8\"]\nreplication_password = \"quiet\"\n\n[postgres.parameters]\n\
                dynamic_shared_memory_type = \"mmap\"\nshared_buffers = \"16MB\"\nmax_connections = 60\n"
            .to_owned(),
    }
}

fn writes(bench: &Bench, region: usize, row: i32) {
    let insert = format!("insert into t values ({row})");
    bench.until("it can be written to", || bench.try_sql(region, &insert).is_ok());
}

fn begin(bench: &mut Bench) {
    bench.regent(0, &["group", "create", "orders", "--first", "orders-us-east"]);
    bench.start_agent(EAST);
    bench.until("it can be written to", || bench.try_sql(EAST, "create table t (x int)").is_ok());
}

#[test]
fn a_server_that_the_agent_has_made_goes_on_without_it() {
    let _alone = crate::alone();
    let mut bench = Bench::with(made);
    begin(&mut bench);
    let why = bench.agent(6, EAST, &["release"]);
    assert!(why.contains("stop it first"), "{why}");
    bench.stop_agent(EAST);
    bench.agent(0, EAST, &["release"]);
    writes(&bench, EAST, 1);

    // It needs nothing but its own files.
    bench.stop_postgres(EAST);
    bench.start_postgres(EAST, &[]);
    writes(&bench, EAST, 2);
    let shown = ["shared_preload_libraries", "restart_after_crash", "max_connections"]
        .map(|name| bench.sql(EAST, &format!("show {name}")));
    assert_eq!(shown, ["", "on", "60"]);
    assert!(!bench.conf(EAST).contains("regent.conf"), "{}", bench.conf(EAST));
    let why = bench.agent(6, EAST, &["release"]);
    assert!(why.contains("no agent has made or adopted a PostgreSQL"), "{why}");
}

#[test]
fn a_standby_becomes_the_first_primary_of_a_new_cluster_when_all_nodes_are_lost() {
    let _alone = crate::alone();
    let mut bench = Bench::with(made);
    begin(&mut bench);
    bench.start_agent(WEST);
    bench.until("it is the heir", || bench.heir().as_deref() == Some("orders-us-west"));
    writes(&bench, EAST, 1);
    bench.until("the row is there", || {
        bench.try_sql(WEST, "select count(*) from t").is_ok_and(|count| count == "1")
    });

    // The machine of the primary is lost as well.
    bench.lose_node();
    bench.crash(EAST);
    bench.stop_agent(WEST);
    bench.agent(0, WEST, &["release"]);
    bench
        .until("it is promoted", || bench.try_sql(WEST, "select pg_promote()").is_ok_and(|done| done == "t"));
    writes(&bench, WEST, 2);

    bench.start_node("new");
    for region in [EAST, WEST] {
        bench.write_agent(region, |config| config.replace("cluster = \"demo\"", "cluster = \"new\""));
    }
    bench.regent(0, &["group", "create", "orders", "--first", "orders-us-west"]);
    bench.agent(0, WEST, &["adopt"]);
    bench.start_agent(WEST);
    writes(&bench, WEST, 3);

    bench.set_aside(EAST);
    bench.start_agent(EAST);
    bench.until("the other instance follows", || bench.heir().as_deref() == Some("orders-us-east"));
    assert_eq!(bench.sql(WEST, "select count(*) from t"), "3");
}
