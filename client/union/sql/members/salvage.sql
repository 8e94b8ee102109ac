-- What a removed region has written and no member has. It becomes rejected writes at home, one for each row.

-- Records and sends a rejected write that is a case by itself. Returns false if `identity` was recorded before.
create or replace function regent.record_case(identity jsonb, fields jsonb) returns boolean language plpgsql as $$
declare
    rejection regent.rejection := jsonb_populate_record(null::regent.rejection, fields);
begin
    rejection.id := left(encode(sha256(convert_to(identity::text, 'UTF8')), 'hex'), 32);
    rejection.case_id := rejection.id;
    rejection.version := coalesce(rejection.version, (select version from regent.shared where number = rejection.table_number), 0);
    rejection.rejected_at := clock_timestamp();
    insert into regent.rejection values (rejection.*) on conflict do nothing;
    if not found then return false; end if;
    perform regent.send_rejection(rejection);
    return true;
end $$;

-- Null if there is no such row, or if the table has another key by now.
create or replace function regent.present_state(table_number int, key jsonb, out state jsonb) language plpgsql as $$
begin
    execute format('select regent.state_%s($1)', table_number) into state using key;
exception when undefined_function or data_exception or integrity_constraint_violation then
    null;
end $$;

create or replace function regent.is_tombstone(state jsonb, policy jsonb) returns boolean language sql immutable as $$
    select (state -> 'x' = state -> 'v' or state -> 'x' <> 'null' and policy -> 'deletes_win' = 'true') is true
$$;

-- The entries of this region beyond that progress. `place` is their order. If batches were pruned early, the kind 'row'
-- has every row that they may have held. A tombstone does not say who has deleted it.
create or replace function regent.entries_beyond(progress jsonb) returns table (place bigint[], kind text, table_number int, entry jsonb) language plpgsql stable as $$
#variable_conflict use_column
begin
    return query
    select array[0, split_part(writer, '.', 2)::bigint, number, part, ordinality], kind, table_number, entry from (
        select *, content ->> 'kind' as kind from regent.batch
        where regent.region_of(writer) = regent.region() and number > regent.number_in(progress, writer) and not is_copy offset 0
    ) as parts, jsonb_array_elements(content -> 'entries') with ordinality as listed (entry)
    union all
    select array[1, unsent.place], kind, table_number, unsent.content from regent.outbox o, regent.entries_in(o.place, o.content) as unsent where not is_copy;
    if (select pruned_early is null from regent.retention) then return; end if;
    return query select array[-1, number]::bigint[], 'row', number, state
    from regent.shared, regent.table_keys(number) as key, regent.present_state(number, key) as state
    where regent.has_unseen_write(state -> 'v', null) or state -> 'x' <> 'null';
end $$;

-- For the removed region, with the progress of home. Returns pages of about 250 kB for regent.salvage.
create or replace function regent.unsent_writes(progress jsonb) returns setof jsonb language plpgsql strict security definer
set search_path = pg_catalog, pg_temp set datestyle = iso set intervalstyle = postgres set extra_float_digits = 3 set lc_monetary = 'C'
set timezone = 'UTC' set bytea_output = hex set jit = off as $$
declare
    -- {table: the last schema change that has made or changed it}
    histories jsonb := (
        select jsonb_object_agg(number, jsonb_build_array(c.version, writer) order by c.version)
        from regent.shared s join regent.schema_change c on c.version = s.version or content -> 'begun' ? number::text);
begin
    perform regent.require_replication_role();
    if not regent.has_batches() then
        raise exception 'this region was removed before it sent batches' using errcode = 'feature_not_supported', hint = 'Its latest writes are in regent.journal.';
    elsif (select state <> 'removed' from regent.membership) then
        raise exception 'this region does not know yet that it was removed' using errcode = 'object_not_in_prerequisite_state', hint = 'Start its agent.';
    end if;
    return query with newest as (
        select distinct on (table_number, identity) min(place) over (partition by table_number, identity) as first_place, kind, table_number, key, entry
        from regent.entries_beyond(progress), regent.key_of(table_number, entry -> 'row') as key,
            coalesce(case when key = jsonb_strip_nulls(key) then key end, entry) as identity
        where kind in ('state', 'row', 'rejection', 'schema') order by table_number, identity, place desc
    ), items as materialized (
        -- A sent state may omit large values.
        select first_place, jsonb_build_object('kind', kind, 'table_number', table_number, 'key', coalesce(key, '{}'),
            'table_name', coalesce((select name from regent.shared where number = table_number), 'a dropped table'),
            'history', histories -> table_number::text,
            'entry', coalesce(case when key is not null then regent.present_state(table_number, key) end, entry)) as item
        from newest
    )
    select jsonb_build_object('union', (select union_id from regent.membership), 'region', regent.region(), 'items', jsonb_agg(item order by first_place))
    from (select *, sum(length(item::text)) over (order by first_place) >> 18 as page from items) as sized group by page order by page;
end $$;
revoke all on function regent.unsent_writes from public;

-- The counters of `present` with the changes of one region. Two removed regions may have each other's, which must count once.
create or replace function regent.counters_with(shared regent.shared, present jsonb, merged jsonb, region int) returns jsonb language sql stable as $$
    select coalesce(jsonb_object_agg(name, ((merged -> 'row' ->> name)::numeric - regent.total(joined) + regent.total(present -> 'r' -> (place::int - 1) || own))::text), '{}')
    from unnest(shared.recorded_columns) with ordinality as record (name, place), jsonb_array_element(merged -> 'r', place::int - 1) as joined,
        lateral (select coalesce(jsonb_object_agg(key, value), '{}') from jsonb_each(joined) where starts_with(key, region || '.')) as written (own)
    where regent.rule_of(shared.rules, name) = 'counter'
$$;

-- What a state would do to the row as it is here: {operation, rejected_row, kept_row, columns, copies}, or null for nothing.
create or replace function regent.effect_of(shared regent.shared, key jsonb, state jsonb, region int) returns jsonb language plpgsql as $$
declare
    present jsonb := regent.present_state(shared.number, key);
    has_row boolean := present is not null and not regent.is_tombstone(present, shared.policy);
    merged jsonb;
    copies numeric;
begin
    state := regent.filled(state, present);
    merged := state -> 'row';
    if state ? 'u' then return jsonb_build_object('operation', 'write', 'rejected_row', merged); end if;
    if shared.is_keyless then
        copies := greatest(regent.total(regent.merged_state(shared.number, key, array[state]) -> 'r' -> 0), 0) - greatest(regent.total(coalesce(present -> 'r' -> 0, '{}')), 0);
        return case when copies <> 0 then
            jsonb_build_object('operation', case when copies > 0 then 'insert' else 'delete' end, 'rejected_row', merged, 'copies', abs(copies)::int) end;
    elsif regent.is_tombstone(state, shared.policy) then
        return case when has_row then jsonb_build_object('operation', 'delete', 'rejected_row', merged) end;
    elsif not has_row then
        return jsonb_build_object('operation', 'insert', 'rejected_row', merged);
    elsif state -> 'g' = present -> 'g' then
        merged := regent.merged_state(shared.number, key, array[state]);
        merged := merged -> 'row' || regent.counters_with(shared, present, merged, region);
    end if;
    if merged = present -> 'row' and merged = state -> 'row' then return null; end if;
    -- A value that a later write has beaten stays on record, but is not among the columns that would be restored.
    return (
        select jsonb_build_object('operation', 'update', 'rejected_row', state -> 'row' || coalesce(jsonb_object_agg(name, value), '{}'),
            'kept_row', case when state -> 'g' = present -> 'g' then present -> 'row' end, 'columns', coalesce(array_agg(name order by name), '{}'))
        from jsonb_each(merged) as field (name, value) where value <> present -> 'row' -> name);
end $$;

-- Whether a state has a delete, or a write of that region, which the present one does not show.
create or replace function regent.has_news(state jsonb, present jsonb, region int) returns boolean language sql stable as $$
    select case when state -> 'g' = present -> 'g' then
        state -> 'x' <> 'null' and regent.covers(nullif(present -> 'x', 'null'), nullif(state -> 'x', 'null')) is not true
            or exists (select from jsonb_each(state -> 'v') where regent.region_of(key) = region and value::bigint > regent.number_in(present -> 'v', key))
        else (state -> 'g' < present -> 'g' and state -> 'x' = state -> 'v') is not true end
$$;

-- The fields of the rejected write for a state, or null. One that does not convert whole is kept as it was written.
create or replace function regent.salvaged_state(item jsonb, region int) returns jsonb language plpgsql as $$
declare
    -- A former home may have made tables and versions whose numbers mean something else here.
    shared regent.shared := (
        select s from regent.shared s where number = (item -> 'table_number')::int and item -> 'key' <> '{}'
            and (item -> 'history' = 'null' or item -> 'history' in (select jsonb_build_array(version, writer) from regent.schema_change)));
    state jsonb := item -> 'entry';
    translated record;
begin
    if shared.version > coalesce((state -> 's')::int, 0) then
        translated := regent.translate_state(shared.number, state);
        if translated.failed = '{}' and translated.lost = '{}' then state := translated.state; end if;
    end if;
    if shared.version is distinct from coalesce((state -> 's')::int, 0) then
        return item || jsonb_build_object('table_number', 0, 'rejected_row', state -> 'row',
            'operation', case when state -> 'x' = state -> 'v' then 'delete' else 'write' end);
    end if;
    item := item || jsonb_build_object('table_name', shared.name, 'key', regent.key_of(shared.number, state -> 'row'));
    if item ->> 'kind' = 'row' and not regent.has_news(state, regent.present_state(shared.number, item -> 'key'), region) then return null; end if;
    return item || regent.effect_of(shared, item -> 'key', state, region);
end $$;

-- For home, with one page. Returns how many rows it has newly recorded, and the schema changes that were lost.
create or replace function regent.salvage(page jsonb) returns jsonb language plpgsql strict set session_replication_role = replica as $$
declare
    item jsonb;
    fields jsonb;
    rows int := 0;
begin
    if (page -> 'union')::bigint is distinct from (select union_id from regent.membership) then
        raise exception 'these writes belong to another union' using errcode = 'invalid_parameter_value';
    elsif exists (select from regent.owed_copy) then
        raise exception 'this region still waits for rows that other members are sending'
            using errcode = 'object_not_in_prerequisite_state', hint = 'Try again when `regent union status` shows no unsent rows.';
    elsif not regent.has_left((page -> 'region')::int) then
        raise exception 'other regions may still have writes of region %', page -> 'region'
            using errcode = 'object_not_in_prerequisite_state', hint = 'Remove it first, and wait until all members have confirmed that.';
    end if;
    for item in select jsonb_array_elements(page -> 'items') loop
        if item ->> 'kind' = 'rejection' then
            -- A former home's verdict on a write of another region has had no effect.
            continue when item -> 'entry' -> 'region' <> page -> 'region';
            rows := rows + regent.record_case(item, item -> 'entry')::int;
        elsif item ->> 'kind' in ('state', 'row') then
            fields := regent.salvaged_state(item, (page -> 'region')::int);
            continue when fields is null;
            fields := fields || jsonb_build_object('region', page -> 'region', 'reason', 'its region was removed before it had sent this write');
            for copy in 1 .. coalesce((fields -> 'copies')::int, 1) loop
                rows := rows + regent.record_case(jsonb_build_array(item, copy), fields)::int;
            end loop;
        end if;
    end loop;
    return jsonb_build_object('rows', rows, 'statements', jsonb_path_query_array(page, '$.items[*] ? (@.kind == "schema").entry.statement'));
end $$;
