-- The columns of a table as the generator sees them, and how they become SQL text.

-- A stamp or a record has a place in its array. A key column has one in the key, and the rule 'key'.
create or replace function regent.fields_of(shared regent.shared) returns regent.field[] language plpgsql stable as $$
declare
    relation regclass := shared.name;
    key_index oid := regent.key_index(relation, shared.key_columns);
    is_exact boolean := not regent.has_old_texts(shared);
begin
    return array(
        select row(attname, format_type(atttypid, atttypmod), format_type(atttypid, null),
            case when attcollation <> typcollation then ' collate ' || attcollation::regcollation end,
            case when key_place is not null then 'key' else regent.rule_of(shared.rules, attname) end,
            coalesce(key_place, array_position(shared.recorded_columns, attname::text),
                (select place from jsonb_array_elements(shared.stamped_columns) with ordinality as stamp (names, place) where names ? attname)),
            regent.index_operator(key_index, key_place, 3), attidentity = 'a', needs_output, regent.read_through(atttypid, read_as))::regent.field
        from pg_attribute join pg_type t on t.oid = atttypid
            left join regent.odd_spellings(relation) as odd on is_exact and odd.name = attname,
            array_position(shared.key_columns, attname::text) as key_place
        where attrelid = relation and attnum > 0 and not attisdropped and attgenerated = '' order by key_place, attname);
end $$;

create or replace function regent.with_rule(fields regent.field[], variadic rules text[]) returns regent.field[] language plpgsql immutable as $$
begin
    return array(select f from unnest(fields) as f where split_part(rule, ':', 1) = any (rules));
end $$;

-- PL/pgSQL reserves words that quote_ident does not know.
create or replace function regent.quoted(name text) returns text language sql immutable as $$
    select '"' || replace(name, '"', '""') || '"'
$$;

-- Repeats a pattern for each field. The pattern must have no text of a user. `::@type` reads a text.
create or replace function regent.list(fields regent.field[], pattern text, separator text default ', ') returns text language plpgsql stable as $$
declare
    words constant text[] := '{@column, @name, ::@type, @type, @collate, @place, @equals}';
    field regent.field;
    items text[] := '{}';
begin
    for place in 1 .. cardinality(words) loop
        pattern := replace(pattern, words[place], '%' || place || '$s');
    end loop;
    foreach field in array fields loop
        items := items || format(pattern, regent.quoted(field.name), quote_literal(field.name),
            concat('::' || field.read_as, '::', field.full_type), field.full_type, field.collate_clause, field.place, field.equals);
    end loop;
    return array_to_string(items, separator);
end $$;

-- The texts of these fields, separated by commas. `value` is a pattern for regent.list.
create or replace function regent.listed_texts(fields regent.field[], value text) returns text language plpgsql stable as $$
begin
    return array_to_string(array(
        select regent.list(array[f], regent.as_text(value, needs_output) || ' collate "default"') from unnest(fields) as f), ', ');
end $$;

-- An expression for these fields of a row, as a JSON object of texts.
create or replace function regent.texts_of(variable text, fields regent.field[]) returns text language sql stable as $$
    select format('jsonb_object(array[%s]::text[], array[%s]::text[])', regent.list(fields, '@name'), regent.listed_texts(fields, variable || '.@column'))
$$;

-- Compares bytes: some types have no `=`, and some take different values for equal.
create or replace function regent.differ(one text, other text, fields regent.field[]) returns text language plpgsql stable as $$
begin
    return format(case
        when cardinality(fields) = 0 then 'false'
        when cardinality(fields) = 1 and fields[1].base_type in ('smallint', 'integer', 'bigint', 'boolean', 'uuid') then '%s is distinct from %s'
        else 'record_image_ne(row(%s), row(%s))' end, regent.list(fields, one || '.@column'), regent.list(fields, other || '.@column'));
end $$;

-- Replaces each name in double braces by its value, and `quote` by a dollar quote that no value has. Values are not
-- searched for further names.
create or replace function regent.fill(template text, fillings jsonb) returns text language plpgsql immutable as $$
declare
    parts text[] := string_to_array(template, '{{');
    tag text := '$regent';
    name text;
begin
    while strpos(fillings::text, tag) > 0 loop tag := tag || '_'; end loop;
    fillings := fillings || jsonb_build_object('quote', tag || '$');
    for place in 2 .. cardinality(parts) loop
        name := split_part(parts[place], '}}', 1);
        if not fillings ? name then raise exception 'a template of the schema regent names the unknown value %', name; end if;
        parts[place] := concat(fillings ->> name, substr(parts[place], length(name) + 3));
    end loop;
    return array_to_string(parts, '');
end $$;

-- For the gate of release 1.0.0: one row for each stored column of a table or partition, the key first.
-- There is none if regent.capture_N has to record all its writes.
-- During an upgrade it runs under an earlier trigger, which disables sequential scans but not JIT.
create or replace function regent.capture_layout(relation oid) returns table (
    attribute smallint, place int, merging "char", number int, version int, stamp_count int, record_count int, omits_large boolean, writer text, mark int,
    trigger_function oid, first_shadow oid, shadow oid, generation oid, outbox oid
) language sql stable set jit = off as $$
    select attnum, f.place, case split_part(rule, ':', 1)
            when 'key' then 'k' when 'lww' then 's' when 'counter' then 'c' when 'max' then 'e' when 'min' then 'e' else 'o' end::"char",
        s.number, s.version, jsonb_array_length(stamped_columns), cardinality(recorded_columns), policy is null, regent.writer(), regent.mark(regent.timeline()),
        ('regent.capture_' || s.number)::regproc, ('regent.first_shadow_' || s.number)::regproc,
        ('regent.shadow_' || s.number)::regclass, ('regent.generation_' || s.number)::regclass, 'regent.outbox'::regclass
    from regent.shared s, unnest(regent.fields_of(s)) with ordinality as f join pg_attribute on (attrelid, attname) = (relation, f.name::name)
    where s.name = (select regent.full_name(coalesce(pg_partition_root(relation), relation::regclass))) and generated is not null and not is_keyless and policy -> 'is_owned' is distinct from 'true'
        and (select format >= 2 from regent.membership) and (f.place is not null or rule in ('max', 'min'))
        -- Among the types whose cast changes values, the gate knows only bpchar, and that of release 1.0.0 knows none.
        and not exists (
            select from regent.odd_spellings(relation) as odd join pg_attribute a on (a.attrelid, a.attname) = (relation, odd.name::name)
            where odd.needs_output and (a.atttypid <> 'bpchar'::regtype or current_setting('regent.union_format', true) is null))
    order by ordinality
$$;
