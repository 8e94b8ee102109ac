//! GraphQL servers in the farthest region, through the loss of the local standby and of the primary.
//! PostGraphile runs by its own command, with the causal port as its only URL.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};

use anyhow::{Context, bail, ensure};
use regent_chaos::cluster::superuser::as_superuser;
use regent_chaos::cluster::topology::instance;
use regent_chaos::cluster::{http, processes};
use regent_chaos::wait::{self, Wait};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::{FAR, HOME, LONG, NEAR, SYNC, Stage, with_proxy};

const SCHEMA: &str = "CREATE SCHEMA shop AUTHORIZATION demo; SET ROLE demo;
    CREATE TABLE shop.notes(id int PRIMARY KEY);
    CREATE FUNCTION shop.notes_server(shop.notes) RETURNS text STABLE LANGUAGE sql
        AS $$SELECT split_part(split_part(current_setting('regent.position'), 'instance=', 2), ' ', 1)$$";

const POSTGRAPHILE: Api = Api {
    mutation: Request {
        text: "mutation { createNote(input: {note: {id: ID}}) { note { server } } }",
        pointer: "/createNote/note/server",
    },
    query: Request { text: "{ noteById(id: ID) { server } }", pointer: "/noteById/server" },
    has_read_transactions: false,
    error: "the transaction was rolled back",
};

const WRITERS: usize = 4;

/// How a server creates and finds a row of `shop.notes`.
pub struct Api {
    pub mutation: Request,
    pub query: Request,
    /// The proxy repeats a single query whose server is lost, but not a transaction block.
    pub has_read_transactions: bool,
    /// Part of the response to a request that has lost its transaction.
    pub error: &'static str,
}

pub struct Request {
    /// `ID` stands for the note's id.
    pub text: &'static str,
    /// Where the data of the response names the instance that ran the request.
    pub pointer: &'static str,
}

enum Answer {
    ServedBy(String),
    Failed(String),
}

#[derive(Debug, Default)]
struct Outcomes {
    by_instance: BTreeMap<String, usize>,
    errors: Vec<String>,
}

#[derive(Debug, Default)]
struct Tally {
    last_started: u32,
    last_acknowledged: u32,
    queries: Outcomes,
    mutations: Outcomes,
    is_over: bool,
}

#[derive(Clone)]
struct Client {
    api: &'static Api,
    address: SocketAddr,
    tally: Arc<Mutex<Tally>>,
}

struct Load {
    client: Client,
    tasks: JoinSet<anyhow::Result<()>>,
}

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

        serve_through_faults(stage, &POSTGRAPHILE, address).await?;

        processes::end(&mut Some(server));
        stage.cluster.remove_service(ports.proxy.service);
        as_superuser(&stage.cluster, NEAR, "DROP SCHEMA shop CASCADE")?;
        stage.cluster.restore_region(HOME)
    });
}

/// Leaves `HOME` lost, and the primary at `NEAR`.
pub async fn serve_through_faults(
    stage: &mut Stage,
    api: &'static Api,
    address: SocketAddr,
) -> anyhow::Result<()> {
    let mut load = Load::start(Client { api, address, tally: Arc::default() }).await?;
    let lost_queries = if api.has_read_transactions { WRITERS + 1 } else { 0 };
    load.until_served(HOME).await?;
    load.expect_errors("calm", 0, 0)?;

    // Otherwise the WAL arrives as early as the acknowledgement, and even eventual reads would find their note.
    as_superuser(&stage.cluster, FAR, "SELECT pg_wal_replay_pause()")?;
    load.until_more(|tally| &tally.mutations, HOME).await?;
    as_superuser(&stage.cluster, FAR, "SELECT pg_wal_replay_resume()")?;
    load.until_served(HOME).await?;
    stage.nearest_is_heir().await?;
    load.expect_errors("replay paused", 0, 0)?;

    stage.cluster.kill_postgres(FAR)?;
    load.until_served(HOME).await?;
    stage.nearest_is_heir().await?;
    load.expect_errors("standby killed", 0, lost_queries)?;

    stage.cluster.kill_region(HOME)?;
    load.until_served(NEAR).await?;
    let notes = load.stop().await?;
    // A mutation is a transaction block, which is lost with the primary. Neither server retries it.
    load.expect_errors("failover", WRITERS, lost_queries)?;

    let counts = "SELECT concat_ws(' ', count(*), count(DISTINCT id), max(id)) FROM shop.notes WHERE id > 0";
    let counts = as_superuser(&stage.cluster, NEAR, counts)?;
    ensure!(counts == format!("{notes} {notes} {notes}"), "{notes} notes were acknowledged: {counts}");
    Ok(())
}

impl Load {
    async fn start(client: Client) -> anyhow::Result<Load> {
        wait::until("the server starts", LONG, async || match client.post(&client.api.mutation, 0).await? {
            Answer::ServedBy(_) => Ok(()),
            Answer::Failed(error) => bail!(error),
        })
        .await?;
        let mut tasks = JoinSet::new();
        for _ in 0..WRITERS {
            tasks.spawn(client.clone().write());
        }
        tasks.spawn(client.clone().read());
        Ok(Load { client, tasks })
    }

    /// Waits for further mutations at this primary, and then for further queries at the local standby.
    async fn until_served(&mut self, primary: usize) -> anyhow::Result<()> {
        self.until_more(|tally| &tally.mutations, primary).await?;
        self.until_more(|tally| &tally.queries, FAR).await
    }

    async fn until_more(&mut self, kind: fn(&Tally) -> &Outcomes, region: usize) -> anyhow::Result<()> {
        let tally = &self.client.tally;
        let target = kind(&tally.lock().unwrap()).at(region) + 10 * WRITERS;
        let what = format!("{} serves requests", instance(region));
        let served = Wait::up_to(LONG).until_true(&what, async || {
            if let Some(ended) = self.tasks.try_join_next() {
                ended??;
            }
            Ok(kind(&tally.lock().unwrap()).at(region) >= target)
        });
        served.await.with_context(|| format!("{tally:?}"))
    }

    /// Allows at most so many errors since the last call.
    fn expect_errors(&self, phase: &str, mutations: usize, queries: usize) -> anyhow::Result<()> {
        let tally = &mut *self.client.tally.lock().unwrap();
        println!("{phase}: {tally:?}");
        for (outcomes, limit) in [(&mut tally.mutations, mutations), (&mut tally.queries, queries)] {
            let errors = std::mem::take(&mut outcomes.errors);
            ensure!(errors.len() <= limit, "{phase}: more than {limit} errors: {errors:?}");
            ensure!(errors.iter().all(|error| error.contains(self.client.api.error)), "{phase}: {errors:?}");
        }
        Ok(())
    }

    /// Returns the number of notes, which are all acknowledged by then.
    async fn stop(&mut self) -> anyhow::Result<u32> {
        self.client.tally.lock().unwrap().is_over = true;
        while let Some(ended) = self.tasks.join_next().await {
            ended??;
        }
        Ok(self.client.tally.lock().unwrap().last_started)
    }
}

impl Outcomes {
    fn at(&self, region: usize) -> usize {
        self.by_instance.get(&instance(region)).copied().unwrap_or(0)
    }
}

impl Client {
    /// Creates notes, and reads each back.
    async fn write(self) -> anyhow::Result<()> {
        while let Some(id) = self.next_id() {
            self.send(&self.api.mutation, id, |tally| &mut tally.mutations).await?;
            self.tally.lock().unwrap().last_acknowledged = id;
            self.send(&self.api.query, id, |tally| &mut tally.queries).await?;
        }
        Ok(())
    }

    /// Reads the newest note of the other clients.
    async fn read(self) -> anyhow::Result<()> {
        while !self.tally.lock().unwrap().is_over {
            let id = self.tally.lock().unwrap().last_acknowledged;
            self.send(&self.api.query, id, |tally| &mut tally.queries).await?;
        }
        Ok(())
    }

    fn next_id(&self) -> Option<u32> {
        let mut tally = self.tally.lock().unwrap();
        if tally.is_over {
            return None;
        }
        tally.last_started += 1;
        Some(tally.last_started)
    }

    /// Repeats a failed request once. If a failed mutation did commit, that gives a duplicate note or a second error.
    async fn send(
        &self,
        request: &Request,
        id: u32,
        kind: fn(&mut Tally) -> &mut Outcomes,
    ) -> anyhow::Result<()> {
        for _ in 0..2 {
            let answer = self.post(request, id).await?;
            let mut tally = self.tally.lock().unwrap();
            match answer {
                Answer::ServedBy(server) => {
                    *kind(&mut tally).by_instance.entry(server).or_default() += 1;
                    return Ok(());
                }
                Answer::Failed(error) => kind(&mut tally).errors.push(error),
            }
        }
        bail!("{} failed twice for note {id}", request.text)
    }

    /// A response with neither the note nor a GraphQL error is an error.
    async fn post(&self, request: &Request, id: u32) -> anyhow::Result<Answer> {
        let query = request.text.replace("ID", &id.to_string());
        let body = json!({ "query": query }).to_string();
        let headers = [("content-type", "application/json".to_owned())];
        let response = http::client(self.address, "/graphql", LONG)?.send("POST", &headers, body).await;
        let response = response.map_err(anyhow::Error::msg)?;
        let answer: Value = serde_json::from_slice(response.body())?;
        if !answer["errors"].is_null() {
            return Ok(Answer::Failed(format!("{}: {answer}", response.status())));
        }
        let server = answer["data"].pointer(request.pointer).and_then(Value::as_str);
        Ok(Answer::ServedBy(server.with_context(|| format!("no note: {query}: {answer}"))?.to_owned()))
    }
}
