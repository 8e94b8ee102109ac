-- Region 1 of a union that the release a3fe834 has made and written: pg_dump --inserts, without beats and subscriptions.
SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;
CREATE SCHEMA regent;
COMMENT ON SCHEMA regent IS 'Belongs to regent-agent. In a copy of the database, DROP SCHEMA regent CASCADE makes all tables ordinary ones.';
CREATE FUNCTION public.one_default() RETURNS trigger
    LANGUAGE plpgsql
    AS $$begin update address set is_default = false where is_default; return new; end$$;
CREATE FUNCTION regent.adjust_1() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
begin
    return new;
end $$;
CREATE FUNCTION regent.adjust_2() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
begin
    return new;
end $$;
CREATE FUNCTION regent.adjust_3() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
begin
    return new;
end $$;
CREATE FUNCTION regent.adjust_4() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
begin
    return new;
end $$;
CREATE FUNCTION regent.be_careful() RETURNS double precision
    LANGUAGE sql
    AS $$
    select set_config('regent_union.careful_until', (date_part('epoch', clock_timestamp()) + 5)::text, false)::float8
$$;
CREATE FUNCTION regent.before_insert() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
declare
    is_right boolean := pg_sequence_last_value('regent.timeline_of_keys') = regent.timeline();
begin
    for place in 0 .. tg_nargs - 1 loop
        is_right := is_right and pg_sequence_last_value(tg_argv[place]::regclass) % 64 = regent.region();
    end loop;
    if is_right is not true then perform regent.move_keys_on(); end if;
    return null;
end $$;
CREATE FUNCTION regent.capture_1() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
begin
    if tg_op = 'INSERT' then
        perform regent.write_1(new, null, 'insert');
    elsif tg_op = 'DELETE' then
        perform regent.write_1(old, old, 'delete');
    elsif new."id" is distinct from old."id" then
        perform regent.write_1(old, old, 'delete');
        perform regent.write_1(new, null, 'insert');
    elsif record_image_ne(new, old) then
        perform regent.write_1(new, old, 'update');
    end if;
    return null;
end $$;
CREATE FUNCTION regent.capture_2() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
begin
    if tg_op = 'INSERT' then
        perform regent.write_2(new, null, 'insert');
    elsif tg_op = 'DELETE' then
        perform regent.write_2(old, old, 'delete');
    elsif new."id" is distinct from old."id" then
        perform regent.write_2(old, old, 'delete');
        perform regent.write_2(new, null, 'insert');
    elsif record_image_ne(new, old) then
        perform regent.write_2(new, old, 'update');
    end if;
    return null;
end $$;
CREATE FUNCTION regent.capture_3() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
begin
    if tg_op = 'INSERT' then
        perform regent.write_3(new, null, 'insert');
    elsif tg_op = 'DELETE' then
        perform regent.write_3(old, old, 'delete');
    elsif new."id" is distinct from old."id" then
        perform regent.write_3(old, old, 'delete');
        perform regent.write_3(new, null, 'insert');
    elsif record_image_ne(new, old) then
        perform regent.write_3(new, old, 'update');
    end if;
    return null;
end $$;
CREATE FUNCTION regent.capture_4() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    SET "DateStyle" TO 'iso'
    SET "IntervalStyle" TO 'postgres'
    SET extra_float_digits TO '3'
    SET lc_monetary TO 'C'
    AS $$
begin
    if tg_op = 'INSERT' then
        perform regent.write_4(new, null, 'insert');
    elsif tg_op = 'DELETE' then
        perform regent.write_4(old, old, 'delete');
    elsif new."id" is distinct from old."id" then
        perform regent.write_4(old, old, 'delete');
        perform regent.write_4(new, null, 'insert');
    elsif record_image_ne(new, old) then
        perform regent.write_4(new, old, 'update');
    end if;
    return null;
end $$;
CREATE FUNCTION regent.child_query(parent regclass) RETURNS text
    LANGUAGE sql STABLE
    AS $_$
    select 'select ' || string_agg(format('exists (select from %s c where %s)', conrelid::regclass, (
        select string_agg(format('($1 ->> %L)::%s %s c.%I', p.attname, format_type(p.atttypid, p.atttypmod), regent.operator(equals), c.attname), ' and ')
        from unnest(conkey, confkey, conpfeqop) as part (child_column, parent_column, equals)
        join pg_attribute c on (c.attrelid, c.attnum) = (conrelid, child_column)
        join pg_attribute p on (p.attrelid, p.attnum) = (confrelid, parent_column)
    )), ' or ')
    from pg_constraint where contype = 'f' and confrelid = parent and conparentid = 0
$_$;
CREATE FUNCTION regent.clock() RETURNS bigint
    LANGUAGE sql
    AS $$
    select (date_part('epoch', clock_timestamp()) * 1000000)::bigint - 1577836800000000
$$;
CREATE FUNCTION regent.column_name(relation oid, number integer) RETURNS text
    LANGUAGE sql STABLE
    AS $$
    select attname::text from pg_attribute where attrelid = relation and attnum = number
$$;
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE regent.beat (
    id bigint NOT NULL,
    writer text NOT NULL,
    number bigint NOT NULL,
    snapshot pg_snapshot NOT NULL,
    written_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL
);
CREATE TABLE regent.heard (
    region smallint NOT NULL,
    writer text NOT NULL,
    number bigint NOT NULL,
    arrived_at timestamp with time zone NOT NULL,
    lag interval NOT NULL,
    view jsonb NOT NULL,
    accepted jsonb,
    accepted_run bigint,
    accepted_by text,
    gap_since timestamp with time zone
);
CREATE FUNCTION regent.common_beat(peer regent.heard) RETURNS regent.beat
    LANGUAGE sql STABLE
    AS $$
    select * from regent.beat
    where writer = peer.view -> 'accepted' ->> 0 and number <= (peer.view -> 'accepted' ->> 1)::bigint
    order by number desc limit 1
$$;
CREATE TABLE regent.waiting (
    id bigint NOT NULL,
    table_number integer NOT NULL,
    format smallint NOT NULL,
    state jsonb NOT NULL,
    reason text NOT NULL,
    error text,
    since timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    tried_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL
);
CREATE FUNCTION regent.describe(state regent.waiting) RETURNS text
    LANGUAGE plpgsql
    AS $_$
declare
    key jsonb := regent.key_of(state.table_number, state.state -> 'row');
    locker xid;
begin
    if state.reason = 'lock' then execute format('select regent.locker_%s($1)', state.table_number) into locker using key; end if;
    return left(concat('key ', left(key::text, 80), ', ' || state.error, (
        select format(', locked by process %s of user %s (%s)', pid, usename, application_name) from pg_stat_activity where backend_xid = locker limit 1
    )), 200);
end $_$;
CREATE FUNCTION regent.elements(present jsonb) RETURNS text[]
    LANGUAGE plpgsql IMMUTABLE
    AS $$
begin
    return array(select element from jsonb_object_keys(present) as element order by element collate "C");
end $$;
CREATE TABLE public.account (
    id bigint NOT NULL,
    balance integer NOT NULL,
    name text
);
CREATE TABLE regent.shadow_1 (
    k1 bigint NOT NULL,
    generation integer NOT NULL,
    vector jsonb NOT NULL,
    deleted jsonb,
    last jsonb,
    stamps bigint[] NOT NULL,
    events bigint[] NOT NULL,
    records jsonb[] NOT NULL
)
WITH (fillfactor='85');
CREATE FUNCTION regent.empty_shadow_1(present public.account, generation integer) RETURNS regent.shadow_1
    LANGUAGE plpgsql IMMUTABLE
    AS $$
begin
    return row(present."id", generation, '{}', null, null, '{0}', '{0}', array['{}']::jsonb[])::regent.shadow_1;
end $$;
CREATE TABLE public.address (
    id integer NOT NULL,
    is_default boolean
);
CREATE TABLE regent.shadow_2 (
    k1 integer NOT NULL,
    generation integer NOT NULL,
    vector jsonb NOT NULL,
    deleted jsonb,
    last jsonb,
    stamps bigint[] NOT NULL,
    events bigint[] NOT NULL,
    records jsonb[] NOT NULL
)
WITH (fillfactor='85');
CREATE FUNCTION regent.empty_shadow_2(present public.address, generation integer) RETURNS regent.shadow_2
    LANGUAGE plpgsql IMMUTABLE
    AS $$
begin
    return row(present."id", generation, '{}', null, null, '{0}', '{0}', array[]::jsonb[])::regent.shadow_2;
end $$;
CREATE TABLE public.invoice (
    id integer NOT NULL,
    number bigint NOT NULL
);
CREATE TABLE regent.shadow_3 (
    k1 integer NOT NULL,
    generation integer NOT NULL,
    vector jsonb NOT NULL,
    deleted jsonb,
    last jsonb,
    stamps bigint[] NOT NULL,
    events bigint[] NOT NULL,
    records jsonb[] NOT NULL
)
WITH (fillfactor='85');
CREATE FUNCTION regent.empty_shadow_3(present public.invoice, generation integer) RETURNS regent.shadow_3
    LANGUAGE plpgsql IMMUTABLE
    AS $$
begin
    return row(present."id", generation, '{}', null, null, '{0}', '{0}', array[]::jsonb[])::regent.shadow_3;
end $$;
CREATE TABLE public.scan (
    id integer NOT NULL,
    content oid
);
CREATE TABLE regent.shadow_4 (
    k1 integer NOT NULL,
    generation integer NOT NULL,
    vector jsonb NOT NULL,
    deleted jsonb,
    last jsonb,
    stamps bigint[] NOT NULL,
    events bigint[] NOT NULL,
    records jsonb[] NOT NULL
)
WITH (fillfactor='85');
CREATE FUNCTION regent.empty_shadow_4(present public.scan, generation integer) RETURNS regent.shadow_4
    LANGUAGE plpgsql IMMUTABLE
    AS $$
begin
    return row(present."id", generation, '{}', null, null, '{0}', '{0}', array[]::jsonb[])::regent.shadow_4;
end $$;
CREATE FUNCTION regent.first_shadow_1(present public.account) RETURNS regent.shadow_1
    LANGUAGE plpgsql STABLE
    AS $$
begin
    return row(present."id", 1, '{"0.0": 1}', null, null, '{1}', '{0}', array[(regent.write_counter('{}', present."balance"::numeric - 0, '0.0', 1))]::jsonb[])::regent.shadow_1;
end $$;
CREATE FUNCTION regent.first_shadow_2(present public.address) RETURNS regent.shadow_2
    LANGUAGE plpgsql STABLE
    AS $$
begin
    return row(present."id", 1, '{"0.0": 1}', null, null, '{1}', '{0}', array[]::jsonb[])::regent.shadow_2;
end $$;
CREATE FUNCTION regent.first_shadow_3(present public.invoice) RETURNS regent.shadow_3
    LANGUAGE plpgsql STABLE
    AS $$
begin
    return row(present."id", 1, '{"0.0": 1}', null, null, '{1}', '{0}', array[]::jsonb[])::regent.shadow_3;
end $$;
CREATE FUNCTION regent.first_shadow_4(present public.scan) RETURNS regent.shadow_4
    LANGUAGE plpgsql STABLE
    AS $$
begin
    return row(present."id", 1, '{"0.0": 1}', null, null, '{1}', '{0}', array[]::jsonb[])::regent.shadow_4;
end $$;
CREATE FUNCTION regent.forget_1() RETURNS void
    LANGUAGE plpgsql
    AS $$
begin
    delete from regent.shadow_1 s where s.last is null and not exists (select from public.account t where s.k1 operator(pg_catalog.=) t."id");
end $$;
CREATE FUNCTION regent.forget_2() RETURNS void
    LANGUAGE plpgsql
    AS $$
begin
    delete from regent.shadow_2 s where s.last is null and not exists (select from public.address t where s.k1 operator(pg_catalog.=) t."id");
end $$;
CREATE FUNCTION regent.forget_3() RETURNS void
    LANGUAGE plpgsql
    AS $$
begin
    delete from regent.shadow_3 s where s.last is null and not exists (select from public.invoice t where s.k1 operator(pg_catalog.=) t."id");
end $$;
CREATE FUNCTION regent.forget_4() RETURNS void
    LANGUAGE plpgsql
    AS $$
begin
    delete from regent.shadow_4 s where s.last is null and not exists (select from public.scan t where s.k1 operator(pg_catalog.=) t."id");
end $$;
CREATE FUNCTION regent.full_name(relation regclass) RETURNS text
    LANGUAGE sql STABLE
    SET quote_all_identifiers TO 'off'
    AS $$
    select format('%I.%I', nspname, relname) from pg_class c join pg_namespace n on n.oid = relnamespace where c.oid = relation
$$;
CREATE FUNCTION regent.guard() RETURNS event_trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET client_min_messages TO 'warning'
    AS $$
declare
    shared regent.shared;
begin
    if (select bool_and(schema_name is not distinct from 'pg_temp') from pg_event_trigger_ddl_commands()) then return; end if;
    for shared in select * from regent.shared loop
        if regent.shape(to_regclass(shared.name), false) is distinct from shared.outline
            or not regent.labels(to_regclass(shared.name)) @> shared.labels or exists (
            select from unnest(regent.relations(to_regclass(shared.name))) as relation
            where not exists (select from pg_trigger where tgrelid = relation and tgname = '!regent' and tgenabled = 'O')
        ) or exists (
            select from jsonb_object_keys(shared.sequences) as name
            where not exists (select from pg_sequence where seqrelid = to_regclass(name) and seqincrement = 64))
        then
            raise exception 'table % is shared with other regions, and this would change its columns, constraints, triggers or sequences', shared.name
                using errcode = 'feature_not_supported', hint = format(
                    'Stop writing it, run `regent union unshare %s %s`, change it in every region, and share it again.%s',
                    (select union_name from regent.membership), case when shared.name ~ '"' then quote_literal(shared.name) else shared.name end,
                    case when tg_tag = 'CREATE INDEX' then ' With CONCURRENTLY, an invalid index is left now: drop it.' end);
        end if;
        perform regent.protect(shared);
    end loop;
end $$;
CREATE FUNCTION regent.hear(sender text, written_at timestamp with time zone, beat jsonb) RETURNS void
    LANGUAGE plpgsql
    AS $$
declare
    peer regent.heard;
    ours jsonb := coalesce(beat -> 'regions' -> regent.region()::text, '{}');
    again jsonb := ours -> 'again';
    run bigint := ours ->> 'run';
    is_next boolean;
    is_covered boolean;
begin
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
    peer.view := ours - 'again';
    update regent.heard set (writer, number, arrived_at, lag, view, accepted, accepted_run, accepted_by, gap_since) = (peer.writer, peer.number,
        peer.arrived_at, peer.lag, peer.view, peer.accepted, peer.accepted_run, peer.accepted_by, peer.gap_since)
    where region = peer.region;
    if not found then insert into regent.heard values (peer.*); end if;
end $$;
CREATE FUNCTION regent.is_alive(vector jsonb, deleted jsonb) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    AS $$
    select deleted is null or vector <> deleted
$$;
CREATE FUNCTION regent.is_unseen(stamp bigint, event bigint, vector jsonb) RETURNS boolean
    LANGUAGE sql STABLE
    AS $$
    select stamp & 4095 = regent.mark(regent.timeline()) and event > coalesce((vector ->> regent.writer())::bigint, 0)
$$;
CREATE FUNCTION regent.join_1(state jsonb) RETURNS text
    LANGUAGE plpgsql
    AS $$
#variable_conflict use_variable
declare
    incoming public.account := regent.to_row_1(state -> 'row');
    generation int := state ->> 'g';
    vector jsonb := state -> 'v';
    stamps jsonb := state -> 't';
    records jsonb := state -> 'r';
    present public.account;
    merged public.account;
    shadow regent.shadow_1;
    earlier regent.shadow_1;
    has_row boolean;
    has_shadow boolean;
    is_alive boolean;
    is_concurrent boolean;
    is_changed boolean;
    counter record;
    losses jsonb[];
    -- For unique values: the row with the same value, and this row before it gave one up.
    rival public.account;
    claimed public.account;
    has_yielded boolean;
    claim bigint;
    rival_claim bigint;
begin
    for attempt in 1..3 loop
        -- First the row and then its shadow, as in local writes.
        select t.* into present from public.account t where t."id" operator(pg_catalog.=) incoming."id" for no key update;
        has_row := found;
        select s.* into shadow from regent.shadow_1 s where s.k1 operator(pg_catalog.=) incoming."id" for update;
        has_shadow := found;
        continue when has_shadow and not has_row and shadow.last is null; -- the row has appeared between the two reads
        if has_row and not has_shadow then shadow := regent.first_shadow_1(present); end if;
        if generation < shadow.generation then return 'known'; end if;
        earlier := shadow;
        losses := null;
        if generation = shadow.generation then
            if has_row then merged := present; else merged := regent.to_row_1(shadow.last); end if;
            shadow.vector := regent.join_vectors(earlier.vector, vector);
            shadow.deleted := regent.join_vectors(earlier.deleted, nullif(state -> 'x', 'null'));
            is_concurrent := shadow.vector <> earlier.vector and shadow.vector <> vector;
            if (stamps ->> 0)::bigint > shadow.stamps[1] then
                if is_concurrent and regent.is_unseen(shadow.stamps[1], shadow.events[1], vector) and (record_image_ne(row(merged."name"), row(incoming."name"))) then losses := losses || regent.loss('value_replaced', jsonb_object(array['name'], array[merged."name"::text collate "default"]), (stamps ->> 0)::bigint); end if;
                shadow.stamps[1] := (stamps ->> 0)::bigint; merged."name" := incoming."name";
            end if;
            if records -> 0 <> shadow.records[1] then counter := regent.join_counters(shadow.records[1], records -> 0); shadow.records[1] := counter.joined; merged."balance" := counter.total; end if;
        elsif stamps @> 'null' then
            return 'row';
        else
            if has_row and earlier.deleted is not null and earlier.vector -> regent.writer() > coalesce(earlier.deleted -> regent.writer(), '0') then
                losses := array[jsonb_build_object('kind', 'row_replaced', 'lost', regent.to_texts_1(present))];
            end if;
            merged := incoming;
            shadow := regent.empty_shadow_1(incoming, generation);
            shadow.vector := vector;
            shadow.deleted := nullif(state -> 'x', 'null');
            shadow.stamps := array[stamps ->> 0]::bigint[]; shadow.records := array[records -> 0]::jsonb[];
        end if;
        is_alive := regent.is_alive(shadow.vector, shadow.deleted);
        shadow.last := case when not is_alive then regent.to_texts_1(merged) end;
        is_changed := not has_row or record_image_ne(row(merged."balance", merged."name"), row(present."balance", present."name"));
        if has_row = is_alive and record_image_eq(shadow, earlier) and not (is_alive and is_changed) then return 'known'; end if;
        claimed := merged;
        has_yielded := false;
        if has_shadow then
            update regent.shadow_1 s set generation = shadow.generation, vector = shadow.vector, deleted = shadow.deleted, last = shadow.last, stamps = shadow.stamps, events = shadow.events, records = shadow.records where s.k1 operator(pg_catalog.=) incoming."id";
        else
            insert into regent.shadow_1 values (shadow.*) on conflict do nothing;
            continue when not found;
        end if;
        if not is_alive then
            if has_row then delete from public.account t where t."id" operator(pg_catalog.=) incoming."id"; end if;
            perform regent.note_missing_parent(1, regent.key_of(1, state -> 'row'));
        elsif not has_row then
            insert into public.account ("id", "balance", "name") overriding system value values (merged."id", merged."balance", merged."name");
        elsif is_changed then
            update public.account t set "balance" = merged."balance", "name" = merged."name" where t."id" operator(pg_catalog.=) incoming."id";
        end if;
        if has_yielded then perform regent.write_1(merged, claimed, 'repair'); end if;
        if losses is not null then perform regent.note_losses(1, state -> 'row', losses); end if;
        if is_concurrent then perform nextval('regent.conflicts_1'); end if;
        perform nextval('regent.joined_1');
        return 'joined';
    end loop;
    raise exception 'the row was removed without its trigger: insert it again, with session_replication_role = replica';
end $$;
CREATE FUNCTION regent.join_2(state jsonb) RETURNS text
    LANGUAGE plpgsql
    AS $$
#variable_conflict use_variable
declare
    incoming public.address := regent.to_row_2(state -> 'row');
    generation int := state ->> 'g';
    vector jsonb := state -> 'v';
    stamps jsonb := state -> 't';
    records jsonb := state -> 'r';
    present public.address;
    merged public.address;
    shadow regent.shadow_2;
    earlier regent.shadow_2;
    has_row boolean;
    has_shadow boolean;
    is_alive boolean;
    is_concurrent boolean;
    is_changed boolean;
    counter record;
    losses jsonb[];
    -- For unique values: the row with the same value, and this row before it gave one up.
    rival public.address;
    claimed public.address;
    has_yielded boolean;
    claim bigint;
    rival_claim bigint;
begin
    for attempt in 1..3 loop
        -- First the row and then its shadow, as in local writes.
        select t.* into present from public.address t where t."id" operator(pg_catalog.=) incoming."id" for no key update;
        has_row := found;
        select s.* into shadow from regent.shadow_2 s where s.k1 operator(pg_catalog.=) incoming."id" for update;
        has_shadow := found;
        continue when has_shadow and not has_row and shadow.last is null; -- the row has appeared between the two reads
        if has_row and not has_shadow then shadow := regent.first_shadow_2(present); end if;
        if generation < shadow.generation then return 'known'; end if;
        earlier := shadow;
        losses := null;
        if generation = shadow.generation then
            if has_row then merged := present; else merged := regent.to_row_2(shadow.last); end if;
            shadow.vector := regent.join_vectors(earlier.vector, vector);
            shadow.deleted := regent.join_vectors(earlier.deleted, nullif(state -> 'x', 'null'));
            is_concurrent := shadow.vector <> earlier.vector and shadow.vector <> vector;
            if (stamps ->> 0)::bigint > shadow.stamps[1] then
                if is_concurrent and regent.is_unseen(shadow.stamps[1], shadow.events[1], vector) and (merged."is_default" is distinct from incoming."is_default") then losses := losses || regent.loss('value_replaced', jsonb_object(array['is_default'], array[merged."is_default"::text collate "default"]), (stamps ->> 0)::bigint); end if;
                shadow.stamps[1] := (stamps ->> 0)::bigint; merged."is_default" := incoming."is_default";
            end if;
        elsif stamps @> 'null' then
            return 'row';
        else
            if has_row and earlier.deleted is not null and earlier.vector -> regent.writer() > coalesce(earlier.deleted -> regent.writer(), '0') then
                losses := array[jsonb_build_object('kind', 'row_replaced', 'lost', regent.to_texts_2(present))];
            end if;
            merged := incoming;
            shadow := regent.empty_shadow_2(incoming, generation);
            shadow.vector := vector;
            shadow.deleted := nullif(state -> 'x', 'null');
            shadow.stamps := array[stamps ->> 0]::bigint[]; shadow.records := array[]::jsonb[];
        end if;
        is_alive := regent.is_alive(shadow.vector, shadow.deleted);
        shadow.last := case when not is_alive then regent.to_texts_2(merged) end;
        is_changed := not has_row or merged."is_default" is distinct from present."is_default";
        if has_row = is_alive and record_image_eq(shadow, earlier) and not (is_alive and is_changed) then return 'known'; end if;
        claimed := merged;
        has_yielded := false;
        if has_shadow then
            update regent.shadow_2 s set generation = shadow.generation, vector = shadow.vector, deleted = shadow.deleted, last = shadow.last, stamps = shadow.stamps, events = shadow.events, records = shadow.records where s.k1 operator(pg_catalog.=) incoming."id";
        else
            insert into regent.shadow_2 values (shadow.*) on conflict do nothing;
            continue when not found;
        end if;
        if not is_alive then
            if has_row then delete from public.address t where t."id" operator(pg_catalog.=) incoming."id"; end if;
            perform regent.note_missing_parent(2, regent.key_of(2, state -> 'row'));
        elsif not has_row then
            insert into public.address ("id", "is_default") overriding system value values (merged."id", merged."is_default");
        elsif is_changed then
            update public.address t set "is_default" = merged."is_default" where t."id" operator(pg_catalog.=) incoming."id";
        end if;
        if has_yielded then perform regent.write_2(merged, claimed, 'repair'); end if;
        if losses is not null then perform regent.note_losses(2, state -> 'row', losses); end if;
        if is_concurrent then perform nextval('regent.conflicts_2'); end if;
        perform nextval('regent.joined_2');
        return 'joined';
    end loop;
    raise exception 'the row was removed without its trigger: insert it again, with session_replication_role = replica';
end $$;
CREATE FUNCTION regent.join_3(state jsonb) RETURNS text
    LANGUAGE plpgsql
    AS $$
#variable_conflict use_variable
declare
    incoming public.invoice := regent.to_row_3(state -> 'row');
    generation int := state ->> 'g';
    vector jsonb := state -> 'v';
    stamps jsonb := state -> 't';
    records jsonb := state -> 'r';
    present public.invoice;
    merged public.invoice;
    shadow regent.shadow_3;
    earlier regent.shadow_3;
    has_row boolean;
    has_shadow boolean;
    is_alive boolean;
    is_concurrent boolean;
    is_changed boolean;
    counter record;
    losses jsonb[];
    -- For unique values: the row with the same value, and this row before it gave one up.
    rival public.invoice;
    claimed public.invoice;
    has_yielded boolean;
    claim bigint;
    rival_claim bigint;
begin
    for attempt in 1..3 loop
        -- First the row and then its shadow, as in local writes.
        select t.* into present from public.invoice t where t."id" operator(pg_catalog.=) incoming."id" for no key update;
        has_row := found;
        select s.* into shadow from regent.shadow_3 s where s.k1 operator(pg_catalog.=) incoming."id" for update;
        has_shadow := found;
        continue when has_shadow and not has_row and shadow.last is null; -- the row has appeared between the two reads
        if has_row and not has_shadow then shadow := regent.first_shadow_3(present); end if;
        if generation < shadow.generation then return 'known'; end if;
        earlier := shadow;
        losses := null;
        if generation = shadow.generation then
            if has_row then merged := present; else merged := regent.to_row_3(shadow.last); end if;
            shadow.vector := regent.join_vectors(earlier.vector, vector);
            shadow.deleted := regent.join_vectors(earlier.deleted, nullif(state -> 'x', 'null'));
            is_concurrent := shadow.vector <> earlier.vector and shadow.vector <> vector;
            if (stamps ->> 0)::bigint > shadow.stamps[1] then
                if is_concurrent and regent.is_unseen(shadow.stamps[1], shadow.events[1], vector) and (merged."number" is distinct from incoming."number") then losses := losses || regent.loss('value_replaced', jsonb_object(array['number'], array[merged."number"::text collate "default"]), (stamps ->> 0)::bigint); end if;
                shadow.stamps[1] := (stamps ->> 0)::bigint; merged."number" := incoming."number";
            end if;
        elsif stamps @> 'null' then
            return 'row';
        else
            if has_row and earlier.deleted is not null and earlier.vector -> regent.writer() > coalesce(earlier.deleted -> regent.writer(), '0') then
                losses := array[jsonb_build_object('kind', 'row_replaced', 'lost', regent.to_texts_3(present))];
            end if;
            merged := incoming;
            shadow := regent.empty_shadow_3(incoming, generation);
            shadow.vector := vector;
            shadow.deleted := nullif(state -> 'x', 'null');
            shadow.stamps := array[stamps ->> 0]::bigint[]; shadow.records := array[]::jsonb[];
        end if;
        is_alive := regent.is_alive(shadow.vector, shadow.deleted);
        shadow.last := case when not is_alive then regent.to_texts_3(merged) end;
        is_changed := not has_row or merged."number" is distinct from present."number";
        if has_row = is_alive and record_image_eq(shadow, earlier) and not (is_alive and is_changed) then return 'known'; end if;
        claimed := merged;
        has_yielded := false;
        if has_shadow then
            update regent.shadow_3 s set generation = shadow.generation, vector = shadow.vector, deleted = shadow.deleted, last = shadow.last, stamps = shadow.stamps, events = shadow.events, records = shadow.records where s.k1 operator(pg_catalog.=) incoming."id";
        else
            insert into regent.shadow_3 values (shadow.*) on conflict do nothing;
            continue when not found;
        end if;
        if not is_alive then
            if has_row then delete from public.invoice t where t."id" operator(pg_catalog.=) incoming."id"; end if;
            perform regent.note_missing_parent(3, regent.key_of(3, state -> 'row'));
        elsif not has_row then
            insert into public.invoice ("id", "number") overriding system value values (merged."id", merged."number");
        elsif is_changed then
            update public.invoice t set "number" = merged."number" where t."id" operator(pg_catalog.=) incoming."id";
        end if;
        if has_yielded then perform regent.write_3(merged, claimed, 'repair'); end if;
        if losses is not null then perform regent.note_losses(3, state -> 'row', losses); end if;
        if is_concurrent then perform nextval('regent.conflicts_3'); end if;
        perform nextval('regent.joined_3');
        return 'joined';
    end loop;
    raise exception 'the row was removed without its trigger: insert it again, with session_replication_role = replica';
end $$;
CREATE FUNCTION regent.join_4(state jsonb) RETURNS text
    LANGUAGE plpgsql
    AS $$
#variable_conflict use_variable
declare
    incoming public.scan := regent.to_row_4(state -> 'row');
    generation int := state ->> 'g';
    vector jsonb := state -> 'v';
    stamps jsonb := state -> 't';
    records jsonb := state -> 'r';
    present public.scan;
    merged public.scan;
    shadow regent.shadow_4;
    earlier regent.shadow_4;
    has_row boolean;
    has_shadow boolean;
    is_alive boolean;
    is_concurrent boolean;
    is_changed boolean;
    counter record;
    losses jsonb[];
    -- For unique values: the row with the same value, and this row before it gave one up.
    rival public.scan;
    claimed public.scan;
    has_yielded boolean;
    claim bigint;
    rival_claim bigint;
begin
    for attempt in 1..3 loop
        -- First the row and then its shadow, as in local writes.
        select t.* into present from public.scan t where t."id" operator(pg_catalog.=) incoming."id" for no key update;
        has_row := found;
        select s.* into shadow from regent.shadow_4 s where s.k1 operator(pg_catalog.=) incoming."id" for update;
        has_shadow := found;
        continue when has_shadow and not has_row and shadow.last is null; -- the row has appeared between the two reads
        if has_row and not has_shadow then shadow := regent.first_shadow_4(present); end if;
        if generation < shadow.generation then return 'known'; end if;
        earlier := shadow;
        losses := null;
        if generation = shadow.generation then
            if has_row then merged := present; else merged := regent.to_row_4(shadow.last); end if;
            shadow.vector := regent.join_vectors(earlier.vector, vector);
            shadow.deleted := regent.join_vectors(earlier.deleted, nullif(state -> 'x', 'null'));
            is_concurrent := shadow.vector <> earlier.vector and shadow.vector <> vector;
            if (stamps ->> 0)::bigint > shadow.stamps[1] then
                if is_concurrent and regent.is_unseen(shadow.stamps[1], shadow.events[1], vector) and (record_image_ne(row(merged."content"), row(incoming."content"))) then losses := losses || regent.loss('value_replaced', jsonb_object(array['content'], array[merged."content"::text collate "default"]), (stamps ->> 0)::bigint); end if;
                shadow.stamps[1] := (stamps ->> 0)::bigint; merged."content" := incoming."content";
            end if;
        elsif stamps @> 'null' then
            return 'row';
        else
            if has_row and earlier.deleted is not null and earlier.vector -> regent.writer() > coalesce(earlier.deleted -> regent.writer(), '0') then
                losses := array[jsonb_build_object('kind', 'row_replaced', 'lost', regent.to_texts_4(present))];
            end if;
            merged := incoming;
            shadow := regent.empty_shadow_4(incoming, generation);
            shadow.vector := vector;
            shadow.deleted := nullif(state -> 'x', 'null');
            shadow.stamps := array[stamps ->> 0]::bigint[]; shadow.records := array[]::jsonb[];
        end if;
        is_alive := regent.is_alive(shadow.vector, shadow.deleted);
        shadow.last := case when not is_alive then regent.to_texts_4(merged) end;
        is_changed := not has_row or record_image_ne(row(merged."content"), row(present."content"));
        if has_row = is_alive and record_image_eq(shadow, earlier) and not (is_alive and is_changed) then return 'known'; end if;
        claimed := merged;
        has_yielded := false;
        if has_shadow then
            update regent.shadow_4 s set generation = shadow.generation, vector = shadow.vector, deleted = shadow.deleted, last = shadow.last, stamps = shadow.stamps, events = shadow.events, records = shadow.records where s.k1 operator(pg_catalog.=) incoming."id";
        else
            insert into regent.shadow_4 values (shadow.*) on conflict do nothing;
            continue when not found;
        end if;
        if not is_alive then
            if has_row then delete from public.scan t where t."id" operator(pg_catalog.=) incoming."id"; end if;
            perform regent.note_missing_parent(4, regent.key_of(4, state -> 'row'));
        elsif not has_row then
            insert into public.scan ("id", "content") overriding system value values (merged."id", merged."content");
        elsif is_changed then
            update public.scan t set "content" = merged."content" where t."id" operator(pg_catalog.=) incoming."id";
        end if;
        if has_yielded then perform regent.write_4(merged, claimed, 'repair'); end if;
        if losses is not null then perform regent.note_losses(4, state -> 'row', losses); end if;
        if is_concurrent then perform nextval('regent.conflicts_4'); end if;
        perform nextval('regent.joined_4');
        return 'joined';
    end loop;
    raise exception 'the row was removed without its trigger: insert it again, with session_replication_role = replica';
end $$;
CREATE FUNCTION regent.join_counters(ours jsonb, theirs jsonb, OUT joined jsonb, OUT total numeric) RETURNS record
    LANGUAGE plpgsql IMMUTABLE
    AS $$
declare
    writers jsonb;
    writer text;
begin
    joined := ours || theirs;
    writers := regent.writers(joined);
    total := 0;
    for place in 0 .. jsonb_array_length(writers) - 1 loop
        writer := writers ->> place;
        if ours -> writer -> 0 > joined -> writer -> 0 then
            joined := jsonb_set(joined, array[writer], ours -> writer);
        end if;
        total := total + (joined -> writer -> 1)::numeric;
    end loop;
end $$;
CREATE FUNCTION regent.join_sets(ours jsonb, our_vector jsonb, theirs jsonb, their_vector jsonb) RETURNS jsonb
    LANGUAGE plpgsql IMMUTABLE
    AS $$
begin
    return (
        select coalesce(jsonb_object_agg(element, entries), '{}') from (
            select element, jsonb_object_agg(writer, entry) from (
                select element, writer, entry
                from jsonb_each(ours) as e (element, entries), jsonb_each(entries) as w (writer, entry)
                where theirs -> element -> writer -> 0 = entry -> 0 or entry -> 0 > coalesce(their_vector -> writer, '0')
                union all
                select element, writer, entry
                from jsonb_each(theirs) as e (element, entries), jsonb_each(entries) as w (writer, entry)
                where entry -> 0 > coalesce(our_vector -> writer, '0')
            ) as staying group by element
        ) as elements (element, entries)
    );
end $$;
CREATE FUNCTION regent.join_state(table_number integer, state jsonb) RETURNS text
    LANGUAGE plpgsql
    AS $$begin if table_number = 1 then return regent.join_1(state); end if; if table_number = 4 then return regent.join_4(state); end if; if table_number = 2 then return regent.join_2(state); end if; if table_number = 3 then return regent.join_3(state); end if; return 'unknown'; end$$;
CREATE FUNCTION regent.join_vectors(ours jsonb, theirs jsonb) RETURNS jsonb
    LANGUAGE plpgsql IMMUTABLE
    AS $$
declare
    writers jsonb;
    writer text;
begin
    if theirs is null or ours = theirs then return ours; end if;
    if ours is null then return theirs; end if;
    writers := regent.writers(ours);
    for place in 0 .. jsonb_array_length(writers) - 1 loop
        writer := writers ->> place;
        if ours -> writer > coalesce(theirs -> writer, '0') then
            theirs := jsonb_set(theirs, array[writer], ours -> writer);
        end if;
    end loop;
    return theirs;
end $$;
CREATE FUNCTION regent.key_of(table_number integer, whole_row jsonb) RETURNS jsonb
    LANGUAGE sql STABLE
    AS $$
    select jsonb_object_agg(name, whole_row -> name)
    from (select unnest(key_columns) from regent.shared where number = table_number) as key_column (name)
$$;
CREATE FUNCTION regent.keys_1() RETURNS SETOF jsonb
    LANGUAGE plpgsql STABLE
    AS $$
begin
    return query select jsonb_object(array['id'], array[t."id"::text collate "default"]) from public.account t
        union all select jsonb_object(array['id'], array[s.k1::text]) from regent.shadow_1 s where s.last is not null;
end $$;
CREATE FUNCTION regent.keys_2() RETURNS SETOF jsonb
    LANGUAGE plpgsql STABLE
    AS $$
begin
    return query select jsonb_object(array['id'], array[t."id"::text collate "default"]) from public.address t
        union all select jsonb_object(array['id'], array[s.k1::text]) from regent.shadow_2 s where s.last is not null;
end $$;
CREATE FUNCTION regent.keys_3() RETURNS SETOF jsonb
    LANGUAGE plpgsql STABLE
    AS $$
begin
    return query select jsonb_object(array['id'], array[t."id"::text collate "default"]) from public.invoice t
        union all select jsonb_object(array['id'], array[s.k1::text]) from regent.shadow_3 s where s.last is not null;
end $$;
CREATE FUNCTION regent.keys_4() RETURNS SETOF jsonb
    LANGUAGE plpgsql STABLE
    AS $$
begin
    return query select jsonb_object(array['id'], array[t."id"::text collate "default"]) from public.scan t
        union all select jsonb_object(array['id'], array[s.k1::text]) from regent.shadow_4 s where s.last is not null;
end $$;
CREATE FUNCTION regent.labels(relation regclass) RETURNS text[]
    LANGUAGE sql STABLE
    AS $$
    select array(
        select distinct attname || ': ' || enumlabel from pg_attribute join pg_type t on t.oid = atttypid
        join pg_enum on enumtypid in (atttypid, typelem, typbasetype) where attrelid = relation and not attisdropped order by 1)
$$;
CREATE FUNCTION regent.list_tables() RETURNS void
    LANGUAGE plpgsql
    AS $_$
begin
    execute format('create or replace function regent.join_state(table_number int, state jsonb) returns text language plpgsql as %L',
        concat('begin ', (select string_agg(format('if table_number = %1$s then return regent.join_%1$s(state); end if; ', number), '')
            from regent.shared), 'return ''unknown''; end'));
end $_$;
CREATE FUNCTION regent.locker_1(key jsonb) RETURNS xid
    LANGUAGE plpgsql STABLE
    AS $$
#variable_conflict use_variable
begin
    return (select t.xmax from public.account t where t."id" operator(pg_catalog.=) (key ->> 'id')::bigint);
end $$;
CREATE FUNCTION regent.locker_2(key jsonb) RETURNS xid
    LANGUAGE plpgsql STABLE
    AS $$
#variable_conflict use_variable
begin
    return (select t.xmax from public.address t where t."id" operator(pg_catalog.=) (key ->> 'id')::integer);
end $$;
CREATE FUNCTION regent.locker_3(key jsonb) RETURNS xid
    LANGUAGE plpgsql STABLE
    AS $$
#variable_conflict use_variable
begin
    return (select t.xmax from public.invoice t where t."id" operator(pg_catalog.=) (key ->> 'id')::integer);
end $$;
CREATE FUNCTION regent.locker_4(key jsonb) RETURNS xid
    LANGUAGE plpgsql STABLE
    AS $$
#variable_conflict use_variable
begin
    return (select t.xmax from public.scan t where t."id" operator(pg_catalog.=) (key ->> 'id')::integer);
end $$;
CREATE FUNCTION regent.loss(kind text, lost jsonb, winning_stamp bigint) RETURNS jsonb
    LANGUAGE sql STABLE
    AS $$
    select jsonb_build_object('kind', kind, 'lost', lost, 'winner', nullif(regent.region_of_stamp(winning_stamp), 0))
$$;
CREATE FUNCTION regent.mark(timeline integer) RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$
    select (regent.region()::int << 6) | (timeline % 64)
$$;
CREATE FUNCTION regent.millis(span interval) RETURNS bigint
    LANGUAGE sql IMMUTABLE
    AS $$
    select (date_part('epoch', span) * 1000)::bigint
$$;
CREATE TABLE regent.journal (
    sender smallint NOT NULL,
    recipient smallint DEFAULT 0 NOT NULL,
    format smallint DEFAULT 1 NOT NULL,
    kind text NOT NULL,
    writer text NOT NULL,
    written_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    table_number integer,
    content jsonb NOT NULL,
    place bigint NOT NULL,
    transaction xid8 DEFAULT pg_current_xact_id() NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_insert_scale_factor='0', vacuum_truncate='false');
ALTER TABLE ONLY regent.journal ALTER COLUMN sender SET STATISTICS 1;
ALTER TABLE ONLY regent.journal ALTER COLUMN recipient SET STATISTICS 1;
ALTER TABLE ONLY regent.journal ALTER COLUMN format SET STATISTICS 1;
ALTER TABLE ONLY regent.journal ALTER COLUMN kind SET STATISTICS 1;
ALTER TABLE ONLY regent.journal ALTER COLUMN writer SET STATISTICS 1;
ALTER TABLE ONLY regent.journal ALTER COLUMN written_at SET STATISTICS 1;
ALTER TABLE ONLY regent.journal ALTER COLUMN table_number SET STATISTICS 1;
ALTER TABLE ONLY regent.journal ALTER COLUMN content SET STATISTICS 0;
ALTER TABLE ONLY regent.journal ALTER COLUMN place SET STATISTICS 1;
ALTER TABLE ONLY regent.journal ALTER COLUMN transaction SET STATISTICS 1;
CREATE FUNCTION regent.missed(region smallint, seen pg_snapshot) RETURNS SETOF regent.journal
    LANGUAGE sql STABLE
    AS $$
    select * from regent.journal
    where transaction >= pg_snapshot_xmin(seen) and not pg_visible_in_snapshot(transaction, seen) and recipient = 0 and kind <> 'beat'
        and regent.region_of(writer) in (regent.region(), region)
$$;
CREATE FUNCTION regent.move_keys_on() RETURNS void
    LANGUAGE plpgsql
    AS $$
declare
    promotions int;
    name text;
    most bigint;
    last bigint;
    next bigint;
    is_called boolean;
begin
    perform pg_advisory_xact_lock('regent.timeline_of_keys'::regclass::oid::int, 0);
    -- Each timeline that this server has not seen may have made its own jump.
    promotions := greatest(regent.timeline() - pg_sequence_last_value('regent.timeline_of_keys'), 0);
    for name, most in select key, min(value::bigint) from regent.shared, jsonb_each_text(sequences) group by key loop
        execute format('select last_value, is_called from %s', name) into last, is_called;
        next := last + ((regent.region() - last) % 64 + 64) % 64;
        next := next + 64 * least(promotions::bigint * case when most > 2147483647 then 16777216 else 65536 end, (most - next) / 64);
        if next <> last then perform setval(name, next, is_called); end if;
    end loop;
    if promotions > 0 then perform setval('regent.timeline_of_keys', regent.timeline()); end if;
    raise sqlstate 'RG000'; -- releases the lock before the transaction ends, and leaves the sequences as they are
exception when sqlstate 'RG000' then
    null;
end $$;
CREATE FUNCTION regent.newest_entry(entries jsonb) RETURNS jsonb
    LANGUAGE plpgsql IMMUTABLE
    AS $$
begin
    return (select entry from jsonb_each(entries) as e (writer, entry) order by entry -> 1 desc limit 1);
end $$;
CREATE FUNCTION regent.note_losses(table_number integer, whole_row jsonb, losses jsonb[]) RETURNS void
    LANGUAGE sql
    AS $$
    insert into regent.conflict (table_number, kind, key, lost, winner)
    select table_number, loss ->> 'kind', regent.key_of(table_number, whole_row), loss -> 'lost', (loss ->> 'winner')::smallint
    from unnest(losses) as loss
$$;
CREATE FUNCTION regent.note_missing_parent(table_number integer, key jsonb) RETURNS void
    LANGUAGE plpgsql
    AS $$
begin
    insert into regent.missing_parent (table_number, key, beat) values (table_number, key, coalesce((select max(id) from regent.beat), 0));
end $$;
CREATE FUNCTION regent.object(present jsonb) RETURNS jsonb
    LANGUAGE plpgsql IMMUTABLE
    AS $$
begin
    return (select coalesce(jsonb_object_agg(key, regent.newest_entry(value) -> 2), '{}') from jsonb_each(present));
end $$;
CREATE FUNCTION regent.operator(operator oid) RETURNS text
    LANGUAGE sql STABLE
    AS $$
    select format('operator(%s.%s)', oprnamespace::regnamespace, oprname) from pg_operator where oid = operator
$$;
CREATE FUNCTION regent.prepare_session() RETURNS void
    LANGUAGE sql
    AS $$
    select count(set_config(name, setting, false)) from (values
        ('search_path', 'pg_catalog'), ('datestyle', 'iso'), ('intervalstyle', 'postgres'), ('extra_float_digits', '3'),
        ('lc_monetary', 'C'), ('xmloption', 'content'), ('array_nulls', 'on'),
        -- A shadow begins empty. A plan from that time would read all of it for each row.
        ('enable_seqscan', 'off'), ('jit', 'off'),
        -- Both end before the deadlock_timeout of a client, so a single wait never causes an error for the client.
        ('lock_timeout', '400ms'), ('deadlock_timeout', '20ms')
    ) as settings (name, setting)
$$;
CREATE TABLE regent.shared (
    number integer NOT NULL,
    name text NOT NULL,
    key_columns text[] NOT NULL,
    sequences jsonb NOT NULL,
    outline jsonb NOT NULL,
    must_send boolean NOT NULL,
    unsent_rows bigint DEFAULT 0 NOT NULL,
    relations text[] DEFAULT '{}'::text[] NOT NULL,
    labels text[] DEFAULT '{}'::text[] NOT NULL,
    sent_after bigint
);
CREATE FUNCTION regent.protect(shared regent.shared) RETURNS void
    LANGUAGE plpgsql
    AS $_$
declare
    present text[] := array(select regent.full_name(relation) from unnest(regent.relations(shared.name::regclass)) as relation order by 1);
    relation text;
    has_rows boolean;
begin
    update regent.shared s set labels = regent.labels(s.name::regclass) where s.number = shared.number and labels <> regent.labels(s.name::regclass);
    if present = shared.relations then return; end if;
    -- First, because each statement below fires the guard again.
    update regent.shared s set relations = present where s.number = shared.number;
    for relation in select unnest(present) except select unnest(shared.relations) loop
        execute format('select exists (select from %s)', relation) into has_rows;
        if has_rows and shared.relations <> '{}' then
            raise exception 'table % is shared with other regions, and they would not get the rows of %', shared.name, relation
                using errcode = 'feature_not_supported', hint = 'Attach an empty partition, and insert the rows.';
        end if;
        execute format('create or replace trigger regent_truncate before truncate on %s execute function regent.refuse_truncate()', relation);
        if shared.sequences <> '{}' then
            execute format('create or replace trigger regent_keys before insert on %s execute function regent.before_insert(%s)',
                relation, (select string_agg(quote_literal(name), ', ') from jsonb_object_keys(shared.sequences) as name));
        end if;
    end loop;
    for relation in select unnest(shared.relations) except select unnest(present) loop
        execute format('select regent.forget_%s()', shared.number);
        execute format('drop trigger if exists regent_truncate on %1$s; drop trigger if exists regent_keys on %1$s', relation);
    end loop;
end $_$;
CREATE FUNCTION regent.prune(kept interval) RETURNS void
    LANGUAGE plpgsql
    AS $$
declare
    settled bigint := regent.settled_beat();
    oldest regent.beat;
begin
    with counted as (
        delete from regent.conflict where id <= (select max(id) from regent.conflict) - 10000 returning table_number, kind
    )
    insert into regent.conflict_count select table_number, kind, count(*) from counted group by 1, 2
    on conflict (table_number, kind) do update set count = conflict_count.count + excluded.count;
    select * into oldest from regent.beat where id <= settled and written_at <= now() - kept order by id desc limit 1;
    if not found then return; end if;
    update regent.membership set is_pruned = true where not is_pruned;
    delete from regent.beat where id < oldest.id;
    delete from regent.journal
    where ctid = any (array(select ctid from regent.journal where transaction < pg_snapshot_xmin(oldest.snapshot) limit 20000));
end $$;
CREATE FUNCTION regent.receive() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
declare
    careful_until float8 := nullif(current_setting('regent_union.careful_until', true), '');
    outcome text := 'unknown';
    error text;
begin
    if careful_until is null then
        perform regent.prepare_session();
        careful_until := regent.be_careful();
    end if;
    if new.recipient <> 0 then perform regent.wait_for_turn(); end if;
    if new.kind = 'beat' then
        perform regent.hear(new.writer, new.written_at, new.content);
        return null;
    elsif new.kind = 'keys' then
        insert into regent.highest_keys values (new.table_number, new.content) on conflict do nothing;
        return null;
    elsif new.kind <> 'state' or new.format > 1 then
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
    new.recipient := 0;
    return new;
end $$;
CREATE FUNCTION regent.refuse_truncate() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
begin
    raise exception 'table % is shared with other regions, and TRUNCATE does not name the rows that it removes', tg_relid::regclass
        using errcode = 'feature_not_supported', hint = 'Use DELETE.';
end $$;
CREATE FUNCTION regent.region() RETURNS smallint
    LANGUAGE sql IMMUTABLE
    AS $$select 1::smallint$$;
CREATE FUNCTION regent.region_of(writer text) RETURNS smallint
    LANGUAGE sql IMMUTABLE
    AS $$
    select split_part(writer, '.', 1)::smallint
$$;
CREATE FUNCTION regent.region_of_stamp(stamp bigint) RETURNS smallint
    LANGUAGE sql IMMUTABLE
    AS $$
    select ((stamp >> 6) & 63)::smallint
$$;
CREATE FUNCTION regent.relations(relation regclass) RETURNS regclass[]
    LANGUAGE sql STABLE
    AS $$
    with recursive family (member) as (
        select relation::oid union select inhrelid from pg_inherits join family on inhparent = member
    )
    select array_agg(member::regclass) from family
$$;
CREATE FUNCTION regent.report() RETURNS jsonb
    LANGUAGE sql
    AS $$
    with conflicts as (
        select table_number, kind, count from regent.conflict_count
        union all select table_number, kind, count(*) from regent.conflict group by 1, 2
    ), waiting as (
        select table_number, reason, count(*), min(id) as oldest from regent.waiting group by 1, 2
    )
    select jsonb_build_object(
        'links', array(
            select jsonb_build_object(
                'region', region,
                'silent_ms', regent.millis(greatest(clock_timestamp(), arrived_at) - arrived_at),
                'lag_ms', coalesce(regent.millis(lag), 0),
                'gap_ms', regent.millis(greatest(clock_timestamp(), gap_since) - gap_since),
                'kept_bytes', (greatest(pg_current_wal_lsn(), restart_lsn) - restart_lsn)::bigint,
                'room_bytes', case when safe_wal_size < 0 then 0 else safe_wal_size end)
            from regent.sent left join regent.heard using (region) left join lateral (
                select restart_lsn, safe_wal_size from pg_replication_slots where slot_name ~ ('^regent_link_.*_to_' || region || '_') limit 1
            ) as slot on true order by region),
        'tables', array(
            select jsonb_build_object(
                'number', number,
                'joined', coalesce(pg_sequence_last_value(format('regent.joined_%s', number)::regclass), 0),
                'conflicts', coalesce(pg_sequence_last_value(format('regent.conflicts_%s', number)::regclass), 0),
                'lost_values', (select coalesce(sum(count), 0) from conflicts where table_number = number and kind <> 'row_returned'),
                'returned_rows', (select coalesce(sum(count), 0) from conflicts where table_number = number and kind = 'row_returned'),
                -- At least 1 until all regions have the last of them.
                'unsent_rows', greatest(unsent_rows, must_send::int, (sent_after >= (select coalesce(regent.settled_beat(), 0)))::int),
                'waiting', array(
                    select jsonb_build_object('reason', waiting.reason, 'count', count,
                        'oldest_ms', regent.millis(greatest(clock_timestamp(), since) - since), 'detail', regent.describe(first))
                    from waiting join regent.waiting first on id = oldest where waiting.table_number = number order by waiting.reason))
            from regent.shared order by number))
$$;
CREATE FUNCTION regent.retry() RETURNS boolean
    LANGUAGE plpgsql
    AS $$
declare
    attempt record;
    outcome text;
    failure text;
    attempts_left int := 2000;
    has_joined boolean := false;
begin
    -- The retry needs a turn too: a state that is sent again may already wait here. The agent has other work, so it does not queue.
    if not pg_try_advisory_xact_lock('regent.waiting'::regclass::oid::int, 0) then return false; end if;
    for attempt in
        select * from regent.waiting
        where format <= 1 and table_number in (select number from regent.shared)
            and (reason <> 'error' or tried_at not between now() - interval '1 s' and now())
        order by tried_at limit attempts_left
    loop
        select * into outcome, failure from regent.try_to_join(attempt.table_number, attempt.state, is_patient => false);
        if outcome in ('joined', 'known') then
            delete from regent.waiting where id = attempt.id;
            has_joined := true;
        else
            update regent.waiting set reason = outcome, error = failure, tried_at = clock_timestamp() where id = attempt.id;
        end if;
        attempts_left := attempts_left - 1;
        if attempts_left = 0 or clock_timestamp() > now() + interval '100 ms' then return has_joined; end if;
    end loop;
    return false;
end $$;
CREATE FUNCTION regent.return_parents() RETURNS void
    LANGUAGE plpgsql
    AS $_$
declare
    settled bigint := regent.settled_beat();
    parent record;
    key jsonb;
    state jsonb;
    has_child boolean;
begin
    for parent in
        select number, regent.child_query(to_regclass(name)) as query from regent.shared
        where number in (select table_number from regent.missing_parent)
    loop
        delete from regent.missing_parent where table_number = parent.number and parent.query is null;
        continue when exists (select from regent.heard where gap_since is not null) or exists (select from regent.waiting where reason = 'lock');
        for key in
            delete from regent.missing_parent
            where id in (select id from regent.missing_parent where table_number = parent.number and beat < settled order by id limit 1000)
            returning missing_parent.key
        loop
            execute format('select regent.state_%s($1)', parent.number) into state using key;
            continue when state is null or regent.is_alive(state -> 'v', nullif(state -> 'x', 'null'));
            execute parent.query into has_child using state -> 'row';
            continue when not has_child;
            state := jsonb_set(state, array['v', regent.writer()], to_jsonb(coalesce((state -> 'v' ->> regent.writer())::bigint, 0) + 1));
            if regent.join_state(parent.number, state) = 'claim' then
                insert into regent.waiting (table_number, format, state, reason) values (parent.number, 1, state, 'claim') on conflict do nothing;
            end if;
            insert into regent.journal (sender, kind, writer, table_number, content) values (regent.region(), 'state', regent.writer(), parent.number, state);
            insert into regent.conflict (table_number, kind, key) values (parent.number, 'row_returned', key);
        end loop;
    end loop;
end $_$;
CREATE FUNCTION regent.send_again(peer regent.heard) RETURNS jsonb
    LANGUAGE plpgsql
    AS $$
declare
    common regent.beat := regent.common_beat(peer);
    seen pg_snapshot := coalesce(common.snapshot, '1:1:');
    -- So many states would make too large a transaction. The present states of their rows are sent instead, in batches.
    are_many boolean := exists (select from regent.missed(peer.region, seen) offset 100000);
begin
    insert into regent.journal (sender, recipient, format, kind, writer, written_at, table_number, content)
    select regent.region(), peer.region, format, kind, writer, written_at, table_number, content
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
CREATE FUNCTION regent.send_rows(most integer) RETURNS boolean
    LANGUAGE plpgsql
    AS $_$
declare
    source int;
    rows bigint;
    batch regent.unsent[];
begin
    for source in select number from regent.shared where must_send order by number loop
        delete from regent.unsent where table_number = source;
        execute format('insert into regent.unsent (table_number, key) select %1$s, regent.keys_%1$s()', source);
        get diagnostics rows = row_count;
        update regent.shared set must_send = false, unsent_rows = rows where number = source;
    end loop;
    with taken as (delete from regent.unsent where id = any (array(select id from regent.unsent order by id limit most)) returning unsent)
    select array_agg(unsent) into batch from taken;
    for source, rows in select table_number, count(*) from unnest(batch) group by 1 order by 1 loop
        execute format($sql$
            insert into regent.journal (sender, kind, writer, table_number, content)
            select regent.region(), 'state', regent.writer(), %1$s, state
            from (select key from unnest($1) where table_number = %1$s offset 0) as unsent, regent.state_%1$s(key) as state
            where state is not null$sql$, source) using batch;
        update regent.shared set unsent_rows = unsent_rows - rows, sent_after = coalesce((select max(id) from regent.beat), 0) where number = source;
    end loop;
    return batch is not null;
end $_$;
CREATE FUNCTION regent.sequences(relation regclass) RETURNS jsonb
    LANGUAGE plpgsql
    AS $$
declare
    serial record;
    highest bigint;
    result jsonb := '[]';
begin
    for serial in
        select attname, seqrelid, seqincrement,
            least(seqmax, case atttypid when 'int2'::regtype then 32767 when 'int4'::regtype then 2147483647 end) as most,
            atttypid in ('int2'::regtype, 'int4'::regtype, 'int8'::regtype) as is_integer
        from pg_index join pg_attribute on attrelid = indrelid and attnum = any (indkey)
        join pg_sequence on seqrelid = to_regclass(pg_get_serial_sequence(relation::text, attname)) or seqrelid in (
            select refobjid from pg_depend join pg_attrdef d on (classid, objid) = ('pg_attrdef'::regclass, d.oid)
            where (adrelid, adnum, refclassid) = (attrelid, attnum, 'pg_class'::regclass))
        where indrelid = relation and indisprimary
    loop
        execute format('select greatest(last_value, %s) from %s',
            case when serial.is_integer then format('(select max(%I) from %s)', serial.attname, relation) else '0' end, serial.seqrelid::regclass) into highest;
        result := result || jsonb_build_object('name', regent.full_name(serial.seqrelid), 'column', serial.attname,
            'increment', serial.seqincrement, 'highest', highest, 'limit', serial.most);
    end loop;
    return result;
end $$;
CREATE FUNCTION regent.settled_beat() RETURNS bigint
    LANGUAGE sql STABLE
    AS $$
    select nullif(min(coalesce((regent.common_beat(heard)).id, 0)), 0) from regent.sent left join regent.heard using (region)
$$;
CREATE FUNCTION regent.shape(relation regclass, has_texts boolean) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET quote_all_identifiers TO 'off'
    AS $$
declare
    family regclass[] := regent.relations(relation);
begin
    return (select jsonb_build_object(
        'name', regent.full_name(relation),
        'kind', case
            when relnamespace::regnamespace::text in ('pg_catalog', 'information_schema', 'regent') then 'system'
            when exists (select from pg_class where oid = any (family) and relkind not in ('r', 'p')) then 'other'
            when relispartition then 'partition'
            when relkind = 'r' and exists (select from pg_inherits where relation in (inhrelid, inhparent)) then 'inherited'
            when exists (select from pg_class where oid = any (family) and relpersistence <> 'p') then 'unlogged'
            else 'table' end,
        'columns', array(
            select jsonb_build_object(
                'name', attname,
                'full_type', format_type(atttypid, atttypmod),
                'base_type', format_type(atttypid, null),
                'collation', case when attcollation <> typcollation then attcollation::regcollation::text end,
                'is_nullable', not attnotnull and not typnotnull,
                'is_identity_always', attidentity = 'a',
                'generated', case when attgenerated = '' then null when not has_texts then ''
                    else (select pg_get_expr(adbin, adrelid) from pg_attrdef where (adrelid, adnum) = (attrelid, attnum)) end)
            from pg_attribute join pg_type t on t.oid = atttypid
            where attrelid = relation and attnum > 0 and not attisdropped order by attname),
        'uniques', array(
            select jsonb_build_object(
                'name', index.relname,
                'is_primary', indisprimary and indrelid = relation,
                'is_plain', indrelid = relation and indimmediate and indexprs is null and indpred is null and not indnullsnotdistinct and not indisexclusion,
                'parts', array(
                    select jsonb_build_object('column', coalesce(regent.column_name(indrelid, number), 'an expression'), 'equals', (
                        select coalesce(min(regent.operator(amopopr)), '=') from pg_opclass c join pg_amop on amopfamily = opcfamily
                        where c.oid = class and amopstrategy = 3 and amoplefttype = opcintype and amoprighttype = opcintype))
                    from unnest(indkey::int2[], indclass::oid[]) with ordinality as part (number, class, place)
                    where place <= indnkeyatts order by place))
            from pg_index join pg_class index on index.oid = indexrelid
            where indrelid = any (family) and indisunique and (indisvalid or has_texts) and not index.relispartition order by index.relname),
        'checks', array(
            select jsonb_build_object(
                'name', conname,
                -- A check of the whole row has no columns of its own.
                'columns', array(select attname from pg_attribute
                    where attrelid = relation and attnum > 0 and not attisdropped and (attnum = any (conkey) or 0 = any (conkey)) order by attname),
                'definition', case when has_texts then pg_get_constraintdef(oid) else '' end)
            from pg_constraint where conrelid = relation and contype = 'c' order by conname),
        'exclusions', array(select conname from pg_constraint where conrelid = any (family) and contype = 'x' order by conname),
        'foreign_keys', array(
            select jsonb_build_object(
                'name', conname,
                'parent', regent.full_name(confrelid),
                'is_to_key', (select indisprimary from pg_index where indexrelid = conindid),
                'parts', array(
                    select jsonb_build_object('column', regent.column_name(conrelid, child_column),
                        'parent_column', regent.column_name(confrelid, parent_column), 'equals', regent.operator(equals))
                    from unnest(conkey, confkey, conpfeqop) as part (child_column, parent_column, equals)))
            from pg_constraint where conrelid = relation and contype = 'f' and conparentid = 0 order by conname),
        'replica_triggers', array(select distinct tgname from pg_trigger where tgrelid = any (family) and tgenabled in ('A', 'R') order by tgname)
    ) from pg_class where oid = relation);
end $$;
CREATE FUNCTION regent.stamp(replaced bigint, clock bigint, mark integer) RETURNS bigint
    LANGUAGE sql IMMUTABLE
    AS $$
    select (greatest(clock, (replaced >> 12) + 1) << 12) | mark
$$;
CREATE FUNCTION regent.state_1(key jsonb) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $$
#variable_conflict use_variable
declare
    present public.account;
    shadow regent.shadow_1;
    texts jsonb;
begin
    select t.* into present from public.account t where t."id" operator(pg_catalog.=) (key ->> 'id')::bigint;
    if found then texts := regent.to_texts_1(present); end if;
    select s.* into shadow from regent.shadow_1 s where s.k1 operator(pg_catalog.=) (key ->> 'id')::bigint;
    if texts is null and shadow.last is null then return null; end if;
    if not found then shadow := regent.first_shadow_1(present); end if;
    return jsonb_build_object('row', coalesce(texts, shadow.last), 'g', shadow.generation, 'v', shadow.vector, 'x', shadow.deleted,
        't', shadow.stamps, 'r', shadow.records);
end $$;
CREATE FUNCTION regent.state_2(key jsonb) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $$
#variable_conflict use_variable
declare
    present public.address;
    shadow regent.shadow_2;
    texts jsonb;
begin
    select t.* into present from public.address t where t."id" operator(pg_catalog.=) (key ->> 'id')::integer;
    if found then texts := regent.to_texts_2(present); end if;
    select s.* into shadow from regent.shadow_2 s where s.k1 operator(pg_catalog.=) (key ->> 'id')::integer;
    if texts is null and shadow.last is null then return null; end if;
    if not found then shadow := regent.first_shadow_2(present); end if;
    return jsonb_build_object('row', coalesce(texts, shadow.last), 'g', shadow.generation, 'v', shadow.vector, 'x', shadow.deleted,
        't', shadow.stamps, 'r', shadow.records);
end $$;
CREATE FUNCTION regent.state_3(key jsonb) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $$
#variable_conflict use_variable
declare
    present public.invoice;
    shadow regent.shadow_3;
    texts jsonb;
begin
    select t.* into present from public.invoice t where t."id" operator(pg_catalog.=) (key ->> 'id')::integer;
    if found then texts := regent.to_texts_3(present); end if;
    select s.* into shadow from regent.shadow_3 s where s.k1 operator(pg_catalog.=) (key ->> 'id')::integer;
    if texts is null and shadow.last is null then return null; end if;
    if not found then shadow := regent.first_shadow_3(present); end if;
    return jsonb_build_object('row', coalesce(texts, shadow.last), 'g', shadow.generation, 'v', shadow.vector, 'x', shadow.deleted,
        't', shadow.stamps, 'r', shadow.records);
end $$;
CREATE FUNCTION regent.state_4(key jsonb) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $$
#variable_conflict use_variable
declare
    present public.scan;
    shadow regent.shadow_4;
    texts jsonb;
begin
    select t.* into present from public.scan t where t."id" operator(pg_catalog.=) (key ->> 'id')::integer;
    if found then texts := regent.to_texts_4(present); end if;
    select s.* into shadow from regent.shadow_4 s where s.k1 operator(pg_catalog.=) (key ->> 'id')::integer;
    if texts is null and shadow.last is null then return null; end if;
    if not found then shadow := regent.first_shadow_4(present); end if;
    return jsonb_build_object('row', coalesce(texts, shadow.last), 'g', shadow.generation, 'v', shadow.vector, 'x', shadow.deleted,
        't', shadow.stamps, 'r', shadow.records);
end $$;
CREATE FUNCTION regent.timeline() RETURNS integer
    LANGUAGE plpgsql STABLE
    AS $$
begin
    return ('x' || left(pg_walfile_name(pg_current_wal_insert_lsn()), 8))::bit(32)::int;
end $$;
CREATE FUNCTION regent.to_row_1(texts jsonb) RETURNS public.account
    LANGUAGE plpgsql STABLE
    AS $$
declare
    result public.account;
begin
    result."id" := (texts ->> 'id')::bigint;
    result."balance" := (texts ->> 'balance')::integer;
    result."name" := (texts ->> 'name')::text;
    return result;
end $$;
CREATE FUNCTION regent.to_row_2(texts jsonb) RETURNS public.address
    LANGUAGE plpgsql STABLE
    AS $$
declare
    result public.address;
begin
    result."id" := (texts ->> 'id')::integer;
    result."is_default" := (texts ->> 'is_default')::boolean;
    return result;
end $$;
CREATE FUNCTION regent.to_row_3(texts jsonb) RETURNS public.invoice
    LANGUAGE plpgsql STABLE
    AS $$
declare
    result public.invoice;
begin
    result."id" := (texts ->> 'id')::integer;
    result."number" := (texts ->> 'number')::bigint;
    return result;
end $$;
CREATE FUNCTION regent.to_row_4(texts jsonb) RETURNS public.scan
    LANGUAGE plpgsql STABLE
    AS $$
declare
    result public.scan;
begin
    result."id" := (texts ->> 'id')::integer;
    result."content" := (texts ->> 'content')::oid;
    return result;
end $$;
CREATE FUNCTION regent.to_texts_1(present public.account) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $$
begin
    return jsonb_object(array['id', 'balance', 'name'], array[present."id"::text collate "default", present."balance"::text collate "default", present."name"::text collate "default"]);
end $$;
CREATE FUNCTION regent.to_texts_2(present public.address) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $$
begin
    return jsonb_object(array['id', 'is_default'], array[present."id"::text collate "default", present."is_default"::text collate "default"]);
end $$;
CREATE FUNCTION regent.to_texts_3(present public.invoice) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $$
begin
    return jsonb_object(array['id', 'number'], array[present."id"::text collate "default", present."number"::text collate "default"]);
end $$;
CREATE FUNCTION regent.to_texts_4(present public.scan) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $$
begin
    return jsonb_object(array['id', 'content'], array[present."id"::text collate "default", present."content"::text collate "default"]);
end $$;
CREATE FUNCTION regent.try_to_join(table_number integer, state jsonb, is_patient boolean, OUT outcome text, OUT error text) RETURNS record
    LANGUAGE plpgsql
    SET lock_timeout TO '2ms'
    AS $$
begin
    if is_patient then perform set_config('lock_timeout', '400ms', true); end if;
    outcome := regent.join_state(table_number, state);
exception
    when lock_not_available or deadlock_detected then outcome := 'lock';
    when others then outcome := 'error'; error := sqlerrm;
end $$;
CREATE FUNCTION regent.unshare(table_number integer) RETURNS void
    LANGUAGE plpgsql
    AS $_$
declare
    shared regent.shared;
    object record;
begin
    delete from regent.shared where number = table_number returning * into shared;
    for object in
        select tgname, tgrelid::regclass from pg_trigger
        where tgrelid = any (regent.relations(to_regclass(shared.name))) and tgname in ('regent_truncate', 'regent_keys')
    loop
        execute format('drop trigger %I on %s', object.tgname, object.tgrelid);
    end loop;
    for object in
        select oid::regprocedure as name from pg_proc where pronamespace = 'regent'::regnamespace and proname ~ ('_' || table_number || '$')
    loop
        execute format('drop function %s cascade', object.name);
    end loop;
    execute format('drop table regent.shadow_%1$s; drop sequence regent.joined_%1$s, regent.conflicts_%1$s', table_number);
    delete from regent.unsent u where u.table_number = shared.number;
    delete from regent.missing_parent m where m.table_number = shared.number;
    perform regent.list_tables();
end $_$;
CREATE FUNCTION regent.wait_for_turn() RETURNS void
    LANGUAGE plpgsql
    SET lock_timeout TO '5s'
    AS $$
begin
    perform pg_advisory_xact_lock('regent.waiting'::regclass::oid::int, 0);
end $$;
CREATE FUNCTION regent.write_1(changed public.account, former public.account, kind text) RETURNS void
    LANGUAGE plpgsql
    AS $$
#variable_conflict use_variable
declare
    timeline int := regent.timeline();
    writer text := '1.' || timeline::text;
    mark int := regent.mark(timeline);
    clock bigint := case when kind = 'repair' then 0 else regent.clock() end;
    is_new boolean := kind = 'insert';
    shadow regent.shadow_1;
    has_shadow boolean;
    event bigint;
    stamps bigint[];
begin
    loop
        select s.* into shadow from regent.shadow_1 s where s.k1 operator(pg_catalog.=) changed."id" for update;
        has_shadow := found;
        if is_new then
            shadow := regent.empty_shadow_1(changed, coalesce(shadow.generation, 0) + 1);
        elsif not has_shadow then
            shadow := regent.first_shadow_1(former);
        end if;
        if kind = 'delete' then
            shadow.deleted := shadow.vector;
            shadow.last := regent.to_texts_1(changed);
        else
            event := coalesce((shadow.vector ->> writer)::bigint, 0) + 1;
            shadow.vector := shadow.vector || jsonb_build_object(writer, event);
            if is_new or record_image_ne(row(changed."name"), row(former."name")) then shadow.stamps[1] := regent.stamp(shadow.stamps[1], clock, mark); shadow.events[1] := event; end if;
            if is_new or changed."balance" is distinct from former."balance" then shadow.records[1] := regent.write_counter(shadow.records[1], changed."balance"::numeric - coalesce(former."balance", 0), writer, event); end if;
        end if;
        if has_shadow then
            update regent.shadow_1 s set generation = shadow.generation, vector = shadow.vector, deleted = shadow.deleted, last = shadow.last, stamps = shadow.stamps, events = shadow.events, records = shadow.records where s.k1 operator(pg_catalog.=) changed."id";
            exit;
        end if;
        -- The tombstone of another region may have arrived meanwhile.
        insert into regent.shadow_1 values (shadow.*) on conflict do nothing;
        exit when found;
    end loop;
    stamps := shadow.stamps;
    if pg_column_size(changed."name") > 2000 and kind = 'update' and not (record_image_ne(row(changed."name"), row(former."name"))) then changed."name" := null; stamps[1] := null; end if;
    insert into regent.journal (sender, kind, writer, table_number, content) values (1, 'state', writer, 1, jsonb_build_object(
        'row', regent.to_texts_1(changed), 'g', shadow.generation, 'v', shadow.vector, 'x', shadow.deleted, 't', stamps, 'r', shadow.records));
end $$;
CREATE FUNCTION regent.write_2(changed public.address, former public.address, kind text) RETURNS void
    LANGUAGE plpgsql
    AS $$
#variable_conflict use_variable
declare
    timeline int := regent.timeline();
    writer text := '1.' || timeline::text;
    mark int := regent.mark(timeline);
    clock bigint := case when kind = 'repair' then 0 else regent.clock() end;
    is_new boolean := kind = 'insert';
    shadow regent.shadow_2;
    has_shadow boolean;
    event bigint;
    stamps bigint[];
begin
    loop
        select s.* into shadow from regent.shadow_2 s where s.k1 operator(pg_catalog.=) changed."id" for update;
        has_shadow := found;
        if is_new then
            shadow := regent.empty_shadow_2(changed, coalesce(shadow.generation, 0) + 1);
        elsif not has_shadow then
            shadow := regent.first_shadow_2(former);
        end if;
        if kind = 'delete' then
            shadow.deleted := shadow.vector;
            shadow.last := regent.to_texts_2(changed);
        else
            event := coalesce((shadow.vector ->> writer)::bigint, 0) + 1;
            shadow.vector := shadow.vector || jsonb_build_object(writer, event);
            if is_new or changed."is_default" is distinct from former."is_default" then shadow.stamps[1] := regent.stamp(shadow.stamps[1], clock, mark); shadow.events[1] := event; end if;
        end if;
        if has_shadow then
            update regent.shadow_2 s set generation = shadow.generation, vector = shadow.vector, deleted = shadow.deleted, last = shadow.last, stamps = shadow.stamps, events = shadow.events, records = shadow.records where s.k1 operator(pg_catalog.=) changed."id";
            exit;
        end if;
        -- The tombstone of another region may have arrived meanwhile.
        insert into regent.shadow_2 values (shadow.*) on conflict do nothing;
        exit when found;
    end loop;
    stamps := shadow.stamps;
    insert into regent.journal (sender, kind, writer, table_number, content) values (1, 'state', writer, 2, jsonb_build_object(
        'row', regent.to_texts_2(changed), 'g', shadow.generation, 'v', shadow.vector, 'x', shadow.deleted, 't', stamps, 'r', shadow.records));
end $$;
CREATE FUNCTION regent.write_3(changed public.invoice, former public.invoice, kind text) RETURNS void
    LANGUAGE plpgsql
    AS $$
#variable_conflict use_variable
declare
    timeline int := regent.timeline();
    writer text := '1.' || timeline::text;
    mark int := regent.mark(timeline);
    clock bigint := case when kind = 'repair' then 0 else regent.clock() end;
    is_new boolean := kind = 'insert';
    shadow regent.shadow_3;
    has_shadow boolean;
    event bigint;
    stamps bigint[];
begin
    loop
        select s.* into shadow from regent.shadow_3 s where s.k1 operator(pg_catalog.=) changed."id" for update;
        has_shadow := found;
        if is_new then
            shadow := regent.empty_shadow_3(changed, coalesce(shadow.generation, 0) + 1);
        elsif not has_shadow then
            shadow := regent.first_shadow_3(former);
        end if;
        if kind = 'delete' then
            shadow.deleted := shadow.vector;
            shadow.last := regent.to_texts_3(changed);
        else
            event := coalesce((shadow.vector ->> writer)::bigint, 0) + 1;
            shadow.vector := shadow.vector || jsonb_build_object(writer, event);
            if is_new or changed."number" is distinct from former."number" then shadow.stamps[1] := regent.stamp(shadow.stamps[1], clock, mark); shadow.events[1] := event; end if;
        end if;
        if has_shadow then
            update regent.shadow_3 s set generation = shadow.generation, vector = shadow.vector, deleted = shadow.deleted, last = shadow.last, stamps = shadow.stamps, events = shadow.events, records = shadow.records where s.k1 operator(pg_catalog.=) changed."id";
            exit;
        end if;
        -- The tombstone of another region may have arrived meanwhile.
        insert into regent.shadow_3 values (shadow.*) on conflict do nothing;
        exit when found;
    end loop;
    stamps := shadow.stamps;
    insert into regent.journal (sender, kind, writer, table_number, content) values (1, 'state', writer, 3, jsonb_build_object(
        'row', regent.to_texts_3(changed), 'g', shadow.generation, 'v', shadow.vector, 'x', shadow.deleted, 't', stamps, 'r', shadow.records));
end $$;
CREATE FUNCTION regent.write_4(changed public.scan, former public.scan, kind text) RETURNS void
    LANGUAGE plpgsql
    AS $$
#variable_conflict use_variable
declare
    timeline int := regent.timeline();
    writer text := '1.' || timeline::text;
    mark int := regent.mark(timeline);
    clock bigint := case when kind = 'repair' then 0 else regent.clock() end;
    is_new boolean := kind = 'insert';
    shadow regent.shadow_4;
    has_shadow boolean;
    event bigint;
    stamps bigint[];
begin
    loop
        select s.* into shadow from regent.shadow_4 s where s.k1 operator(pg_catalog.=) changed."id" for update;
        has_shadow := found;
        if is_new then
            shadow := regent.empty_shadow_4(changed, coalesce(shadow.generation, 0) + 1);
        elsif not has_shadow then
            shadow := regent.first_shadow_4(former);
        end if;
        if kind = 'delete' then
            shadow.deleted := shadow.vector;
            shadow.last := regent.to_texts_4(changed);
        else
            event := coalesce((shadow.vector ->> writer)::bigint, 0) + 1;
            shadow.vector := shadow.vector || jsonb_build_object(writer, event);
            if is_new or record_image_ne(row(changed."content"), row(former."content")) then shadow.stamps[1] := regent.stamp(shadow.stamps[1], clock, mark); shadow.events[1] := event; end if;
        end if;
        if has_shadow then
            update regent.shadow_4 s set generation = shadow.generation, vector = shadow.vector, deleted = shadow.deleted, last = shadow.last, stamps = shadow.stamps, events = shadow.events, records = shadow.records where s.k1 operator(pg_catalog.=) changed."id";
            exit;
        end if;
        -- The tombstone of another region may have arrived meanwhile.
        insert into regent.shadow_4 values (shadow.*) on conflict do nothing;
        exit when found;
    end loop;
    stamps := shadow.stamps;
    insert into regent.journal (sender, kind, writer, table_number, content) values (1, 'state', writer, 4, jsonb_build_object(
        'row', regent.to_texts_4(changed), 'g', shadow.generation, 'v', shadow.vector, 'x', shadow.deleted, 't', stamps, 'r', shadow.records));
end $$;
CREATE FUNCTION regent.write_beat(linked smallint[], listening smallint[]) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
declare
    own regent.beat;
    link regent.sent;
    peer regent.heard;
    question jsonb;
    entry jsonb;
    regions jsonb := '{}';
    is_delayed boolean := false;
begin
    insert into regent.beat (writer, number, snapshot)
    values (regent.writer(), coalesce((select max(number) from regent.beat where writer = regent.writer()), 0) + 1, pg_current_snapshot())
    returning * into own;
    for link in select * from regent.sent loop
        select * into peer from regent.heard where region = link.region;
        entry := jsonb_build_object('accepted', peer.accepted, 'seen', jsonb_build_array(peer.writer, peer.number),
            'is_whole', coalesce(peer.gap_since is null and peer.accepted_by = own.writer, false));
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
                entry := entry || jsonb_build_object('again', jsonb_build_object('reader', peer.writer, 'from', regent.send_again(peer)));
                update regent.sent set answered = question, answer = own.number where region = link.region;
            end if;
        end if;
        regions := regions || jsonb_build_object(link.region, entry);
    end loop;
    insert into regent.journal (sender, kind, writer, content)
    values (regent.region(), 'beat', own.writer, jsonb_build_object('number', own.number, 'reads', 1, 'regions', regions));
    return is_delayed;
end $$;
CREATE FUNCTION regent.write_counter(counter jsonb, difference numeric, writer text, event bigint) RETURNS jsonb
    LANGUAGE sql STABLE
    AS $$
    select counter || jsonb_build_object(writer, jsonb_build_array(event, coalesce((counter -> writer ->> 1)::numeric, 0) + difference))
$$;
CREATE FUNCTION regent.write_map(present jsonb, object jsonb, writer text, event bigint, clock bigint, mark integer) RETURNS jsonb
    LANGUAGE plpgsql IMMUTABLE
    AS $$
begin
    return (
        select coalesce(jsonb_object_agg(key, case when (shown -> 2)::text = value::text then present -> key else jsonb_build_object(
            writer, jsonb_build_array(event, regent.stamp(coalesce((shown ->> 1)::bigint, 0), clock, mark), value)) end), '{}')
        from jsonb_each(object), regent.newest_entry(present -> key) as shown
    );
end $$;
CREATE FUNCTION regent.write_set(present jsonb, elements text[], writer text, event bigint) RETURNS jsonb
    LANGUAGE plpgsql IMMUTABLE
    AS $$
begin
    return (
        select coalesce(jsonb_object_agg(element, coalesce(present -> element, jsonb_build_object(writer, jsonb_build_array(event)))), '{}')
        from unnest(elements) as element
    );
end $$;
CREATE FUNCTION regent.writer() RETURNS text
    LANGUAGE sql STABLE
    AS $$
    select regent.region()::text || '.' || regent.timeline()::text
$$;
CREATE FUNCTION regent.writers(entries jsonb) RETURNS jsonb
    LANGUAGE sql IMMUTABLE
    AS $_$
    select jsonb_path_query_array(entries, '$.keyvalue().key')
$_$;
CREATE SEQUENCE public.account_id_seq
    START WITH 1
    INCREMENT BY 64
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
ALTER SEQUENCE public.account_id_seq OWNED BY public.account.id;
CREATE SEQUENCE public.invoice_number_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
ALTER SEQUENCE public.invoice_number_seq OWNED BY public.invoice.number;
CREATE SEQUENCE regent.beat_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
ALTER SEQUENCE regent.beat_id_seq OWNED BY regent.beat.id;
CREATE TABLE regent.conflict (
    id bigint NOT NULL,
    noted_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    table_number integer NOT NULL,
    kind text NOT NULL,
    key jsonb NOT NULL,
    lost jsonb,
    winner smallint
);
CREATE TABLE regent.conflict_count (
    table_number integer NOT NULL,
    kind text NOT NULL,
    count bigint NOT NULL
);
CREATE SEQUENCE regent.conflict_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
ALTER SEQUENCE regent.conflict_id_seq OWNED BY regent.conflict.id;
CREATE VIEW regent.conflicts AS
 SELECT conflict.noted_at,
    shared.name AS table_name,
    conflict.kind,
    conflict.key,
    conflict.lost,
    conflict.winner
   FROM (regent.conflict
     LEFT JOIN regent.shared ON ((shared.number = conflict.table_number)));
CREATE SEQUENCE regent.conflicts_1
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE SEQUENCE regent.conflicts_2
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE SEQUENCE regent.conflicts_3
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE SEQUENCE regent.conflicts_4
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE TABLE regent.highest_keys (
    table_number integer NOT NULL,
    keys jsonb NOT NULL
);
CREATE SEQUENCE regent.joined_1
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE SEQUENCE regent.joined_2
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE SEQUENCE regent.joined_3
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE SEQUENCE regent.joined_4
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE SEQUENCE regent.journal_place_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
ALTER SEQUENCE regent.journal_place_seq OWNED BY regent.journal.place;
CREATE TABLE regent.membership (
    union_name text NOT NULL,
    union_id bigint NOT NULL,
    format smallint NOT NULL,
    version bigint DEFAULT 0 NOT NULL,
    is_pruned boolean DEFAULT false NOT NULL
);
CREATE TABLE regent.missing_parent (
    id bigint NOT NULL,
    table_number integer NOT NULL,
    key jsonb NOT NULL,
    beat bigint NOT NULL
);
CREATE SEQUENCE regent.missing_parent_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
ALTER SEQUENCE regent.missing_parent_id_seq OWNED BY regent.missing_parent.id;
CREATE TABLE regent.sent (
    region smallint NOT NULL,
    run bigint DEFAULT 0 NOT NULL,
    horizon xid8,
    answered jsonb,
    answer bigint DEFAULT 0 NOT NULL
);
CREATE SEQUENCE regent.timeline_of_keys
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE TABLE regent.unsent (
    id bigint NOT NULL,
    table_number integer NOT NULL,
    key jsonb NOT NULL
);
CREATE SEQUENCE regent.unsent_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
ALTER SEQUENCE regent.unsent_id_seq OWNED BY regent.unsent.id;
CREATE SEQUENCE regent.waiting_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
ALTER SEQUENCE regent.waiting_id_seq OWNED BY regent.waiting.id;
ALTER TABLE ONLY public.account ALTER COLUMN id SET DEFAULT nextval('public.account_id_seq'::regclass);
ALTER TABLE ONLY public.invoice ALTER COLUMN number SET DEFAULT nextval('public.invoice_number_seq'::regclass);
ALTER TABLE ONLY regent.beat ALTER COLUMN id SET DEFAULT nextval('regent.beat_id_seq'::regclass);
ALTER TABLE ONLY regent.conflict ALTER COLUMN id SET DEFAULT nextval('regent.conflict_id_seq'::regclass);
ALTER TABLE ONLY regent.journal ALTER COLUMN place SET DEFAULT nextval('regent.journal_place_seq'::regclass);
ALTER TABLE ONLY regent.missing_parent ALTER COLUMN id SET DEFAULT nextval('regent.missing_parent_id_seq'::regclass);
ALTER TABLE ONLY regent.unsent ALTER COLUMN id SET DEFAULT nextval('regent.unsent_id_seq'::regclass);
ALTER TABLE ONLY regent.waiting ALTER COLUMN id SET DEFAULT nextval('regent.waiting_id_seq'::regclass);
INSERT INTO public.account VALUES (65, 11, 'kept');
INSERT INTO public.address VALUES (1, false);
INSERT INTO public.address VALUES (2, true);
INSERT INTO public.invoice VALUES (1, 1);
INSERT INTO public.invoice VALUES (2, 2);
INSERT INTO regent.journal VALUES (1, 0, 1, 'keys', '1.1', '2026-12-31 15:41:49.693461+00', 1, '{"id": 1}', 17, '763');
INSERT INTO regent.journal VALUES (1, 0, 1, 'keys', '1.1', '2026-12-31 15:41:50.225351+00', 2, '{}', 21, '769');
INSERT INTO regent.journal VALUES (1, 0, 1, 'keys', '1.1', '2026-12-31 15:41:50.768785+00', 3, '{}', 22, '772');
INSERT INTO regent.journal VALUES (1, 0, 1, 'keys', '1.1', '2026-12-31 15:41:51.16777+00', 4, '{}', 25, '776');
INSERT INTO regent.journal VALUES (1, 0, 1, 'state', '1.1', '2026-12-31 15:41:52.379368+00', 1, '{"g": 1, "r": [{"1.1": [1, 10]}], "t": [904785561090199617], "v": {"1.1": 1}, "x": null, "row": {"id": "65", "name": "kept", "balance": "10"}}', 30, '783');
INSERT INTO regent.journal VALUES (1, 0, 1, 'state', '1.1', '2026-12-31 15:41:52.380802+00', 1, '{"g": 1, "r": [{"1.1": [1, 20]}], "t": [904785561108987969], "v": {"1.1": 1}, "x": null, "row": {"id": "129", "name": "deleted", "balance": "20"}}', 31, '783');
INSERT INTO regent.journal VALUES (1, 0, 1, 'state', '1.1', '2026-12-31 15:41:52.382529+00', 1, '{"g": 1, "r": [{"1.1": [2, 11]}], "t": [904785561090199617], "v": {"1.1": 2}, "x": null, "row": {"id": "65", "name": "kept", "balance": "11"}}', 32, '784');
INSERT INTO regent.journal VALUES (1, 0, 1, 'state', '1.1', '2026-12-31 15:41:52.383137+00', 1, '{"g": 1, "r": [{"1.1": [2, 21]}], "t": [904785561108987969], "v": {"1.1": 2}, "x": null, "row": {"id": "129", "name": "deleted", "balance": "21"}}', 33, '784');
INSERT INTO regent.journal VALUES (1, 0, 1, 'state', '1.1', '2026-12-31 15:41:52.38769+00', 1, '{"g": 1, "r": [{"1.1": [2, 21]}], "t": [904785561108987969], "v": {"1.1": 2}, "x": {"1.1": 2}, "row": {"id": "129", "name": "deleted", "balance": "21"}}', 34, '785');
INSERT INTO regent.journal VALUES (1, 0, 1, 'state', '1.1', '2026-12-31 15:41:52.395802+00', 2, '{"g": 1, "r": [], "t": [904785561150234689], "v": {"0.0": 1, "1.1": 1}, "x": null, "row": {"id": "1", "is_default": "false"}}', 35, '786');
INSERT INTO regent.journal VALUES (1, 0, 1, 'state', '1.1', '2026-12-31 15:41:52.401362+00', 2, '{"g": 2, "r": [], "t": [904785561175273537], "v": {"1.1": 1}, "x": null, "row": {"id": "1", "is_default": "true"}}', 36, '786');
INSERT INTO regent.journal VALUES (1, 0, 1, 'state', '1.1', '2026-12-31 15:41:52.401836+00', 2, '{"g": 1, "r": [], "t": [904785561196687425], "v": {"1.1": 1}, "x": null, "row": {"id": "2", "is_default": "true"}}', 37, '786');
INSERT INTO regent.journal VALUES (1, 0, 1, 'state', '1.1', '2026-12-31 15:41:52.41398+00', 3, '{"g": 1, "r": [], "t": [904785561230143553], "v": {"1.1": 1}, "x": null, "row": {"id": "1", "number": "1"}}', 38, '787');
INSERT INTO regent.journal VALUES (1, 0, 1, 'state', '1.1', '2026-12-31 15:41:52.417171+00', 3, '{"g": 1, "r": [], "t": [904785561249460289], "v": {"1.1": 1}, "x": null, "row": {"id": "2", "number": "2"}}', 39, '787');
INSERT INTO regent.membership VALUES ('shop', 1, 1, 23, false);
INSERT INTO regent.sent VALUES (2, 1, '746', '[1, "1.1", "2.1"]', 3);
INSERT INTO regent.sent VALUES (3, 1, '746', '[1, "1.1", "3.1"]', 3);
INSERT INTO regent.shadow_1 VALUES (65, 1, '{"1.1": 2}', NULL, NULL, '{904785561090199617}', '{1}', '{"{\"1.1\": [2, 11]}"}');
INSERT INTO regent.shadow_1 VALUES (129, 1, '{"1.1": 2}', '{"1.1": 2}', '{"id": "129", "name": "deleted", "balance": "21"}', '{904785561108987969}', '{1}', '{"{\"1.1\": [2, 21]}"}');
INSERT INTO regent.shadow_2 VALUES (1, 2, '{"1.1": 1}', NULL, NULL, '{904785561175273537}', '{1}', '{}');
INSERT INTO regent.shadow_2 VALUES (2, 1, '{"1.1": 1}', NULL, NULL, '{904785561196687425}', '{1}', '{}');
INSERT INTO regent.shadow_3 VALUES (1, 1, '{"1.1": 1}', NULL, NULL, '{904785561230143553}', '{1}', '{}');
INSERT INTO regent.shadow_3 VALUES (2, 1, '{"1.1": 1}', NULL, NULL, '{904785561249460289}', '{1}', '{}');
INSERT INTO regent.shared VALUES (1, 'public.account', '{id}', '{"public.account_id_seq": 9223372036854775807}', '{"kind": "table", "name": "public.account", "checks": [], "columns": [{"name": "balance", "base_type": "integer", "collation": null, "full_type": "integer", "generated": null, "is_nullable": false, "is_identity_always": false}, {"name": "id", "base_type": "bigint", "collation": null, "full_type": "bigint", "generated": null, "is_nullable": false, "is_identity_always": false}, {"name": "name", "base_type": "text", "collation": null, "full_type": "text", "generated": null, "is_nullable": true, "is_identity_always": false}], "uniques": [{"name": "account_pkey", "parts": [{"column": "id", "equals": "operator(pg_catalog.=)"}], "is_plain": true, "is_primary": true}], "exclusions": [], "foreign_keys": [], "replica_triggers": []}', false, 0, '{public.account}', '{}', NULL);
INSERT INTO regent.shared VALUES (2, 'public.address', '{id}', '{}', '{"kind": "table", "name": "public.address", "checks": [], "columns": [{"name": "id", "base_type": "integer", "collation": null, "full_type": "integer", "generated": null, "is_nullable": false, "is_identity_always": false}, {"name": "is_default", "base_type": "boolean", "collation": null, "full_type": "boolean", "generated": null, "is_nullable": true, "is_identity_always": false}], "uniques": [{"name": "address_pkey", "parts": [{"column": "id", "equals": "operator(pg_catalog.=)"}], "is_plain": true, "is_primary": true}], "exclusions": [], "foreign_keys": [], "replica_triggers": []}', false, 0, '{public.address}', '{}', NULL);
INSERT INTO regent.shared VALUES (4, 'public.scan', '{id}', '{}', '{"kind": "table", "name": "public.scan", "checks": [], "columns": [{"name": "content", "base_type": "oid", "collation": null, "full_type": "oid", "generated": null, "is_nullable": true, "is_identity_always": false}, {"name": "id", "base_type": "integer", "collation": null, "full_type": "integer", "generated": null, "is_nullable": false, "is_identity_always": false}], "uniques": [{"name": "scan_pkey", "parts": [{"column": "id", "equals": "operator(pg_catalog.=)"}], "is_plain": true, "is_primary": true}], "exclusions": [], "foreign_keys": [], "replica_triggers": []}', false, 0, '{public.scan}', '{}', NULL);
INSERT INTO regent.shared VALUES (3, 'public.invoice', '{id}', '{}', '{"kind": "table", "name": "public.invoice", "checks": [], "columns": [{"name": "id", "base_type": "integer", "collation": null, "full_type": "integer", "generated": null, "is_nullable": false, "is_identity_always": false}, {"name": "number", "base_type": "bigint", "collation": null, "full_type": "bigint", "generated": null, "is_nullable": false, "is_identity_always": false}], "uniques": [{"name": "invoice_pkey", "parts": [{"column": "id", "equals": "operator(pg_catalog.=)"}], "is_plain": true, "is_primary": true}], "exclusions": [], "foreign_keys": [], "replica_triggers": []}', false, 0, '{public.invoice}', '{}', NULL);
SELECT pg_catalog.setval('public.account_id_seq', 129, true);
SELECT pg_catalog.setval('public.invoice_number_seq', 2, true);
SELECT pg_catalog.setval('regent.beat_id_seq', 8, true);
SELECT pg_catalog.setval('regent.conflict_id_seq', 1, false);
SELECT pg_catalog.setval('regent.conflicts_1', 1, false);
SELECT pg_catalog.setval('regent.conflicts_2', 1, false);
SELECT pg_catalog.setval('regent.conflicts_3', 1, false);
SELECT pg_catalog.setval('regent.conflicts_4', 1, false);
SELECT pg_catalog.setval('regent.joined_1', 1, false);
SELECT pg_catalog.setval('regent.joined_2', 1, false);
SELECT pg_catalog.setval('regent.joined_3', 1, false);
SELECT pg_catalog.setval('regent.joined_4', 1, false);
SELECT pg_catalog.setval('regent.journal_place_seq', 39, true);
SELECT pg_catalog.setval('regent.missing_parent_id_seq', 1, false);
SELECT pg_catalog.setval('regent.timeline_of_keys', 1, true);
SELECT pg_catalog.setval('regent.unsent_id_seq', 1, false);
SELECT pg_catalog.setval('regent.waiting_id_seq', 1, false);
ALTER TABLE ONLY public.account
    ADD CONSTRAINT account_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.address
    ADD CONSTRAINT address_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.invoice
    ADD CONSTRAINT invoice_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.scan
    ADD CONSTRAINT scan_pkey PRIMARY KEY (id);
ALTER TABLE ONLY regent.beat
    ADD CONSTRAINT beat_pkey PRIMARY KEY (id);
ALTER TABLE ONLY regent.beat
    ADD CONSTRAINT beat_writer_number_key UNIQUE (writer, number);
ALTER TABLE ONLY regent.conflict_count
    ADD CONSTRAINT conflict_count_pkey PRIMARY KEY (table_number, kind);
ALTER TABLE ONLY regent.conflict
    ADD CONSTRAINT conflict_pkey PRIMARY KEY (id);
ALTER TABLE ONLY regent.heard
    ADD CONSTRAINT heard_pkey PRIMARY KEY (region);
ALTER TABLE ONLY regent.highest_keys
    ADD CONSTRAINT highest_keys_pkey PRIMARY KEY (table_number);
ALTER TABLE ONLY regent.missing_parent
    ADD CONSTRAINT missing_parent_pkey PRIMARY KEY (id);
ALTER TABLE ONLY regent.sent
    ADD CONSTRAINT sent_pkey PRIMARY KEY (region);
ALTER TABLE ONLY regent.shadow_1
    ADD CONSTRAINT shadow_1_pkey PRIMARY KEY (k1);
ALTER TABLE ONLY regent.shadow_2
    ADD CONSTRAINT shadow_2_pkey PRIMARY KEY (k1);
ALTER TABLE ONLY regent.shadow_3
    ADD CONSTRAINT shadow_3_pkey PRIMARY KEY (k1);
ALTER TABLE ONLY regent.shadow_4
    ADD CONSTRAINT shadow_4_pkey PRIMARY KEY (k1);
ALTER TABLE ONLY regent.shared
    ADD CONSTRAINT shared_pkey PRIMARY KEY (number);
ALTER TABLE ONLY regent.unsent
    ADD CONSTRAINT unsent_pkey PRIMARY KEY (id);
ALTER TABLE ONLY regent.waiting
    ADD CONSTRAINT waiting_pkey PRIMARY KEY (id);
CREATE INDEX journal_transaction_idx ON regent.journal USING btree (transaction);
CREATE INDEX waiting_id_idx ON regent.waiting USING btree (id) WHERE (reason = 'lock'::text);
CREATE UNIQUE INDEX waiting_table_number_md5_idx ON regent.waiting USING btree (table_number, md5((state)::text));
CREATE INDEX waiting_tried_at_idx ON regent.waiting USING btree (tried_at);
CREATE CONSTRAINT TRIGGER "!regent" AFTER INSERT OR DELETE OR UPDATE ON public.account DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION regent.capture_1();
CREATE CONSTRAINT TRIGGER "!regent" AFTER INSERT OR DELETE OR UPDATE ON public.address DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION regent.capture_2();
CREATE CONSTRAINT TRIGGER "!regent" AFTER INSERT OR DELETE OR UPDATE ON public.invoice DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION regent.capture_3();
CREATE CONSTRAINT TRIGGER "!regent" AFTER INSERT OR DELETE OR UPDATE ON public.scan DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION regent.capture_4();
CREATE TRIGGER one_default BEFORE INSERT ON public.address FOR EACH ROW WHEN (new.is_default) EXECUTE FUNCTION public.one_default();
CREATE TRIGGER regent_keys BEFORE INSERT ON public.account FOR EACH STATEMENT EXECUTE FUNCTION regent.before_insert('public.account_id_seq');
CREATE TRIGGER regent_truncate BEFORE TRUNCATE ON public.account FOR EACH STATEMENT EXECUTE FUNCTION regent.refuse_truncate();
CREATE TRIGGER regent_truncate BEFORE TRUNCATE ON public.address FOR EACH STATEMENT EXECUTE FUNCTION regent.refuse_truncate();
CREATE TRIGGER regent_truncate BEFORE TRUNCATE ON public.invoice FOR EACH STATEMENT EXECUTE FUNCTION regent.refuse_truncate();
CREATE TRIGGER regent_truncate BEFORE TRUNCATE ON public.scan FOR EACH STATEMENT EXECUTE FUNCTION regent.refuse_truncate();
CREATE TRIGGER receive BEFORE INSERT ON regent.journal FOR EACH ROW WHEN ((new.sender <> 1)) EXECUTE FUNCTION regent.receive();
ALTER TABLE regent.journal ENABLE REPLICA TRIGGER receive;
CREATE PUBLICATION regent_to_2 WITH (publish = 'insert');
CREATE PUBLICATION regent_to_3 WITH (publish = 'insert');
ALTER PUBLICATION regent_to_2 ADD TABLE ONLY regent.journal (sender, recipient, format, kind, writer, written_at, table_number, content) WHERE (((sender = 1) AND ((recipient = 0) OR (recipient = 2))));
ALTER PUBLICATION regent_to_3 ADD TABLE ONLY regent.journal (sender, recipient, format, kind, writer, written_at, table_number, content) WHERE (((sender = 1) AND ((recipient = 0) OR (recipient = 3))));
CREATE EVENT TRIGGER regent_guard ON ddl_command_end
   EXECUTE FUNCTION regent.guard();
