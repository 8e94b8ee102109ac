//! A running server gets what was changed in the configuration of its agent, in its own files, and by other
//! programs.

use std::fs;

use regent_agent::postgres::*;

use super::agent_slots::{Agent, status};
use super::fake::{Inner, Node};
use super::fixture::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_of_the_agent_reaches_a_running_server_and_a_mistake_changes_nothing() {
    let (bench, a) = lone_primary().await;
    let pid = a.postmaster_pid();
    let memory = in_memory();
    let node = Node::start(Inner::default()).await;
    let agent = Agent::of(&a, &bench, &node, memory.path());
    let log = bench.path("agent.log");
    appears_in(&log, "others reach this PostgreSQL").await;
    let file = bench.path("agent.toml");
    let text = fs::read_to_string(&file).unwrap();
    // The gate may not be installed here. Every server has this library.
    let gate = "gate_library = \"plpgsql\"\n";
    let change = |parameters: &str| {
        let added = format!("networks = \"10.1.0.0/16\"\n{gate}parameters = {{ {parameters} }}\n");
        fs::write(&file, format!("{text}{added}")).unwrap();
        agent.reload();
    };

    change("work_mem = \"7MB\", max_connections = 33");
    until("the server has the new value", || async { shown(&a, "work_mem").await == "7MB" }).await;
    until("the other waits", || async {
        a.observe().await.pending_restart.contains(&"max_connections".into())
    })
    .await;
    let rules = "select count(*) from pg_hba_file_rules where address = '10.1.0.0'";
    let rules = value::<i64>(&a, rules).await;
    assert_eq!(rules, 2, "clients and standbys of the new network are let in");

    change("work_mem = \"7QB\"");
    appears_in(&log, "goes on with the former one").await;
    assert_eq!(shown(&a, "work_mem").await, "7MB");
    change("work_mem = \"9MB\"");
    until("it is right again", || async { shown(&a, "work_mem").await == "9MB" }).await;
    // The operator may have renewed a certificate.
    let read = async || value::<String>(&a, "select pg_conf_load_time()::text").await;
    let before = read().await;
    agent.reload();
    until("the files are read again though none has changed", || async { read().await != before }).await;
    assert_eq!(a.postmaster_pid(), pid);
}

#[tokio::test(flavor = "multi_thread")]
async fn parameters_of_the_group_reach_a_running_server_and_its_own_ones_win() {
    let (bench, a) = lone_primary().await;
    let memory = in_memory();
    let known = |revision: u64, parameters: &[(&str, &str)]| {
        let mut status = status(revision, &["a", "b"]);
        let group = status.groups[0].group.as_mut().unwrap();
        group.parameters_since = revision;
        group.parameters =
            parameters.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        status
    };
    let shared =
        [("work_mem", "6MB"), ("deadlock_timeout", "3s"), ("max_connections", "44"), ("no_such", "1")];
    let node = Node::start(Inner { status: known(5, &shared), ..Inner::default() }).await;
    let agent = Agent::of(&a, &bench, &node, memory.path());
    // PostgreSQL would take over nothing if the one that it does not know were in its files.
    until("the server has them", || async { shown(&a, "work_mem").await == "6MB" }).await;
    until("one waits", || async { a.observe().await.pending_restart.contains(&"max_connections".into()) })
        .await;

    let file = bench.path("agent.toml");
    let text = fs::read_to_string(&file).unwrap();
    let own = "gate_library = \"plpgsql\"\nparameters = { work_mem = \"8MB\" }\n";
    fs::write(&file, text + own).unwrap();
    agent.reload();
    until("its own value wins", || async { shown(&a, "work_mem").await == "8MB" }).await;
    assert_eq!(shown(&a, "deadlock_timeout").await, "3s");
    node.inner.lock().unwrap().status = known(6, &[("work_mem", "6MB")]);
    until("the default is back", || async { shown(&a, "deadlock_timeout").await == "1s" }).await;
    assert_eq!(shown(&a, "work_mem").await, "8MB");

    let mut paused = known(7, &[("deadlock_timeout", "4s")]);
    paused.groups[0].group.as_mut().unwrap().paused = Some(Default::default());
    node.inner.lock().unwrap().status = paused;
    let asked = node.calls().len();
    until("the agent knows of the pause", || async { node.calls().len() > asked + 2 }).await;
    assert_eq!(shown(&a, "deadlock_timeout").await, "1s", "PostgreSQL keeps what it has");
    node.inner.lock().unwrap().status = known(8, &[("deadlock_timeout", "4s")]);
    until("it has the new value", || async { shown(&a, "deadlock_timeout").await == "4s" }).await;
}

/// As configuration management does it each night.
#[tokio::test(flavor = "multi_thread")]
async fn lines_that_another_program_removes_are_put_back_while_the_server_runs() {
    let (bench, a) = lone_primary().await;
    for adopted in [false, true] {
        let mut b = bench.standby(if adopted { "b" } else { "c" }, &a).await;
        let mut main = b.settings().data_dir.join("postgresql.conf");
        if adopted {
            b.stop(Mode::Fast, PATIENCE).await.unwrap();
            let elsewhere = bench.path("postgresql.conf");
            fs::rename(&main, &elsewhere).unwrap();
            main = elsewhere;
            let own = Own { config_file: Some(main.clone()), ..Own::default() };
            b = Server::new(Settings { own: Some(own), ..b.settings().clone() }).unwrap();
            start_standby(&b, &a).await;
        }
        fs::write(&main, "# from a template\n").unwrap();
        sql(&b, "select pg_reload_conf()").await;
        until("it has no upstream", || async { b.observe().await.streaming_from.is_none() }).await;
        until("the lines are back", || async {
            let found = b.refresh(false).await.unwrap();
            found.is_some_and(|found| found.reloaded.is_some() && found.restored.as_ref() == Some(&main))
        })
        .await;
        streams_from(&b, &a).await;
        assert!(fs::read_to_string(&main).unwrap().starts_with("# from a template\n"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn libraries_of_alter_system_are_loaded_beside_the_gate() {
    let bench = Bench::new();
    let a = with_gate(&bench).await;
    // Every server has `dict_snowball`.
    sql(&a, "alter system set shared_preload_libraries = dict_snowball, nowhere").await;
    sql(&a, "alter system set port = 1").await;
    let Refreshed { pending_restart, overruled, .. } =
        until_some("the files are settled", async || a.refresh(false).await.unwrap()).await;
    assert_eq!(pending_restart, ["shared_preload_libraries"]);
    assert!(overruled[0].contains("port") && overruled[1].contains("nowhere"), "{overruled:?}");

    a.stop(Mode::Fast, PATIENCE).await.unwrap();
    start_primary(&a).await;
    assert_eq!(shown(&a, "shared_preload_libraries").await, "dict_snowball,plpgsql");
    assert!(a.observe().await.gate_armed);
}
