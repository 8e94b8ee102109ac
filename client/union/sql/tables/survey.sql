-- What the dry run of regent.share_all finds in one region, and how home compares the regions.

-- Partitions go with their table, and an extension fills its own tables in each region.
create or replace function regent.user_relations(kinds "char"[]) returns setof regclass language sql stable as $$
    select c.oid from pg_class c join pg_namespace n on n.oid = relnamespace
    where relkind = any (kinds) and not relispartition and nspname !~ '^(pg_|regent$|information_schema$)'
        -- pg_repack makes its work tables there, in one region.
        and (nspname <> 'repack' or not exists (select from pg_extension where extname = 'pg_repack'))
        and not exists (select from pg_depend where (classid, objid, deptype) = ('pg_class'::regclass, c.oid, 'e'))
$$;

create or replace function regent.shareable_tables() returns setof regclass language sql stable as $$
    select relation from regent.user_relations('{r, p}') as relation join pg_class c on c.oid = relation, regent.membership
    where relpersistence = 'p' and (local_tables = '{}' or regent.full_name(relation) <> all (local_tables))
$$;

-- A name without a schema is in `public`.
create or replace function regent.named_relation(name text) returns regclass language plpgsql stable as $$
begin
    return to_regclass(case when cardinality(parse_ident(name)) = 1 then 'public.' || name else name end);
exception when invalid_parameter_value or syntax_error_or_access_rule_violation or feature_not_supported then
    return null;
end $$;

create or replace function regent.named_relations(names jsonb) returns regclass[] language sql stable as $$
    select array_remove(array(select regent.named_relation(jsonb_array_elements_text(names))), null)
$$;

-- A hash for each kind of thing that all regions need alike. A dump and a restore move parentheses and casts.
create or replace function regent.definition_hashes(relation regclass) returns jsonb language sql stable as $$
    select jsonb_object_agg(kind, (
        select left(encode(sha256(convert_to(coalesce(string_agg(line, e'\n' order by line collate "C"), ''), 'UTF8')), 'base64'), 8) from unnest(lines) as line))
    from regent.relations(relation) as family, lateral (select '::[a-z ]+(\[\])?|[() ]') as ignored (spelling), lateral (values
        ('columns', array(select concat(entry - 'generated', regexp_replace(entry ->> 'generated', spelling, '', 'g'))
            from jsonb_array_elements(regent.shape(relation, true) -> 'columns') as entry)),
        ('constraints', array(select conname || regexp_replace(pg_get_constraintdef(oid), spelling, '', 'g')
            from pg_constraint where conrelid = any (family) and contype <> 'n' and conparentid = 0)),
        ('unique indexes', array(select regexp_replace(pg_get_indexdef(indexrelid), spelling, '', 'g') from pg_index where indrelid = any (family) and indisunique)),
        ('partitions', array(select concat(oid::regclass, pg_get_expr(relpartbound, oid)) from pg_class where oid = any (family)))
    ) as parts (kind, lines)
$$;

create or replace function regent.hash_rows(relation regclass) returns jsonb language sql set enable_seqscan = on as $$
    select regent.as_owner(relation, format(
        'select jsonb_build_object(''rows'', count(*), ''hash'', sum(hashtextextended(row(%s)::text collate "C", 0))::text) from %s t',
        (select string_agg(format('t.%I', name), ', ') from unnest(regent.stored_columns(relation)) as name), relation))
$$;

create or replace function regent.survey_table(relation regclass, mode text, rules jsonb, checked regclass[]) returns jsonb language plpgsql as $$
declare
    shared regent.shared := (select s from regent.shared s where name = (select regent.full_name(relation)));
    entry jsonb := jsonb_build_object('name', regent.full_name(relation), 'mode', mode, 'is_new', shared.number is null, 'key', regent.key_columns(relation, shared.key_columns),
        'rows', (select sum(greatest(reltuples, 0)::bigint) from pg_class where oid = any (regent.relations(relation)) and relkind = 'r'));
    refusals text[] := '{}';
begin
    if shared.number is not null and (mode = 'local' or not shared.rules @> (rules - 'merges')
        or shared.policy is not null and (not shared.rules @> rules or shared.policy -> 'is_owned' <> to_jsonb(mode = 'owned')))
    then
        refusals := array['it is shared already, with other choices: leave them out, and change them with `regent union rule`'];
    elsif mode <> 'local' then
        refusals := case when shared.number is null and regent.owner_can_read(relation) then regent.refusals(relation, rules, true) end
            || array(select unnest(regent.hazards_among(relation, checked)) except select unnest(shared.hazards) order by 1);
        entry := entry || jsonb_build_object('definition', regent.definition_hashes(relation));
        if shared.number is null and refusals = '{}' and not regent.is_home() then entry := entry || regent.hash_rows(relation); end if;
    end if;
    return entry || jsonb_build_object('rules', rules, 'refusals', refusals);
end $$;

-- The findings of the other regions about one table.
create or replace function regent.elsewhere(others jsonb, table_name text) returns table (label text, region int, entry jsonb) language sql stable as $$
    select key, (value -> 'region')::int, jsonb_path_query_first(value, '$.tables[*] ? (@.name == $name)', jsonb_build_object('name', table_name)) from jsonb_each(others)
$$;

-- Regions must have the same rows or none. Adds the `holders`, which have rows, and the `source`, which sends them.
create or replace function regent.compare_table(own jsonb, others jsonb) returns jsonb language plpgsql as $$
declare
    name text := own ->> 'name';
    refusals text[] := array(
        select case when entry is null then format('%s lacks it: create it there', label)
            when entry -> 'is_new' <> own -> 'is_new' then format('only one of home and %s shares it yet: see `regent union status --wait`', label)
            else (select 'its ' || string_agg(key, ' and ') || format(' differ in %s: compare the output of pg_dump --schema-only, and make them equal', label)
                from jsonb_each(own -> 'definition') where value <> entry -> 'definition' -> key) end
        from regent.elsewhere(others, name));
    holders int[] := array(select region from regent.elsewhere(others, name) where entry ->> 'hash' is not null order by 1);
begin
    refusals := array_remove(refusals, null);
    if own -> 'is_new' = 'true' and own ->> 'mode' <> 'local' and own -> 'refusals' = '[]' and refusals = '{}' then
        if holders <> '{}' then own := own || regent.hash_rows(name::regclass); end if;
        if regent.has_rows(name::regclass) then holders := regent.region()::int || holders; end if;
        refusals := array(
            select format('its rows differ (%s): bring all rows into one region, and empty it in the others', string_agg(format('%s in %s', entry -> 'rows', label), ', ' order by label))
            from (select 'the home region' as label, own as entry union all select label, entry from regent.elsewhere(others, name)) as regions
            having count(distinct entry ->> 'hash') > 1);
        own := own || jsonb_build_object('holders', holders, 'source', (select holders[1] from jsonb_object_keys(others) having count(*) >= cardinality(holders)));
    end if;
    return own || jsonb_build_object('refusals', own -> 'refusals' || to_jsonb(refusals));
end $$;
