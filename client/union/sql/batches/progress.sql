-- How far a region has come, and how clients wait for that.

create or replace function regent.has_batches() returns boolean language plpgsql stable as $$
begin
    return (select format >= 2 from regent.membership);
end $$;

-- {writer: its highest batch that is applied here}, with one index lookup for each writer.
create or replace function regent.progress() returns jsonb language plpgsql stable as $$
begin
    return (
        with recursive newest as (
            (select writer, number from regent.applied order by writer desc, number desc limit 1)
            union all
            select next.* from newest, lateral (
                select writer, number from regent.applied where writer < newest.writer order by writer desc, number desc limit 1) as next
        )
        select coalesce(jsonb_object_agg(writer, number), '{}') from newest);
end $$;

create or replace function regent.number_in(progress jsonb, writer text) returns bigint language sql immutable as $$
    select coalesce((progress -> writer)::bigint, 0)
$$;

create or replace function regent.covers(progress jsonb, needed jsonb) returns boolean language sql immutable as $$
    select regent.join_vectors(needed, progress) = progress
$$;

-- The progress that covers all that is committed here now. The next batch may have taken its snapshot already.
create or replace function regent.horizon() returns jsonb language sql stable as $$
    select progress || jsonb_build_object(regent.writer(), regent.number_in(progress, regent.writer()) + 2) from regent.progress() as progress
$$;

create or replace function regent.last_seal() returns pg_snapshot language plpgsql stable as $$
declare
    own text := regent.writer();
begin
    return coalesce((select sealed from regent.applied where writer = own order by number desc limit 1), '1:1:');
end $$;

-- The committed entries of the outbox, without a visit to the dead ones that a long transaction keeps there.
create or replace function regent.unsealed() returns setof regent.outbox language sql stable as $$
    select * from regent.outbox
    where transaction >= (select pg_snapshot_xmax(regent.last_seal())) or transaction = any (array(select pg_snapshot_xip(regent.last_seal())))
$$;

-- The first part of each writer's lowest batch that is stored and not applied. `progress` may be older than the last seal.
create or replace function regent.heads(progress jsonb)
returns table (writer text, number bigint, via smallint, seen jsonb, stored_at timestamptz) language sql stable as $$
    with recursive writers (name) as (
        select max(writer) from regent.batch
        union all
        select (select max(writer) from regent.batch where writer < name) from writers where name is not null
    )
    select head.* from writers, lateral (
        select writer, number, via, seen, stored_at from regent.batch
        where writer = name and number > regent.number_in(progress, name) order by number, via, part limit 1) as head
    where via <> regent.region()
$$;

-- Both functions below poll, and need a new snapshot for each look.
create or replace function regent.require_fresh_snapshots(caller text) returns void language plpgsql as $$
begin
    if current_setting('transaction_isolation') in ('repeatable read', 'serializable') then
        raise exception '% cannot see later commits at this isolation level', caller
            using errcode = 'invalid_transaction_state', hint = 'Call it in a READ COMMITTED transaction of its own.';
    elsif not regent.has_batches() then
        raise exception '% is not available until the union has been upgraded', caller
            using errcode = 'object_not_in_prerequisite_state', hint = 'Upgrade all nodes and agents, and see `regent union status`.';
    end if;
end $$;

-- Stands for everything that is committed or applied in this region now. It waits until that has a batch number.
create or replace function regent.token(timeout interval default '5 s') returns text language plpgsql strict security definer
set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as $$
declare
    deadline timestamptz := clock_timestamp() + timeout;
    unsealed xid8[];
begin
    perform regent.require_fresh_snapshots('regent.token()');
    unsealed := array(select distinct transaction from regent.unsealed() where kind <> 'beat');
    if pg_current_xact_id_if_assigned() = any (unsealed) then
        raise exception 'a token cannot cover the writes of an open transaction'
            using errcode = 'active_sql_transaction', hint = 'Call regent.token() after the commit.';
    end if;
    while exists (select from regent.outbox where transaction = any (unsealed)) loop
        if clock_timestamp() >= deadline then
            raise exception 'the latest writes have not been sent within %', timeout
                using errcode = 'object_not_in_prerequisite_state', hint = 'They are committed. Check that regent-agent runs on the primary.';
        end if;
        perform pg_sleep(0.002);
    end loop;
    return concat('u', (select union_id from regent.membership),
        (select string_agg('_' || key || '-' || value, '') from jsonb_each_text(regent.progress())));
end $$;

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
    while not regent.covers(regent.progress(), needed) or exists (select from regent.waiting where batch <= regent.number_in(needed, writer)) loop
        if clock_timestamp() >= deadline then return false; end if;
        perform pg_sleep(pause);
        pause := least(pause * 1.1, 0.05);
    end loop;
    return true;
end $$;

-- The states of a table that may not be applied everywhere yet. The caller casts them, which fails for a former name.
create or replace function regent.recent_states(wanted int, span interval) returns setof jsonb language sql stable as $$
    select state from (
        select content from regent.outbox where table_number = wanted and kind = 'state'
        union all
        select jsonb_array_elements(content -> 'entries') from regent.batch left join regent.applied using (writer, number)
        where table_number = wanted
            and case when coalesce(applied_at, now()) >= now() - span then content ->> 'kind' = 'state' end
    ) as recent (state) left join regent.keyless_tables_with_names() as s on s.number = wanted
    where case when s.number is null then true else not regent.names_missing_object(s, state -> 'row') end
$$;
