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

-- The entries in a row of the outbox. The gate writes several states of one table as a *chunk*: an array of [place, state],
-- whose own place is the negative of the last one.
create or replace function regent.entries_in(row_place bigint, row_content jsonb) returns table (place bigint, content jsonb)
language sql immutable rows 1 as $$
    select row_place, row_content where row_place > 0
    union all
    select (pair -> 0)::bigint, pair -> 1 from jsonb_array_elements(row_content) as pair where row_place < 0
$$;

-- Gives the state of this transaction with that place a row of its own. Only the gate's places are odd.
create or replace function regent.split_chunk(number int, wanted bigint) returns void language plpgsql set enable_seqscan = off as $$
begin
    if wanted % 2 = 0 or exists (select from regent.outbox where transaction = pg_current_xact_id() and place = wanted) then return; end if;
    with chunk as (
        delete from regent.outbox where ctid = (
            select ctid from regent.outbox where transaction = pg_current_xact_id() and place <= -wanted and table_number = number
            order by place desc limit 1)
        returning *
    )
    insert into regent.outbox (place, sender, kind, writer, table_number, content, is_copy)
    select entry.place, sender, kind, writer, table_number, entry.content, is_copy from chunk, regent.entries_in(chunk.place, chunk.content) as entry;
end $$;

-- The committed rows of the outbox, without a visit to the dead ones that a long transaction keeps there.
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
                using errcode = 'object_not_in_prerequisite_state',
                hint = 'They are committed. After a large transaction, pass a longer timeout. Otherwise check that regent-agent runs on the primary.';
        end if;
        perform pg_sleep(0.002);
    end loop;
    return concat('u', (select union_id from regent.membership),
        (select string_agg('_' || key || '-' || value, '') from jsonb_each_text(regent.progress())));
end $$;

-- The states of a table that may not be applied everywhere yet. The caller casts them, which fails for a former name.
create or replace function regent.recent_states(wanted int, span interval) returns setof jsonb language sql stable as $$
    select state from (
        select entry.content from regent.outbox o, regent.entries_in(o.place, o.content) as entry where table_number = wanted and kind = 'state'
        union all
        select jsonb_array_elements(content -> 'entries') from regent.batch left join regent.applied using (writer, number)
        where table_number = wanted
            and case when coalesce(applied_at, now()) >= now() - span then content ->> 'kind' = 'state' end
    ) as recent (state) left join regent.keyless_tables_with_names() as s on s.number = wanted
    where case when s.number is null then true else not regent.names_missing_object(s, state -> 'row') end
$$;

-- Commits wait for receipts in the gate: see client/gate/union/receipts.c and docs/internals/protocol/receipts.md.

-- The gate of 1.1.0 lacks these settings.
create or replace function regent.tell_gate(setting text, message text) returns void language plpgsql as $$
begin
    if current_setting(setting, true) is not null then perform set_config(setting, message, true); end if;
end $$;

-- For the sealer, which has got the ticket before it sealed. The own batches depend on those of former primaries.
create or replace function regent.request_receipt(ticket text) returns void language plpgsql as $$
begin
    insert into regent.journal (sender, format, kind, writer, content)
    select regent.region(), 2, 'receipt_request', regent.writer(),
        jsonb_build_object('ticket', ticket, 'batches', coalesce(jsonb_object_agg(key, value), '{}'))
    from jsonb_each(regent.progress()) where regent.region_of(key) = regent.region();
end $$;

-- Whether all batches up to {writer: number} are applied or stored. The session remembers that, so it counts a backlog once.
create or replace function regent.has_stored(batches jsonb) returns boolean language plpgsql as $$
declare
    known jsonb := regent.join_vectors(nullif(current_setting('regent_union.stored_batches', true), '')::jsonb, regent.progress());
begin
    if exists (
        select from jsonb_each(batches), regent.number_in(known, key) as reached
        where value::bigint - reached > (
            select count(distinct number) from regent.batch where writer = key and number > reached and number <= value::bigint))
    then
        return false;
    end if;
    perform set_config('regent_union.stored_batches', batches::text, false);
    return true;
end $$;

-- A copy can still fail, a leaving region will be gone, and one that is owed rows has skipped batches.
create or replace function regent.give_receipt(request regent.journal) returns void language plpgsql as $$
begin
    if (select state <> 'member' from regent.membership) or exists (select from regent.owed_copy) then return; end if;
    if not regent.has_stored(request.content -> 'batches') then return; end if;
    -- A link sends only flushed WAL, and its worker would leave the flush to the WAL writer.
    if current_setting('synchronous_commit') = 'off' then perform set_config('synchronous_commit', 'local', true); end if;
    insert into regent.journal (sender, recipient, format, kind, writer, content)
    values (regent.region(), request.sender, 2, 'receipt', regent.writer(), request.content - 'batches');
end $$;

-- Whether both links of a neighbor are connected, and either has just carried something. Overload delays only their rows.
create or replace function regent.is_connected(other smallint) returns boolean language plpgsql as $$
begin
    return exists (
        select from pg_stat_subscription as inward, pg_replication_slots as slot join pg_stat_replication as outward on outward.pid = slot.active_pid
        where subname = 'regent_from_' || other and received_lsn is not null and slot_name ~ ('^{{slot_prefix}}.*_to_' || other || '_')
            and slot.database = current_database()
            and subid in (select s.oid from pg_subscription s join pg_database d on d.oid = subdbid where datname = current_database())
            and (last_msg_receipt_time > now() - interval '3 s' or reply_time between now() - interval '3 s' and now() + interval '3 s'));
end $$;

-- Who can give receipts: 'neighbor', 'nobody' for now, or the obstacle 'single' or 'outdated'.
create or replace function regent.reach() returns text language plpgsql as $$
declare
    peer regent.neighbor;
begin
    for peer in
        select * from regent.neighbor where acknowledgement @> '{"gives_receipts": true, "state": "member"}' and acknowledgement -> 'owed' = '{}'
            and regent.covers(acknowledgement -> 'applied', (select gone from regent.retention))
    loop
        if regent.is_recent(peer.arrived_at) and peer.acknowledgement -> 'hears' @> to_jsonb(regent.region()) then return 'neighbor'; end if;
        if regent.is_connected(peer.region) then return 'neighbor'; end if;
    end loop;
    if not exists (select from regent.sent) then return 'single'; end if;
    return case when regent.has_batches() and exists (
        select from regent.sent left join regent.neighbor using (region) where (acknowledgement ? 'gives_receipts') is not false
    ) then 'nobody' else 'outdated' end;
end $$;

-- regent.bound exists only while there is a bound. The gate reads its body, so it holds from the first commit after a start.
create or replace function regent.follow_bound(rpo_ms int, blocks boolean) returns void language plpgsql as $$
declare
    body text := 'select ' || rpo_ms || ', ' || blocks;
    former text := (select prosrc from pg_proc where oid = to_regproc('regent.bound'));
begin
    if body is null and former is not null then
        drop function regent.bound;
    elsif body is distinct from former then
        execute format('create or replace function regent.bound(out rpo_ms int, out blocks boolean) language sql as %L', body);
    end if;
    perform regent.tell_gate('regent.union_bound', concat_ws(' ', regent.reach(), coalesce(rpo_ms, 0), blocks));
end $$;

create or replace function regent.bound_problems() returns table (kind text, text text) language plpgsql as $$
declare
    gate jsonb;
    bound record;
    reach text;
    cause text;
begin
    if to_regproc('regent.bound') is null or (select state <> 'member' from regent.membership) then return; end if;
    select * into bound from regent.bound();
    gate := current_setting('regent.union_bound', true);
    reach := regent.reach();
    cause := case reach
        when 'single' then 'the union has no other region. Add one'
        when 'outdated' then 'the other regions are of an earlier release. Upgrade all nodes and agents'
        when 'nobody' then 'this region reaches no other member. Check its links' end;
    if gate is null then
        return query values ('union_bound_suspended', format(
            'the bound of %s ms is not enforced: the loaded regent_gate is too old. Restart PostgreSQL with `regent restart`', bound.rpo_ms));
    elsif (gate -> 'is_suspended')::boolean or not regent.has_batches() then
        return query values ('union_bound_suspended', format('the bound of %s ms is suspended, so more can be lost with this region: %s',
            bound.rpo_ms, coalesce(cause, 'another region is still catching up. The bound then resumes by itself')));
    elsif bound.blocks and cause is not null then
        return query values ('union_link_behind', format(
            'commits wait for the bound of %s ms: %s, or run `regent union set` with `--policy degrade`', bound.rpo_ms, cause));
    elsif (gate -> 'is_late')::boolean then
        return query values ('union_bound_too_short', format('another region confirms writes only after %s ms, so the bound of %s ms '
            'slows commits down. Raise it with `regent union set --rpo`, or write less', gate -> 'delay_ms', bound.rpo_ms));
    end if;
end $$;
