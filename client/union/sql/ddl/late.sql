-- How home answers late writes: those that were made before a schema change, and that it had not seen then.

-- The states of a table that this region has written or applied, beyond the batches in `known`.
create or replace function regent.unseen_states(wanted int, known jsonb) returns table (writer text, batch bigint, is_copy boolean, state jsonb)
language sql stable as $$
    select writer, number, is_copy, jsonb_array_elements(content -> 'entries') from jsonb_each(regent.progress()) as applied, lateral (
        select distinct on (number, part) * from regent.batch
        where writer = applied.key and number > regent.number_in(known, applied.key) and number <= applied.value::bigint and table_number = wanted
    ) as parts where content ->> 'kind' = 'state'
    union all
    select regent.writer(), next, is_copy, entry.content
    from regent.outbox o, regent.entries_in(o.place, o.content) as entry, (select regent.number_in(regent.progress(), regent.writer()) + 1) as own (next)
    where table_number = wanted and kind = 'state' and next > regent.number_in(known, regent.writer())
$$;

create or replace function regent.note_unseen(wanted int, seen jsonb) returns void language sql as $$
    insert into regent.late_write (table_number, writer, batch, is_copy, state)
    select wanted, * from regent.unseen_states(wanted, seen) except select table_number, writer, batch, is_copy, state from regent.late_write where table_number = wanted
$$;

create or replace function regent.stamp_places(shared regent.shared, columns text[]) returns int[] language plpgsql immutable as $$
begin
    return array(select place::int - 1 from jsonb_array_elements(shared.stamped_columns) with ordinality as stamp (names, place) where names ?| columns);
end $$;

-- Sends a locked row with slightly higher stamps for these columns, so that home's values replace what others have computed.
create or replace function regent.restamp(shared regent.shared, key jsonb, columns text[]) returns void language plpgsql set enable_seqscan = off set jit = off as $$
declare
    state jsonb := regent.row_state(shared.number, key);
begin
    if state is null then return; end if;
    state := regent.reverted(shared, state, state, regent.stamp_places(shared, columns));
    perform regent.join_state(shared.number, state), regent.send_copy(shared.number, state);
end $$;

-- The dropped columns to which a late write has given a value. Null is one too, except in a new row.
create or replace function regent.dropped_writes(late regent.late_write, lost jsonb) returns text[] language plpgsql
set plan_cache_mode = force_generic_plan as $$
begin
    if lost = '{}' then return null; end if;
    return (
        select array_agg(key) from unnest(regent.net_changes(late.table_number, late.state)) as change, jsonb_each_text(change -> 'dropped'),
            lateral (select (late.state -> 't' ->> value::int)::bigint) as written (stamp)
        where (lost -> (key || ' (dropped)') <> 'null' or value is not null and late.known_stamps is distinct from '[]'
                and late.state -> 'v' <> jsonb_build_object(late.writer, 1))
            and jsonb_typeof(lost -> (key || ' (dropped)')) is distinct from 'object'
            and late.state -> 'x' <> late.state -> 'v' and (value is null
            or regent.region_of_stamp(stamp) = regent.region_of(late.writer) and stamp > coalesce((late.known_stamps ->> value::int)::bigint, 1)));
end $$;

-- Covers a state whose `failed` columns do not convert. An existing row keeps its values for those, and takes the others.
-- Returns 'insert' or 'update' if that undoes a write.
create or replace function regent.undo_conversion(shared regent.shared, late regent.late_write, state jsonb, failed text[]) returns text language plpgsql as $$
declare
    present jsonb := regent.row_state(shared.number, state -> 'row');
    places int[] := regent.stamp_places(shared, failed);
    is_lost boolean;
begin
    if present -> 'g' > state -> 'g' then return null; end if;
    state := state || jsonb_build_object('t', regent.padded(regent.texts_in(state -> 't')::bigint[], array_fill(1::bigint, array[jsonb_array_length(shared.stamped_columns)])));
    if regent.lock_row(shared.number, state -> 'row') is null then
        perform regent.undo_insert(shared, regent.merged_state(shared.number, state -> 'row', array[state]));
        return 'insert';
    end if;
    is_lost := exists (select from unnest(failed) as name, regent.stamp_place(shared, name) as place
        where state -> 't' -> place > present -> 't' -> place or present -> 'row' -> name = 'null'
            -- A partial state also fails for a column that it has not written, if its expression reads an omitted one.
            and (not state ? 'u' or state -> 't' -> place > coalesce(late.known_stamps -> place, '1')));
    state := regent.reverted(shared, state, present, places);
    insert into regent.waiting (table_number, format, state, reason, writer, batch) values (shared.number, 1, state, 'misfit', late.writer, late.batch) on conflict do nothing;
    perform regent.send_copy(shared.number, state), regent.settle_batch(late.writer, late.batch);
    return case when is_lost then 'update' end;
end $$;

-- Every home that answers the same write makes the same record.
create or replace function regent.record_late(late regent.late_write, table_name text, key_columns text[], texts jsonb, operation text, columns text[], reason text)
returns void language sql as $$
    with recorded as (
        insert into regent.rejection (id, case_id, rejected_at, table_number, table_name, key, operation, rejected_row, columns, region, reason, version)
        select id, id, clock_timestamp(), coalesce(number, late.table_number), table_name,
            (select coalesce(jsonb_object_agg(name, texts -> name), '{}') from unnest(key_columns) as name), operation, texts, columns, regent.region_of(late.writer), reason,
            coalesce(version, 0)
        from (select left(encode(sha256(convert_to(concat(late.table_number, late.state, reason), 'UTF8')), 'hex'), 32)::uuid) as hashed (id)
        left join (select number, version from regent.shared where name = table_name) as present on true where not late.is_copy and operation is not null
        on conflict do nothing returning rejection
    )
    select count(regent.send_rejection(rejection)) from recorded
$$;

-- Without a key, other copies of a deleted row may be left.
create or replace function regent.is_delete(state jsonb) returns boolean language sql immutable as $$
    select state -> 'x' = state -> 'v' or state ? 'd'
$$;

-- Without a key, a state may add or remove several copies of its row. Each gets a record of its own.
create or replace function regent.single_writes(late regent.late_write) returns setof regent.late_write language plpgsql as $$
declare
    added int := late.state -> 'added';
begin
    if added is null then return next late; end if;
    for copy in 1 .. coalesce(abs(added), 0) loop
        late.state := late.state - '{added, d}'::text[]
            || jsonb_strip_nulls(jsonb_build_object('copy', nullif(copy, 1), 'd', nullif(added < 0, false)));
        return next late;
    end loop;
end $$;

-- A deleted row is still there if its partition has become a table of its own.
create or replace function regent.answer_detached(late regent.late_write) returns void language plpgsql as $$
begin
    perform regent.record_late(late, s.name, s.key_columns, texts, 'delete', null, 'its partition was detached meanwhile')
    from regent.table_version v join regent.schema_change c using (version)
        join regent.shared s on c.content -> 'begun' ? s.number::text,
        regent.translate_row(s.name::regclass, late.state -> 'row', array(
            select change from regent.table_version e where e.table_number = s.number and e.version > 0
                or e.table_number = v.table_number and e.version between coalesce((late.state -> 's')::int, 0) + 1 and v.version
            order by e.version))
    where v.table_number = late.table_number and case
        when v.version > coalesce((late.state -> 's')::int, 0) and v.change -> 'has_lost_partition' = 'true'
        then regent.lock_row(s.number, regent.key_of(s.number, texts)) is not null end;
end $$;

create or replace function regent.answer_ended(late regent.late_write) returns void language plpgsql as $$
declare
    changes jsonb[] := regent.changes_since(late.table_number, late.state);
    ending jsonb := changes[cardinality(changes)];
    successor regclass := case when ending ->> 'fate' = 'replaced' then to_regclass(ending ->> 'name') end;
    is_delete boolean := regent.is_delete(late.state);
    written jsonb := late.state -> 'row';
begin
    if late.state ? 'added' then
        perform regent.answer_ended(single) from regent.single_writes(late) as single;
        return;
    end if;
    -- The rows of a local table stay in their region, which records them if the table is shared again.
    if ending ->> 'fate' = 'local' and not is_delete then return; end if;
    if successor is not null then select texts || lost into written from regent.translate_row(successor, written, trim_array(changes, 1)); end if;
    perform regent.record_late(late, ending ->> 'name', coalesce(regent.key_columns(successor), regent.texts_in(ending -> 'key')), written,
        case when is_delete then 'delete' else 'write' end, null,
        case ending ->> 'fate' when 'dropped' then 'the table was dropped meanwhile' when 'local' then 'the table became local meanwhile'
            else 'the key or the rules of the table were changed meanwhile' end
        || case when ending ? 'successor' and late.table_number not in (select number from regent.former_table)
            then '. Compare it with the table: an earlier primary of home may have applied it' else '' end);
end $$;

-- A state that did not convert was left out. A change before its answer can make it convert, and then the regions that
-- get it afterwards join it. So home joins it too, unless the row may have been deleted and swept since.
create or replace function regent.join_left_out(late regent.late_write, state jsonb) returns boolean language plpgsql as $$
declare
    present jsonb := regent.row_state(late.table_number, state -> 'row');
    part regent.batch;
begin
    if present -> 'g' > state -> 'g' or present -> 'g' = state -> 'g' and regent.covers(present -> 'v', state -> 'v')
        or late.batch <= regent.number_in((select gone from regent.retention), late.writer)
    then
        return false;
    end if;
    select late.table_number, late.writer, late.batch into part.table_number, part.writer, part.number;
    perform regent.apply_in_sql(part, jsonb_build_array(state)), regent.settle_after(late.writer, late.batch);
    return true;
end $$;

-- Returns false while a state of the row waits, which may bring values that this region has computed.
create or replace function regent.answer_translated(late regent.late_write, translation jsonb) returns boolean language plpgsql as $$
declare
    shared regent.shared := (select s from regent.shared s where number = late.table_number);
    translated record;
    key jsonb;
    texts jsonb;
begin
    select * into translated from jsonb_to_record(translation) as t (state jsonb, computed text[], failed text[], lost jsonb);
    texts := (translated.state -> 'row') || translated.lost;
    key := regent.key_of(shared.number, translated.state -> 'row');
    perform regent.lock_row(shared.number, key);
    -- A partial state may itself wait for the answer to a value that does not convert.
    if exists (select from regent.waiting where table_number = shared.number and state -> 'row' @> key
        and not (state ? 'u' and reason = 'row' and translated.failed <> '{}'))
    then
        return false;
    end if;
    if translated.failed <> '{}' then
        perform regent.record_late(late, shared.name, shared.key_columns, texts - array(select jsonb_object_keys(translated.lost - translated.failed)), operation,
            case operation when 'update' then translated.failed end, format('the value of column %s does not convert to its new type', array_to_string(translated.failed, ', ')))
        from regent.undo_conversion(shared, late, translated.state, translated.failed) as operation;
        if exists (select from regent.waiting where table_number = shared.number and state -> 'row' @> key) then return false; end if;
    -- The rows of a lost partition leave no tombstones.
    elsif translation @> '{"has_computed": true, "has_lost_partition": false}' then
        -- A partial state can be given up, and must not be joined again then.
        if regent.join_left_out(late, translated.state) and not translated.state ? 'u' then
            if exists (select from regent.waiting where table_number = shared.number and state -> 'row' @> key) then return false; end if;
        end if;
    end if;
    perform regent.record_late(late, shared.name, shared.key_columns, texts, 'update', array(select unnest(names) || ' (dropped)'),
        format('column %s was dropped meanwhile', array_to_string(names, ', ')))
    from regent.dropped_writes(late, translated.lost) as names where names is not null;
    -- Also if the computed column is gone: a region that could not convert its value has left the whole state to home.
    if translation -> 'has_computed' = 'true' then perform regent.restamp(shared, key, translated.computed); end if;
    perform regent.answer_detached(single) from regent.single_writes(late) as single where regent.is_delete(single.state);
    return true;
end $$;

create or replace function regent.answer_late_write(late regent.late_write) returns boolean language plpgsql as $$
declare
    changes jsonb[];
    translation jsonb;
begin
    if not exists (select from regent.shared where number = late.table_number) then
        perform regent.answer_ended(late);
        return true;
    end if;
    -- Domains must check the converted values, so the translation comes first.
    changes := regent.net_changes(late.table_number, late.state);
    translation := to_jsonb(regent.translate_with(changes, late.table_number, late.state))
        || jsonb_build_object('has_computed', changes[cardinality(changes)] -> 'has_computed',
            'has_lost_partition', changes[cardinality(changes)] @> '{"has_lost_partition": true}');
    -- A domain rarely refuses a stored value, and a direct call spares printing and parsing both states.
    begin
        return regent.answer_translated(late, translation);
    exception when check_violation or not_null_violation then
        return regent.with_stored_values(format('select regent.answer_translated(%L, %L)', late, translation));
    end;
end $$;

-- Takes back the copies that a waiting state adds of a row with a former name in it. The table has no key.
create or replace function regent.reject_former_name(stuck regent.waiting, shared regent.shared) returns void
language plpgsql as $$
declare
    texts jsonb := stuck.state -> 'row';
    copies numeric := regent.total(coalesce(regent.row_state(shared.number, texts) -> 'r' -> 0, '{}'));
begin
    if copies > 0 or not regent.names_missing_object(shared, texts) then return; end if;
    execute format('select regent.join_%s($1, is_lifted => true)', shared.number) using stuck.state;
    copies := regent.total(regent.row_state(shared.number, texts) -> 'r' -> 0);
    perform regent.record_late(row(null, shared.number, stuck.writer, 0, false, jsonb_build_array(stuck.state, copy), null),
        shared.name, shared.key_columns, texts, 'insert', null, 'it names an object that was renamed or dropped meanwhile')
    from generate_series(1, copies) as copy;
    execute format('select regent.write_%s($1, 0)', shared.number) using texts;
    delete from regent.waiting where id = stuck.id;
end $$;

create or replace function regent.reject_former_names() returns void language plpgsql as $$
declare
    shared regent.shared;
begin
    for shared in select * from regent.keyless_tables_with_names() where regent.has_format(3) loop
        continue when not regent.lock('regent.applied', 'try share', shared.number) or not regent.lock('regent.waiting', 'try');
        perform regent.reject_former_name(w, shared) from regent.waiting as w where id = any (array(
            select id from regent.waiting where table_number = shared.number and reason = 'error' order by tried_at limit 200));
    end loop;
exception when others then
    -- This must not stop the applier. The states keep waiting, and the status shows them.
    null;
end $$;

-- Writes whose rows have waiting states pile up while home may not reject. They must not take the applier's time, which
-- is what ends that. So a call tries ten of them, and the next one continues behind those.
create or replace function regent.answer_late_writes() returns void language plpgsql set lock_timeout = '5ms' as $$
declare
    late regent.late_write;
    deadline timestamptz := clock_timestamp() + interval '200 ms';
    passed int := coalesce((select (regent.recall('late') -> 'passed')::int from regent.waiting limit 1), 0);
    postponed int := 0;
begin
    perform regent.carry_late_writes();
    if exists (select from regent.waiting where reason = 'error') then perform regent.reject_former_names(); end if;
    for late in
        select * from regent.late_write where table_number not in (select number from regent.former_table) order by batch offset passed
    loop
        continue when not regent.lock('regent.applied', 'try share', late.table_number);
        begin
            if regent.answer_late_write(late) then
                delete from regent.late_write where id = late.id;
            else
                postponed := postponed + 1;
            end if;
        exception
            when lock_not_available or deadlock_detected then null;
            when others then
                -- This must not stop the applier.
                perform regent.record_late(late, name, key_columns, late.state -> 'row',
                    case when regent.is_delete(late.state) then 'delete' else 'update' end, null, 'it cannot be translated: ' || sqlerrm)
                from regent.shared where number = late.table_number;
                delete from regent.late_write where id = late.id;
        end;
        if postponed = 10 or clock_timestamp() > deadline then
            perform regent.remember('late', jsonb_build_object('passed', passed + postponed));
            return;
        end if;
    end loop;
    perform regent.remember('late', '{}');
end $$;

-- A batch is pruned only long after home has applied it.
create or replace function regent.prune_late_writes() returns void language sql as $$
    delete from regent.late_write l where not regent.is_home() and batch <= regent.number_in((select regent.progress()), writer)
        and not exists (select from regent.batch b where (b.writer, b.number) = (l.writer, l.batch))
$$;
