-- The two loops of the agent. Polling inside the server costs no round trip, and no query until something is committed.
-- Each returns after a second, so it never outlives its caller for long.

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
    pause float8;
begin
    while clock_timestamp() - began between '0' and '1 s' loop
        known := regent.wait_for_commit(known, exchange_at);
        commit;
        -- Larger batches cost less for each row.
        pause := case when regent.seal() then 0.02 else 0.008 end;
        commit;
        if clock_timestamp() >= exchange_at then
            exchange_at := clock_timestamp() + case when regent.exchange() then interval '40 ms' else '200 ms' end;
            commit;
        end if;
        perform pg_sleep(pause);
    end loop;
end $$;

create or replace procedure regent.keep_applying() language plpgsql as $$
declare
    began timestamptz := clock_timestamp();
    known text := '';
    has_more boolean;
begin
    while clock_timestamp() - began between '0' and '1 s' loop
        known := regent.wait_for_commit(known, began + '1 s');
        commit;
        has_more := regent.apply_batches();
        commit;
        if has_more then known := ''; else perform pg_sleep(0.008); end if;
    end loop;
end $$;
