//! FraiseQL 2 with the manual's configuration, and a table under row-level security.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use anyhow::Context;
use regent_chaos::cluster::processes;
use regent_chaos::cluster::superuser::as_superuser;
use regent_chaos::workload::Account;

use super::graphql::{Api, Request, serve_through_faults};
use super::{FAR, HOME, NEAR, SCRIPTS, SYNC, with_proxy};

const PROGRAM: &str = "fraiseql-cli";
const MANUAL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/consistency.md");

/// The table has no key, so a mutation that ran twice leaves two rows.
const SCHEMA: &str = "CREATE SCHEMA shop AUTHORIZATION demo; SET ROLE demo;
    CREATE TABLE shop.notes(id int, tenant text DEFAULT current_setting('app.tenant'));
    ALTER TABLE shop.notes ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
    CREATE POLICY own ON shop.notes USING (tenant = current_setting('app.tenant'));
    CREATE VIEW shop.v_note AS SELECT id AS number, jsonb_build_object('number', id, 'server',
        split_part(split_part(current_setting('regent.position'), 'instance=', 2), ' ', 1)) AS data FROM shop.notes;
    CREATE FUNCTION shop.create_note(wanted int) RETURNS TABLE(succeeded bool, state_changed bool, error_class text,
        status_detail text, http_status smallint, message text, entity_id uuid, entity_type text, entity jsonb,
        updated_fields text[], cascade jsonb, error_detail jsonb, metadata jsonb) LANGUAGE sql AS $$
        INSERT INTO shop.notes VALUES (wanted);
        SELECT ok.* FROM shop.v_note, fraiseql.mutation_ok(data, gen_random_uuid(), 'Note') ok WHERE number = wanted
    $$";

const FRAISEQL: Api = Api {
    mutation: Request {
        text: "mutation { createNote(number: ID) { server } }",
        pointer: "/createNote/server",
    },
    query: Request { text: "{ note(number: ID) { server } }", pointer: "/note/server" },
    has_read_transactions: true,
    error: "DATABASE_ERROR",
};

#[test]
#[ignore = "needs FraiseQL and PostgreSQL 18, which `deploy/test fraiseql` installs"]
fn the_recipe_outlives_its_standby_and_the_primary() {
    with_proxy(FAR, SYNC, async |stage, _| {
        let ports = stage.cluster.add_read_proxies(FAR, 1).await?[0];
        let dir = stage.cluster.run_dir().region(FAR);
        let url = stage.account.url(&[ports.proxy.strong]);
        as_superuser(&stage.cluster, HOME, "GRANT CREATE ON DATABASE postgres TO demo")?;
        processes::output(Command::new(PROGRAM).args(["setup", "--database", &url]), "FraiseQL's setup")?;
        as_superuser(&stage.cluster, HOME, "REVOKE CREATE ON DATABASE postgres FROM demo")?;
        as_superuser(&stage.cluster, HOME, SCHEMA)?;

        let address = stage.cluster.free_address(FAR)?;
        let recipe = recipe(&stage.account, [ports.proxy.strong, ports.causal, ports.eventual])?;
        let config = dir.join("fraiseql-server.toml");
        fs::write(&config, format!("bind_addr = \"{address}\"\ncors_enabled = false\n{recipe}"))?;
        let mut command = Command::new(PROGRAM);
        command.args(["run", &format!("{SCRIPTS}/fraiseql.json")]);
        // `DATABASE_URL` would override the recipe.
        command.env("FRAISEQL_CONFIG", config).env_remove("DATABASE_URL");
        let log = dir.join("fraiseql.log");
        let server = processes::spawn_command(command, &dir, processes::append(&log)?, None)?;

        let result = serve_through_faults(stage, &FRAISEQL, address).await;
        processes::end(&mut Some(server));
        println!("{}", fs::read_to_string(log)?);
        result?;

        stage.cluster.remove_service(ports.proxy.service);
        as_superuser(&stage.cluster, NEAR, "DROP SCHEMA shop, fraiseql, core CASCADE")?;
        stage.cluster.restore_region(HOME)
    });
}

/// The manual's configuration, with these addresses for its strong, causal and eventual ports.
fn recipe(account: &Account, addresses: [SocketAddr; 3]) -> anyhow::Result<String> {
    let manual = fs::read_to_string(MANUAL)?;
    let (_, section) = manual.split_once("### FraiseQL").context("the manual has no recipe")?;
    let block = section.split("```").nth(1).and_then(|block| block.strip_prefix("toml"));
    let mut recipe = block.context("the recipe has no TOML")?.to_owned();
    for (port, address) in (6432..).zip(addresses) {
        let example = format!("postgresql://app@proxy-1.example:{port}/shop");
        recipe = recipe.replace(&example, &account.url(&[address]));
    }
    Ok(recipe)
}
