-- What the templates are filled with. In a statement, `t` is the table, and `s` its shadow.
-- That calls its key columns k1, k2 and so on, so no name of a user collides with its own.

-- The settings on which the text of these fields depends. Each costs time in every write.
create or replace function regent.text_settings(fields regent.field[]) returns text language plpgsql immutable as $$
begin
    return (
        select case bool_and(type in ('date', 'timestamp without time zone', 'timestamp with time zone'))
                when true then ' set datestyle = iso'
                when false then ' set datestyle = iso set intervalstyle = postgres set extra_float_digits = 3 set lc_monetary = ''C'''
                    ' set search_path = pg_catalog, pg_temp' end
            -- The states of one row are recognized by the text of its key.
            || case when bool_or(rule = 'key') then ' set timezone = ''UTC'' set bytea_output = hex' else '' end
        from unnest(fields), rtrim(base_type, '[]') as type
        where type not in ('text', 'character varying', 'jsonb', 'json', 'smallint', 'integer', 'bigint', 'numeric', 'character', 'boolean', 'uuid', 'inet')
            and (type <> 'bytea' or rule = 'key'));
end $$;

create or replace function regent.table_values(shared regent.shared, fields regent.field[]) returns jsonb language plpgsql stable as $$
begin
    return jsonb_build_object(
        'n', shared.number, 'table', shared.name, 'table_name', quote_literal(shared.name), 'version', shared.version,
        'version_field', ', ''s'', ' || nullif(shared.version, 0),
        'as_owner', regent.owner_clause(shared),
        -- An owner can define the cast from a partition's row to its table's.
        'partitions_as_owner', case when pg_partition_root(shared.name::regclass) is not null then regent.owner_clause(shared) end,
        'for_owner', case when regent.owner_clause(shared) is not null then 'security definer set search_path = pg_catalog, pg_temp' end,
        'immediate', (select 'set constraints ' || string_agg(distinct constraint_name, ', ') || ' immediate;' from regent.rechecks(shared.name::regclass)),
        'has_policy', shared.policy is not null,
        'deletes_win', coalesce(shared.policy -> 'deletes_win', 'false'), 'is_owned', coalesce(shared.policy -> 'is_owned', 'false'),
        'settings', regent.text_settings(fields),
        'assignments', regent.list(fields, 'result.@column := (texts ->> @name)::@type;', e'\n    '),
        'texts', regent.texts_of('present', fields),
        'columns', regent.list(fields, '@column'),
        'merged_values', regent.list(fields, 'merged.@column'));
end $$;

create or replace function regent.key_values(key regent.field[]) returns jsonb language plpgsql stable as $$
begin
    return jsonb_build_object(
        'key_definitions', regent.list(key, 'k@place @type@collate'),
        'shadow_key', regent.list(key, 'k@place'),
        'present_key', regent.list(key, 'present.@column'),
        'row_key', regent.list(key, 't.@column'),
        'key_of_row', regent.texts_of('t', key),
        'key_of_shadow', format('jsonb_object(array[%s], array[%s])', regent.list(key, '@name'), regent.listed_texts(key, 's.k@place')),
        'key_is_respelled', regent.differ('changed', 'former', key),
        'key_has_changed', regent.differ('new', 'old', key)
    ) || (
        select jsonb_object_agg(subject || '_of_' || source, regent.list(key, own || ' @equals ' || other, ' and '))
        from (values ('row', 't.@column'), ('shadow', 's.k@place')) as subjects (subject, own), (values
            ('changed', 'changed.@column'), ('incoming', 'incoming.@column'), ('written', 'written.@column'), ('row', 't.@column'),
            ('key', '(key ->> @name)::@type')) as sources (source, other));
end $$;

-- The arrays of a shadow. The place of a dropped column is in them too.
create or replace function regent.shadow_values(shared regent.shared, fields regent.field[]) returns jsonb language plpgsql stable as $$
begin
    return (
        select jsonb_build_object(
            'set_shadow', 'generation = shadow.generation, vector = shadow.vector, deleted = shadow.deleted, last = shadow.last, stamps = shadow.stamps, '
                'events = shadow.events, records = shadow.records, overwrites = shadow.overwrites, counted = shadow.counted',
            'zeros', format('''{%s}''', string_agg('0', ',')), 'ones', format('''{%s}''', string_agg('1', ',')),
            'stamps', string_agg(format('coalesce(state -> ''t'' -> %s, ''1'') ->> 0', place - 1), ', '),
            'live_stamps', format('array[%s]::bigint[]', string_agg(format('coalesce(s.stamps[%s], 1)', place), ', ') filter (where names <> '[]')))
        from jsonb_array_elements(shared.stamped_columns) with ordinality as stamp (names, place)
    ) || (
        select jsonb_build_object(
            'empty_records', format('array[%s]::jsonb[]', string_agg('''{}''', ', ')),
            'first_records', format('array[%s]::jsonb[]', string_agg(regent.written_record(f, '''{}''', 'present', '''0.0'', 1', '0, 0'), ', ' order by position)),
            'records', string_agg(format('state -> ''r'' -> %s', position - 1), ', ' order by position))
        from unnest(shared.recorded_columns) with ordinality as record (name, position) left join unnest(fields) as f using (name));
end $$;

-- The audit compares a row without its key, which regions may spell differently. So may they a set and a counter.
create or replace function regent.audit_values(shared regent.shared, key regent.field[], merged regent.field[]) returns jsonb language plpgsql stable as $$
declare
    own text := regent.list(key, 't.@column');
    after text := regent.list(key, '(after ->> @name)::@type@collate');
begin
    return jsonb_build_object(
        'content', (select format('row(%s)::text collate "C"', string_agg(regent.list(array[f], case rule
            when 'counter' then 'trim_scale(t.@column::numeric)'
            when 'set' then 'case when cardinality(t.@column) < 2 then t.@column
                else array(select distinct element collate "C" from unnest(t.@column) as element order by 1) end collate "C"'
            else 't.@column' end), ', ')) from unnest(merged) as f),
        'upto', regent.list(key, '(upto ->> @name)::@type@collate'),
        -- A comparison of rows finds only operators in the search path. With others, the index serves only the first column.
        'row_is_after', case when 'operator(pg_catalog.=)' = all (select equals from unnest(key)) then format('row(%s) > row(%s)', own, after)
            else format('%s %s %s and record_gt(row(%s), row(%s))', regent.list(key[:1], 't.@column'),
                regent.index_operator(regent.key_index(shared.name::regclass, shared.key_columns), 1, 4),
                regent.list(key[:1], '(after ->> @name)::@type'), own, after) end);
end $$;

-- No UPDATE can set a column that is GENERATED ALWAYS AS IDENTITY, so such a change replaces the row.
create or replace function regent.update_values(merged regent.field[], fillings jsonb) returns jsonb language plpgsql stable as $$
declare
    settable regent.field[] := array(select f from unnest(merged) as f where not is_identity);
    identities regent.field[] := array(select f from unnest(merged) as f where is_identity);
    statement text := case when cardinality(settable) = 0 then 'null;' else 'update {{table}} t set {{from_merged}} where {{row_of_incoming}};' end;
begin
    fillings := fillings || jsonb_build_object('from_merged', regent.list(settable, '@column = merged.@column'),
        'identity_differs', regent.differ('merged', 'present', identities));
    return jsonb_build_object(
        'update', regent.fill(case when cardinality(identities) = 0 then statement else 'if {{identity_differs}} then
                with gone as (delete from {{table}} t where {{row_of_incoming}} returning 1)
                insert into {{table}} ({{columns}}) overriding system value select {{merged_values}} from gone;
            else ' || statement || ' end if;' end, fillings));
end $$;

-- Equal keys can have several spellings, such as 1.0 and 1.00. Within a generation, the lowest text stays.
create or replace function regent.spelling_values(key regent.field[], merged regent.field[], fillings jsonb) returns jsonb
language plpgsql stable as $$
declare
    spelled regent.field[] := array(select f from unnest(key) as f where base_type not in ('smallint', 'integer', 'bigint', 'uuid'));
begin
    return jsonb_build_object('values_differ', regent.differ('merged', 'present', spelled || merged),
        'spelling', case when cardinality(spelled) > 0 then format(e'\n            if %s and row(%s)::text collate "C" < row(%s)::text then %s end if;',
            regent.differ('incoming', 'merged', spelled), regent.list(spelled, 'incoming.@column'), regent.list(spelled, 'merged.@column'),
            regent.list(spelled, 'merged.@column := incoming.@column;', ' ')) end,
        'respelling', case when cardinality(spelled) > 0 then format(e'\n            if %s then update %s t set %s where %s; end if;',
            regent.differ('merged', 'present', spelled), fillings ->> 'table', regent.list(spelled, '@column = merged.@column'),
            fillings ->> 'row_of_incoming') end);
end $$;

create or replace function regent.rule_values(shared regent.shared, fields regent.field[]) returns jsonb language plpgsql stable as $$
begin
    return jsonb_build_object(
        'writes', regent.write_statements(fields),
        'markers', regent.marker_statements(shared, fields),
        'reverses_extreme', regent.reverses_extreme(fields),
        'joins', regent.join_statements(fields),
        'adjustments', regent.adjust_statements(shared.name, fields));
end $$;

-- Columns of these types narrow the search for a row, and let it use an index.
create or replace function regent.keyless_values(fields regent.field[]) returns jsonb language sql stable as $$
    select jsonb_build_object('key_definitions', 'k1 bytea', 'shadow_key', 'k1', 'listed_texts', regent.list(fields, 'texts ->> @name'),
        'column_list', '(' || nullif(regent.list(fields, '@column'), '') || ')',
        'is_like_incoming', regent.list(
            array(select f from unnest(fields) as f where base_type ~ '^(smallint|integer|bigint|numeric|text|character.*|uuid|bytea|date|timestamp.*)$'),
            '(incoming.@column is null or t.@column = incoming.@column) and ', ''))
$$;

-- All that the gate needs to know of a table. Its text has no dollar sign, and so cannot end a quote.
create or replace function regent.stored_layout(shared regent.shared, fields regent.field[], fillings jsonb) returns jsonb
language plpgsql stable as $$
begin
    return jsonb_build_object('layout', replace(jsonb_strip_nulls(jsonb_build_object(
        'version', shared.version, 'is_keyless', shared.is_keyless,
        'stamp_count', jsonb_array_length(shared.stamped_columns), 'record_count', cardinality(shared.recorded_columns),
        'has_policy', fillings -> 'has_policy', 'deletes_win', fillings -> 'deletes_win', 'is_owned', fillings -> 'is_owned',
        'applies_as_owner', fillings ->> 'as_owner' <> '', 'has_claims', fillings ->> 'claims' <> '',
        'has_parents', fillings ->> 'parents' <> '',
        'fields', array(
            select jsonb_build_object('name', name, 'rule', rule, 'place', place, 'needs_output', needs_output, 'read_as', read_as)
            from unnest(fields))))::text, '$', e'\\u0024'));
end $$;

create or replace function regent.template_values(shared regent.shared) returns jsonb language plpgsql stable as $$
declare
    fields regent.field[] := regent.fields_of(shared);
    key regent.field[] := fields[:cardinality(shared.key_columns)];
    merged regent.field[] := fields[cardinality(key) + 1:];
    fillings jsonb := regent.table_values(shared, fields);
begin
    fillings := fillings || regent.key_values(key) || regent.shadow_values(shared, fields) || regent.rule_values(shared, fields)
        || regent.audit_values(shared, key, merged) || '{"claims": null, "omissions": null, "parents": null}';
    if shared.rules -> 'first_claims' <> '[]' then
        fillings := fillings || jsonb_build_object('claims', regent.claim_statements(shared, fields, fillings));
    end if;
    -- With a policy, a batch has only the last state of each row, which must have all stamps.
    if shared.policy is null then
        fillings := fillings || regent.parent_statements(shared, fields) || jsonb_build_object('omissions', regent.omit_statements(fields));
    elsif shared.is_keyless then
        return fillings || regent.keyless_values(fields) || regent.stored_layout(shared, fields, fillings);
    end if;
    return fillings || regent.stored_layout(shared, fields, fillings) || regent.update_values(merged, fillings)
        || regent.spelling_values(key, merged, fillings) || jsonb_build_object(
        'names', regent.list(fields, '@name'),
        'small_texts', format('jsonb_object(array[%s], array[%s])', regent.list(fields, '@name'), (
            select string_agg(format(case when rule like 'lww%' then 'case when pg_column_size(%s) <= 2000 then %s end' else '%2$s' end,
                regent.list(array[f], 'present.@column'), regent.listed_texts(array[f], 'present.@column')), ', ')
            from unnest(fields) as f)),
        'scan', regent.fill('select {{key_of_row}} as key, {{content}} as content,
            (select regent.version(s.generation, s.vector, s.deleted, {{live_stamps}}) from regent.shadow_{{n}} s where {{shadow_of_row}}) as version,
            case when upto is not null then record_gt(row({{row_key}}), row({{upto}})) end as is_beyond from {{table}} t', fillings));
end $$;
