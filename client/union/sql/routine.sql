-- An ordinary second of the agent has two calls: regent.routine_beat and regent.report_changes. It checks orders, links and
-- revisions only when its orders or regent.setup_digest change, after a failure, and every 30 s.
--
-- What these functions call is PL/pgSQL, because PostgreSQL plans an SQL function with a query again at each call.

-- Covers what those checks read, and can change without new orders. Null while they wait for other regions.
create or replace function regent.setup_digest() returns text language plpgsql stable as $$
begin
    return (
        select concat_ws(' ', m.xmin, pg_conf_load_time(),
            array(select (slot_name, wal_status = 'lost') from pg_get_replication_slots() where slot_type = 'logical'),
            array(select xmin from pg_subscription), array(select xmin from pg_db_role_setting),
            array(select (region, view -> 'reads') from regent.heard order by region))
        from regent.membership m where format > 1 and state = 'member' and not exists (select from regent.removed where not has_left));
end $$;

-- The names are those of `Chore` in src/routine.rs.
create or replace function regent.due_chores() returns text[] language plpgsql as $$
declare
    has_third_format boolean := regent.has_format(3);
    is_waiting boolean := exists (select from regent.waiting);
begin
    return array_remove(array[
        case when exists (select from regent.missing_parent) then 'return_parents' end,
        case when is_waiting or regent.is_pruning_due(null) or regent.is_sweep_due() then 'prune' end,
        case when not has_third_format or exists (select from regent.pending_number) or exists (select from regent.sequence_floor)
            then 'pass_floors' end,
        case when not has_third_format or exists (select from regent.audit_inbox) or exists (select from regent.suspect)
            or regent.is_probe_due()
            -- The rows of a region that is behind differ anyway, and its applier needs the time.
            then case when not regent.is_applying_late() then 'audit' end end,
        case when is_waiting then 'retry' end], null);
end $$;

-- Returns the chores that are due. If the digest has changed, it returns null and writes no beat.
create or replace function regent.routine_beat(digest text) returns text[] language plpgsql
set plan_cache_mode = force_generic_plan as $$
begin
    if regent.setup_digest() is distinct from digest then return null; end if;
    perform regent.write_beat('{}', '{}');
    if to_regproc('regent.bound') is not null then perform regent.follow_bound(rpo_ms, blocks) from regent.bound(); end if;
    return regent.due_chores();
end $$;

-- Whether regent.problems may find something that has begun without a schema change, and that should be told at once.
create or replace function regent.has_sign_of_problem() returns boolean language plpgsql stable as $$
begin
    return exists (select from regent.pending_index) or exists (select from regent.schema_difference)
        or exists (select from regent.unfinished_build) or exists (select from regent.busy_links())
        or exists (select from regent.bound_problems());
end $$;

-- {"is_complete", "report"}. An incomplete report has no hazards, and only the tables whose figures may have changed since the
-- session's last call. Problems are sought at each call while there are any, so a cure shows at once.
create or replace function regent.report_changes(is_first boolean) returns jsonb language plpgsql
set plan_cache_mode = force_generic_plan as $$
declare
    last jsonb := case when not is_first then regent.recall('report') end;
    progress jsonb := regent.progress();
    own text := regent.writer();
    present record;
    is_complete boolean;
    moved int[];
    report jsonb;
begin
    select (select concat_ws(' ', sum(hashtid(ctid)), regent.schema_version(), (select count(*) from regent.owner_applied))
            from regent.shared) as tables,
        (select coalesce(max(id), 0) from regent.conflict) as conflict,
        array(select distinct table_number from regent.waiting) as waiting
    into present;
    is_complete := last ->> 'tables' is distinct from present.tables;
    if not is_complete then
        moved := present.waiting || array(
            select jsonb_array_elements(last -> 'unsettled')::int
            union
            select table_number from regent.conflict where id > (last -> 'conflict')::bigint
            union
            select table_number from jsonb_each(progress - own), lateral (
                select table_number from regent.batch
                where writer = key and number > regent.number_in(last -> 'progress', key) and number <= value::bigint
                    and table_number is not null offset 0) as parts);
    end if;
    report := regent.report_on(moved,
        is_complete or last -> 'has_problems' = 'true' or regent.has_sign_of_problem() or regent.may_be_behind(progress));
    perform regent.remember('report', jsonb_build_object('tables', present.tables, 'conflict', present.conflict, 'progress', progress,
        'has_problems', report #> '{database,problems}' <> '[]',
        'unsettled', jsonb_path_query_array(report, '$.tables[*] ? (@.unsent_rows > 0 || @.waiting.size() > 0).number')));
    return jsonb_build_object('is_complete', is_complete, 'report', report);
end $$;
