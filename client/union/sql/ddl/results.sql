-- A schema change carries the hashes of the objects that it has touched at home. The other regions keep those that they do
-- not match in regent.schema_difference, until they do.

create or replace function regent.major_version() returns int language sql stable as $$
    select current_setting('server_version_num')::int / 10000
$$;

-- What GRANT or REVOKE ... ON ALL has changed in these schemas. Each hash takes time and a lock, hence the limit. A copy of a
-- region makes the parts of extensions and of range types anew, possibly with other owners and privileges.
create or replace function regent.granted_in(schemas oid[]) returns table (catalog oid, id oid) language plpgsql as $$
begin
    if schemas = '{}' then return; end if;
    return query
        select class, object from (
            select tableoid, oid, xmin from pg_class where relnamespace = any (schemas) and relacl is not null
            union all select tableoid, oid, xmin from pg_proc where pronamespace = any (schemas) and proacl is not null offset 0
        ) as granted (class, object, written_by)
        where regent.is_own(written_by) and not exists (
            select from pg_depend where (classid, objid, objsubid) = (class, object, 0) and deptype in ('e', 'i'))
        order by object desc limit 200;
end $$;

-- {"results": [{"address", "hashes"}], "major"} for a change. The gate of 1.0.0 lists no objects.
-- An index that an ALTER has affected also has its new "statement", for a region that has not built it yet.
create or replace function regent.results_of(statement jsonb) returns jsonb language plpgsql as $$
begin
    if not statement ? 'objects' then return '{}'; end if;
    return (
        with listed (catalog, id, dropped) as (
            select * from jsonb_to_recordset(statement -> 'objects') as object (catalog oid, id oid, dropped jsonb)
            where id is not null or dropped is not null
            union select *, null
            from regent.granted_in(regent.texts_in(jsonb_path_query_array(statement, '$.objects[*].all_in'))::oid[])
            union select 'pg_class'::regclass::oid, jsonb_array_elements_text(statement -> 'targets')::oid, null
        ), renamed_indexes as (
            select classid, objid, null::jsonb from listed join pg_depend on (refclassid, refobjid) = (catalog, id)
            where statement ->> 'text' ~* '\mrename\M' and classid = 'pg_class'::regclass
                and exists (select from pg_index where indexrelid = objid)
        ), touched as materialized (
            select coalesce(dropped, regent.address_of(catalog, id)) as address, bool_or(dropped is not null) as is_dropped
            from (table listed union table renamed_indexes) as objects group by 1
            union all select regent.comment_address(regent.address_of(catalog, id)), false
            from listed where statement ->> 'tag' = 'COMMENT'
        )
        select jsonb_build_object('major', regent.major_version(),
            'results', coalesce(jsonb_agg(jsonb_strip_nulls(jsonb_build_object('address', address, 'hashes', hashes,
                'statement', case when address ->> 0 = 'index' and statement ->> 'tag' ^@ 'ALTER' then pg_get_indexdef(id) end))),
                '[]'))
        from touched, regent.hash_object(address)
        where address #>> '{1,0}' !~ '^(pg_temp|pg_toast|pg_catalog|information_schema|regent)(_temp)?(_\d+)?($|\.)'
            and (hashes <> '[]' or hashes = '[]' and is_dropped));
end $$;

create or replace function regent.results_in(change jsonb) returns table (address jsonb, expected jsonb)
language sql immutable as $$
    select result -> 'address', result -> 'hashes' from jsonb_array_elements(change -> 'results') as result
$$;

-- Null if `hashes` is.
create or replace function regent.hashes_match(hashes jsonb, expected jsonb, major int) returns boolean language sql stable as $$
    select case when major = regent.major_version() then hashes = expected else hashes - 1 = expected - 1 end
$$;

create or replace function regent.object_name(address jsonb) returns text language sql stable as $$
    select concat(address ->> 0, ' ', array_to_string(regent.texts_in(address -> 1), '.'),
        '(' || nullif(array_to_string(regent.texts_in(address -> 2), ', '), '') || ')')
$$;

create or replace function regent.index_address(name text) returns jsonb language sql stable as $$
    select jsonb_build_array('index', parse_ident(name), '[]'::jsonb)
$$;

-- After a change, in every region. Differences follow their objects through renames, and end with a newer result.
create or replace function regent.follow_differences(change jsonb) returns void language plpgsql as $$
begin
    if not exists (select from regent.schema_difference) then return; end if;
    with moved as (
        delete from regent.schema_difference where case
            when id is not null and regent.address_of(catalog, id) is distinct from address
            then (regent.hash_object(address)).hashes = '[]' end
        returning *
    )
    insert into regent.schema_difference (address, expected, major, version, catalog, id, confirmed_at)
    select case when address ->> 0 ^@ 'comment on ' then regent.comment_address(present) else present end,
        expected, major, version, catalog, id, confirmed_at
    from moved, regent.address_of(catalog, id) as present
    where present is not null on conflict do nothing;
    delete from regent.schema_difference where address in (
        select address from regent.results_in(change)
        union all select regent.comment_address(address) from regent.results_in(change) where expected = '[]');
end $$;

create or replace function regent.compare_results(change jsonb) returns void language plpgsql as $$
begin
    perform regent.follow_differences(change);
    insert into regent.schema_difference (address, expected, major, version)
    select address, expected, (change -> 'major')::int, (change -> 'version')::int
    from regent.results_in(change), regent.hash_object(address)
    where regent.hashes_match(hashes, expected, (change -> 'major')::int) is not true on conflict do nothing;
end $$;

-- Looks at some of them again, the unconfirmed ones first. An index that is still to be built is not missing.
create or replace function regent.recheck_differences() returns void language plpgsql as $$
declare
    difference regent.schema_difference;
    present record;
begin
    for difference in
        select * from regent.schema_difference where address not in (select regent.index_address(name) from regent.pending_index)
        order by confirmed_at nulls first limit 20 for update skip locked
    loop
        present := regent.hash_object(difference.address);
        if regent.hashes_match(present.hashes, difference.expected, difference.major) then
            delete from regent.schema_difference where address = difference.address;
        elsif present.hashes is not null then
            update regent.schema_difference set catalog = present.catalog, id = present.id, confirmed_at = clock_timestamp()
            where address = difference.address;
        end if;
    end loop;
end $$;

-- Options may hold a password.
create or replace function regent.shown_statement(change jsonb) returns text language sql immutable as $$
    select regexp_replace(change ->> 'statement', '\m(options\s*\().*', '\1...)', 'i')
$$;

create or replace function regent.difference_problems() returns setof text language plpgsql as $$
begin
    perform regent.recheck_differences();
    return query
        select format('%s %s after `%s` (objects that differ: %s). Compare both with `pg_dump --schema-only`. Then redefine it '
            'at home, or correct it here with `regent union resume %s GROUP --run SQL`. To keep the difference, use --skip',
            left(regent.object_name(address), 200),
            case when expected = '[]' then 'still exists here' when id is null then 'is missing here'
                else 'is not the same here as at home' end,
            left(regent.shown_statement(content), 200), count(*) over (), union_name)
        from regent.schema_difference d join regent.schema_change using (version),
            (select union_name from regent.membership) as m
        where confirmed_at is not null order by d.version, address limit 5;
end $$;
