-- How the states that break a constraint, the *misfits*, are fitted in. PostgreSQL's own errors say what does not fit.

-- What a row would become with these states. It changes nothing.
create or replace function regent.merged_state(table_number int, key jsonb, states jsonb[], out merged jsonb) language plpgsql as $$
begin
    perform set_config('regent_union.defers_keys', 'on', true);
    execute format('select regent.lift_%s($1)', table_number) using key;
    execute format('select count(regent.join_%s(state, is_lifted => true)) from unnest($1) as state', table_number) using states;
    execute format('select regent.state_%s($1)', table_number) into merged using key;
    raise sqlstate 'RG000';
exception when sqlstate 'RG000' then
    null;
end $$;

-- One entry for each row that has misfits.
create or replace function regent.misfits() returns table (table_number int, key jsonb, states jsonb[], region smallint) language sql stable as $$
    select table_number, regent.key_of(table_number, state -> 'row'), array_agg(state order by id), (array_agg(regent.region_of(writer) order by id desc))[1]
    from regent.waiting where reason = 'misfit' and table_number in (select number from regent.shared)
    group by 1, 2 order by min(id)
$$;

-- Joins a state if it fits. Otherwise returns why not, and for a missing parent which one.
-- `violated` is null unless home may reject it: a claim waits for the region that has to give the value up.
create or replace function regent.try_to_fit(table_number int, state jsonb, out error text, out parent jsonb, out violated text) language plpgsql as $$
declare
    detail text;
begin
    perform regent.join_state(table_number, state);
exception when integrity_constraint_violation or data_exception or program_limit_exceeded or plpgsql_error then
    get stacked diagnostics error = message_text, detail = pg_exception_detail, violated = constraint_name;
    parent := case when sqlstate = '23503' then detail::jsonb end;
    if sqlstate <> '23R01' then return; end if;
    violated := null;
    if current_setting('regent_union.is_rejecting', true) is distinct from 'on' or not exists (
        select from regent.waiting w where w.table_number = $1 and w.state -> 'row' @> regent.key_of($1, detail::jsonb))
    then
        return;
    end if;
    -- Rows that have exchanged values would wait for each other forever if one of them also breaks another constraint.
    begin
        perform set_config('regent_union.wins_claims', 'on', true);
        select coalesce(other.error, try_to_fit.error), other.parent, other.violated into error, parent, violated
        from regent.try_to_fit(table_number, state) as other;
        raise sqlstate 'RG000';
    exception when sqlstate 'RG000' then
        null;
    end;
end $$;

-- Whether the merged row can be computed, so that only its table refuses it. An overflowing counter waits for a wider column.
create or replace function regent.can_merge(table_number int, state jsonb) returns boolean language plpgsql as $$
declare
    key jsonb := regent.key_of(table_number, state -> 'row');
begin
    perform regent.lock_row(table_number, key), regent.merged_state(table_number, key, array[state]);
    return true;
exception when others then
    return false;
end $$;

-- Tries each misfit alone, for as long as that helps. Returns whether some are left. A pass may fit only one link of a
-- chain, so with more than twenty left it goes on only while each fits a quarter.
create or replace function regent.fit_singly(first_id bigint default 0) returns boolean language plpgsql as $$
declare
    misfit regent.waiting;
    fitted int;
    failed int;
    last_fitted bigint;
begin
    loop
        fitted := 0;
        failed := 0;
        for misfit in select * from regent.waiting where id >= first_id and reason = 'misfit' and table_number in (select number from regent.shared) order by id loop
            -- The others have failed since the last change.
            if fitted = 0 and misfit.id > last_fitted then return true; end if;
            if (regent.try_to_fit(misfit.table_number, misfit.state)).error is null then
                delete from regent.waiting where id = misfit.id;
                fitted := fitted + 1;
                last_fitted := misfit.id;
            else
                failed := failed + 1;
            end if;
        end loop;
        exit when fitted = 0 or failed = 0 or failed > greatest(20, 3 * fitted);
    end loop;
    return failed > 0;
end $$;

-- Writes all these rows, or none. Returns the places of those that prevent it. Each entry is [table, key, state, former row].
create or replace function regent.try_together(entries jsonb[], out offenders int[]) language plpgsql as $$
declare
    rivals int[] := '{}';
    orphans int[];
    place int;
begin
    perform set_config('regent_union.defers_keys', 'on', true);
    for place in 1 .. cardinality(entries) loop
        if (regent.try_to_fit((entries[place] -> 0)::int, entries[place] -> 2)).error is not null then rivals := rivals || place; end if;
    end loop;
    -- They may have exchanged unique values.
    foreach place in array rivals loop
        execute format('select regent.lift_%s($1)', entries[place] -> 0) using entries[place] -> 1;
    end loop;
    foreach place in array rivals loop
        if (regent.try_to_fit((entries[place] -> 0)::int, entries[place] -> 2)).error is not null then offenders := offenders || place; end if;
    end loop;
    if offenders is not null then raise sqlstate 'RG000'; end if;
    for place in 1 .. cardinality(entries) loop
        begin
            perform regent.check_keys((entries[place] -> 0)::int, entries[place] -> 1, entries[place] ->> 3);
        exception
            when restrict_violation then offenders := offenders || place;
            when foreign_key_violation then
                orphans := orphans || place;
                -- So that its descendants fail in this pass, and not one level in each.
                if entries[place] ->> 3 is null then execute format('select regent.lift_%s($1)', entries[place] -> 0) using entries[place] -> 1; end if;
        end;
    end loop;
    -- A parent that stays may be what the orphans lack.
    offenders := coalesce(offenders, orphans);
    if offenders is not null then raise sqlstate 'RG000'; end if;
    perform set_config('regent_union.defers_keys', 'off', true);
exception when sqlstate 'RG000' then
    null;
end $$;

-- The same, but it leaves the offenders out.
create or replace function regent.fit_rows(entries jsonb[]) returns void language plpgsql as $$
declare
    offenders int[];
begin
    loop
        offenders := regent.try_together(entries);
        exit when offenders is null;
        entries := regent.without_offenders(entries, offenders);
    end loop;
end $$;

-- Writes the misfits that fit only together: cycles of foreign keys, exchanged values, and several states of one row.
-- A single one comes here too, so that regent.with_stored_values sees the error of its domain.
create or replace function regent.fit_together() returns void language plpgsql as $$
declare
    twins jsonb[];
begin
    if not exists (select from regent.waiting where reason = 'misfit') then return; end if;
    twins := array(select regent.waiting_twins() where regent.is_home());
    -- An existing row has the first claim to a value.
    perform regent.fit_rows(array(
        select jsonb_build_array(table_number, key, regent.merged_state(table_number, key, states), former)
        from regent.misfits() with ordinality, regent.lock_row(table_number, key) as former order by former is null, ordinality));
    -- A merged state has hidden them from the join.
    perform regent.note_twins((pair -> 0)::int, pair -> 2) from unnest(twins) as pair
    where regent.row_state((pair -> 0)::int, pair -> 1) -> 'v' <> pair -> 2 -> 1 -> 'v';
end $$;

create or replace function regent.fit_or_reject() returns void language plpgsql as $$
declare
    before bigint;
    after bigint;
begin
    if regent.admit_held_rows() then perform regent.fit_singly(); end if;
    loop
        perform regent.fit_together();
        before := (select count(*) from regent.waiting where reason = 'misfit');
        if not regent.fit_singly() then return; end if;
        after := (select count(*) from regent.waiting where reason = 'misfit');
        -- Otherwise regent.fit_singly may have stopped early.
        exit when after <= 20 or after >= before;
    end loop;
    if regent.may_reject() then
        perform regent.reject_misfits();
        perform regent.fit_singly();
    end if;
end $$;

-- Fits in what it can. Home rejects the rest, and elsewhere it waits for that. After a lock timeout, the next call tries again.
create or replace function regent.settle_misfits() returns void language plpgsql set lock_timeout = '50ms' as $$
begin
    -- The agent's retry may be at work on the same states.
    if not regent.lock('regent.waiting', 'try') or not regent.fit_singly() then return; end if;
    perform regent.with_stored_values('select regent.fit_or_reject()');
exception
    when lock_not_available or deadlock_detected then null;
    -- This must not stop other batches. The retry sorts the states again, and the status shows those that keep failing.
    when others then update regent.waiting set reason = 'error', error = sqlerrm where reason = 'misfit';
end $$;

-- After a partition, misfits pile up until home's answers arrive, and those come behind the whole backlog. A region that
-- tried them all with each batch would never get there. So it tries only the new ones, and leaves the rest to the retry.
create or replace function regent.settle_batch(origin text, batch_number bigint) returns void language plpgsql set lock_timeout = '50ms' as $$
begin
    if not exists (select from regent.waiting where reason = 'misfit' and (writer, batch) is distinct from (origin, batch_number) offset 5)
        or regent.may_reject()
    then
        perform regent.settle_misfits();
    elsif regent.lock('regent.waiting', 'try') then
        perform regent.fit_singly(min(id))
        from (select id from regent.waiting where reason = 'misfit' and (writer, batch) = (origin, batch_number) offset 0) as new
        having count(*) > 0;
    end if;
exception when others then
    -- The retry meets the same error, and reports it.
    null;
end $$;

-- Fitting locks rows. A batch that met those locks would leave states waiting, and they would keep home from rejecting.
create or replace function regent.pause_applier() returns boolean language plpgsql set lock_timeout = '1s' as $$
begin
    perform regent.lock_applier('wait');
    return true;
exception when lock_not_available or deadlock_detected then
    return false;
end $$;

-- Tries misfits alone until twenty have failed, and the next call continues behind those. So the ones that home has
-- answered wait neither for a pause of the retry, nor for a moment in which no other one meets a lock.
create or replace function regent.fit_some() returns void language plpgsql set lock_timeout = '2ms' as $$
declare
    misfit regent.waiting;
    deadline timestamptz := clock_timestamp() + interval '200 ms';
    passed bigint := coalesce((regent.recall('fitting') -> 'passed')::bigint, 0);
    failures int := 0;
begin
    for misfit in
        select * from regent.waiting
        where id > passed and reason = 'misfit' and table_number in (select number from regent.shared) order by id
    loop
        begin
            if (regent.try_to_fit(misfit.table_number, misfit.state)).error is null then
                delete from regent.waiting where id = misfit.id;
            else
                failures := failures + 1;
            end if;
        exception when others then
            -- regent.settle_misfits reports an error that lasts.
            failures := failures + 1;
        end;
        if failures = 20 or clock_timestamp() > deadline then
            perform regent.remember('fitting', jsonb_build_object('passed', misfit.id));
            return;
        end if;
    end loop;
    perform regent.remember('fitting', '{}');
end $$;

-- For the agent's retry. Settling many misfits gets at most a tenth of its time, and less while batches queue.
create or replace function regent.retry_misfits() returns void language plpgsql set regent_union.is_retry = 'on' as $$
declare
    began bigint := regent.clock();
    previous jsonb := regent.recall('settling');
    is_late boolean;
begin
    if exists (select from regent.waiting where reason = 'misfit' offset 30) and not regent.may_reject() then
        is_late := regent.is_applying_late();
        if not is_late then perform regent.fit_some(); end if;
        -- The lower bound is for a clock that is set back.
        if previous <> '{}' and began - (previous -> 'began')::bigint
            between 0 and least((case when is_late then 50 else 10 end) * (previous -> 'took')::bigint, 600e6)
        then
            return;
        end if;
    end if;
    perform regent.settle_misfits();
    perform regent.remember('settling', jsonb_build_object('began', began, 'took', regent.clock() - began));
end $$;
