-- Which misfits cannot fit without which others. regent.fit_rows would learn that from PostgreSQL's errors too, but only
-- one link of a chain in each pass over all rows. A dependency that is missed here only costs such a pass.
--
-- A *move* is {"place" of its entry, "table", "key", "before", "after"}. The last two are texts, or null without a row.

-- A query for [place, key] of each row that keeps one of the moves $1 out of this unique or exclusion index.
create or replace function regent.rival_query(shared regent.shared, index pg_index) returns text language sql stable as $$
    select format($sql$
        select jsonb_build_array(move -> 'place', %s) from jsonb_array_elements($1) as move,
            lateral (select %s from (select %s from regent.to_row_%s(move -> 'after')) as t where %5$s offset 0) as "regent wanted",
            lateral (select * from %s t where %5$s and %7$s offset 0) as t$sql$,
        regent.texts_of('t', regent.with_rule(regent.fields_of(shared), 'key')),
        string_agg(format('%s as part_%s', part, place), ', '), (
            select string_agg(format('%s as %I', coalesce(pg_get_expr(adbin, adrelid), quote_ident(attname)), attname), ', ')
            from pg_attribute left join pg_attrdef on (adrelid, adnum) = (attrelid, attnum) and attgenerated <> ''
            where attrelid = index.indrelid and attnum > 0 and not attisdropped),
        shared.number, coalesce(pg_get_expr(index.indpred, index.indrelid), 'true'), regent.full_name(index.indrelid),
        string_agg(format('(%s)%s %s "regent wanted".part_%s', part, (
            select format(' collate %s.%I', collnamespace::regnamespace, collname) from pg_collation where oid = index.indcollation[place - 1]), coalesce(
            (select regent.operator(conexclop[place]) from pg_constraint where conindid = index.indexrelid and contype = 'x'),
            regent.index_operator(index.indexrelid, place, 3)), place), ' and '))
    from generate_series(1, index.indnkeyatts) as place, pg_get_indexdef(index.indexrelid, place, false) as part
$$;

-- The waiter wants a value that the row of the holder has now. `candidates` are arrays of the moves that may still fit.
create or replace function regent.value_dependencies(shared regent.shared, places jsonb, candidates jsonb[])
returns table (holder int, waiter int) language plpgsql as $$
declare
    index pg_index;
    query text;
begin
    for index in
        select i.* from pg_index i join pg_class c on c.oid = indexrelid
        where indrelid = any (regent.relations(shared.name::regclass)) and not relispartition and (indisunique or indisexclusion)
            and indisvalid and not indisprimary and not shared.rules -> 'first_claims' ? relname
    loop
        begin
            query := regent.rival_query(shared, index);
            return query select (places -> (rival ->> 1))::int, (rival -> 0)::int from unnest(candidates) as some_moves, lateral (
                select * from regent.as_owner(shared.name::regclass, query, some_moves) where num_nonnulls(index.indexprs, index.indpred) = 0
                union all
                select * from regent.as_application(shared.name::regclass, query, some_moves) where num_nonnulls(index.indexprs, index.indpred) > 0
            ) as rivals (rival);
        exception when syntax_error_or_access_rule_violation or data_exception or integrity_constraint_violation or plpgsql_error then
            null; -- the index names the whole row, or its partition has another owner
        end;
    end loop;
end $$;

-- A child needs the move that brings its parent. At home, the removal of a parent needs the moves of its children.
create or replace function regent.key_dependencies(moves jsonb[]) returns table (holder int, waiter int) language sql as $$
    with ends as materialized (
        select k.oid as id, s.number, is_parent, array(select regent.column_name(relation, unnest(columns))) as names
        from regent.shared s, regent.foreign_keys_at(regent.relations(to_regclass(s.name))) as k,
            lateral (values (false, conrelid, conkey), (true, confrelid, confkey)) as pair (is_parent, relation, columns)
        where s.number in (select (unnest(moves) -> 'table')::int) and conparentid = 0 and regent.is_enforced(k)
            and regent.root(relation) = to_regclass(s.name)
    ), changes as materialized (
        select id, is_parent, (move -> 'place')::int as place,
            array(select move -> 'before' ->> unnest(names)) as before, array(select move -> 'after' ->> unnest(names)) as after
        from unnest(moves) as move join ends on number = (move -> 'table')::int
    ), by_value as (
        select array_agg(place) filter (where is_parent and is_new) as bringing,
            array_agg(place) filter (where is_parent and not is_new) as removing,
            array_agg(place) filter (where not is_parent and is_new) as arriving,
            array_agg(place) filter (where not is_parent and not is_new) as leaving
        from changes, lateral (values (before, false), (after, true)) as version (value, is_new)
        where before <> after and array_position(value, null) is null group by id, value
    )
    select bringing[1], unnest(arriving) from by_value where cardinality(bringing) = 1 and removing is null
    union all
    select unnest(leaving), removing[1] from by_value where bringing is null and removing is not null and regent.is_home()
$$;

-- {place of an entry: the places of those that need it}
create or replace function regent.dependencies(entries jsonb[], is_out boolean[]) returns jsonb language plpgsql as $$
declare
    moves jsonb[];
begin
    moves := array(
        select jsonb_build_object('place', place, 'table', number, 'key', entry -> 1,
            'before', case when entry ->> 3 is not null then regent.row_state(number, entry -> 1) -> 'row' end,
            'after', case when not regent.is_tombstone(entry -> 2, policy) then entry -> 2 -> 'row' end)
        from unnest(entries) with ordinality as e (entry, place) join regent.shared on number = (entry -> 0)::int where not is_keyless);
    return (
        select jsonb_object_agg(holder, waiters) from (
            select holder, array_agg(waiter) as waiters from (
                select * from regent.key_dependencies(moves)
                union all
                select needed.* from (
                    select (move -> 'table')::int as number, jsonb_object_agg(move ->> 'key', move -> 'place') as places
                    from unnest(moves) as move group by 1
                ) as tables join regent.shared s using (number), regent.value_dependencies(s, places, array(
                    -- In parts, because a jsonb has at most 256 MB.
                    select jsonb_agg(wanted) from (
                        select wanted, sum(pg_column_size(wanted)) over (rows unbounded preceding) as bytes
                        from unnest(moves) as move, jsonb_delete(move, 'before') as wanted
                        where (move -> 'table')::int = number and move -> 'after' <> 'null' and not is_out[(move -> 'place')::int]
                    ) as sized group by bytes / 16000000)) as needed
            ) as pairs where holder is not null group by holder) as grouped);
exception when program_limit_exceeded then
    return null;
end $$;

-- The entries without the offenders, and without all that need one of them.
create or replace function regent.without_offenders(entries jsonb[], offenders int[]) returns jsonb[] language plpgsql as $$
declare
    is_out boolean[] := array_fill(false, array[cardinality(entries)]);
    waiters jsonb;
    waiter int;
    next int := 1;
begin
    foreach waiter in array offenders loop is_out[waiter] := true; end loop;
    -- For a few, more passes cost less.
    if cardinality(entries) - cardinality(offenders) > 4 then waiters := regent.dependencies(entries, is_out); end if;
    while next <= cardinality(offenders) loop
        for waiter in select jsonb_array_elements(waiters -> offenders[next]::text)::int loop
            continue when is_out[waiter];
            is_out[waiter] := true;
            offenders := offenders || waiter;
        end loop;
        next := next + 1;
    end loop;
    return array(select entry from unnest(entries, is_out) as e (entry, is_offender) where not is_offender);
end $$;
