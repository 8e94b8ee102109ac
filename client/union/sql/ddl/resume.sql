-- `regent union resume`, for a statement that fails in this region, an index that cannot be built, or objects that differ.

-- Whether the rows of shared tables depend on this result of a change.
create or replace function regent.is_needed_for_rows(change jsonb, address jsonb, id oid) returns boolean
language sql stable as $$
    select case
        when address ->> 0 in ('type', 'domain constraint') then exists (
            select from regent.shared
            where regent.columns_using(to_regclass(name), array[to_regtype(address #>> '{1,0}')]) <> '{}')
        when change -> 'changed' = '{}' then false
        when address ->> 0 = 'index' then
            change ->> 'statement' ~* '\munique\M' or exists (select from pg_index where indexrelid = id and indisunique)
        else address ->> 0 in ('table', 'table constraint', 'sequence', 'schema') end
$$;

-- Why this region cannot do without a statement, or null. The schema is as it is just before that statement.
create or replace function regent.skip_obstacle(change jsonb) returns text language plpgsql as $$
begin
    if not change ? 'role' then
        return 'it is a step of Regent itself';
    elsif change -> 'ended' <> '{}' or change -> 'begun' <> '{}'
        or exists (select from jsonb_each(change -> 'changed') where value <> 'null' or not change ? 'results')
    then
        return 'it changes a shared table';
    end if;
    return (
        select 'shared rows depend on what it does to ' || min(regent.object_name(address))
        from regent.results_in(change), regent.hash_object(address)
        where regent.hashes_match(hashes, expected, (change -> 'major')::int) is not true
            and regent.is_needed_for_rows(change, address, id));
end $$;

create or replace function regent.refuse_skip(what text, reason text) returns void language plpgsql as $$
begin
    raise exception '% cannot be skipped: %', what, reason using errcode = 'object_not_in_prerequisite_state',
        hint = 'Remove the cause, for example with --run or --set of `regent union resume`.';
end $$;

-- For an administrator, if the failing statement is not needed in this region. Returns that statement.
create or replace function regent.skip_statement(out statement text) language plpgsql as $$
declare
    failed jsonb := (select failure from regent.schema_state for update);
begin
    statement := failed ->> 'statement';
    if failed ->> 'version' is null then
        raise exception 'no statement fails in this region' using hint = '`regent union status` names the region.';
    elsif failed -> 'obstacle' is distinct from 'null' then
        perform regent.refuse_skip(format('`%s`', left(statement, 300)),
            coalesce(failed ->> 'obstacle', 'it has not been tried since the upgrade, which takes up to a minute'));
    end if;
    update regent.schema_state set skipped = skipped || (failure ->> 'version')::int, failure = failure - 'retry_at';
end $$;

create or replace function regent.skip_index(pending regent.pending_index) returns void language plpgsql as $$
begin
    if regent.is_required_index(pending) then
        perform regent.refuse_skip('index ' || pending.name, 'it is unique, and any region may have to enforce that as home');
    end if;
    perform pg_cancel_backend(regent.builder());
    perform regent.lock('regent.pending_index'), regent.drop_invalid_index(pending.name);
    delete from regent.pending_index where name = pending.name;
end $$;

-- {table: what a repair must leave as it is}: the number of rows that this session has written, its files, and its triggers.
create or replace function regent.table_marks() returns jsonb language sql as $$
    select jsonb_object_agg(name, (
        select jsonb_agg(jsonb_build_array(pg_relation_filenode(member), pg_stat_get_xact_tuples_inserted(member)
            + pg_stat_get_xact_tuples_updated(member) + pg_stat_get_xact_tuples_deleted(member), array(
                select tgenabled from pg_trigger t join pg_proc p on p.oid = tgfoid
                where tgrelid = member and pronamespace = 'regent'::regnamespace order by t.oid)) order by member)
        from unnest(regent.relations(to_regclass(name))) as member))
    from regent.shared
$$;

-- The shared tables that have other columns than recorded, or lack a recorded key or value of an enum.
create or replace function regent.damaged_tables() returns text[] language sql as $$
    select array(
        select name from regent.shared s, to_regclass(name) as relation
        where regent.definition(relation) -> 'columns' <> regent.recorded_definition(s) -> 'columns'
            or not regent.shape(relation, false) @> (outline - '{columns, checks}'::text[])
            or not regent.labels(relation) @> labels)
$$;

-- Runs SQL in this region alone, with the role and the settings of a change. An administrator of Regent is no superuser.
create or replace function regent.run_repair(change jsonb, repair text) returns void language plpgsql set track_counts = on as $$
declare
    marks jsonb := regent.table_marks();
    altered text[] := regent.damaged_tables();
    damaged text;
begin
    if not exists (select from pg_roles where rolname = change ->> 'role' and not rolsuper) then
        raise exception '--run uses the role that ran the statement at home, which is a superuser or does not exist here'
            using hint = 'Run the SQL here as a superuser, after SET session_replication_role = replica.';
    end if;
    perform regent.run_statement(jsonb_build_object('statement', repair, 'role', change -> 'role',
        'settings', '{"search_path": "public"}' || (change -> 'settings')));
    select key into damaged from jsonb_each(regent.table_marks()) where value <> marks -> key
    union all (select unnest(regent.damaged_tables()) except select unnest(altered));
    if found then
        raise exception '--run would change the shared table % in this region alone', damaged
            using errcode = 'feature_not_supported', hint = 'Write rows in an ordinary session, and change the table at home.';
    end if;
end $$;

-- Returns them with their names in lower case, or fails unless any role may set them to these values.
create or replace function regent.checked_settings(settings jsonb) returns jsonb language plpgsql as $$
declare
    checked jsonb := (select coalesce(jsonb_object_agg(lower(key), value), '{}') from jsonb_each_text(nullif(settings, 'null')));
    refused text := (
        select min(key) from jsonb_object_keys(checked) as key left join pg_settings on lower(name) = key
        where key ~ '^regent(_union)?\.' or not coalesce(context = 'user', key ~ '\.'));
begin
    if refused is not null then
        raise exception '--set cannot change "%", which is not a setting for ordinary sessions', refused
            using errcode = 'invalid_parameter_value', hint = 'Check its name, or change it in the configuration of the server.';
    end if;
    perform set_config(key, value, true) from jsonb_each_text(checked);
    raise sqlstate 'RG000'; -- takes them back
exception when sqlstate 'RG000' then
    return checked;
end $$;

-- Takes {"skip", "run", "set"}, and returns lines for people. It concerns the failing statement if there is one, or else a
-- failing index, or else the differences. The agent makes the next attempt, which may take hours.
create or replace function regent.resume(arguments jsonb) returns jsonb language plpgsql
set session_replication_role = replica set search_path = pg_catalog, pg_temp set lock_timeout = '3s' as $$
declare
    settings jsonb := regent.checked_settings(arguments -> 'set');
    should_skip boolean := coalesce(arguments -> 'skip' = 'true', false);
    failed jsonb;
    pending regent.pending_index;
    subject jsonb;
    lines text[] := '{}';
begin
    perform regent.lock_schema(), regent.recheck_differences();
    update regent.schema_state set failure = null where failure -> 'awaits_index' = 'true';
    select failure into failed from regent.schema_state;
    select * into pending from regent.pending_index where error is not null order by name;
    subject := coalesce(failed, pending.change, (
        select content from regent.schema_difference join regent.schema_change using (version)
        where confirmed_at is not null order by version limit 1));
    if subject is null then
        raise exception 'no schema change fails or differs in this region'
            using hint = '`regent union status` names the region.';
    elsif settings <> '{}' and failed ->> 'version' is null and pending.name is null then
        raise exception '--set is for a statement that fails, and none does in this region' using hint = 'Use --run.';
    end if;
    if arguments ->> 'run' is not null then
        perform regent.run_repair(regent.with_settings(subject, settings), arguments ->> 'run');
        lines := lines || format('Ran the SQL in this region alone, as role %s.', subject ->> 'role');
    end if;
    update regent.pending_index set change = regent.with_settings(change, settings), failed_at = null
    where error is not null and (failed is not null or not should_skip);
    update regent.schema_state set failure = failure - 'retry_at', extra_settings = extra_settings
        || jsonb_build_object(failed ->> 'version', coalesce(extra_settings -> (failed ->> 'version'), '{}') || settings)
    where failed ->> 'version' is not null;
    if failed is null and pending.name is null then
        lines := lines || regent.review_differences(should_skip);
    elsif not should_skip then
        lines := lines || format('`%s` is tried again now. `regent union status` shows the outcome.',
            left(regent.shown_statement(subject), 300));
    elsif failed is not null then
        lines := lines || format('This region skips `%s`.', left(regent.skip_statement(), 300));
    else
        perform regent.skip_index(pending);
        lines := lines || format('This region does not build index %s.', pending.name);
    end if;
    return to_jsonb(lines);
end $$;

create or replace function regent.review_differences(should_accept boolean) returns text language plpgsql as $$
declare
    names text;
begin
    perform regent.recheck_differences();
    select left(string_agg(regent.object_name(address), ', ' order by version, address), 1000) into names
    from regent.schema_difference where confirmed_at is not null;
    delete from regent.schema_difference where should_accept and confirmed_at is not null;
    return case when names is null then 'No object differs from home any more.'
        when should_accept then format('These differ from home, and are no longer reported: %s.', names)
        else format('These still differ from home: %s.', names) end;
end $$;

create or replace function regent.with_settings(change jsonb, settings jsonb) returns jsonb language sql immutable as $$
    select change
        || jsonb_build_object('settings', coalesce(nullif(change -> 'settings', 'null'), '{}') || coalesce(settings, '{}'))
$$;
