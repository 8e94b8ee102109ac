-- What coordinator/core/src/union/report.rs describes, and the same for people.

create or replace view regent.conflicts as
select noted_at, coalesce(s.name, u.name) as table_name, kind, key, lost, winner
from regent.conflict left join regent.shared s on s.number = table_number left join regent.unshared u on u.number = table_number;

create or replace view regent.differences as
select found_at, name as table_name, key, region from regent.suspect join regent.shared on number = table_number where is_confirmed;

create or replace view regent.audits as
select name as table_name, passed_at, last_key from regent.shared left join regent.audit_progress on number = table_number;

create or replace function regent.millis(span interval) returns bigint language sql immutable as $$
    select (date_part('epoch', span) * 1000)::bigint
$$;

create or replace function regent.describe(state regent.waiting) returns text language plpgsql set lock_timeout = '5ms' as $$
declare
    key jsonb := regent.key_of(state.table_number, state.state -> 'row');
    sender text := ', sent by region ' || regent.region_of(state.writer);
    locker xid;
begin
    if state.reason = 'lock' then execute format('select regent.locker_%s($1)', state.table_number) into locker using key; end if;
    return concat(left(concat('key ', left(key::text, 80), ', ' || state.error, (
        select format(', locked by process %s of user %s (%s)', pid, usename, application_name) from pg_stat_activity where backend_xid = locker limit 1
    )), 200), sender);
exception when lock_not_available then
    return concat('key ', left(key::text, 80), ', whose table is locked', sender);
end $$;

create or replace function regent.database_report(seeks_problems boolean) returns jsonb language plpgsql as $$
declare
    standing jsonb := regent.standing();
    changes jsonb := regent.schema_status();
begin
    return jsonb_strip_nulls(jsonb_build_object(
        'union_id', union_id,
        'region', regent.region(),
        'has_batches', regent.has_batches(),
        'format', format,
        'readable_format', readable_format,
        -- A report has room for some only, so the kinds take turns.
        'problems', array(
            select jsonb_build_array(kind, text) from regent.problems() where seeks_problems order by row_number() over (partition by kind order by text), kind),
        'home', home,
        'shares_all', default_policy is not null,
        'schema_version', changes -> 'version',
        -- A replay often has to try for its locks a few times.
        'stuck_change', case when changes #> '{stuck,age_ms}' >= '3000'
            then format('`%s`: %s', left(changes #>> '{stuck,statement}', 300), left(changes #>> '{stuck,error}', 300)) end,
        'awaited_regions', changes -> 'awaited_regions',
        'building', changes #>> '{building,0}',
        'open_cases', (select count(distinct case_id) from regent.rejection where resolution is null),
        'standing', standing -> 'state',
        'left', standing -> 'left',
        'is_over_limit', standing -> 'is_over_limit',
        'at_unix_ms', regent.millis(clock_timestamp() - timestamptz 'epoch')))
    from regent.membership;
end $$;

-- {table: [joined, conflicts]}, read anew for these tables or with null for all. An open migration that drops or replaces a table
-- has locked its counters. They cannot move then, so the session's last values stand in.
create or replace function regent.table_counters(wanted int[]) returns jsonb language plpgsql as $$
declare
    locked oid[] := regent.locked_relations();
    counters jsonb := regent.recall('counters');
begin
    select case when wanted is null then '{}' else counters end || coalesce(jsonb_object_agg(number, case
        when array[joined, conflicts]::oid[] && locked then coalesce(counters -> number::text, '[0, 0]')
        else jsonb_build_array(coalesce(pg_sequence_last_value(joined), 0), coalesce(pg_sequence_last_value(conflicts), 0)) end), '{}')
    into counters
    from regent.shared, to_regclass('regent.joined_' || number) as joined, to_regclass('regent.conflicts_' || number) as conflicts
    where wanted is null or number = any (wanted);
    perform regent.remember('counters', counters);
    return counters;
end $$;

create or replace function regent.table_reports(wanted int[]) returns jsonb language plpgsql as $$
declare
    counters jsonb := regent.table_counters(wanted);
begin
    return to_jsonb(array(
        with conflicts as (
            select table_number, kind, count from regent.conflict_count
            union all select table_number, kind, count(*) from regent.conflict where not is_counted group by 1, 2
        ), waiting as materialized (
            select table_number, reason, count(*), min(id) as oldest from regent.waiting group by 1, 2
        )
        select jsonb_build_object(
            'number', number,
            'name', case when is_unlisted then name end,
            'rules', coalesce(case when is_unlisted then rules end, '{}'),
            'policy', policy,
            'merges', coalesce(nullif(rules -> 'merges', 'null'), '[]'),
            'joined', coalesce(counters -> number::text -> 0, '0'),
            'conflicts', coalesce(counters -> number::text -> 1, '0'),
            'lost_values', (select coalesce(sum(count), 0) from conflicts where table_number = number and kind <> 'row_returned'),
            'returned_rows', (select coalesce(sum(count), 0) from conflicts where table_number = number and kind = 'row_returned'),
            -- At least 1 until all regions have the last of them.
            'unsent_rows', greatest(unsent_rows, must_send::int,
                case when sent_after is not null then (sent_after >= (select coalesce(regent.settled_beat(), 0)))::int end),
            'waiting', array(
                -- An agent of 1.0.0 knows no misfit.
                select jsonb_build_object('count', count,
                    'reason', case when regent.has_format(3) then waiting.reason else replace(waiting.reason, 'misfit', 'claim') end,
                    'oldest_ms', regent.millis(greatest(clock_timestamp(), since) - since), 'detail', regent.describe(first))
                from waiting join regent.waiting first on id = oldest where waiting.table_number = number order by waiting.reason))
        from regent.shared, lateral (select policy is not null or default_policy is not null from regent.membership) as log (is_unlisted)
        where wanted is null or number = any (wanted) order by number));
end $$;

-- The report with these tables only, or with null the whole one.
create or replace function regent.report_on(tables int[], seeks_problems boolean) returns jsonb language plpgsql as $$
declare
    decoding smallint[] := regent.decoding_links(clock_timestamp());
begin
    return jsonb_build_object(
        'database', regent.database_report(seeks_problems),
        'links', array(
            select jsonb_build_object(
                'region', region,
                'silent_ms', regent.millis(greatest(clock_timestamp(), sign_at) - sign_at),
                'lag_ms', coalesce(regent.millis(greatest(lag, clock_timestamp() - busy.heard_at)), 0),
                'gap_ms', regent.millis(greatest(clock_timestamp(), gap_since) - gap_since),
                'is_decoding', region = any (decoding),
                'kept_bytes', (greatest(pg_current_wal_lsn(), restart_lsn) - restart_lsn)::bigint,
                'room_bytes', case when safe_wal_size < 0 then 0 else safe_wal_size end)
            from regent.silences() as sent left join regent.busy_links() as busy using (region) left join regent.heard using (region) left join lateral (
                select restart_lsn, safe_wal_size from pg_get_replication_slots() where slot_name ~ ('^{{slot_prefix}}.*_to_' || region || '_') limit 1
            ) as slot on true, coalesce(received_at, sent.heard_at) as sign_at order by region),
        'differences', array(
            select jsonb_build_object('table', table_number, 'region', region, 'rows', count(*), 'key', left(min(key::text), 80))
            from regent.suspect where is_confirmed group by table_number, region order by table_number, region),
        'hazards', array(select format('table %s: %s', name, unnest(hazards)) from regent.shared where tables is null order by number),
        'tables', case when tables = '{}' then '[]' else regent.table_reports(tables) end);
end $$;

create or replace function regent.report() returns jsonb language sql as $$
    select regent.report_on(null, true)
$$;

-- The open case whose id begins like this.
create or replace function regent.find_case(beginning text) returns uuid language plpgsql as $$
declare
    cases uuid[] := array(select distinct case_id from regent.rejection where resolution is null and starts_with(case_id::text, lower(nullif(beginning, ''))) limit 2);
begin
    if cardinality(cases) = 0 then raise exception 'there is no open case %', beginning using hint = '`regent union rejected` lists them'; end if;
    if cardinality(cases) > 1 then raise exception 'several cases begin with %', beginning using hint = 'Give more of its id'; end if;
    return cases[1];
end $$;

-- The first write of the newest open cases, or with {"case"} the writes of one. The limits keep it within one message.
create or replace function regent.list_cases(arguments jsonb) returns jsonb language plpgsql as $$
declare
    wanted uuid := case when arguments ->> 'case' is not null then regent.find_case(arguments ->> 'case') end;
begin
    return (
        with open as (
            select *, count(*) over (partition by case_id) as case_rows, row_number() over (partition by case_id order by id <> case_id, rejected_at, id) as place
            from regent.rejection where resolution is null and (wanted is null or case_id = wanted)
        ), listed as (
            select row_number() over (order by place, rejected_at desc, id) as line, jsonb_build_object(
                'case', case_id, 'rejected_at', to_char(rejected_at at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS"Z"'), 'table', table_name, 'key', key,
                'operation', operation, 'region', region, 'reason', reason, 'rows', case_rows,
                'row', case when wanted is not null then rejected_row end) as entry
            from open where wanted is not null or place = 1
        )
        select jsonb_build_object('total', count(*), 'writes', coalesce(jsonb_agg(entry order by line) filter (where bytes < 400000), '[]'))
        from (select *, sum(octet_length(entry::text)) over (order by line) as bytes from listed) as sized);
end $$;

-- Takes {"case", "set": {column: value}, "into_winner"}. This and the next return the number of rows.
create or replace function regent.restore_case(arguments jsonb) returns bigint language plpgsql as $$
begin
    return regent.restore(regent.find_case(arguments ->> 'case'), arguments -> 'set', arguments -> 'into_winner' = 'true');
end $$;

-- Takes {"case"} or {"all": true}.
create or replace function regent.dismiss_cases(arguments jsonb) returns bigint language plpgsql as $$
begin
    if arguments -> 'all' = 'true' then
        return coalesce(sum(regent.dismiss(case_id)), 0) from (select distinct case_id from regent.rejection where resolution is null) as open;
    end if;
    return regent.dismiss(regent.find_case(arguments ->> 'case'));
end $$;
