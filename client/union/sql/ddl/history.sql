-- The history of schema changes, which only home extends.

insert into regent.schema_state (first_writer, home_writer) values (regent.writer(), regent.writer()) on conflict do nothing;

create or replace function regent.schema_version() returns int language plpgsql stable as $$
begin
    return coalesce((select max(version) from regent.schema_change), 0);
end $$;

create or replace function regent.texts_in(list jsonb) returns text[] language sql immutable as $$
    select array(select jsonb_array_elements_text(nullif(list, 'null')))
$$;

-- The gate goes by this event trigger too.
create or replace function regent.tracks_schema() returns boolean language sql stable as $$
    select exists (select from pg_event_trigger where evtname = 'regent_schema')
$$;

create or replace function regent.require_gate() returns event_trigger language plpgsql security definer
set search_path = pg_catalog, pg_temp as $$
begin
    if current_setting('regent.replicates_ddl', true) is null
        or current_setting('regent.union_format', true) is null and (select format >= 3 from regent.membership)
    then
        raise exception 'this server cannot send schema changes to the other regions, because it has not loaded the current regent_gate'
            using errcode = 'object_not_in_prerequisite_state', hint = 'Restart it with `regent restart`. In a copy of the database, run DROP SCHEMA regent CASCADE.';
    end if;
end $$;

-- From now on the gate captures schema changes, and the guard is off.
create or replace function regent.track_schema() returns void language plpgsql set session_replication_role = replica as $$
begin
    insert into regent.table_version (table_number, version, definition) select number, version, regent.definition(name::regclass) from regent.shared
    on conflict do nothing;
    if not regent.tracks_schema() then create event trigger regent_schema on ddl_command_end execute function regent.require_gate(); end if;
end $$;

-- Excludes other schema changes, the dump for a new region, the applier and the retry, until the transaction ends.
create or replace function regent.lock_schema() returns void language sql as $$
    select regent.lock('regent.shared'), regent.lock_applier('wait'), regent.lock('regent.waiting')
$$;

-- The batches whose states are all in the tables now. A schema change has been checked against exactly these.
create or replace function regent.settled_progress() returns jsonb language sql stable as $$
    select regent.progress() || coalesce(jsonb_object_agg(writer, batch - 1), '{}') || jsonb_build_object(regent.writer(), 1::bigint << 62) from (
        select writer, min(batch) as batch from (select writer, batch from regent.waiting union all select writer, batch from regent.late_write) as open
        where batch is not null group by writer
    ) as oldest
$$;

-- The fields that every schema change has. `follows` is the writer of the one before.
create or replace function regent.new_change(statement text) returns jsonb language sql stable as $$
    select jsonb_build_object('statement', statement, 'version', regent.schema_version() + 1, 'seen', regent.settled_progress(),
        'has_exact_texts', regent.has_exact_texts(),
        'follows', (select writer from regent.schema_change where version = regent.schema_version()))
$$;

create or replace function regent.keep_change(change jsonb, writer text) returns void language sql as $$
    insert into regent.schema_change (version, writer, content) values ((change -> 'version')::int, writer,
        change - '{verifier, changed, results, seen, roles, session}'::text[] #- '{argument, session}')
$$;

create or replace function regent.send_change(change jsonb) returns void language sql as $$
    select regent.keep_change(change, regent.writer());
    insert into regent.outgoing (sender, kind, writer, content) values (regent.region(), 'schema', regent.writer(), change);
$$;

-- Calls a function of this schema here, and as a schema change in all other regions.
create or replace function regent.broadcast(function_name text, argument jsonb) returns void language plpgsql as $$
begin
    perform regent.lock_schema(), regent.require_home();
    perform regent.send_change(regent.new_change('regent.' || function_name) || jsonb_build_object('function', function_name, 'argument', argument));
    execute format('select regent.%I($1)', function_name) using argument;
    perform regent.seal();
end $$;

create or replace function regent.schema_status() returns jsonb language plpgsql stable as $$
begin
    return (
        select jsonb_build_object('version', regent.schema_version(), 'home', (select home from regent.membership),
            'awaited_regions', case when regent.has_batches() and regent.is_home() and not regent.acts_as_home() then regent.awaited_regions() else '{}' end,
            'building', array(select name from regent.pending_index where error is null),
            'stuck', case when failure is not null then jsonb_build_object('statement', left(failure ->> 'statement', 1000), 'error', left(failure ->> 'error', 1000),
                'age_ms', greatest(0, date_part('epoch', now() - (failure ->> 'since')::timestamptz) * 1000)::bigint) end)
        from regent.schema_state);
end $$;
