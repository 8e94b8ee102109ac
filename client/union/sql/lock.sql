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
