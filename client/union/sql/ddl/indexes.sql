-- CREATE INDEX CONCURRENTLY in the other regions. It cannot run in a transaction, so the agent runs it beside the applier.
-- Home enforces a unique index meanwhile.

-- If it returns false, no build begins before this transaction ends.
create or replace function regent.is_building() returns boolean language plpgsql as $$
begin
    if not exists (select from regent.pending_index) then return false; end if;
    if exists (select from regent.pending_index where error is null) then return true; end if;
    return not regent.lock('regent.pending_index', 'try');
end $$;

-- The process that runs a statement of regent.next_statement, or null.
create or replace function regent.builder() returns int language sql as $$
    select pid from pg_locks join pg_database d on d.oid = database
    where (locktype, classid, datname) = ('advisory', 'regent.pending_index'::regclass, current_database()) and granted
    order by objsubid desc limit 1
$$;

-- A build ends by waiting for every older snapshot in the database, even that of a client who waits for what follows the build.
-- The index is complete by then. One call of the applier commits that fact, and a later one ends the wait.
create or replace function regent.end_snapshot_wait() returns void language plpgsql as $$
declare
    build record;
begin
    if not exists (select from regent.pending_index) then return; end if;
    select pid, name, completed_at into build
    from regent.pending_index join pg_stat_progress_create_index on index_relid = to_regclass(name)
    where pid = regent.builder() and phase = 'waiting for old snapshots';
    if found and build.completed_at is null then
        update regent.pending_index set completed_at = now() where name = build.name;
    elsif build.completed_at not between now() - interval '0.5 s' and now() then
        perform pg_cancel_backend(build.pid);
    end if;
end $$;

-- The index may lack rows that only older snapshots see. With indcheckxmin, PostgreSQL does not use it for those.
create or replace function regent.validate_index(index regclass) returns void language plpgsql strict as $$
declare
    relation regclass;
begin
    update pg_index set indisvalid = true, indcheckxmin = true where indexrelid = index and indisready and not indisvalid
    returning indrelid into relation;
    -- This makes sessions plan their queries on the table again.
    update pg_attribute set attnum = attnum where attrelid = relation and attnum = 1;
end $$;

-- The caller has the lock of regent.pending_index.
create or replace function regent.forget_built_indexes() returns void language sql as $$
    select regent.validate_index(to_regclass(name)) from regent.pending_index where completed_at is not null;
    delete from regent.pending_index where (select indisvalid from pg_index where indexrelid = to_regclass(name));
$$;

-- The agent is a superuser, and takes only these settings from others. regent.statement_ended restores its own.
create or replace function regent.use_build_settings(settings jsonb) returns void language plpgsql as $$
declare
    former jsonb := (
        select coalesce(jsonb_object_agg(lower(name), setting), '{}') from pg_settings where settings ? lower(name) and context = 'user'
            and name ~* '_mem$|^max_parallel_|^(search_path|timezone|datestyle|intervalstyle|extra_float_digits|bytea_output|lc_monetary)$');
begin
    perform set_config('regent_union.former_settings', former::text, false), set_config('track_activities', 'on', false);
    perform set_config(name, settings ->> name, false) from jsonb_object_keys(former) as name;
end $$;

-- What the agent runs next, or null. The session keeps a lock until regent.statement_ended.
create or replace function regent.next_statement() returns text language plpgsql as $$
declare
    pending regent.pending_index;
    statement text;
begin
    if not exists (select from regent.pending_index) then return null; end if;
    if not regent.lock('regent.pending_index', 'try') then return null; end if;
    perform regent.forget_built_indexes();
    -- Schema changes get their turn in the pause after a failure.
    select * into pending from regent.pending_index
    where error is null or exists (select from pg_index where indexrelid = to_regclass(name))
        or not exists (select from regent.pending_index where failed_at between now() - interval '5 s' and now())
    order by failed_at nulls first;
    if not found then return null; end if;
    update regent.pending_index set completed_at = null where name = pending.name and completed_at is not null;
    perform regent.lock('regent.pending_index', 'keep'), set_config('regent_union.built_index', pending.name, false);
    -- A crash, or a duplicate that home has not rejected yet, leaves an invalid index.
    statement := case when exists (select from pg_index where indexrelid = to_regclass(pending.name))
        then 'DROP INDEX CONCURRENTLY ' || pending.name
        else regexp_replace(pending.change ->> 'statement', 'INDEX', 'INDEX CONCURRENTLY') end;
    -- Home has printed the constants of the statement for the locale C.
    perform regent.use_build_settings(regent.settings_of(pending.change) || jsonb_build_object('lc_monetary',
        case when statement ~ '::money' then 'C' else (select reset_val from pg_settings where name = 'lc_monetary') end));
    return statement;
end $$;

create or replace function regent.statement_ended(failure text) returns void language plpgsql
set search_path = pg_catalog, pg_temp as $$
begin
    update regent.pending_index set error = failure, failed_at = now()
    where failure is not null and completed_at is null and name = current_setting('regent_union.built_index', true);
    perform regent.lock('regent.pending_index', 'release');
    perform set_config(key, value, false) from jsonb_each_text(current_setting('regent_union.former_settings', true)::jsonb);
end $$;

-- A change of 1.0.0 has no results, so its text has to tell.
create or replace function regent.drops_index(change jsonb, name text) returns boolean language sql stable as $$
    select case when change ? 'results'
        then (regent.index_address(name), '[]'::jsonb) in (select * from regent.results_in(change))
        else change ->> 'statement' ~* '\mdrop\s+index\M'
            and lower((parse_ident(name))[2]) = any (regexp_split_to_array(lower(change ->> 'statement'), '[\s,.;"]+')) end
$$;

create or replace function regent.drop_invalid_index(name text) returns void language sql as $$
    select regent.run_locally('drop index ' || name) from pg_index where indexrelid = to_regclass(name) and not indisvalid
$$;

-- After a failed build, the next schema change cannot wait for home's answer, which may come behind it. So the index is built
-- with a lock. If that fails too, the remedy may be a later change: the index is postponed, and the agent keeps trying.
create or replace function regent.finish_indexes(next_change jsonb) returns void language plpgsql as $$
declare
    pending regent.pending_index;
    -- Such a change does not say how the statement of an index reads after it.
    must_wait boolean := next_change ->> 'statement' ~* '\malter\M.*\m(rename|set\s+schema)\M'
        and (not next_change ? 'results' or next_change ->> 'statement' ~* '\m(alter|set)\s+schema\M');
begin
    if not exists (select from regent.pending_index) then return; end if;
    perform regent.lock('regent.pending_index'), regent.forget_built_indexes();
    for pending in
        select * from regent.pending_index where not is_postponed or must_wait or regent.drops_index(next_change, name)
            or exists (
                select from regent.results_in(change) as own, regent.results_in(next_change) as other
                where own.address = other.address)
            or next_change -> 'changed' ?| array(select jsonb_object_keys(change -> 'changed'))
    loop
        perform regent.drop_invalid_index(pending.name);
        begin
            perform regent.run_with_lifting(pending.change) where regent.drops_index(next_change, pending.name) is not true;
            delete from regent.pending_index where name = pending.name;
        exception
            when lock_not_available or deadlock_detected then raise;
            when others then
                if must_wait then
                    raise 'index % has to be built first: %', pending.name, sqlerrm using errcode = 'RG002';
                end if;
                update regent.pending_index set is_postponed = true, error = sqlerrm where name = pending.name;
        end;
    end loop;
    update regent.pending_index set change = change || jsonb_build_object('statement', result -> 'statement')
    from jsonb_array_elements(next_change -> 'results') as result
    where result -> 'address' = regent.index_address(name) and result ? 'statement';
end $$;

-- Whether home has to enforce it on shared rows.
create or replace function regent.is_required_index(pending regent.pending_index) returns boolean language sql immutable as $$
    select pending.change ->> 'statement' ^@ 'CREATE UNIQUE' and pending.change -> 'changed' <> '{}'
$$;

-- For a new home. It gives up the other indexes that fail, and the status then reports them as missing.
create or replace function regent.has_required_indexes() returns boolean language plpgsql as $$
begin
    perform regent.finish_indexes(null);
    perform regent.drop_invalid_index(name) from regent.pending_index p where not regent.is_required_index(p);
    delete from regent.pending_index p where not regent.is_required_index(p);
    return not exists (select from regent.pending_index);
end $$;

create or replace function regent.index_problems() returns setof text language plpgsql stable as $$
begin
    return query
        select format('the build of index %s fails here: %s. It is tried again. %s '
            '`regent union resume %s GROUP` with --run, --set or --skip', name, left(error, 300),
            case when regent.is_home() then 'This region cannot act as home until then. Use'
                else 'Remove the cause at home, or use' end, union_name)
        from regent.pending_index, regent.membership where error is not null order by name limit 5;
end $$;
