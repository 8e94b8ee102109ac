-- Each primary writes a beat every second. A region that has accepted a beat has every row of the sender's journal
-- that the snapshot of that beat shows. docs/internals/protocol/union.md has the argument.

-- From format 3 on, a beat leaves out the fields that have these values. A region whose last beat was accepted, and of which
-- nothing else is to say, is listed in `accepts` with that beat, and not in `regions`.
create or replace function regent.usual_beat() returns jsonb language sql immutable as $$
    select jsonb '{"reads": 3, "regions": {}, "closed": [], "floors": null, "is_busy": false, "audit": null}'
$$;

create or replace function regent.usual_entry(accepted jsonb) returns jsonb language sql stable as $$
    select jsonb_build_object('accepted', accepted, 'seen', accepted, 'is_whole', true, 'run', -1)
$$;

create or replace function regent.hear(sender text, written_at timestamptz, beat jsonb) returns void language plpgsql as $$
declare
    peer regent.heard;
    brief jsonb := beat -> 'accepts' -> regent.region()::text;
    ours jsonb := case when brief is null then coalesce(beat -> 'regions' -> regent.region()::text, '{}') else regent.usual_entry(brief) end;
    again jsonb := ours -> 'again';
    run bigint := ours ->> 'run';
    is_next boolean;
    is_covered boolean;
begin
    if beat ? 'accepts' then beat := regent.usual_beat() || beat; end if;
    select * into peer from regent.heard where region = regent.region_of(sender);
    peer.region := regent.region_of(sender);
    peer.writer := sender;
    peer.number := beat ->> 'number';
    is_next := peer.accepted = jsonb_build_array(sender, peer.number - 1) and peer.accepted_run = run and peer.accepted_by = regent.writer();
    is_covered := again ->> 'reader' = regent.writer()
        and (again -> 'from' = 'null' or again -> 'from' -> 0 = peer.accepted -> 0 and again -> 'from' -> 1 <= peer.accepted -> 1);
    if is_next or is_covered then
        peer.accepted := jsonb_build_array(sender, peer.number);
        peer.accepted_run := run;
        peer.accepted_by := regent.writer();
        peer.gap_since := null;
    else
        peer.gap_since := coalesce(peer.gap_since, clock_timestamp());
    end if;
    peer.arrived_at := clock_timestamp();
    peer.lag := peer.arrived_at - written_at;
    -- The row is written each second, and only the answer to a gap reads `seen`.
    if ours -> 'is_whole' = 'true' then ours := ours - 'seen'; end if;
    peer.view := ours - 'again' - 'run' || jsonb_build_object('floors', beat -> 'floors', 'is_busy', beat -> 'is_busy', 'reads', beat -> 'reads',
        'joined', beat -> 'joined', 'closed', beat -> 'closed');
    update regent.heard set (writer, number, arrived_at, lag, view, accepted, accepted_run, accepted_by, gap_since) = (peer.writer, peer.number,
        peer.arrived_at, peer.lag, peer.view, peer.accepted, peer.accepted_run, peer.accepted_by, peer.gap_since)
    where region = peer.region;
    if not found then insert into regent.heard values (peer.*); end if;
    if beat ? 'settings' and not exists (select from regent.region_settings where (region, settings) = (peer.region, beat -> 'settings')) then
        insert into regent.region_settings values (peer.region, beat -> 'settings') on conflict (region) do update set settings = excluded.settings;
    end if;
    if beat -> 'audit' <> 'null' then
        insert into regent.audit_inbox (writer, message) values (sender, beat -> 'audit' || jsonb_build_object('beat', peer.number));
    end if;
end $$;

-- The newest beat of this region that another one has accepted, as far as both know it.
create or replace function regent.common_beat(peer regent.heard) returns regent.beat language sql stable as $$
    select * from regent.beat
    where writer = peer.view -> 'accepted' ->> 0 and number <= (peer.view -> 'accepted' ->> 1)::bigint
    order by number desc limit 1
$$;

-- What a region may lack: the writes of this region, and its own, which it may have lost in a failover.
create or replace function regent.missed(region smallint, seen pg_snapshot) returns setof regent.journal language sql stable as $$
    select * from regent.journal
    where transaction >= pg_snapshot_xmin(seen) and not pg_visible_in_snapshot(transaction, seen) and recipient = 0 and kind <> 'beat' and format = 1
        and regent.region_of(writer) in (regent.region(), region)
$$;

-- Sends that again. Returns the beat from which it did so.
create or replace function regent.send_again(peer regent.heard) returns jsonb language plpgsql as $$
declare
    common regent.beat := regent.common_beat(peer);
    seen pg_snapshot := coalesce(common.snapshot, '1:1:');
    -- So many states would make too large a transaction. The present states of their rows are sent instead, in batches.
    are_many boolean := exists (select from regent.missed(peer.region, seen) offset 100000);
begin
    insert into regent.outgoing (sender, recipient, kind, writer, table_number, content, is_copy)
    select regent.region(), peer.region, kind, writer, table_number, content, true
    from regent.missed(peer.region, seen) where kind <> 'state' or not are_many order by place;
    if are_many then
        with keys as (
            insert into regent.unsent (table_number, key)
            select distinct number, (select jsonb_object_agg(name, content -> 'row' -> name) from unnest(key_columns) as name)
            from regent.missed(peer.region, seen) join regent.shared on number = table_number where kind = 'state' returning table_number
        )
        update regent.shared set unsent_rows = unsent_rows + counted.count
        from (select table_number, count(*) from keys group by 1) as counted where number = table_number;
    end if;
    if common.id is not null then return jsonb_build_array(common.writer, common.number); end if;
    update regent.shared set must_send = true where (select is_pruned from regent.membership);
    return null;
end $$;

-- `linked` has the regions whose slots were ready before this call, and `listening` those that are connected to them.
-- Returns whether an answer waits for open transactions.
create or replace function regent.write_beat(linked smallint[], listening smallint[]) returns boolean language plpgsql as $$
declare
    own regent.beat;
    link regent.sent;
    peer regent.heard;
    question jsonb;
    entry jsonb;
    regions jsonb := '{}';
    accepts jsonb := '{}';
    beat jsonb;
    is_brief boolean := regent.has_format(3);
    has_batches boolean := is_brief or regent.has_batches();
    is_delayed boolean := false;
begin
    insert into regent.beat (writer, number, snapshot)
    values (regent.writer(), coalesce((select max(number) from regent.beat where writer = regent.writer()), 0) + 1, pg_current_snapshot())
    returning * into own;
    for link in select * from regent.sent loop
        -- Batches are one run that never ends, and need no slot to be ready. Answers then have only what format 1 has left.
        if has_batches then
            link.run := -1;
            link.horizon := '0';
            linked := array[link.region];
            listening := linked;
        end if;
        select * into peer from regent.heard where region = link.region;
        entry := jsonb_build_object('accepted', peer.accepted, 'seen', jsonb_build_array(peer.writer, peer.number),
            'is_whole', coalesce(peer.gap_since is null and peer.accepted_by = own.writer, false));
        entry := entry || jsonb_strip_nulls(jsonb_build_object('copied', regent.serve_copy(link)));
        if link.region = any (linked) and (pg_snapshot_xmin(own.snapshot) > link.horizon) is not true then
            is_delayed := true;
        elsif link.region = any (linked) then
            entry := entry || jsonb_build_object('run', link.run);
            question := jsonb_build_array(link.run, own.writer, peer.writer);
            -- A gap is answered again only when the last answer has arrived there. Only a new writer answers a region that
            -- does not listen yet: a region that is away would get the same rows in each new slot.
            if peer.writer is not null and (link.region = any (listening) or link.answered ->> 1 <> own.writer) and (link.answered is distinct from question
                or peer.view -> 'is_whole' = 'false' and peer.view -> 'seen' ->> 0 = own.writer and (peer.view -> 'seen' ->> 1)::bigint >= link.answer)
            then
                entry := entry || jsonb_build_object('again', jsonb_build_object('reader', peer.writer, 'from', case when link.had_format_1 then regent.send_again(peer) end));
                update regent.sent set answered = question, answer = own.number where region = link.region;
            end if;
        end if;
        if is_brief and entry = regent.usual_entry(peer.accepted) then
            accepts := accepts || jsonb_build_object(link.region, peer.accepted);
        else
            regions := regions || jsonb_build_object(link.region, entry);
        end if;
    end loop;
    beat := jsonb_build_object('number', own.number, 'writer', own.writer, 'written_at', own.written_at,
        'reads', regent.announced_format(), 'regions', regions, 'joined', regent.joined(), 'closed', regent.closed_regions(),
        'floors', regent.floors(), 'is_busy', regent.is_busy(), 'audit', (select outgoing from regent.audit));
    if own.number % 10 = 1 then beat := beat || jsonb_build_object('settings', regent.expression_settings()); end if;
    if is_brief then
        beat := beat - array(select key from jsonb_each(regent.usual_beat()) where value = beat -> key) || jsonb_build_object('accepts', accepts);
    end if;
    insert into regent.outgoing (sender, kind, writer, content) values (regent.region(), 'beat', own.writer, beat);
    update regent.audit set outgoing = null where outgoing is not null;
    return is_delayed;
end $$;

-- The newest beat that all other regions have accepted. Null while one has accepted none.
create or replace function regent.settled_beat() returns bigint language plpgsql stable as $$
begin
    return (select nullif(coalesce(min(coalesce((regent.common_beat(heard)).id, 0)), (select max(id) from regent.beat)), 0)
        from regent.sent left join regent.heard using (region));
end $$;
