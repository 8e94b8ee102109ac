-- Reads from the catalog what coordinator/core/src/union/shape.rs describes.

create function regent.operator(operator oid) returns text language sql stable as $$
    select format('operator(%s.%s)', oprnamespace::regnamespace, oprname) from pg_operator where oid = operator
$$;

create function regent.full_name(relation regclass) returns text language sql stable set quote_all_identifiers = off as $$
    select format('%I.%I', nspname, relname) from pg_class c join pg_namespace n on n.oid = relnamespace where c.oid = relation
$$;

create function regent.column_name(relation oid, number int) returns text language sql stable as $$
    select attname::text from pg_attribute where attrelid = relation and attnum = number
$$;

-- A table and its partitions.
create function regent.relations(relation regclass) returns regclass[] language sql stable as $$
    with recursive family (member) as (
        select relation::oid union select inhrelid from pg_inherits join family on inhparent = member
    )
    select array_agg(member::regclass) from family
$$;

-- Without `has_texts` it leaves out expressions, which another version of PostgreSQL may write differently, and the
-- invalid indexes that a refused or failed statement has left.
create function regent.shape(relation regclass, has_texts boolean) returns jsonb language plpgsql stable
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

-- The values of the enums among its columns.
create function regent.labels(relation regclass) returns text[] language sql stable as $$
    select array(
        select distinct attname || ': ' || enumlabel from pg_attribute join pg_type t on t.oid = atttypid
        join pg_enum on enumtypid in (atttypid, typelem, typbasetype) where attrelid = relation and not attisdropped order by 1)
$$;

-- The sequences that give out columns of the primary key.
create function regent.sequences(relation regclass) returns jsonb language plpgsql as $$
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
