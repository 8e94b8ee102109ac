-- The expressions of a table run under each region's own settings: see client/gate/union/expressions.c. So those have to agree.

create or replace function regent.spelled_setting(name text, value text) returns text language sql immutable as $$
    select case
        when name = 'TimeZone' and value ~* '^(etc/)?(utc|uct|gmt|zulu|universal)$' then 'UTC'
        when name like 'lc\_%' then regexp_replace(split_part(value, '.', 1), '^POSIX$', 'C')
        else replace(value, 'pg_catalog.', '') end
$$;

-- As a new session has them, and in one spelling.
create or replace function regent.expression_settings() returns jsonb language plpgsql stable as $$
begin
    return (
        select jsonb_object_agg(name, regent.spelled_setting(name, reset_val))
        from pg_settings where name in ('TimeZone', 'DateStyle', 'IntervalStyle', 'extra_float_digits', 'bytea_output', 'lc_monetary',
            'lc_numeric', 'lc_time', 'default_text_search_config', 'timezone_abbreviations'));
end $$;

-- Whether a check, generated column, index or partition key calls a function that may read them. A function in SQL or
-- another language may do so even if it is declared immutable.
create or replace function regent.may_read_settings(relation regclass) returns boolean language sql stable as $$
    select exists (
        select from regent.relations(relation) as family, lateral (
            select conbin::text from pg_constraint where conrelid = any (family) and contype = 'c'
            union all select concat(indexprs, indpred) from pg_index where indrelid = any (family)
            union all select partexprs::text from pg_partitioned_table where partrelid = any (family)
            union all select adbin::text from pg_attrdef join pg_attribute on (attrelid, attnum) = (adrelid, adnum)
                where adrelid = any (family) and attgenerated <> ''
        ) as expressions (tree), regexp_matches(tree, 'funcid (\d+)', 'g') as called, pg_proc p join pg_language l on l.oid = prolang
        where p.oid = called[1]::oid and (p.oid >= 16384 and lanname not in ('c', 'internal')
            or provolatile <> 'i' and proname not in ('now', 'statement_timestamp', 'transaction_timestamp', 'clock_timestamp')))
$$;

create or replace function regent.settings_problems() returns setof text language plpgsql stable as $$
declare
    differences text := (
        select string_agg(format('%s is %L here and %L in region %s', key, own ->> key, value, region), ', ' order by region, key)
        from regent.region_settings join regent.sent using (region), jsonb_each_text(settings), regent.expression_settings() as own
        where value <> own ->> key);
begin
    if differences is null then return; end if;
    return query
        select format('%s. So the regions can judge and index the rows of table %s differently: set one value with '
            'ALTER DATABASE ... SET, then run `regent union check --repair` and REINDEX', differences, name)
        from regent.shared where regent.may_read_settings(to_regclass(name)) order by number limit 1;
end $$;

-- A role's settings are stored as they were typed, and its DateStyle may have only one of the two parts.
create or replace function regent.role_settings_hazards() returns setof text language plpgsql stable as $$
begin
    return query
        with stored as (
            select distinct on (setrole, option_name) setrole, rolname, option_name as setting,
                regent.spelled_setting(option_name, option_value) as value
            from pg_db_role_setting join pg_roles r on r.oid = setrole and rolcanlogin, pg_options_to_table(setconfig)
            where setdatabase in (0, (select oid from pg_database where datname = current_database()))
                and option_name ~ '^(TimeZone|timezone_|DateStyle|IntervalStyle|extra_float|bytea_output|lc_|default_text_search)'
            order by setrole, option_name, setdatabase desc
        ), differing as materialized (
            select *, regent.expression_settings() ->> setting as own from stored
            where not regexp_split_to_array(lower(value), '[, ]+') <@ regexp_split_to_array(lower(regent.expression_settings() ->> setting), '[, ]+')
        )
        select format('%s is %L for role %I and %L for the database. Other regions judge and index that role''s rows of table %s with the '
            'value of the database, and may reject valid ones: use one value for both', setting, value, rolname, own, name)
        from differing, lateral (
            select name from regent.shared
            where case when has_any_column_privilege(setrole, to_regclass(name), 'insert, update') then regent.may_read_settings(to_regclass(name)) end
            order by number limit 1) as dependent
        order by rolname, setting limit 3;
end $$;
