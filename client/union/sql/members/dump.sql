-- pg_dump makes a round trip for each function and several for each table, which takes minutes between regions. So the
-- source's agent dumps all but the rows of large tables, and the new region reads the result from here.

-- The tables whose rows are left out of that, so that about 64 MB remain.
create or replace function regent.large_tables() returns setof regclass language sql as $$
    select oid::regclass from (
        select oid, sum(bytes) over (order by bytes, oid) as total from pg_class, pg_table_size(oid) as bytes
        where relkind = 'r' and oid <> all (regent.private_tables()::regclass[])
            and (relnamespace = 'regent'::regnamespace or oid in (select to_regclass(unnest(relations)) from regent.shared))
    ) as sized where total > 64 << 20
$$;

-- With a snapshot that the caller keeps exported. Returns the options of pg_dump that select the large tables.
create or replace function regent.request_dump(new_region int, exported text) returns jsonb language plpgsql strict
security definer set search_path = pg_catalog, pg_temp as $$
declare
    patterns text[];
begin
    perform regent.require_replication_role();
    patterns := array(select regent.dump_pattern(regent.large_tables()));
    delete from regent.dump where region = new_region;
    insert into regent.dump (snapshot, region, options) values (exported, new_region,
        -- The application's publications belong to its schema. The new region drops those of links.
        array_remove(regent.dump_options(), '--no-publications') || array['--snapshot=' || exported, '--encoding=' || getdatabaseencoding()]
            || array(select '--exclude-table-data=' || unnest(patterns)));
    return to_jsonb(array(select '--table=' || unnest(patterns)));
end $$;

-- Waits for the agent, and returns part 1 or 2. The rows of large tables belong between them. Each text lacks its last newline.
create or replace function regent.read_dump(exported text, wanted int) returns setof text language plpgsql strict
security definer set search_path = pg_catalog, pg_temp as $$
declare
    dump regent.dump;
begin
    perform regent.require_replication_role(), regent.require_fresh_snapshots('regent.read_dump()');
    for look in 1..6000 loop
        select * into dump from regent.dump where snapshot = exported;
        exit when dump.has_ended is not false;
        perform pg_sleep(0.1);
    end loop;
    if dump.has_ended is not true or dump.error is not null then
        raise exception 'the agent of the source has made no dump: %', coalesce(dump.error, 'check that it runs');
    end if;
    return query select content from regent.dump_text where (snapshot, part) = (exported, wanted) order by place;
    delete from regent.dump where snapshot = exported and wanted = 2;
end $$;

create or replace function regent.prune_dumps() returns void language sql as $$
    delete from regent.dump where region not in (select region from regent.sent);
    delete from regent.dump_text where snapshot not in (select snapshot from regent.dump);
$$;

revoke all on function regent.request_dump, regent.read_dump from public;
