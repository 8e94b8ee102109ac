-- The audit of a table without a key. No index finds its rows, so the regions compare their shadows, which count the
-- copies of each row. A *census* before each pass finds the *surplus*: how many more copies are really in the table.
--
-- A census reads a few pages at a time, with different snapshots. It judges only the rows whose shadow has not changed
-- since it began. Those have stayed in their places, so it has met each exactly once.

create or replace function regent.count_pages(shared regent.shared, inout census regent.census) language plpgsql as $$
declare
    step constant int := 4;
    relation regclass := census.relations[census.place];
begin
    execute format($sql$
        insert into regent.tally
        select %1$s, hash, count(*), (select true from regent.shadow_%1$s where k1 = hash) is true
        from regent.as_owner($1, $2) as found, cast(found ->> 0 as bytea) as hash group by hash
        on conflict (table_number, hash) do update set copies = tally.copies + excluded.copies$sql$, shared.number)
    using relation, format('select to_jsonb(%s) from only %s t where t.ctid >= ''(%s,0)'' and t.ctid < ''(%s,0)''',
        regent.row_hash(shared), relation, census.page, census.page + step);
    census.page := census.page + step;
    if census.page < census.pages[census.place] then return; end if;
    census.place := census.place + 1;
    census.page := 0;
end $$;

-- Replaces the surplus of the next range of hashes. `last_hash` becomes null after the last one.
create or replace function regent.judge_tally(inout census regent.census) language plpgsql as $$
declare
    beyond_all constant bytea := decode(repeat('ff', 33), 'hex');
    upto bytea;
begin
    execute format($sql$select least($2,
        (select k1 from regent.shadow_%1$s where k1 > $1 order by k1 offset 1000 limit 1),
        (select hash from regent.tally where table_number = %1$s and hash > $1 order by hash offset 1000 limit 1))$sql$,
        census.table_number) into upto using census.last_hash, beyond_all;
    delete from regent.surplus where table_number = census.table_number and hash > census.last_hash and hash <= upto;
    execute format($sql$
        with counted as (delete from regent.tally where table_number = %1$s and hash > $1 and hash <= $2 returning *)
        insert into regent.surplus
        select %1$s, hash, coalesce(copies, 0) - coalesce(events[1], 0), written_by from counted full join (
            select k1 as hash, events, xmin as written_by from regent.shadow_%1$s where k1 > $1 and k1 <= $2) as s using (hash)
        where coalesce(copies, 0) <> coalesce(events[1], 0)
            -- A frozen row keeps its number, which can look like one of the far future.
            and coalesce(age(written_by) not between -100000000 and age($3), not had_shadow)$sql$,
        census.table_number) using census.last_hash, upto, census.began::xid;
    census.last_hash := nullif(upto, beyond_all);
end $$;

create or replace function regent.begin_census(shared regent.shared, out census regent.census) language plpgsql as $$
declare
    -- Before the sizes are read, which then cover the rows of all earlier transactions.
    began xid8 := pg_snapshot_xmin(pg_current_snapshot());
begin
    delete from regent.tally where table_number = shared.number;
    select shared.number, began, coalesce(array_agg(oid), '{}'), coalesce(array_agg(relfilenode), '{}'),
        array_agg(pg_relation_size(oid) / current_setting('block_size')::int), 1, 0, ''
    into census from pg_class where oid = any (regent.relations(shared.name::regclass)) and relkind = 'r';
end $$;

-- Works for a moment, and returns whether the census is complete.
create or replace function regent.continue_census(shared regent.shared, span interval default '40 ms') returns boolean
language plpgsql set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off set timezone = 'UTC'
set bytea_output = hex set datestyle = iso set intervalstyle = postgres set extra_float_digits = 3 set lc_monetary = 'C' as $$
declare
    deadline timestamptz := clock_timestamp() + span;
    census regent.census;
begin
    execute format('lock table %s in access share mode', shared.name);
    delete from regent.census where table_number = shared.number returning * into census;
    -- VACUUM FULL and the like move rows without a write.
    if not found or not census.files <@ array(select pg_relation_filenode(unnest(regent.relations(shared.name::regclass)))) then
        census := regent.begin_census(shared);
    end if;
    loop
        if census.place <= cardinality(census.relations) then census := regent.count_pages(shared, census); end if;
        if census.place > cardinality(census.relations) then census := regent.judge_tally(census); end if;
        if census.last_hash is null then return true; end if;
        exit when clock_timestamp() > deadline;
    end loop;
    insert into regent.census values (census.*);
    return false;
end $$;

-- The first rows and tombstones in a range of hashes. `copies` is null for none. A surplus ends when its shadow changes.
create or replace function regent.counted_rows(table_number int, first bytea, last bytea, most int)
returns table (hash bytea, version bigint, copies bigint) language plpgsql stable as $$
begin
    return query execute format($sql$
        select hash, coalesce(version, 0), nullif(
            coalesce(s.copies, 0) + coalesce(case when s.written_by is not distinct from u.written_by then u.copies end, 0), 0)
        from (
            select k1 as hash, regent.version(generation, vector, deleted, stamps) as version,
                events[1] as copies, xmin as written_by
            from regent.shadow_%1$s where k1 >= $1 and ($2 is null or k1 <= $2) order by k1 limit $3
        ) as s full join (
            select * from regent.surplus where table_number = %1$s and hash >= $1 and ($2 is null or hash <= $2)
            order by hash limit $3
        ) as u using (hash) order by hash limit $3$sql$, table_number) using first, last, most;
end $$;

-- For regent.scan_N. A key is a hash as a JSON string, for which release 1.0.0 would find no row. A tombstone has no
-- content, and only marks the end of a range.
create or replace function regent.scan_counted(table_number int, after jsonb, upto jsonb, most int)
returns table (key jsonb, version bigint, content bigint, is_cut boolean) language sql stable as $$
    select to_jsonb(encode(hash, 'hex')), case when copies is null then 0 else version end, copies, ordinality = most
    from regent.counted_rows(table_number, decode(concat(after ->> 0, '00'), 'hex'), decode(upto ->> 0, 'hex'), most)
        with ordinality
    where regent.has_format(3) and (copies is not null or ordinality = most)
$$;

create or replace function regent.counted_fingerprint(table_number int, key jsonb) returns jsonb language sql stable as $$
    select jsonb_build_array(coalesce(min(version), 0), min(copies))
    from decode(key ->> 0, 'hex') as wanted, regent.counted_rows(table_number, wanted, wanted, 1)
$$;
