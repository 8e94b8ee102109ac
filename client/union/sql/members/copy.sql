-- How a dump of a member becomes a new region. Rows, shadows and batch numbers have one snapshot in it.

-- The tables whose rows describe one region or one server.
create or replace function regent.private_tables() returns text[] language sql immutable as $$
    select array(select 'regent.' || unnest(array['journal', 'beat', 'heard', 'neighbor', 'told', 'conflict', 'conflict_count', 'replaced',
        'unsent', 'audit_inbox', 'audit_progress', 'suspect', 'sweep', 'dump', 'dump_text', 'common_progress',
        'former_table', 'former_row', 'census', 'tally', 'surplus']))
$$;

create or replace function regent.dump_pattern(relation regclass) returns text language sql stable as $$
    select regent.quoted(nspname) || '.' || regent.quoted(relname) from pg_class c join pg_namespace n on n.oid = relnamespace where c.oid = relation
$$;

-- A schema change that waits for the copy may hold a lock that pg_dump needs.
create or replace function regent.dump_options() returns text[] language sql stable as $$
    select array['--no-publications', '--no-subscriptions', '--lock-wait-timeout=10s'] || array(
        select '--exclude-table-data=' || regent.dump_pattern(c.oid) from pg_class c join pg_namespace n on n.oid = relnamespace
        where relkind = 'r' and nspname !~ '^(pg_|information_schema$)' and case
            when nspname = 'regent' then c.oid = any (regent.private_tables()::regclass[])
            else c.oid not in (select to_regclass(unnest(relations)) from regent.shared)
                and not exists (select from pg_depend where (classid, objid, deptype) = ('pg_class'::regclass, c.oid, 'e')) end
        order by 1)
$$;

-- Default privileges may have granted more than the agent has.
create or replace function regent.require_replication_role() returns void language plpgsql as $$
begin
    if not (select rolsuper or rolreplication from pg_roles where rolname = session_user) then
        raise exception 'only a role with the REPLICATION attribute may call this function' using errcode = 'insufficient_privilege';
    end if;
end $$;

-- For the source, with {region}. Returns the options for pg_dump, and holds schema changes back until this session ends:
-- pg_dump would show a table as empty that is rewritten between its snapshot and its locks.
create or replace function regent.begin_copy(orders jsonb) returns jsonb language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $$
begin
    perform regent.require_replication_role();
    if not regent.has_batches() or exists (select from regent.sent left join regent.heard using (region) where had_format_1 and accepted_run is distinct from -1) then
        raise exception 'not all regions send batches yet' using errcode = 'object_not_in_prerequisite_state', hint = 'Upgrade all nodes and agents.';
    elsif not exists (select from regent.sent where region = (orders ->> 'region')::int) then
        raise exception 'the source does not know of region % yet', orders ->> 'region' using errcode = 'object_not_in_prerequisite_state';
    elsif regent.standing() ->> 'state' not in ('member', 'leaving') then
        raise exception 'the source is not a full member' using errcode = 'object_not_in_prerequisite_state', hint = 'Copy from another region.';
    end if;
    perform regent.lock('regent.shared', 'keep share');
    return jsonb_build_object('dump_options', regent.dump_options());
end $$;
revoke all on function regent.begin_copy from public;

-- In a copy: the source's horizon, if the rows have writes that were in no batch yet. A failover there could still lose them.
create or replace function regent.horizon_of_copy() returns jsonb language sql stable as $$
    select coalesce((
        select jsonb_build_object(writer, regent.number_in(regent.progress(), writer) + 2)
        from (select writer from regent.outbox union select jsonb_object_keys(regent.progress())) as writers
        where regent.region_of(writer) = regent.region() and exists (select from regent.outbox where kind <> 'beat')
        order by split_part(writer, '.', 2)::int desc limit 1), '{}')
$$;

-- For the restored dump, with {region}. It refuses writes until regent.configure finds that it has caught up.
create or replace function regent.adopt_copy(orders jsonb) returns jsonb language plpgsql strict
set session_replication_role = replica set search_path = pg_catalog, pg_temp set row_security = on as $$
declare
    own smallint := orders ->> 'region';
    others smallint[] := array(select region from regent.sent where region <> own union select regent.region());
    unsealed jsonb := regent.horizon_of_copy();
begin
    if own = regent.region() then return regent.standing(); end if;
    if exists (select from pg_publication where pubname ~ '^regent_to_') then
        raise exception 'this database has the publications of region %, so it may be that region itself', regent.region()
            using errcode = 'object_not_in_prerequisite_state', hint = 'Make the dump with the options that regent.begin_copy returns.';
    elsif not exists (select from regent.sent where region = own) then
        raise exception 'the source did not know of region % at the time of this dump', own using errcode = 'object_not_in_prerequisite_state', hint = 'Make a new dump.';
    elsif exists (select from jsonb_object_keys(regent.progress()) as writer where regent.region_of(writer) = own) then
        raise exception 'region % has been a member before', own using errcode = 'object_not_in_prerequisite_state', hint = 'Remove the region, and add it again.';
    end if;
    execute format('create or replace function regent.region() returns smallint language sql immutable as %L', format('select %s::smallint', own));
    perform regent.listen_to_links();
    execute 'truncate regent.outbox, regent.sent, ' || array_to_string(regent.private_tables(), ', ');
    perform regent.add_member(other) from unnest(others) as other;
    update regent.audit set round_beat = 0, outgoing = null;
    update regent.shared set must_send = false, unsent_rows = 0, sent_after = null;
    update regent.retention set pruned_early = null;
    -- The restore has validated no foreign key.
    update regent.schema_state set may_have_orphans = true;
    perform regent.enter_state('joining');
    update regent.membership set awaited = unsealed, readable_format = format;
    perform regent.generate(number) from regent.shared order by number;
    perform setval('regent.timeline_of_keys', regent.timeline());
    perform regent.move_keys_on();
    return regent.standing();
end $$;
