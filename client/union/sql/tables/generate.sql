-- Keeps the functions of a shared table current, and makes it an ordinary one again. Each is one call in a transaction.
-- Their statements run as a replica, so they are neither guarded nor sent to other regions.

create or replace function regent.next_table_number() returns int language sql as $$
    update regent.numbering set last_table = last_table + 1 returning last_table
$$;

-- A trigger that exists is left alone: changing it would need a lock, and fails while deferred events are pending.
create or replace function regent.ensure_trigger(shared regent.shared, name text, events text, function text) returns boolean language plpgsql as $$
begin
    function := format('regent.%s_%s', function, shared.number);
    if exists (select from pg_trigger where (tgrelid, tgname, tgfoid) = (shared.name::regclass, name, function::regproc)) then return false; end if;
    perform regent.run_locally(format('create or replace trigger %I %s on %s for each row execute function %s()', name, events, shared.name, function));
    return true;
end $$;

create or replace function regent.make_functions(shared regent.shared, fillings jsonb) returns void language plpgsql
set session_replication_role = replica set check_function_bodies = off as $$
declare
    is_new boolean := to_regclass('regent.shadow_' || shared.number) is null;
begin
    execute regent.fill(concat(case when is_new then regent.shadow_template() end, regent.row_template(), case
        when shared.is_keyless then regent.keyless_template()
        else regent.table_template() || regent.checked_template() end,
        case when fillings ->> 'parents' is not null then regent.parents_template() end), fillings);
    perform regent.omit_statistics(('regent.shadow_' || shared.number)::regclass);
    -- Default privileges may have let others put triggers on the shadow.
    if is_new and regent.owner_clause(shared) is not null then
        perform regent.grant_only(null, c.oid::regclass::text, relacl, relowner, relowner) from pg_class c where c.oid = any (regent.bookkeeping(shared.number));
    end if;
end $$;

create or replace function regent.add_row_triggers(shared regent.shared) returns void language plpgsql as $$
begin
    -- Their names let them fire before and after the application's triggers.
    perform regent.ensure_trigger(shared, '!regent', 'after insert or update or delete', 'capture');
    if shared.rules -> 'columns' = '{}' then return; end if;
    if regent.adjust_statements(shared.name, regent.fields_of(shared)) is not null then
        perform regent.ensure_trigger(shared, '~regent', 'before insert or update', 'adjust');
    end if;
end $$;

-- Follows the catalog and the table's row in regent.shared. Returns whether its functions have changed.
create or replace function regent.refresh_functions(table_number int) returns boolean language plpgsql
set search_path = pg_catalog, pg_temp set quote_all_identifiers = off set standard_conforming_strings = on set jit = off
set plan_cache_mode = force_generic_plan set client_min_messages = warning as $$
declare
    former regent.shared := (select s from regent.shared s where number = table_number);
    shared regent.shared := regent.lay_out(former);
    fillings jsonb;
begin
    shared.outline := regent.shape(shared.name::regclass, false);
    perform regent.note_traits(shared);
    fillings := regent.template_values(shared);
    shared.generated := jsonb_hash_extended(fillings, {{revision}});
    update regent.shared s set (rules, merged_columns, stamped_columns, recorded_columns, outline, generated)
        = (shared.rules, shared.merged_columns, shared.stamped_columns, shared.recorded_columns, shared.outline, shared.generated)
    where s.number = table_number and record_image_ne(shared, former);
    if shared.generated is distinct from former.generated then perform regent.make_functions(shared, fillings); end if;
    return shared.generated is distinct from former.generated;
end $$;

-- The same, with its triggers and sequences.
create or replace function regent.generate(table_number int) returns boolean language plpgsql
set search_path = pg_catalog, pg_temp set quote_all_identifiers = off set standard_conforming_strings = on set jit = off
set plan_cache_mode = force_generic_plan set client_min_messages = warning as $$
declare
    has_changed boolean := regent.refresh_functions(table_number);
    shared regent.shared := (select s from regent.shared s where number = table_number);
begin
    if has_changed then perform regent.add_row_triggers(shared); end if;
    if shared.policy is not null then perform regent.forget_sequences(shared); end if;
    perform regent.protect(shared);
    return has_changed;
end $$;

-- The tables at the other end of its foreign keys, in both directions.
create or replace function regent.related_tables(relation regclass) returns setof regclass language plpgsql stable as $$
declare
    family regclass[] := regent.relations(relation);
begin
    return query select distinct regent.root(case when conrelid = any (family) then confrelid else conrelid end)
        from regent.foreign_keys_at(family) where (conrelid = any (family)) <> (confrelid = any (family));
end $$;

-- Revisions before 4 have left the rules to the Raft log, so the agent brings them.
create or replace function regent.upgrade_table(table_number int, logged_rules jsonb) returns void language plpgsql set session_replication_role = replica as $$
declare
    shared regent.shared := (select s from regent.shared s where number = table_number);
begin
    if coalesce(shared.rules, logged_rules) is null then raise exception 'it is not in the union'; end if;
    -- With this lock, no transaction has written the table under the former trigger and is still open.
    perform regent.lock_briefly(shared.name::regclass);
    if shared.revision < 2 then
        execute format('drop trigger "!regent" on %2$s; drop function regent.write_%1$s(%2$s, %2$s, text);
            alter table regent.shadow_%1$s add overwrites jsonb, add counted jsonb', table_number, shared.name);
    end if;
    if shared.revision < 4 then execute format('drop function regent.join_%1$s(jsonb); create sequence regent.generation_%1$s', table_number); end if;
    if to_regproc('regent.replace_' || table_number) is not null and not shared.is_keyless then
        execute format('drop function regent.replace_%s', table_number);
    end if;
    update regent.shared s set rules = coalesce(s.rules, logged_rules), revision = {{revision}} where s.number = table_number;
    perform regent.generate(table_number);
    if shared.policy is null then perform regent.hide(); end if;
end $$;

-- They depend on the row type, and would prevent DROP TABLE. The row triggers go with them.
create or replace function regent.drop_functions(table_number int) returns void language plpgsql
set session_replication_role = replica set client_min_messages = warning as $$
begin
    execute (
        select coalesce('drop function ' || string_agg(oid::regprocedure::text, ', ') || ' cascade', '')
        from pg_proc where pronamespace = 'regent'::regnamespace and proname ~ ('_' || table_number || '$'));
    update regent.shared set generated = null where number = table_number;
end $$;

create or replace function regent.unshare(table_number int) returns void language plpgsql set session_replication_role = replica as $$
declare
    shared regent.shared;
    object record;
begin
    delete from regent.shared where number = table_number returning * into shared;
    insert into regent.unshared values (table_number, shared.name, shared.key_columns) on conflict do nothing;
    for object in
        select tgname, tgrelid::regclass from pg_trigger
        where tgrelid = any (regent.relations(coalesce(regent.relation_of(table_number), to_regclass(shared.name))))
            and tgname in ('regent_truncate', 'regent_keys')
    loop
        execute format('drop trigger %I on %s', object.tgname, object.tgrelid);
    end loop;
    perform regent.drop_functions(table_number);
    execute format('drop table regent.shadow_%1$s; drop sequence if exists regent.joined_%1$s, regent.conflicts_%1$s, regent.generation_%1$s', table_number);
    delete from regent.owner_applied o where o.number = shared.number;
    delete from regent.unsent u where u.table_number = shared.number;
    delete from regent.missing_parent m where m.table_number = shared.number;
    delete from regent.replaced r where r.table_number = shared.number;
    delete from regent.sequence_floor f where f.table_number = shared.number;
    delete from regent.audit_progress p where p.table_number = shared.number;
    delete from regent.table_trait t where t.table_number = shared.number;
    delete from regent.census c where c.table_number = shared.number;
    delete from regent.tally t where t.table_number = shared.number;
    delete from regent.surplus s where s.table_number = shared.number;
    delete from regent.suspect s where s.table_number = shared.number;
    update regent.shared s set hazards = regent.hazards(to_regclass(s.name)) where to_regclass(s.name) in (select regent.related_tables(to_regclass(shared.name)));
    perform regent.list_tables();
end $$;

-- Writes that were on their way when their table was unshared become rejected writes. The Raft log has given out the
-- numbers up to `last_logged`, and still lists `logged`.
create or replace function regent.record_unshared(last_logged int default 0, logged int[] default '{}') returns void language sql as $$
    with taken as (
        delete from regent.waiting where id = any (array(
            select id from regent.waiting where table_number not in (select number from regent.shared)
                and (table_number in (select number from regent.unshared) or table_number between 1 and last_logged and table_number <> all (logged))
            order by id limit 2000)) returning *
    )
    select count(regent.record_lost(table_number, coalesce(name, 'table ' || table_number), state, regent.region_of(writer), 'its table was unshared before it arrived'))
    from taken left join regent.unshared on number = table_number
$$;
