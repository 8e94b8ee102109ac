-- Takes the locks of an upgrade's common part before any of its work. The agent's workers use these relations and then
-- write the journal, so under load a later request would meet a deadlock at every attempt.
do $$
declare
    revision int := (select coalesce(to_jsonb(m) ->> 'revision', '1') from regent.membership m);
    relation regclass;
    -- The views that each upgrade replaces, and the tables with the last migration that alters them or their indexes.
    relations regclass[] := array(
        select oid from (values
            ('acknowledgements', null), ('audits', null), ('code_paths', null), ('conflicts', null), ('differences', null),
            ('rejected_writes', null), ('membership', 4), ('shared', 4), ('missing_parent', 2), ('conflict', 3), ('audit', 6),
            ('audit_progress', 6), ('pending_index', 6), ('schema_state', 6), ('waiting', 6), ('rejection', 7), ('sent', 8), ('journal', null)
        ) as needed (name, migration), to_regclass('regent.' || name) as oid
        where oid is not null and (migration is null or migration > revision));
begin
    for attempts_left in reverse 20..0 loop
        begin
            relation := null;
            if revision = 5 then
                -- As migration 6 does.
                perform pg_advisory_xact_lock(unnest('{regent.shared, regent.applied, regent.waiting}'::regclass[])::int, 0);
                lock table regent.shared in share mode;
            end if;
            foreach relation in array relations loop
                if (select relkind = 'v' from pg_class where oid = relation) then
                    -- LOCK would also take the view's tables.
                    execute format('alter view %s reset (security_barrier)', relation);
                else
                    perform regent.lock_briefly(relation);
                end if;
            end loop;
            return;
        -- After a timeout, others have queued long enough: the agent comes back later.
        exception when deadlock_detected then
            if attempts_left = 0 then raise; end if;
            relations := array_remove(relation || array_remove(relations, relation), null);
        end;
    end loop;
end $$;
