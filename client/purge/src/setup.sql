-- Run this as a superuser in the application's database on the primary. Run it again to add tables.
BEGIN;
-- In a union, run it in every region. This keeps it from counting as a schema change.
SET LOCAL session_replication_role = replica;
SET LOCAL regent_purge.tables = :tables;
DO $$
DECLARE
    wanted pg_catalog.regclass;
BEGIN
    IF pg_catalog.to_regrole('regent_purge') IS NULL THEN
        CREATE ROLE regent_purge LOGIN REPLICATION;
    END IF;
    EXECUTE pg_catalog.format('GRANT CONNECT ON DATABASE %I TO regent_purge', pg_catalog.current_database());
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_publication WHERE pubname = 'regent_purge') THEN
        CREATE PUBLICATION regent_purge WITH (publish_via_partition_root);
    END IF;
    FOR wanted IN SELECT pg_catalog.json_array_elements_text(pg_catalog.current_setting('regent_purge.tables')::json) LOOP
        IF EXISTS (
            WITH RECURSIVE family(oid) AS (
                SELECT wanted::oid UNION SELECT inhrelid FROM pg_catalog.pg_inherits JOIN family ON inhparent = oid)
            SELECT FROM family JOIN pg_catalog.pg_class USING (oid)
            WHERE relkind = 'r' AND relreplident <> 'f' AND pg_catalog.pg_get_replica_identity_index(oid::regclass) IS NULL
        ) THEN
            RAISE 'publishing % would make its updates and deletes fail', wanted
                USING HINT = 'Give it, and any child tables, a primary key or REPLICA IDENTITY FULL.';
        END IF;
        BEGIN
            EXECUTE pg_catalog.format('ALTER PUBLICATION regent_purge ADD TABLE %s', wanted);
        EXCEPTION WHEN duplicate_object THEN
            NULL;
        END;
    END LOOP;
END $$;

-- The purger asks several times a second.
ALTER ROLE regent_purge SET log_statement = none;
ALTER ROLE regent_purge SET log_duration = off;
ALTER ROLE regent_purge SET log_min_duration_statement = '1s';
ALTER ROLE regent_purge SET regent.gate_reads = off;
