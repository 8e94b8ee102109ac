//! Many clients on few pooled connections, each with its own tenant under row security.

use super::client::Client;
use super::script::{Message, Request};
use crate::lab::*;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

const CLIENTS: u64 = 18;
const PIPELINES: usize = 40;

const SCHEMA: &str = "
    DROP SCHEMA IF EXISTS shop CASCADE; CREATE SCHEMA shop; GRANT USAGE ON SCHEMA shop TO PUBLIC;
    CREATE TABLE shop.doc (
        id bigint GENERATED ALWAYS AS IDENTITY, tenant text DEFAULT current_setting('app.tenant'), author name DEFAULT current_user);
    GRANT ALL ON shop.doc, shop.doc_id_seq TO PUBLIC; ALTER TABLE shop.doc ENABLE ROW LEVEL SECURITY;
    CREATE POLICY own ON shop.doc USING (tenant = current_setting('app.tenant'));
    CREATE FUNCTION shop.enter(tenant text) RETURNS void LANGUAGE plpgsql AS $$ BEGIN
        PERFORM set_config('app.tenant', tenant, false); END $$;
    CREATE FUNCTION shop.frozen() RETURNS text IMMUTABLE LANGUAGE sql AS $$ SELECT current_setting('app.tenant') $$";

/// All clients prepare these under the same few names.
const READS: &[&str] = &[
    "SELECT tenant, author, count(*) FROM shop.doc GROUP BY 1, 2 ORDER BY 1, 2",
    "SELECT current_user, current_setting('work_mem'), current_setting('application_name'), current_setting('timezone')",
    "SELECT shop.frozen()",
    "SELECT lastval() = max(id) FROM shop.doc",
    "SELECT to_regclass('pg_temp.scratch') IS NULL",
];
const CHANGES: &[&str] = &[
    "INSERT INTO shop.doc DEFAULT VALUES RETURNING tenant",
    "INSERT INTO shop.doc DEFAULT VALUES RETURNING tenant",
    "SET ROLE tenant",
    "RESET ROLE",
    "SET work_mem = 77",
    "SET timezone = 'Asia/Tokyo'",
    "RESET timezone",
    "SET application_name = changed",
    "RESET application_name",
    "DEALLOCATE x",
    "ROLLBACK",
    "SELECT 1 / (random() * 0)",
];
/// Each keeps its connection for several requests.
const RUNS: &[&[&str]] = &[
    &["BEGIN", "SET ROLE tenant", "SET timezone = 'Africa/Cairo'", READS[1], "ROLLBACK"],
    &["BEGIN", CHANGES[0], READS[3], "COMMIT"],
    &["CREATE TEMP TABLE scratch ()", READS[4], "DROP TABLE scratch"],
    &["PREPARE y AS SELECT 1", "DEALLOCATE y"],
];

/// The direct connections go to `reference`.
pub async fn play(seed: u64, lab: &Lab, reference: &Lab) {
    lab.admin(0, SCHEMA).await;
    reference.admin(0, SCHEMA).await;
    lab.catch_up().await;
    futures::future::join_all((0..CLIENTS).map(|tenant| play_one(seed, tenant, lab, reference))).await;
    let rows = format!("SELECT string_agg(r::text, ' ') FROM ({}) r", READS[0]);
    assert_eq!(lab.admin(0, &rows).await, reference.admin(0, &rows).await, "REGENT_TEST_SEED={seed}");
}

async fn play_one(seed: u64, tenant: u64, lab: &Lab, reference: &Lab) {
    let mut random = StdRng::seed_from_u64(seed * CLIENTS + tenant);
    let (options, entry) = match tenant % 9 {
        0 => (format!("-c app.tenant={tenant}"), String::new()),
        1..5 => (String::new(), format!("SET app.tenant = {tenant}")),
        _ => (String::new(), format!("SELECT shop.enter('{tenant}')")),
    };
    let parameters = [("options", &*options), ("application_name", &format!("client, {tenant}%"))];
    let mut proxied =
        Client::log_in(lab.port(if tenant % 4 == 3 { CAUSAL } else { STRONG }), &parameters).await;
    let mut direct = Client::log_in(reference.networks[0].address, &parameters).await;
    let mut pipelines = vec![vec![vec![Message::Query(entry)]]];
    while pipelines.len() < PIPELINES {
        if random.random_bool(0.1) {
            let run = RUNS.choose(&mut random).unwrap().iter();
            pipelines.extend(run.map(|sql| vec![vec![Message::Query((*sql).to_owned())]]));
        }
        pipelines.push((0..random.random_range(1..4)).map(|_| request(&mut random)).collect());
    }
    for (step, pipeline) in pipelines.iter().enumerate() {
        let context = || format!("REGENT_TEST_SEED={seed}, tenant {tenant}: {:?}", &pipelines[..=step]);
        proxied.send(pipeline).await;
        for request in pipeline {
            assert_eq!(proxied.receive(request).await, direct.ask(request).await, "{}", context());
        }
        assert_eq!(proxied.parameters, direct.parameters, "{}", context());
    }
}

fn request(random: &mut StdRng) -> Request {
    let name = *["", "w", "x"].choose(random).unwrap();
    let read = (*READS.choose(random).unwrap()).to_owned();
    match random.random_range(0..10) {
        0..3 => vec![Message::Query((*CHANGES.choose(random).unwrap()).to_owned())],
        3..5 => vec![Message::Query(read)],
        5 => vec![Message::Parse(name, read), Message::Sync],
        6 => vec![Message::Close(name), Message::Parse(name, read), Message::Sync],
        _ => vec![
            Message::Bind { name, has_parameter: false, is_binary: false },
            Message::Execute,
            Message::Sync,
        ],
    }
}

/// What another client of the same pool does between the requests of a session that meets cuts and a failover.
pub fn disturbance(step: usize) -> Request {
    let name = ["w", "x", "y", "z", ""][step % 5];
    let sql =
        ["SET ROLE tenant", "SET timezone = 'Asia/Tokyo'", "SET app.tenant = 9", "SELECT txid_current()"]
            [step % 4];
    let bind = Message::Bind { name, has_parameter: false, is_binary: false };
    vec![Message::Close(name), Message::Parse(name, sql.to_owned()), bind, Message::Execute, Message::Sync]
}
