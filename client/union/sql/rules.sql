-- How vectors, counters, sets and maps are written and joined. Each join is idempotent, commutative and associative.
-- chaos/union has the same in Rust.

-- The writers of a vector or a counter, as an array. PL/pgSQL evaluates this without a query, which would cost more
-- than the rest of their joins.
create or replace function regent.writers(entries jsonb) returns jsonb language sql immutable as $$
    select jsonb_path_query_array(entries, '$.keyvalue().key')
$$;

-- A vector: {writer: its highest event}.
create or replace function regent.join_vectors(ours jsonb, theirs jsonb) returns jsonb language plpgsql immutable as $$
declare
    writers jsonb;
    writer text;
begin
    if theirs is null or ours = theirs then return ours; end if;
    if ours is null then return theirs; end if;
    writers := regent.writers(ours);
    for place in 0 .. jsonb_array_length(writers) - 1 loop
        writer := writers ->> place;
        if ours -> writer > coalesce(theirs -> writer, '0') then
            theirs := jsonb_set(theirs, array[writer], ours -> writer);
        end if;
    end loop;
    return theirs;
end $$;

-- A row exists while it has an event that no delete has seen. No delete has seen more than the vector.
create or replace function regent.is_alive(vector jsonb, deleted jsonb) returns boolean language sql immutable as $$
    select deleted is null or vector <> deleted
$$;

-- A stamp: microseconds since 2020, 6 bits for the region, and 6 for the timeline. It is above the stamp that it
-- replaces, whatever the clocks say.
create or replace function regent.stamp(replaced bigint, clock bigint, mark int) returns bigint language sql immutable as $$
    select (greatest(clock, (replaced >> 12) + 1) << 12) | mark
$$;

create or replace function regent.clock() returns bigint language sql volatile as $$
    select (date_part('epoch', clock_timestamp()) * 1000000)::bigint - 1577836800000000
$$;

create or replace function regent.mark(timeline int) returns int language sql immutable as $$
    select (regent.region()::int << 6) | (timeline % 64)
$$;

create or replace function regent.region_of_stamp(stamp bigint) returns smallint language sql immutable as $$
    select ((stamp >> 6) & 63)::smallint
$$;

-- A counter: {writer: [event, total]}. Only its writer changes an entry.
create or replace function regent.write_counter(counter jsonb, difference numeric, writer text, event bigint) returns jsonb
language sql stable as $$
    select counter || jsonb_build_object(writer, jsonb_build_array(event, coalesce((counter -> writer ->> 1)::numeric, 0) + difference))
$$;

create or replace function regent.total(counter jsonb) returns numeric language plpgsql immutable as $$
declare
    totals jsonb := jsonb_path_query_array(counter, '$.*[1]');
    total numeric := 0;
begin
    for place in 0 .. jsonb_array_length(totals) - 1 loop
        total := total + (totals -> place)::numeric;
    end loop;
    return total;
end $$;

create or replace function regent.join_counters(ours jsonb, theirs jsonb, out joined jsonb, out total numeric)
language plpgsql immutable as $$
declare
    writers jsonb;
    writer text;
begin
    joined := ours || theirs;
    writers := regent.writers(joined);
    total := 0;
    for place in 0 .. jsonb_array_length(writers) - 1 loop
        writer := writers ->> place;
        if ours -> writer -> 0 > joined -> writer -> 0 then
            joined := jsonb_set(joined, array[writer], ours -> writer);
        end if;
        total := total + (joined -> writer -> 1)::numeric;
    end loop;
end $$;

-- A set: {element: {writer: [event]}}. A map: {key: {writer: [event, stamp, value]}}.
-- An entry stays if both sides have it, or if the side without it has not seen its event.
create or replace function regent.join_sets(ours jsonb, our_vector jsonb, theirs jsonb, their_vector jsonb) returns jsonb
language plpgsql immutable as $$
begin
    return (
        select coalesce(jsonb_object_agg(element, entries), '{}') from (
            select element, jsonb_object_agg(writer, entry) from (
                select element, writer, entry
                from jsonb_each(ours) as e (element, entries), jsonb_each(entries) as w (writer, entry)
                where theirs -> element -> writer -> 0 = entry -> 0 or entry -> 0 > coalesce(their_vector -> writer, '0')
                union all
                select element, writer, entry
                from jsonb_each(theirs) as e (element, entries), jsonb_each(entries) as w (writer, entry)
                where entry -> 0 > coalesce(our_vector -> writer, '0')
            ) as staying group by element
        ) as elements (element, entries)
    );
end $$;

-- An element that is there already keeps its entries.
create or replace function regent.write_set(present jsonb, elements text[], writer text, event bigint) returns jsonb
language plpgsql immutable as $$
begin
    return (
        select coalesce(jsonb_object_agg(element, coalesce(present -> element, jsonb_build_object(writer, jsonb_build_array(event)))), '{}')
        from unnest(elements) as element
    );
end $$;

create or replace function regent.elements(present jsonb) returns text[] language plpgsql immutable as $$
begin
    return array(select element from jsonb_object_keys(present) as element order by element collate "C");
end $$;

-- The entry of a key that a map shows.
create or replace function regent.newest_entry(entries jsonb) returns jsonb language plpgsql immutable as $$
begin
    return (select entry from jsonb_each(entries) as e (writer, entry) order by entry -> 1 desc limit 1);
end $$;

create or replace function regent.write_map(present jsonb, object jsonb, writer text, event bigint, clock bigint, mark int) returns jsonb
language plpgsql immutable as $$
begin
    return (
        select coalesce(jsonb_object_agg(key, case when (shown -> 2)::text = value::text then present -> key else jsonb_build_object(
            writer, jsonb_build_array(event, regent.stamp(coalesce((shown ->> 1)::bigint, 0), clock, mark), value)) end), '{}')
        from jsonb_each(object), regent.newest_entry(present -> key) as shown
    );
end $$;

create or replace function regent.object(present jsonb) returns jsonb language plpgsql immutable as $$
begin
    return (select coalesce(jsonb_object_agg(key, regent.newest_entry(value) -> 2), '{}') from jsonb_each(present));
end $$;
