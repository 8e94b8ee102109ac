-- What only the database can tell is wrong, for the status. Each text says what to do. The agent asks every second.
create or replace function regent.problems() returns table (kind text, text text) language plpgsql as $$
begin
    return query select 'union_table_outdated', problem from regent.outdated_tables();
end $$;
