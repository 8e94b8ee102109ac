-- How a region gets the batches that it lacks. Any message may be lost: each acknowledgement repeats the open request,
-- and names the request that was served for as long as that is repeated.

-- For an apply worker, which only stores. It takes no lock that a client or another link could hold.
create or replace function regent.store(message regent.journal) returns void language plpgsql as $$
declare
    batch_number bigint;
begin
    message.content := coalesce(regent.unpacked(message.packed), message.content);
    batch_number := message.content ->> 'number';
    perform regent.lock('regent.arrivals', 'share'), case when message.kind = 'batch' then nextval('regent.arrivals') end;
    if exists (select from regent.removed where region = message.sender) then return; end if;
    if message.kind = 'acknowledgement' then
        -- An upsert would also write a row lock to the WAL.
        update regent.neighbor set writer = message.writer, arrived_at = clock_timestamp(), acknowledgement = regent.compressed(message.content),
            pruned = regent.join_vectors(pruned, nullif(message.content -> 'pruned', 'null'))
        where region = message.sender;
        if found then return; end if;
        insert into regent.neighbor values (message.sender, message.writer, clock_timestamp(), message.content, nullif(message.content -> 'pruned', 'null'))
        on conflict do nothing;
    elsif message.kind = 'receipt_request' then
        perform regent.give_receipt(message);
    elsif message.kind = 'receipt' then
        perform regent.tell_gate('regent.union_receipt', message.content ->> 'ticket');
    elsif message.kind = 'batch' and not exists (select from regent.applied where writer = message.writer and number >= batch_number) then
        insert into regent.batch (writer, number, via, part, format, seen, table_number, is_copy, content)
        values (message.writer, batch_number, message.sender, (message.content -> 'part')::int, message.format, message.content -> 'seen',
            message.table_number, (message.content -> 'is_copy')::boolean, message.content)
        on conflict do nothing;
    end if;
end $$;

-- Sends what a region has asked for: {writer: [first, last or null]}. Of each writer it sends at most 1,000 batches or
-- about 4 MB as they are stored. Returns {writer: number} for batches that are pruned, and that all rows can replace.
create or replace function regent.serve(region smallint, ranges jsonb, progress jsonb) returns jsonb language plpgsql as $$
declare
    origin text;
    first bigint;
    last bigint;
    pruned jsonb;
begin
    for origin, first, last in select key, value ->> 0, least((value ->> 1)::bigint, regent.number_in(progress, key)) from jsonb_each(ranges) loop
        continue when first > last;
        if exists (select from regent.batch where writer = origin and number = first) then
            perform regent.publish(region, origin, first, max(number)) from (
                select number, sum(pg_column_size(content)) over (order by number) as bytes
                from regent.batch where writer = origin and number between first and least(last, first + 999)
            ) as sized where number = first or bytes <= 4 << 20;
        elsif first > (select regent.number_in(gone, origin) from regent.retention) then
            pruned := coalesce(pruned, '{}')
                || jsonb_build_object(origin, least(last, (select min(number) - 1 from regent.batch where writer = origin and number > first)));
        end if;
    end loop;
    return pruned;
end $$;

-- Skips the batches that a neighbor has pruned, and notes who owes rows in their place. Returns whether it has skipped any.
create or replace function regent.skip_pruned(progress jsonb) returns boolean language plpgsql as $$
declare
    senders smallint[];
    peer regent.neighbor;
begin
    if exists (select from regent.owed_copy) then
        delete from regent.owed_copy o using regent.heard h where h.region = o.region and view ->> 'copied' = id::text;
        -- After a removal or a failover of the sender, it is unknown who has those writes.
        if exists (select from regent.owed_copy o left join regent.acknowledgements a using (region) where a.region is null or a.writer <> o.writer) then
            delete from regent.owed_copy;
            insert into regent.owed_copy select region, writer from regent.acknowledgements;
        end if;
    end if;
    select * into peer from regent.neighbor where not regent.covers(progress, pruned) limit 1;
    if not found then return false; end if;
    insert into regent.applied (writer, number) select key, value::bigint from jsonb_each(peer.pruned) where value::bigint > regent.number_in(progress, key);
    -- The neighbor may have skipped them too.
    senders := peer.region || array(select jsonb_object_keys(peer.acknowledgement -> 'owed')::smallint except select regent.region());
    insert into regent.owed_copy select region, writer from unnest(senders) as region left join regent.acknowledgements using (region)
    on conflict (region) do update set id = excluded.id;
    return true;
end $$;

-- Begins to send all rows if a region newly asks for them. Returns the id of its request once all are in the outbox.
create or replace function regent.serve_copy(link regent.sent) returns uuid language plpgsql as $$
declare
    wanted uuid := (select acknowledgement -> 'owed' ->> regent.region()::text from regent.acknowledgements where region = link.region);
begin
    if wanted is null then return null; end if;
    if wanted is distinct from link.copy_id then
        update regent.shared set must_send = true;
        update regent.sent set copy_id = wanted where region = link.region;
        perform regent.send_copy(table_number, state) from regent.waiting order by id;
        perform regent.send_rejection(r) from regent.rejection r;
    end if;
    return case when not exists (select from regent.shared where must_send or unsent_rows > 0) then wanted end;
end $$;

-- What to ask a region for, or null. A batch that has arrived from it since its acknowledgement shows more that it has.
create or replace function regent.wanted(peer regent.neighbor, progress jsonb, routes jsonb, found_heads jsonb) returns jsonb language plpgsql stable as $$
begin
    return (
        with heads as materialized (
            select * from jsonb_to_recordset(found_heads) as head (writer text, number bigint, via smallint, seen jsonb, stored_at timestamptz)
        ), offers (vector) as (
            select peer.acknowledgement -> 'applied'
            union all
            select seen || jsonb_build_object(writer, number) from heads where via = peer.region and stored_at > coalesce(peer.arrived_at, '-infinity')
        )
        select jsonb_object_agg(origin, jsonb_build_array(next, heads.number - 1))
        from offers, jsonb_each(vector) as offer (origin, highest) left join heads on heads.writer = origin,
            lateral (select regent.number_in(progress, origin) + 1) as needed (next)
        where highest::bigint >= next and heads.number is distinct from next
            and not exists (select from regent.neighbor where regent.number_in(pruned, origin) >= next)
            and not exists (select from regent.told where request -> 'ranges' ? origin and regent.is_recent(requested_at))
            and next > regent.number_in(peer.acknowledgement -> 'gone', origin)
            -- While the route from the writer works, the batch is on its way.
            and not exists (
                select from jsonb_extract_path(routes, regent.region_of(origin)::text) as route
                join regent.told on region = (route -> 'path' -> 0)::int join regent.neighbor using (region)
                where route ->> 'writer' = origin and region <> peer.region and next > regent.number_in(acknowledgement -> 'gone', origin)
                    and (request is null or regent.is_recent(requested_at))));
end $$;

-- `extras` is {recipient: the fields that only it gets}. Usually there are none, and one message serves all regions.
create or replace function regent.acknowledge(extras jsonb, routes jsonb, heads jsonb) returns void language plpgsql as $$
begin
    if extras = (select jsonb_object_agg(region, jsonb '{}') from regent.sent) then extras := '{"0": {}}'; end if;
    insert into regent.journal (sender, recipient, format, kind, writer, content)
    select regent.region(), key::smallint, 2, 'acknowledgement', regent.writer(), regent.compressed(report || value || jsonb_build_object('routes', routes,
        'hears', array(select region from regent.neighbor where regent.is_recent(arrived_at)),
        'stalled', array(select writer from jsonb_to_recordset(heads) as head (writer text, stored_at timestamptz) where not regent.is_recent(stored_at))))
    from regent.own_report() as report, jsonb_each(extras);
end $$;

-- Serves requests, makes new ones, and acknowledges. Returns whether batches are being fetched.
create or replace function regent.exchange() returns boolean language plpgsql as $$
declare
    progress jsonb := regent.progress();
    chosen jsonb := regent.routes();
    heads jsonb := (select jsonb_agg(head) from regent.heads(progress) as head);
    -- regent.told is written each second, so it keeps only this of the routes.
    routes_hash jsonb := to_jsonb(jsonb_hash_extended(chosen, 0));
    is_due boolean := exists (select from regent.sent left join regent.told using (region) where (told_at between now() - interval '0.9 s' and now()) is not true);
    extras jsonb := '{}';
    link regent.told;
    peer regent.neighbor;
    pruned jsonb;
    ranges jsonb;
    has_news boolean;
    is_waiting boolean;
    is_fetching boolean := false;
begin
    perform regent.follow_routes();
    for link in select region, told_at, request, requested_at, served, routes from regent.sent left join regent.told using (region) order by region loop
        select * into peer from regent.neighbor where region = link.region;
        peer.region := link.region;
        pruned := null;
        has_news := link.routes is distinct from routes_hash;
        if peer.acknowledgement -> 'request' ->> 'id' <> coalesce(link.served, '') then
            pruned := regent.serve(link.region, peer.acknowledgement -> 'request' -> 'ranges', progress);
            link.served := peer.acknowledgement -> 'request' ->> 'id';
            has_news := true;
        end if;
        if link.request ->> 'id' = peer.acknowledgement ->> 'served' then
            update regent.told set request = null where region = link.region returning request into link.request;
        end if;
        ranges := case when link.request is null and (heads is not null or not regent.covers(progress, peer.acknowledgement -> 'applied'))
            then regent.wanted(peer, progress, chosen, heads) end;
        if ranges is not null then
            link.request := jsonb_build_object('id', gen_random_uuid(), 'ranges', ranges);
            link.requested_at := now();
            has_news := true;
        end if;
        is_waiting := link.request is not null and regent.is_recent(link.requested_at);
        is_fetching := is_fetching or has_news or is_waiting;
        -- After a failover, the first request is often written before its slot exists.
        continue when not (is_due or has_news or is_waiting and link.told_at < now() - interval '0.2 s');
        extras := extras || jsonb_build_object(link.region, jsonb_strip_nulls(jsonb_build_object(
            'request', link.request, 'pruned', pruned, 'relayed', regent.reports_for(peer, chosen),
            'served', case when peer.acknowledgement -> 'request' ? 'id' then link.served end)));
        insert into regent.told (region) values (link.region) on conflict do nothing;
        update regent.told set (told_at, request, requested_at, served, routes) = (now(), link.request, link.requested_at, link.served, routes_hash)
        where region = link.region;
    end loop;
    if extras <> '{}' then perform regent.acknowledge(extras, chosen, heads); end if;
    return is_fetching;
end $$;

-- Whether more copies would delay other writes in a region that listens.
create or replace function regent.has_backlog() returns boolean language sql stable as $$
    select exists (select from regent.unsealed() where is_copy offset 2000) or exists (
        select from regent.batch where writer = regent.writer() and is_copy and number > (
            select min(regent.number_in(acknowledgement -> 'applied', regent.writer())) from regent.acknowledgements where regent.is_recent(arrived_at))
        offset 12)
$$;

-- Makes a rejected write of the last state of each row in these batches, and removes them.
create or replace function regent.reject_batches(origin text, first bigint, last bigint) returns void language plpgsql as $$
declare
    -- Table numbers and versions may then mean something else here, so such rows cannot be restored.
    has_other_schema boolean := exists (select from regent.batch where writer = origin and number between first and last and content ->> 'kind' = 'schema');
    lost record;
begin
    for lost in
        with removed as (delete from regent.batch where writer = origin and number between first and last returning *, content ->> 'kind' as kind)
        select distinct on (table_number, identity) table_number, kind,
            regent.last_state(entry) over (partition by table_number, identity order by number, part, ordinality) as entry
        from removed, jsonb_array_elements(content -> 'entries') with ordinality as listed (entry), regent.key_of(table_number, entry -> 'row') as key,
            coalesce(case when key = jsonb_strip_nulls(key) and not entry -> 't' @> 'null'
                then jsonb_build_array(key, entry -> 's') end, entry) as identity
        where kind in ('state', 'rejection') and not is_copy order by table_number, identity, number desc, part desc, ordinality desc
    loop
        if lost.kind = 'rejection' then
            -- What has resolved it is lost as well.
            perform regent.keep_rejection(lost.entry - 'resolution' - 'successor');
            perform regent.send_rejection(r) from regent.rejection r where id = (lost.entry ->> 'id')::uuid;
        else
            perform regent.record_lost(case when has_other_schema then 0 else lost.table_number end,
                coalesce((select name from regent.shared where number = lost.table_number), 'an unknown table'),
                lost.entry, regent.region_of(origin), 'a failover has lost what this write depends on');
        end if;
    end loop;
end $$;

-- Records and removes the batches that no region can apply, because failovers have lost what they depend on. A writer that
-- still exists has applied its own batches, so this concerns only former primaries.
create or replace function regent.reject_orphans(kept interval) returns void language plpgsql as $$
declare
    reachable jsonb := regent.progress();
    head record;
    peer regent.acknowledgements;
begin
    -- A removal waits for the batches of its region.
    for head in
        select * from regent.heads(reachable)
        where stored_at <= now() - least(kept, (select interval '30 s' from regent.removed where region = regent.region_of(writer)))
    loop
        if not regent.lock_applier('try') then return; end if;
        reachable := regent.join_vectors(reachable, regent.progress());
        for peer in select * from regent.acknowledgements loop
            if (peer.arrived_at > head.stored_at and regent.is_recent(peer.arrived_at)) is not true then return; end if;
            reachable := regent.join_vectors(reachable, peer.acknowledgement -> 'applied');
        end loop;
        continue when regent.number_in(reachable, head.writer) >= head.number - 1 and regent.covers(reachable, head.seen)
            -- The schema changes of a former home count only if a region had applied them.
            and (regent.number_in(reachable, head.writer) >= head.number or not regent.changes_schema(head.writer, head.number));
        perform regent.reject_batches(head.writer, head.number, head.number + 999);
    end loop;
end $$;
