//! PostGraphile's own command, with the causal port as its only URL.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};

use anyhow::{Context, ensure};
use regent_chaos::cluster::superuser::as_superuser;
use regent_chaos::cluster::topology::instance;
use regent_chaos::cluster::{http, processes};
use regent_chaos::wait::{self, Wait};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::{FAR, HOME, LONG, NEAR, SYNC, with_proxy};

const SCHEMA: &str = "CREATE SCHEMA shop AUTHORIZATION demo; SET ROLE demo;
    CREATE TABLE shop.notes(id int PRIMARY KEY);
    CREATE FUNCTION shop.notes_server(shop.notes) RETURNS text STABLE LANGUAGE sql
        AS $$SELECT split_part(split_part(current_setting('regent.position'), 'instance=', 2), ' ', 1)$$";

#[derive(Debug, Default)]
struct Tally {
    last_id: u32,
    /// By the instance that ran them.
    queries: BTreeMap<String, usize>,
    mutations: BTreeMap<String, usize>,
    failed_mutations: Vec<String>,
}

type Shared = Arc<Mutex<Tally>>;

#[test]
#[ignore = "needs the drivers that `deploy/test drivers` installs"]
fn postgraphile_outlives_its_standby_and_the_primary() {
    with_proxy(FAR, SYNC, async |stage, _| {
        as_superuser(&stage.cluster, HOME, SCHEMA)?;
        let ports = stage.cluster.add_read_proxies(FAR, 1).await?[0];
        let address = stage.cluster.free_address(FAR)?;
        let program = Path::new(&std::env::var("NODE_PATH")?).join(".bin/postgraphile");
        let url = stage.account.url(&[ports.causal]);
        let args =
            format!("--connection {url} --schema shop --host {} --port {}", address.ip(), address.port());
        let args: Vec<&str> = args.split(' ').collect();
        let dir = stage.cluster.run_dir().region(FAR);
        let server = processes::spawn(&program, &args, &dir, &dir.join("postgraphile.log"), None)?;
        wait::until("PostGraphile starts", LONG, async || create_note(address, 0).await).await?;

        let tally = Shared::default();
        let mut clients = JoinSet::new();
        clients.spawn(write(address, tally.clone()));
        clients.spawn(read(address, tally.clone()));
        until_served("calm", &mut clients, &tally, HOME).await?;
        stage.nearest_is_heir().await?;

        stage.cluster.kill_postgres(FAR)?;
        until_served("standby killed", &mut clients, &tally, HOME).await?;
        stage.nearest_is_heir().await?;
        ensure!(tally.lock().unwrap().failed_mutations.is_empty(), "{tally:?}");

        stage.cluster.kill_region(HOME)?;
        until_served("failover", &mut clients, &tally, NEAR).await?;
        // A mutation is a transaction block, which is lost with the primary. PostGraphile does not retry it.
        ensure!(tally.lock().unwrap().failed_mutations.len() <= 1, "{tally:?}");

        clients.shutdown().await;
        processes::end(&mut Some(server));
        stage.cluster.remove_service(ports.proxy.service);
        as_superuser(&stage.cluster, NEAR, "DROP SCHEMA shop CASCADE")?;
        stage.cluster.restore_region(HOME)
    });
}

/// Waits for further mutations at this primary, and then for further queries at the local standby.
async fn until_served(
    phase: &str,
    clients: &mut JoinSet<anyhow::Result<()>>,
    tally: &Shared,
    primary: usize,
) -> anyhow::Result<()> {
    for region in [primary, FAR] {
        let target = requests_at(tally, region) + 10;
        let served = Wait::up_to(LONG).until_true(phase, async || {
            if let Some(ended) = clients.try_join_next() {
                ended??;
            }
            Ok(requests_at(tally, region) >= target)
        });
        served.await.with_context(|| format!("{tally:?}"))?;
    }
    println!("{phase}: {:?}", tally.lock().unwrap());
    Ok(())
}

fn requests_at(tally: &Shared, region: usize) -> usize {
    let tally = tally.lock().unwrap();
    let requests = if region == FAR { &tally.queries } else { &tally.mutations };
    requests.get(&instance(region)).copied().unwrap_or(0)
}

/// Repeats a failed mutation with the same key, which fails again if the first one did commit.
async fn write(address: SocketAddr, tally: Shared) -> anyhow::Result<()> {
    for id in 1..u32::MAX {
        let server = match create_note(address, id).await {
            Ok(server) => server,
            Err(error) => {
                tally.lock().unwrap().failed_mutations.push(error.to_string());
                create_note(address, id).await?
            }
        };
        let mut tally = tally.lock().unwrap();
        *tally.mutations.entry(server).or_default() += 1;
        tally.last_id = id;
    }
    Ok(())
}

/// Ends if a query fails or misses the newest note.
async fn read(address: SocketAddr, tally: Shared) -> anyhow::Result<()> {
    loop {
        let id = tally.lock().unwrap().last_id;
        let server =
            post(address, &format!("{{ noteById(id: {id}) {{ server }} }}"), "/noteById/server").await?;
        *tally.lock().unwrap().queries.entry(server).or_default() += 1;
    }
}

async fn create_note(address: SocketAddr, id: u32) -> anyhow::Result<String> {
    let mutation =
        format!("mutation {{ createNote(input: {{note: {{id: {id}}}}}) {{ note {{ server }} }} }}");
    post(address, &mutation, "/createNote/note/server").await
}

/// Returns the text at `pointer` in the data of the response.
async fn post(address: SocketAddr, query: &str, pointer: &str) -> anyhow::Result<String> {
    let body = json!({ "query": query }).to_string();
    let headers = [("content-type", "application/json".to_owned())];
    let response = http::client(address, "/graphql", LONG)?.send("POST", &headers, body).await;
    let answer: Value = serde_json::from_slice(response.map_err(anyhow::Error::msg)?.body())?;
    ensure!(answer["errors"].is_null(), "{query}: {answer}");
    let text = answer["data"].pointer(pointer).and_then(Value::as_str);
    text.map(str::to_owned).with_context(|| format!("{query}: {answer}"))
}
