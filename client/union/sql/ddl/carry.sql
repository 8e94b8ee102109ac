-- Home carries the steps of ddl/former.sql over to the present number of their table. Each becomes a state, which all
-- regions join like any other. Its events belong to a *carrier*, such as 2.1.100007 for the writer 2.1 and that former
-- number. No client writes those, so home needs no row lock, and a new primary that repeats a batch counts nothing twice.

-- The state of a row that has the carrier's last event. It may still wait.
create or replace function regent.carried_state(shared regent.shared, texts jsonb, carrier text) returns jsonb
language plpgsql as $$
declare
    key jsonb := regent.key_of(shared.number, texts);
begin
    return (
        select state from (
            select regent.with_stored_values(format('select regent.row_state(%s, %L)', shared.number, key))::jsonb, null
            union all select state, id from regent.waiting where table_number = shared.number and state -> 'row' @> key
        ) as known (state, id)
        where state is not null
        order by state -> 'g' desc, state -> 'v' -> carrier desc nulls last, id desc nulls first limit 1);
end $$;

create or replace function regent.send_carried(shared regent.shared, late regent.late_write, state jsonb) returns void
language plpgsql as $$
declare
    attempt record := regent.try_to_join(shared.number, state, is_patient => false);
begin
    perform regent.send_copy(shared.number, state);
    insert into regent.waiting (table_number, format, state, reason, error, writer, batch)
    select shared.number, 1, state, attempt.outcome, attempt.error, late.writer, late.batch
    where attempt.outcome not in ('joined', 'known') on conflict do nothing;
end $$;

create or replace function regent.empty_state(shared regent.shared, texts jsonb, generation int) returns jsonb language sql as $$
    select '{"v": {}, "x": null, "o": {}}' || jsonb_strip_nulls(jsonb_build_object('s', nullif(shared.version, 0)))
        || jsonb_build_object('row', texts, 'g', greatest(generation, regent.first_generation(shared.number)),
            't', array_fill(0, array[jsonb_array_length(shared.stamped_columns)]),
            'r', array_fill(jsonb '{}', array[cardinality(shared.recorded_columns) + shared.is_keyless::int]))
$$;

create or replace function regent.with_event(state jsonb, carrier text) returns jsonb language sql stable as $$
    select jsonb_set(state, array['v', carrier], to_jsonb(regent.number_in(state -> 'v', carrier) + 1))
$$;

-- Adds or removes one copy of a row without a key. Returns false if the table has never had the row to remove.
create or replace function regent.carry_copy(shared regent.shared, late regent.late_write, carrier text, texts jsonb, added int)
returns boolean language plpgsql as $$
declare
    state jsonb := regent.carried_state(shared, texts, carrier);
    copies numeric := regent.total(coalesce(state -> 'r' -> 0, '{}'));
begin
    if added < 0 and state is null then return false; end if;
    if state is null or added > 0 and copies <= 0 and (state -> 'g')::int < regent.first_generation(shared.number) then
        state := regent.empty_state(shared, texts, 1);
        copies := 0;
    end if;
    state := regent.with_event(state, carrier);
    perform regent.send_carried(shared, late, state || jsonb_build_object(
        'x', case when copies + added <= 0 then state -> 'v' end,
        'r', array[regent.write_counter(state -> 'r' -> 0, added, carrier, (state -> 'v' -> carrier)::bigint)]));
    return true;
end $$;

-- The columns that a step has written keep their stamps, so a later write still wins. A column that had no stamp gets
-- one from the count of the row's events, which is below those of all clients.
create or replace function regent.with_late_values(shared regent.shared, places jsonb, state jsonb, step jsonb) returns jsonb
language plpgsql as $$
declare
    before jsonb := coalesce(step -> 'seen', step -> 'before');
    after jsonb := step -> 'after';
    low_stamp bigint := regent.stamp(0, regent.event_count(state), regent.mark(regent.timeline()));
    names text[];
    former_place int;
    replaced bigint;
begin
    for place in 0 .. jsonb_array_length(shared.stamped_columns) - 1 loop
        names := regent.texts_in(shared.stamped_columns -> place);
        former_place := places -> names[1] ->> 'place';
        continue when names = '{}' or case step ->> 'kind'
            when 'update' then after -> 't' -> former_place is not distinct from before -> 't' -> former_place
            else (select bool_and(after -> 'row' -> name = before -> 'row' -> name) from unnest(names) as name) end;
        replaced := state -> 't' -> place;
        -- regent.join_former has counted the losses among late writes.
        if replaced < low_stamp or to_jsonb(replaced) = before -> 't' -> former_place then
            state := jsonb_set(state, '{o}', regent.overwrite(state -> 'o', place + 1, replaced, 0));
        end if;
        state := jsonb_set(state, array['t', place::text], greatest(after -> 't' -> former_place, to_jsonb(low_stamp)))
            || jsonb_build_object('row',
                (state -> 'row') || (select jsonb_object_agg(name, after -> 'row' -> name) from unnest(names) as name));
    end loop;
    return state;
end $$;

-- A set, flag or map without the elements that a step has removed, and with those that it has written.
create or replace function regent.with_late_elements(record jsonb, before jsonb, after jsonb, carrier text, event jsonb)
returns jsonb language sql stable as $$
    select record - array(select key from jsonb_each(before) where not after ? key)
        || coalesce(jsonb_object_agg(key,
            jsonb_build_object(carrier, jsonb_set(regent.newest_entry(value), '{0}', event))), '{}')
    from jsonb_each(after) where value is distinct from before -> key
$$;

-- The same for the columns of all rules but lww.
create or replace function regent.with_late_records(shared regent.shared, places jsonb, state jsonb, step jsonb, carrier text)
returns jsonb language plpgsql as $$
declare
    event jsonb := state -> 'v' -> carrier;
    name text;
    rule text;
    place int;
    before jsonb;
    after jsonb;
begin
    for name, rule in select key, value from jsonb_each_text(shared.rules -> 'columns') where value not like 'lww%' loop
        place := array_position(shared.recorded_columns, name) - 1;
        before := coalesce(coalesce(step -> 'seen', step -> 'before') -> 'r' -> (places -> name ->> 'place')::int, '{}');
        after := step -> 'after' -> 'r' -> (places -> name ->> 'place')::int;
        state := case when place is null then regent.with_extreme(shared, name, state, step -> 'after')
            else regent.with_record(state, name, rule, place, case rule
                when 'counter'
                    then regent.write_counter(state -> 'r' -> place,
                        regent.total(after) - regent.total(before), carrier, event::bigint)
                else regent.with_late_elements(state -> 'r' -> place, before, after, carrier, event) end) end;
    end loop;
    return state;
end $$;

-- Returns the generation that it has written, or 0 if the key now belongs to another row.
create or replace function regent.carry_row(shared regent.shared, late regent.late_write, carrier text, places jsonb, step jsonb)
returns int language plpgsql as $$
declare
    texts jsonb := coalesce(step -> 'after', step -> 'before') -> 'row';
    state jsonb := regent.carried_state(shared, texts, carrier);
begin
    if not step ? 'before' then
        if state is not null and not regent.is_tombstone(state, shared.policy) then return 0; end if;
        state := regent.empty_state(shared, texts, (state -> 'g')::int + 1);
    elsif state is null or state -> 'g' > step -> 'generation' then
        return 0;
    end if;
    if step ? 'after' then
        state := regent.with_late_values(shared, places, regent.with_event(state, carrier), step);
        state := regent.with_late_records(shared, places, state, step, carrier);
        if regent.is_tombstone(state, shared.policy) then
            perform regent.note_losses(shared.number, texts, array[jsonb_build_object('kind', 'row_deleted', 'lost', texts)]);
        end if;
    else
        -- A late delete has seen no write of a client under this number.
        state := jsonb_set(state, '{x}', regent.join_vectors(nullif(state -> 'x', 'null'), (
            select coalesce(jsonb_object_agg(key, value), '{}') from jsonb_each(state -> 'v')
            where key = '0.0' or key like '%.%.%')));
    end if;
    perform regent.send_carried(shared, late, state);
    return state -> 'g';
end $$;

-- A step that cannot be carried over becomes a rejected write.
create or replace function regent.carry_step(former regent.former_table, shared regent.shared, step jsonb) returns void
language plpgsql as $$
declare
    late regent.late_write := (select l from regent.late_write l where id = (step ->> 'id')::uuid);
    carrier text := late.writer || '.' || former.number;
    is_carried boolean := step ->> 'kind' <> 'unknown';
    written int;
begin
    if is_carried and shared.is_keyless then
        if step ? 'before' then is_carried := regent.carry_copy(shared, late, carrier, step #> '{before, row}', -1); end if;
        if step ? 'after' and is_carried then
            perform regent.carry_copy(shared, late, carrier, step #> '{after, row}', 1);
        end if;
    elsif is_carried then
        written := regent.carry_row(shared, late, carrier, former.places, step);
        is_carried := written > 0;
        update regent.former_row set generation = written
        where (table_number, hash) = (former.number, (step ->> 'hash')::bytea) and step ? 'after' and generation <> written;
    end if;
    if is_carried then return; end if;
    if step ->> 'kind' = 'unknown' then
        perform regent.answer_ended(late);
    else
        late.state := late.state || jsonb_build_object('copy', step -> 'copy');
        perform regent.record_late(late, shared.name, shared.key_columns, coalesce(step -> 'after', step -> 'before') -> 'row',
            case when not step ? 'before' then 'insert' when step ? 'after' then 'write' else 'delete' end, null,
            'the table has got a new key meanwhile, under which home has another row');
    end if;
end $$;

-- Updates come first, then deletes, then inserts. A delete and an insert of the same present key make one step.
create or replace function regent.ordered_steps(shared regent.shared, steps jsonb[]) returns setof jsonb
language sql stable as $$
    with listed as (
        select step, kind, key, row_number() over (partition by kind, key) as copy from (
            select step, step ->> 'kind',
                regent.key_hash(shared.key_columns, coalesce(step -> 'after', step -> 'before') -> 'row')
            from unnest(steps) as step
        ) as keyed (step, kind, key)
    )
    select step from (
        select step from listed where kind in ('update', 'unknown')
        union all
        select coalesce(deleted.step || (inserted.step - 'generation'), deleted.step, inserted.step)
        from (select * from listed where kind = 'delete') as deleted
        full join (select * from listed where kind = 'insert') as inserted using (key, copy)
    ) as paired order by step ->> 'kind' <> 'update', step ? 'after', not step ? 'before'
$$;

create or replace function regent.event_count(state jsonb) returns bigint language sql immutable as $$
    select sum(value::bigint)::bigint from jsonb_each(state -> 'v')
$$;

-- Takes the late writes of one batch to one table. Those that it leaves in regent.late_write are rejected.
create or replace function regent.carry_batch(former regent.former_table, ids uuid[]) returns void language plpgsql
set timezone = 'UTC' set bytea_output = hex as $$
declare
    successor record := regent.successor(former.number);
    shared regent.shared := (select s from regent.shared s where number = successor.number);
    change jsonb;
    late record;
    steps jsonb[] := '{}';
    step jsonb;
begin
    if shared.number is null then return; end if;
    foreach change in array successor.changes loop
        former.places := (select jsonb_object_agg(coalesce(change -> 'renamed' ->> key, key), value)
            from jsonb_each(former.places));
    end loop;
    -- The last state of each row and generation covers the others.
    for late in
        select distinct on (hash, state -> 'g') id, writer, hash,
            regent.last_state(state - 's' || jsonb_build_object('row', texts)) over (partition by hash, state -> 'g'
                order by regent.event_count(state), state -> 'x' = state -> 'v') as state
        from regent.late_write,
            regent.kept_values(shared, state -> 'row', trim_array(regent.changes_since(table_number, state), 1)) as texts,
            lateral (select case when texts is null then uuid_send(id) else regent.key_hash(former.key_columns, texts) end)
                as h (hash)
        where id = any (ids) order by hash, state -> 'g', regent.event_count(state) desc, state -> 'x' = state -> 'v' desc
    loop
        for step in select * from regent.late_steps(former, shared, successor.changes, late.hash,
            regent.with_present_columns(former, shared, late.state, successor.changes), late.writer)
        loop
            steps := array_append(steps, step || jsonb_build_object('id', late.id));
        end loop;
    end loop;
    perform regent.carry_step(former, shared, next) from regent.ordered_steps(shared, steps) as next;
    delete from regent.late_write where id = any (ids);
exception
    when lock_not_available or transaction_rollback or insufficient_resources or system_error then raise;
    when others then raise warning 'late writes to table % are rejected: %', shared.name, sqlerrm;
end $$;

-- It runs in the transaction that applies a batch, before home judges its misfits, whose parents may be among these.
create or replace function regent.carry_late_writes() returns void language plpgsql as $$
declare
    part record;
begin
    if not exists (select from regent.former_table) then return; end if;
    -- Another home rejects them.
    delete from regent.former_table where not regent.is_home();
    for part in
        select f as former, ids from regent.former_table f, lateral (
            select batch, array_agg(id) as ids from regent.late_write where table_number = f.number group by writer, batch
        ) as batches order by batch, f.number
    loop
        continue when not regent.lock('regent.applied', 'try share', (part.former).number);
        perform regent.carry_batch(part.former, part.ids);
        perform regent.answer_ended(l) from regent.late_write l where id = any (part.ids);
        delete from regent.late_write where id = any (part.ids);
    end loop;
end $$;
