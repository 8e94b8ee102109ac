-- The tables whose rows pg_dump copies.
select -- noqa: ST06
    c.oid,
    format('%I.%I', n.nspname, c.relname) as name,
    c.relpersistence = 'p' as is_logged,
    pg_has_role(c.relowner, 'usage') as is_owned,
    e.oid is not null as is_of_extension,
    c.relreplident,
    coalesce(e.extcondition[array_position(e.extconfig, c.oid)], '') as condition,
    (
        select i.indkey::int2[] from pg_index as i
        where
            i.indrelid = c.oid and i.indisvalid and i.indimmediate
            and case c.relreplident when 'd' then i.indisprimary when 'i' then i.indisreplident else false end
    ) as key
from pg_class as c
inner join pg_namespace as n on c.relnamespace = n.oid
left join pg_depend as d on (d.classid, d.objid, d.deptype) = ('pg_class'::regclass, c.oid, 'e')
left join pg_extension as e on d.refobjid = e.oid
where
    c.relkind = 'r' and c.relpersistence <> 't' and c.oid >= 16384
    and n.nspname not in ('information_schema', 'regent_import')
    and (e.oid is null or c.oid = any(e.extconfig))
