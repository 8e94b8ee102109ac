-- Code of a table's owner never runs with the rights of the agent. client/gate/union_rights.c changes the role.

-- Even planning a query can run the functions in a table's indexes. The query returns jsonb, and $1 is the argument.
create or replace function regent.as_owner(relation regclass, query text, argument jsonb default null) returns setof jsonb language plpgsql
set regent_union.owner_of = '$1' as $$
begin
    return query execute query using argument;
end $$;

create or replace function regent.has_rows(relation regclass, condition text default 'true') returns boolean language sql as $$
    select regent.as_owner(relation, format('select to_jsonb(exists (select from %s t where %s))', regent.full_name(relation), condition))::boolean
$$;
