-- Which sequences number the rows of a table, and how the regions come to interleave their numbers.

-- The sequences that a column owns, or has in its default or in that of its domain. `most` fits both.
-- As in numbers/positions.sql, the numbers of a descending sequence are negated.
create or replace function regent.serials(relation regclass)
returns table (name text, column_name text, increment bigint, most bigint, is_integer boolean) language sql stable as $$
    select distinct regent.full_name(seqrelid), attname::text, seqincrement,
        least(regent.last_number(seqincrement, seqmin, seqmax), case base when 'int2'::regtype then 32767 when 'int4'::regtype then 2147483647 end),
        base in ('int2'::regtype, 'int4'::regtype, 'int8'::regtype)
    from unnest(regent.relations(relation)) as member join pg_attribute on attrelid = member and attnum > 0
    join pg_type t on t.oid = atttypid, coalesce(nullif(typbasetype, 0), atttypid) as base, lateral (
        select objid from pg_depend
        where (refclassid, refobjid, refobjsubid, classid) = ('pg_class'::regclass, attrelid, attnum, 'pg_class'::regclass)
        union all
        select refobjid from pg_attrdef d join pg_depend on (classid, objid) = ('pg_attrdef'::regclass, d.oid)
        where (adrelid, adnum, refclassid) = (attrelid, attnum, 'pg_class'::regclass)
        union all
        select refobjid from pg_depend where (classid, objid, refclassid) = ('pg_type'::regclass, atttypid, 'pg_class'::regclass) and not atthasdef
        offset 0
    ) as used (sequence) join pg_sequence on seqrelid = sequence
    -- Otherwise a caller's condition on the name is tested for every sequence of the database.
    offset 0
$$;

create or replace function regent.highest_number(relation regclass, sequence text, column_name text, is_integer boolean) returns bigint
language plpgsql as $$
declare
    present record := regent.position_of(sequence::regclass);
    highest numeric;
begin
    if is_integer then
        highest := regent.as_owner(relation, format('select to_jsonb(%s(%I)) from %s',
            case present.direction when 1 then 'max' else 'min' end, column_name, regent.full_name(relation)));
    end if;
    return least(greatest(present.latest, highest * present.direction, 0), 9223372036854775807);
end $$;

-- As coordinator/core/src/union/shape.rs describes them.
create or replace function regent.sequences(relation regclass) returns jsonb language sql as $$
    select coalesce(jsonb_agg(jsonb_build_object('name', name, 'column', column_name, 'increment', increment,
        'highest', regent.highest_number(relation, name, column_name, is_integer), 'limit', most) order by name), '[]')
    from regent.serials(relation)
$$;

-- Interleaves the sequences that a table has got since it became shared. One that `share` would refuse is left as a hazard.
create or replace function regent.adopt_sequences(shared regent.shared) returns void language plpgsql as $$
declare
    serial record;
begin
    -- All columns are read before the first lock.
    for serial in
        select *, regent.highest_number(shared.name::regclass, name, column_name, is_integer) as highest
        from regent.serials(shared.name::regclass)
        where not shared.sequences ? name
            and (not regent.is_striped(increment) or regent.shares_all() and abs(increment::numeric) <= regent.largest_increment())
            and most - {{key_room}}::numeric * {{key_step}} >= coalesce(pg_sequence_last_value(name::regclass), 0)
        order by highest
    loop
        continue when serial.most - {{key_room}}::numeric * {{key_step}} < serial.highest;
        -- First the table and then the sequence, as in an insert.
        execute format('lock table %s in share row exclusive mode', shared.name);
        insert into regent.sequence_floor values (shared.number, serial.column_name, serial.name, regent.interleave(serial.name, serial.highest));
        -- Without relations, regent.protect makes their triggers again.
        update regent.shared s set sequences = sequences || jsonb_build_object(serial.name, serial.most), relations = '{}' where s.number = shared.number;
    end loop;
end $$;

-- Regions adopt a sequence at different times, and count by 1 until then. Their beats tell how far each has come.
create or replace function regent.floors() returns jsonb language plpgsql stable as $$
begin
    return (select jsonb_object_agg(table_number || ' ' || column_name, highest order by highest) from regent.sequence_floor);
end $$;

create or replace function regent.pass_floors() returns void language plpgsql as $$
begin
    perform regent.skip_lost_numbers(), regent.pass_pending_numbers();
    -- Neither a trigger nor the gate of 1.0 notices when a client sets one of these.
    if not regent.has_format(3) and exists (select from regent.free_sequence) then perform regent.move_keys_on(); end if;
    perform count(regent.interleave(name, floor)) from (
        select name, max((view -> 'floors' ->> (table_number || ' ' || column_name))::bigint) as floor
        from regent.sequence_floor, regent.heard group by name
    ) as floors where floor >= regent.highest_number(null, name, null, false);
end $$;

-- After a schema change. Without relations, regent.protect makes their triggers again.
create or replace function regent.forget_sequences(shared regent.shared) returns void language plpgsql as $$
declare
    kept jsonb := (
        select coalesce(jsonb_object_agg(name, most order by most desc), '{}') from regent.serials(shared.name::regclass)
        where shared.sequences ? name and increment <> 1);
begin
    if kept = shared.sequences then return; end if;
    update regent.shared s set sequences = kept, relations = '{}' where s.number = shared.number;
    delete from regent.sequence_floor where table_number = shared.number and not kept ? name;
    perform regent.run_locally(format('drop trigger if exists regent_keys on %s', member)) from unnest(regent.relations(shared.name::regclass)) as member where kept = '{}';
end $$;

-- The sequences that no column owns or has in its default. An application may number anything with them.
create or replace function regent.free_sequences() returns table (name text, most bigint, increment bigint, can_interleave boolean) language plpgsql as $$
begin
    return query select regent.full_name(seqrelid), last, seqincrement, case seqincrement
        when {{key_step}} then true
        when 1 then last >= {{key_room}} * {{key_step}}
            and last - {{key_room}}::numeric * {{key_step}} >= regent.highest_number(null, regent.full_name(seqrelid), null, false)
        else abs(seqincrement::numeric) <= regent.largest_increment()
            and last - {{key_room}}::numeric * {{key_step}} >= greatest(seqstart * sign(seqincrement::numeric), 0) end
    from regent.user_relations('{S}') as sequence join pg_sequence on seqrelid = sequence, regent.last_number(seqincrement, seqmin, seqmax) as last
    where not exists (select from pg_depend where (classid, objid) = ('pg_class'::regclass, seqrelid) and deptype in ('a', 'i'))
        and (not exists (select from pg_depend where (refclassid, refobjid, classid) = ('pg_class'::regclass, seqrelid, 'pg_attrdef'::regclass))
            -- A later default, as in a temporary table, does not end the application's own use of it.
            or seqrelid in (select to_regclass(f.name) from regent.free_sequence f));
end $$;

-- `highest` is {sequence: the highest number that another region uses}.
create or replace function regent.share_sequences(highest jsonb default '{}') returns void language plpgsql as $$
declare
    free record;
    names text[] := '{}';
    used bigint;
begin
    for free in select * from regent.free_sequences() where can_interleave loop
        names := names || free.name;
        continue when free.increment <> 1 and exists (select from regent.free_sequence where (name, most) = (free.name, free.most));
        used := regent.interleave(free.name, (highest -> free.name)::bigint);
        -- Until now it has counted here without regard to the others.
        if used > 1 and not highest ? free.name then perform regent.announce_number(free.name::regclass, used); end if;
        insert into regent.free_sequence values (free.name, free.most) on conflict (name) do update set most = excluded.most;
    end loop;
    delete from regent.free_sequence where name <> all (names);
end $$;

-- Moves a sequence past a number that has arrived, unless that would use it up.
create or replace function regent.pass_number(table_number int, sequence text, arrived bigint) returns void language plpgsql as $$
begin
    perform regent.advance_sequence(sequence::regclass, arrived) from regent.shared
    where number = table_number and (sequences -> sequence)::numeric - {{key_room}} * {{key_step}} >= arrived;
end $$;
