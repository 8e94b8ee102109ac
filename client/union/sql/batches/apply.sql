-- How batches are applied: each in one transaction, and after all that its writer had applied.

-- Joins the states of one table by the cheapest of three ways that works. Only the last one needs a subtransaction for
-- each state. What cannot be joined goes into regent.waiting.
create or replace function regent.apply_states(part regent.batch, states jsonb) returns void language plpgsql as $$
declare
    outcome text;
    error text;
    is_patient boolean;
begin
    begin
        -- Starting the large statement costs as much as a few joins.
        if jsonb_array_length(states) > 3 then states := regent.replace_states(part.table_number, states, part.writer, part.is_copy); end if;
    exception when others then
        null;
    end;
    if states = '[]' then return; end if;
    begin
        perform regent.join_all(part, states);
        return;
    exception when others then
        is_patient := not exists (select from regent.waiting where reason = 'lock');
    end;
    for place in 0 .. jsonb_array_length(states) - 1 loop
        select * into outcome, error from regent.try_to_join(part.table_number, states -> place, is_patient);
        -- While one state waits for a lock, no other one holds the region up.
        is_patient := is_patient and outcome <> 'lock';
        if outcome not in ('joined', 'known') then perform regent.put_aside(part, states -> place, outcome, error); end if;
    end loop;
end $$;

create or replace function regent.join_all(part regent.batch, states jsonb) returns void language plpgsql set lock_timeout = '5ms' as $$
declare
    outcome text;
begin
    for place in 0 .. jsonb_array_length(states) - 1 loop
        outcome := regent.join_state(part.table_number, states -> place);
        if outcome not in ('joined', 'known') then perform regent.put_aside(part, states -> place, outcome, null); end if;
    end loop;
end $$;

create or replace function regent.put_aside(part regent.batch, state jsonb, reason text, error text) returns void language sql as $$
    insert into regent.waiting (table_number, format, state, reason, error, writer, batch)
    values (part.table_number, 1, state, reason, error, part.writer, part.number) on conflict do nothing
$$;

create or replace function regent.apply_part(part regent.batch) returns void language plpgsql as $$
declare
    -- The concatenation decompresses it once.
    content jsonb := part.content || '{}';
    beat jsonb;
begin
    part.content := null;
    case (case when part.format = 2 then content ->> 'kind' end)
        when 'state' then
            perform regent.apply_states(part, regent.translate_states(part, content -> 'entries'));
        when 'schema' then
            perform regent.replay(content -> 'entries' -> 0, part.writer);
        when 'keys' then
            insert into regent.highest_keys values (part.table_number, content -> 'entries' -> 0) on conflict do nothing;
        when 'rejection' then
            perform regent.keep_rejection(entry) from jsonb_array_elements(content -> 'entries') as entry;
        when 'generation' then
            perform regent.raise_generation(part.table_number, (content -> 'entries' -> -1 -> 'first')::int);
        when 'beat' then
            for beat in select jsonb_array_elements(content -> 'entries') loop
                -- Relays can bring the beats of a former primary late, also to its own region.
                continue when regent.region_of(part.writer) = regent.region() or exists (
                    select from regent.heard
                    where region = regent.region_of(part.writer) and split_part(writer, '.', 2)::int > split_part(beat ->> 'writer', '.', 2)::int);
                perform regent.hear(beat ->> 'writer', (beat ->> 'written_at')::timestamptz, beat);
            end loop;
        else
            raise exception 'batch % of writer % was written by a later release: upgrade the agents of this group', part.number, part.writer;
    end case;
end $$;

create or replace function regent.apply_batch(origin text, batch_number bigint, neighbor smallint) returns void language plpgsql as $$
declare
    part regent.batch;
begin
    for part in select * from regent.batch b where (writer, number, via) = (origin, batch_number, neighbor) order by b.part loop
        perform regent.apply_part(part);
    end loop;
    insert into regent.applied (writer, number) values (origin, batch_number);
    perform regent.forward(origin, batch_number);
    -- Older misfits mostly wait for home.
    if exists (select from regent.waiting where reason = 'misfit'
        and ((writer, batch) = (origin, batch_number) or regent.region_of(origin) = (select home from regent.membership)))
    then
        perform regent.settle_batch(origin, batch_number);
    end if;
end $$;

-- Applies batches for a moment, the oldest first. Returns whether more are ready. Reading the acknowledgements costs as much
-- as a small batch, and is only delayed if a call leaves it out.
create or replace function regent.apply_batches(reads_acknowledgements boolean default true) returns boolean language plpgsql as $$
declare
    progress jsonb;
    head record;
    -- Clients may wait for the rows of the first batch until the last one is committed.
    deadline timestamptz := clock_timestamp() + interval '20 ms';
begin
    if regent.lacks_gate() then
        raise exception 'rows cannot be applied with the rights of their owners without the current regent_gate: restart PostgreSQL with `regent restart`';
    end if;
    -- A migration at home holds this lock.
    if not pg_try_advisory_xact_lock('regent.applied'::regclass::oid::int, 0) then return false; end if;
    progress := regent.progress();
    if reads_acknowledgements then
        perform regent.follow_home();
        -- Whole tables are on their way instead of these.
        insert into regent.applied (writer, number)
        select key, max(value::bigint) from regent.neighbor, jsonb_each(pruned) where value::bigint > regent.number_in(progress, key) group by key;
        if found then return true; end if;
    end if;
    for attempt in 1..50 loop
        select * into head from regent.heads(progress)
        where number = regent.number_in(progress, writer) + 1 and regent.covers(progress, seen) and regent.may_apply(writer, number) order by stored_at limit 1;
        if not found then return false; end if;
        exit when attempt > 1 and clock_timestamp() > deadline;
        if regent.changes_schema(head.writer, head.number) then
            -- It gets a transaction of its own, as at home.
            if attempt = 1 then perform regent.try_schema_batch(head.writer, head.number, head.via); end if;
            exit;
        end if;
        perform regent.apply_batch(head.writer, head.number, head.via);
        progress := progress || jsonb_build_object(head.writer, head.number);
    end loop;
    return true;
end $$;
