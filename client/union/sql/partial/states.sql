-- A *partial* state leaves large values out that its update has not changed. It has `"u": true`, and for each such value
-- the marker `{"unchanged": the place of its stamp, from 0}`. docs/internals/protocol/partial.md has the argument.

-- All other values of a row are texts or null.
create or replace function regent.omitted(texts jsonb) returns text[] language plpgsql immutable as $$
begin
    return array(select key from jsonb_each(texts) where jsonb_typeof(value) = 'object' order by key);
end $$;

-- Where updates win, a row can return from its tombstone, whose values a schema change need not convert.
create or replace function regent.omittable(shared regent.shared, fields regent.field[]) returns regent.field[]
language plpgsql stable as $$
begin
    return array(
        select f from unnest(fields) as f
        where shared.policy -> 'deletes_win' = 'true' and rule like 'lww%'
            and jsonb_array_length(shared.stamped_columns -> (place - 1)) = 1
            and (select attlen = -1 from pg_attribute where attrelid = shared.name::regclass and attname = f.name::name));
end $$;

-- For regent.write_N, which proposes the markers in `u`.
create or replace function regent.marker_statements(shared regent.shared, fields regent.field[]) returns text
language sql stable as $$
    select regent.list(regent.omittable(shared, fields), '
    if kind = ''update'' and stamps[@place] = former_stamps[@place] and octet_length(texts ->> @name) > 2000 then
        markers := markers || jsonb_build_object(@name, jsonb_build_object(''unchanged'', @place - 1));
    end if;', '')
$$;

-- Follows that proposal if all regions read partial states. The table's owner cannot see the format.
create or replace function regent.with_markers(state jsonb) returns jsonb language plpgsql stable as $$
begin
    if jsonb_typeof(state -> 'u') <> 'object' or not regent.has_format(3) then return state - 'u'; end if;
    return state || jsonb_build_object('u', true, 'row', (state -> 'row') || (state -> 'u'));
end $$;

-- Takes omitted values from another state of the row that has the same stamp for them. With `takes_newer`, a higher
-- stamp replaces the omitted one, as it would in a join.
create or replace function regent.filled(state jsonb, source jsonb, takes_newer boolean default true) returns jsonb
language plpgsql immutable as $$
declare
    name text;
    stamp text[];
begin
    foreach name in array regent.omitted(state -> 'row') loop
        exit when (source -> 'g', source -> 's') is distinct from (state -> 'g', state -> 's');
        continue when jsonb_typeof(source -> 'row' -> name) = 'object';
        stamp := array['t', state -> 'row' -> name ->> 'unchanged'];
        if takes_newer and source #> stamp > state #> stamp then
            state := jsonb_set(state, stamp, source #> stamp)
                || jsonb_build_object('o', regent.join_vectors(state -> 'o', source -> 'o'));
        end if;
        if coalesce(source #> stamp, '1') = state #> stamp then
            state := jsonb_set(state, array['row', name], coalesce(source -> 'row' -> name, 'null'));
        end if;
    end loop;
    return case when regent.omitted(state -> 'row') = '{}' then state - 'u' else state end;
end $$;

create or replace function regent.supersede(earlier jsonb, later jsonb) returns jsonb language plpgsql immutable strict as $$
begin
    if not later ? 'u' then return later; end if;
    return regent.filled(later, earlier, takes_newer => false);
end $$;

-- The last of some states of one row, with the values that only the others have. Whoever drops those must use it.
create or replace aggregate regent.last_state (jsonb)(sfunc = regent.supersede, stype = jsonb);
