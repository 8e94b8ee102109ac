-- facts::Server of regent-migration. A role with few rights does not see every setting.
-- noqa: disable=RF02,RF03
select
    json_build_object(
        'version', current_setting('server_version_num')::int / 10000,
        'system', case
            when has_function_privilege('pg_control_system()', 'execute')
                then (select system_identifier::text from pg_control_system())
            else ''
        end,
        'is_logical', current_setting('wal_level') = 'logical',
        'is_standby', pg_is_in_recovery(),
        'is_superuser', me.rolsuper,
        'can_replicate', me.rolsuper or me.rolreplication or coalesce(pg_has_role(to_regrole('rds_replication'), 'usage'), false),
        'can_signal', pg_has_role('pg_signal_backend', 'usage'),
        'can_subscribe', me.rolsuper or coalesce(pg_has_role(to_regrole('pg_create_subscription'), 'usage'), false),
        'has_ordinary_postgres', exists (
            select from pg_roles
            where rolname = 'postgres' and not rolsuper
        ),
        'is_tidying', to_regrole('regent_migration') is not null,
        'free_slots', least(
            current_setting('max_replication_slots')::int - (select count(*) from pg_replication_slots),
            current_setting('max_wal_senders')::int - (select count(*) from pg_stat_replication)
        ),
        'free_workers', least(current_setting('max_logical_replication_workers')::int, current_setting('max_worker_processes')::int - 1)
        - (
            select count(*) from pg_subscription
            where subenabled
        ),
        'slots', array(
            select slot_name from pg_replication_slots
            where not temporary and slot_name !~ '^regent_'
            order by 1
        ),
        'tablespaces', array(
            select spcname from pg_tablespace
            where oid >= 16384
            order by 1
        ),
        'libraries', array(
            select btrim(l.entry, ' "') from pg_settings as s cross join unnest(string_to_array(s.setting, ',')) as l (entry)
            where s.name = 'shared_preload_libraries' and l.entry !~ 'regent_gate'
        ),
        'extensions', array(select name from pg_available_extensions),
        'locales', array(
            select distinct collcollate from pg_collation
            where collcollate is not null
        ),
        'settings', (
            select json_object_agg(name, json_build_object('value', reset_val, 'is_set', reset_val is distinct from boot_val))
            from pg_settings
            where
                context in ('user', 'superuser') and reset_val is not null
                and name !~ '^(regent|client_encoding|lc_messages|temp_tablespaces|default_tablespace|max_stack_depth|dynamic_library_path)'
                and source not in ('client', 'user', 'database', 'database user', 'override')
                and category
                ~ '^(Client Connection|Query Tuning|Resource Usage|Lock Management|Version and Platform|Error Handling|Customized)'
        ),
        'role_defaults', array(
            select unnest(setconfig) from pg_db_role_setting
            where (setdatabase, setrole) = (0, 0)
        ),
        'databases', array(
            select
                json_build_object(
                    'name', datname,
                    'encoding', pg_encoding_to_char(encoding),
                    'locales',
                    array[datcollate::text, datctype::text, coalesce(to_jsonb(d) ->> 'datlocale', to_jsonb(d) ->> 'daticulocale', '')],
                    'can_connect', datallowconn and datconnlimit <> -2 and has_database_privilege(d.oid, 'connect'),
                    'is_owned', pg_has_role(datdba, 'usage'),
                    'is_read_only', exists (
                        select from pg_db_role_setting, unnest(setconfig) as setting
                        where (setdatabase, setrole) = (d.oid, 0) and setting ~ '^default_transaction_read_only='
                    )
                )
            from pg_database as d
            where datname <> 'template0'
            order by datname -- noqa: AM06
        )
    )
from pg_roles as me
where me.rolname = current_user
