-- What merging could break in a table. Each refusal names the reason and the choices. `shape` is from regent.shape.

create or replace function regent.column_in(shape jsonb, name text) returns jsonb language sql stable as $$
    select jsonb_path_query_first(shape, '$.columns[*] ? (@.name == $name)', jsonb_build_object('name', name))
$$;

-- The columns of a check, a unique constraint or a foreign key.
create or replace function regent.columns_of(entry jsonb) returns text[] language sql immutable as $$
    select array(select jsonb_array_elements_text(coalesce(entry -> 'columns', jsonb_path_query_array(entry, '$.parts[*].column'))))
$$;

create or replace function regent.first_generated(shape jsonb, columns text[]) returns text language sql stable as $$
    select name from unnest(columns) as name where regent.column_in(shape, name) ->> 'generated' is not null
$$;

-- Whether a merged value can be one that no region has written.
create or replace function regent.combines(rule text) returns boolean language sql immutable as $$
    select rule in ('counter', 'set', 'map')
$$;

create or replace function regent.kind_refusal(shape jsonb, is_checked boolean) returns text language sql stable as $$
    select case shape ->> 'kind'
        when 'other' then 'it is not a table'
        when 'system' then 'it belongs to PostgreSQL or to Regent'
        when 'partition' then 'it is a partition: share the partitioned table'
        when 'inherited' then 'its primary key does not cover the tables that inherit: use partitions'
        when 'unlogged' then 'it is unlogged, so a failover empties it: use ALTER TABLE ... SET LOGGED'
        else case
            when key is null and not is_checked then 'it has no primary key, by which regions know the same row: add one'
            when exists (select from pg_index where indrelid = to_regclass(shape ->> 'name') and indisprimary and indisexclusion)
                then 'its primary key is WITHOUT OVERLAPS, by which regions cannot know the same row: make that a UNIQUE constraint'
            when key -> 'is_plain' = 'false' then 'its primary key is deferrable, so two rows can have one key for a while: make it NOT DEFERRABLE'
            when regent.first_generated(shape, regent.columns_of(key)) is not null
                then 'its primary key has a generated column: use the columns from which that is generated' end end
    from jsonb_path_query_first(shape, '$.uniques[*] ? (@.is_primary == true)') as key
$$;

create or replace function regent.rule_refusal(shape jsonb, key text[], name text, rule text) returns text language sql stable as $$
    select case
        when (rule ~ '^(lww(:.{1,63})?|counter|max|min|set|flag|map)$') is not true
            then format('there is no rule "%s": expected lww, lww:NAME, counter, max, min, set, flag or map', rule)
        when entry is null then format('it has no column %s', name)
        when key is null then format('it has no key, so column %s is not merged: add a primary key, or give it no rule', name)
        when name = any (key) or entry ->> 'generated' is not null
            then format('column %s is generated or in the primary key, so it is not merged: give it no rule', name)
        when entry -> 'is_identity_always' = 'true' and rule not like 'lww%' then format('column %s is an identity: give it no rule', name)
        when entry ->> 'base_type' <> all (types)
            then format('column %s is %s, and the rule %s needs %s: change the type or the rule', name, entry ->> 'full_type', rule, array_to_string(types, ' or '))
        when types is not null and entry -> 'is_nullable' = 'true'
            then format('column %s may be null, which the rule %s cannot merge: make it NOT NULL', name, rule) end
    from regent.column_in(shape, name) as entry, (select case rule
        -- A sum of floating-point numbers depends on its order.
        when 'counter' then array['smallint', 'integer', 'bigint', 'numeric']
        when 'set' then array['text[]'] when 'flag' then array['boolean'] when 'map' then array['jsonb'] end) as needed (types)
$$;

-- Reads the rows, for the values that a rule cannot merge.
create or replace function regent.value_refusal(relation regclass, name text, rule text) returns text language plpgsql as $$
begin
    return (
        select format('column %s has %s: correct it, or choose another rule', name, finding) from (values
            ('{set}'::text[], 'exists (select from unnest(t.%I) e where e is null)', 'an element that is null'),
            ('{map}', 'jsonb_typeof(t.%I) <> ''object''', 'a value that is not a JSON object'),
            ('{counter}', 'pg_typeof((null::%2$s).%1$I) = ''numeric''::regtype and t.%1$I::numeric in (''NaN'', ''Infinity'', ''-Infinity'')',
                'a value that is not a finite number'),
            -- PostgreSQL refuses this for a type without an order.
            ('{max, min}', 'false and row(greatest(t.%1$I, t.%1$I)) is null order by t.%1$I', null)
        ) as test (rules, condition, finding) where case when rule = any (rules) then regent.has_rows(relation, format(condition, name, relation)) end);
exception when undefined_function then
    return format('column %s: %s', name, sqlerrm);
end $$;

create or replace function regent.unique_refusal(shape jsonb, key text[], index jsonb, rules jsonb) returns text language plpgsql stable as $$
declare
    columns text[] := regent.columns_of(index);
    yielding text := (select name from unnest(columns) as name where regent.column_in(shape, name) -> 'is_nullable' = 'true' limit 1);
begin
    return (index ->> 'name') || ' is unique, and two regions can write the same value at the same time: ' || case
        when index -> 'is_plain' = 'false' or regent.first_generated(shape, columns) is not null
            then 'replace it by a constraint on plain columns, without a condition, DEFERRABLE or NULLS NOT DISTINCT'
        when key is null then 'add a primary key, or leave out --unique'
        when columns @> key then null
        when yielding is null then format('the later one would have to become null, but it is NOT NULL. Make it the primary key, or let one of '
            'its columns be null in every region and use --unique %s=first', index ->> 'name')
        when (rules -> 'first_claims' ? (index ->> 'name')) is not true then format('with --unique %s=first the later %s becomes null', index ->> 'name', yielding)
        else coalesce(
            (select format('give column %s the rule lww', name) from unnest(columns) as name where regent.rule_of(rules, name) not like 'lww%' limit 1),
            -- A check passes if its result is null, so `length(email) < 100` allows a null. These words may not.
            (select format('%s would become null, which constraint %s may forbid. Drop one of them', yielding, entry ->> 'name')
                from jsonb_array_elements(shape -> 'checks') as entry
                where entry -> 'columns' ? yielding and entry ->> 'definition' ~* 'NULL|COALESCE|CASE| IS ' limit 1)) end;
end $$;

-- Null if the merged values of a constraint's columns were all in one row of one region.
create or replace function regent.together_advice(key text[], entry jsonb, rules jsonb) returns text language sql stable as $$
    select format('add --together %s=%s, or drop it', entry ->> 'name', string_agg(name, ','))
    from unnest(regent.columns_of(entry)) as name, regent.rule_of(rules, name) as rule where name <> all (key)
    having bool_or(regent.combines(rule)) or count(*) > 1 and not (min(rule) = max(rule) and min(rule) like 'lww:%')
$$;

-- Home could undo a combined value only together with all concurrent writes to it. It decides all other checks.
create or replace function regent.check_refusal(shape jsonb, key text[], entry jsonb, rules jsonb, is_checked boolean) returns text language sql stable as $$
    select case when generated is not null and not is_checked
        then format('constraint %s is about the generated column %s: check the columns from which it is generated', entry ->> 'name', generated)
        else format('two regions can each keep constraint %s, and break it together: ', entry ->> 'name') || coalesce(
            (select format('drop it, or give column %s another rule than %s', name, rule)
                from unnest(columns) as name, regent.rule_of(rules, name) as rule where regent.combines(rule) limit 1),
            case when not is_checked then regent.together_advice(key, entry, rules) end) end
    from regent.columns_of(entry) as columns, regent.first_generated(shape, columns) as generated
$$;

-- What only a table with a policy may have.
create or replace function regent.unchecked_refusals(shape jsonb, key text[], rules jsonb) returns setof text language sql stable as $$
    select format('column %s cannot take the value of another region: make it GENERATED BY DEFAULT', entry ->> 'name')
    from jsonb_array_elements(shape -> 'columns') as entry where entry -> 'is_identity_always' = 'true' and entry ->> 'name' <> all (key)
    union all
    select format('constraint %s excludes rows by each other, and regions do not wait for each other: drop it', jsonb_array_elements_text(shape -> 'exclusions'))
    union all
    select 'foreign key ' || (entry ->> 'name') || case when entry -> 'is_to_key' = 'false'
        then ' refers to a unique value, which may become null: let it refer to the primary key of ' || (entry ->> 'parent')
        else ' could be merged into one that no region has written: ' || regent.together_advice(key, entry, rules) end
    from jsonb_array_elements(shape -> 'foreign_keys') as entry
$$;

create or replace function regent.sequence_refusal(name text, column_name text, increment bigint, room numeric) returns text language sql stable as $$
    select case
        when abs(increment::numeric) > regent.largest_increment() then
            format('sequence %s counts by %s: let it count by at most %s', name, increment, regent.largest_increment())
        when regent.is_striped(increment) and not (select regent.has_format(3) or union_name = '' from regent.membership) then
            format('sequence %s counts by %s, and an instance still runs Regent 1.0: finish the upgrade, or let it count by 1', name, increment)
        when room < {{key_room}} * {{key_step}} then format('regions take the keys of column %s {{key_step}} apart, which leaves room for %s rows in each: make '
            'the column and sequence %s bigint', column_name, div(greatest(room, 0), {{key_step}}), name) end
$$;

-- Only replicated DDL keeps the increment equal in all regions.
create or replace function regent.increment_refusals(relation regclass) returns setof text language sql stable as $$
    select format('sequence %s counts by %s: share all tables with --all, or let it count by 1', name, increment)
    from regent.serials(relation) where regent.is_striped(increment)
$$;

-- Everything that keeps a table from being shared with these rules. With `is_checked`, home decides its constraints.
create or replace function regent.refusals(relation regclass, rules jsonb, is_checked boolean, reads_values boolean default true) returns text[] language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan as $$
declare
    shape jsonb := regent.shape(relation, true);
    key_names text[] := regent.key_columns(relation);
    of_kind text := regent.kind_refusal(shape, is_checked);
begin
    if of_kind is not null then return array[of_kind]; end if;
    return array_remove(array(
        select coalesce(regent.rule_refusal(shape, key_names, key, value), case when reads_values then regent.value_refusal(relation, key, value) end)
        from jsonb_each_text(rules -> 'columns')
        union all
        select regent.unique_refusal(shape, key_names, index, rules) from jsonb_array_elements(shape -> 'uniques') as index
        where index -> 'is_primary' = 'false' and (not is_checked or rules -> 'first_claims' ? (index ->> 'name'))
        union all
        select format('it has no unique constraint %s beside its primary key: correct --unique', name)
        from jsonb_array_elements_text(coalesce(rules -> 'first_claims', '[]') || coalesce(rules -> 'merges', '[]')) as name
        where not shape -> 'uniques' @> jsonb_build_array(jsonb_build_object('name', name, 'is_primary', false))
        union all
        select regent.check_refusal(shape, key_names, entry, rules, is_checked) from jsonb_array_elements(shape -> 'checks') as entry
        union all
        select regent.unchecked_refusals(shape, key_names, rules) where not is_checked
        union all
        select format('the type of column %s has own casts from text, varchar and bpchar, which could change its values: drop one', name)
        from regent.odd_spellings(relation) where read_as is null
        union all
        select format('trigger %s would fire again in every region: use ALTER TABLE ... ENABLE TRIGGER, without ALWAYS or REPLICA', name)
        from jsonb_array_elements_text(shape -> 'replica_triggers') as name
        union all
        select regent.increment_refusals(relation) where not is_checked
        union all
        select regent.sequence_refusal(name, column_name, increment, most::numeric - regent.highest_number(relation, name, column_name, is_integer))
        from regent.serials(relation)), null);
end $$;
