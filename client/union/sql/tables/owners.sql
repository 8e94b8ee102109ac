-- What an owner needs in order to apply rows, and how a table that a superuser applies passes to its owner.

-- The privileges without which arriving rows of these tables would be stuck. What a function's body uses is not known.
create or replace function regent.missing_rights(relations regclass[]) returns table (relation regclass, hazard text)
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
        ), missing (id, owner, what) as (
            select id, owner, format('lacks the privilege %s: grant that, or give the table another owner', privilege)
            from owned, unnest('{SELECT, INSERT, UPDATE, DELETE}'::text[]) as privilege
            where not has_table_privilege(owner, id, privilege)
            union
            select id, owner, format('may not use schema %s: grant USAGE', schema::regnamespace)
            from schemas where not has_schema_privilege(owner, schema, 'usage')
            union
            select id, owner, format('may not call function %s: grant EXECUTE', refobjid::regprocedure)
            from expressions, lateral (
                select refobjid from pg_depend
                where (classid, objid, refclassid) = (catalog, object, 'pg_proc'::regclass) offset 0
            ) as called where not has_function_privilege(owner, refobjid, 'execute')
        )
        select id::regclass, format('its owner %s applies the rows of other regions, and %s', owner::regrole, what) from missing;
end $$;

-- The shared tables whose hazards a statement may have changed by giving or taking a privilege.
create or replace function regent.tables_with_changed_rights(tag text) returns int[] language plpgsql stable as $$
begin
    if tag !~ '^(GRANT|REVOKE|ALTER (ROLE|DATABASE|FUNCTION|ROUTINE|TYPE|DOMAIN)|DROP ROLE)' then return '{}'; end if;
    return array(
        select number from regent.shared where hazards <> '{}'
            or tag <> 'GRANT' and to_regclass(name) in (select relation from regent.missing_rights(regent.checked_tables())));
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
