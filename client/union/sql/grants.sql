-- What ordinary roles get of the schema. It runs after all functions are made. client/gate/union/copies.c guards the tables.

-- The common functions that every role may call. Those of one table, NAME_N, are left to regent.grant_rights.
create or replace function regent.open_functions() returns name[] language sql immutable as $$
    select array[
        -- For applications.
        'token', 'await', 'nextval', 'setval',
        -- For a table's functions, which run as its owner. Only the first two use a superuser's rights.
        'home_region', 'write_span', 'admit_write', 'region', 'region_of', 'timeline', 'writer', 'is_own', 'padded', 'version', 'fixed_text',
        -- rules.sql, losses.sql and partial/states.sql, which compute from their arguments.
        'writers', 'join_vectors', 'is_alive', 'stamp', 'clock', 'mark', 'region_of_stamp', 'write_counter', 'total',
        'join_counters', 'join_sets', 'write_set', 'elements', 'newest_entry', 'write_map', 'object',
        'slot', 'overwrite', 'unknown_overwrites', 'is_lost', 'is_unseen', 'loss', 'judge_values', 'hidden_entries',
        'has_unseen_write', 'omitted', 'filled'
    ]::name[]
$$;

-- Default privileges may have opened or closed a function. The agent manages the rights of regent_link.
create or replace function regent.grant_functions() returns void language plpgsql set search_path = pg_catalog, pg_temp as $$
begin
    perform regent.run_locally(format('revoke all on routine %s from %s cascade',
        string_agg(distinct oid::regprocedure::text, ', '), coalesce(nullif(grantee, 0)::regrole::text, 'public')))
    from pg_proc, aclexplode(coalesce(proacl, acldefault('f', proowner)))
    where pronamespace = 'regent'::regnamespace and proname <> all (regent.open_functions())
        and proname !~ '_\d+$'
        and grantee <> proowner and grantee is distinct from to_regrole('regent_link')
    group by grantee;
    perform regent.run_locally(format('grant execute on function %s to public', string_agg(oid::regprocedure::text, ', ')))
    from pg_proc where pronamespace = 'regent'::regnamespace and proname = any (regent.open_functions());
end $$;
select regent.grant_functions();

select count(regent.omit_statistics(oid)) from pg_class
where relnamespace = 'regent'::regnamespace and relkind = 'r' and relname <> 'shared' and relname !~ '^shadow_';
