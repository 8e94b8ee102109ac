-- The statements that write and join the columns of one table, each by its rule.

create or replace function regent.stamps_of(fields regent.field[]) returns table (place int, stamped regent.field[]) language sql immutable as $$
    select place, array_agg(f order by name collate "C") from unnest(fields) as f where rule like 'lww%' group by place order by place
$$;

-- A record after a write. `event` has the arguments for writer and event, and `moment` those for clock and mark.
create or replace function regent.written_record(field regent.field, former text, variable text, event text, moment text) returns text language sql stable as $$
    select format(case field.rule
        when 'counter' then 'regent.write_counter(%1$s, %2$s::numeric - regent.total(%1$s), %3$s)'
        when 'flag' then 'regent.write_set(%s, case when %s then array[''on''] end, %s)'
        when 'map' then 'regent.write_map(%s, %s, %s, %s)'
        when 'set' then 'regent.write_set(%s, %s, %s)'
        else '%s' end, former, variable || '.' || regent.quoted(field.name), event, moment)
$$;

create or replace function regent.write_statements(fields regent.field[]) returns text language plpgsql stable as $$
begin
    return array_to_string(array(
        select format($sql$
            if is_new or %2$s then
                shadow.overwrites := regent.overwrite(shadow.overwrites, %1$s, shadow.stamps[%1$s], mark);
                shadow.stamps[%1$s] := regent.stamp(shadow.stamps[%1$s], clock, mark);
                shadow.events[%1$s] := event;
            end if;$sql$, place, regent.differ('changed', 'former', stamped))
        from regent.stamps_of(fields)
        union all
        select format($sql$
            if is_new or %s then shadow.records[%s] := %s; end if;$sql$, regent.differ('changed', 'former', array[f]), place,
            regent.written_record(f, format('shadow.records[%s]', place), 'changed', 'writer, event', 'clock, mark'))
        from unnest(regent.with_rule(fields, 'counter', 'set', 'flag', 'map')) as f), '');
end $$;

-- Leaves an unchanged value of more than 2,000 bytes out of a state, together with its stamp.
create or replace function regent.omit_statements(fields regent.field[]) returns text language sql stable as $$
    select string_agg(format($sql$
    if pg_column_size(%1$s) > 2000 and kind = 'update' and not is_new and not (%2$s) then %1$s := null; stamps[%3$s] := null; end if;$sql$,
        regent.list(stamped, 'changed.@column'), regent.differ('changed', 'former', stamped), place), '')
    from regent.stamps_of(fields) where cardinality(stamped) = 1 and stamped[1].base_type in ('text', 'character varying', 'bytea', 'jsonb', 'json')
$$;

create or replace function regent.adjust_statements(table_name text, fields regent.field[]) returns text language plpgsql stable as $$
begin
    return (
        select string_agg(format(pattern, regent.quoted(name),
            format('raise check_violation using message = %L;', format('column %s of the shared table %s is a %s, so %s', name, table_name, rule, demand))), e'\n    ')
        from unnest(fields) join (values
            ('max', 'new.%1$s := greatest(old.%1$s, new.%1$s);', null),
            ('min', 'new.%1$s := least(old.%1$s, new.%1$s);', null),
            ('map', 'if jsonb_typeof(new.%s) <> ''object'' then %s end if;', 'it must be a JSON object'),
            ('counter', 'if new.%s in (''NaN'', ''Infinity'', ''-Infinity'') then %s end if;', 'it must be a finite number'),
            ('set', 'if new.%1$s is distinct from old.%1$s and new.%1$s is not null then
        new.%1$s := array(select distinct element collate "C" from unnest(new.%1$s) as element order by 1);
        if array_position(new.%1$s, null) is not null then %2$s end if;
    end if;', 'no element may be null')
        ) as adjustment (rule, pattern, demand) using (rule) where rule <> 'counter' or base_type = 'numeric');
end $$;

-- GREATEST and LEAST return the first of equal values, such as 1.0 and 1.00. So their stored bytes decide the order.
create or replace function regent.extreme_join(function text) returns text language sql stable as $$
    select format('merged.@column := case when record_image_lt(row(merged.@column), row(incoming.@column))
                then %1$s(merged.@column, incoming.@column) else %1$s(incoming.@column, merged.@column) end;', function)
$$;

-- Whether no update could lead from the row `former` to `changed`.
create or replace function regent.reverses_extreme(fields regent.field[]) returns text language sql stable as $$
    select coalesce(string_agg(regent.list(array[f], format('record_image_ne(row(changed.@column), row(%s(former.@column, changed.@column)))',
        case rule when 'max' then 'greatest' else 'least' end)), ' or '), 'false')
    from unnest(fields) as f where rule in ('max', 'min')
$$;

-- A replaced value is lost even if the winner is equal: both regions may have computed `n + 1`.
create or replace function regent.join_statements(fields regent.field[]) returns text language plpgsql stable as $$
begin
    return array_to_string(array(
        select format($sql$
            if stamps[%1$s] <> shadow.stamps[%1$s] then
                if regent.region_of_stamp(least(shadow.stamps[%1$s], stamps[%1$s])) = regent.region() then
                    verdict := regent.judge_values(%1$s, shadow.stamps[%1$s], stamps[%1$s], %2$s, %3$s, shadow.overwrites,
                        is_concurrent and regent.is_unseen(shadow.stamps[%1$s], shadow.events[%1$s], vector), shadow.counted, losses);
                    shadow.counted := verdict.counted; losses := verdict.losses;
                end if;
                if stamps[%1$s] > shadow.stamps[%1$s] then shadow.stamps[%1$s] := stamps[%1$s]; %4$s end if;
            end if;$sql$,
            place, regent.texts_of('merged', stamped), regent.texts_of('incoming', stamped), regent.list(stamped, 'merged.@column := incoming.@column;', ' '))
        from regent.stamps_of(fields)
        union all
        select regent.list(array[f], e'\n            ' || case rule
            when 'max' then regent.extreme_join('greatest')
            when 'min' then regent.extreme_join('least')
            when 'counter' then 'if records[@place] <> shadow.records[@place] then
                counter := regent.join_counters(shadow.records[@place], records[@place]);
                shadow.records[@place] := counter.joined; merged.@column := counter.total;
            end if;'
            else format('if records[@place] <> shadow.records[@place] then
                shadow.records[@place] := regent.join_sets(shadow.records[@place], earlier.vector, records[@place], vector);
                merged.@column := %s;
            end if;', case rule
                when 'flag' then 'shadow.records[@place] <> ''{}'''
                when 'set' then 'regent.elements(shadow.records[@place])'
                else 'regent.object(shadow.records[@place]);
                losses := losses || regent.hidden_entries(@name, earlier.records[@place], shadow.records[@place])' end) end)
        from unnest(fields) as f where rule <> 'key' and rule not like 'lww%'), '');
end $$;

-- For each constraint with `--unique CONSTRAINT=first`. Its first nullable column yields.
create or replace function regent.claim_statements(shared regent.shared, fields regent.field[], fillings jsonb) returns text language sql stable as $$
    select string_agg(regent.fill(regent.claim_template(), fillings || jsonb_build_object(
        'has_same_value', has_same_value, 'column', regent.quoted(yielding), 'name', quote_literal(yielding),
        'claim', format('greatest(%s)', regent.list(stamped, 'shadow.stamps[@place]')),
        'rival_claim', format('greatest(%s)', regent.list(stamped, 's.stamps[@place]')),
        'shadow_of_rival', regent.list(key, 's.k@place @equals rival.@column', ' and '),
        'row_of_rival', regent.list(key, 't.@column @equals rival.@column', ' and '),
        'merged_key', regent.list(key, 'merged.@column'), 'rival_key', regent.list(key, 'rival.@column'))), '')
    from regent.with_rule(fields, 'key') as key, jsonb_array_elements(shared.outline -> 'uniques') as index, lateral (
        select string_agg(format('t.%1$s %2$s merged.%1$s', regent.quoted(name), part ->> 'equals'), ' and ' order by position) as has_same_value,
            array_agg(f order by position) filter (where rule like 'lww%') as stamped, array_agg(name) as names,
            (array_agg(name order by position) filter (where regent.column_in(shared.outline, name) -> 'is_nullable' = 'true'))[1] as yielding
        from jsonb_array_elements(index -> 'parts') with ordinality as p (part, position) join unnest(fields) as f on name = part ->> 'column'
    ) as claim
    where shared.rules -> 'first_claims' ? (index ->> 'name') and yielding is not null and not names @> shared.key_columns
$$;

-- Without a policy, a join notes the parents that are not here. They may still arrive, or have to return.
-- Only a role that may apply the parent's rows looks for them here. For the others, regent.note_missing_rows does.
create or replace function regent.parent_statements(shared regent.shared, fields regent.field[]) returns jsonb language sql stable as $$
    select jsonb_build_object(
        'parents', string_agg(format($sql$
        if is_alive and (not has_row or %s) and num_nulls(%s) = 0 then
            found := false;
            if %s then perform from %s t where %s; end if;
            if not found then
                perform regent.note_%s('missing', null,
                    jsonb_build_array(jsonb_build_object('number', %s, 'key', jsonb_object(array[%s], array[%s]))));
            end if;
        end if;$sql$, regent.differ('merged', 'present', referring), regent.list(referring, 'merged.@column'), may_read, parent.name, is_parent,
            shared.number, parent.number, names, regent.listed_texts(referring, 'merged.@column')), '' order by reference ->> 'name'))
    from jsonb_array_elements(shared.outline -> 'foreign_keys') as reference join regent.shared parent on parent.name = reference ->> 'parent', lateral (
        select array_agg(f) as referring, string_agg(quote_literal(part ->> 'parent_column'), ', ') as names,
            string_agg(comparison || regent.list(array[f], 'merged.@column'), ' and ') as is_parent
        from jsonb_array_elements(reference -> 'parts') as part join unnest(fields) as f on f.name = part ->> 'column',
            format('t.%s%s %s ', regent.quoted(part ->> 'parent_column'), (
                select ' collate ' || p.attcollation::regcollation from pg_attribute c, pg_attribute p
                where (c.attrelid, c.attname) = (shared.name::regclass, f.name::name) and p.attcollation not in (0, c.attcollation)
                    and (p.attrelid, p.attname) = (to_regclass(parent.name), (part ->> 'parent_column')::name)
            ), part ->> 'equals') as comparison
    ) as parts, format('has_table_privilege(to_regclass(''regent.shadow_%s''), ''update'')', parent.number) as may_read
    where cardinality(referring) = jsonb_array_length(reference -> 'parts')
$$;

-- The same statements for the gate, which calls this after it has written a row.
create or replace function regent.parents_template() returns text language sql immutable as $function$ select $template$
create or replace function regent.find_parents_{{n}}(merged {{table}}, present {{table}}, has_row boolean) returns void
language plpgsql {{as_owner}} as {{quote}}
#variable_conflict use_variable
declare
    is_alive constant boolean := true;
begin
    {{parents}}
end {{quote}};
$template$ $function$;
