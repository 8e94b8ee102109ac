-- The foreign keys between the tables that home checks.

create or replace function regent.is_home() returns boolean language plpgsql stable as $$
begin
    return (select home = regent.region() from regent.membership);
end $$;

-- A new primary of home, or a new home, first passes the barrier in ddl/home.sql.
create or replace function regent.acts_as_home() returns boolean language plpgsql stable as $$
begin
    return (select home = regent.region() and home_writer is not distinct from regent.writer() from regent.membership, regent.schema_state);
end $$;

create or replace function regent.checked_tables() returns regclass[] language sql stable as $$
    select array(select to_regclass(name) from regent.shared where policy is not null)
$$;

create or replace function regent.root(relation regclass) returns regclass language sql stable as $$
    select coalesce(pg_partition_root(relation), relation)
$$;

-- The foreign keys from and to these tables. pg_constraint has no index for the second.
create or replace function regent.foreign_keys_at(family regclass[]) returns setof pg_constraint language plpgsql stable as $$
begin
    return query select * from pg_constraint where contype = 'f' and oid = any (array(
        select objid from unnest(family) as member,
            lateral (select * from pg_depend where (refclassid, refobjid) = ('pg_class'::regclass, member) offset 0) as dependent
        where classid = 'pg_constraint'::regclass));
end $$;

create or replace function regent.fields(variable text, relation oid, columns smallint[]) returns text language plpgsql stable as $$
begin
    return (select string_agg(format('%s.%I', variable, regent.column_name(relation, number)), ', ') from unnest(columns) as number);
end $$;

-- Statements that set FOUND by a query about the row `variable`. A table of another owner is read by a function that runs as that owner.
create or replace function regent.probe(shared regent.shared, target regclass, variable text, query text) returns text language plpgsql as $$
declare
    target_name text := regent.full_name(regent.root(target));
    -- Only a table without a policy can be related to one that is local, or that a superuser applies.
    clause text := case when shared.policy is null then format('set regent_union.owner_of = %L', '0 ' || target_name)
        else (select regent.owner_clause(s) from regent.shared s where s.name = target_name) end;
    name text := format('regent.probe_%s_%s', to_hex(hashtextextended(clause || query collate "C", 0)), shared.number);
begin
    if clause is null or regent.owner_clause(shared) is null or regent.owner_of(target) = regent.owner_of(shared.name::regclass) then
        return format('perform %s;', query);
    end if;
    if to_regproc(name) is null then
        perform regent.run_locally(format(
            'create function %s(%s %s) returns boolean language plpgsql security definer %s set search_path = pg_catalog, pg_temp as %L',
            name, variable, shared.name, clause, format(e'#variable_conflict use_column\nbegin perform %s; return found; end', query)));
    end if;
    return format('found := %s(%s);', name, variable);
end $$;

-- The checks run under the settings of the database, but their errors name rows as states do.
create or replace function regent.fixed_text(value anyelement) returns text language plpgsql stable set timezone = 'UTC' set datestyle = iso
set intervalstyle = postgres set extra_float_digits = 3 set bytea_output = hex set lc_monetary = 'C' as $$
begin
    return value::text;
end $$;

-- A NOT VALID key lets an old orphan get another primary key, which arrives as a delete and an insert. So a transaction notes
-- the references of the orphans that it removes. This is an expression for such a note.
create or replace function regent.orphan_mark(reference pg_constraint, variable text) returns text language sql stable as $$
    select format('left(md5(%L || regent.fixed_text(row(%s))), 16)', regent.full_name(reference.conrelid) || ' ' || reference.conname,
        regent.fields(variable, reference.conrelid, reference.conkey))
$$;

create or replace function regent.orphan_check(shared regent.shared, reference pg_constraint) returns text language sql as $$
    select format($sql$
    if num_nulls(%1$s) = 0 and record_image_ne(row(%1$s), row(%2$s)) then
        %3$s
        if not found then perform regent.note_%4$s('orphan', null, to_jsonb(%5$s)); end if;
    end if;$sql$,
        regent.fields('old', reference.conrelid, reference.conkey), regent.fields('new', reference.conrelid, reference.conkey),
        regent.probe(shared, reference.confrelid, 'old', format('from %s p where %s', regent.rows_of(reference.confrelid), regent.refers(reference, 'old', 'p'))),
        shared.number, regent.orphan_mark(reference, 'old'))
    where not reference.convalidated
$$;

-- Statements that raise an error if the row `new` has got a parent that is not here. The detail names that parent.
create or replace function regent.parent_check(shared regent.shared, reference pg_constraint) returns text language sql as $$
    select format($sql$
    if num_nulls(%1$s) < %8$s and record_image_ne(row(%1$s), row(%2$s)) %7$s%9$s then
        %3$s
        if not found then raise foreign_key_violation using message = %4$L, detail = jsonb_build_object('table', %5$L, 'row', jsonb_build_object(%6$s)); end if;
    end if;$sql$,
        regent.fields('new', reference.conrelid, reference.conkey), regent.fields('old', reference.conrelid, reference.conkey),
        regent.probe(shared, reference.confrelid, 'new', format('from %s p where %s for key share', regent.rows_of(reference.confrelid), regent.refers(reference, 'new', 'p'))),
        format('foreign key %I finds no row in %s', reference.conname, regent.full_name(reference.confrelid)),
        regent.full_name(regent.root(reference.confrelid)),
        (select string_agg(format('%L, regent.fixed_text(new.%I)', regent.column_name(reference.confrelid, parent), regent.column_name(reference.conrelid, child)), ', ')
            from unnest(reference.conkey, reference.confkey) as part (child, parent)),
        'and (select ' || pg_get_partition_constraintdef(reference.conrelid) || ' from (select new.*) as c)',
        case reference.confmatchtype when 'f' then cardinality(reference.conkey) else 1 end,
        case when not reference.convalidated
            then format($sql$ and current_setting('regent_union.admits_orphans', true) is distinct from 'on'
        and strpos(concat(current_setting('regent_union.removed_orphans', true)), %s) = 0$sql$, regent.orphan_mark(reference, 'new')) end)
$$;

-- The same if the row `old` has left children behind. Other regions let it go, because home will answer for the children.
create or replace function regent.child_check(shared regent.shared, reference pg_constraint) returns text language sql as $$
    select format($sql$
    if num_nulls(%1$s) = 0 and record_image_ne(row(%1$s), row(%2$s)) and regent.home_region() = regent.region() then
        %3$s
        if found and not exists (select from %4$s p where %5$s) then raise restrict_violation using message = %6$L; end if;
    end if;$sql$,
        regent.fields('old', reference.confrelid, reference.confkey), regent.fields('new', reference.confrelid, reference.confkey),
        regent.probe(shared, reference.conrelid, 'old', format('from %s c where %s limit 1', regent.rows_of(reference.conrelid), regent.refers(reference, 'c', 'old'))),
        regent.rows_of(reference.confrelid),
        (select string_agg(format('p.%1$I %2$s old.%1$I', regent.column_name(reference.confrelid, number), regent.operator(equals)), ' and ')
            from unnest(reference.confkey, reference.conppeqop) as part (number, equals)),
        format('table %s still refers to it by %I', regent.full_name(reference.conrelid), reference.conname))
$$;

-- A client can give a row any number, also one that this region's sequence has not reached yet.
create or replace function regent.number_checks(shared regent.shared) returns text language sql stable as $$
    select string_agg(format($sql$
    if %4$s / %5$s %% {{key_step}} = regent.region() and new.%1$s is distinct from old.%1$s then
        perform regent.note_%2$s('number', null, jsonb_build_array(%3$L, %4$s));
    end if;$sql$, regent.quoted(column_name), shared.number, name,
        case when increment < 0 then '-' else '' end || 'new.' || regent.quoted(column_name),
        case when regent.is_striped(increment) then regent.stripe_width() else 1 end), '' order by name, column_name)
    from regent.serials(shared.name::regclass) where is_integer
$$;

-- PostgreSQL's triggers for deferrable unique and exclusion constraints. Unlike a query, they also see uncommitted rows.
create or replace function regent.rechecks(relation regclass) returns table (constraint_name text, enabling text) language sql stable as $$
    select format('%s.%I', connamespace::regnamespace, conname),
        case when tgenabled <> 'A' then format('alter table only %s enable always trigger %I', tgrelid::regclass, tgname) end
    from unnest(regent.relations(relation)) as member,
        lateral (select * from pg_trigger where tgrelid = member and tgfoid = 'pg_catalog.unique_key_recheck'::regproc offset 0) as t,
        lateral (select * from pg_constraint where oid = tgconstraint offset 0) as k
$$;

-- PostgreSQL checks no foreign key in a replica's session. This makes the trigger function that does, and regent.check_keys_N with the same checks.
-- A table without a policy gets only the function, and only for a restore.
create or replace function regent.make_key_checks(table_number int, is_for_restore boolean default false) returns void language plpgsql
set search_path = pg_catalog, pg_temp set timezone = 'UTC' set datestyle = iso as $$
declare
    shared regent.shared := (select s from regent.shared s where number = table_number);
    family regclass[] := regent.relations(shared.name::regclass);
    -- A session plans the checks again only if their text changes, and it must after a change of a column's type.
    head text := format(e'#variable_conflict use_column\nbegin -- %s', shared.generated);
    checks text;
    numbers text;
    body text;
begin
    if shared.policy is null and not is_for_restore then return; end if;
    select concat(string_agg(regent.child_check(shared, k), '' order by conname, conrelid::regclass::text) filter (where confrelid = any (family)),
        string_agg(concat(regent.parent_check(shared, k), regent.orphan_check(shared, k)), '' order by conname, conrelid::regclass::text) filter (where conrelid = any (family)))
    into checks from regent.foreign_keys_at(family) as k where conparentid = 0 and regent.is_enforced(k);
    numbers := regent.number_checks(shared);
    -- client/gate/union/join_table.c reads this comment, and skips the trigger for a write that changes none of these columns.
    body := concat(head, e'\n    -- watches ', to_jsonb(array(
            select regent.column_name(relation, unnest(columns))::text collate "C" from regent.foreign_keys_at(family),
                lateral (values (conrelid, conkey), (confrelid, confkey)) as ends (relation, columns)
            where checks <> '' and relation = any (family)
            union select column_name from regent.serials(shared.name::regclass) where numbers is not null order by 1)), numbers,
        e'\n    if current_setting(''regent_union.defers_keys'', true) = ''on'' then return null; end if;', checks, e'\n    return null;\nend');
    if not exists (select from pg_proc where oid = to_regproc('regent.after_apply_' || table_number) and prosrc = body) then
        perform regent.run_locally(format('create or replace function regent.check_keys_%1$s(old %2$s, new %2$s) returns void language plpgsql as %3$L;
            create or replace function regent.after_apply_%1$s() returns trigger language plpgsql as %4$L;
            grant execute on function regent.check_keys_%1$s to public', table_number, shared.name, head || checks || e'\nend', body));
    end if;
end $$;

create or replace function regent.enable_key_checks(shared regent.shared) returns void language plpgsql
set search_path = pg_catalog, pg_temp as $$
begin
    if shared.policy is null then return; end if;
    if regent.ensure_trigger(shared, 'regent_foreign_keys', 'after insert or update or delete', 'after_apply') then
        perform regent.run_locally(format('alter table %s enable replica trigger regent_foreign_keys', shared.name));
    end if;
    perform regent.run_locally(enabling) from regent.rechecks(shared.name::regclass) where enabling is not null;
end $$;

-- Checks a row that was written with deferred keys. `former` is what regent.lock_row had returned before.
create or replace function regent.check_keys(table_number int, key jsonb, former text) returns void language plpgsql set timezone = 'UTC' as $$
declare
    shared regent.shared := (select s from regent.shared s where number = table_number);
    query text := format('select null::jsonb from regent.check_keys_%1$s(($1 ->> 0)::%2$s, ($1 ->> 1)::%2$s)',
        table_number, regent.reading(shared.name));
    rows jsonb := jsonb_build_array(former, regent.lock_row(table_number, key));
begin
    -- A key can compare a timestamptz with a date.
    set local timezone to default;
    if shared.policy is null then
        perform regent.make_key_checks(table_number, is_for_restore => true), regent.grant_rights(table_number);
    end if;
    if regent.owner_clause(shared) is null then
        execute query using rows;
    else
        perform regent.as_owner(shared.name::regclass, query, rows);
    end if;
end $$;

create or replace function regent.lock_row(table_number int, key jsonb, out present text) language plpgsql as $$
begin
    execute format('select regent.lock_row_%s($1)', table_number) into present using key;
end $$;

-- Why home cannot check a table together with these.
create or replace function regent.home_hazards(relation regclass, checked regclass[]) returns setof text language plpgsql stable as $$
begin
    return query
        select format('foreign key %I connects %s and %s: share them together with --all, or keep both local', conname, conrelid::regclass, confrelid::regclass)
        from regent.foreign_keys_at(regent.relations(relation)) as k, lateral (select array[regent.root(conrelid), regent.root(confrelid)]) as pair (ends)
        where conparentid = 0 and ends && checked and not ends <@ checked and regent.is_enforced(k);
end $$;
