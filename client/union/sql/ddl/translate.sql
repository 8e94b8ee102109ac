-- How a state of an earlier version of its table becomes one of the present version.

create or replace function regent.changes_since(wanted int, state jsonb) returns jsonb[] language plpgsql stable as $$
begin
    return array(select change from regent.table_version where table_number = wanted and version > coalesce((state -> 's')::int, 0) order by version);
end $$;

-- Renames and constant defaults give the same result everywhere, and lose nothing.
create or replace function regent.needs_answer(change jsonb) returns boolean language sql immutable as $$
    select change -> 'dropped' <> '{}' or change -> 'computed' <> '{}' or change -> 'has_lost_partition' = 'true'
$$;

-- An expression that names an enum which is gone, with texts in place of all enums. Null if it needs no such change, or may
-- do more than compare labels: texts have another order.
create or replace function regent.without_enums(change jsonb, expression text) returns text language plpgsql stable as $$
declare
    -- Every second one is the inside of a string.
    parts text[] := string_to_array(expression, '''');
    code text := (select string_agg(part, ' ') from unnest(parts) with ordinality as p (part, place) where place % 2 = 1);
    enums text[] := array(
        select distinct entry ->> 'type' from jsonb_path_query(jsonb_build_array(change -> 'former', change -> 'definition' -> 'columns'), '$[*].*') as entry
        where entry ->> 'plain' = 'text' and strpos(code, '::' || (entry ->> 'type')) > 0);
begin
    if not exists (select from unnest(enums) as type where to_regtype(type) is null)
        or regexp_replace(code, '<>|\m(COALESCE|NULLIF|lower|upper|replace)\(', ' ', 'g') ~ '[<>]|[\w"]\('
    then
        return null;
    end if;
    return (
        select string_agg(case when place % 2 = 1 then regexp_replace(part, format('::(%s)(?![\w"$])', names), '::text', 'g') else part end, '''' order by place)
        from unnest(parts) with ordinality as p (part, place),
            (select string_agg(regexp_replace(type, '\W', '\\\&', 'g'), '|') from unnest(enums) as type) as listed (names));
end $$;

-- The query for a computed column of the row $1. A type that was dropped since is read as text.
create or replace function regent.computation(change jsonb, name text, failed text[]) returns text language plpgsql stable as $$
declare
    plain text := regent.without_enums(change, change #>> array['computed', name, 'expression']);
begin
    if plain is not null then
        change := jsonb_set(change, array['computed', name], jsonb_build_object('expression', plain, 'is_cast', true));
    end if;
    return (
        select case
            when source ? 'expression' then format('select to_jsonb(%s) from (select %s) as t', case
                    when target = 'text' or to_regtype(target) is null
                        then regent.printed(format('(%s)', source ->> 'expression'), change #>> array['definition', 'columns', name, 'type'])
                    else regent.printed(format('(%s)::%s', source ->> 'expression', target), target) end, (
                    select string_agg(format('($1 ->> %1$L)::%2$s as %1$I', key, case when to_regtype(type) is null then 'text' else regent.reading(type) end), ', ')
                    from jsonb_each(change -> 'former'), lateral (
                        select case when source -> 'is_cast' = 'true' and value ->> 'plain' = 'text' then 'text' else value ->> 'type' end) as read (type)
                    where key <> all (failed) and regent.may_read(source ->> 'expression', key)))
            when target like '%[]' then (
                select format('select to_jsonb(array_replace(($1 ->> %L)::text[], %L, %L)::text)', name, min(key), min(value)) from jsonb_each_text(source -> 'labels'))
            else format('select coalesce(%1$L::jsonb -> ($1 ->> %2$L), $1 -> %2$L)', source -> 'labels', name) end
        from jsonb_extract_path(change, 'computed', name) as source, jsonb_extract_path_text(change, 'definition', 'columns', name, 'plain') as target);
end $$;

-- The query that reads a column of the row $1 as an assignment would. A cast would cut a long string silently.
create or replace function regent.assignment(name text, definition jsonb) returns text language plpgsql stable as $$
begin
    return (
        select case when definition ->> 'plain' ~ '^(character varying|bpchar|"bit"|bit varying)'
            then format('select to_jsonb(%s) from jsonb_to_record($1) as t (%I %s)', regent.printed(format('t.%I', name), type), name, type)
            else format('select to_jsonb(%s)', regent.printed(format('($1 ->> %L)::%s', name, regent.reading(type)), type)) end
        from jsonb_extract_path_text(definition, 'type') as type);
end $$;

-- The value as JSON, or SQL's null if the query fails on this row.
create or replace function regent.evaluate(relation regclass, query text, texts jsonb, zone text) returns jsonb language plpgsql set timezone = 'UTC'
set regent_union.forbids_writes = on as $$
begin
    perform set_config('timezone', zone, true);
    return coalesce((select regent.as_owner(relation, query, texts)), 'null');
exception
    when lock_not_available or transaction_rollback or insufficient_resources or system_error then raise;
    when others then return null;
end $$;

-- `failed` has the columns whose value does not convert, and is null in `texts`. `lost` has those values, and the dropped ones.
create or replace function regent.translate_row(relation regclass, inout texts jsonb, changes jsonb[], out computed text[], out failed text[], out lost jsonb)
language plpgsql as $$
declare
    change jsonb;
    columns jsonb;
    former jsonb;
    name text;
    renamed text;
    result jsonb;
begin
    computed := '{}';
    failed := '{}';
    lost := '{}';
    foreach change in array changes loop
        former := texts;
        if change -> 'renamed' <> '{}' or change -> 'dropped' <> '{}' then
            for name, renamed in select key, value from jsonb_each_text(change -> 'renamed') union all select key, key || ' (dropped)' from jsonb_each(change -> 'dropped') loop
                texts := texts - name || jsonb_build_object(renamed, former -> name);
                computed := array_replace(computed, name, renamed);
                failed := array_replace(failed, name, renamed);
            end loop;
        end if;
        if change -> 'missing' <> '{}' then
            texts := texts || (select coalesce(jsonb_object_agg(key, (value::text[])[1]), '{}') from jsonb_each_text(change -> 'missing'));
        end if;
        continue when change -> 'computed' = '{}';
        for name in select key from jsonb_each(change -> 'computed') where key <> all (failed) loop
            -- An omitted value stays omitted, and an expression that reads one fails.
            result := case when jsonb_typeof(texts -> name) = 'object' then texts -> name else regent.evaluate(relation,
                regent.computation(change, name, failed || regent.omitted(former)), former, change ->> 'timezone') end;
            computed := array_remove(computed, name) || name;
            if result is null then failed := failed || name; end if;
            texts := texts || jsonb_build_object(name, coalesce(result, texts -> name));
        end loop;
    end loop;
    if change is null then return; end if;
    columns := change -> 'definition' -> 'columns';
    for name in select key from jsonb_object_keys(texts) as key where key = any (computed) or not columns ? key loop
        continue when jsonb_typeof(texts -> name) = 'object' and columns ? name;
        result := case when columns ? name and name <> all (failed)
            then regent.evaluate(relation, regent.assignment(name, columns -> name), texts, coalesce(change ->> 'timezone', 'UTC')) end;
        failed := array_remove(failed, name);
        if result is null then lost := lost || jsonb_build_object(name, texts -> name); end if;
        texts := texts - name;
        continue when not columns ? name;
        if result is null then failed := failed || name; end if;
        texts := texts || jsonb_build_object(name, result);
    end loop;
end $$;

-- Stamps and records have permanent places, so only the values change. Those of a tombstone need not convert.
create or replace function regent.translate_with(
    changes jsonb[], table_number int, inout state jsonb, out computed text[], out failed text[], out lost jsonb
) language plpgsql as $$
declare
    shared record;
    texts jsonb;
begin
    select name, version into shared from regent.shared where number = table_number;
    select * into texts, computed, failed, lost from regent.translate_row(shared.name::regclass, state -> 'row', changes);
    if state -> 'x' = state -> 'v' then failed := '{}'; end if;
    if jsonb_typeof(state -> 'to') = 'object' then state := state - 'to'; end if;
    state := state || jsonb_build_object('row', texts, 's', shared.version);
end $$;

create or replace function regent.translate_state(table_number int, inout state jsonb, out computed text[], out failed text[], out lost jsonb)
language plpgsql as $$
begin
    select * into state, computed, failed, lost
    from regent.translate_with(regent.changes_since(table_number, state), table_number, state);
end $$;

-- The present key of a state. Most changes leave it alone, and then no value has to be converted.
create or replace function regent.translated_key(shared regent.shared, state jsonb) returns jsonb language plpgsql as $$
begin
    if exists (
        select from unnest(regent.changes_since(shared.number, state)) as change
        where change -> 'computed' ?| shared.key_columns or change -> 'missing' ?| shared.key_columns
            or exists (select from jsonb_each_text(change -> 'renamed') where value = any (shared.key_columns)))
    then
        state := (regent.translate_state(shared.number, state)).state;
    end if;
    return regent.key_of(shared.number, state -> 'row');
end $$;

-- The stamps that the row of a state has here. A new row has none.
create or replace function regent.known_stamps(table_number int, state jsonb) returns jsonb language plpgsql as $$
declare
    known jsonb := regent.with_stored_values(format('select regent.row_state(%s, %L)', table_number, state -> 'row'));
begin
    return case when known -> 'g' >= state -> 'g' then known -> 't' else '[]' end;
end $$;

-- The state to join, or null if only home can deal with it.
create or replace function regent.receive_late(part regent.batch, state jsonb) returns jsonb language plpgsql as $$
declare
    late regent.late_write := row(null, part.table_number, part.writer, part.number, part.is_copy, state, null);
    changes jsonb[];
    summary jsonb;
    translated record;
begin
    changes := regent.net_changes(part.table_number, state);
    summary := changes[cardinality(changes)];
    translated := regent.translate_with(changes, part.table_number, state);
    -- Without known stamps, regent.dropped_writes finds all that any home could record.
    if summary -> 'has_computed' = 'true' or summary -> 'has_lost_partition' = 'true'
        or regent.dropped_writes(late, translated.lost) is not null
    then
        insert into regent.late_write (table_number, writer, batch, is_copy, state, known_stamps)
        values (part.table_number, part.writer, part.number, part.is_copy, state, regent.known_stamps(part.table_number, translated.state));
    end if;
    return case when translated.failed = '{}' then translated.state end;
exception when data_exception or integrity_constraint_violation or plpgsql_error then
    -- Home fails on it too, and records it.
    insert into regent.late_write (table_number, writer, batch, is_copy, state) values (part.table_number, part.writer, part.number, part.is_copy, state);
    return null;
end $$;

-- Every arriving state passes here. None is of a later version, because batches are applied in causal order.
create or replace function regent.translate_states(part regent.batch, states jsonb) returns jsonb language plpgsql as $$
declare
    newest record;
begin
    select version, case when definition is null then change ->> 'fate' end as fate into newest
    from regent.table_version where table_number = part.table_number order by version desc limit 1;
    if newest.fate is not null then
        insert into regent.late_write (table_number, writer, batch, is_copy, state)
        select part.table_number, part.writer, part.number, false, jsonb_array_elements(states) where not part.is_copy;
        return '[]';
    elsif coalesce(newest.version, 0) = 0 or not jsonb_path_exists(states, '$[*] ? (!(@.s == $version))', jsonb_build_object('version', newest.version)) then
        return states;
    end if;
    return (
        select coalesce(jsonb_agg(present order by place), '[]') from jsonb_array_elements(states) with ordinality as arrived (state, place),
            lateral (select case when state -> 's' = to_jsonb(newest.version) then state else regent.receive_late(part, state) end) as translated (present)
        where present is not null);
end $$;
