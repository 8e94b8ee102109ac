-- How home undoes a write that does not fit: it covers it with a higher state, and records it in the same transaction.

create or replace view regent.rejected_writes as
select case_id, rejected_at, table_name, key, operation, rejected_row, columns, region, reason, resolution from regent.rejection;

-- A misfit may only lack a state that waits, or a row of a table that is being copied.
create or replace function regent.may_reject() returns boolean language plpgsql stable as $$
begin
    if regent.acts_as_home() is not true then return false; end if;
    return not exists (select from regent.waiting where reason in ('lock', 'unknown')) and not exists (select from regent.owed_copy)
        and not exists (select from regent.acknowledgements where acknowledgement -> 'is_copying' = 'true')
        and not exists (
            select from regent.acknowledgements n join regent.batch b using (writer)
            where b.number > (select coalesce(max(number), 0) from regent.applied where writer = n.writer) and is_copy);
end $$;

create or replace function regent.send_copy(table_number int, state jsonb) returns void language plpgsql as $$
begin
    insert into regent.outgoing (sender, kind, writer, table_number, content, is_copy) values (regent.region(), 'state', regent.writer(), table_number, state, true);
end $$;

-- Two primaries of home may resolve one case differently. Then it counts as restored, because its rows are back.
create or replace function regent.keep_rejection(entry jsonb) returns void language sql as $$
    insert into regent.rejection select * from jsonb_populate_record(null::regent.rejection, entry)
    on conflict (id) do update set resolution = greatest(rejection.resolution, excluded.resolution), successor = coalesce(rejection.successor, excluded.successor),
        (rejected_at, rejected_row, kept_row, version) = (
            values (rejection.rejected_at, rejection.rejected_row, rejection.kept_row, rejection.version),
                (excluded.rejected_at, excluded.rejected_row, excluded.kept_row, excluded.version) order by 1 desc limit 1)
$$;

create or replace function regent.send_rejection(rejection regent.rejection) returns void language plpgsql as $$
begin
    insert into regent.outgoing (sender, kind, writer, content) values (regent.region(), 'rejection', regent.writer(), to_jsonb(rejection));
end $$;

-- `merged` with the values of `present` at these places. They are stamped just high enough, so that any later write wins.
create or replace function regent.reverted(shared regent.shared, merged jsonb, present jsonb, places int[]) returns jsonb language plpgsql stable as $$
declare
    mark int := regent.mark(regent.timeline());
    place int;
    stamp bigint;
begin
    foreach place in array places loop
        stamp := merged -> 't' -> place;
        merged := jsonb_set(merged, array['t', place::text], to_jsonb(regent.stamp(stamp, 0, mark))) || jsonb_build_object(
            'o', regent.overwrite(regent.overwrite(merged -> 'o', place + 1, stamp, mark), place + 1, (present -> 't' -> place)::bigint, mark),
            'row', (merged -> 'row')
                || (select jsonb_object_agg(name, present -> 'row' -> name) from jsonb_array_elements_text(shared.stamped_columns -> place) as name));
    end loop;
    return merged;
end $$;

-- Takes back one stamp if that is enough, and otherwise all. Returns the resulting row, or null if neither fits.
create or replace function regent.undo_update(shared regent.shared, merged jsonb, present jsonb) returns jsonb language plpgsql as $$
declare
    changed int[] := array(
        select place from generate_series(0, jsonb_array_length(merged -> 't') - 1) as place where merged -> 't' -> place <> present -> 't' -> place);
    places int[];
    state jsonb;
begin
    for places in select array[place] from unnest(changed) as place union all select changed loop
        state := regent.reverted(shared, merged, present, places);
        continue when (regent.try_to_fit(shared.number, state)).error is not null;
        perform regent.send_copy(shared.number, state);
        return state -> 'row';
    end loop;
    return null;
end $$;

-- The first tombstone tells which writes home has seen. The second one ends a row that is still being written.
create or replace function regent.undo_insert(shared regent.shared, merged jsonb) returns void language plpgsql as $$
declare
    tombstones jsonb[] := array[merged || jsonb_build_object('x', merged -> 'v')];
    state jsonb;
begin
    if shared.policy -> 'deletes_win' = 'false' then
        tombstones := tombstones || (merged || '{"v": {}, "x": {}, "o": {}}' || jsonb_build_object('g', (merged -> 'g')::int + 1,
            't', array_fill(0, array[jsonb_array_length(merged -> 't')]), 'r', array_fill(jsonb '{}', array[jsonb_array_length(merged -> 'r')])));
    end if;
    foreach state in array tombstones loop
        perform regent.join_state(shared.number, state);
        perform regent.send_copy(shared.number, state);
    end loop;
end $$;

-- Undoes the misfits of one row, and completes their record.
create or replace function regent.undo(inout rejection regent.rejection, merged jsonb, has_row boolean) language plpgsql as $$
declare
    shared regent.shared := (select s from regent.shared s where number = rejection.table_number);
    present jsonb;
    kept jsonb;
begin
    rejection.table_name := shared.name;
    rejection.rejected_row := merged -> 'row';
    rejection.generation := merged -> 'g';
    rejection.version := shared.version;
    if shared.is_keyless then
        rejection.operation := case when merged -> 'x' = 'null' then 'insert' else 'delete' end;
        execute format('select regent.join_%1$s($1, is_lifted => true), regent.write_%1$s($1 -> ''row'', 0)', shared.number) using merged;
        return;
    end if;
    rejection.operation := case
        when not has_row then 'insert'
        when merged -> 'x' = merged -> 'v' or merged -> 'x' <> 'null' and shared.policy -> 'deletes_win' = 'true' then 'delete'
        else 'update' end;
    if not has_row then
        perform regent.undo_insert(shared, merged);
        return;
    end if;
    execute format('select regent.state_%s($1)', shared.number) into present using rejection.key;
    if rejection.operation = 'update' and merged -> 'g' = present -> 'g' then kept := regent.undo_update(shared, merged, present); end if;
    if kept is null then execute format('select regent.renew_%s($1, $2)', shared.number) using rejection.key, (merged -> 'g')::int; end if;
    rejection.kept_row := coalesce(kept, present -> 'row');
    rejection.columns := array(select key from jsonb_each(merged -> 'row') where value <> rejection.kept_row -> key order by key);
end $$;

-- Moves the cases of these new rejections into those of the parents that they lack. A child can come before its parent.
create or replace function regent.join_cases(children uuid[], parents jsonb[]) returns void language plpgsql as $$
declare
    -- {case: [the case that is so many steps above it, the lowest on the way]}
    links jsonb := (
        select jsonb_object_agg(child, array[case_id, child]) from unnest(children, parents) as lack (child, parent), lateral (
            select case_id from regent.rejection
            where table_name = parent ->> 'table' and rejected_row @> (parent -> 'row') and resolution is null and operation <> 'delete'
            order by rejected_at desc limit 1) as of_parent);
    steps bigint := 1;
    link record;
begin
    while steps < cardinality(children) loop
        links := (
            select jsonb_object_agg(key, array[coalesce(links -> (value ->> 0) ->> 0, value ->> 0), least(value ->> 1, links -> (value ->> 0) ->> 1)])
            from jsonb_each(links));
        steps := steps * 2;
    end loop;
    -- A case that still has a link is on a cycle, whose lowest one stands for all.
    for link in select key::uuid as child, coalesce(links -> (value ->> 0) ->> 1, value ->> 0)::uuid as top from jsonb_each(links) loop
        update regent.rejection set case_id = link.top where case_id = link.child;
    end loop;
end $$;

create or replace function regent.reject_misfits() returns void language plpgsql set regent_union.is_rejecting = 'on' as $$
declare
    misfit record;
    rejection regent.rejection;
    has_row boolean;
    merged jsonb;
    parent jsonb;
    children uuid[];
    parents jsonb[];
    ids uuid[];
    copies int;
begin
    for misfit in select * from regent.misfits() loop
        has_row := regent.lock_row(misfit.table_number, misfit.key) is not null;
        merged := regent.merged_state(misfit.table_number, misfit.key, misfit.states);
        rejection := null;
        select * into rejection.reason, parent, rejection.constraint_name from regent.try_to_fit(misfit.table_number, merged);
        continue when rejection.constraint_name is null; -- it is a claim, or has needed what an earlier verdict has let pass
        rejection.id := gen_random_uuid();
        rejection.case_id := rejection.id;
        rejection.rejected_at := clock_timestamp();
        rejection.table_number := misfit.table_number;
        rejection.key := misfit.key;
        rejection.region := misfit.region;
        select regent.total(case when is_keyless then merged -> 'r' -> 0 end) - regent.total(coalesce(regent.row_state(number, misfit.key) -> 'r' -> 0, '{}')) into copies
        from regent.shared where number = misfit.table_number and is_keyless;
        rejection := regent.undo(rejection, merged, has_row);
        for copy in 1 .. greatest(copies, 1) loop
            insert into regent.rejection values (rejection.*);
            ids := ids || rejection.id;
            rejection.id := gen_random_uuid();
        end loop;
        continue when parent is null;
        children := children || rejection.case_id;
        parents := parents || parent;
    end loop;
    perform regent.join_cases(children, parents);
    perform regent.send_rejection(r) from regent.rejection r where id = any (ids);
    perform regent.merge_new_rejections(ids);
end $$;

-- A write that was made before its region heard of the rejection belongs to the same record.
create or replace function regent.amend_rejection(number int, texts jsonb, written_generation int) returns void language sql as $$
    with amended as (
        update regent.rejection r set rejected_row = texts, rejected_at = greatest(clock_timestamp(), rejected_at + '1 us'),
            version = (select version from regent.shared s where s.number = $1)
        where regent.is_home() and resolution is null and rejected_row @> regent.key_of(number, texts)
            and (table_number, operation, generation) = (number, 'insert', written_generation) returning r
    )
    select regent.send_rejection(r) from amended
$$;

-- Records a state that has no table to go to. Every region that does so gives it the same id.
create or replace function regent.record_lost(table_number int, table_name text, state jsonb, region int, reason text) returns void language sql as $$
    with recorded as (
        insert into regent.rejection as r (id, case_id, rejected_at, table_number, table_name, key, operation, rejected_row, region, reason, version)
        select id, id, clock_timestamp(), $1, $2, coalesce(regent.key_of($1, state -> 'row'),
                (select jsonb_object_agg(part, state -> 'row' -> part) from regent.unshared, unnest(key_columns) as part where number = $1), '{}'),
            case when state -> 'x' = state -> 'v' then 'delete' else 'write' end,
            -- A large value that the state omits must not be restored as null.
            case when state -> 't' @> 'null' then jsonb_strip_nulls(state -> 'row') else coalesce(state -> 'row', '{}') end, $4, $5, coalesce((state -> 's')::int, 0)
        from (select left(encode(sha256(convert_to($1 || state::text, 'UTF8')), 'hex'), 32)::uuid) as hashed (id) on conflict do nothing returning r
    )
    select regent.send_rejection(r) from recorded where regent.has_batches()
$$;
