//! A change to released SQL must reach existing unions. From 1.0.0 on, `chaos/releases/VERSION` has the home region of
//! a union that the release's programs have made, and the hashes of its SQL. No test regenerates them.

use crate::cases::{play_lines, read};
use crate::locks::until;
use crate::regions::{ALL, Kind, Regions, answer};
use crate::server::Server;
use crate::upgrade::OBJECTS;
use regent_test_support::root;
use regent_union::REVISION;
use serde_json::json;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

const ADVICE: &str = "existing unions would not get this change. Leave released migrations as they are, and add a new \
    one to MIGRATIONS in client/union/src/schema.rs. It may be empty if only functions change";

/// What `OBJECTS` leaves out. The agent grants the rights of `regent_link`.
const CONSTRAINTS_AND_RIGHTS: &str = "select string_agg(line, e'\n' order by line) from (
    select indexdef from pg_indexes where schemaname = 'regent'
    union all select concat_ws(' ', conrelid::regclass, pg_get_constraintdef(oid))
        from pg_constraint where connamespace = 'regent'::regnamespace
    union all select concat_ws(' ', name, privilege_type, grantee::regrole) from (
        select oid::regclass::text, relowner, relacl from pg_class where relnamespace = 'regent'::regnamespace
        union all select oid::regprocedure::text, proowner, coalesce(proacl, acldefault('f', proowner))
            from pg_proc where pronamespace = 'regent'::regnamespace
    ) as rights (name, owner, list), aclexplode(list) where grantee not in (owner, 'regent_link'::regrole)
) as objects (line)";

/// Each release's file of this name.
fn samples(name: &str) -> Vec<PathBuf> {
    let releases = std::fs::read_to_string(root().join("deploy/releases")).unwrap();
    let versions = releases.split_whitespace().step_by(2).skip_while(|version| *version != "1.0.0");
    let paths: Vec<_> =
        versions.map(|version| root().join("chaos/releases").join(version).join(name)).collect();
    assert!(!paths.is_empty(), "deploy/releases lacks 1.0.0");
    for path in &paths {
        assert!(path.exists(), "{} is missing: `deploy/test samples` makes it", path.display());
    }
    paths
}

#[test]
fn released_migrations_never_change_and_other_files_only_with_a_new_revision() {
    for path in samples("union.sha256") {
        let hashes = std::fs::read_to_string(&path).unwrap();
        let revision = hashes.matches(" migrations/").count() as i32;
        assert!((1..=REVISION).contains(&revision), "{} has {revision} migrations", path.display());
        for (hash, file) in hashes.lines().map(|line| line.split_once("  ").unwrap()) {
            if revision == REVISION || file.starts_with("migrations/") {
                let output = Command::new("sha256sum")
                    .arg(root().join("client/union/sql").join(file))
                    .output()
                    .unwrap();
                assert!(
                    output.stdout.starts_with(hash.as_bytes()),
                    "{file} differs from {}: {ADVICE}",
                    path.display()
                );
            }
        }
    }
}

/// Like the one in `chaos/tests/union/sample.rs`.
async fn new_union(server: &Server) -> Regions<'_> {
    // The usual switch would replace a function.
    let mut regions = Regions::of_kind(server, Kind::Format1, None).await;
    let tables = include_str!("../../../releases/union-tables.sql");
    for region in ALL {
        let statements = format!("grant create on schema public to app; set role app; {tables} reset role");
        assert_eq!(regions.sql(region, &statements).await, "");
        regions
            .region(region)
            .agent
            .client()
            .batch_execute("select regent.switch_to_batches()")
            .await
            .unwrap();
    }
    let rules = json!({
        "a": "lww:pair", "b": "lww:pair", "stock": "counter", "high": "max", "low": "min",
        "tags": "set", "is_open": "flag", "options": "map",
    });
    let options =
        json!({"rules": {"item": rules}, "first": ["item_code_key"], "owned": ["ledger"], "local": ["job"]});
    regions.share_all(options).await.unwrap();
    regions
}

fn dump(path: &Path) -> String {
    let output = Command::new("gzip").arg("-dc").arg(path).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    format!("set session_replication_role = replica; {}", String::from_utf8(output.stdout).unwrap())
}

async fn schema_of_home(regions: &Regions<'_>) -> String {
    let mut schema = String::new();
    for query in [OBJECTS, CONSTRAINTS_AND_RIGHTS] {
        schema += regions.region(1).application.query_one(query, &[]).await.unwrap().get(0);
        schema += "\n";
    }
    schema
}

#[tokio::test]
async fn the_union_of_each_release_becomes_like_a_new_one_and_keeps_working() {
    let Some(server) = Server::start().await else { return };
    server.connect("postgres").await.batch_execute("create role app; create role regent_link").await.unwrap();
    for path in samples("union.sql.gz") {
        let mut regions = new_union(&server).await;
        let installed = schema_of_home(&regions).await;
        regions.restore(&dump(&path)).await;
        while regions.upgrade().await.unwrap() {}

        let upgraded = schema_of_home(&regions).await;
        let [new_lines, stored_lines] = [&installed, &upgraded].map(|text| BTreeSet::from_iter(text.lines()));
        assert!(
            upgraded == installed,
            "{}: {ADVICE}\nonly in a new union: {:#?}\nonly in the stored one: {:#?}",
            path.display(),
            &new_lines - &stored_lines,
            &stored_lines - &new_lines
        );
        if let Err(failure) = play_lines(&mut regions, &read("released.txt")).await {
            panic!("{}: {failure}", path.display());
        }
        regions.remove().await;
    }
}

#[tokio::test]
async fn an_upgrade_takes_its_locks_first_and_passes_a_busy_sender() {
    /// The relations of the stored schema that the transaction keeps others from writing. An index counts as its table.
    const NOTE_LOCKS: &str = "set session_replication_role = replica;
        create table public.stored as select oid from pg_class where relnamespace = 'regent'::regnamespace and relkind in ('r', 'v');
        create view public.held as select distinct oid::regclass::text as name
            from pg_locks left join pg_index on indexrelid = relation join public.stored on oid = coalesce(indrelid, relation)
            where pid = pg_backend_pid() and mode ~ '^(Share|ShareRowExclusive|Exclusive|AccessExclusive)Lock$';
        create table public.held_at_end (name text);
        create function public.note() returns trigger language plpgsql as
            'begin insert into public.held_at_end table public.held; return null; end';
        create trigger note after update on regent.membership execute function public.note();
        alter table regent.membership enable always trigger note";
    const SENDER: &str = "set statement_timeout = '1min'; do $$ begin
        lock table regent.sent in row exclusive mode;
        while not exists (select from pg_locks where not granted and pg_backend_pid() = any (pg_blocking_pids(pid))) loop
            perform pg_sleep(0.001);
        end loop;
        lock table regent.journal in row exclusive mode;
    end $$";
    const IS_SENDING: &str = "select count(*) from pg_locks where relation = 'regent.sent'::regclass";
    let lock = include_str!("../../../../client/union/sql/lock.sql").to_owned()
        + include_str!("../../../../client/union/sql/upgrade.sql");
    let Some(server) = Server::start().await else { return };
    server.connect("postgres").await.batch_execute("create role app; create role regent_link").await.unwrap();
    let mut regions = Regions::of_kind(&server, Kind::Format1, None).await;
    let dumps = samples("union.sql.gz").into_iter().map(|path| dump(&path));
    for dump in dumps.chain([include_str!("stored/a3fe834.sql").to_owned()]) {
        regions.restore(&dump).await;
        let revision = regions.region(1).agent.revision().await.unwrap();
        if revision == REVISION {
            continue;
        }
        let client = server.connect(&regions.region(1).name).await;
        client.batch_execute(NOTE_LOCKS).await.unwrap();
        client.batch_execute(&format!("begin; {lock}")).await.unwrap();
        let at_first = answer(&client, "select name from public.held order by 1").await;
        client.batch_execute("rollback").await.unwrap();

        let (sent, upgraded) = tokio::join!(client.batch_execute(SENDER), async {
            until("the sender is at work", async || regions.sql(1, IS_SENDING).await == "1").await;
            regions.upgrade().await
        });
        assert!(sent.is_ok() && upgraded.is_ok(), "revision {revision}: {sent:?} {upgraded:?}");
        let at_end = answer(&client, "select distinct name from public.held_at_end order by 1").await;
        assert_eq!(at_first, at_end, "revision {revision}: correct the list in upgrade.sql");
    }
}

async fn union_of<'a>(server: &'a Server, release: &str) -> Regions<'a> {
    server.connect("postgres").await.batch_execute("create role app; create role regent_link").await.unwrap();
    let mut regions = Regions::of_kind(server, Kind::Format1, None).await;
    regions.restore(&dump(&root().join("chaos/releases").join(release).join("union.sql.gz"))).await;
    regions
}

#[tokio::test]
async fn an_upgrade_that_meets_a_deadlock_takes_its_locks_in_another_order() {
    const WAITERS: &str = "select count(*) from pg_locks
        where not granted and database = (select oid from pg_database where datname = current_database())";
    let Some(server) = Server::start().await else { return };
    let mut regions = union_of(&server, "1.1.0").await;
    let name = &regions.region(1).name;
    let (sender, writer) = (server.connect(name).await, server.connect(name).await);
    sender.batch_execute("begin; lock table regent.sent in row exclusive mode").await.unwrap();
    let write = "set deadlock_timeout = '1min'; begin; lock table regent.journal in row exclusive mode";
    writer.batch_execute(write).await.unwrap();
    regions.region(1).agent.client().batch_execute("set lock_timeout = '1min'").await.unwrap();

    // The sender holds the upgrade up between the view and the journal, until the writer has asked for the view.
    let (upgraded, read, ()) = tokio::join!(
        regions.upgrade(),
        async {
            until("the upgrade waits", async || answer(&writer, WAITERS).await == "1").await;
            writer.batch_execute("select from regent.conflicts; commit").await
        },
        async {
            until("both wait", async || answer(&sender, WAITERS).await == "2").await;
            sender.batch_execute("commit").await.unwrap();
        }
    );
    assert!(upgraded.is_ok() && read.is_ok(), "{upgraded:?} {read:?}");
    assert_eq!(regions.region(1).agent.revision().await.unwrap(), REVISION);
}

#[tokio::test]
async fn callers_that_wait_for_a_token_do_not_keep_an_upgrade_out() {
    // The open transaction holds what a sleeping call holds.
    const WAIT: &str =
        "begin; select regent.await('u' || union_id || '_2.1-999999', '0') from regent.membership";
    let Some(server) = Server::start().await else { return };
    let mut regions = union_of(&server, "1.0.0").await;
    let caller = server.connect(&regions.region(1).name).await;
    caller.batch_execute(WAIT).await.unwrap();
    assert!(regions.upgrade().await.is_err(), "a call of the old function is in the way");

    caller.batch_execute(&format!("commit; {WAIT}")).await.unwrap();
    regions.upgrade().await.unwrap();
    assert_eq!(regions.region(1).agent.revision().await.unwrap(), REVISION);
}
