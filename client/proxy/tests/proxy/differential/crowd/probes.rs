//! Expressions whose value shows under which role and settings they were parsed, planned or compiled.

/// Each is also the body of a PL/pgSQL function with that name.
pub const PROBES: [(&str, &str); 17] = [
    ("inlined", "public.discount()"),
    ("in_closed_schema", "(SELECT v FROM internal.note)"),
    ("under_policy", "(SELECT string_agg(tenant, ' ' ORDER BY tenant) FROM public.doc)"),
    ("on_path", "(SELECT v FROM place)"),
    ("scan_order", "(SELECT string_agg(k::text, ' ') FROM public.descending WHERE k < 150)"),
    ("folded_tenant", "public.frozen()"),
    ("local_time", "extract(epoch FROM timestamptz '03/04/2020 05:06')"),
    ("abbreviation", "extract(epoch FROM timestamptz '2020-03-04 05:06 IST')"),
    ("signed_interval", "extract(epoch FROM interval '-1 2:03:04')"),
    ("null_literals", "('{NULL}'::text[])[1] IS NULL, 1 = NULL"),
    ("backslash", r"length('a\\b')"),
    ("folded_output", "(1 / 3::float8)::text, 'a'::bytea::text, quote_ident('a')"),
    ("printed_date", "date '2020-03-04'"),
    ("stemmed", "to_tsvector('the cats')"),
    ("variable_type", "public.typed()"),
    ("variable_conflict", "public.ambiguous()"),
    ("strict_detail", "public.missing(0)"),
];

/// `raw` inherits nothing from `staff`, so that each of the three roles gets other answers.
pub const ROLES: &str = "
    CREATE ROLE staff ROLE raw; CREATE ROLE guest ROLE raw; ALTER ROLE raw NOINHERIT;
    DO $$ DECLARE setting text; BEGIN
        IF current_setting('server_version_num')::int < 150000 THEN RETURN; END IF;
        FOR setting IN SELECT name FROM pg_settings WHERE context = 'superuser' LOOP
            EXECUTE format('GRANT SET ON PARAMETER %s TO staff', setting);
        END LOOP; END $$";

const OBJECTS: &str = "
    CREATE TABLE log (n bigint, author name DEFAULT current_user,
                      tenant text DEFAULT md5(nullif(current_setting('app.tenant', true), '')));
    CREATE TABLE doc AS SELECT generate_series(1, 3)::text AS tenant; ALTER TABLE doc ENABLE ROW LEVEL SECURITY;
    CREATE POLICY own ON doc USING (tenant = current_setting('app.tenant', true));
    CREATE POLICY every ON doc TO staff USING (true);
    CREATE TABLE descending (k int PRIMARY KEY) WITH (autovacuum_enabled = off);
    INSERT INTO descending SELECT generate_series(200, 1, -1); ANALYZE descending;
    CREATE SCHEMA internal; CREATE SCHEMA other; CREATE SCHEMA guest;
    CREATE TABLE internal.note AS SELECT 'for staff' AS v;
    CREATE TEXT SEARCH CONFIGURATION internal.words (COPY = simple);
    CREATE TABLE place AS SELECT 'public' AS v; CREATE DOMAIN amount AS numeric(9, 2);
    CREATE TABLE other.place AS SELECT 'other' AS v; CREATE DOMAIN other.amount AS numeric(9, 1);
    CREATE TABLE guest.place AS SELECT 'guest' AS v; CREATE DOMAIN guest.amount AS numeric(9, 0);
    GRANT USAGE ON SCHEMA other, guest TO PUBLIC; GRANT USAGE ON SCHEMA internal TO staff;
    GRANT ALL ON ALL TABLES IN SCHEMA public, internal, other, guest TO PUBLIC;
    CREATE FUNCTION discount() RETURNS text STABLE LANGUAGE sql AS $$ SELECT 'for staff' $$;
    REVOKE ALL ON FUNCTION discount FROM PUBLIC; GRANT EXECUTE ON FUNCTION discount TO staff;
    CREATE FUNCTION frozen() RETURNS text IMMUTABLE LANGUAGE sql AS $$
        SELECT left(nullif(current_setting('app.tenant', true), ''), 9) $$;
    CREATE FUNCTION typed() RETURNS text LANGUAGE plpgsql AS $$ DECLARE v amount := 1.26; BEGIN RETURN v; END $$;
    CREATE FUNCTION ambiguous() RETURNS text LANGUAGE plpgsql AS $$ DECLARE v text := 'variable'; BEGIN
        RETURN (SELECT v FROM public.place); EXCEPTION WHEN ambiguous_column THEN RETURN 'ambiguous'; END $$;
    CREATE FUNCTION missing(n int) RETURNS text LANGUAGE plpgsql AS $$ DECLARE detail text; BEGIN
        SELECT k INTO STRICT detail FROM public.descending WHERE k = n;
        EXCEPTION WHEN no_data_found THEN GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL; RETURN detail; END $$;";

pub fn schema() -> String {
    let functions = PROBES.map(|(name, expression)| {
        format!(
            "CREATE FUNCTION {name}() RETURNS text LANGUAGE plpgsql AS $$ BEGIN RETURN ({expression})::text; END $$;"
        )
    });
    OBJECTS.to_owned() + &functions.concat()
}
