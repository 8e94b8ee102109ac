-- Reads from the catalog what coordinator/core/src/union/shape.rs describes.
-- Each schema change calls the small functions often, and only PL/pgSQL keeps their plans.

create or replace function regent.operator(operator oid) returns text language plpgsql stable as $$
begin
    return (select format('operator(%s.%s)', oprnamespace::regnamespace, oprname) from pg_operator where oid = operator);
end $$;

create or replace function regent.full_name(relation regclass) returns text language plpgsql stable set quote_all_identifiers = off as $$
begin
    return (select format('%I.%I', nspname, relname) from pg_class c join pg_namespace n on n.oid = relnamespace where c.oid = relation);
end $$;

create or replace function regent.column_name(relation oid, number int) returns text language plpgsql stable as $$
begin
    return (select attname::text from pg_attribute where attrelid = relation and attnum = number);
end $$;

-- A table and its partitions.
create or replace function regent.relations(relation regclass) returns regclass[] language plpgsql stable as $$
begin
    return (
        with recursive family (member) as (
            select relation::oid union select inhrelid from pg_inherits join family on inhparent = member
        )
        select array_agg(member::regclass) from family);
end $$;

-- Without `has_texts` it leaves out expressions, which another version of PostgreSQL may write differently, and the
-- invalid indexes that a refused or failed statement has left.
create or replace function regent.shape(relation regclass, has_texts boolean) returns jsonb language plpgsql stable
set search_path = pg_catalog, pg_temp set quote_all_identifiers = off as $$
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
                'is_nullable', not typnotnull and (not attnotnull or attnum in (
                    select conkey[1] from pg_constraint where conrelid = relation and contype = 'n' and not convalidated)),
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
        'replica_triggers', array(select distinct tgname from pg_trigger where tgrelid = any (family) and tgenabled in ('A', 'R')
            and (select pronamespace <> 'regent'::regnamespace and proname <> 'unique_key_recheck' from pg_proc where oid = tgfoid) order by tgname)
    ) from pg_class where oid = relation);
end $$;

-- The values of the enums among its columns.
create or replace function regent.labels(relation regclass) returns text[] language plpgsql stable as $$
begin
    return (
        select array(
            select distinct attname || ': ' || enumlabel from pg_attribute join pg_type t on t.oid = atttypid
            join pg_enum on enumtypid in (atttypid, typelem, typbasetype) where attrelid = relation and not attisdropped order by 1));
end $$;

-- The shape with its expressions as they are after a dump and a restore. Parsing the text of an expression can give
-- another tree: nested ANDs become flat, and the cast of an array moves into its elements.
create or replace function regent.respelled_shape(relation regclass) returns jsonb language plpgsql
set search_path = pg_catalog, pg_temp set quote_all_identifiers = off as $$
declare
    shape jsonb := regent.shape(relation, true);
    path text[];
    addition text;
    spelling text;
begin
    for path, addition in
        select array['checks', (place - 1)::text, 'definition'], '%s'
        from generate_series(1, jsonb_array_length(shape -> 'checks')) as place
        union all
        select array['columns', (place - 1)::text, 'generated'],
            '"regent respelled" ' || replace(entry ->> 'full_type', '%', '%%') || ' generated always as (%s) stored'
        from jsonb_array_elements(shape -> 'columns') with ordinality as c (entry, place) where entry ->> 'generated' is not null
    loop
        for attempt in 1..4 loop
            spelling := null;
            begin
                execute format('create temp table respelled (like %s); alter table pg_temp.respelled add %s', relation, format(addition, shape #>> path));
                spelling := coalesce(
                    (select pg_get_constraintdef(oid) from pg_constraint where conrelid = to_regclass('pg_temp.respelled') and contype = 'c'),
                    (select pg_get_expr(adbin, adrelid) from pg_attrdef where adrelid = to_regclass('pg_temp.respelled')));
                raise sqlstate 'RG000'; -- takes the table back
            exception when sqlstate 'RG000' or syntax_error_or_access_rule_violation then
                null; -- a check of the whole row fits no other table, and keeps its text
            end;
            exit when spelling is null or spelling = shape #>> path;
            shape := jsonb_set(shape, path, to_jsonb(spelling));
        end loop;
    end loop;
    return shape;
end $$;
