-- What only the database can tell is wrong, for the status. Each text says what to do. regent.report_changes says how often it runs.
create or replace function regent.problems() returns table (kind text, text text) language plpgsql as $$
begin
    return query select 'union_link_behind', regent.overload_problems();
    return query select 'union_link_behind', regent.busy_link_problems();
    return query select * from regent.bound_problems();
    return query select 'union_schema_stuck', regent.holder_problems();
    return query select 'union_schema_stuck', regent.index_problems();
    return query select 'union_schema_differs', regent.difference_problems();
    return query select 'union_schema_differs', regent.leftover_problems();
    return query select 'union_schema_differs', regent.settings_problems();
    return query select 'union_hazard', regent.role_settings_hazards();
    return query select 'union_hazard', regent.idle_migrations();
    return query select 'union_numbers_collide', regent.number_problems();
    return query select 'union_hazard', regent.tables_applied_as_superuser();
    return query select 'union_hazard', regent.fallback_problems();
    return query select 'union_schema_differs',
        format('materialized view %s could not be filled here: %s. Remove the cause, and run REFRESH MATERIALIZED VIEW %1$s',
            regent.full_name(relation), left(error, 500))
        from regent.unfilled_view join pg_class on oid = relation where not relispopulated;
    return query select 'union_table_outdated', problem from regent.outdated_tables();
    return query select 'union_table_outdated', format('table %s: %s', name, hazard)
        from regent.shared, unnest(hazards) as hazard where hazard ~ 'whose text loses';
    return query select 'union_table_outdated', regent.encoding_hazard() from regent.shared where regent.encoding_hazard() is not null limit 1;
-- The rest of the report must not depend on these.
exception when others then
    return query select 'union_task_failed', 'the schema cannot be checked for problems: ' || sqlerrm;
end $$;
