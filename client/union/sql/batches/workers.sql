-- The two loops of the agent. Polling inside the server costs no round trip, and no query until there may be work.
-- Each returns after a second, so it never outlives its caller for long.
-- The gate replaces both by loops that sleep until a commit wakes them: see client/gate/union/workers.c.

-- Sleeps until a transaction has ended since that snapshot, and returns the new one.
create or replace function regent.wait_for_commit(known text, deadline timestamptz) returns text language plpgsql as $$
declare
    slept text;
begin
    -- The bound holds even if the clock is set back.
    for look in 1..25 loop
        exit when pg_current_snapshot()::text <> known or clock_timestamp() >= deadline;
        slept := pg_sleep(0.008);
    end loop;
    return pg_current_snapshot();
end $$;

create or replace procedure regent.keep_sending() language plpgsql as $$
declare
    began timestamptz := clock_timestamp();
    exchange_at timestamptz := began;
    known text := '';
    ticket text;
    pause float8;
begin
    while clock_timestamp() - began between '0' and '1 s' loop
        known := regent.wait_for_commit(known, exchange_at);
        commit;
        ticket := nullif(current_setting('regent.due_ticket', true), '');
        -- Larger batches cost less for each row.
        pause := case when regent.seal() then 0.02 else 0.008 end;
        if ticket is not null then
            perform regent.request_receipt(ticket);
            pause := 0.008;
        end if;
        commit;
        if clock_timestamp() >= exchange_at then
            exchange_at := clock_timestamp() + case when regent.exchange() then interval '40 ms' else '200 ms' end;
            commit;
        end if;
        perform pg_sleep(pause);
    end loop;
end $$;

-- Sleeps until regent.arrivals differs from `known`, for at most 0.2 s. Returns its value, or null while a link has not
-- committed what it has counted. The caller commits at once, which lets the links continue.
create or replace function regent.wait_for_arrival(known bigint) returns bigint language plpgsql as $$
declare
    present bigint;
    slept text;
begin
    for look in 1..25 loop
        slept := pg_sleep(0.008);
        present := coalesce(pg_sequence_last_value('regent.arrivals'), 0);
        exit when present is distinct from known;
    end loop;
    return case when regent.lock('regent.arrivals', 'try') then present end;
end $$;

create or replace procedure regent.keep_applying() language plpgsql as $$
declare
    began timestamptz := clock_timestamp();
    known bigint;
    read_at timestamptz := began;
    is_due boolean;
    has_more boolean;
begin
    while clock_timestamp() - began between '0' and '1 s' loop
        is_due := clock_timestamp() >= read_at;
        has_more := regent.apply_batches(reads_acknowledgements => is_due);
        if is_due then read_at := clock_timestamp() + interval '0.15 s'; end if;
        commit;
        continue when has_more;
        known := regent.wait_for_arrival(known);
        commit;
    end loop;
end $$;
