-- A failed CREATE INDEX CONCURRENTLY leaves an invalid index that only home has. PostgreSQL avoids its name when it chooses
-- one, so a replay has to avoid it too.

create or replace function regent.invalid_indexes() returns text[] language plpgsql stable as $$
begin
    return array(
        select regent.full_name(indexrelid) from pg_index
        where not indisvalid and (select relkind = 'i' and relpersistence <> 't' and relnamespace <> 'pg_toast'::regnamespace
            from pg_class where oid = indexrelid));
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
    select name into culprit from unnest(former || regent.invalid_indexes()) as name
    join pg_index leftover on indexrelid = to_regclass(name)
    where indexrelid = any (objects) and (indisvalid or statement ->> 'tag' = 'COMMENT' or indexrelid = objects[1])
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
