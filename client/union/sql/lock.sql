-- Migrations need this before the other functions are replaced.

-- Clients queue behind a request for a lock. So this does not ask while a long transaction, such as a dump, is in the way.
create or replace function regent.lock_briefly(target regclass) returns void language plpgsql as $$
declare
    holder int := (
        select pid from pg_locks join pg_stat_activity using (pid)
        where (database, relation) = (datid, target) and datname = current_database() and granted and pid <> pg_backend_pid()
            and backend_type = 'client backend' and xact_start < clock_timestamp() - interval '2 s'
        order by xact_start limit 1);
begin
    if holder is not null then
        raise exception 'process % uses % in a long transaction. Wait for it, or end it', holder, target using errcode = 'object_in_use';
    end if;
    execute format('lock table %s', target);
end $$;

-- An advisory lock that is named after a table of this schema. It lasts for the transaction, or with 'keep' until 'release'.
-- Returns false if a 'try' fails. The gate replaces this body, whose keys any role could take: see locks.c. It sees only
-- the calls of functions with a SET clause.
create or replace function regent.lock(subject regclass, action text default 'wait', part int default 0) returns boolean
language sql strict set jit = off as $$
    select case action
        when 'wait' then pg_advisory_xact_lock(subject::int, part) is not null
        when 'share' then pg_advisory_xact_lock_shared(subject::int, part) is not null
        when 'try' then pg_try_advisory_xact_lock(subject::int, part)
        when 'try share' then pg_try_advisory_xact_lock_shared(subject::int, part)
        when 'keep' then pg_advisory_lock(subject::int, part) is not null
        when 'keep share' then pg_advisory_lock_shared(subject::int, part) is not null
        when 'release' then pg_advisory_unlock(subject::int, part) end
$$;
