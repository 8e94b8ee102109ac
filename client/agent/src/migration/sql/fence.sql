-- Some drivers begin each transaction with READ WRITE, so a read-only default alone does not stop them. The triggers are
-- those of stream::Change. Apply workers do not fire them.
-- noqa: disable=RF02,RF03
select $create$
create function regent_migration.refuse() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
  if exists (select from pg_db_role_setting join pg_database as d on d.oid = setdatabase
    where datname = current_database() and setrole = 0 and 'default_transaction_read_only=on' = any(setconfig))
    and current_setting('application_name') <> 'regent-migration'
  then
    raise 'write refused: this database has migrated to another server' using errcode = 'read_only_sql_transaction';
  end if;
  return null;
end $$
$create$
where to_regproc('regent_migration.refuse') is null \gexec

select to_jsonb(array(
    select
        json_build_object(
            'table', c.oid::regclass::text,
            'statement', format('create trigger regent_migration before insert or update or delete or truncate on %s
      for each statement execute function regent_migration.refuse()', c.oid::regclass),
            'undo', format('drop trigger if exists regent_migration on %s', c.oid::regclass)
        )
    from pg_class as c
    where
        c.relkind in ('r', 'p') and c.relpersistence = 'p' and c.oid >= 16384 and pg_has_role(c.relowner, 'usage')
        and c.relnamespace not in ('regent_migration'::regnamespace, 'information_schema'::regnamespace)
        and not exists (
            select from pg_depend
            where (classid, objid, deptype) = ('pg_class'::regclass, c.oid, 'e')
        )
        and not exists (
            select from pg_trigger
            where (tgrelid, tgname) = (c.oid, 'regent_migration')
        )
))
