-- What lies outside the shape of a table, and can still break its rows. Each text names the object and the remedy.

-- `share` and the guard refuse these. The status notes those that a table had before they were refused.
-- `checked` has the tables whose constraints home decides.
create or replace function regent.hazards_among(relation regclass, checked regclass[]) returns text[] language plpgsql stable
set search_path = pg_catalog, pg_temp set quote_all_identifiers = off set jit = off as $$
begin
    return array(
        with recursive parts (column_name, type) as (
            select attname, atttypid from pg_attribute where attrelid = relation and attnum > 0
            union
            select column_name, unnest((
                select array[typbasetype, typelem] || array(select atttypid from pg_attribute where attrelid = typrelid and attnum > 0)
                from pg_type where oid = type))
            from parts
        )
        select format('column %I has the type oid, and large objects are not replicated: use bytea, or bigint for plain numbers', column_name)
        from parts where type = 'oid'::regtype
        union all
        select format('column %I has the type %s, whose text loses %s, so other regions would get another value: use %s', column_name, typname, loss, other)
        from parts join pg_type t on t.oid = type and typtype = 'b' join (values
            ('tsquery', 'parentheses', 'text, and cast it in queries'), ('query_int', 'parentheses', 'text, and cast it in queries'), ('seg', 'digits', 'a range'),
            ('box2d', 'digits', 'geometry'), ('box3d', 'digits', 'geometry'), ('spheroid', 'digits', 'text, and cast it in queries')
        ) as inexact (name, loss, other) on name = typname
        union all
        select format('foreign key %I of partition %s refers to %s: %s', conname, conrelid::regclass, confrelid::regclass,
            case when cardinality(conkey) > 1 then 'declare it on the partitioned table' else 'share that table first' end)
        from pg_constraint
        where contype = 'f' and conparentid = 0 and conrelid = any (regent.relations(relation)) and conrelid <> relation and relation <> all (checked)
            and (cardinality(conkey) > 1 or confrelid <> relation and not regent.is_shared(confrelid))
        union all
        select format('foreign key %I of %s refers to a unique value, which another region can change: let it refer to the primary key',
            conname, conrelid::regclass)
        from regent.referrers(relation) where not confkey @> (select conkey from pg_constraint k where k.conrelid = referrers.confrelid and k.contype = 'p')
            and relation <> all (checked)
        union all
        select format('rule %I would fire again in every region: use ALTER TABLE %s ENABLE RULE, without ALWAYS or REPLICA',
            rulename, ev_class::regclass)
        from pg_rewrite where ev_class = relation and ev_enabled in ('A', 'R')
        union all
        select regent.home_hazards(relation, checked) where checked <> '{}'
        union all
        -- A dump names a table's owner long before it grants the types and functions.
        select hazard from regent.missing_rights(array[relation]) as missing (_, hazard)
        where (is_basic or not regent.tracks_schema())
            and (relation = any (checked) or regent.applies_as_owner(relation) or regent.has_format(3) and not regent.is_shared(relation))
        union all
        select format('sequence %s of column %I gives the same numbers in all regions: use bigint with INCREMENT BY 1', serials.name, column_name)
        from regent.shared, regent.serials(relation) where shared.name = (select regent.full_name(relation)) and not sequences ? serials.name
        order by 1);
end $$;

create or replace function regent.hazards(relation regclass) returns text[] language sql stable as $$
    select regent.hazards_among(relation, regent.checked_tables())
$$;

-- Rows are hashed and reported in UTF-8.
create or replace function regent.encoding_hazard() returns text language sql stable as $$
    select 'the database has the encoding SQL_ASCII, and a text that is no UTF-8 can stop replication: '
        'restore a dump of it into a database with a real encoding' where getdatabaseencoding() = 'SQL_ASCII'
$$;

-- `share` only warns of these: the catalog does not tell whether they matter.
create or replace function regent.warnings(relation regclass) returns text[] language sql stable
set search_path = pg_catalog, pg_temp set quote_all_identifiers = off as $$
    select array(
        select format('table %s refers to it and is not shared, so its rows undo the deletes of other regions. Share it too%s',
            conrelid::regclass, case when is_partitioned then '' when regent.may_act_on(conrelid, relation)
                then format(', or give %I ON DELETE CASCADE or SET NULL', conname) else ', or give both tables the same owner' end)
        from regent.referrers(relation), (select pg_partition_root(relation) is not null) as parent (is_partitioned)
        where conrelid <> all (regent.relations(relation))
            and (is_partitioned or confdeltype in ('a', 'r') or not regent.may_act_on(conrelid, relation))
        union all
        select format('sequence %1$s belongs to no column, so it gives the same numbers in all regions. If it numbers rows of this '
            'table, run ALTER SEQUENCE %1$s OWNED BY %2$s.COLUMN in every region', seqrelid::regclass, relation)
        from pg_sequence join pg_class c on c.oid = seqrelid
        where relnamespace <> 'regent'::regnamespace and relpersistence <> 't'
            and not exists (select from pg_depend where (classid, objid) = ('pg_class'::regclass, seqrelid) and deptype in ('a', 'i', 'e'))
            and not exists (select from pg_depend where (refclassid, refobjid) = ('pg_class'::regclass, seqrelid)
                and classid in ('pg_attrdef'::regclass, 'pg_type'::regclass))
        order by 1)
$$;
