-- The actions of foreign keys from local tables to shared ones. PostgreSQL runs none for a write that has arrived.

-- The foreign keys that may refer to a row of a table, as they were declared.
create or replace function regent.referrers(parent regclass) returns setof pg_constraint language sql stable as $$
    select * from pg_constraint where contype = 'f' and conparentid = 0 and regent.is_enforced(pg_constraint)
        and confrelid = any (regent.relations(parent) || array(select relid from pg_partition_ancestors(parent)))
$$;

create or replace function regent.is_shared(relation regclass) returns boolean language sql stable as $$
    select (select regent.full_name(coalesce(pg_partition_root(relation), relation))) in (select name from regent.shared)
$$;

-- An action runs the checks and index expressions of the child as superuser. Only the owner of a shared table is trusted with that.
create or replace function regent.may_act_on(child regclass, shared regclass) returns boolean language sql stable as $$
    select pg_has_role(c.relowner, s.relowner, 'member') from pg_class c, pg_class s where c.oid = child and s.oid = shared
$$;

-- A foreign key covers partitions, but no tables that inherit.
create or replace function regent.rows_of(relation regclass) returns text language plpgsql stable as $$
begin
    return (select case when relkind = 'p' then '' else 'only ' end || regent.full_name(relation) from pg_class where oid = relation);
end $$;

-- The condition that one row refers to another one.
create or replace function regent.refers(reference pg_constraint, child text, parent text) returns text language plpgsql stable as $$
begin
    return (
        select string_agg(format('%s.%I %s %s.%I', parent, regent.column_name(reference.confrelid, parent_column), regent.operator(equals),
            child, regent.column_name(reference.conrelid, child_column)), ' and ')
        from unnest(reference.conkey, reference.confkey, reference.conpfeqop) as part (child_column, parent_column, equals));
end $$;

-- Runs the actions for a row of `parent` that was `former` and is `changed` now, or deleted if that is null. Both are
-- the texts of whole rows. Raises foreign_key_violation if a child would be left without its parent.
-- Without `is_certain` the row may only have got another key, so no child is touched.
create or replace function regent.run_actions(shared regclass, parent regclass, former text, changed text, is_certain boolean)
returns void language plpgsql as $$
declare
    reference pg_constraint;
    action "char";
    children text;
    is_child text;
    lacks_parent text;
    assignments text;
    columns text;
    has_referrers boolean;
    child record;
begin
    -- Actions come first: they may remove a child that another foreign key protects.
    for reference in
        select * from regent.referrers(parent) order by case when changed is null then confdeltype else confupdtype end in ('a', 'r'), oid
    loop
        action := case when changed is null then reference.confdeltype else reference.confupdtype end;
        if not is_certain or regent.is_shared(reference.conrelid) or not regent.may_act_on(reference.conrelid, shared) then action := 'r'; end if;
        children := regent.rows_of(reference.conrelid);
        is_child := regent.refers(reference, 'c', format('($1::%s)', parent));
        lacks_parent := format('not exists (select from %s p where %s)', regent.rows_of(reference.confrelid), regent.refers(reference, 'c', 'p'));
        has_referrers := exists (select from regent.referrers(reference.conrelid));
        select string_agg(format('c.%I', name), ', '),
            string_agg(format('%I = %s', name, case action when 'n' then 'null' when 'd' then 'default'
                else format('($2::%s).%I', parent, regent.column_name(reference.confrelid, parent_column)) end), ', ')
            filter (where changed is not null or child_column = any (coalesce(reference.confdelsetcols, reference.conkey)))
        into columns, assignments
        from unnest(reference.conkey, reference.confkey) as part (child_column, parent_column), regent.column_name(reference.conrelid, child_column) as name;

        for child in execute format(case
            when action in ('a', 'r') then 'select true as is_orphan from %1$s c where %2$s and %3$s limit 1'
            when action = 'c' and changed is null then
                'delete from %1$s c where %2$s and %3$s returning false as is_orphan, (c.*)::text as former, null::text as changed'
            else 'update %1$s c set %4$s from %1$s o where (o.tableoid, o.ctid) = (c.tableoid, c.ctid) and %2$s and %3$s
                returning num_nulls(%5$s) = 0 and %3$s as is_orphan, (o.*)::text as former, (c.*)::text as changed'
            end, children, is_child, lacks_parent, assignments, columns) using former, changed
        loop
            if child.is_orphan then
                raise foreign_key_violation using message = format('table %s refers to it by %I', regent.full_name(reference.conrelid), reference.conname);
            end if;
            if has_referrers then perform regent.run_actions(shared, reference.conrelid, child.former, child.changed, is_certain); end if;
        end loop;
    end loop;
end $$;

-- Runs all actions for a deleted row of a shared table. Or it runs none, and returns why the row is still needed.
create or replace function regent.release_children(table_number int, shared regclass, last jsonb, successor jsonb) returns text language plpgsql as $$
declare
    former text;
    changed text;
begin
    execute format('select regent.to_row_%s($1)::text', table_number) into former using last;
    if jsonb_typeof(successor) = 'object' then execute format('select regent.to_row_%s($1)::text', table_number) into changed using successor; end if;
    perform regent.run_actions(shared, shared, former, changed, is_certain => coalesce(successor, 'null') <> 'null');
    return null;
exception
    when lock_not_available or transaction_rollback or insufficient_resources then raise;
    when others then return sqlerrm;
end $$;
