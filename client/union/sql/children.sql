-- The actions of foreign keys from local tables to shared ones. PostgreSQL runs none for a write that has arrived.

-- The foreign keys that may refer to a row of a table, as they were declared.
create or replace function regent.referrers(parent regclass) returns setof pg_constraint language sql stable as $$
    select * from pg_constraint where contype = 'f' and conparentid = 0 and regent.is_enforced(pg_constraint)
        and confrelid = any (regent.relations(parent) || array(select relid from pg_partition_ancestors(parent)))
$$;

create or replace function regent.is_shared(relation regclass) returns boolean language sql stable as $$
    select (select regent.full_name(coalesce(pg_partition_root(relation), relation))) in (select name from regent.shared)
$$;

-- An action runs the checks of the child, which can hold the agent up. Only the owner of a shared table is trusted with that.
create or replace function regent.may_act_on(child regclass, shared regclass) returns boolean language sql stable as $$
    select pg_has_role(c.relowner, s.relowner, 'member') from pg_class c, pg_class s where c.oid = child and s.oid = shared
$$;

-- A foreign key covers partitions, but no tables that inherit.
create or replace function regent.rows_of(relation regclass) returns text language plpgsql stable as $$
begin
    return (select case when relkind = 'p' then '' else 'only ' end || regent.full_name(relation) from pg_class where oid = relation);
end $$;

-- Null unless the two columns have different collations. The parent's decides what is equal, but deterministic ones agree
-- on that, and an index of the children needs theirs.
create or replace function regent.reference_collation(reference pg_constraint, child int, parent int, finds_parent boolean)
returns text language plpgsql stable as $$
begin
    return (
        select format(' collate %s.%I', collnamespace::regnamespace, collname)
        from pg_attribute c, pg_attribute p, pg_collation chosen
        where (c.attrelid, c.attnum, p.attrelid, p.attnum) = (reference.conrelid, child, reference.confrelid, parent)
            and c.attcollation not in (0, p.attcollation) and chosen.oid = case when finds_parent
                or exists (select from pg_collation where oid in (c.attcollation, p.attcollation) and not collisdeterministic)
                then p.attcollation else c.attcollation end);
end $$;

-- The condition that one row refers to another one. A query that looks for the parent calls it `p`.
create or replace function regent.refers(reference pg_constraint, child text, parent text) returns text language plpgsql stable as $$
begin
    return (
        select string_agg(format('%s.%I %s %s.%I%s', parent, regent.column_name(reference.confrelid, parent_column), regent.operator(equals),
            child, regent.column_name(reference.conrelid, child_column),
            regent.reference_collation(reference, child_column, parent_column, parent = 'p')), ' and ')
        from unnest(reference.conkey, reference.confkey, reference.conpfeqop) as part (child_column, parent_column, equals));
end $$;

-- The type below all domains. A cast to it runs none of their checks.
create or replace function regent.base_type_of(type oid) returns text language plpgsql stable as $$
begin
    return (
        select case typtype when 'd' then regent.base_type_of(typbasetype) else format_type(oid, -1) end from pg_type
        where oid = type);
end $$;

-- The expression for a column of a row whose texts are $1 -> `place`.
create or replace function regent.given_column(place int, relation oid, number int) returns text language plpgsql stable as $$
begin
    return (
        select format('($1 -> %s ->> %L)::%s', place, attname, regent.base_type_of(atttypid)) from pg_attribute
        where (attrelid, attnum) = (relation, number));
end $$;

-- The condition that the row `c` refers to the parent $1 -> 0.
create or replace function regent.refers_to_given(reference pg_constraint) returns text language plpgsql stable as $$
begin
    return (
        select string_agg(format('%s %s c.%I%s', regent.given_column(0, reference.confrelid, parent), regent.operator(equals),
            regent.column_name(reference.conrelid, child), regent.reference_collation(reference, child, parent, false)), ' and ')
        from unnest(reference.conkey, reference.confkey, reference.conpfeqop) as part (child, parent, equals));
end $$;

-- As in PostgreSQL, each end of a foreign key is read and written as its own owner. So rows pass between them as texts.
create or replace function regent.has_child(reference pg_constraint, parent jsonb) returns boolean language plpgsql as $$
begin
    return regent.as_owner(reference.conrelid, format('select to_jsonb(exists (select from %s c where %s))',
        regent.rows_of(reference.conrelid), regent.refers_to_given(reference)), jsonb_build_array(parent))::boolean;
end $$;

-- Whether these columns of a row have no null, and name no parent.
create or replace function regent.lacks_parent(reference pg_constraint, relation oid, columns smallint[], texts jsonb)
returns boolean language sql as $$
    select regent.as_owner(reference.confrelid,
        format('select to_jsonb(num_nulls(%s) = 0 and not exists (select from %s p where %s))',
            string_agg(given, ', '), regent.rows_of(reference.confrelid), string_agg(comparison || given, ' and ')),
        jsonb_build_array(texts))::boolean
    from unnest(columns, reference.confkey, reference.conppeqop) as part (own, parent, equals),
        regent.given_column(0, relation, own) as given,
        format('p.%I %s ', regent.column_name(reference.confrelid, parent), regent.operator(equals)) as comparison
$$;

-- Runs an action for the parent $1, which is [former, changed]. Returns the same for each child.
create or replace function regent.action_query(reference pg_constraint, action "char", is_delete boolean) returns text
language plpgsql stable as $$
declare
    names text[] := array(
        select regent.column_name(reference.conrelid, unnest(reference.conkey))
        union select regent.column_name(confrelid, unnest(confkey)) from regent.referrers(reference.conrelid));
begin
    return format(case when action = 'c' and is_delete then 'delete from %s c where %s returning jsonb_build_array(%s)'
        else 'update %1$s c set %5$s from %1$s o where (o.tableoid, o.ctid) = (c.tableoid, c.ctid) and %2$s
            returning jsonb_build_array(%4$s, %3$s)' end,
        regent.rows_of(reference.conrelid), regent.refers_to_given(reference),
        regent.texts_of_columns('c', reference.conrelid, names), regent.texts_of_columns('o', reference.conrelid, names), (
            select string_agg(format('%I = %s', regent.column_name(reference.conrelid, child), case action
                when 'n' then 'null' when 'd' then 'default' else regent.given_column(1, reference.confrelid, parent) end), ', ')
            from unnest(reference.conkey, reference.confkey) as part (child, parent)
            where not is_delete or child = any (coalesce(reference.confdelsetcols, reference.conkey))));
end $$;

-- Runs the actions for a row of `parent` that was `former` and is `changed` now, or deleted if that is null.
-- Raises foreign_key_violation if a child would be left without its parent.
-- Without `is_certain` the row may only have got another key, so no child is touched.
create or replace function regent.run_actions(shared regclass, parent regclass, former jsonb, changed jsonb, is_certain boolean)
returns void language plpgsql as $$
declare
    reference pg_constraint;
    action "char";
    has_orphan boolean;
    has_referrers boolean;
    child jsonb;
begin
    -- Actions come first: they may remove a child that another foreign key protects.
    for reference in
        select * from regent.referrers(parent) order by case when changed is null then confdeltype else confupdtype end in ('a', 'r'), oid
    loop
        continue when not regent.has_child(reference, former)
            or not regent.lacks_parent(reference, reference.confrelid, reference.confkey, former);
        action := case when changed is null then reference.confdeltype else reference.confupdtype end;
        has_orphan := action in ('a', 'r') or not is_certain or regent.is_shared(reference.conrelid)
            or not regent.may_act_on(reference.conrelid, shared);
        has_referrers := exists (select from regent.referrers(reference.conrelid));
        for child in
            select distinct * from regent.run_as_owner(reference.conrelid,
                regent.action_query(reference, action, changed is null), jsonb_build_array(former, changed))
            where not has_orphan
        loop
            has_orphan := child -> 1 is not null and regent.lacks_parent(reference, reference.conrelid, reference.conkey, child -> 1);
            exit when has_orphan;
            if has_referrers then perform regent.run_actions(shared, reference.conrelid, child -> 0, child -> 1, is_certain); end if;
        end loop;
        if has_orphan then
            raise foreign_key_violation using message = format('table %s refers to it by %I', regent.full_name(reference.conrelid), reference.conname);
        end if;
    end loop;
end $$;

-- Runs all actions for a deleted row of a shared table. Or it runs none, and returns why the row is still needed.
create or replace function regent.release_children(shared regclass, last jsonb, successor jsonb) returns text language plpgsql as $$
begin
    perform regent.run_actions(shared, shared, last, case when jsonb_typeof(successor) = 'object' then successor end,
        is_certain => coalesce(successor, 'null') <> 'null');
    return null;
exception
    when lock_not_available or transaction_rollback or insufficient_resources then raise;
    when others then return sqlerrm;
end $$;
