-- The foreign keys between the tables that home checks.

create or replace function regent.is_home() returns boolean language sql stable as $$
    select home = regent.region() from regent.membership
$$;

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

create or replace function regent.fields(variable text, relation oid, columns smallint[]) returns text language sql stable as $$
    select string_agg(format('%s.%I', variable, regent.column_name(relation, number)), ', ') from unnest(columns) as number
$$;

-- Statements that raise an error if the row `changed` has got a parent that is not here. The detail names that parent.
create or replace function regent.parent_check(reference pg_constraint) returns text language sql stable as $$
    select format($sql$
    if num_nulls(%1$s) < %9$s and record_image_ne(row(%1$s), row(%2$s)) %8$s then
        perform from %3$s p where %4$s for key share;
        if not found then raise foreign_key_violation using message = %5$L, detail = jsonb_build_object('table', %6$L, 'row', jsonb_build_object(%7$s)); end if;
    end if;$sql$,
        regent.fields('changed', reference.conrelid, reference.conkey), regent.fields('former', reference.conrelid, reference.conkey),
        regent.rows_of(reference.confrelid), regent.refers(reference, 'changed', 'p'),
        format('foreign key %I finds no row in %s', reference.conname, regent.full_name(reference.confrelid)),
        regent.full_name(regent.root(reference.confrelid)),
        (select string_agg(format('%L, changed.%I::text', regent.column_name(reference.confrelid, parent), regent.column_name(reference.conrelid, child)), ', ')
            from unnest(reference.conkey, reference.confkey) as part (child, parent)),
        'and (select ' || pg_get_partition_constraintdef(reference.conrelid) || ' from (select changed.*) as c)',
        case reference.confmatchtype when 'f' then cardinality(reference.conkey) else 1 end)
$$;

-- The same if the row `former` has left children behind. Other regions let it go, because home will answer for the children.
create or replace function regent.child_check(reference pg_constraint) returns text language sql stable as $$
    select format($sql$
    if num_nulls(%1$s) = 0 and record_image_ne(row(%1$s), row(%2$s)) then
        if regent.is_home() and exists (select from %3$s c where %4$s and not exists (select from %5$s p where %6$s)) then
            raise restrict_violation using message = %7$L;
        end if;
    end if;$sql$,
        regent.fields('former', reference.confrelid, reference.confkey), regent.fields('changed', reference.confrelid, reference.confkey),
        regent.rows_of(reference.conrelid), regent.refers(reference, 'c', 'former'), regent.rows_of(reference.confrelid), regent.refers(reference, 'c', 'p'),
        format('table %s still refers to it by %I', regent.full_name(reference.conrelid), reference.conname))
$$;

-- Makes regent.check_keys_N for a table that home checks.
create or replace function regent.link_table(table_number int) returns void language plpgsql
set session_replication_role = replica set search_path = pg_catalog, pg_temp as $$
declare
    relation regclass := (select name from regent.shared where policy is not null and number = table_number);
    body text;
begin
    if relation is null then return; end if;
    select concat(e'#variable_conflict use_column\nbegin',
        string_agg(regent.child_check(k), '' order by conname) filter (where confrelid = any (family)),
        string_agg(regent.parent_check(k), '' order by conname) filter (where conrelid = any (family)), e'\nend')
    into body from regent.relations(relation) as family, pg_constraint k where contype = 'f' and conparentid = 0;
    if exists (select from pg_proc where oid = to_regproc('regent.check_keys_' || table_number) and prosrc = body) then return; end if;
    execute format('create or replace function regent.check_keys_%s(former %2$s, changed %2$s) returns void language plpgsql as %3$L',
        table_number, relation, body);
end $$;

-- Checks a row that was written with deferred keys. `former` is what regent.lock_row had returned before.
create or replace function regent.check_keys(table_number int, key jsonb, former text) returns void language plpgsql as $$
begin
    execute format('select regent.check_keys_%1$s($1::%2$s, $2::%2$s)', table_number, (select name from regent.shared where number = table_number))
    using former, regent.lock_row(table_number, key);
end $$;

create or replace function regent.lock_row(table_number int, key jsonb, out present text) language plpgsql as $$
begin
    execute format('select regent.lock_row_%s($1)', table_number) into present using key;
end $$;

-- Why home cannot check a table together with these.
create or replace function regent.home_hazards(relation regclass, checked regclass[]) returns setof text language sql stable as $$
    select format('foreign key %I connects %s and %s: share them together', conname, conrelid::regclass, confrelid::regclass)
    from pg_constraint, lateral (select array[regent.root(conrelid), regent.root(confrelid)]) as pair (ends)
    where contype = 'f' and conparentid = 0 and relation = any (ends) and ends && checked and not ends <@ checked
    union all
    select format('constraint %I is deferrable, so arriving rows are not checked against it: make it NOT DEFERRABLE', conname)
    from pg_constraint where relation = any (checked) and conrelid = any (regent.relations(relation)) and contype in ('u', 'x') and condeferrable
$$;
