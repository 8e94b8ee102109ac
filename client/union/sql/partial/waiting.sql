-- What becomes of a partial state that cannot be joined at once.

-- Takes the omitted values from the row, its tombstone, or a state that waits. Null after an error, such as a locked table.
-- The newer value of a waiting state is the last resort, because it may be the one that does not fit.
create or replace function regent.completed(number int, partial jsonb, is_last_try boolean) returns jsonb language plpgsql
set lock_timeout = '5ms' as $$
declare
    key jsonb := regent.key_of(number, partial -> 'row');
    source jsonb;
begin
    partial := regent.filled(partial, regent.with_stored_values(format('select regent.row_state(%s, %L)', number, key))::jsonb);
    if not partial ? 'u' then return partial; end if;
    for source in select state from regent.waiting where table_number = number and reason <> 'row' and state -> 'row' @> key loop
        partial := regent.filled(partial, source, takes_newer => is_last_try);
        exit when not partial ? 'u';
    end loop;
    return partial;
exception when others then
    return null;
end $$;

-- Joins the completed state, or lets it wait like any other. Returns false if it is still partial, and null after an error.
create or replace function regent.join_completed(
    number int, partial jsonb, origin text, batch_number bigint, is_last_try boolean default false
) returns boolean language plpgsql as $$
declare
    whole jsonb := regent.completed(number, partial, is_last_try);
begin
    if whole is null then return null; end if;
    if whole ? 'u' then return false; end if;
    insert into regent.waiting (table_number, format, state, reason, error, writer, batch)
    select number, 1, whole, outcome, error, origin, batch_number from regent.try_to_join(number, whole, is_patient => false)
    where outcome not in ('joined', 'known') on conflict do nothing;
    return true;
end $$;

-- Asks all regions for the whole row of a state. The request travels in a batch, so it follows that state everywhere.
create or replace function regent.ask_for_row(number int, state jsonb) returns void language sql as $$
    insert into regent.outbox (sender, kind, writer, table_number, content)
    values (regent.region(), 'wanted', regent.writer(), number,
        jsonb_build_object('row', regent.key_of(number, state -> 'row'), 's', coalesce(state -> 's', '0')))
$$;

create or replace function regent.send_wanted_row(number int, request jsonb) returns void language plpgsql as $$
declare
    key jsonb;
begin
    if not exists (select from regent.shared s where s.number = $1) then return; end if;
    key := regent.key_of(number, (regent.translate_state(number, request)).state -> 'row');
    perform regent.send_copy(number, state) from (
        select regent.with_stored_values(format('select regent.row_state(%s, %L)', number, key))::jsonb
        union all
        select state from regent.waiting where table_number = number and reason <> 'row' and state -> 'row' @> key
    ) as known (state) where state is not null;
exception when data_exception or integrity_constraint_violation or plpgsql_error then
    -- No row here can have such a key.
    null;
end $$;

-- For the retry of a state whose values are not in its row. Returns whether it need not wait any longer.
create or replace function regent.seek_values(stuck regent.waiting) returns boolean language plpgsql as $$
declare
    -- A region's answer precedes the beat in which it accepts a later beat of this one. So this is read before the row.
    is_answered boolean := stuck.asked_by = regent.writer() and regent.settled_beat() > stuck.asked_after;
    is_whole boolean;
begin
    if exists (select from regent.owed_copy) then
        -- All rows are on their way already.
        update regent.waiting set asked_by = null where id = stuck.id and asked_by is not null;
        return false;
    end if;
    is_whole := regent.join_completed(stuck.table_number, stuck.state, stuck.writer, stuck.batch, is_answered);
    if is_whole is not false then return is_whole is true; end if;
    if stuck.asked_by is distinct from regent.writer() then
        perform regent.ask_for_row(stuck.table_number, stuck.state);
        update regent.waiting set asked_by = regent.writer(), asked_after = coalesce((select max(id) from regent.beat), 0)
        where id = stuck.id;
    elsif is_answered then
        perform regent.record_lost(number, name, stuck.state, regent.region_of(stuck.writer), 'no region has its row any more')
        from regent.shared where number = stuck.table_number;
        -- For a region that has skipped the first request with a pruned batch.
        perform regent.ask_for_row(stuck.table_number, stuck.state);
        return true;
    end if;
    return false;
end $$;
