-- facts::Contents of regent-migration. `tables` is tables.sql.
-- noqa: disable=RF02,RF03
with recursive schemas as (
    select
        oid,
        nspname
    from pg_namespace
    where nspname !~ '^pg_' and nspname not in ('information_schema', 'regent_proxy', 'regent_import')
),

-- The types inside the columns of tables without a key.
parts (name, type) as (
    select
        t.name,
        a.atttypid
    from tables as t inner join pg_attribute as a on t.oid = a.attrelid
    where t.is_logged and t.key is null and a.attnum > 0 and not a.attisdropped
    union
    select
        parts.name,
        inner_type
    from parts inner join pg_type as y on parts.type = y.oid, lateral (
        select y.typbasetype
        where y.typtype = 'd'
        union all
        select y.typelem
        where y.typtype = 'b' and y.typcategory = 'A'
        union all
        select atttypid from pg_attribute
        where attrelid = y.typrelid and attnum > 0 and not attisdropped
    ) as inside (inner_type)
)

select json_build_object(
    'is_empty', not exists (
        select from schemas
        where nspname <> 'public'
        union all
        select from pg_depend
        where
            refclassid = 'pg_namespace'::regclass and refobjid in (select oid from schemas)
            and pg_describe_object(classid, objid, 0) !~ '^(extension regent$|function public.regent_gate\(\)$|default privileges)'
        union all
        select from pg_extension
        where extname not in ('plpgsql', 'regent')
        union all
        select from pg_foreign_data_wrapper
        union all
        select from pg_largeobject_metadata
    ),
    'bytes', pg_database_size(current_database()),
    'has_bookkeeping', to_regnamespace('regent_migration') is not null,
    'has_large_objects', exists (select from pg_largeobject_metadata),
    'extensions', array(select extname from pg_extension),
    'subscriptions',
    array(
        select subname from pg_subscription inner join pg_database as d on d.oid = subdbid
        where datname = current_database()
        order by 1 limit 9
    ),
    'wide_publications', array(
        select pubname from pg_publication
        where
            puballtables and exists (
                select from pg_replication_slots
                where database = current_database()
            )
        order by 1 limit 9
    ),
    'unlogged', array(
        select name from tables
        where not is_logged
        order by 1 limit 9
    ),
    'materialized', array(
        select oid::regclass::text from pg_class
        where relkind = 'm'
        order by 1 limit 9
    ),
    'forbidden', array(
        select name from tables
        where not (is_owned or is_of_extension) or not has_table_privilege(oid, 'select') or row_security_active(oid)
        union all
        select oid::regclass::text from pg_class
        where case when relkind = 'S' and relpersistence <> 't' then not has_sequence_privilege(oid, 'select') end
        order by 1 limit 9
    ),
    'unsettable', array(
        select oid::regclass::text from pg_class
        where case when relkind = 'S' and relpersistence <> 't' then not has_sequence_privilege(oid, 'update') end
        order by 1 limit 9
    ),
    'hidden_mappings', array(
        select usename || ' at ' || srvname from pg_user_mappings
        where umoptions is null
        order by 1 limit 9
    ),
    'event_triggers', array(
        select evtname from pg_event_trigger
        where evtenabled in ('O', 'A')
        order by 1 limit 9
    ),
    'unowned', array(
        select name from tables
        where is_of_extension and not is_owned
        order by 1 limit 9
    ),
    'triggered', array(
        select distinct tgrelid::regclass::text from pg_trigger
        where tgenabled in ('A', 'R')
        order by 1 limit 9
    ),
    'incomparable', array(
        select distinct parts.name from parts inner join pg_type as y on parts.type = y.oid
        where
            y.typtype = 'b' and y.typcategory <> 'A' and not exists (
                select from pg_opclass as o inner join pg_am as m on o.opcmethod = m.oid
                where o.opcdefault and m.amname in ('btree', 'hash') and (o.opcintype = y.oid or exists (
                    select from pg_cast
                    where (castsource, casttarget, castmethod, castcontext) = (y.oid, o.opcintype, 'b', 'i')
                ))
            )
        order by 1 limit 9
    ),
    'generated', array(
        select distinct t.name from tables as t inner join pg_attribute as a on t.oid = a.attrelid
        where t.is_logged and a.attgenerated <> '' and not a.attisdropped and (t.key is null or a.attnum = any(t.key))
        order by 1 limit 9
    )
)
