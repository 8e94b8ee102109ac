//! A client of a pool gets what a new connection would give it, whoever had the backend before.

use crate::lab::*;
use crate::raw::{Raw, execute, parse, synced};
use crate::server::{eventually, major_version};
use regent_proxy::Proxy;

const PID: &str = "SELECT pg_backend_pid()";

/// With one connection, a client that keeps it makes the next one fail.
async fn pool_of_one(standbys: &[&str], setup: &str) -> Lab {
    let mut lab = Lab::start(standbys).await;
    lab.admin(0, setup).await;
    lab.catch_up().await;
    lab.proxy = Proxy::start(config("pool_size = 1", "hold = '10s'")).unwrap();
    lab.introduce(&lab.proxy).await;
    lab
}

async fn direct(lab: &Lab) -> Raw {
    Raw::connect(lab.networks[0].address).await
}

/// `|` separates requests. One that begins with `?` runs as a prepared statement, and gives only its result.
async fn run(client: &mut Raw, script: &str) -> String {
    let mut answer = String::new();
    for request in script.split('|').map(str::trim) {
        answer = match request.strip_prefix('?') {
            Some(sql) => {
                let answer = client.ask(&synced(&[parse("s", sql)])).await;
                if answer == "1 ZI" { client.ask(&synced(&[execute("s")])).await } else { answer }
            }
            None => client.sql(request).await,
        };
    }
    answer
}

const CACHED: &str = r"
    CREATE ROLE staff ROLE raw; CREATE ROLE guest ROLE raw; GRANT ALL ON SCHEMA public TO staff;
    CREATE FUNCTION secret() RETURNS text LANGUAGE sql STABLE AS $$ SELECT 'secret' $$;
    REVOKE ALL ON FUNCTION secret FROM PUBLIC; GRANT EXECUTE ON FUNCTION secret TO staff;
    CREATE SCHEMA inside CREATE TABLE note (v text) GRANT SELECT ON note TO PUBLIC;
    INSERT INTO inside.note VALUES ('note'); GRANT USAGE ON SCHEMA inside TO staff;
    CREATE FUNCTION inlined() RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN secret(); END';
    CREATE FUNCTION note() RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT v FROM inside.note); END';
    CREATE FUNCTION sql_note() RETURNS text LANGUAGE sql AS 'SELECT v FROM inside.note';
    CREATE FUNCTION sql_escaped() RETURNS int LANGUAGE sql AS $$ SELECT length('a\101') FROM pg_am LIMIT 1 $$;
    CREATE FUNCTION as_staff() RETURNS text LANGUAGE plpgsql SECURITY DEFINER AS 'BEGIN RETURN note(); END';
    ALTER FUNCTION as_staff OWNER TO staff;
    CREATE FUNCTION as_role(name text) RETURNS text LANGUAGE plpgsql
        AS $$ BEGIN PERFORM set_config('role', name, true); RETURN note(); END $$;
    CREATE FUNCTION assigned(name text) RETURNS text LANGUAGE plpgsql
        AS $$ BEGIN name := set_config('role', name, true); RETURN (SELECT v FROM inside.note); END $$;
    CREATE DOMAIN guarded AS text CHECK (VALUE <> secret());
    CREATE SCHEMA a; CREATE SCHEMA b; GRANT USAGE ON SCHEMA a, b TO PUBLIC;
    CREATE DOMAIN a.amount AS int; CREATE DOMAIN b.amount AS numeric; CREATE DOMAIN amount AS numeric(2, 1);
    CREATE FUNCTION typed() RETURNS text LANGUAGE plpgsql AS 'DECLARE x amount := 1.25; BEGIN RETURN x; END';
    CREATE FUNCTION on_path(path text) RETURNS text LANGUAGE plpgsql SET search_path = public
        AS $$ BEGIN PERFORM set_config('search_path', path, true); RETURN public.typed(); END $$;
    CREATE FUNCTION in_a() RETURNS text LANGUAGE sql SET search_path = a AS 'SELECT public.typed()';
    CREATE FUNCTION folded() RETURNS text LANGUAGE plpgsql AS $$ BEGIN RETURN '\x61'::bytea::text; END $$;
    CREATE FUNCTION escaped() RETURNS int LANGUAGE plpgsql AS $$ BEGIN RETURN length('a\101'); END $$;
    CREATE FUNCTION ambiguous(v int) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT v FROM ordered LIMIT 1); END';
    CREATE TABLE ordered AS SELECT 3 - n AS v FROM generate_series(1, 2) n; CREATE INDEX ON ordered (v);
    GRANT SELECT ON ordered TO PUBLIC;
    CREATE FUNCTION scanned() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT v FROM ordered WHERE v > 0 LIMIT 1); END';
    CREATE FUNCTION tenant() RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN RETURN current_setting('app.tenant'); END $$;
    CREATE FUNCTION of_tenant() RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN tenant(); END';
    CREATE FUNCTION planned() RETURNS text LANGUAGE plpgsql AS $$ BEGIN RETURN timestamptz 'now'; END $$;
    CREATE FUNCTION choose(id text) RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = ''
        AS $$ BEGIN PERFORM set_config('app.tenant', id, true); END $$;
    ALTER ROLE raw SET escape_string_warning = off";

#[tokio::test]
async fn caches_do_not_pass_to_another_role_or_other_settings() {
    let lab = pool_of_one(&[], CACHED).await;
    let backend = lab.raw(STRONG).await.sql(PID).await;
    let mut wrong = Vec::new();
    for (first, second) in [
        ("SET ROLE staff | SELECT inlined()", "SET ROLE guest | SELECT inlined()"),
        ("SET ROLE staff | SELECT note()", "SET ROLE guest | SELECT note()"),
        ("SET ROLE staff | SELECT sql_note()", "SET ROLE guest | SELECT sql_note()"),
        ("SET ROLE staff | SELECT 'a'::guarded", "SET ROLE guest | SELECT 'a'::guarded"),
        ("SET ROLE staff | ?SELECT secret()", "SET ROLE guest | ?SELECT secret()"),
        ("SET LOCAL ROLE staff; SELECT note()", "SET LOCAL ROLE guest; SELECT note()"),
        ("SELECT note()", "BEGIN | SET LOCAL ROLE guest | SELECT note(); COMMIT"),
        ("SELECT note()", "SELECT set_config('role', 'guest', true); SELECT note()"),
        ("SELECT note()", "SELECT set_config('role', 'guest', true), note()"),
        ("SELECT note()", "SELECT as_role('guest')"),
        ("SELECT assigned('none')", "SELECT assigned('guest')"),
        ("SET ROLE guest | SELECT as_staff()", "SET ROLE guest | SELECT note()"),
        ("SET search_path = a | SELECT public.typed()", "SET search_path = b | SELECT public.typed()"),
        ("SELECT typed()", "SELECT set_config('search_path', 'b', true), public.typed()"),
        ("SELECT on_path('a')", "SELECT on_path('b')"),
        ("SELECT in_a()", "SELECT typed()"),
        ("SELECT typed()", "SELECT in_a()"),
        ("SET bytea_output = escape | SELECT folded()", "SELECT folded()"),
        ("SET enable_seqscan = off | SELECT scanned()", "SELECT scanned()"),
        ("SET app.tenant = 1 | SELECT of_tenant()", "SET app.tenant = 2 | SELECT of_tenant()"),
    ] {
        // No earlier case helps this one, and the second client has its settings before the first one runs.
        lab.raw(STRONG).await.sql("SET work_mem = 99").await;
        let (setup, rest) =
            second.split_once('|').filter(|_| second.starts_with("SET")).unwrap_or(("", second));
        let mut client = lab.raw(STRONG).await;
        client.sql(setup).await;
        let earlier = run(&mut lab.raw(STRONG).await, first).await;
        let pooled = run(&mut client, rest).await;
        let expected = run(&mut direct(&lab).await, second).await;
        client.sql("ROLLBACK").await;
        if pooled != expected || earlier == expected || !earlier.contains('=') {
            wrong.push(format!("{first} gives {earlier}, and then {second} gives {pooled}, not {expected}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert_eq!(lab.raw(STRONG).await.sql(PID).await, backend);

    // PostgreSQL 18 keeps the parse trees of SQL functions for the life of a backend.
    for function in ["escaped", "sql_escaped"] {
        for (setting, expected) in [("off", "=2 SELECT ZI"), ("on", "=5 SELECT ZI"), ("off", "=2 SELECT ZI")]
        {
            let script = format!("SET standard_conforming_strings = {setting} | SELECT {function}()");
            assert_eq!(run(&mut lab.raw(STRONG).await, &script).await, expected, "{script}");
        }
    }
}

#[tokio::test]
async fn caches_do_not_outlast_a_reload_or_a_membership() {
    let lab = pool_of_one(&[], CACHED).await;
    let mut client = lab.raw(STRONG).await;
    assert_eq!(lab.raw(STRONG).await.sql("SELECT note()").await, "=note SELECT ZI");
    client.sql("SELECT 1").await;
    lab.admin(0, "REVOKE staff FROM raw").await;
    assert_eq!(client.sql("SELECT note()").await, "42501 ZI");

    assert_eq!(client.sql("SELECT ambiguous(7)").await, "42702 ZI");
    lab.servers[0].set("plpgsql.variable_conflict = use_variable");
    let show = "SHOW plpgsql.variable_conflict";
    eventually("the reload", async || client.sql(show).await == "=use_variable SHOW ZI").await;
    assert_eq!(lab.raw(STRONG).await.sql("SELECT ambiguous(7)").await, "=7 SELECT ZI");
}

#[tokio::test]
async fn a_function_that_fails_to_compile_again_crashes_nothing() {
    // The type cache keeps its pointer to the comparison function for the life of the backend.
    let setup = "
        CREATE SCHEMA a; GRANT USAGE ON SCHEMA a TO PUBLIC; CREATE DOMAIN a.amount AS int; SET search_path = a;
        CREATE FUNCTION f(i int) RETURNS int LANGUAGE plpgsql AS 'DECLARE x amount := i; BEGIN RETURN x; END';
        CREATE FUNCTION compare(i int, j int) RETURNS int LANGUAGE plpgsql IMMUTABLE
            AS 'DECLARE x amount := i - j; BEGIN RETURN x; END';
        CREATE OPERATOR CLASS own FOR TYPE int USING btree AS OPERATOR 1 <, OPERATOR 3 =, FUNCTION 1 compare(int, int);
        CREATE TYPE span AS RANGE (subtype = int, subtype_opclass = own)";
    let lab = pool_of_one(&[], setup).await;
    let (mut one, mut other) = (lab.raw(STRONG).await, lab.raw(STRONG).await);
    let backend = one.sql(PID).await;
    for client in [&mut one, &mut other, &mut lab.raw(STRONG).await] {
        assert_eq!(run(client, "SET search_path = a | SELECT f(1)").await, "=1 SELECT ZI");
    }
    let script = "BEGIN; DECLARE c CURSOR FOR SELECT a.f(i) FROM generate_series(1, 3) i; FETCH c
        | SET LOCAL search_path = public; SAVEPOINT s | SELECT a.f(1) | ROLLBACK TO s | FETCH c; COMMIT";
    assert_eq!(run(&mut other, script).await, "=2 FETCH COMMIT ZI");

    assert_eq!(one.sql("SELECT a.span(1, 2)").await, "=[1,2) SELECT ZI");
    other.sql("RESET search_path").await;
    for _ in 0..2 {
        assert_eq!(other.sql("SELECT a.span(1, 2)").await, "42704 ZI");
    }
    assert_eq!(one.sql("SELECT a.span(1, 2)").await, "=[1,2) SELECT ZI");
    assert_eq!(one.sql(PID).await, backend);
}

#[tokio::test]
async fn plans_pass_between_tenants_and_clients_with_equal_settings() {
    let lab = pool_of_one(&[], CACHED).await;
    let mut clients = [lab.raw(STRONG).await, lab.raw(STRONG).await];
    for (tenant, client) in clients.iter_mut().enumerate() {
        client.sql(&format!("SET ROLE staff; SET work_mem = 99; SET app.tenant = {tenant}")).await;
    }
    let planned = clients[0].sql("SELECT planned()").await;
    for (turn, change) in [
        "SET app.tenant = 5",
        "SET LOCAL statement_timeout = '1min'",
        "SELECT set_config('app.tenant', '6', true)",
        "SELECT choose('7')",
        "SET work_mem = 99",
        "SELECT as_staff(), random()",
    ]
    .into_iter()
    .enumerate()
    {
        let answer = clients[(turn + 1) % 2].sql(&format!("{change}; SELECT planned()")).await;
        assert!(answer.ends_with(&planned), "{change}: {answer}, not {planned}");
    }
}

const STATEFUL: &str = "
    CREATE EXTENSION dblink; CREATE EXTENSION moddatetime; CREATE EXTENSION refint; CREATE EXTENSION btree_gist;
    CREATE TRUSTED LANGUAGE other HANDLER plpgsql_call_handler INLINE plpgsql_inline_handler;
    CREATE FUNCTION interpreted() RETURNS int LANGUAGE other STABLE AS 'BEGIN RETURN 1; END';
    CREATE FUNCTION fired() RETURNS trigger LANGUAGE other SECURITY DEFINER AS 'BEGIN RETURN NEW; END';
    CREATE TABLE watched (v int); CREATE TRIGGER a BEFORE INSERT ON watched FOR EACH ROW EXECUTE FUNCTION fired();
    CREATE TABLE checked (v int);
    CREATE TRIGGER a AFTER INSERT ON checked FOR EACH ROW EXECUTE FUNCTION check_primary_key(v, t, v);
    CREATE TABLE stamped (v int, at timestamp); CREATE INDEX ON stamped USING gist (v); INSERT INTO stamped VALUES (1);
    CREATE TRIGGER a BEFORE UPDATE ON stamped FOR EACH ROW EXECUTE FUNCTION moddatetime(at);
    GRANT ALL ON watched, checked, stamped TO raw; INSERT INTO t VALUES (1)";

/// Whether the next client gets the backend in which a client that stays has run this.
async fn passes_on(lab: &Lab, sql: &str) -> bool {
    // Both log in first, because a login after a reload replaces the connection.
    let (mut first, mut second) = (lab.raw(STRONG).await, lab.raw(STRONG).await);
    let backend = first.sql(PID).await;
    let answer = first.sql(sql).await;
    assert!(answer.starts_with(|letter: char| !letter.is_ascii_digit()), "{sql}: {}", first.texts);
    assert_eq!(first.sql(PID).await, backend, "{sql}: its own client keeps it");
    let next = second.sql(PID).await;
    assert!(next.starts_with('='), "{sql}: {next}");
    assert_eq!(first.sql("SELECT 1").await, "=1 SELECT ZI");
    next == backend
}

#[tokio::test]
async fn unknown_state_closes_a_connection_and_pins_nothing() {
    let lab = pool_of_one(&[], STATEFUL).await;
    let unknown = [
        "SELECT dblink_get_connections() IS NULL",
        "SELECT interpreted()",
        "INSERT INTO watched VALUES (1)",
        "INSERT INTO checked VALUES (1)",
        "DO LANGUAGE other 'BEGIN END'",
    ];
    for sql in unknown.into_iter().chain(["CREATE FUNCTION f() RETURNS void LANGUAGE plpgsql AS 'BEGIN END'"])
    {
        assert!(!passes_on(&lab, sql).await, "{sql}");
    }
    for sql in ["SELECT random(), clock_timestamp(), f()", "UPDATE stamped SET v = 2", "DO 'BEGIN END'"] {
        assert!(passes_on(&lab, sql).await, "{sql}");
    }
    lab.servers[0].set("regent_proxy.stateless = 'dblink, other, check_primary_key'");
    let show = "SHOW regent_proxy.stateless";
    eventually("the reload", async || lab.raw(STRONG).await.sql(show).await.contains("dblink")).await;
    for sql in unknown {
        assert!(passes_on(&lab, sql).await, "{sql}");
    }
    assert_eq!(lab.raw(STRONG).await.sql("SET regent_proxy.stateless = ''").await, "42501 ZI");
}

#[tokio::test]
async fn an_origin_a_backup_and_a_temporary_slot_stay_with_their_client() {
    let setup = "CREATE ROLE admin SUPERUSER ROLE raw; SELECT pg_replication_origin_create('import')";
    let lab = pool_of_one(&[], setup).await;
    let backup = if major_version() >= 15 {
        ("pg_backup_start('b', true)", "pg_backup_stop(false)")
    } else {
        ("pg_start_backup('b', true, false)", "pg_stop_backup(false, false)")
    };
    for (begin, end) in [
        ("pg_replication_origin_session_setup('import')", "pg_replication_origin_session_reset()"),
        ("pg_create_physical_replication_slot('s', false, true)", "pg_drop_replication_slot('s')"),
        backup,
    ] {
        let (mut owner, mut other) = (lab.raw(STRONG).await, lab.raw(STRONG).await);
        let backend = owner.sql(PID).await;
        owner.sql("SET ROLE admin").await;
        assert_eq!(owner.sql(&format!("SELECT count(*) FROM {begin}")).await, "=1 SELECT ZI");
        other.send(&regent_proxy_core::frame::query(PID)).await;
        until_status(&lab.proxy, "/instances/0/pools/0/waiting", 1).await;
        assert_eq!(owner.sql(&format!("SELECT count(*) FROM {end}")).await, "=1 SELECT ZI");
        assert_eq!(other.answer().await, backend);

        owner.sql(&format!("SELECT count(*) FROM {begin}")).await;
        drop(owner);
        assert_ne!(other.sql(PID).await, backend, "{begin}");
    }
}

#[tokio::test]
async fn each_client_has_its_own_temp_buffers() {
    const WORK: &str = "CREATE TEMP TABLE work ON COMMIT DROP AS SELECT 1";
    let lab = pool_of_one(&[], "").await;
    let (mut usual, mut large) = (lab.raw(STRONG).await, lab.raw(STRONG).await);
    let backend = usual.sql(PID).await;
    for client in [&mut usual, &mut large] {
        assert_eq!(client.sql(WORK).await, "SELECT ZI");
        assert_eq!(client.sql(PID).await, backend);
    }
    let mut large = lab.raw(STRONG).await;
    assert_eq!(large.sql("SET temp_buffers = '64MB'").await, "SET ZI");
    // PostgreSQL accepts only the size that is allocated.
    for (client, own, foreign) in [(&mut large, "64MB", "8MB"), (&mut usual, "8MB", "64MB")] {
        assert_eq!(client.sql(&format!("{WORK}; SHOW temp_buffers")).await, format!("SELECT ={own} SHOW ZI"));
        assert_eq!(client.sql(&format!("SET temp_buffers = '{foreign}'")).await, "22023 ZI");
    }
    assert_eq!(large.sql("SHOW temp_buffers").await, "=64MB SHOW ZI");
    // The proxy could not send this again after a refused handover.
    let long = format!("{WORK}; SELECT length('{}')", "x".repeat(300_000));
    for _ in 0..2 {
        for client in [&mut usual, &mut large] {
            assert_eq!(client.sql(&long).await, "SELECT =300000 SELECT ZI");
            assert_eq!(client.sql(&long).await, "SELECT =300000 SELECT ZI");
        }
    }
}

const SETTINGS: &str = "
    ALTER ROLE raw NOINHERIT; REVOKE tenant FROM raw; GRANT tenant TO raw; CREATE EXTENSION pg_trgm;
    CREATE SCHEMA tenant AUTHORIZATION tenant; CREATE TEXT SEARCH CONFIGURATION tenant.words (COPY = english);
    CREATE ACCESS METHOD gone TYPE TABLE HANDLER heap_tableam_handler;
    CREATE FUNCTION as_replica() RETURNS text LANGUAGE sql SECURITY DEFINER
        AS $$ SELECT set_config('session_replication_role', 'replica', false) $$";

#[tokio::test]
async fn a_setting_that_postgresql_has_accepted_ends_no_session() {
    let lab = pool_of_one(&[""], SETTINGS).await;
    let unpooled = Proxy::start(config("", "hold = '10s'")).unwrap();
    lab.introduce(&unpooled).await;
    let claims =
        |count| format!("SELECT length(set_config('app.claims', repeat('{{\"a\":1}},', {count}), false))");
    let length = "SELECT length(current_setting('app.claims'))";
    let words = "SET ROLE tenant; SET default_text_search_config = 'tenant.words'";
    let list = "SELECT length(set_config('local_preload_libraries', repeat('a,', 30000) || 'a', false))";
    let many = "SELECT count(set_config('app.x' || n, n::text, false)) FROM generate_series(1, 600) n";
    let mut wrong = Vec::new();
    for (set, show, expected, is_pinned) in [
        (&*claims(500), length, "4000", false),
        (&claims(8000), length, "64000", false),
        (list, "SELECT length(current_setting('local_preload_libraries'))", "60001", false),
        (many, "SHOW app.x600", "600", false),
        (words, "SHOW default_text_search_config", "tenant.words", false),
        (&format!("{words}; RESET ROLE"), "SHOW default_text_search_config", "tenant.words", false),
        // Beyond what any proxy keeps.
        (&claims(2_500_000), length, "20000000", true),
        ("SELECT as_replica()", "SHOW session_replication_role", "replica", true),
    ] {
        for (name, port) in [("pooled", lab.port(STRONG)), ("moving", unpooled.addresses()[CAUSAL])] {
            let mut client = Raw::connect(port).await;
            if name == "moving" {
                eventually("a standby reads", async || client.sql(WHERE).await == "=b SELECT ZI").await;
            }
            client.sql(set).await;
            if !is_pinned {
                assert_eq!(lab.raw(STRONG).await.sql("SELECT 1").await, "=1 SELECT ZI", "{set}");
            }
            let mut answer = client.sql("SELECT txid_current() > 0").await;
            if answer == "=t SELECT ZI" {
                answer = client.sql(show).await;
            }
            if !answer.starts_with(&format!("={expected} ")) {
                wrong.push(format!("{name}: {set}: {answer}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");

    // An object is dropped, and another client loads a library that would refuse a value.
    let mut client = lab.raw(STRONG).await;
    client.sql("SET default_table_access_method = gone; SET pg_trgm.similarity_threshold = high").await;
    lab.admin(0, "DROP ACCESS METHOD gone").await;
    assert_eq!(lab.raw(STRONG).await.sql("SELECT show_limit()").await, "=0.3 SELECT ZI");
    let show = "SHOW default_table_access_method; SHOW pg_trgm.similarity_threshold";
    assert_eq!(client.sql(show).await, "=gone SHOW =high SHOW ZI");
    assert_eq!(client.sql("CREATE TABLE x ()").await, "42704 ZI");
}
