-- What a statement has done to a shared table, read from the catalog at home.

-- It survives renames, and is null once the table is dropped.
create or replace function regent.relation_of(table_number int) returns regclass language plpgsql stable as $$
begin
    return (select typrelid from pg_proc p join pg_type t on t.oid = prorettype where p.oid = to_regproc('regent.to_row_' || table_number));
end $$;

-- The type without domains and length limits, to which a cast never truncates. Enums are often replaced, so they are text.
create or replace function regent.plain_type(type oid) returns text language plpgsql stable as $$
begin
    return (select case typtype when 'd' then regent.plain_type(typbasetype) when 'e' then 'text' else format_type(oid, -1) end from pg_type where oid = type);
end $$;

create or replace function regent.definition(relation regclass) returns jsonb language plpgsql stable
set search_path = pg_catalog, pg_temp set quote_all_identifiers = off as $$
begin
    return (
        select jsonb_build_object('relations', cardinality(regent.relations(relation)),
            'columns', coalesce(jsonb_object_agg(attname, jsonb_build_object('type', format_type(atttypid, atttypmod), 'plain', regent.plain_type(atttypid),
                'collation', attcollation::regcollation::text)) filter (where attgenerated = ''), '{}'),
            'generated', jsonb_object_agg(attname, pg_get_expr(adbin, adrelid)) filter (where attgenerated <> ''))
        from pg_attribute left join pg_attrdef on (adrelid, adnum) = (attrelid, attnum) where attrelid = relation and attnum > 0 and not attisdropped);
end $$;

create or replace function regent.recorded_definition(shared regent.shared) returns jsonb language sql stable as $$
    select definition from regent.table_version where (table_number, version) = (shared.number, shared.version)
$$;

-- The columns whose values are, or contain, values of one of these types.
create or replace function regent.columns_using(relation regclass, types oid[]) returns text[] language plpgsql stable as $$
begin
    if types = '{}' then return '{}'; end if;
    return array(select distinct name from regent.column_types(relation) where type = any (types));
end $$;

-- The altered types whose stored values may not stay as they are. For a domain, that takes a validation.
create or replace function regent.restricted_types(statement jsonb) returns oid[] language plpgsql stable as $$
begin
    return array(
        select t.oid from pg_type t where t.oid = any (regent.texts_in(statement -> 'types')::oid[])
            and (typtype <> 'd' or not regent.has_format(3) or typnotnull and regent.is_own(t.xmin)
                or exists (select from pg_constraint k where contypid = t.oid and convalidated and regent.is_own(k.xmin))));
end $$;

-- Whether every value keeps its text, its order and its identity.
create or replace function regent.is_widening(former jsonb, present jsonb) returns boolean language sql immutable as $$
    select (former -> 'collation' = present -> 'collation' and (old_type = new_type
        or array_position(numbers, old_type) < array_position(numbers, new_type)
        or old_type ~ strings and new_type ~ strings
            and coalesce(substring(new_type from '\d+')::float8, 'infinity') >= coalesce(substring(old_type from '\d+')::float8, 'infinity')
        or substring(old_type from '^numeric\(\d+(,.*)') = substring(new_type from '^numeric\(\d+(,.*)')
            and substring(new_type from '\d+')::numeric >= substring(old_type from '\d+')::numeric)) is true
    from (select former ->> 'type', present ->> 'type', array['smallint', 'integer', 'bigint', 'numeric'], '^(text|character varying(\(\d+\))?)$')
        as given (old_type, new_type, numbers, strings)
$$;

-- What the existing rows have in a new column: {"missing": one value for all, as an array}, {"expression"}, or {} for null.
create or replace function regent.addition(relation regclass, name text) returns jsonb language plpgsql stable as $$
begin
    return (
        select case
            -- Another region has already put its own value into an index.
            when atthasmissing and typdelim = ',' and not exists (select from pg_index where indrelid = attrelid and attnum = any (indkey))
                then jsonb_build_object('missing', attmissingval::text)
            when expression !~ '^NULL::' then jsonb_build_object('expression', expression, 'is_repeatable', false)
            -- A domain may forbid the null in a late row.
            when typtype = 'd' then '{"labels": {}}'
            else '{}' end
        from pg_attribute join pg_type t on t.oid = atttypid left join pg_attrdef on (adrelid, adnum) = (attrelid, attnum),
            coalesce(pg_get_expr(adbin, adrelid), pg_get_expr(typdefaultbin, 0),
                case when attidentity <> '' then format('nextval(%L)', pg_get_serial_sequence(relation::text, name)) end) as expression
        where attrelid = any (regent.relations(relation)) and attname = name order by atthasmissing desc, attrelid = relation desc limit 1);
end $$;

-- How the values of a column have changed, or null if they have not. `clause` is its USING, from the gate.
create or replace function regent.conversion(name text, former jsonb, present jsonb, clause jsonb) returns jsonb language sql stable as $$
    select case
        when clause -> 'is_cast' = 'false' then clause
        when regent.is_widening(former, present) and coalesce(clause ->> 'expression', quote_ident(name))
            in (quote_ident(name), format('(%I)::%s', name, present ->> 'type')) then null
        when clause is null or present ->> 'plain' = 'text' and present ->> 'type' <> 'text' then jsonb_build_object('expression', quote_ident(name), 'is_cast', true)
        else clause - 'is_repeatable' end
$$;

-- From 0. Null for a column without a stamp.
create or replace function regent.stamp_place(shared regent.shared, name text) returns int language sql immutable as $$
    select place::int - 1 from jsonb_array_elements(shared.stamped_columns) with ordinality as stamp (names, place) where names ? name
$$;

-- How to translate the states of a table, or null if they stay as they are:
--   renamed   {former name: new name}
--   dropped   {former name: the place of its stamp}
--   missing   {new column: its value in all existing rows, as an array, or null}
--   computed  {column: {"expression" over the former columns, or "labels" of an enum, or neither if it is only checked}}
create or replace function regent.table_change(shared regent.shared, statement jsonb) returns jsonb language plpgsql stable as $$
declare
    relation regclass := regent.relation_of(shared.number);
    former jsonb := regent.recorded_definition(shared);
    present jsonb := regent.definition(relation);
    retyped text[] := regent.columns_using(relation, regent.restricted_types(statement));
    renamed jsonb;
    dropped jsonb;
    sources jsonb;
begin
    select coalesce(jsonb_object_agg(key, value), '{}') into renamed
    from jsonb_each(statement -> 'renamed_columns') where former -> 'columns' ? key and not present -> 'columns' ? key;
    -- One statement can drop a column and add it again.
    select coalesce(jsonb_object_agg(name, regent.stamp_place(shared, name)), '{}') into dropped from jsonb_object_keys(former -> 'columns') as name
    where not renamed ? name and (not present -> 'columns' ? name or statement ->> 'tag' = 'ALTER TABLE' and statement -> 'dropped_columns' ? name);
    select jsonb_strip_nulls(jsonb_object_agg(name, case
        when former -> 'generated' ? name and not statement -> 'dropped_columns' ? name then jsonb_build_object('expression', former -> 'generated' -> name)
        when dropped ? name or not former -> 'columns' ? name then regent.addition(relation, name)
        when name = any (retyped) then jsonb_build_object('labels', coalesce(statement -> 'renamed_labels', '{}'))
        when statement ->> 'tag' = 'ALTER TABLE' then regent.conversion(name, former -> 'columns' -> name, entry, statement -> 'conversions' -> name) end))
    into sources from jsonb_each(present -> 'columns') as columns (name, entry) where renamed = '{}';
    if present = former and coalesce(sources, '{}') = '{}' then return null; end if;
    return (
        select jsonb_build_object('former', former -> 'columns', 'definition', present, 'renamed', renamed, 'dropped', dropped,
            'missing', coalesce(jsonb_object_agg(key, value -> 'missing') filter (where not value ?| '{expression, labels}'), '{}'),
            'computed', coalesce(jsonb_object_agg(key, value) filter (where value ?| '{expression, labels}'), '{}'),
            'has_lost_partition', present -> 'relations' < former -> 'relations', 'timezone', statement -> 'settings' -> 'timezone')
        from jsonb_each(sources));
end $$;

-- Whether the states of a table still name the same rows, and can be merged with what its shadow has.
create or replace function regent.keeps_number(shared regent.shared, change jsonb) returns boolean language sql stable as $$
    select (present is null) = shared.is_keyless and coalesce(present = former, true)
        and not (shared.is_keyless and change is not null and (change -> 'former' <> change -> 'definition' -> 'columns' or change -> 'computed' <> '{}'))
        and (change -> 'dropped' ?| shared.key_columns) is not true
        and not exists (select from jsonb_each(change -> 'computed') where value ? 'expression' and change -> 'former' ? key and not change -> 'dropped' ? key
            and regent.stamp_place(shared, key) is null)
    from (select array(select coalesce(change -> 'renamed' ->> name, name) from unnest(shared.key_columns) as name)) as key (former),
        regent.next_key(shared, former) as present
$$;

-- The end of a table's number. Its `fate` is 'dropped', 'local', or 'replaced' by the rows of home.
create or replace function regent.ending(shared regent.shared, fate text) returns jsonb language sql stable as $$
    select jsonb_build_object(shared.number, jsonb_build_object('name', shared.name, 'key', shared.key_columns, 'fate', fate))
$$;

-- A new number for a table.
create or replace function regent.beginning(relation regclass, rules jsonb, policy jsonb, was_local boolean) returns jsonb language plpgsql as $$
begin
    perform regent.refuse_table(relation, regent.refusals(relation, rules, policy is not null));
    return jsonb_build_object(regent.next_table_number(), jsonb_build_object('name', regent.full_name(relation), 'rules', rules, 'policy', policy, 'was_local', was_local,
        'highest', (select coalesce(jsonb_object_agg(column_name, regent.highest_number(relation, name, column_name, is_integer)), '{}') from regent.serials(relation))));
end $$;

create or replace function regent.refuse_table(relation regclass, reasons text[]) returns void language plpgsql as $$
begin
    if reasons <> '{}' then
        raise exception 'table % could not be shared with the other regions after this: %', relation, array_to_string(reasons, '; ') using errcode = 'feature_not_supported';
    end if;
end $$;

-- The rules without those of the columns and indexes that are gone. `renamed` is {former name of an index: new name}.
create or replace function regent.remaining_rules(rules jsonb, relation regclass, renamed jsonb) returns jsonb language sql stable as $$
    select coalesce(jsonb_object_agg(kind, case kind
        when 'columns' then (select coalesce(jsonb_object_agg(key, value), '{}') from jsonb_each(entries) where key = any (regent.stored_columns(relation)))
        else to_jsonb(array(
            select relname from pg_index join pg_class on oid = indexrelid where indrelid = any (regent.relations(relation))
                and relname in (select coalesce(renamed ->> name, name) from unnest(regent.texts_in(nullif(entries, 'null'))) as name) order by 1)) end), '{}')
    from jsonb_each(rules) as rule (kind, entries)
$$;
