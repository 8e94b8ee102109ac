-- What every region does after the statement of a schema change, with the effects that home has found.

create or replace function regent.lock_table(name text) returns void language plpgsql as $$
begin
    if to_regclass(name) is not null then execute format('lock table %s in exclusive mode', name); end if;
end $$;

-- The expression for some columns of a row, as in a state. Its table need not be shared.
create or replace function regent.texts_of_columns(variable text, relation regclass, columns text[]) returns text
language sql stable as $$
    select format('jsonb_object(array[%s]::text[], array[%s]::text[])', string_agg(quote_literal(name), ', '),
        string_agg(regent.as_text(format('%s.%I', variable, name), needs_output) || ' collate "default"', ', '))
    from unnest(columns) as name left join regent.odd_spellings(relation) using (name)
$$;

-- Of all rows and tombstones.
create or replace function regent.table_keys(table_number int) returns setof jsonb language plpgsql strict as $$
begin
    return query execute format('select * from regent.keys_%s()', table_number);
end $$;

create or replace function regent.row_state(table_number int, key jsonb, out state jsonb) language plpgsql set enable_seqscan = off set jit = off as $$
begin
    execute format('select regent.state_%s($1)', table_number) into state using key;
end $$;

create or replace function regent.end_tables(change jsonb) returns void language plpgsql as $$
declare
    number int;
    ending jsonb;
begin
    for number, ending in select key, value from jsonb_each(change -> 'ended') loop
        perform regent.lock_table(ending ->> 'name');
        perform regent.note_unseen(number, change -> 'seen');
        insert into regent.table_version values (number, (change -> 'version')::int, null, ending);
        delete from regent.waiting where table_number = number;
        perform regent.unshare(number);
    end loop;
end $$;

-- Brings the names of a table and its partitions up to date. Without relations, regent.protect makes their triggers again.
create or replace function regent.follow_names(shared regent.shared) returns void language plpgsql as $$
declare
    relation regclass := regent.relation_of(shared.number);
    names text[] := array(select regent.full_name(member) from unnest(regent.relations(relation)) as member order by 1);
begin
    if names = shared.relations then return; end if;
    perform regent.run_locally(format('drop trigger if exists regent_keys on %s', detached))
    from unnest(shared.relations) as detached where detached <> all (names) and to_regclass(detached) is not null;
    update regent.shared s set name = regent.full_name(relation), relations = '{}' where number = shared.number;
    update regent.rejection set table_name = regent.full_name(relation) where table_number = shared.number and table_name <> regent.full_name(relation);
end $$;

create or replace function regent.follow_columns(shared regent.shared, change jsonb) returns void language plpgsql as $$
declare
    widened text := (
        select string_agg(format('alter k%s type %s%s', place, present ->> 'type', ' collate ' || nullif(present ->> 'collation', '-')), ', ')
        from unnest(shared.key_columns) with ordinality as key (name, place), jsonb_extract_path(change, 'definition', 'columns', name) as present
        where present <> change -> 'former' -> name and regent.is_widening(change -> 'former' -> name, present));
begin
    if widened is not null then execute format('alter table regent.shadow_%s %s', shared.number, widened); end if;
    -- No column has the empty name, so its place becomes a hole even if the statement has added it again.
    perform regent.rename_column(shared.number, name, '') from jsonb_object_keys(change -> 'dropped') as name;
    perform regent.rename_column(shared.number, key, value) from jsonb_each_text(change -> 'renamed');
    -- Its cached plans know the former types.
    execute format('drop function if exists regent.check_keys_%s', shared.number);
    delete from regent.suspect where table_number = shared.number;
    if (change -> 'renamed') || (change -> 'computed') ?| shared.key_columns then
        delete from regent.audit_progress where table_number = shared.number;
        delete from regent.missing_parent where table_number = shared.number;
        update regent.shared s set must_send = true where number = shared.number and unsent_rows > 0;
    end if;
end $$;

-- Translates the rows that are kept as text: tombstones, lifted rows and waiting states.
create or replace function regent.translate_stored(shared regent.shared, change jsonb) returns void language plpgsql as $$
declare
    has_defaults boolean := jsonb_strip_nulls(change -> 'missing') <> '{}';
begin
    -- A plain ADD COLUMN reads no shadow unless a row can come back from there.
    if (change -> 'renamed') || (change -> 'dropped') || (change -> 'computed') <> '{}' or has_defaults
        and (shared.policy -> 'deletes_win' is distinct from 'true' or exists (select from regent.waiting where table_number = shared.number))
    then
        execute format('update regent.shadow_%s set last = (regent.translate_row($1, last, $2)).texts where last is not null', shared.number)
        using shared.name::regclass, array[change];
    end if;
    -- A partial state may fail although home has converted its row, and then home sends no answer by itself.
    perform regent.ask_for_row(shared.number, translated.state)
    from regent.waiting w, regent.translate_state(shared.number, w.state) as translated
    where table_number = shared.number and w.state ? 'u' and translated.failed <> '{}';
    with former as (delete from regent.waiting where table_number = shared.number returning *)
    insert into regent.waiting (id, table_number, format, state, reason, error, since, writer, batch)
    select id, table_number, format, translated.state, reason, error, since, writer, batch from former, regent.translate_state(shared.number, former.state) as translated
    where translated.failed = '{}' or batch is null order by id on conflict do nothing;
end $$;

create or replace function regent.begin_version(shared regent.shared, change jsonb, new_version int, seen jsonb) returns void language plpgsql as $$
begin
    -- No open transaction has written a state of the former version after this.
    perform regent.lock_table(shared.name);
    if regent.needs_answer(change) then perform regent.note_unseen(shared.number, seen); end if;
    insert into regent.table_version values (shared.number, new_version, change -> 'definition', change);
    update regent.shared s set version = new_version where number = shared.number;
    perform regent.follow_columns(shared, change), regent.translate_stored(shared, change);
end $$;

-- DISABLE TRIGGER USER and ENABLE TRIGGER USER mean the application's triggers, but PostgreSQL counts those of Regent too.
create or replace function regent.restore_triggers(relation regclass) returns void language sql as $$
    select count(regent.run_locally(format('alter table only %s enable %s trigger %I',
        tgrelid::regclass, case tgname when 'regent_foreign_keys' then 'replica' end, tgname)))
    from pg_trigger join pg_proc p on p.oid = tgfoid
    where tgrelid = any (regent.relations(relation)) and pronamespace = 'regent'::regnamespace
$$;

create or replace function regent.follow_change(change jsonb) returns void language plpgsql as $$
declare
    changed jsonb := change -> 'changed';
begin
    update regent.membership set local_tables = names from regent.texts_in(change -> 'local_tables') as names where local_tables <> names;
    perform regent.follow_names(s) from regent.shared s where changed ? number::text;
    perform regent.follow_numbers(change);
    if change ? 'restores_triggers' then
        perform regent.restore_triggers(name::regclass) from regent.shared where changed ? number::text;
    end if;
    perform regent.begin_version(s, changed -> number::text, (change -> 'version')::int, change -> 'seen') from regent.shared s where changed -> number::text <> 'null';
    update regent.shared set rules = regent.remaining_rules(coalesce(change -> 'rules', rules), name::regclass, change -> 'renamed_indexes'),
        policy = coalesce(change -> 'policy', policy)
    where changed ? number::text;
    update regent.rejection set constraint_name = renamed.value from jsonb_each_text(change -> 'renamed_indexes') as renamed
    where constraint_name = renamed.key and changed ? table_number::text;
    perform regent.share_table(key::int, (value ->> 'name')::regclass, value -> 'rules', nullif(value -> 'policy', 'null'), value -> 'highest')
    from jsonb_each(change -> 'begun');
    insert into regent.table_version (table_number, version, definition) select key::int, 0, regent.definition((value ->> 'name')::regclass) from jsonb_each(change -> 'begun');
    perform case when changed ? number::text or policy is null then regent.generate(number)::text else regent.protect(s)::text end
    from regent.shared s where changed ? number::text or change -> 'related' @> to_jsonb(number);
    execute (select coalesce(string_agg(format('select regent.forget_%s();', key), ''), '') from jsonb_each(changed) where value -> 'has_lost_partition' = 'true');
    perform regent.share_sequences();
end $$;
