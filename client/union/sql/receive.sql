-- What happens to the rows that arrive in the journal.

-- A binary search in these sorted numbers.
create or replace function regent.join_branches(numbers int[]) returns text language plpgsql stable as $$
declare
    half int := cardinality(numbers) / 2;
begin
    if half > 0 then
        return format('if table_number <= %s then %s else %s end if;',
            numbers[half], regent.join_branches(numbers[:half]), regent.join_branches(numbers[half + 1:]));
    end if;
    return case when numbers <> '{}' then format('if table_number = %1$s then return regent.join_%1$s(state); end if;', numbers[1]) end;
end $$;

-- Makes regent.join_state, which calls the join of a shared table. A dynamic statement would be planned for each state.
create or replace function regent.list_tables() returns void language plpgsql as $$
begin
    execute format('create or replace function regent.join_state(table_number int, state jsonb) returns text language plpgsql as %L',
        format('begin %s return ''unknown''; end', regent.join_branches(array(select number from regent.shared order by 1))));
end $$;
select regent.list_tables();

-- The same in a subtransaction. An error becomes a reason to wait.
-- The short timeout must end with this function: anywhere else it would abort the whole transaction.
create or replace function regent.try_to_join(table_number int, state jsonb, is_patient boolean, out outcome text, out error text)
language plpgsql set lock_timeout = '2ms' as $$
begin
    if is_patient then perform set_config('lock_timeout', '400ms', true); end if;
    outcome := regent.join_state(table_number, state);
exception
    when lock_not_available or deadlock_detected then outcome := 'lock';
    when sqlstate 'RG003' then outcome := 'row';
    when integrity_constraint_violation then
        outcome := (select case when policy is null then 'error' else 'misfit' end from regent.shared where number = table_number);
        error := sqlerrm;
    when data_exception or program_limit_exceeded or plpgsql_error then
        outcome := (
            select case when policy is null then 'error' when regent.can_merge(number, state) then 'misfit' else 'error' end
            from regent.shared where number = table_number);
        error := sqlerrm;
    when others then outcome := 'error'; error := sqlerrm;
end $$;

-- After a change of primary, all regions send states again at once, in long transactions with largely the same rows.
-- Side by side, each would put aside the states of all rows that another one has locked. Therefore they take turns.
-- A sender's tcp_user_timeout closes a connection that is not read for 10 s. Before that the worker ends, with no work to lose.
create or replace function regent.wait_for_turn() returns void language plpgsql set lock_timeout = '5s' as $$
begin
    perform regent.lock('regent.waiting');
end $$;

-- A subtransaction for each state would be expensive, so a state that fails ends its apply worker. PostgreSQL starts
-- another one, which begins with the same transaction. Therefore each worker is careful at first, and for as long as
-- states fail: it puts such a state aside, and continues.
create or replace function regent.receive() returns trigger language plpgsql as $$
declare
    careful_until float8 := nullif(current_setting('regent_union.careful_until', true), '');
    outcome text := 'unknown';
    error text;
begin
    if careful_until is null then
        perform regent.prepare_session();
        careful_until := regent.be_careful();
    end if;
    if new.format > 1 then
        perform regent.store(new);
        return null;
    end if;
    if new.recipient <> 0 then perform regent.wait_for_turn(); end if;
    if new.kind = 'beat' then
        perform regent.hear(new.writer, new.written_at, new.content);
        return null;
    elsif new.kind = 'keys' then
        insert into regent.highest_keys values (new.table_number, new.content) on conflict do nothing;
        return null;
    elsif new.kind <> 'state' then
        null;
    elsif date_part('epoch', now()) < careful_until then
        -- While one state waits for a lock, no other one holds the link up.
        select * into outcome, error
        from regent.try_to_join(new.table_number, new.content, is_patient => not exists (select from regent.waiting where reason = 'lock'));
        if outcome in ('lock', 'error') then perform regent.be_careful(); end if;
    else
        outcome := regent.join_state(new.table_number, new.content);
    end if;
    -- A state that teaches nothing is not kept, so it is never sent again. That ends every circle.
    if outcome = 'known' then return null; end if;
    if outcome <> 'joined' then
        insert into regent.waiting (table_number, format, state, reason, error)
        values (coalesce(new.table_number, 0), new.format, new.content, outcome, error) on conflict do nothing;
    end if;
    -- A write that an earlier primary of this region has lost. Not all other regions may have it.
    if regent.region_of(new.writer) = regent.region() then new.sender := regent.region(); end if;
    if new.sender = regent.region() and regent.has_batches() then
        insert into regent.outbox (sender, kind, writer, table_number, content, is_copy) values (new.sender, new.kind, new.writer, new.table_number, new.content, true);
    end if;
    new.recipient := 0;
    return new;
end $$;

create or replace function regent.be_careful() returns float8 language sql as $$
    select set_config('regent_union.careful_until', (date_part('epoch', clock_timestamp()) + 5)::text, false)::float8
$$;

-- A function in the condition would be planned for each row.
create or replace function regent.listen_to_links() returns void language plpgsql as $$
begin
    execute format('create or replace trigger receive before insert on regent.journal for each row when (new.sender <> %s) execute function regent.receive()', regent.region());
    alter table regent.journal enable replica trigger receive;
end $$;
select regent.listen_to_links();

-- Joins the states that wait, for a moment. The one that was not tried for the longest time comes first.
-- Returns whether another call is useful: this one has joined states, and has reached one of its limits.
create or replace function regent.retry() returns boolean language plpgsql as $$
declare
    attempt regent.waiting;
    outcome text;
    failure text;
    attempts_left int := 2000;
    has_joined boolean := false;
    is_at_limit boolean := false;
    has_misfits boolean := exists (select from regent.waiting where reason = 'misfit');
    deadline timestamptz;
begin
    if regent.lacks_gate() or has_misfits and not regent.pause_applier() then return false; end if;
    deadline := clock_timestamp() + interval '100 ms';
    -- The retry needs a turn too: a state that is sent again may already wait here. The agent has other work, so it does not queue.
    if not regent.lock('regent.waiting', 'try') then return false; end if;
    if exists (select from regent.waiting) then perform regent.record_unshared(); end if;
    for attempt in
        select * from regent.waiting
        where format <= {{format}} and table_number in (select number from regent.shared)
            and reason <> 'misfit' and (reason <> 'error' or tried_at not between now() - interval '1 s' and now())
        order by tried_at limit attempts_left
    loop
        select * into outcome, failure from regent.try_to_join(attempt.table_number, attempt.state, is_patient => false);
        if outcome = 'row' and attempt.state ? 'u' and regent.seek_values(attempt) then outcome := 'known'; end if;
        if outcome in ('joined', 'known') then
            delete from regent.waiting where id = attempt.id;
            has_joined := true;
        else
            update regent.waiting set reason = outcome, error = failure, tried_at = clock_timestamp() where id = attempt.id;
        end if;
        attempts_left := attempts_left - 1;
        is_at_limit := attempts_left = 0 or clock_timestamp() > deadline;
        exit when is_at_limit;
    end loop;
    -- Last, because home rejects nothing while another state waits for a lock.
    if has_misfits then perform regent.retry_misfits(); end if;
    return is_at_limit and has_joined;
end $$;
