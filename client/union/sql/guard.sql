-- Refuses the statements after which the regions would differ without anything showing it.

-- Partitions get the row triggers of their table, but not its statement triggers.
create or replace function regent.protect(shared regent.shared) returns void language plpgsql as $$
declare
    present text[] := array(select regent.full_name(relation) from unnest(regent.relations(shared.name::regclass)) as relation order by 1);
begin
    perform regent.make_key_checks(shared.number), regent.enable_key_checks(shared), regent.grant_rights(shared.number);
    perform regent.adopt_sequences(s) from regent.shared s where s.number = shared.number;
    select * into shared from regent.shared s where s.number = shared.number;
    update regent.shared s set hazards = found_now from regent.hazards(shared.name::regclass) as found_now
    where s.number = shared.number and s.hazards is distinct from found_now;
    update regent.shared s set labels = regent.labels(s.name::regclass) where s.number = shared.number and labels <> regent.labels(s.name::regclass);
    if present <> shared.relations then perform regent.protect_partitions(shared, present); end if;
end $$;

create or replace function regent.protect_partitions(shared regent.shared, present text[]) returns void language plpgsql
set session_replication_role = replica as $$
declare
    relation text;
begin
    update regent.shared s set relations = present where s.number = shared.number;
    for relation in select unnest(present) except select unnest(shared.relations) loop
        if shared.relations <> '{}' and regent.has_rows(relation::regclass) then
            raise exception 'table % is shared with other regions, and they would not get the rows of %', shared.name, relation
                using errcode = 'feature_not_supported', hint = 'Attach an empty partition, and insert the rows.';
        end if;
        execute format('create or replace trigger regent_truncate before truncate on %s execute function regent.capture_truncate()', relation);
        if shared.sequences <> '{}' then
            execute format('create or replace trigger regent_keys before insert on %s execute function regent.before_insert(%s)',
                relation, (select string_agg(quote_literal(name), ', ') from jsonb_object_keys(shared.sequences) as name
                    where (select seqincrement from pg_sequence where seqrelid = to_regclass(name)) = {{key_step}}));
        end if;
    end loop;
    for relation in select unnest(shared.relations) except select unnest(present) loop
        execute format('select regent.forget_%s()', shared.number);
        execute format('drop trigger if exists regent_truncate on %1$s; drop trigger if exists regent_keys on %1$s', relation);
    end loop;
end $$;

create or replace function regent.refuse_change(table_name text, change text, tag text) returns void language plpgsql as $$
begin
    raise exception 'table % is shared with other regions, and this would %', table_name, change
        using errcode = 'feature_not_supported', hint = format(
            'Stop writing it, run `regent union unshare %s %s`, change it in every region, and share it again.%s',
            (select union_name from regent.membership), case when table_name ~ '"' then quote_literal(table_name) else table_name end,
            case when tag = 'CREATE INDEX' then ' With CONCURRENTLY, an invalid index is left now: drop it.' end);
end $$;

-- Sessions with session_replication_role = replica, such as the agent's, do not fire it.
create or replace function regent.guard() returns event_trigger language plpgsql security definer
set search_path = pg_catalog, pg_temp set client_min_messages = warning set jit = off as $$
declare
    shared regent.shared;
    change constant text := 'change its columns, constraints, triggers or sequences';
    hazard text;
begin
    if regent.tracks_schema() then
        return;
    elsif tg_event = 'table_rewrite' then
        -- The reasons 2 and 4 compute values, and no row trigger fires for them.
        perform regent.refuse_change(name, 'rewrite its rows only here', tg_tag) from regent.shared
        where regent.full_name(pg_event_trigger_table_rewrite_oid()) = any (relations) and pg_event_trigger_table_rewrite_reason() & 6 <> 0;
        return;
    elsif tg_event = 'sql_drop' then
        -- One statement can drop a column and add it again, which leaves the shape as it was.
        perform regent.refuse_change(regent.full_name(objid), change, tg_tag) from pg_event_trigger_dropped_objects()
        where object_type = 'table column' and regent.is_shared(objid);
        if not exists (select from pg_event_trigger_dropped_objects() where (original or normal and classid = 'pg_class'::regclass) and not is_temporary) then
            return;
        end if;
    elsif not exists (select from pg_event_trigger_ddl_commands() where schema_name is distinct from 'pg_temp') then
        return; -- a DROP has no commands, and was examined above
    end if;
    for shared in select * from regent.shared loop
        if regent.shape(to_regclass(shared.name), false) is distinct from shared.outline
            or not regent.labels(to_regclass(shared.name)) @> shared.labels or exists (
            select from unnest(regent.relations(to_regclass(shared.name))) as relation
            where not exists (select from pg_trigger where tgrelid = relation and tgname = '!regent' and tgenabled = 'O'
                and tgfoid = to_regproc('regent.capture_' || shared.number))
                or shared.policy is not null and not exists (select from pg_trigger where tgrelid = relation and tgenabled = 'R'
                    and tgfoid = to_regproc('regent.after_apply_' || shared.number))
        ) or exists (
            select from jsonb_object_keys(shared.sequences) as name
            where not exists (select from pg_sequence where seqrelid = to_regclass(name) and seqincrement = {{key_step}}))
        then
            perform regent.refuse_change(shared.name, change, tg_tag);
        end if;
        if tg_tag = 'CREATE CAST' and shared.revision = {{revision}} then perform regent.generate(shared.number); end if;
        perform regent.protect(shared);
        -- A new name changes the text of a hazard, but not their number.
        select entry into hazard from regent.shared s, unnest(s.hazards) as entry
        where s.number = shared.number and cardinality(s.hazards) > cardinality(shared.hazards) and entry <> all (shared.hazards);
        if found then
            raise exception 'table % is shared with other regions, and %', shared.name, hazard using errcode = 'feature_not_supported';
        end if;
    end loop;
    if tg_tag in ('ALTER SEQUENCE', 'ALTER TABLE') then perform regent.after_restart(); end if;
end $$;

drop event trigger if exists regent_guard;
create event trigger regent_guard on ddl_command_end execute function regent.guard();
drop event trigger if exists regent_guard_drop;
create event trigger regent_guard_drop on sql_drop execute function regent.guard();
drop event trigger if exists regent_guard_rewrite;
create event trigger regent_guard_rewrite on table_rewrite execute function regent.guard();
