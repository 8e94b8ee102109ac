-- A temporary view or table can depend on what a replay drops or alters, long after its session has released all locks.
-- Such a session gets as much time as a query on a hot standby does by default, and is then ended.

-- The temporary schemas that have caused this error of a replay.
create or replace function regent.schemas_in_the_way(change jsonb, error_code text, detail text) returns oid[]
language plpgsql as $$
declare
    named oid[] := array(
        select distinct to_regnamespace(name[1]) from regexp_matches(detail, '\m(pg_temp_\d+)\.', 'g') as name);
begin
    if error_code not in ('2BP01', '0A000') then return '{}'; end if;
    if detail <> '' then return named; end if;
    -- PostgreSQL names no schema for a table that inherits from the changed one, or stores values of its type.
    return array(
        select distinct c.relnamespace from regent.results_in(change), regent.hash_object(address), lateral (
            select catalog, id
            union all
            select t.tableoid, unnest(array[t.oid, typarray]) from pg_type t
            where t.oid = case when address ->> 0 ~ '^(type|domain)' then to_regtype(address #>> '{1,0}')::oid
                when catalog = 'pg_class'::regclass then (select reltype from pg_class where oid = id) end
        ) as changed (refclassid, refobjid)
        join pg_depend using (refclassid, refobjid) join pg_class c on (c.tableoid, c.oid) = (classid, objid)
        where relpersistence = 't' and relkind = 'r');
end $$;

-- Takes regent.schema_state.failure. A crash or a promotion leaves temporary objects without a session.
create or replace function regent.clear_the_way(failure jsonb) returns void language plpgsql as $$
declare
    sessions jsonb := current_setting('regent.temporary_schemas', true);
    schema_id text;
begin
    if sessions is null or (failure ->> 'temporary_since')::timestamptz > now() - interval '30 s' then return; end if;
    foreach schema_id in array regent.texts_in(failure -> 'temporary_schemas') loop
        if sessions ? schema_id then
            raise log 'regent: ending process %, whose temporary objects prevent a schema change', sessions -> schema_id;
            perform pg_terminate_backend((sessions -> schema_id)::int, 1000);
        else
            perform regent.run_locally(string_agg(format('drop %s if exists %s cascade', type, identity), ';'))
            from pg_depend, pg_identify_object(classid, objid, 0)
            where (refclassid, refobjid) = ('pg_namespace'::regclass, schema_id::oid)
                and type in ('table', 'view', 'type', 'function', 'procedure') having count(*) > 0;
        end if;
    end loop;
exception when lock_not_available or deadlock_detected then
    null;
end $$;
