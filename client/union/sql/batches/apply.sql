-- How batches are applied: each in one transaction, and after all that its writer had applied.

-- Returns the states that are left to the SQL. The gate replaces this body: see join.c. The SET clause lets it see the call.
create or replace function regent.join_in_gate(table_number int, states jsonb) returns jsonb language plpgsql set jit = off as $$
begin
    return states;
end $$;

create or replace function regent.apply_states(part regent.batch, states jsonb) returns void language plpgsql as $$
begin
    states := regent.join_in_gate(part.table_number, states);
    if states <> '[]' then perform regent.apply_in_sql(part, states); end if;
end $$;

-- Excludes all appliers, with the action 'wait' or 'try'. The gate has the first lock during a large batch, and lets another
-- applier have the second between its parts: see turns.c.
create or replace function regent.lock_applier(action text) returns boolean language plpgsql as $$
begin
    if not regent.lock('regent.batch', case action when 'try' then 'try share' else 'share' end) then return false; end if;
    return regent.lock('regent.applied', action);
end $$;

-- Whether another session is in the middle of a large batch.
create or replace function regent.is_beside_large_batch() returns boolean language plpgsql as $$
begin
    return not regent.lock('regent.batch', 'try share');
end $$;

-- Joins the states of one table in one subtransaction, and after an error in one for each state.
-- What cannot be joined goes into regent.waiting.
create or replace function regent.apply_in_sql(part regent.batch, states jsonb) returns void language plpgsql as $$
declare
    outcome text;
    error text;
    is_patient boolean;
    is_beside boolean;
begin
    -- Only a table without a key has this function, for many deletes.
    if jsonb_array_length(states) >= 200 and (select is_keyless from regent.shared where number = part.table_number) then
        begin
            execute format('select regent.replace_%s($1, $2, $3)', part.table_number) using states, part.writer, part.is_copy;
        exception when others then
            null;
        end;
    end if;
    if states = '[]' then return; end if;
    begin
        perform regent.join_all(part, states);
        return;
    exception when others then
        is_beside := regent.is_beside_large_batch();
        is_patient := not is_beside and not exists (select from regent.waiting where reason = 'lock');
    end;
    for place in 0 .. jsonb_array_length(states) - 1 loop
        select * into outcome, error from regent.try_to_join(part.table_number, states -> place, is_patient);
        -- That lock lasts long, and the rest of this batch must not appear without the state.
        if outcome = 'lock' and is_beside then raise lock_not_available; end if;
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
    select part.table_number, 1, state, reason, error, part.writer, part.number
    where case when state ? 'u' then regent.join_completed(part.table_number, state, part.writer, part.number) is not true else true end
    on conflict do nothing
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
            -- A child may have arrived before its parent. The statement must find both, as at home.
            perform regent.settle_batch(part.writer, part.number)
            where exists (select from regent.waiting where (reason, writer, batch) = ('misfit', part.writer, part.number));
            perform regent.replay(content -> 'entries' -> 0, part.writer);
        when 'keys' then
            insert into regent.highest_keys values (part.table_number, content -> 'entries' -> 0) on conflict do nothing;
        when 'numbers' then
            perform regent.pass_announced(content -> 'entries');
        when 'rejection' then
            perform regent.keep_rejection(entry) from jsonb_array_elements(content -> 'entries') as entry;
        when 'wanted' then
            perform regent.send_wanted_row(part.table_number, entry)
            from (select distinct jsonb_array_elements(content -> 'entries')) as requests (entry);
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
    perform regent.carry_late_writes();
    insert into regent.applied (writer, number) values (origin, batch_number);
    perform regent.forward(origin, batch_number);
    perform regent.settle_after(origin, batch_number);
end $$;

create or replace function regent.settle_after(origin text, batch_number bigint) returns void language plpgsql as $$
begin
    -- Older misfits mostly wait for home. The retry finds those that an ordinary write to another table has freed.
    if exists (select from regent.waiting where reason = 'misfit' and (writer, batch) = (origin, batch_number))
        or regent.region_of(origin) = (select home from regent.membership) and exists (
            select from regent.batch b where (writer, number) = (origin, batch_number) and exists (
                select from regent.waiting w where reason = 'misfit'
                    and (w.table_number = b.table_number or b.is_copy or b.table_number is null) offset 0))
    then
        perform regent.settle_batch(origin, batch_number);
    end if;
end $$;

-- Returns whether it has skipped batches. The caller has the applier's lock.
create or replace function regent.read_acknowledgements() returns boolean language plpgsql as $$
begin
    perform regent.end_snapshot_wait(), regent.follow_home();
    return regent.skip_pruned(regent.progress());
end $$;

-- Applies batches for a moment, the oldest first. Returns whether more may be ready. Reading the acknowledgements costs as
-- much as a small batch, and is only delayed if a call leaves it out.
create or replace function regent.apply_batches(reads_acknowledgements boolean default true) returns boolean language plpgsql as $$
declare
    progress jsonb;
    head record;
    began timestamptz := clock_timestamp();
    has_applied boolean := false;
begin
    if regent.lacks_gate() then
        raise exception 'rows cannot be applied with the rights of their owners without the current regent_gate: restart PostgreSQL with `regent restart`';
    end if;
    if not regent.lock_applier('try') then return false; end if;
    if reads_acknowledgements and regent.read_acknowledgements() then return true; end if;
    progress := regent.progress();
    -- Finding the heads costs as much as a small batch, so a backlog shares one search.
    for head in
        select b.*, count(*) over () > 1 as has_others from regent.heads(progress) h, lateral (
            select writer, number, via, seen, stored_at from regent.batch
            where writer = h.writer and number between h.number and h.number + 15 and part = 1 offset 0) as b
        order by b.stored_at, b.number
    loop
        continue when head.number <> regent.number_in(progress, head.writer) + 1 or not regent.covers(progress, head.seen);
        if regent.changes_schema(head.writer, head.number) then
            continue when not regent.may_apply(head.writer, head.number);
            -- It gets a transaction of its own, as at home.
            if not has_applied then perform regent.try_schema_batch(head.writer, head.number, head.via); end if;
            return true;
        end if;
        continue when not regent.reserve_tables(head.writer, head.number);
        perform regent.apply_batch(head.writer, head.number, head.via);
        if not head.has_others then return false; end if;
        has_applied := true;
        progress := progress || jsonb_build_object(head.writer, head.number);
        -- Clients may wait for the rows of the first batch until the last one is committed. Fewer commits catch up sooner.
        exit when clock_timestamp() - began > case when head.stored_at < began - interval '0.2 s' then interval '100 ms' else '20 ms' end;
    end loop;
    return has_applied;
end $$;
