-- CREATE INDEX CONCURRENTLY in the other regions. It cannot run in a transaction, so the agent runs it beside the applier.
-- Home enforces a unique index meanwhile.

create or replace function regent.is_building() returns boolean language sql stable as $$
    select exists (select from regent.pending_index where error is null)
$$;

-- What the agent runs next, or null. The session keeps a lock until regent.statement_ended.
create or replace function regent.next_statement() returns text language plpgsql as $$
declare
    pending regent.pending_index;
begin
    if not exists (select from regent.pending_index) then return null; end if;
    if not pg_try_advisory_xact_lock('regent.pending_index'::regclass::oid::int, 0) then return null; end if;
    delete from regent.pending_index where (select indisvalid from pg_index where indexrelid = to_regclass(name));
    select * into pending from regent.pending_index where to_regclass(name) is not null or (failed_at between now() - interval '5 s' and now()) is not true;
    if not found then return null; end if;
    perform pg_advisory_lock('regent.pending_index'::regclass::oid::int, 0);
    -- A crash, or a duplicate that home has not rejected yet, leaves an invalid index.
    if to_regclass(pending.name) is not null then return 'DROP INDEX CONCURRENTLY ' || pending.name; end if;
    return regexp_replace(pending.change ->> 'statement', 'INDEX', 'INDEX CONCURRENTLY');
end $$;

create or replace function regent.statement_ended(failure text) returns void language sql as $$
    update regent.pending_index set error = failure, failed_at = now() where failure is not null;
    select pg_advisory_unlock('regent.pending_index'::regclass::oid::int, 0);
$$;

-- After a failed build, the next schema change cannot wait for home's answer, which may come behind it.
create or replace function regent.finish_index() returns void language plpgsql as $$
declare
    pending regent.pending_index;
begin
    if not exists (select from regent.pending_index) then return; end if;
    perform pg_advisory_xact_lock('regent.pending_index'::regclass::oid::int, 0);
    for pending in delete from regent.pending_index returning * loop
        continue when (select indisvalid from pg_index where indexrelid = to_regclass(pending.name));
        execute format('drop index if exists %s', pending.name);
        perform regent.run_with_lifting(pending.change);
    end loop;
end $$;
