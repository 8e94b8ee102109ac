-- A failed CREATE INDEX CONCURRENTLY leaves an invalid index that only home has. PostgreSQL avoids its name when it chooses
-- one, so a replay has to avoid it too.

-- Rewriting its table can make such an index valid, but its dependencies still show which transaction has made it.
create or replace function regent.unfinished_indexes() returns table (began xid8, index regclass, is_valid boolean)
language plpgsql stable as $$
begin
    return query select distinct transaction, indexrelid::regclass, indisvalid
        from regent.unfinished_build join pg_index on indrelid = relation
        join pg_depend d on (classid, objid) = ('pg_class'::regclass, indexrelid) and d.xmin = transaction::xid;
end $$;

-- The row commits together with the invalid index, and regent.after_statement deletes it.
create or replace function regent.begin_build(target oid) returns xid8 language sql strict as $$
    delete from regent.unfinished_build where transaction not in (select began from regent.unfinished_indexes());
    insert into regent.unfinished_build values (pg_current_xact_id(), target) returning transaction;
$$;

create or replace function regent.check_reindex(kind text, target oid) returns void language plpgsql as $$
begin
    perform regent.refuse_statement('REINDEX of an invalid index',
        format('Drop the index %s, and create it again. If it is still being built, wait for that.', index))
    from regent.unfinished_indexes() join pg_index on indexrelid = index join pg_class c on c.oid = index
    where not is_valid and case kind
        when 'database' then true when 'schema' then relnamespace = target else indrelid = any (regent.relations(target)) end;
end $$;

-- Before VACUUM FULL or CLUSTER. They do not check uniqueness, so they leave a unique index invalid.
create or replace function regent.check_rewrite(command text, target oid) returns void language plpgsql as $$
begin
    perform regent.refuse_statement(command || ' of a table with an invalid index',
        format('Drop the index %s first. If it is still being built, wait for that.', index))
    from regent.unfinished_indexes() join pg_index i on indexrelid = index
    where not is_valid and not indisunique and case
        when target is not null then indrelid = any (regent.relations(target))
        else command <> 'CLUSTER' or exists (select from pg_index where indrelid = i.indrelid and indisclustered) end;
end $$;

-- After TRUNCATE or ALTER TABLE. If that has rebuilt such an index, its lock still keeps other sessions from using it.
create or replace function regent.keep_indexes_invalid() returns void language plpgsql as $$
declare
    rebuilt oid;
begin
    for rebuilt in select index from regent.unfinished_indexes() where is_valid loop
        update pg_index set indisvalid = false, indisready = false where indexrelid = rebuilt and regent.is_own(xmin);
    end loop;
end $$;

create or replace function regent.leftover_problems() returns setof text language sql stable as $$
    select format('index %1$s exists only here: its concurrent build has failed, and it was rebuilt since. '
        'Run `DROP INDEX %1$s`, and create it again', regent.full_name(index))
    from regent.unfinished_indexes() where is_valid
$$;

create or replace function regent.invalid_indexes() returns text[] language plpgsql stable as $$
begin
    return array(
        select regent.full_name(indexrelid) from pg_index
        where not indisvalid and (select relkind = 'i' and relpersistence <> 't' and relnamespace <> 'pg_toast'::regnamespace
            from pg_class where oid = indexrelid)
        union select regent.full_name(index) from regent.unfinished_indexes());
end $$;

-- Returns {"reserved": names} for a change that needs it. Refuses what the other regions cannot do without such an index.
create or replace function regent.reserved_names(statement jsonb) returns jsonb language plpgsql as $$
declare
    former text[] := regent.texts_in(statement -> 'invalid_indexes');
    objects oid[];
    culprit text;
begin
    if former = '{}' or statement -> 'is_concurrent' = 'true' or statement ->> 'tag' ~ '^DROP' then return '{}'; end if;
    objects := regent.texts_in((statement -> 'targets') || jsonb_path_query_array(statement, '$.objects[*].id'));
    former := former || array(select regent.full_name(jsonb_array_elements_text(statement -> 'unfinished_indexes')::oid));
    select name into culprit from unnest(former || regent.invalid_indexes()) as name
    join pg_index leftover on indexrelid = to_regclass(name)
    where indexrelid = any (objects) and (indisvalid or statement ->> 'tag' = 'COMMENT' or indexrelid = objects[1])
        or exists (select from pg_inherits h where inhrelid = leftover.indexrelid and regent.is_own(h.xmin))
        or exists (select from pg_constraint k where conindid = leftover.indexrelid and regent.is_own(k.xmin))
        -- A region of 1.0.0 reserves no names.
        or not regent.has_format(3) and exists (
            select from pg_index i join pg_class c on c.oid = i.indexrelid
            where i.indrelid = leftover.indrelid and c.oid = any (objects || (statement ->> 'created')::oid)
                and relname ~ '\d$' and strpos(lower(statement ->> 'text'), lower(relname)) = 0);
    if found then
        perform regent.refuse_statement(format('a statement that depends on the invalid index %s', culprit),
            'Only home has that index. Drop it first.');
    end if;
    return case when statement -> 'created' = '0' then '{}' else jsonb_build_object('reserved', regent.invalid_indexes()) end;
end $$;

-- Runs a statement while empty types stand in for the indexes that home has and this region lacks.
create or replace function regent.run_with_names_reserved(change jsonb) returns void language plpgsql as $$
declare
    has_indexes boolean := change @? '$.results[*] ? (@.address[0] == "index" && @.hashes.size() > 0)';
    names text[] := array(
        select distinct name from unnest(
            regent.texts_in(change -> 'reserved') || array(select name from regent.pending_index where has_indexes)) as name
        where to_regnamespace(quote_ident((parse_ident(name))[1])) is not null
            and to_regclass(name) is null and to_regtype(name) is null
            and regent.index_address(name) not in (select address from regent.results_in(change)));
begin
    perform regent.run_locally(format('create type %s as ()', name)) from unnest(names) as name;
    perform regent.run_with_lifting(change);
    perform regent.run_locally(format('drop type %s', name)) from unnest(names) as name;
end $$;
