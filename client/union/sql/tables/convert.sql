-- Tables that release 1.0.0 has shared in a way that this one would not. An upgrade leaves them as they are.

-- Whether its rows were identified by other columns than its primary key when its functions were last made.
create or replace function regent.ignores_primary_key(shared regent.shared) returns boolean language plpgsql stable as $$
declare
    names jsonb := jsonb_path_query_array(shared.outline, '$.uniques[*] ? (@.is_primary == true).parts[*].column');
begin
    return names <> '[]' and not (names @> to_jsonb(shared.key_columns) and names <@ to_jsonb(shared.key_columns));
end $$;

-- The key after a statement. `former` is the one before, with its present names.
create or replace function regent.next_key(shared regent.shared, former text[]) returns text[] language plpgsql stable as $$
declare
    relation regclass := regent.relation_of(shared.number);
    primary_key text[] := (select regent.index_columns(indexrelid) from pg_index where indrelid = relation and indisprimary);
begin
    if primary_key is null or primary_key @> former and primary_key <@ former or regent.ignores_primary_key(shared) then
        return regent.key_columns(relation, former);
    end if;
    return primary_key;
end $$;

-- regent.generate stores these, because the status and every schema change look for them in all tables.
create or replace function regent.note_traits(shared regent.shared) returns void language plpgsql as $$
declare
    traits text[] := array(select 'wrong key' where regent.ignores_primary_key(shared)
        union select regent.spelling_traits(shared));
begin
    delete from regent.table_trait where table_number = shared.number and trait <> all (traits);
    insert into regent.table_trait select shared.number, unnest(traits) on conflict do nothing;
end $$;

create or replace function regent.convert_advice(name text) returns text language sql stable as $$
    select format('%srun `regent union convert %s %s`', case when not regent.has_format(3) then 'finish the upgrade, and ' end,
        union_name, case when name ~ '"' then '''' || replace(name, '''', '''\''''') || '''' else name end)
    from regent.membership
$$;

create or replace function regent.outdated_tables() returns table (number int, problem text) language plpgsql stable as $$
begin
    return query
        select s.number,
            format('table %s identifies its rows by (%s) and not by its primary key, so two rows can merge into one: %s',
            name, array_to_string(key_columns, ', '), regent.convert_advice(name))
        from regent.table_trait join regent.shared s on s.number = table_number where trait = 'wrong key' order by name;
    return query
        select s.number, format('table %s sends values through casts that can change them, so its rows can differ: %s', name,
            case when regent.tracks_schema() then regent.convert_advice(name)
                else 'after the upgrade, unshare it and share it again' end)
        from regent.table_trait join regent.shared s on s.number = table_number where trait = 'old texts' order by name;
end $$;

-- Shares an outdated table anew. ddl/carry.sql keeps the writes that home has not seen yet.
create or replace function regent.convert_rows(relation regclass) returns text[] language plpgsql as $$
declare
    shared regent.shared := (select s from regent.shared s where name = regent.full_name(relation));
begin
    if not exists (select from regent.outdated_tables() where number = shared.number) then return '{}'; end if;
    if not regent.tracks_schema() then
        raise exception 'table % can be converted only in a union that shares all tables', relation
            using errcode = 'feature_not_supported',
                hint = 'Run `regent union share --all`, or unshare the table and share it again.';
    end if;
    perform regent.lock_table(shared.name);
    perform regent.make_change(regent.new_change('regent union convert ' || shared.name)
        || regent.replacement(shared, shared.rules, null)
        || jsonb_build_object('changed', jsonb '{}', 'related', regent.tables_related_to(array[relation])));
    perform regent.seal();
    return array[format('table %s is sent to all regions again, and its rows are identified by %s', shared.name,
        coalesce('(' || array_to_string(regent.key_columns(relation), ', ') || ')', 'all their values'))];
end $$;

-- For `regent union convert`, with {"table"}. Returns lines for people.
create or replace function regent.convert(arguments jsonb) returns jsonb language plpgsql strict
set session_replication_role = replica set search_path = pg_catalog, pg_temp set client_min_messages = warning
set datestyle = iso set intervalstyle = postgres set extra_float_digits = 3 set lc_monetary = 'C' as $$
declare
    relation regclass := regent.named_relation(arguments ->> 'table');
    lines text[] := '{}';
begin
    if not exists (select from regent.shared where name = regent.full_name(relation)) then
        raise exception 'there is no shared table %', arguments ->> 'table'
            using errcode = 'undefined_table', hint = '`regent union status` names the tables to convert.';
    elsif not regent.has_format(3) then
        raise exception 'table % cannot be converted while an instance of the union runs release 1.0.0', relation
            using errcode = 'object_not_in_prerequisite_state', hint = 'Upgrade all agents, and restart PostgreSQL everywhere.';
    end if;
    perform regent.lock_schema(), regent.require_home();
    lines := lines || regent.convert_rights(relation);
    lines := lines || regent.convert_rows(relation);
    return to_jsonb(coalesce(nullif(lines, '{}'), array[format('table %s needs no conversion', relation)]));
end $$;
