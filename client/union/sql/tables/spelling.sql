-- Values travel as text. For most types a cast gives that text and reads it. This file has the exceptions.

-- The types of a table's stored columns, and all types inside those.
create or replace function regent.column_types(relation regclass) returns table (name text, type oid)
language plpgsql stable as $$
begin
    return query
        with recursive parts (part_of, part) as (
            select attname, atttypid from pg_attribute where attrelid = relation and attnum > 0 and attgenerated = ''
            union
            select part_of, unnest((
                select array[typbasetype, typelem]
                    || array(select atttypid from pg_attribute where attrelid = typrelid and attnum > 0)
                    || array(select rngsubtype from pg_range where typtype in ('r', 'm') and part in (rngtypid, rngmultitypid))
                from pg_type where oid = part))
            from parts
        )
        select part_of::text, part from parts where part <> 0;
end $$;

-- The casts of PostgreSQL and of extensions keep values. Others may do anything.
create or replace function regent.has_own_cast(source oid, target oid) returns boolean language plpgsql stable as $$
begin
    return exists (
        select from pg_cast c where (castsource, casttarget) = (source, target) and c.oid >= 16384 and castmethod <> 'i'
            and not exists (select from pg_depend where (classid, objid, deptype) = ('pg_cast'::regclass, c.oid, 'e')));
end $$;

-- `needs_output` means that only the type's output function gives its exact text. A cast from the type `read_as` reaches
-- its input function. That is null if all candidates have a cast of their own.
create or replace function regent.spelling(type oid, modifier int, out needs_output boolean, out read_as text)
language plpgsql stable as $$
begin
    while exists (select from pg_type where oid = type and typtype = 'd') loop
        select typbasetype, typtypmod into type, modifier from pg_type where oid = type;
    end loop;
    -- The cast cuts trailing spaces, and only a length would bring them back.
    needs_output := type = 'bpchar'::regtype and modifier < 0 or regent.has_own_cast(type, 'text'::regtype);
    select name into read_as from unnest('{text, varchar, bpchar}'::text[]) as name
    where not regent.has_own_cast(name::regtype, type) limit 1;
end $$;

-- The columns for which plain casts are not enough.
create or replace function regent.odd_spellings(relation regclass) returns table (name text, needs_output boolean, read_as text)
language plpgsql stable rows 1 as $$
begin
    return query
        select attname::text, s.* from pg_attribute, regent.spelling(atttypid, atttypmod) as s
        where attrelid = relation and attnum > 0 and not attisdropped and attgenerated = ''
            and (s.needs_output or s.read_as is distinct from 'text')
            and (atttypid >= 10000 or atttypid = 'bpchar'::regtype
                or atttypid = any (array(select unnest(array[castsource, casttarget]) from pg_cast where oid >= 16384)));
end $$;

-- The expression for the text of a value.
create or replace function regent.as_text(value text, needs_output boolean) returns text language sql immutable as $$
    select case when needs_output then 'case when num_nulls(' || value || ') = 0 then concat(' || value || ') end'
        else value || '::text' end
$$;

-- The same by the name of its type.
create or replace function regent.printed(value text, type text) returns text language plpgsql stable as $$
begin
    return (
        select regent.as_text(value, needs_output) from regent.spelling(to_regtype(type), -1));
end $$;

-- Null for a plain cast. That from text to regclass reads neither `-` nor a number, which its output can be.
create or replace function regent.read_through(type oid, read_as text) returns text language plpgsql stable as $$
begin
    return coalesce(nullif(read_as, 'text'), (select 'bpchar' from pg_type where oid = type and typoutput = 'regclassout'::regproc));
end $$;

-- What follows `::` to read a text as this type.
create or replace function regent.reading(type text) returns text language plpgsql stable as $$
begin
    return (
        select concat(regent.read_through(to_regtype(type), read_as) || '::', type) from regent.spelling(to_regtype(type), -1));
end $$;

-- Whether the present schema change was made in format 3. Unlike regent.has_format, all regions agree on it.
create or replace function regent.has_exact_texts() returns boolean language plpgsql stable as $$
begin
    return regent.acts_as_home() and regent.has_format(3)
        or (select content -> 'has_exact_texts' = 'true' from regent.schema_change order by version desc limit 1) is true;
end $$;

-- Whether a table keeps the plain casts of release 1.0.0. That release would take a row without a key for another one if
-- its text changed, and it reads texts through own casts. In all other tables, it understands exact texts.
create or replace function regent.has_old_texts(shared regent.shared) returns boolean language plpgsql stable as $$
begin
    if not exists (
        select from regent.odd_spellings(shared.name::regclass) where shared.is_keyless or read_as is distinct from 'text')
    then
        return false;
    end if;
    return exists (select from regent.table_trait where (table_number, trait) = (shared.number, 'old texts'))
        or not case when shared.policy is null then regent.has_format(3) else regent.has_exact_texts() end;
end $$;

-- It changes when the texts of a row type get or lose a field.
create or replace function regent.row_type_trait(type oid) returns text language sql stable as $$
    select format('row type %s %s', type, array(
        select attnum from pg_type join pg_attribute on attrelid = typrelid
        where pg_type.oid = type and attnum > 0 and not attisdropped order by attnum))
$$;

-- How a statement on another object can change the texts of a table. The types with 'names' print those of objects.
create or replace function regent.spelling_traits(shared regent.shared) returns setof text language plpgsql stable as $$
begin
    if regent.has_old_texts(shared) then return next 'old texts'; end if;
    return query
        select case typtype when 'c' then regent.row_type_trait(oid) else 'names ' || typname end from pg_type
        where oid = any (array(select type from regent.column_types(shared.name::regclass)))
            and (typtype = 'c' or typnamespace = 'pg_catalog'::regnamespace and typname ~ '^(reg|aclitem)');
end $$;

-- The expression that identifies the row `t` of a table without a key, like regent.hash_N.
create or replace function regent.row_hash(shared regent.shared) returns text language plpgsql stable as $$
begin
    return format('sha256(convert_to(array[%s]::text[]::text, ''UTF8''))',
        regent.listed_texts(regent.fields_of(shared), 't.@column'));
end $$;

-- Whether a row of a table without a key no longer has the text by which the regions know it. It reads the table.
create or replace function regent.has_respelled_rows(shared regent.shared) returns boolean language plpgsql
set timezone = 'UTC' set bytea_output = hex set quote_all_identifiers = off as $$
declare
    relation regclass := regent.relation_of(shared.number);
begin
    if relation is null or not shared.is_keyless or regent.stored_columns(relation) <> shared.key_columns then
        return false;
    end if;
    if to_regclass(shared.name) = relation then perform regent.grant_rights(shared.number); end if;
    shared.name := regent.full_name(relation);
    return regent.has_rows(relation,
        format('not exists (select from regent.shadow_%s s where s.k1 = %s and s.last is null)',
            shared.number, regent.row_hash(shared)));
end $$;

create or replace function regent.keyless_tables_with_names() returns setof regent.shared language sql stable as $$
    select * from regent.shared
    where is_keyless and number in (select table_number from regent.table_trait where trait like 'names %')
$$;

create or replace function regent.names_missing_object(shared regent.shared, texts jsonb) returns boolean language plpgsql as $$
begin
    perform regent.respelled(shared, texts);
    return false;
exception
    when undefined_table or undefined_object or undefined_function or invalid_schema_name then return true;
    when data_exception or integrity_constraint_violation then return false;
end $$;

-- After a replay that has left a table without a key its number, because no row at home names the object. Late rows that
-- do name it no longer match their shadows. They leave the table, and wait for regent.reject_former_names.
create or replace function regent.lift_former_names(shared regent.shared, seen jsonb) returns void language plpgsql
set timezone = 'UTC' set bytea_output = hex set quote_all_identifiers = off as $$
declare
    late_rows jsonb[];
    counted bigint;
    removed bigint;
begin
    perform regent.lock_table(shared.name);
    late_rows := array(
        select texts from (select distinct state -> 'row' from regent.unseen_states(shared.number, seen)) as unseen (texts)
        where regent.names_missing_object(shared, texts));
    if late_rows = '{}' then return; end if;
    execute format($sql$
        with emptied as (
            update regent.shadow_%1$s s set events = '{0}' from unnest($1) as texts, regent.shadow_%1$s former
            where s.k1 = regent.hash_%1$s(texts) and former.k1 = s.k1 and s.events[1] > 0 returning texts, former.events[1]
        ) select array_agg(texts), sum(events) from emptied$sql$, shared.number) into late_rows, counted using late_rows;
    if counted is null then return; end if;
    removed := regent.as_owner(shared.name::regclass, format($sql$
        with gone as (
            delete from %s t where not exists (select from regent.shadow_%s s where s.k1 = %s and s.events[1] > 0) returning 1
        ) select to_jsonb(count(*)) from gone$sql$, shared.name, shared.number, regent.row_hash(shared)));
    -- Rows that were written without capture have no shadow either, and no state could bring them back.
    if removed <> counted then raise sqlstate 'RG000'; end if;
    insert into regent.waiting (table_number, format, state, reason, error, writer)
    select shared.number, 1, regent.row_state(shared.number, texts), 'error', 'it names a missing object', regent.writer()
    from unnest(late_rows) as texts on conflict do nothing;
exception when sqlstate 'RG000' then
    null;
end $$;

-- Whether a statement may have changed what a type like regclass prints.
create or replace function regent.may_rename(statement jsonb, type text) returns boolean language sql immutable as $$
    select (statement ->> 'tag' ~ '^DROP'
            or statement ->> 'tag' ~ '^ALTER' and statement ->> 'text' ~* '\m(rename|schema|drop(?!\s+(default|not)\M))\M')
        and statement ->> 'tag' ~ case
            when type in ('regconfig', 'regdictionary') then 'TEXT SEARCH|SCHEMA|EXTENSION|OWNED'
            when type in ('regrole', 'aclitem') then 'ROLE'
            else '' end
$$;

-- Adds what a statement has done to the texts of tables that it does not name: the types whose late values may no longer
-- be readable to "types", their tables to "retexted", and the tables that need a new number to "respelled".
create or replace function regent.with_spellings(statement jsonb) returns jsonb language plpgsql as $$
declare
    types oid[];
    tables int[];
    recast int[];
    respelled int[];
begin
    select array_agg(coalesce(row_type, to_regtype(named)::oid)), array_agg(table_number) into types, tables
    from regent.table_trait, cast(substring(trait from '^row type (\d+)') as oid) as row_type,
        substring(trait from '^names (.*)') as named
    where case
        when row_type is not null then trait <> regent.row_type_trait(row_type)
        -- A table without a key would be sent again, so a large one is read first.
        when named is not null and regent.may_rename(statement, named) then (
            select not is_keyless or pg_relation_size('regent.shadow_' || number) < 1000000 or regent.has_respelled_rows(s)
            from regent.shared s where number = table_number) end;
    insert into regent.unchecked_names
    select relation from regent.table_trait, regent.relation_of(table_number) as relation
    where table_number = any (tables) and trait like 'names %' and relation is not null and statement ->> 'text' ~* '\mdrop\M';
    -- A cascade can reach the function of a cast from any object.
    if statement ->> 'tag' ~ 'CAST' or statement ->> 'text' ~* '\mdrop\M' and statement ->> 'text' ~* '\m(cascade|owned)\M' then
        recast := array(select table_number from regent.table_trait where trait = 'old texts') || array(
            select number from regent.shared
            where statement ->> 'tag' = 'CREATE CAST' and exists (select from regent.odd_spellings(name::regclass)));
        respelled := array(
            select number from regent.shared s where case when number = any (recast) then regent.has_respelled_rows(s) end);
    end if;
    return statement || jsonb_build_object('types', regent.texts_in(statement -> 'types')::oid[] || types,
        'retexted', tables || recast, 'respelled', respelled);
end $$;

-- At the commit of a schema change. A dropped object is printed as its number, which means something else in each region.
create or replace function regent.check_names() returns void language plpgsql as $$
declare
    named record;
begin
    for named in
        with taken as (delete from regent.unchecked_names returning relation)
        select relation::regclass, name from taken, regent.column_types(relation) join pg_type on oid = type
        group by 1, 2 having bool_or(typnamespace = 'pg_catalog'::regnamespace and typname ~ '^reg') and bool_and(typtype <> 'c')
    loop
        continue when not regent.has_rows(named.relation, format('concat(t.%I) ~ %L', named.name, '(^|[{,])[0-9]+($|[},])'));
        perform regent.refuse_statement(format('the drop of an object that column %I of %s names', named.name, named.relation),
            'Delete those rows before the commit, or make the column text.');
    end loop;
end $$;
