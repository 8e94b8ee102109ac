//! A database that a release has stored gets the present schema. `stored/` has the dumps.

use crate::locks::until;
use crate::regions::{ALL, Kind, Regions};
use crate::server::Server;
use regent_core::union::rule::{Rule, Rules};
use regent_core::union::shape::Shape;
use regent_core::union::{SharedTable, TableTerms};
use regent_union::REVISION;

/// All objects of the schema and its triggers, with the text of each function.
pub const OBJECTS: &str = "select string_agg(line, e'\n' order by line) from (
    select pg_get_functiondef(oid) from pg_proc where pronamespace = 'regent'::regnamespace and prokind <> 'a' and proname <> 'join_state'
    union all select concat_ws(' ', table_name, ordinal_position, column_name, udt_name, is_nullable, column_default)
        from information_schema.columns where table_schema = 'regent'
    union all select concat_ws(' ', relname, relkind, relreplident, pg_get_viewdef(oid)) from pg_class where relnamespace = 'regent'::regnamespace
    union all select concat_ws(' ', pg_get_triggerdef(oid), tgenabled) from pg_trigger where not tgisinternal
    union all select concat_ws(' ', evtname, evtevent) from pg_event_trigger) as objects (line)";

/// Shares the tables of the dumps without the checks that came later.
async fn with_stored_tables(server: &Server) -> Regions<'_> {
    let mut regions = Regions::of_kind(server, Kind::Format1, None).await;
    for region in ALL {
        assert_eq!(regions.sql(region, include_str!("stored/tables.sql")).await, "");
    }
    for (number, table) in (1..).zip(["account", "address", "invoice", "scan"]) {
        let shape = regions.sql(1, &format!("select regent.shape('{table}', true)")).await;
        let shape: Shape = serde_json::from_str(&shape).unwrap();
        let mut rules = Rules::default();
        rules.columns.extend(shape.column("balance").map(|column| (column.name.clone(), Rule::Counter)));
        let terms =
            TableTerms { rules, fingerprint: shape.fingerprint(), parents: shape.parents(), source: None };
        regions.union.tables.insert(shape.name.clone(), SharedTable { number, terms });
        for region in ALL {
            regions.share_in(region, &shape.name).await.unwrap();
        }
    }
    regions
}

#[tokio::test]
async fn a_database_of_a3fe834_becomes_like_a_new_one_and_its_diverged_row_is_found() {
    let Some(server) = Server::start().await else { return };
    let mut regions = with_stored_tables(&server).await;
    let installed = regions.sql(1, OBJECTS).await;
    assert!(installed.contains("regent.record_4"), "{installed}");
    regions.restore(include_str!("stored/a3fe834.sql")).await;

    regions.sql(1, "begin; select from regent.journal").await;
    let is_long = "select clock_timestamp() > now() + interval '2 s'";
    regions.heal().await;
    until("the transaction is a long one", async || regions.sql(1, is_long).await == "t").await;
    let refusal = regions.upgrade().await.unwrap_err().to_string();
    assert!(refusal.contains("uses regent.journal in a long transaction"), "{refusal}");
    regions.sql(1, "commit").await;

    // All regions write before and after each of the five steps. A state waits during each, and during the switch.
    for has_step in [true, true, true, true, true, false] {
        for region in ALL {
            let writes = "update account set balance = balance + 1; insert into scan values (regent.region()); delete from scan";
            assert_eq!(regions.sql(region, writes).await, "");
        }
        regions.tick(1).await;
        regions.sql(1, "begin; select from account for update").await;
        regions.carry(2, 1).await;
        assert_eq!(regions.sql(1, "commit; select count(*) > 0 from regent.waiting").await, "t");
        assert_eq!(regions.upgrade().await.unwrap(), has_step);
    }
    let upgraded = regions.sql(1, OBJECTS).await;
    assert_eq!(upgraded.lines().zip(installed.lines()).find(|(one, other)| one != other), None);
    assert_eq!(upgraded.len(), installed.len());
    regions.sql(1, "insert into invoice values (3)").await;
    assert_eq!(regions.sql(1, "select lastval()").await, "65");
    assert_eq!(
        regions.sql(1, "create index on scan (content)").await,
        "",
        "an old hazard forbids no statement"
    );
    regions.switch().await;
    regions.heal().await;
    assert_eq!(regions.sql(3, "table account").await, "65|29|kept");
    assert_eq!(regions.differences().await, ["public.address differs"]);

    regions.audit_all(None).await;
    let found = regions.sql(1, "select distinct table_name, key from regent.differences").await;
    assert_eq!(found, r#"public.address|{"id": "1"}"#);
    let report = regions.region(1).agent.report().await.unwrap();
    assert_eq!(report.differences.len(), 2);
    assert!(report.hazards[0].starts_with("table public.scan: column content"), "{:?}", report.hazards);

    regions
        .sql(1, "update regent.membership set revision = 99; update regent.shared set revision = 99")
        .await;
    assert!(!regions.upgrade().await.unwrap(), "a later revision stays");
}

/// The golden file shows the functions of a table with every rule, and has a hash of the common ones.
#[tokio::test]
async fn the_functions_change_only_with_the_revision() {
    const TABLE: &str = "create table item (id int primary key, parent int references item, name text unique, a int, b int,
        stock numeric not null, high date, low float8, tags text[] not null, is_open bool not null, options jsonb not null)";
    const RULES: &str = "item_name_key=first a=lww:pair b=lww:pair stock=counter high=max low=min tags=set is_open=flag options=map";
    const FUNCTIONS: &str = "select format(e'-- The common functions: %s\n\n%s',
            md5(string_agg(text, '' order by proname) filter (where proname !~ '_1$')),
            string_agg(text, e'\n' order by proname) filter (where proname ~ '_1$'))
        from pg_proc, pg_get_functiondef(oid) as text where pronamespace = 'regent'::regnamespace and prokind <> 'a'";
    let Some(server) = Server::start().await else { return };
    let mut regions = Regions::of_kind(&server, Kind::Format1, None).await;
    for region in ALL {
        regions.sql(region, TABLE).await;
    }
    regions.share("item", RULES).await.unwrap();
    let functions = regions.sql(1, FUNCTIONS).await;
    let path = format!("{}/tests/merging/stored/revision-{REVISION}.sql", env!("CARGO_MANIFEST_DIR"));
    if std::env::var_os("UPDATE_GOLDEN").is_some() && !std::fs::exists(&path).unwrap() {
        std::fs::write(&path, &functions).unwrap();
    }
    assert!(
        std::fs::read_to_string(&path).is_ok_and(|golden| golden == functions),
        "the SQL differs from {path}, and existing unions would not get the change. If that revision is released, add a \
         migration in client/union/src/schema.rs. Then delete the file, and run this test with UPDATE_GOLDEN=1"
    );
}
