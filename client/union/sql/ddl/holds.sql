-- An open migration at home holds the tables that it changes. A batch with writes to one of them waits, and all others are
-- applied beside it, like the writes of clients.

-- The applier gives up every wait for a lock, so a deadlock with it must not end the migration.
create or replace function regent.hold_tables(numbers int[]) returns void language plpgsql set deadlock_timeout = '1min' as $$
begin
    if numbers = '{}' then return; end if;
    -- On the gate of 1.0.0, the applier would not notice in mid-transaction that a table has new functions.
    if current_setting('regent.union_format', true) is null then perform regent.lock_schema(); end if;
    -- Late writes reach a table under its former numbers.
    numbers := numbers || array(select number from regent.former_table where (regent.successor(number)).number = any (numbers));
    perform regent.lock('regent.applied', 'wait', number) from unnest(numbers) as number;
    if exists (select from regent.waiting where table_number = any (numbers)) then perform regent.lock('regent.waiting'); end if;
end $$;

-- Before a statement locks its tables, so that no states pile up behind it. Only an owner gets that far.
create or replace function regent.hold_targets(statement jsonb) returns void language plpgsql as $$
begin
    if exists (
        select from pg_index join pg_class on oid = indexrelid
        where indrelid = (statement -> 'targets' ->> 0)::oid and relname = statement ->> 'unless_exists')
    then
        return;
    elsif statement ->> 'tag' not in ('GRANT', 'REVOKE') and statement -> 'is_concurrent' = 'false' and (
        select bool_and(pg_has_role(statement ->> 'role', relowner, 'usage'))
        from pg_class where oid = any (regent.texts_in(statement -> 'targets')::oid[]))
    then
        perform regent.hold_tables(regent.texts_in((statement -> 'tables') || (statement -> 'related'))::int[]);
    end if;
end $$;

-- After it, for the tables that it has reached without naming them.
create or replace function regent.hold_changed(change jsonb) returns void language plpgsql as $$
declare
    numbers int[] := array(
        select number from regent.shared where change -> 'ended' ? number::text or change -> 'changed' ? number::text
            and (change -> 'changed' -> number::text <> 'null' or to_regclass(name) is null));
begin
    if numbers <> '{}' or change -> 'begun' <> '{}' then
        perform regent.hold_tables(numbers || regent.texts_in(change -> 'related')::int[]);
    end if;
end $$;

-- For the applier. If it returns true, no migration gets the tables of this batch before the transaction ends.
create or replace function regent.reserve_tables(origin text, batch_number bigint) returns boolean language plpgsql as $$
begin
    return (
        select bool_and(regent.lock('regent.applied', 'try share', table_number)) is not false
        from regent.batch where writer = origin and number = batch_number);
end $$;

-- The sessions for which a batch has waited for long.
create or replace function regent.holder_problems() returns setof text language plpgsql as $$
declare
    overdue int[] := array(
        select table_number from regent.heads(regent.progress()) h join regent.batch using (writer, number)
        where h.stored_at < now() - interval '10 s');
begin
    if overdue = '{}' then return; end if;
    return query
        with holders (pid, deed) as (
            select pid, 'changes table ' || name from pg_locks join regent.shared on number::oid = objid
            where (locktype, classid, objsubid, mode) = ('advisory', 'regent.applied'::regclass, 3, 'ExclusiveLock')
                and granted and number = any (overdue)
            union all
            select unnest(pg_blocking_pids(regent.builder())), 'blocks the build of an index'
        )
        select format('writes of other regions wait for process %1$s of user %2$s, whose open transaction %3$s. '
            'Let it finish, or end it with `SELECT pg_terminate_backend(%1$s)`', pid, usename, min(deed))
        from holders join pg_stat_activity using (pid)
        where datname = current_database() group by pid, usename;
end $$;

-- Replication continues beside such a session, but no other schema change does.
create or replace function regent.idle_migrations() returns setof text language plpgsql as $$
begin
    return query
        select format('process %1$s of user %2$s is idle in an open schema change, and other ones wait for that. '
            'End it with `SELECT pg_terminate_backend(%1$s)`', pid, usename)
        from pg_stat_activity a where case
            when datname = current_database() and state = 'idle in transaction' and state_change < now() - interval '1 min'
            then exists (
                select from pg_locks l
                where (l.pid, classid, objsubid, mode) = (a.pid, 'regent.shared'::regclass, 3, 'ExclusiveLock')) end;
end $$;
