-- Waits until this region has all that a token stands for. Returns false after the timeout.
create or replace function regent.await(token text, timeout interval default '5 s') returns boolean language plpgsql strict security definer
set search_path = pg_catalog, pg_temp as $$
declare
    deadline timestamptz := clock_timestamp() + timeout;
    pause float8 := 0.002;
    needed jsonb;
begin
    perform regent.require_fresh_snapshots('regent.await()');
    if length(token) > 65536 or token !~ ('^u' || (select union_id from regent.membership) || '(_[0-9]+[.][0-9]+-[1-9][0-9]{0,17})*$') then
        raise exception 'this is not a token of this union' using errcode = 'invalid_parameter_value', hint = 'Pass the result of regent.token() unchanged.';
    end if;
    select coalesce(jsonb_object_agg(split_part(entry, '-', 1), split_part(entry, '-', 2)::bigint), '{}') into needed
    from unnest((string_to_array(token, '_'))[2:]) as entry;
    loop
        -- A statement of its own, so that a caller who sleeps for the applier holds no lock that an upgrade needs.
        if regent.covers(regent.progress(), needed) then
            exit when not exists (select from regent.waiting where batch <= regent.number_in(needed, writer));
        end if;
        if clock_timestamp() >= deadline then return false; end if;
        perform pg_sleep(pause);
        pause := least(pause * 1.1, 0.05);
    end loop;
    return true;
end $$;
