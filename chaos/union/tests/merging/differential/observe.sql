-- All that a step can change, with one line for each row.
create function fuzz.observe(has_tables boolean) returns setof text language plpgsql
set extra_float_digits = 3 set max_parallel_workers_per_gather = 0 as $$
declare
    shared regent.shared;
begin
    for shared in select * from regent.shared where has_tables loop
        return query execute format($sql$
            select concat(tableoid::regclass, ' ', t) from %1$s t
            union all select concat('shadow of %1$s ', to_jsonb(s) - 'events' #- '{counted, place}',
                -- The event of an added column may be missing, null or 0.
                array(select e from unnest(events) with ordinality as e (event) where event <> 0)) from regent.shadow_%2$s s$sql$,
            shared.name, shared.number);
    end loop;
    -- The order in which a statement visits rows depends on where they are stored.
    return query select concat_ws(' ', 'outbox', to_jsonb(o) - '{place, content}'::text[], e.content, case when kind = 'state' then
        row_number() over (partition by table_number, kind, regent.key_of(table_number, e.content -> 'row') order by e.place) end)
        from regent.outbox o, regent.entries_in(o.place, o.content) as e;
    return query select concat('batch ', to_jsonb(b) - 'stored_at') from regent.batch b where stored_at >= now();
    return query select concat('journal ', to_jsonb(j) - '{place, written_at, packed}'::text[], regent.unpacked(packed))
        from regent.journal j where transaction = pg_current_xact_id();
    return query select concat_ws(' ', 'applied', writer, count(*), max(number), count(sealed)) from regent.applied group by writer;
    return query select concat(name, ' ', entry - 'id') from (
        select 'waiting', to_jsonb(t) from regent.waiting t
        union all select 'conflict', to_jsonb(t) from regent.conflict t where noted_at >= now()
        union all select 'rejection', to_jsonb(t) from regent.rejection t
        union all select 'replaced', to_jsonb(t) from regent.replaced t
        union all select 'late write', to_jsonb(t) from regent.late_write t
        union all select 'neighbor', to_jsonb(t) from regent.neighbor t
        union all select 'heard', to_jsonb(t) - 'lag' from regent.heard t
        union all select distinct 'missing parent', to_jsonb(t) - 'id' from regent.missing_parent t
    ) as others (name, entry);
end $$;

-- Hides what differs between any two runs: times, random ids, and the clock in the stamps of this transaction.
create function fuzz.without_chance(line text, began bigint) returns text language plpgsql as $$
declare
    stamp numeric;
begin
    for stamp in select (regexp_matches(line, '\m\d{18,19}\M', 'g'))[1] loop
        continue when div(stamp, 4096) not between began and regent.clock();
        line := replace(line, stamp::text, 'now by ' || stamp % 4096);
    end loop;
    return regexp_replace(line, '"20[2-9]\d-\d\d-\d\dT[^"]*"|"(?!0{8})[0-9a-f]{8}-[-0-9a-f]{27}"', '?', 'g');
end $$;
