-- Removes a copy from the database that the agent uses, which cannot be dropped.
-- noqa: disable=RF02,RF03
select format('drop event trigger %I', evtname) from pg_event_trigger
where oid not in (
    select objid from pg_depend
    where deptype = 'e'
) \gexec
select format('drop publication %I', pubname) from pg_publication \gexec
select format('drop extension if exists %I cascade', extname) from pg_extension
where extname <> 'plpgsql' \gexec
select format('drop schema %I cascade', nspname) from pg_namespace
where nspname !~ '^pg_' and nspname not in ('information_schema', 'regent_proxy', 'regent_import') \gexec
select format('drop foreign data wrapper %I cascade', fdwname) from pg_foreign_data_wrapper \gexec
select count(lo_unlink(oid)) from pg_largeobject_metadata;
create schema public;
select
    'alter schema public owner to pg_database_owner' as ownership,
    'grant usage on schema public to public' as access
where current_setting('server_version_num')::int >= 150000 \gexec
select 'grant all on schema public to public'
where current_setting('server_version_num')::int < 150000 \gexec
select 1
