-- Roles belong to a server, so home may have some that were made in another database. Only a region can tell that it lacks one.

create or replace function regent.mentions(code text, name text) returns boolean language sql immutable as $$
    select case when strpos(lower(code), lower(replace(name, '"', '""'))) > 0
        then code ~* ('(?<!\w)' || regexp_replace(replace(name, '"', '""'), '[!-/:-@[-^{-~]', '\\\&', 'g') || '(?!\w)') end
$$;

-- From PostgreSQL 16 on, each grantor has its own row, and their options add up.
create or replace function regent.membership_options(child oid, parent oid) returns jsonb language sql stable as $$
    select jsonb_object_agg(key, value order by value)
    from pg_auth_members m, jsonb_each(to_jsonb(m) - '{oid, roleid, member, grantor}'::text[])
    where (member, roleid) = (child, parent)
$$;

-- Before a statement: its author, the roles that it may name, and those whose rights they have.
create or replace function regent.roles_of(statement jsonb) returns jsonb language plpgsql stable as $$
declare
    author text := statement ->> 'role';
    code text := statement ->> 'text';
    may_name_roles boolean := statement ->> 'tag' ~ 'GRANT|REVOKE|ROLE|OWNED|PRIVILEGES|MAPPING|POLICY|SCHEMA'
        or statement ->> 'tag' ~ '^(ALTER|COMMENT|SECURITY)' and code ~* '\m(owner|role)\M';
begin
    return (
        with recursive needed (id) as (
            select oid from pg_authid where rolname = author::name
            union select oid from pg_authid where may_name_roles and regent.mentions(code, rolname)
            union select roleid from needed join pg_auth_members on member = id
            where not (select rolsuper from pg_authid where oid = id)
        )
        select jsonb_object_agg(rolname, jsonb_build_object(
            'attributes', concat_ws(' ', case when rolsuper then 'superuser' end, case when not rolinherit then 'noinherit' end,
                case when rolcreaterole then 'createrole' end, case when rolcreatedb then 'createdb' end,
                case when rolreplication then 'replication' end, case when rolbypassrls then 'bypassrls' end),
            'member_of', (
                select jsonb_object_agg(pg_get_userbyid(roleid), regent.membership_options(id, roleid))
                from pg_auth_members where member = id and roleid in (table needed))))
        from needed join pg_authid on oid = id where rolname !~ '^pg_');
end $$;

create or replace function regent.missing_roles(roles jsonb) returns text[] language sql stable as $$
    select array(select name from jsonb_object_keys(roles) as name where to_regrole(quote_ident(name)) is null)
$$;

create or replace function regent.missing_memberships(roles jsonb) returns table (member text, parent text, options jsonb)
language sql stable as $$
    select name, parent, options
    from jsonb_each(roles) as role (name, facts), jsonb_each(facts -> 'member_of') as membership (parent, options)
    where to_regrole(quote_ident(parent)) is not null and not exists (
        select from pg_auth_members m
        where (m.member, roleid) = (to_regrole(quote_ident(name)), to_regrole(quote_ident(parent))))
$$;

-- One grant for each membership that has its ADMIN OPTION only at home.
create or replace function regent.missing_admin_options(roles jsonb) returns table (member oid, roleid oid, grantor oid)
language plpgsql stable as $$
begin
    return query select m.member, m.roleid, min(m.grantor)
        from jsonb_each(roles) as role (name, facts), jsonb_each(facts -> 'member_of') as home (parent, options),
            pg_auth_members m
        where options -> 'admin_option' = 'true'
            and (m.member, m.roleid) = (to_regrole(quote_ident(name)), to_regrole(quote_ident(parent)))
        group by 1, 2 having not bool_or(m.admin_option);
end $$;

-- GRANT would change the grantor, or add a second grant. From PostgreSQL 16 on, a role's own grants need its option to stay.
create or replace function regent.set_admin_options(grants jsonb, is_set boolean) returns void language sql strict as $$
    update pg_auth_members m set admin_option = is_set or current_setting('server_version_num')::int >= 160000
        and exists (select from pg_auth_members own where (own.roleid, own.grantor) = (m.roleid, m.member))
    where (member, roleid, grantor) in (select * from jsonb_to_recordset(grants) as lent (member oid, roleid oid, grantor oid))
$$;

-- Those that the author of a change has only at home.
create or replace function regent.missing_attributes(change jsonb) returns text[] language plpgsql stable as $$
declare
    at_home text[] := string_to_array(change -> 'roles' -> (change ->> 'role') ->> 'attributes', ' ');
begin
    return array(
        select name from pg_authid, lateral (values ('superuser', rolsuper), ('inherit', rolinherit), ('createdb', rolcreatedb),
            ('createrole', rolcreaterole), ('replication', rolreplication), ('bypassrls', rolbypassrls)) as own (name, is_set)
        where rolname = (change ->> 'role')::name and not rolsuper and not is_set
            and case name when 'inherit' then 'noinherit' <> all (at_home) else name = any (at_home) end);
end $$;

-- No other session sees these attributes, because they are taken back before the commit.
create or replace function regent.run_with_attributes(change jsonb) returns void language plpgsql as $$
declare
    lent text[] := regent.missing_attributes(change);
    author regrole := to_regrole(quote_ident(change ->> 'role'));
begin
    perform regent.run_locally(format('alter role %s %s', author, name)) from unnest(lent) as name;
    perform regent.run_in_session(change);
    perform regent.run_locally(format('alter role %s no%s', author, name)) from unnest(lent) as name;
    if lent <> '{}' then raise log 'a schema change ran with attributes that role % has only at home: %', author, lent; end if;
end $$;

create or replace function regent.end_membership(member text, parent text) returns void language plpgsql as $$
begin
    perform regent.run_locally(format('revoke %I from %I', parent, member));
exception when dependent_objects_still_exist then
    -- From PostgreSQL 16 on, a grant needs its grantor's membership. That role could have granted itself the same from home.
    raise log 'role % stays a member of %, because it has granted that role to another', member, parent;
end $$;

-- Runs a statement with home's roles. A grant by any role must not open this server to another one. So new roles cannot log
-- in, and existing ones keep their new memberships only for the statement.
create or replace function regent.run_with_roles(change jsonb) returns void language plpgsql as $$
declare
    roles jsonb := change -> 'roles';
    missing text[] := regent.missing_roles(roles);
    lent jsonb;
    admin_options jsonb := (select jsonb_agg(m) from regent.missing_admin_options(roles) m);
begin
    perform regent.run_locally(format('create role %I nologin %s', name, roles -> name ->> 'attributes'))
    from unnest(missing) as name;
    select jsonb_agg(m) into lent from regent.missing_memberships(roles) m where member <> all (missing);
    perform regent.run_locally(format('grant %I to %I %s', parent, member, case
        when options ? 'set_option' and current_setting('server_version_num')::int >= 160000 then format(
            'with admin %s, inherit %s, set %s', options -> 'admin_option', options -> 'inherit_option', options -> 'set_option')
        when options -> 'admin_option' = 'true' then 'with admin option' end))
    from regent.missing_memberships(roles);
    perform regent.set_admin_options(admin_options, true);
    perform regent.run_with_attributes(change);
    perform regent.set_admin_options(admin_options, false);
    perform regent.end_membership(member, parent)
    from jsonb_to_recordset(lent) as membership (member text, parent text)
    where to_regrole(quote_ident(member)) is not null and to_regrole(quote_ident(parent)) is not null;
    raise log 'a schema change needed roles of home. Created without LOGIN: %. Memberships lent: %. Admin options lent: %',
        missing, coalesce(lent, '[]'), coalesce(admin_options, '[]');
end $$;

-- `place` is {"role": a name or null for all, "is_in_database"}.
create or replace function regent.defaults_at(place jsonb) returns setof pg_db_role_setting language sql stable as $$
    select * from pg_db_role_setting
    where setrole = coalesce(quote_ident(place ->> 'role')::regrole, 0) and setdatabase = coalesce(
        (select oid from pg_database where datname = current_database() and place -> 'is_in_database' = 'true'), 0)
$$;

-- Repeats the result of ALTER ROLE or ALTER DATABASE with SET or RESET. Home has checked the author's rights.
create or replace function regent.store_default(stored jsonb) returns void language plpgsql as $$
declare
    name text := stored ->> 'name';
    command text := concat('alter role ', coalesce(quote_ident(stored ->> 'role'), 'all'),
        case when stored -> 'is_in_database' = 'true' then format(' in database %I', current_database()) end);
begin
    if name = '' then
        perform regent.run_locally(format('%s reset %I', command, option_name))
        from regent.defaults_at(stored), pg_options_to_table(setconfig) where (stored -> 'kept' ? option_name) is not true;
    elsif stored ? 'value' then
        execute format('%s set %I to %L', command, name, stored ->> 'value');
        -- That has quoted a list as one name.
        update pg_db_role_setting s set setconfig = array(
            select option_name || '=' || case lower(option_name) when name then stored ->> 'value' else option_value end
            from pg_options_to_table(s.setconfig))
        where (setrole, setdatabase) = (select setrole, setdatabase from regent.defaults_at(stored));
    else
        execute format('%s reset %I', command, name);
    end if;
end $$;
