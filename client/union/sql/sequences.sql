-- Which sequences number the rows of a table, and how the regions come to interleave their numbers.

-- The sequences that a column owns, or has in its default or in that of its domain. `most` fits both.
create or replace function regent.serials(relation regclass)
returns table (name text, column_name text, increment bigint, most bigint, is_integer boolean) language sql stable as $$
    select distinct regent.full_name(seqrelid), attname::text, seqincrement,
        least(seqmax, case base when 'int2'::regtype then 32767 when 'int4'::regtype then 2147483647 end),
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
$$;

create or replace function regent.highest_number(relation regclass, sequence text, column_name text, is_integer boolean) returns bigint
language plpgsql as $$
declare
    highest bigint;
begin
    execute format('select greatest(last_value, %s) from %s',
        case when is_integer then format('(select max(%I) from %s)', column_name, relation) else '0' end, sequence) into highest;
    return highest;
end $$;

-- As coordinator/core/src/union/shape.rs describes them.
create or replace function regent.sequences(relation regclass) returns jsonb language sql as $$
    select coalesce(jsonb_agg(jsonb_build_object('name', name, 'column', column_name, 'increment', increment,
        'highest', regent.highest_number(relation, name, column_name, is_integer), 'limit', most) order by name), '[]')
    from regent.serials(relation)
$$;

-- Lets a sequence give out only the numbers of this region, above `in_use`. Returns the highest number in use.
-- As a replica it does not fire the guard.
create or replace function regent.interleave(sequence text, in_use bigint) returns bigint language plpgsql set session_replication_role = replica as $$
begin
    -- From this statement on, no client gets a number until the commit.
    execute format('alter sequence %s increment by {{key_step}}', sequence);
    execute format('select greatest(last_value, $1) from %s', sequence) into in_use using in_use;
    execute format('alter sequence %s restart with %s', sequence, (in_use / {{key_step}} + 1) * {{key_step}} + regent.region());
    return in_use;
end $$;

-- Interleaves the sequences that a table has got since it became shared. One that `share` would refuse is left as a hazard.
create or replace function regent.adopt_sequences(shared regent.shared) returns void language plpgsql as $$
declare
    serial record;
begin
    -- All columns are read before the first lock.
    for serial in
        select *, regent.highest_number(shared.name::regclass, name, column_name, is_integer) as highest
        from regent.serials(shared.name::regclass)
        where not shared.sequences ? name and increment in (1, {{key_step}})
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
create or replace function regent.floors() returns jsonb language sql stable as $$
    select jsonb_object_agg(table_number || ' ' || column_name, highest order by highest) from regent.sequence_floor
$$;

create or replace function regent.pass_floors() returns void language sql as $$
    select count(regent.interleave(name, floor)) from (
        select name, max((view -> 'floors' ->> (table_number || ' ' || column_name))::bigint) as floor
        from regent.sequence_floor, regent.heard group by name
    ) as floors where floor >= regent.highest_number(null, name, null, false)
$$;
