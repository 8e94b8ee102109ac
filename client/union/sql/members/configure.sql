-- Which regions are members, and how one leaves. docs/internals/protocol/members.md has the arguments.

create or replace function regent.numbers(list jsonb) returns smallint[] language sql immutable as $$
    select array(select jsonb_array_elements_text(nullif(list, 'null'))::smallint)
$$;

create or replace function regent.refuse_write() returns trigger language plpgsql as $$
begin
    raise exception 'this region % its union, so shared tables are read-only here',
        case tg_argv[0] when 'joining' then 'is still catching up with' when 'leaving' then 'is leaving' else 'was removed from' end
        using errcode = 'read_only_sql_transaction', hint = 'Write in another region. `regent union status` lists them.';
end $$;

-- Schema changes and restores run as a replica, which fires no trigger.
create or replace function regent.refuse_if_removed() returns void language plpgsql as $$
begin
    if (select state = 'removed' from regent.membership) then
        raise exception 'this region was removed from its union' using errcode = 'read_only_sql_transaction',
            hint = 'Connect to the home region. After `regent union salvage`, DROP SCHEMA regent CASCADE makes this an ordinary database.';
    end if;
end $$;

-- Only a member takes writes of clients. The lock waits for those that have begun.
create or replace function regent.enter_state(wanted text) returns void language plpgsql as $$
declare
    queue text;
begin
    if (select state in (wanted, 'removed') from regent.membership) then return; end if;
    foreach queue in array case when regent.has_batches() then '{outbox}' else '{outbox,journal}'::text[] end loop
        execute format('create or replace trigger refuse_write before insert on regent.%I for each row execute function regent.refuse_write(%L)', queue, wanted);
        -- Unlike DROP TRIGGER, this does not wait for a dump.
        if wanted = 'member' then execute format('alter table regent.%I disable trigger refuse_write', queue); end if;
    end loop;
    update regent.membership set state = wanted, awaited = regent.horizon();
end $$;

create or replace function regent.add_member(other smallint) returns void language plpgsql as $$
begin
    insert into regent.sent (region, had_format_1) values (other, not regent.has_batches());
    execute format('create publication regent_to_%s for %s with (publish = insert)', other, regent.link_contents(other));
end $$;

create or replace function regent.remove_member(other smallint) returns void language plpgsql as $$
begin
    -- From here on, regent.store takes nothing from it.
    perform regent.lock('regent.arrivals');
    insert into regent.removed (region) values (other);
    -- Single states have no numbers by which the others could ask for them.
    update regent.shared set must_send = true
    where exists (select from regent.sent left join regent.heard using (region) where region = other and had_format_1 and accepted_run is distinct from -1);
    delete from regent.sent where region = other;
    delete from regent.neighbor where region = other;
    execute format('drop publication if exists regent_to_%s', other);
end $$;

-- The removed regions of which no stored batch is left to apply. Beats carry this list.
create or replace function regent.closed_regions() returns smallint[] language plpgsql stable as $$
begin
    return array(select region from regent.removed where region not in (select regent.region_of(writer) from regent.heads(regent.progress())));
end $$;

-- Whether this region has every batch of a removed one that any member has. A beat follows all that its region had applied.
create or replace function regent.has_left(other int) returns boolean language sql stable as $$
    select exists (select from regent.removed where region = other and (has_left or region = any (regent.closed_regions()) and not exists (
        select from regent.sent left join regent.heard using (region) where (view -> 'closed' @> to_jsonb(other)) is not true)))
$$;

-- False while another member knows of a new one. Its copy may need what all known members have.
create or replace function regent.knows_all_members() returns boolean language plpgsql stable as $$
begin
    return not exists (
        select unnest(regent.numbers(acknowledgement -> 'members')) from regent.acknowledgements
        except select region from regent.sent except select region from regent.removed except select regent.region());
end $$;

-- Whether this region lacks a batch that is pruned wherever it was applied, and that no copy of rows can replace.
create or replace function regent.is_stranded() returns boolean language plpgsql stable as $$
begin
    return exists (
        select from regent.progress() as progress, regent.acknowledgements, jsonb_each(acknowledgement -> 'applied') as offer (origin, highest)
        where highest::bigint > regent.number_in(progress, origin)
        group by origin having bool_and(regent.number_in(acknowledgement -> 'gone', origin) > regent.number_in(progress, origin)));
end $$;

-- Whether the writer of a batch that a copy awaits has been replaced, and no region has that batch.
create or replace function regent.has_copy_failed(awaited jsonb) returns boolean language sql stable as $$
    select not regent.covers(regent.progress(), awaited) and not exists (
        select from regent.acknowledgements where writer is null or awaited ? writer or regent.covers(acknowledgement -> 'applied', awaited))
$$;

create or replace function regent.standing() returns jsonb language plpgsql as $$
declare
    own regent.membership := (select m from regent.membership m);
begin
    if own.state = 'leaving' and not exists (
        select from regent.acknowledgements where regent.covers(acknowledgement -> 'applied', own.awaited) is not true
            or acknowledgement -> 'owed' ? regent.region()::text or acknowledgement ->> 'state' = 'joining')
    then
        own.state := 'drained';
    elsif own.state = 'joining' and regent.has_copy_failed(own.awaited) then
        own.state := 'copy_failed';
    elsif own.state <> 'removed' and regent.is_stranded() then
        own.state := 'stranded';
    end if;
    return jsonb_build_object('state', own.state,
        'routes', (select coalesce(jsonb_object_agg(key, value -> 'path'), '{}') from jsonb_each(regent.routes())),
        'left', array(select region from regent.removed where has_left order by region),
        'batch_bytes', pg_table_size('regent.batch'), 'is_over_limit', (select is_over_limit from regent.retention));
end $$;

create or replace function regent.follow_own_orders(orders jsonb) returns void language plpgsql as $$
declare
    own regent.membership := (select m from regent.membership m);
begin
    if own.state = 'joining' then
        -- An accepted beat answers one of this region, so the backlog is applied.
        if regent.covers(regent.progress(), own.awaited) and exists (select from regent.heard where accepted is not null) then
            perform regent.enter_state('member');
        end if;
    elsif own.state = 'leaving' or orders -> 'leaving' @> to_jsonb(regent.region()) then
        perform regent.enter_state('leaving');
        -- A former primary seals nothing any more, and home still writes its decisions.
        update regent.membership set awaited = regent.horizon() where not awaited ? regent.writer() or regent.is_home();
    end if;
end $$;

-- Follows {regions, leaving, removed, links, keep_bytes, rpo_ms, blocks}, and returns the standing. `links` has the pairs of
-- the topology, or is null for a mesh. It writes only what has changed.
create or replace function regent.configure(orders jsonb) returns jsonb language plpgsql strict set session_replication_role = replica as $$
begin
    if orders -> 'removed' @> to_jsonb(regent.region()) then
        perform regent.enter_state('removed'), regent.tell_gate('regent.union_bound', 'removed 0 f');
        return regent.standing();
    elsif (orders -> 'regions' @> to_jsonb(regent.region())) is not true then
        raise exception 'this database is region %, which the orders do not name', regent.region() using errcode = 'invalid_parameter_value';
    end if;
    perform regent.remove_member(other) from unnest(regent.numbers(orders -> 'removed')) as other where other not in (select region from regent.removed);
    perform regent.add_member(other) from unnest(regent.numbers(orders -> 'regions')) as other
    where other <> regent.region() and other not in (select region from regent.sent union all select region from regent.removed);
    -- Other sessions write these, and may have done so during the removal.
    delete from regent.heard where region in (select region from regent.removed);
    delete from regent.told where region in (select region from regent.removed);
    delete from regent.suspect where region in (select region from regent.removed);
    update regent.removed set has_left = true where not has_left and regent.has_left(region);
    update regent.sent set is_standby = not is_standby
    where is_standby = coalesce(nullif(orders -> 'links', 'null') @> jsonb_build_array(array[region, regent.region()]), true);
    update regent.retention set keep_bytes = (orders ->> 'keep_bytes')::bigint where keep_bytes <> (orders ->> 'keep_bytes')::bigint;
    perform regent.follow_own_orders(orders);
    perform regent.follow_bound((orders ->> 'rpo_ms')::int, orders @> '{"blocks": true}');
    return regent.standing();
end $$;
