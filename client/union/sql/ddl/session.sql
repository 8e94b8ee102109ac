-- What a statement has taken from its session travels with it, or home refuses the statement before its commit.
-- client/gate/union/ddl_watch.c notes what it has used. `code` is its text without strings, and null for a function.

create or replace function regent.require_upgraded_union(what text) returns void language plpgsql as $$
begin
    if not regent.has_format(3) then
        perform regent.refuse_statement('until the upgrade is finished, ' || what,
            'Upgrade the agents of all regions, and restart PostgreSQL with `regent restart`.');
    end if;
end $$;

-- Whether this transaction has made something permanent that would be dropped with the session's temporary objects.
create or replace function regent.depends_on_temporary() returns boolean language plpgsql as $$
begin
    return exists (
        with recursive temporary_objects (catalog, object) as (
            select classid, objid from pg_depend where (refclassid, refobjid) = ('pg_namespace'::regclass, pg_my_temp_schema())
            union
            select classid, objid from temporary_objects join pg_depend on (refclassid, refobjid) = (catalog, object)
            where deptype in ('a', 'i')
        )
        select from temporary_objects join pg_depend d on (refclassid, refobjid) = (catalog, object)
        where case when (classid, objid) not in (table temporary_objects) then regent.is_own(d.xmin) end);
end $$;

create or replace function regent.needs_temporary(statement jsonb, code text) returns boolean language plpgsql as $$
declare
    tag text := statement ->> 'tag';
begin
    if pg_my_temp_schema() = 0 then return false; end if;
    if regent.depends_on_temporary() then return true; end if;
    -- Their queries are not replayed, and a script makes its own temporary tables.
    if tag ~ 'CREATE TABLE AS|SELECT INTO|EXTENSION' then return false; end if;
    return code ~* '\mpg_temp(_\d+)?"?\.'
        -- A cascade, the check of a function's body, and a change of a type only come across temporary objects.
        or statement -> 'uses_temporary' = 'true' and (tag ~ '^(CREATE TABLE|DROP (TABLE|VIEW|SEQUENCE)|GRANT|REVOKE)$'
            or tag !~ 'ALTER (TYPE|DOMAIN)|OWNED' and code !~* '\mcascade\M')
        or exists (
            select from pg_class where relpersistence = 't' and oid = any (
                regent.texts_in((statement -> 'read') || (statement -> 'written') || (statement -> 'type_sources'))::oid[]))
        -- Nothing notes the use of a type.
        or exists (
            select from pg_depend join pg_type t on (classid, objid) = (t.tableoid, t.oid)
            where (refclassid, refobjid) = ('pg_namespace'::regclass, pg_my_temp_schema()) and regent.mentions(code, typname));
end $$;

-- For a statement whose functions have run queries.
create or replace function regent.check_queries(statement jsonb) returns void language plpgsql as $$
declare
    read oid[] := regent.texts_in(statement -> 'read');
begin
    perform regent.refuse_statement(format('a schema change whose functions write the shared table %s', relation),
        'Each region would write those rows again. Add the column without a default, and fill it with UPDATE.')
    from unnest(regent.texts_in(statement -> 'written')::oid[]::regclass[]) as relation where regent.is_shared(relation);
    if statement ->> 'tag' = 'CREATE MATERIALIZED VIEW' then
        perform regent.require_upgraded_union('a materialized view that reads another one')
        from pg_class where oid = any (read) and relkind = 'm' and oid <> (statement ->> 'created')::oid;
    elsif statement -> 'tables' <> '[]' or exists (
        select from regent.shared
        where regent.columns_using(to_regclass(name), regent.texts_in(statement -> 'types')::oid[]) <> '{}')
    then
        -- PostgreSQL reads the other table of a foreign key to validate it.
        perform regent.refuse_statement(format('a change of a shared table whose functions read the local rows of %s', relation),
            'Each region has other rows there. Add a column, and fill it with UPDATE.')
        from (
            select regent.root(id) from unnest(read) as id where not regent.is_shared(id)
            intersect select regent.user_relations('{r, p, m}')
            -- A detached partition is about to be shared again.
            except select regent.shareable_tables()
            except select regent.root(id) from unnest(regent.texts_in(statement -> 'targets')::oid[]) as id
            except select regent.related_tables(regent.root((statement -> 'targets' ->> 0)::oid))
        ) as local_tables (relation);
    end if;
end $$;

create or replace function regent.check_session(statement jsonb, code text) returns void language plpgsql as $$
declare
    tag text := statement ->> 'tag';
begin
    if regent.needs_temporary(statement, code) then
        perform regent.refuse_statement('a statement on both permanent and temporary objects',
            'Handle the temporary ones in a statement of their own, or make them permanent.');
    elsif tag in ('CREATE TABLE AS', 'SELECT INTO') then
        return;
    elsif code ~* (case when tag ~ 'GRANT|REVOKE|ROLE|OWNED|PRIVILEGES|MAPPING' then '\m' when tag ~ 'POLICY' then '^[^(]*\m'
        else '\m(to|owned\s+by|authorization)\s+' end || 'session_user\M')
    then
        perform regent.refuse_statement('SESSION_USER as the name of a role', 'Use its name, or CURRENT_USER.');
    elsif current_setting('allow_system_table_mods')::boolean then
        perform regent.refuse_statement('a statement with allow_system_table_mods', 'Turn that setting off.');
    elsif statement -> 'uses_prepared' = 'true' then
        perform regent.refuse_statement('a schema change whose functions use a prepared statement or a cursor',
            'Only this session has it. Put its query into the function.');
    end if;
    perform regent.refuse_statement(format('a schema change that calls %s()', proname),
        'Other regions would get another result. Compute the value first, or fill the column with UPDATE.')
    from pg_proc where oid = any (regent.texts_in(statement -> 'volatile_calls')::oid[]) and tag !~ 'EXTENSION'
        and (proname ~ '^(currval|lastval|pg_(try_)?advisory_lock)' or statement -> 'computes_bound' = 'true'
            or statement -> 'tables' <> '[]' and proname ~ '^(lo_|pg_read_|pg_ls_|pg_stat_file)');
    if (statement -> 'read') || (statement -> 'written') <> '[]' then perform regent.check_queries(statement); end if;
end $$;

-- A replay could not store these settings: it may not name a role, has other current values, and may not have loaded the
-- library of a custom one. Returns what home has stored instead, or null.
create or replace function regent.stored_settings(statement jsonb) returns jsonb language plpgsql as $$
declare
    name text := (
        select min(lower(key)) from jsonb_each(statement -> 'stored_settings')
        where lower(key) in ('role', 'session_authorization') or value = 'true' and not statement -> 'settings' ? lower(key)
            or key ~ '^$|\.' and not (select rolsuper from pg_roles where rolname = statement ->> 'role'));
    place jsonb := jsonb_build_object('role', statement -> 'stored_for', 'is_in_database', statement -> 'is_stored_in_database');
begin
    if name is null then return null; end if;
    perform regent.require_upgraded_union(case name when '' then 'RESET ALL' else format('a stored setting of %s', name) end);
    if statement -> 'defined_function' <> '0' then
        return (select jsonb_build_object('function', oid::regprocedure, 'entries', proconfig)
            from pg_proc where oid = (statement ->> 'defined_function')::oid);
    elsif name in ('role', 'session_authorization') and not statement ? 'stored_for' then
        perform regent.refuse_statement('a default role for all users',
            'The sessions that replicate would take it too. Use ALTER ROLE ... SET role for each user.')
        from regent.defaults_at(place), pg_options_to_table(setconfig) where option_name = name;
    end if;
    return (
        select place || jsonb_build_object('name', name, 'kept', jsonb_agg(option_name),
            'value', min(option_value) filter (where lower(option_name) = name))
        from regent.defaults_at(place), pg_options_to_table(setconfig));
end $$;

-- Whether a word such as 'today' has become a time in the statement's objects. In a string, it is still there.
create or replace function regent.has_frozen_time(statement jsonb) returns boolean language plpgsql as $$
begin
    return statement -> 'computes_bound' = 'true' or (
        select bool_or(facts::text ~ '\d{4}-\d\d-\d\d|\d\d:\d\d')
            and not bool_or(facts::text ~* '''[^''"]*\m(now|today|tomorrow|yesterday)\M')
        from jsonb_to_recordset(statement -> 'objects') as object (catalog oid, id oid),
            regent.object_facts(catalog, id) as facts);
end $$;

-- The field `session` of a change. Only a region in format 3 would heed it.
create or replace function regent.session_of(statement jsonb) returns jsonb language plpgsql as $$
declare
    stored jsonb := regent.stored_settings(statement);
    -- These words become a fixed time as they are read. Other statements keep each region's clock, for its newer rows.
    freezes_clock boolean := statement -> 'computes_bound' = 'true' or statement ->> 'tag' !~ 'COMMENT|TYPE'
        and statement ->> 'text' ~* '[''$]([[({][^'']*)?[\s\d:]*\m(now|today|tomorrow|yesterday)\M(?!\s*\(|''::text)';
begin
    perform regent.require_upgraded_union(format('a statement that reads the setting %s', name))
    from jsonb_object_keys(statement -> 'read_settings') as name;
    if freezes_clock and not regent.has_format(3) and regent.has_frozen_time(statement) then
        perform regent.require_upgraded_union('a computed partition bound, or a time such as ''now''');
    end if;
    return case when regent.has_format(3) then jsonb_build_object(
        'settings', (statement -> 'optional_settings') || (statement -> 'read_settings'), 'stored', stored,
        'clock', case when freezes_clock then statement -> 'clock' end,
        'view', (select regent.full_name(oid) from pg_class
            where oid = (statement ->> 'created')::oid and relispopulated
                and statement ->> 'tag' = 'CREATE MATERIALIZED VIEW')) end;
end $$;

-- Without those that only another version of PostgreSQL has.
create or replace function regent.settings_of(change jsonb) returns jsonb language sql stable as $$
    select coalesce(jsonb_object_agg(key, value), '{}')
    from jsonb_each(coalesce(change -> 'session' -> 'settings', '{}') || coalesce(change -> 'settings', '{}'))
    where key like '%.%' or current_setting(key, true) is not null
$$;

-- client/gate/union/ddl_replay.c has the command, and explains the options.
create or replace function regent.run_as(role text, statement text, options jsonb) returns void language plpgsql
set check_function_bodies = off as $$
begin
    if current_setting('regent.replicates_ddl', true) is null then
        raise exception 'this server has not loaded the current regent_gate: restart it with `regent restart`';
    end if;
    execute format('set regent.replay to %L, %L%s', role, statement,
        (select string_agg(format(', %L, %L', key, value), '') from jsonb_each_text(jsonb_strip_nulls(options))));
end $$;

create or replace function regent.run_in_session(change jsonb) returns void language plpgsql as $$
declare
    session jsonb := change -> 'session';
    stored jsonb := session -> 'stored';
begin
    if stored ? 'name' then
        perform regent.store_default(stored);
        return;
    end if;
    perform regent.run_as(change ->> 'role', change ->> 'statement', regent.settings_of(change) || jsonb_build_object(
        'clock', session -> 'clock', 'without writes', case when session is not null then '' end,
        'without data', session -> 'view', 'without settings', stored -> 'function'));
    if stored ? 'function' then
        update pg_proc set proconfig = nullif(regent.texts_in(stored -> 'entries'), '{}')
        where oid = (stored ->> 'function')::regprocedure;
    elsif session ? 'view' then
        perform regent.fill_view(change);
    end if;
end $$;
