-- The region and the writer, and the settings of sessions. migrations/ has the tables.

create or replace function regent.region() returns smallint language sql immutable as 'select {{region}}::smallint';

-- The name of the current WAL file has the timeline from the first write after a promotion, also in older sessions.
create or replace function regent.timeline() returns int language plpgsql stable as $$
begin
    return ('x' || left(pg_walfile_name(pg_current_wal_insert_lsn()), 8))::bit(32)::int;
end $$;

-- A new primary may lack events of the old one, so it must not use their numbers.
create or replace function regent.writer() returns text language sql stable as $$
    select regent.region()::text || '.' || regent.timeline()::text
$$;

create or replace function regent.region_of(writer text) returns smallint language sql immutable as $$
    select split_part(writer, '.', 1)::smallint
$$;

-- Whether this transaction has written a row version that it sees. A visible version whose writer is in progress is its own.
create or replace function regent.is_own(written_by xid) returns boolean language plpgsql strict as $$
declare
    own bigint := pg_current_xact_id()::text;
    distance bigint := (written_by::text::bigint - own) & 4294967295;
begin
    if distance = 0 or distance > 2147483647 then return distance = 0; end if;
    begin
        return pg_xact_status((own + distance)::text::xid8) = 'in progress';
    exception when invalid_parameter_value then
        return false; -- a frozen row keeps its number, which can look like a future one
    end;
end $$;

create or replace function regent.key_of(table_number int, whole_row jsonb) returns jsonb language plpgsql stable as $$
begin
    return (
        select (select coalesce(jsonb_object_agg(part, whole_row -> part), '{}') from unnest(key_columns) as part)
        from regent.shared where number = table_number);
end $$;

-- For every session that joins states. Values travel as text, which must not depend on settings.
create or replace function regent.prepare_session() returns void language sql as $$
    select count(set_config(name, setting, false)) from (values
        ('search_path', 'pg_catalog'), ('datestyle', 'iso'), ('intervalstyle', 'postgres'), ('extra_float_digits', '3'),
        ('lc_monetary', 'C'), ('xmloption', 'content'), ('array_nulls', 'on'), ('standard_conforming_strings', 'on'),
        -- An apply worker begins with the settings of the database. This also stops the timer of its first transaction.
        ('transaction_timeout', '0'), ('default_transaction_isolation', 'read committed'), ('temp_file_limit', '-1'), ('exit_on_error', 'off'),
        -- A shadow begins empty. A plan from that time would read all of it for each row.
        ('enable_seqscan', 'off'), ('jit', 'off'), ('max_parallel_workers_per_gather', '0'),
        -- Both end before the deadlock_timeout of a client, so a single wait never causes an error for the client.
        ('lock_timeout', '400ms'), ('deadlock_timeout', '20ms')
    ) as settings (name, setting) where current_setting(name, true) is not null
$$;
