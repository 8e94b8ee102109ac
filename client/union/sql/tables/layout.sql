-- The key of a table, and the places of its stamps and records. A place is permanent, so no schema change rewrites a shadow.

create or replace function regent.rule_of(rules jsonb, column_name text) returns text language sql immutable as $$
    select coalesce(rules -> 'columns' ->> column_name, 'lww')
$$;

create or replace function regent.stored_columns(relation regclass) returns text[] language plpgsql stable as $$
begin
    return array(select attname from pg_attribute where attrelid = relation and attnum > 0 and not attisdropped and attgenerated = '' order by attname);
end $$;

create or replace function regent.index_columns(index oid) returns text[] language plpgsql stable strict as $$
begin
    return array(select regent.column_name(indrelid, indkey[place]) from pg_index, generate_series(0, indnkeyatts - 1) as place where indexrelid = index);
end $$;

-- A B-tree's operator for one of its columns. The strategy 3 is `=`, and 4 is `>=`.
create or replace function regent.index_operator(index oid, place int, strategy int) returns text language plpgsql stable strict as $$
begin
    return (
        select regent.operator(amopopr) from pg_index join pg_opclass c on c.oid = indclass[place - 1]
        join pg_amop on (amopfamily, amoplefttype, amoprighttype, amopstrategy) = (opcfamily, opcintype, opcintype, strategy) where indexrelid = index);
end $$;

-- The primary key, or a unique index that could be one. A table keeps its `preferred` columns while they are unique.
create or replace function regent.key_index(relation regclass, preferred text[] default null) returns oid language plpgsql stable as $$
begin
    return (
        select indexrelid from pg_index, regent.index_columns(indexrelid) as names
        where indrelid = relation and indisunique and (indisvalid or indisprimary) and indimmediate and not indisexclusion and indexprs is null and indpred is null
            and not exists (select from pg_attribute where attrelid = relation and attname = any (names) and (not attnotnull or attgenerated <> ''))
            -- From PostgreSQL 18 on, NOT NULL can be NOT VALID.
            and not exists (
                select from pg_constraint
                where conrelid = relation and contype = 'n' and not convalidated and regent.column_name(relation, conkey[1]) = any (names)
                    and names is distinct from preferred)
        order by names = preferred desc, indisprimary desc, indnkeyatts, names collate "C" limit 1);
end $$;

create or replace function regent.key_columns(relation regclass, preferred text[] default null) returns text[] language sql stable as $$
    select regent.index_columns(regent.key_index(relation, preferred))
$$;

-- Empties the places of dropped columns, and gives new columns the next ones, in the order of their names.
create or replace function regent.lay_out(inout shared regent.shared) language plpgsql stable as $$
declare
    merged text[] := array(select name from unnest(regent.stored_columns(shared.name::regclass)) as name where name <> all (shared.key_columns));
begin
    shared.merged_columns := merged;
    shared.rules := shared.rules || jsonb_build_object('first_claims', coalesce(shared.rules -> 'first_claims', '[]'),
        'columns', (select coalesce(jsonb_object_agg(key, value), '{}') from jsonb_each(shared.rules -> 'columns') where key = any (merged)));
    shared.stamped_columns := to_jsonb(array(
        select to_jsonb(array(select name from jsonb_array_elements_text(names) as name where name = any (merged)))
        from jsonb_array_elements(shared.stamped_columns) as names
    ) || array(
        select jsonb_agg(name order by name collate "C") from unnest(merged) as name, regent.rule_of(shared.rules, name) as rule
        where rule like 'lww%' and not shared.stamped_columns @> to_jsonb(array[[name]])
        group by rule, case when rule = 'lww' then name end order by min(name collate "C")));
    shared.recorded_columns := array(select case when name = any (merged) then name end from unnest(shared.recorded_columns) as name) || array(
        select name from unnest(merged) as name
        where regent.rule_of(shared.rules, name) in ('counter', 'set', 'flag', 'map') and array_position(shared.recorded_columns, name) is null);
end $$;

create or replace function regent.rename_column(table_number int, former text, renamed text) returns void language sql as $$
    update regent.shared set key_columns = array_replace(key_columns, former, renamed), merged_columns = array_replace(merged_columns, former, renamed),
        recorded_columns = array_replace(recorded_columns, former, renamed),
        stamped_columns = to_jsonb(array(
            select to_jsonb(array_replace(array(select jsonb_array_elements_text(names)), former, renamed)) from jsonb_array_elements(stamped_columns) as names)),
        rules = coalesce(jsonb_set(rules #- array['columns', former], array['columns', renamed], rules -> 'columns' -> former), rules)
    where number = table_number
$$;

-- A column that was added after the last write of a row has the stamp 1.
create or replace function regent.padded(stamps bigint[], ones bigint[]) returns bigint[] language sql immutable as $$
    select case when cardinality(stamps) < cardinality(ones) then stamps || ones[cardinality(stamps) + 1:] else stamps end
$$;
