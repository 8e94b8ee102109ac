-- What an owner needs in order to apply rows, and how a table that a superuser applies passes to its owner.

-- The privileges without which arriving rows of these tables would be stuck. What a function's body uses is not known.
-- `is_basic` marks those on the table and its schema, which even a schema change needs.
create or replace function regent.missing_rights(relations regclass[])
returns table (relation regclass, hazard text, is_basic boolean)
language plpgsql stable set plan_cache_mode = force_generic_plan set enable_seqscan = off set jit = off as $$
begin
    return query
        with recursive owned (id, owner, schema) as (
            select oid, relowner, relnamespace from pg_class
            where oid = any (relations) and not (select rolsuper from pg_authid a where a.oid = relowner)
        ), types (id, owner, type, is_named) as (
            select id, owner, unnest(array(select atttypid from pg_attribute where attrelid = id and atttypid >= 16384)), true
            from owned
            union
            select id, owner, unnest((
                select array[typbasetype, typelem] || array(select atttypid from pg_attribute where attrelid = typrelid)
                from pg_type where oid = type)), false
            from types where type >= 16384
        ), expressions (id, owner, catalog, object) as (
            select id, owner, used.* from owned, unnest(regent.relations(id)) as member, lateral (
                select 'pg_constraint'::regclass, oid from pg_constraint where conrelid = member and contype = 'c'
                union all select 'pg_class'::regclass, member::oid
                union all select 'pg_class'::regclass, indexrelid from pg_index where indrelid = member
                union all select 'pg_attrdef'::regclass, oid from pg_attrdef where adrelid = member
                    and (select attgenerated <> '' from pg_attribute where (attrelid, attnum) = (adrelid, adnum)) offset 0
            ) as used
            union all
            select id, owner, 'pg_constraint'::regclass, unnest(array(select oid from pg_constraint where contypid = type))
            from types where type >= 16384
        ), schemas (id, owner, schema) as (
            table owned
            union all select id, owner, (select typnamespace from pg_type where oid = type) from types where is_named
        ), missing (id, owner, what, is_on_table) as (
            select id, owner, format('lacks the privilege %s: grant that, or give the table another owner', privilege), true
            from owned, unnest('{SELECT, INSERT, UPDATE, DELETE}'::text[]) as privilege
            where not has_table_privilege(owner, id, privilege)
            union
            select id, owner, format('may not use schema %s: grant USAGE', schema::regnamespace),
                (id, owner, schema) in (table owned)
            from schemas where not has_schema_privilege(owner, schema, 'usage')
            union
            select id, owner, format('may not call function %s: grant EXECUTE', refobjid::regprocedure), false
            from expressions, lateral (
                select refobjid from pg_depend
                where (classid, objid, refclassid) = (catalog, object, 'pg_proc'::regclass) offset 0
            ) as called where not has_function_privilege(owner, refobjid, 'execute')
        )
        select id::regclass, format('its owner %s applies the rows of other regions, and %s', owner::regrole, what),
            is_on_table from missing;
end $$;

-- {oid of a table: how many privileges its owner lacks}
create or replace function regent.count_missing_rights() returns jsonb language plpgsql stable as $$
begin
    return (
        select coalesce(jsonb_object_agg(relation::oid, count), '{}')
        from (select relation, count(*) from regent.missing_rights(regent.checked_tables()) group by relation) as counted);
end $$;

-- That count before a transaction's first statement that can take a privilege away. The gate of 1.0.0 would not check it.
create or replace function regent.rights_before(tag text) returns jsonb language plpgsql stable as $$
begin
    if tag !~ '^(REVOKE|(GRANT|ALTER|DROP) ROLE|ALTER DATABASE|DROP OWNED)' then return null; end if;
    if current_setting('regent.union_format', true) is null or exists (select from regent.former_rights) then return null; end if;
    return regent.count_missing_rights();
end $$;

-- The gate calls it at the commit, because pg_dump and many migrations revoke all privileges and then grant some again.
create or replace function regent.check_rights() returns void language plpgsql as $$
declare
    former jsonb;
begin
    -- Here, because the gate of 1.1.0 knows no other call.
    perform regent.check_links();
    delete from regent.former_rights returning missing into former;
    if not found then return; end if;
    perform regent.refuse_table(relation, array_agg(hazard order by hazard)) from regent.missing_rights(regent.checked_tables())
    group by relation having count(*) > regent.number_in(former, relation::oid::text);
end $$;

-- Runs in every region. Where the owner lacks a privilege, the table stays as it is, and so does the note in the status.
create or replace function regent.apply_as_owner(table_number jsonb) returns void language plpgsql as $$
declare
    shared regent.shared := (select s from regent.shared s where number = table_number::int);
begin
    if shared.number is null or regent.owner_clause(shared) is not null
        or exists (select from regent.missing_rights(array[shared.name::regclass]))
    then
        return;
    end if;
    perform regent.lock_table(shared.name);
    insert into regent.owner_applied values (shared.number);
    perform regent.generate(shared.number);
end $$;

-- A step of regent.convert. Home does not know which regions need it.
create or replace function regent.convert_rights(relation regclass) returns text[] language plpgsql as $$
declare
    shared regent.shared := (select s from regent.shared s where name = regent.full_name(relation) and policy is null);
begin
    if shared.number is null then return '{}'; end if;
    perform regent.refuse_table(relation, array(select hazard from regent.missing_rights(array[relation]) order by 1));
    perform regent.broadcast('apply_as_owner', to_jsonb(shared.number));
    return array[format('table %s is now applied as its owner, %s', shared.name, regent.owner_of(relation))];
end $$;

-- For the status. Nothing would change for a superuser's table.
create or replace function regent.tables_applied_as_superuser() returns setof text language plpgsql stable as $$
begin
    return query
        select concat(format('table %s is applied as a superuser, who thereby runs the code of its owner %s: ', name, owner),
            (select min(hazard) || '. Then ' from regent.missing_rights(array[to_regclass(name)])), regent.convert_advice(name))
        from (
            select name, regent.owner_of(to_regclass(name)) as owner from regent.shared
            where policy is null and number not in (table regent.owner_applied) and regent.has_format(3) order by name
        ) as plain where not (select rolsuper from pg_authid where oid = owner) limit 10;
end $$;
