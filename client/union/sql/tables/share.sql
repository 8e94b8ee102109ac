-- How a table becomes shared: it is registered, prepared and started, all in one transaction.
-- Only the start blocks writers, so it does nothing that can be done earlier.

create or replace function regent.register_table(table_number int, relation regclass, rules jsonb, policy jsonb)
returns void language plpgsql as $$
declare
    limits jsonb := (select coalesce(jsonb_object_agg(name, most order by most desc), '{}') from regent.serials(relation));
begin
    -- Its lock keeps ALTER SEQUENCE out, and lets nextval pass.
    perform pg_sequence_last_value(jsonb_object_keys(limits)::regclass);
    insert into regent.shared (number, name, key_columns, is_keyless, sequences, outline, must_send, revision, rules, policy)
    select table_number, regent.full_name(relation), coalesce(key, regent.stored_columns(relation)), key is null, limits,
        '{}', false, {{revision}}, rules, policy
    from regent.key_columns(relation) as key;
    update regent.numbering set last_table = table_number where last_table < table_number;
    if policy is null and regent.has_format(3) then insert into regent.owner_applied values (table_number); end if;
end $$;

-- It must not depend on rows, which clients still write. `checked` is regent.checked_tables().
create or replace function regent.prepare_table(table_number int, checked regclass[]) returns void language plpgsql as $$
begin
    perform regent.refresh_functions(table_number), regent.make_key_checks(table_number), regent.grant_rights(table_number);
    update regent.shared set hazards = regent.hazards_among(name::regclass, checked), labels = regent.labels(name::regclass)
    where number = table_number;
end $$;

-- The caller has locked writers out. `highest` is {sequence: the highest number that another region uses}.
-- Returns {serial column: the highest number in use}.
create or replace function regent.start_table(shared regent.shared, highest jsonb, must_send boolean)
returns jsonb language plpgsql as $$
declare
    relation regclass := shared.name;
    serial record;
    used jsonb := '{}';
begin
    for serial in select * from regent.serials(relation) order by name loop
        used := used || jsonb_build_object(serial.column_name, regent.interleave(serial.name, greatest(
            (highest -> serial.name)::bigint, (used -> serial.column_name)::bigint,
            regent.highest_number(relation, serial.name, serial.column_name, serial.is_integer))));
    end loop;
    if shared.is_keyless then execute format('select regent.count_%s()', shared.number); end if;
    if must_send then update regent.shared s set must_send = true where s.number = shared.number; end if;
    perform regent.add_row_triggers(shared), regent.enable_key_checks(shared), regent.protect_partitions(shared,
        array(select regent.full_name(unnest(regent.relations(relation))) order by 1));
    return used;
end $$;

-- The caller has checked regent.refusals. `highest` is {serial column: the highest number that another region uses}.
-- Returns it with the numbers of this region.
create or replace function regent.share_table(
    table_number int, relation regclass, rules jsonb, policy jsonb, highest jsonb default '{}', must_send boolean default false
) returns jsonb language plpgsql set session_replication_role = replica set search_path = pg_catalog, pg_temp set jit = off
set quote_all_identifiers = off set standard_conforming_strings = on set plan_cache_mode = force_generic_plan as $$
begin
    execute format('lock table %s in share row exclusive mode', relation);
    perform regent.register_table(table_number, relation, rules, policy);
    perform regent.prepare_table(table_number, regent.checked_tables()), regent.list_tables();
    highest := highest || regent.start_table((select s from regent.shared s where number = table_number), (
        select jsonb_object_agg(name, highest -> column_name order by highest -> column_name)
        from regent.serials(relation) where highest ? column_name), must_send);
    if not regent.applies_as_owner(relation) then perform regent.hide(); end if;
    -- Their foreign keys may have waited for this table.
    update regent.shared set hazards = regent.hazards(to_regclass(name))
    where hazards <> '{}' and to_regclass(name) in (select regent.related_tables(relation));
    return highest;
end $$;

-- For the tables of a plan of regent.share_all. It leaves out those that are prepared or shared already.
create or replace function regent.prepare_tables(tables jsonb, policy jsonb) returns void language plpgsql
set session_replication_role = replica set plan_cache_mode = force_generic_plan
set quote_all_identifiers = off set standard_conforming_strings = on as $$
declare
    fresh jsonb[] := array(
        select entry from jsonb_array_elements(tables) as entry where entry ->> 'name' not in (select name from regent.shared));
    checked regclass[];
begin
    if fresh = '{}' then return; end if;
    -- Rows that several regions have are taken to be equal, so a write without a trigger would never reach the others.
    if tables @? '$[*] ? (@.holders.size() > 1)' then
        perform regent.lock_all(regent.named_relations(jsonb_path_query_array(tables, '$[*].name')), 'share row exclusive');
    end if;
    -- This mode keeps schema changes out, and lets writers pass.
    perform regent.lock_all(array(select (unnest(fresh) ->> 'name')::regclass), 'share update exclusive');
    -- The checks of a foreign key need both its tables registered.
    perform regent.register_table((entry -> 'number')::int, (entry ->> 'name')::regclass, entry -> 'rules',
        policy || jsonb_build_object('is_owned', entry ->> 'mode' = 'owned'))
    from unnest(fresh) as entry;
    checked := regent.checked_tables();
    perform regent.prepare_table((entry -> 'number')::int, checked) from unnest(fresh) as entry;
    perform regent.list_tables();
end $$;
