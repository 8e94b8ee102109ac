-- Whether this region keeps up. A step is overloaded if its oldest work has waited for over 2 s, and that delay has not fallen
-- for 3 s. After a failover or an outage it falls. Only this region's clock is used.

-- What a session keeps between two calls, without writing WAL. A rollback takes it back.
create or replace function regent.remember(topic text, memo jsonb) returns text language sql as $$
    select set_config('regent_union.memo_' || topic, memo::text, false)
$$;

create or replace function regent.recall(topic text) returns jsonb language sql as $$
    select coalesce(nullif(current_setting('regent_union.memo_' || topic, true), ''), '{}')::jsonb
$$;

-- The steps that are over 2 s behind: 'seal', 'apply', or the number of a region to which this one sends. None reads a backlog.
create or replace function regent.delays(progress jsonb) returns table (step text, oldest timestamptz, delay interval)
language plpgsql stable as $$
declare
    own text := regent.writer();
begin
    return query select * from (
        -- Each beat makes a batch. No beat is written while commits wait for a standby. A seal takes the whole outbox, so the
        -- one before the last shows a slow sealer at any moment.
        select 'seal', a.applied_at, (select written_at from regent.beat order by id desc offset 2 limit 1) - a.applied_at
        from regent.applied a where a.writer = own and a.number = regent.number_in(progress, own) - 1
        union all
        -- A batch that waits for a missing one is not the applier's fault.
        select 'apply', min(stored_at), now() - min(stored_at) from regent.heads(progress) h
        where case when stored_at < now() - interval '2 s'
            then h.number = regent.number_in(progress, h.writer) + 1 and regent.covers(progress, seen) end
        union all
        -- A receiver or a relay that has stored the batch tells that itself.
        select n.region::text, applied_at, arrived_at - applied_at from regent.neighbor n, lateral (
            select applied_at from regent.applied a
            where a.writer = own and a.number = regent.number_in(acknowledgement -> 'applied', own) + 1 offset 0) as lacking
        where not exists (
            select from regent.neighbor where acknowledgement -> 'stalled' ? own
                and (region = n.region or n.region in (select region from regent.sent where is_standby)))
    ) as steps (name, since, span) where span > '2 s';
end $$;

-- When the last beat of a region arrived. Beats may come through a third region, so only acknowledgements show that the link
-- itself works.
create or replace function regent.silences() returns table (region smallint, heard_at timestamptz) language sql stable as $$
    select region, case when h.arrived_at is not null then least(h.arrived_at, n.arrived_at) end
    from regent.sent left join regent.heard h using (region) left join regent.neighbor n using (region)
$$;

-- The links that work although their beats are overdue, as behind a large transaction. A worker that keeps failing is young.
create or replace function regent.busy_links() returns table (region smallint, heard_at timestamptz, received_at timestamptz)
language plpgsql stable as $$
begin
    for region, heard_at in select * from regent.silences() s where s.heard_at < clock_timestamp() - interval '5 s' loop
        select last_msg_receipt_time into received_at from pg_stat_subscription join pg_stat_activity using (pid)
        where subname = 'regent_from_' || region and backend_start < clock_timestamp() - interval '5 s';
        if received_at > clock_timestamp() - interval '5 s' then return next; end if;
    end loop;
end $$;

-- The WAL senders that have much WAL to decode, and wait neither for more nor for the network, with the last reply that each has read.
create or replace function regent.working_senders() returns table (region smallint, replied_at timestamptz)
language plpgsql stable as $$
declare
    sender int;
begin
    for region, sender in
        select substring(slot_name from '_to_(\d+)_'), active_pid from pg_get_replication_slots()
        where slot_name ~ '^{{slot_prefix}}.*_to_\d+_' and active and pg_current_wal_lsn() - restart_lsn > 16 << 20
            and datoid = (select oid from pg_database where datname = current_database())
    loop
        select reply_time into replied_at from pg_stat_get_wal_senders() join pg_stat_get_activity(sender) using (pid)
        where coalesce(wait_event_type, 'IO') in ('IO', 'LWLock');
        if replied_at is not null then return next; end if;
    end loop;
end $$;

-- A WAL sender sends nothing while it decodes a large transaction, but reads replies between its changes. So a new reply shows that
-- the sender runs and the receiver reaches it. That counts for 5 s, because the two regions report at different moments.
create or replace function regent.decoding_links(moment timestamptz) returns smallint[] language plpgsql as $$
declare
    watches jsonb := regent.recall('senders');
    sender record;
begin
    for sender in select region::text, to_jsonb(replied_at) as reply from regent.working_senders() loop
        continue when watches -> sender.region -> 'reply' = sender.reply;
        watches := watches || jsonb_build_object(sender.region,
            jsonb_build_object('reply', sender.reply, 'moved_at', case when watches ? sender.region then moment end));
        perform regent.remember('senders', watches);
    end loop;
    return array(select key::smallint from jsonb_each(watches) where (value ->> 'moved_at')::timestamptz > moment - interval '5 s');
end $$;

create or replace function regent.busy_link_problems() returns setof text language sql stable as $$
    select format('the link from region %s works, but its latest writes have not been applied for %s s. A large transaction is '
        'probably being sent or applied. If none is, see the other problems of both regions',
        region, round(date_part('epoch', clock_timestamp() - heard_at)))
    from regent.busy_links() where heard_at < clock_timestamp() - interval '10 s'
$$;

create or replace function regent.is_applying_late() returns boolean language plpgsql stable as $$
begin
    return exists (select from regent.delays(regent.progress()) where step = 'apply');
end $$;

-- Whether regent.overload_problems has something to watch, or to forget.
create or replace function regent.may_be_behind(progress jsonb) returns boolean language plpgsql as $$
begin
    return regent.recall('delays') <> '{}' or exists (select from regent.delays(progress));
end $$;

create or replace function regent.overload_advice(step text, delay interval) returns text language sql stable as $$
    select format(case step
        when 'seal' then 'this region cannot keep up with sending its own writes, and is %s s behind. Check its CPU and disk'
        when 'apply' then 'this region cannot keep up with applying the writes of the others, and is %s s behind. '
            'Check its CPU, its disk and long locks'
        else 'region %2$s cannot keep up with receiving the writes of this one, and is %1$s s behind. '
            'Check the bandwidth of the link and the CPU at both ends' end, round(date_part('epoch', delay)), step)
        || '. The backlog waits on disk. Unless one large transaction is the cause, write less to shared tables'
$$;

-- It compares with the session's earlier calls. A problem stays until its step is within 2 s again.
create or replace function regent.overload_problems(moment timestamptz default now()) returns setof text language plpgsql as $$
declare
    late record;
    watch record;
    watches jsonb := '{}';
begin
    for late in select * from regent.delays(regent.progress()) loop
        -- These have their own problems, with better advice.
        continue when late.step = 'apply' and (exists (select from regent.schema_state where failure is not null)
            or exists (select from regent.pending_index where not is_postponed) or exists (select from regent.holder_problems()));
        select * into watch from jsonb_to_record(coalesce(regent.recall('delays') -> late.step, '{}'))
            as memo (since timestamptz, lowest interval, oldest timestamptz, moved_at timestamptz, is_told boolean);
        if watch.oldest is distinct from late.oldest then watch.moved_at := moment; end if;
        watch.oldest := late.oldest;
        -- A link that carries nothing is down, and not slow.
        if watch.since is null or late.delay < watch.lowest and not watch.is_told or late.step not in ('seal', 'apply')
            and moment - watch.moved_at > (case when watch.is_told then interval '10 s' else '2.5 s' end)
        then
            watch.since := moment;
            watch.lowest := late.delay;
        end if;
        watch.is_told := moment - watch.since >= '3 s';
        if watch.is_told then return next regent.overload_advice(late.step, late.delay); end if;
        watches := watches || jsonb_build_object(late.step, watch);
    end loop;
    perform regent.remember('delays', watches);
end $$;
