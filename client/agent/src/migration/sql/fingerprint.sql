-- Changes with the schema, the roles and the databases. It stays through VACUUM, TRUNCATE, REINDEX and temporary objects.
-- noqa: disable=RF02,RF03
with schemas as (
    select oid from pg_namespace
    where nspname !~ '^pg_' and nspname <> 'information_schema'
),

relations as (
    select * from pg_class
    where relnamespace in (select oid from schemas) and relkind not in ('i', 'I')
),

lines (line) as (
    select (
        oid, relname, relnamespace, relowner, relacl, relpersistence, relrowsecurity, relforcerowsecurity, relreplident,
        reloptions, relpartbound
    )::text from relations
    union all
    select (attrelid, attnum, xmin)::text from pg_attribute
    where attrelid in (select oid from relations)
    union all
    select distinct (indrelid, indkey, indclass, indisunique, indexprs, indpred)::text
    from pg_index
    where indrelid in (select oid from relations) and indisvalid
    union all
    select (oid, conname, convalidated, condeferrable)::text from pg_constraint
    where connamespace in (select oid from schemas)
    union all
    select (oid, xmin)::text from pg_attrdef
    where adrelid in (select oid from relations)
    union all
    select (oid, tgname, tgfoid, tgtype, tgenabled, tgargs, tgqual)::text
    from pg_trigger
    where tgrelid in (select oid from relations)
    union all
    select (oid, xmin)::text from pg_rewrite
    where ev_class in (select oid from relations)
    union all
    select (oid, xmin)::text from pg_policy
    where polrelid in (select oid from relations)
    union all
    select (oid, xmin)::text from pg_proc
    where pronamespace in (select oid from schemas)
    union all
    select (oid, xmin)::text from pg_type
    where typnamespace in (select oid from schemas)
    union all
    select (oid, xmin)::text from pg_namespace
    where oid in (select oid from schemas)
    union all
    select (oid, xmin)::text from pg_operator
    where oid >= 16384
    union all
    select (oid, xmin)::text from pg_collation
    where oid >= 16384
    union all
    select (oid, xmin)::text from pg_cast
    where oid >= 16384
    union all
    select (oid, xmin)::text from pg_ts_config
    where oid >= 16384
    union all
    select (oid, xmin)::text from pg_ts_dict
    where oid >= 16384
    union all
    select (oid, xmin)::text from pg_statistic_ext
    where stxnamespace in (select oid from schemas)
    union all
    select s::text from pg_sequence as s
    where seqrelid in (select oid from relations)
    union all
    select (inhrelid, inhparent)::text from pg_inherits
    where inhrelid in (select oid from relations)
    union all
    select (objsubid, description)::text from pg_description
    where objoid >= 16384
    union all
    select e::text from pg_enum as e
    union all
    select e::text from pg_extension as e
    union all
    select e::text from pg_event_trigger as e
    union all
    select p::text from pg_publication as p
    union all
    select (prpubid, prrelid)::text from pg_publication_rel
    union all
    select f::text from pg_foreign_server as f
    union all
    select f::text from pg_foreign_table as f
    union all
    select a::text from pg_default_acl as a
    union all
    select r::text from pg_roles as r
    union all
    select m::text from pg_auth_members as m
    union all
    select (oid, datname, datdba, datacl)::text from pg_database
    union all
    select (setdatabase, setrole, setting)::text from pg_db_role_setting, unnest(setconfig) as setting
    where setrole <> 0 or setting !~ '^default_transaction_read_only='
)

select to_json(count(*) || ' ' || sum(hashtextextended(line collate "C", 0))) from lines
