-- How the other regions apply a schema change. client/gate/union/ddl_replay.c has the two SET commands.

create or replace function regent.run_statement(change jsonb) returns void language plpgsql as $$
begin
    if regent.missing_roles(change -> 'roles') = '{}'
        and not exists (select from regent.missing_memberships(change -> 'roles'))
        and not exists (select from regent.missing_admin_options(change -> 'roles'))
    then
        perform regent.run_with_attributes(change);
        return;
    end if;
    -- Home lists every word that is the name of a role, so the statement may not need them.
    begin
        perform regent.run_with_attributes(change);
    exception when undefined_object or undefined_table or invalid_schema_name or insufficient_privilege then
        perform regent.run_with_roles(change);
    end;
end $$;

-- Takes a row out of its table. It comes back as a misfit, if it fits or when home has answered.
create or replace function regent.lift_row(table_number int, key jsonb) returns void language plpgsql set regent_union.defers_keys = 'on' as $$
begin
    if regent.lock_row(table_number, key) is null then return; end if;
    insert into regent.waiting (table_number, format, state, reason, error, writer)
    values (table_number, 1, regent.row_state(table_number, key), 'misfit', 'it does not fit a schema change', regent.writer()) on conflict do nothing;
    execute (select format('select regent.%s_%s($1)', case when is_keyless then 'lift_copies' else 'lift' end, number) from regent.shared where number = table_number)
    using key;
end $$;

-- Lifts the rows that may differ from those on which home has run a statement. Without `seen`, that is all.
create or replace function regent.lift_rows(shared regent.shared, seen jsonb) returns void language plpgsql as $$
begin
    perform regent.lock_table(shared.name);
    perform regent.lift_row(shared.number, key) from (
        select regent.translated_key(shared, state) from regent.unseen_states(shared.number, seen) where seen is not null
        union select regent.key_of(shared.number, state -> 'row') from regent.waiting where table_number = shared.number
        union select regent.table_keys(shared.number) where seen is null
    ) as unseen (key);
end $$;

-- A table on which the statement fails first loses its unseen rows. If that is not enough, for example because their batches
-- are pruned or the parents of other rows are among them, it loses all.
create or replace function regent.run_with_lifting(change jsonb) returns void language plpgsql as $$
declare
    failed_schema text;
    failed_table text;
    suspects int[];
    lifted int[] := '{}';
    emptied int[] := '{}';
begin
    loop
        begin
            perform regent.run_statement(change);
            return;
        exception when data_exception or integrity_constraint_violation or program_limit_exceeded or plpgsql_error
            or sql_routine_exception or undefined_object or undefined_table or insufficient_privilege
        then
            get stacked diagnostics failed_schema = schema_name, failed_table = table_name;
            suspects := case when failed_table = '' then array(select jsonb_object_keys(change -> 'changed')::int)
                else regent.tables_of(array[to_regclass(format('%I.%I', failed_schema, failed_table))]) end;
            if suspects <@ emptied then raise; end if;
            -- Only a row that home has not seen can lead a function to something missing.
            if suspects <@ lifted and sqlstate like '42%' then raise; end if;
        end;
        perform regent.with_stored_values(format('select regent.lift_rows(%L, %L)', s, case when not suspects <@ lifted then change -> 'seen' end))
        from regent.shared s where number = any (suspects);
        if suspects <@ lifted then emptied := emptied || suspects; end if;
        lifted := lifted || suspects;
    end loop;
end $$;

-- The table is not shared at this moment.
create or replace function regent.discard_rows(name text) returns void language sql as $$
    select count(*) from regent.as_owner(name::regclass, format('with gone as (delete from %s) select null::jsonb', name))
$$;

-- The rows with which home begins a table, later in the batch that is being applied, as this session spells them.
create or replace function regent.first_rows(wanted int, relation regclass) returns setof jsonb language plpgsql as $$
declare
    origin text := (select writer from regent.schema_change where version = regent.schema_version());
    query text := (
        -- Without a key, a state counts the copies of its row.
        select format($sql$select %s from (select %s from jsonb_array_elements($1) as state, generate_series(1, %s)
                where not state ? 's') as t$sql$,
            regent.texts_of_columns('t', relation, regent.stored_columns(relation)),
            string_agg(format('(state -> ''row'' ->> %1$L)::%2$s as %1$I', key, value ->> 'plain'), ', '),
            case when regent.key_columns(relation) is null then 'regent.total(state -> ''r'' -> 0)' else '1' end)
        from jsonb_each(regent.definition(relation) -> 'columns'));
begin
    return query select regent.as_owner(relation, query, content -> 'entries') from (
        select distinct on (part) content from regent.batch
        where (writer, number) = (origin, regent.number_in(regent.progress(), origin) + 1) and table_number = wanted and is_copy
    ) as parts;
exception when data_exception or integrity_constraint_violation then
    -- A needless record is better than a replay that fails.
    return;
end $$;

-- Home's rows will replace those that a local table has here. Equal ones are not lost.
create or replace function regent.record_local_rows(table_number int, name text) returns void language sql as $$
    select count(regent.record_late(row(null, table_number, regent.writer(), 0, false, jsonb_build_array(texts, copy), null), name,
        regent.key_columns(name::regclass), texts, 'insert', null, 'the table was local, and now has the rows of home'))
    from (
        select texts, row_number() over (partition by texts) from (
            select regent.as_owner(name::regclass, format('select %s from %s t',
                regent.texts_of_columns('t', name::regclass, regent.stored_columns(name::regclass)), name))
            except all select regent.first_rows(table_number, name::regclass)
        ) as lost (texts) where (select regent.has_rows(name::regclass))
    ) as numbered (texts, copy)
$$;

-- DEFAULT now() has given the existing rows another value here than at home.
create or replace function regent.set_missing_values(relation regclass, missing jsonb) returns void language plpgsql as $$
begin
    execute (
        select coalesce(string_agg(format('set regent.missing_value to %L, %L, %L;', oid, key, value), ''), '')
        from pg_class, jsonb_each_text(missing) where oid = any (regent.relations(relation)) and relkind = 'r' and value is not null);
end $$;

-- {id: partition} of the waiting states that home had applied to a table which now loses a partition.
create or replace function regent.waiting_partitions(change jsonb) returns jsonb language sql as $$
    select jsonb_object_agg(w.id, relid::oid)
    from regent.waiting w join regent.shared s on s.number = w.table_number, pg_partition_tree(s.name::regclass)
    where case when isleaf and change -> 'changed' -> s.number::text -> 'has_lost_partition' = 'true'
            and not w.state ? 'u' and w.batch <= regent.number_in(change -> 'seen', w.writer)
        then (select regent.as_owner(s.name::regclass, format('select to_jsonb(%s) from regent.to_row_%s($1)',
            coalesce(pg_get_partition_constraintdef(relid), 'true'), s.number), w.state -> 'row')) = 'true' end
$$;

create or replace function regent.replay_statement(change jsonb) returns void language plpgsql as $$
declare
    partitions jsonb := case when change @? '$.changed.*.has_lost_partition ? (@ == true)'
        then regent.with_stored_values(format('select regent.waiting_partitions(%L)', change)) end;
begin
    perform regent.end_tables(change);
    change := regent.with_own_numbers(change);
    perform regent.discard_rows(value ->> 'name') from jsonb_each(change -> 'ended') where value ->> 'fate' = 'replaced';
    -- As with a new foreign key, home judges the rows that it has not seen.
    if change ? 'validated' then
        update pg_constraint set convalidated = true
        where contype = 'f' and conrelid = any (regent.relations((change -> 'validated' ->> 'table')::regclass)) and change -> 'validated' -> 'names' ? conname;
    end if;
    if change ? 'role' and (select (change -> 'version')::int <> all (skipped) from regent.schema_state) then perform regent.run_with_names_reserved(change); end if;
    if change ? 'password_of' then execute format('alter role %I password %L', change ->> 'password_of', change ->> 'verifier'); end if;
    perform regent.set_missing_values(regent.relation_of(key::int), value -> 'missing') from jsonb_each(change -> 'changed') where value -> 'missing' <> '{}';
    perform regent.lock_table(value ->> 'name') from jsonb_each(change -> 'begun');
    perform regent.record_local_rows(key::int, value ->> 'name') from jsonb_each(change -> 'begun') where value -> 'was_local' = 'true';
    perform regent.discard_rows(value ->> 'name') from jsonb_each(change -> 'begun');
    if exists (select from jsonb_each(change -> 'changed') where value <> 'null'
        and array(select jsonb_object_keys(value -> 'definition' -> 'columns') collate "C" order by 1) <> regent.stored_columns(regent.relation_of(key::int)))
    then
        raise exception 'the table has other columns here than at home: correct it with session_replication_role = replica';
    end if;
    -- At home, their rows have gone with the partition.
    delete from regent.waiting using jsonb_each_text(partitions)
    where id = key::bigint and value::oid <> all (regent.relations(regent.relation_of(table_number))::oid[]);
    perform regent.follow_change(change);
    if change ->> 'statement' ~* '\m(rename|schema|drop)\M' then
        perform regent.lift_former_names(s, change -> 'seen') from regent.keyless_tables_with_names() as s;
    end if;
end $$;

-- The detail of an error has the fields for regent.schema_state.failure.
create or replace function regent.replay(change jsonb, origin text) returns void language plpgsql set enable_seqscan = on set client_min_messages = error as $$
declare
    detail text;
begin
    if (change -> 'version')::int <> regent.schema_version() + 1
        or change ->> 'follows' is distinct from (select writer from regent.schema_change where version = regent.schema_version())
    then
        raise exception 'this region has another history of schema changes than home: remove it from the union, and add it again';
    end if;
    perform regent.lock_schema(), regent.finish_indexes(change), regent.recheck_differences(), regent.keep_change(change, origin);
    change := regent.with_settings(change, (select extra_settings -> (change ->> 'version') from regent.schema_state));
    update regent.schema_state set may_have_orphans = true where not may_have_orphans;
    if change ? 'function' then
        execute format('select regent.%I($1)', change ->> 'function') using change -> 'argument';
    elsif change ? 'index' and change -> 'begun' = '{}' then
        insert into regent.pending_index values (change ->> 'index', change);
    else
        perform regent.replay_statement(change);
    end if;
    perform regent.compare_results(change);
exception when others then
    get stacked diagnostics detail = pg_exception_detail;
    -- These details name the objects in the way. Others may show rows.
    raise sqlstate 'RG001' using message = concat_ws(': ', sqlerrm, case when sqlstate in ('2BP01', '0A000') then nullif(detail, '') end),
        detail = jsonb_build_object('version', change ->> 'version', 'statement', regent.shown_statement(change),
            'role', change -> 'role', 'settings', change -> 'settings', 'obstacle', regent.skip_obstacle(change),
            'awaits_index', sqlstate = 'RG002', 'temporary_schemas', regent.schemas_in_the_way(change, sqlstate, detail));
end $$;

create or replace function regent.changes_schema(origin text, batch_number bigint) returns boolean language plpgsql stable as $$
begin
    return exists (select from regent.batch where writer = origin and number = batch_number and case when table_number is null then content ->> 'kind' = 'schema' end);
end $$;

-- For a batch whose causes are applied.
create or replace function regent.may_apply(writer text, number bigint) returns boolean language plpgsql stable cost 10000 as $$
begin
    if not regent.changes_schema(writer, number) then return true; end if;
    return regent.is_vouched_for(writer, number) and not regent.is_building()
        and (select ((failure ->> 'retry_at')::timestamptz between now() and now() + interval '1 min') is not true from regent.schema_state);
end $$;

-- Applies a batch with schema changes, or notes why that fails. Clients queue behind its locks, so it pauses between attempts.
create or replace function regent.try_schema_batch(origin text, batch_number bigint, neighbor smallint) returns void language plpgsql as $$
declare
    detail text;
    failed jsonb;
begin
    perform regent.apply_batch(origin, batch_number, neighbor);
    update regent.schema_state set failure = null where failure is not null;
exception when others then
    get stacked diagnostics detail = pg_exception_detail;
    failed := case sqlstate when 'RG001' then detail else '{"statement": "the writes of a migration"}' end;
    -- Release 1.0.0 has let any statement be skipped.
    update regent.schema_state set skipped = array_remove(skipped, (failed ->> 'version')::int) where failed ->> 'obstacle' is not null;
    update regent.schema_state set failure = failed || jsonb_build_object('error', sqlerrm,
        'temporary_since', case when failure -> 'temporary_schemas' <> '[]' then failure -> 'temporary_since' else to_jsonb(now()) end,
        'since', coalesce(failure -> 'since', to_jsonb(now())), 'retry_at', clock_timestamp() + least(2 * (clock_timestamp() - now()) + interval '0.2 s', '1 min'));
    perform regent.clear_the_way(failure) from regent.schema_state;
end $$;
