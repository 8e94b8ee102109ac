-- Code of a table's owner never runs with the rights of the agent. client/gate/union/rights.c changes the role.

-- A promoted standby may not have been restarted since an upgrade. Its gate would leave owners' code to the superuser.
create or replace function regent.lacks_gate() returns boolean language plpgsql stable as $$
begin
    if current_setting('regent.fast_capture', true) is not null then return false; end if;
    return exists (select from regent.shared where policy is not null);
end $$;

create or replace function regent.run_as_owner(relation regclass, query text, argument jsonb) returns setof jsonb language plpgsql
set regent_union.owner_of = '$1' as $$
begin
    return query execute query using argument;
end $$;

create or replace function regent.owner_can_read(relation regclass) returns boolean language plpgsql stable as $$
begin
    return (select has_table_privilege(relowner, oid, 'select') and has_schema_privilege(relowner, relnamespace, 'usage') from pg_class where oid = relation);
end $$;

-- Even planning a query can run the functions in a table's indexes. The query returns jsonb, and $1 is the argument.
-- A local table, or one that a superuser applies, needs no privilege of its owner. The gate guards its functions.
create or replace function regent.as_owner(relation regclass, query text, argument jsonb default null) returns setof jsonb language plpgsql as $$
begin
    if regent.owner_can_read(relation) or regent.shares_all() or regent.applies_as_owner(relation) then
        return query select * from regent.run_as_owner(relation, query, argument);
    else
        return query execute query using argument;
    end if;
end $$;

-- The same for a query that runs the table's expressions, which see the settings of the database.
create or replace function regent.as_application(relation regclass, query text, argument jsonb) returns setof jsonb language plpgsql
set timezone = 'UTC' set datestyle = iso set intervalstyle = postgres set extra_float_digits = 3 set bytea_output = hex as $$
begin
    set local timezone to default;
    set local datestyle to default;
    set local intervalstyle to default;
    set local extra_float_digits to default;
    set local bytea_output to default;
    return query select * from regent.as_owner(relation, query, argument);
end $$;

create or replace function regent.has_rows(relation regclass, condition text default 'true') returns boolean language sql as $$
    select regent.as_owner(relation, format('select to_jsonb(exists (select from %s t where %s))', regent.full_name(relation), condition))::boolean
$$;

create or replace function regent.owner_of(relation regclass) returns regrole language plpgsql stable as $$
begin
    return (select relowner from pg_class where oid = relation);
end $$;

-- The clause that lets a function run as the owner of this table.
create or replace function regent.owner_clause(shared regent.shared) returns text language sql stable as $$
    select format('set regent_union.owner_of = %L', shared.number || ' ' || shared.name)
    where shared.policy is not null or exists (select from regent.owner_applied where number = shared.number)
$$;

create or replace function regent.applies_as_owner(relation regclass) returns boolean language plpgsql stable as $$
begin
    return (select regent.owner_clause(s) from regent.shared s where name = (select regent.full_name(regent.root(relation))))
        is not null;
end $$;

-- pg_stats would show the values of rows, and ANALYZE calls the subtype_diff of a range as the owner of the shadow.
-- A shadow is read by its key or as a whole, so its plans need no statistics.
create or replace function regent.omit_statistics(relation regclass) returns void language plpgsql as $$
declare
    columns smallint[] := array(
        select attnum from pg_attribute join pg_class c on c.oid = attrelid
        where attrelid = relation and attnum > 0 and not attisdropped and attstattarget is distinct from 0
            and (relname ~ '^shadow_' or atttypid = any ('{jsonb, jsonb[], bytea}'::regtype[])
                or attname in ('content', 'error') or (relname, attname) = ('rejection', 'reason')));
begin
    if columns = '{}' then return; end if;
    perform regent.run_locally(format('alter table %s %s', relation,
        string_agg(format('alter %I set statistics 0', regent.column_name(relation, number)), ', ')))
    from unnest(columns) as number;
    delete from pg_statistic where starelid = relation and staattnum = any (columns);
end $$;

-- Lets one role use an object, and takes back what a former owner or default privileges have got.
create or replace function regent.grant_only(privileges text, object text, acl aclitem[], owner oid, wanted regrole) returns void language plpgsql as $$
declare
    grantees oid[] := array(select distinct grantee from aclexplode(acl));
    others text := (select string_agg(coalesce(nullif(id, 0)::regrole::text, 'public'), ', ') from unnest(grantees) as id where id not in (owner, wanted));
begin
    if others is not null then perform regent.run_locally(format('revoke all on %s from %s cascade', object, others)); end if;
    if wanted <> all (grantees || owner) then perform regent.run_locally(format('grant %s on %s to %s', privileges, object, wanted)); end if;
end $$;

create or replace function regent.run_locally(statements text) returns void language plpgsql
set session_replication_role = replica set client_min_messages = warning as $$
begin
    execute statements;
end $$;

create or replace function regent.bookkeeping(table_number int) returns regclass[] language sql stable as $$
    select array(select format('regent.%s_%s', unnest('{shadow, joined, conflicts, generation}'::text[]), table_number)::regclass)
$$;

-- An owner may use the bookkeeping of its own table. The gate calls this too, because REASSIGN OWNED fires no event trigger.
create or replace function regent.grant_rights(table_number int) returns void language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    owner regrole := (select regent.owner_of(name::regclass) from regent.shared s
        where number = table_number and regent.owner_clause(s) is not null);
    missing text;
begin
    if owner is null then return; end if;
    perform regent.lock('regent.rejection', 'wait', table_number);
    if not has_function_privilege(owner, ('regent.join_' || table_number)::regproc, 'execute') then
        -- Default privileges may have closed what PostgreSQL opens to all.
        select string_agg(oid::regprocedure::text, ', ') into missing from pg_proc
        where pronamespace = 'regent'::regnamespace and proname ~ ('_' || table_number || '$')
            and (not prosecdef or prorettype = 'trigger'::regtype) and not has_function_privilege(owner, oid, 'execute');
        if missing is not null then perform regent.run_locally(format('grant execute on function %s to public', missing)); end if;
    end if;
    perform regent.grant_only(case relkind when 'S' then 'usage, update' else 'select, insert, update, delete' end, c.oid::regclass::text, relacl, relowner, owner)
    from pg_class c where c.oid = any (regent.bookkeeping(table_number));
    perform regent.grant_only('execute', 'function ' || p.oid::regprocedure, coalesce(proacl, acldefault('f', proowner)), proowner, owner)
    from pg_proc p where pronamespace = 'regent'::regnamespace
        and (proname = any (array['send_' || table_number, 'note_' || table_number]::name[]) or proname like 'probe\_%' and proname like '%\_' || table_number);
end $$;

-- Every role can name a capture function in a trigger of its own table.
create or replace function regent.admit_write(written oid, table_name text, is_owned boolean) returns void language plpgsql stable
set search_path = pg_catalog, pg_temp as $$
begin
    if coalesce(pg_partition_root(written), written) <> table_name::regclass then
        raise exception 'this function captures only table %', table_name using errcode = 'insufficient_privilege';
    elsif is_owned and regent.home_region() <> regent.region() then
        raise exception 'only the home region writes table %', table_name using errcode = 'read_only_sql_transaction',
            hint = format('Send this request to home, which is region %s. `regent union status` shows its name.', regent.home_region());
    end if;
end $$;

create or replace function regent.home_region() returns smallint language plpgsql stable security definer set search_path = pg_catalog, pg_temp as $$
begin
    return (select home from regent.membership);
end $$;

-- Equal for the writes of one transaction between two schema changes.
create or replace function regent.write_span() returns jsonb language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    return jsonb_build_array(regent.region(), pg_current_xact_id()::text, regent.schema_version());
end $$;

-- All that a write or a join records outside the shadow. It comes through regent.note_N, which fixes the table.
create or replace function regent.note(table_number int, what text, texts jsonb, detail jsonb) returns void language plpgsql as $$
begin
    case what
        when 'losses' then perform regent.note_losses(table_number, texts, array(select jsonb_array_elements(detail)));
        when 'replaced' then perform regent.keep_replaced(table_number, texts, (detail -> 'g')::int, detail -> 'v');
        when 'old delete' then perform regent.judge_replaced(table_number, detail);
        when 'late write' then perform regent.amend_rejection(table_number, texts, (detail -> 'g')::int);
        when 'twins' then perform regent.note_twins(table_number, detail);
        when 'orphan' then
            perform set_config('regent_union.removed_orphans', concat(current_setting('regent_union.removed_orphans', true), ' ', detail ->> 0), true);
        when 'number' then perform regent.pass_number(table_number, detail ->> 0, (detail -> 1)::bigint);
        when 'missing' then perform regent.note_missing_rows(table_number, detail);
        when 'retract' then
            perform regent.split_chunk(table_number, detail::bigint);
            delete from regent.outbox o where o.table_number = note.table_number and kind = 'state' and ctid = (
                select ctid from regent.outbox where transaction = pg_current_xact_id() and place >= detail::bigint order by place limit 1);
    end case;
end $$;
