-- What late writes have done to a table that has got a new number without a change of its values. Home keeps the states
-- of the former number, and joins late states into them. ddl/carry.sql repeats the differences under the new number.

-- Whether every region translates a row alike, and loses nothing of it.
create or replace function regent.keeps_values(change jsonb) returns boolean language sql immutable as $$
    select change -> 'dropped' = '{}' and not change @? '$.computed.*.expression'
$$;

-- The effects that give a table a new number, and all regions the rows of home. `change` is from regent.table_change.
create or replace function regent.replacement(shared regent.shared, rules jsonb, change jsonb) returns jsonb
language plpgsql as $$
declare
    ended jsonb := regent.ending(shared, 'replaced');
    begun jsonb := regent.beginning(regent.relation_of(shared.number), rules, shared.policy, false);
begin
    if change is null or shared.is_keyless and regent.keeps_values(change) then
        ended := jsonb_set(ended, array[shared.number::text, 'successor'],
            jsonb_build_object('number', (select jsonb_object_keys(begun)::int), 'change', change));
    end if;
    return jsonb_build_object('ended', ended, 'begun', begun);
end $$;

-- For a table without a key, this equals regent.hash_N.
create or replace function regent.key_hash(key_columns text[], texts jsonb) returns bytea language plpgsql stable as $$
begin
    return sha256(convert_to(array(select texts ->> name from unnest(key_columns) as name)::text, 'UTF8'));
end $$;

-- All rows and tombstones. Unlike regent.state_N, it does not need the index of the key, which may have been dropped.
create or replace function regent.all_states(shared regent.shared) returns setof jsonb language plpgsql
set enable_seqscan = off set jit = off set timezone = 'UTC' set bytea_output = hex as $$
declare
    shadow_index oid := regent.key_index(('regent.shadow_' || shared.number)::regclass);
begin
    perform regent.grant_rights(shared.number);
    return query select * from regent.as_owner(shared.name::regclass, format($sql$
        select jsonb_build_object(
            'row', texts, 'g', generation, 'v', vector, 'x', deleted, 't', stamps, 'r', records, 'o', coalesce(overwrites, '{}'))
        from (
            select regent.to_texts_%1$s(t.*) as texts, s.* from %2$s t, lateral (
                select * from regent.shadow_%1$s s where %3$s union all select * from regent.first_shadow_%1$s(t.*) limit 1) as s
            union all
            select last, * from regent.shadow_%1$s where last is not null and deleted is not null
        ) as states$sql$, shared.number, shared.name, (
            select string_agg(format('s.k%s %s t.%I', place, regent.index_operator(shadow_index, place::int, 3), name), ' and ')
            from unnest(shared.key_columns) with ordinality as key (name, place))));
end $$;

-- At home, before the numbers of a schema change end.
create or replace function regent.keep_former_rows(change jsonb) returns void language plpgsql as $$
declare
    shared regent.shared;
begin
    if change -> 'ended' = '{}' then return; end if;
    -- What home has carried over to these numbers is in no batch of its writer, so regent.note_unseen misses it.
    insert into regent.late_write (table_number, writer, batch, is_copy, state)
    select table_number, writer, batch, false, state from regent.waiting
    where change -> 'ended' ? table_number::text and state -> 'v' ?| array(select writer || '.' || number from regent.unshared)
        and batch is not null;
    for shared in
        select s.* from jsonb_each(change -> 'ended') join regent.shared s on number = key::int where value ? 'successor'
    loop
        perform regent.lock_table(shared.name);
        insert into regent.former_table
        select shared.number, shared.key_columns, shared.is_keyless, coalesce(jsonb_object_agg(name, jsonb_build_object(
            'place', coalesce(regent.stamp_place(shared, name), array_position(shared.recorded_columns, name) - 1))), '{}'),
            jsonb_array_length(shared.stamped_columns),
            (shared.number, 'old texts') in (table regent.table_trait)
        from unnest(shared.merged_columns) as name;
        if shared.is_keyless then
            execute format($sql$insert into regent.former_row
                select %1$s, k1, jsonb_build_object('g', generation, 'r', records) from regent.shadow_%1$s$sql$, shared.number);
        else
            insert into regent.former_row
            select shared.number, regent.key_hash(shared.key_columns, state -> 'row'), state
            from regent.all_states(shared) as state
            on conflict do nothing;
        end if;
    end loop;
end $$;

-- Once all regions have replayed the change, and their earlier writes are here. Any still later write is rejected.
create or replace function regent.prune_former_rows() returns void language sql as $$
    update regent.former_table set needed = regent.horizon() where needed is null;
    delete from regent.former_table
    where regent.is_stable(needed) and not exists (select from regent.late_write where table_number = number);
    delete from regent.former_row where ctid = any (array(
        select ctid from regent.former_row
        where table_number < (select coalesce(min(number), 2147483647) from regent.former_table) limit 50000));
$$;

-- The number that a table has now, and the changes since its former one ended. Null if they have changed values.
create or replace function regent.successor(inout number int, out changes jsonb[]) language plpgsql stable as $$
declare
    ending jsonb;
begin
    changes := '{}';
    loop
        select change into ending from regent.table_version where table_number = number and definition is null;
        exit when not found;
        number := ending #>> '{successor, number}';
        changes := array_remove(changes || (ending #> '{successor, change}'), 'null') || array(
            select change from regent.table_version
            where table_number = number and version > 0 and definition is not null order by version);
    end loop;
    if exists (select from unnest(changes) as change where not regent.keeps_values(change)) then number := null; end if;
end $$;

-- A row after some changes, or null if they have changed values or it does not fit them.
create or replace function regent.kept_values(shared regent.shared, texts jsonb, changes jsonb[]) returns jsonb
language plpgsql as $$
begin
    if texts is null or exists (select from unnest(changes) as change where not regent.keeps_values(change)) then
        return null;
    end if;
    return (select t.texts from regent.translate_row(shared.name::regclass, texts, changes) as t where failed = '{}');
end $$;

-- A former state with the present columns, and with all its stamps. Null if its values do not convert.
create or replace function regent.with_present_columns(
    former regent.former_table, shared regent.shared, state jsonb, changes jsonb[]
) returns jsonb language plpgsql as $$
declare
    texts jsonb := regent.kept_values(shared, nullif(state -> 'row', 'null'), changes);
    markers jsonb := (select coalesce(jsonb_object_agg(name, texts -> name), '{}') from unnest(regent.omitted(texts)) as name);
begin
    if texts is null or state -> 't' @> 'null' then return null; end if;
    texts := texts - regent.omitted(texts);
    if former.has_old_texts and not state ? 'is_exact' and not regent.has_old_texts(shared) then
        -- Its region has meant these texts for the type's own cast.
        select texts || coalesce(jsonb_object_agg(name, exact), '{}') into texts
        from unnest(regent.fields_of(shared)), regent.as_owner(shared.name::regclass,
            format('select to_jsonb(concat(($1 ->> %L)::%s))', name, full_type), texts) as exact
        where read_as is not null and texts ->> name is not null;
        state := state || '{"is_exact": true}';
    end if;
    return '{"o": {}}' || state || jsonb_build_object(
        'row', regent.with_stored_values(
            format('select regent.respelled(s, %L) from regent.shared s where number = %s', texts, shared.number))::jsonb
            || markers,
        't', regent.padded(regent.texts_in(state -> 't')::bigint[], array_fill(1::bigint, array[former.stamp_count])));
end $$;

create or replace function regent.with_record(state jsonb, name text, rule text, place int, record jsonb) returns jsonb
language sql stable as $$
    select jsonb_set(jsonb_set(state, array['r', place::text], record), array['row', name], to_jsonb(case rule
        when 'counter' then regent.total(record)::text
        when 'set' then regent.elements(record)::text
        when 'map' then regent.object(record)::text
        else (record <> '{}')::text end))
$$;

-- Joins a column with the rule max or min.
create or replace function regent.with_extreme(shared regent.shared, name text, ours jsonb, theirs jsonb) returns jsonb
language sql as $$
    select jsonb_set(ours, array['row', name], coalesce(extreme, 'null')) from regent.as_owner(shared.name::regclass, format(
        'select texts -> %1$L from jsonb_array_elements($1) as texts
        order by (regent.to_row_%2$s(texts)).%1$I %3$s nulls last limit 1',
        name, shared.number, case regent.rule_of(shared.rules, name) when 'max' then 'desc' end
    ), jsonb_build_array(ours -> 'row', theirs -> 'row')) as extreme
$$;

-- Joins two former states of one generation as regent.join_N would have. `places` is as in regent.former_table.
create or replace function regent.join_former(
    shared regent.shared, places jsonb, ours jsonb, theirs jsonb, out joined jsonb, out losses jsonb[]
) language plpgsql as $$
declare
    overwrites jsonb := regent.join_vectors(ours -> 'o', theirs -> 'o');
    name text;
    rule text;
    place int;
    winner jsonb;
    loser jsonb;
    stamp bigint;
begin
    joined := ours || jsonb_build_object('v', regent.join_vectors(ours -> 'v', theirs -> 'v'), 'o', overwrites,
        'x', regent.join_vectors(nullif(ours -> 'x', 'null'), nullif(theirs -> 'x', 'null')));
    for name, rule, place in select key, regent.rule_of(shared.rules, key), value ->> 'place' from jsonb_each(places) loop
        if rule in ('max', 'min') then
            joined := regent.with_extreme(shared, name, joined, theirs);
        elsif rule not like 'lww%' then
            joined := regent.with_record(joined, name, rule, place, case rule
                when 'counter' then (regent.join_counters(ours -> 'r' -> place, theirs -> 'r' -> place)).joined
                else regent.join_sets(ours -> 'r' -> place, ours -> 'v', theirs -> 'r' -> place, theirs -> 'v') end);
        elsif ours -> 't' -> place <> theirs -> 't' -> place then
            winner := case when ours -> 't' -> place > theirs -> 't' -> place then ours else theirs end;
            loser := case when winner = ours then theirs else ours end;
            stamp := winner -> 't' -> place;
            joined := jsonb_set(jsonb_set(joined, array['t', place::text], to_jsonb(stamp)),
                array['row', name], winner -> 'row' -> name);
            continue when regent.overwrite(overwrites, place + 1,
                (loser -> 't' -> place)::bigint, (stamp & 4095)::int) = overwrites;
            losses := losses || regent.loss('value_replaced', jsonb_build_object(name, loser -> 'row' -> name), stamp);
            joined := jsonb_set(joined, '{o}', regent.overwrite(joined -> 'o', place + 1, (loser -> 't' -> place)::bigint, 0));
        end if;
    end loop;
end $$;

-- Whether two states with the same former key are concurrent inserts that the present key tells apart.
create or replace function regent.are_rivals(shared regent.shared, places jsonb, ours jsonb, theirs jsonb) returns boolean
language plpgsql as $$
begin
    if (ours -> 'g' = theirs -> 'g') is not true or shared.is_keyless
        or regent.key_of(shared.number, ours -> 'row') = regent.key_of(shared.number, theirs -> 'row')
    then
        return false;
    end if;
    return exists (
        select from unnest((regent.join_former(shared, places, ours, theirs)).losses) as loss
        where loss -> 'lost' ?| shared.key_columns);
end $$;

-- How many rows a former state stands for.
create or replace function regent.former_copies(former regent.former_table, shared regent.shared, state jsonb) returns int
language sql immutable as $$
    select case
        when state is null then 0
        when former.is_keyless then greatest(regent.total(state -> 'r' -> 0), 0)::int
        when state -> 'x' = state -> 'v' or state -> 'x' <> 'null' and shared.policy -> 'deletes_win' = 'true' then 0
        else 1 end
$$;

-- The steps from one former state to the next. Each is {"kind", "before", "after"}. A delete has the row as its region
-- saw it in "seen".
create or replace function regent.steps_between(
    former regent.former_table, shared regent.shared, known jsonb, joined jsonb, arrived jsonb
) returns setof jsonb language plpgsql as $$
declare
    deletes int := regent.former_copies(former, shared, known);
    inserts int := regent.former_copies(former, shared, joined);
    is_same_row boolean := known -> 'g' = joined -> 'g'
        and (shared.is_keyless or regent.key_of(shared.number, known -> 'row') = regent.key_of(shared.number, joined -> 'row'));
    staying int := case when is_same_row or former.is_keyless then least(deletes, inserts) else 0 end;
begin
    if is_same_row and not former.is_keyless and deletes = 1 and known -> 'v' <> joined -> 'v' then
        return next jsonb_build_object('kind', 'update', 'before', known, 'after', joined);
        known := joined;
    end if;
    return query
        select jsonb_build_object('kind', 'delete', 'before', known, 'seen', case when is_same_row then arrived else known end)
        from generate_series(1, deletes - staying)
        union all
        select jsonb_build_object('kind', 'insert', 'after', joined, 'copy', copy)
        from generate_series(1, inserts - staying) as copy;
end $$;

-- Joins a late state into its former row, and returns the steps, each with the "hash" and "generation" of that row.
-- The kind 'unknown' means that nothing tells what the write has done.
create or replace function regent.late_steps(
    former regent.former_table, shared regent.shared, changes jsonb[], wanted bytea, arrived jsonb, writer text
) returns setof jsonb language plpgsql as $$
declare
    stored regent.former_row := (select r from regent.former_row r where (table_number, hash) = (former.number, wanted));
    known jsonb := case when former.is_keyless then arrived || (stored.state - 'row')
        else regent.with_present_columns(former, shared, stored.state, changes[stored.change_count + 1:]) end;
    joined jsonb := arrived;
    losses jsonb[];
begin
    if arrived is null or known is null and arrived -> 'x' <> 'null' and (arrived -> 'v') - writer <> '{}' then
        return next jsonb '{"kind": "unknown"}';
        return;
    elsif regent.are_rivals(shared, former.places, known, arrived) then
        return query select * from regent.late_steps(
            former, shared, changes, sha256(wanted || regent.key_hash(shared.key_columns, arrived -> 'row')), arrived, writer);
        return;
    end if;
    arrived := regent.filled(arrived, known);
    if arrived -> 'g' < known -> 'g' then
        joined := known;
    elsif arrived ? 'u' then
        return next jsonb '{"kind": "unknown"}';
        return;
    elsif arrived -> 'g' = known -> 'g' and former.is_keyless then
        joined := jsonb_set(arrived, '{r, 0}', (regent.join_counters(known -> 'r' -> 0, arrived -> 'r' -> 0)).joined);
    elsif arrived -> 'g' = known -> 'g' then
        select * into joined, losses from regent.join_former(shared, former.places, known, arrived);
    end if;
    if arrived -> 'x' = 'null' and (arrived -> 'g' < joined -> 'g' or regent.former_copies(former, shared, joined) = 0) then
        losses := array[jsonb_build_object('kind', 'row_deleted', 'lost', arrived -> 'row')];
    end if;
    -- Without a key, another region's update has made a new row of the deleted one. The new key says that it is the same.
    if former.is_keyless and not shared.is_keyless and known is not null
        and regent.total(joined -> 'r' -> 0) < least(regent.total(known -> 'r' -> 0), 0)
        and regent.row_state(shared.number, arrived -> 'row') -> 'x' = 'null'
    then
        return next jsonb '{"kind": "unknown"}';
    end if;
    perform regent.note_losses(shared.number, arrived -> 'row', losses);
    insert into regent.former_row values (former.number, wanted, joined, cardinality(changes))
    on conflict (table_number, hash) do update set state = excluded.state, change_count = excluded.change_count;
    return query select step || jsonb_build_object('hash', wanted, 'generation', stored.generation)
        from regent.steps_between(former, shared, known, joined, arrived) as step;
end $$;
