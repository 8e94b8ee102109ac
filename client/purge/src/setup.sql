-- Run this as a superuser in the application's database on the primary. Run it again to add tables.
BEGIN;
-- In a union, run it in every region. This keeps it from counting as a schema change.
SET LOCAL session_replication_role = replica;
SET LOCAL client_min_messages = warning;
SET LOCAL jit = off;
SET LOCAL regent_purge.tables = :tables;
DO $$ BEGIN PERFORM pg_catalog.set_config('regent_purge.search_path', pg_catalog.current_setting('search_path'), true); END $$;
SET LOCAL search_path = pg_catalog, pg_temp;

DROP EVENT TRIGGER IF EXISTS regent_purge_start;
DROP EVENT TRIGGER IF EXISTS regent_purge_drop;
DROP EVENT TRIGGER IF EXISTS regent_purge_end;
CREATE SCHEMA IF NOT EXISTS regent_purge;
DO $$
BEGIN
    IF NOT (SELECT rolsuper FROM pg_namespace JOIN pg_roles r ON r.oid = nspowner WHERE nspname = 'regent_purge') THEN
        RAISE 'the schema regent_purge does not belong to a superuser' USING HINT = 'Rename or drop it.';
    END IF;
    -- Default privileges may have granted it.
    EXECUTE (
        SELECT concat('REVOKE CREATE ON SCHEMA regent_purge FROM PUBLIC', string_agg(', ' || grantee::regrole::text, ''))
        FROM pg_namespace, aclexplode(nspacl) WHERE nspname = 'regent_purge' AND grantee NOT IN (0, nspowner));
    IF to_regrole('regent_purge') IS NULL THEN
        CREATE ROLE regent_purge LOGIN REPLICATION;
    END IF;
    EXECUTE format('GRANT CONNECT ON DATABASE %I TO regent_purge', current_database());
    IF NOT EXISTS (SELECT FROM pg_publication WHERE pubname = 'regent_purge') THEN
        CREATE PUBLICATION regent_purge WITH (publish_via_partition_root);
    END IF;
END $$;

-- One row for each table that is wanted or published. The argument is [[schema, table], ...].
--   family      the table and its partitions
--   membership  null unless it is published, and new each time that it is added
--   key         the primary key, if every change carries it
--   files       changes when a partition is truncated, which neither the stream nor an event trigger reports
--   hazard      why it must not be published
--   gap         why publishing it is not enough
-- It locks no table. The purger runs this text too, because a setup of 1.0.0 lacks the function.
CREATE OR REPLACE FUNCTION regent_purge.survey(jsonb) RETURNS TABLE (
    schema_name name, table_name name, is_wanted boolean, relation oid, family oid[], membership oid, key name[], files bigint,
    hazard text, gap text
) LANGUAGE sql STABLE AS $survey$
WITH RECURSIVE publication AS MATERIALIZED (
    -- `generated` is null before PostgreSQL 18.
    SELECT p.*, to_jsonb(p) ->> 'pubgencols' AS generated FROM pg_publication p WHERE pubname = 'regent_purge'
), named AS NOT MATERIALIZED (
    SELECT nspname, relname, c.oid, relispartition, relpersistence FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
), members (oid, membership) AS (
    SELECT prrelid, r.oid FROM pg_publication_rel r JOIN publication p ON p.oid = prpubid
    UNION ALL
    -- Only for a publication that was made by hand, because this view waits for table locks.
    SELECT oid, 0::oid FROM pg_publication_tables JOIN named ON (nspname, relname) = (schemaname, tablename)
    WHERE pubname = 'regent_purge' AND (
        SELECT puballtables OR NOT pubviaroot OR EXISTS (
            SELECT FROM pg_depend WHERE (refclassid, refobjid) = ('pg_publication'::regclass, p.oid) AND classid <> 'pg_publication_rel'::regclass)
        FROM publication p)
), wanted (nspname, relname, oid) AS (
    SELECT nspname, relname, oid FROM (SELECT (pair ->> 0)::name COLLATE "C", (pair ->> 1)::name COLLATE "C" FROM jsonb_array_elements($1) pair) given (nspname, relname)
    LEFT JOIN named USING (nspname, relname)
    UNION
    SELECT c.nspname, c.relname, c.oid FROM wanted JOIN pg_inherits ON inhparent = wanted.oid JOIN named c ON c.oid = inhrelid
    WHERE NOT relispartition AND relpersistence <> 't'
), tables AS MATERIALIZED (
    SELECT *, (SELECT max(membership) FROM members WHERE oid = t.oid) AS membership, ARRAY(
        SELECT attname FROM pg_constraint, unnest(conkey) WITH ORDINALITY key (number, place), pg_attribute
        WHERE conrelid = t.oid AND contype = 'p' AND attrelid = t.oid AND attnum = number ORDER BY place) AS key
    FROM (TABLE wanted UNION SELECT nspname, relname, oid FROM members JOIN named USING (oid)) t
), tree (root, oid, is_detaching) AS (
    SELECT oid, oid, false FROM tables
    UNION ALL
    SELECT root, inhrelid, to_jsonb(i) ->> 'inhdetachpending' = 'true' FROM tree JOIN pg_inherits i ON inhparent = tree.oid
    JOIN pg_class c ON c.oid = inhrelid WHERE relispartition
), parts AS MATERIALIZED (
    SELECT tree.*, relkind, relpersistence, relfilenode, identity.* FROM tree JOIN pg_class c USING (oid), publication, LATERAL (
        SELECT relreplident = 'f' OR count(*) > 0 AS has_identity,
            coalesce(array_agg(attname) FILTER (WHERE attgenerated::text IN ('', generated)), '{}') AS sent,
            bool_or(attgenerated::text NOT IN ('', generated)) AS has_unsent
        FROM pg_attribute WHERE attrelid = tree.oid AND attnum > 0 AND NOT attisdropped AND (relreplident = 'f' OR attnum = ANY ((
            SELECT (indkey::int2[])[0:indnkeyatts - 1] FROM pg_index WHERE indrelid = c.oid AND indisvalid AND indimmediate
                AND CASE relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END LIMIT 1)::int2[]))
    ) identity
)
SELECT nspname AS schema_name, relname AS table_name, (nspname, relname) IN (SELECT nspname, relname FROM wanted) AS is_wanted,
    t.oid AS relation, array_agg(p.oid) AS family, membership, CASE WHEN bool_and(key <@ sent) THEN key ELSE '{}' END AS key,
    sum(hashoid(relfilenode)) FILTER (WHERE p.oid <> root) AS files,
    min(p.oid::regclass::text || CASE
        WHEN p.oid = root AND (relkind NOT IN ('r', 'p') OR relpersistence <> 'p' OR root < 16384)
            THEN ' cannot be published. Make it an ordinary, logged table'
        WHEN p.oid = root AND membership IN (SELECT oid FROM pg_publication_rel r WHERE jsonb_strip_nulls(to_jsonb(r)) ?| '{prqual, prattrs}')
            THEN ' had a row filter or column list. The purger will publish it whole'
        WHEN relkind = 'r' AND NOT has_identity
            THEN ' has no replica identity. Give it a primary key that is not deferrable, or REPLICA IDENTITY FULL'
        WHEN relkind = 'r' AND has_unsent
            THEN ' has an unpublished generated column in its replica identity. Use a primary key with REPLICA IDENTITY DEFAULT'
    END) AS hazard,
    min(p.oid::regclass::text || CASE
        WHEN relkind = 'f' OR relkind = 'r' AND relpersistence <> 'p' THEN ' writes no WAL here. Detach it, or make it an ordinary, logged table'
        WHEN is_detaching THEN ' is being detached. If that was interrupted, run DETACH PARTITION with FINALIZE'
        WHEN p.oid = root AND root = ANY (ARRAY(SELECT oid FROM wanted INTERSECT SELECT oid FROM tree WHERE oid <> tree.root))
            THEN ' is a partition, and has the tags of its root. Use those, and remove it with regent_purge.forget()'
    END) AS gap
FROM tables t LEFT JOIN parts p ON root = t.oid GROUP BY nspname, relname, t.oid, membership, key
$survey$;

-- A union does not send this DDL to its other regions, each of which runs its own.
CREATE OR REPLACE FUNCTION regent_purge.run_locally(statement text) RETURNS void LANGUAGE plpgsql
SET session_replication_role = replica AS $$
BEGIN
    EXECUTE statement;
END $$;

-- Tags are names, so a name stays wanted while migrations replace its table. A union would share a table of names.
CREATE OR REPLACE FUNCTION regent_purge.set_wanted(names jsonb) RETURNS void LANGUAGE sql AS $$
    SELECT regent_purge.run_locally(format('CREATE OR REPLACE FUNCTION regent_purge.wanted() RETURNS jsonb LANGUAGE sql STABLE AS %L',
        format('SELECT %L::pg_catalog.jsonb', coalesce(jsonb_agg(DISTINCT pair), '[]'))))
    FROM jsonb_array_elements(names) pair
$$;

-- [schema, table]. A table that is not found in the path will be in public.
CREATE OR REPLACE FUNCTION regent_purge.resolve(given text, path text) RETURNS jsonb LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    relation oid;
    parts name[];
BEGIN
    PERFORM set_config('search_path', path, true);
    relation := pg_catalog.to_regclass(given);
    SET LOCAL search_path = pg_catalog, pg_temp;
    IF relation IS NOT NULL THEN
        RETURN (SELECT jsonb_build_array(nspname, relname) FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE c.oid = relation);
    END IF;
    parts := ARRAY['public'] || parse_ident(given);
    RETURN to_jsonb(parts[cardinality(parts) - 1:]);
END $$;

CREATE OR REPLACE FUNCTION regent_purge.unpublish(relation oid) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    PERFORM regent_purge.run_locally(format('ALTER PUBLICATION regent_purge DROP TABLE ONLY %s', relation::regclass));
    RETURN true;
EXCEPTION WHEN undefined_object OR wrong_object_type THEN
    RETURN false;
END $$;

-- Stops purging a table.
CREATE OR REPLACE FUNCTION regent_purge.forget(table_name text) RETURNS void LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    pair jsonb := regent_purge.resolve(table_name, 'public');
BEGIN
    IF NOT EXISTS (SELECT FROM regent_purge.survey(regent_purge.wanted()) s WHERE jsonb_build_array(schema_name, s.table_name) = pair) THEN
        RAISE 'regent-purge does not follow %', table_name USING HINT = 'SELECT regent_purge.wanted() lists its tables.';
    END IF;
    PERFORM regent_purge.set_wanted(jsonb_agg(other)) FROM jsonb_array_elements(regent_purge.wanted()) other WHERE other <> pair;
    PERFORM regent_purge.unpublish(relation) FROM regent_purge.survey(jsonb_build_array(pair)) WHERE is_wanted AND membership IS NOT NULL;
END $$;

-- Publishes a table exactly while it stays writable that way. It alters no table. A null stands for all relations.
CREATE OR REPLACE FUNCTION regent_purge.publish(relations oid[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    entry record;
BEGIN
    IF EXISTS (SELECT FROM pg_publication p WHERE pubname = 'regent_purge' AND to_jsonb(p) ->> 'pubgencols' = 'n') THEN
        PERFORM regent_purge.run_locally('ALTER PUBLICATION regent_purge SET (publish_generated_columns = stored)');
    END IF;
    FOR entry IN SELECT * FROM regent_purge.survey(regent_purge.wanted())
        WHERE (family && relations) IS NOT FALSE AND relation IS NOT NULL AND hazard IS NULL AND membership IS NULL
    LOOP
        BEGIN
            PERFORM regent_purge.run_locally(format('ALTER PUBLICATION regent_purge ADD TABLE ONLY %s', entry.relation::regclass));
            -- Waits for migrations of its partitions, so that the next loop sees their result.
            EXECUTE format('LOCK %s IN ACCESS SHARE MODE', entry.relation::regclass);
        EXCEPTION WHEN duplicate_object OR undefined_table THEN
            NULL;
        END;
    END LOOP;
    -- An old snapshot may not show that a table is published.
    FOR entry IN SELECT * FROM regent_purge.survey(regent_purge.wanted())
        WHERE hazard IS NOT NULL AND coalesce(family && relations, membership IS NOT NULL)
    LOOP
        CONTINUE WHEN NOT regent_purge.unpublish(entry.relation);
        RAISE WARNING 'regent-purge will purge all pages of % every 5 s until this is fixed: %', entry.relation::regclass, entry.hazard;
        IF NOT entry.is_wanted THEN
            PERFORM regent_purge.set_wanted(regent_purge.wanted() || to_jsonb(ARRAY[[entry.schema_name, entry.table_name]]));
        END IF;
    END LOOP;
END $$;

-- The purger calls this for what no trigger has seen, such as the joint result of concurrent migrations.
CREATE OR REPLACE FUNCTION regent_purge.repair() RETURNS void LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' AS $$
    SELECT regent_purge.publish(NULL)
$$;

-- DDL changes what a table shows without changing a row. So it is announced in the stream, as part of its transaction.
CREATE OR REPLACE FUNCTION regent_purge.after_ddl() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    relations oid[];
BEGIN
    IF tg_tag IN ('CREATE FUNCTION', 'CREATE INDEX', 'REINDEX', 'COMMENT', 'GRANT', 'REVOKE', 'REFRESH MATERIALIZED VIEW')
        OR NOT EXISTS (SELECT FROM pg_publication WHERE pubname = 'regent_purge' AND NOT puballtables)
    THEN
        RETURN;
    ELSIF tg_tag = 'ALTER PUBLICATION' THEN
        -- Not for the statements of run_locally.
        IF tg_event = 'ddl_command_end' AND current_setting('session_replication_role') <> 'replica' THEN
            PERFORM regent_purge.publish(NULL);
        END IF;
        RETURN;
    ELSIF tg_event = 'sql_drop' THEN
        PERFORM FROM pg_event_trigger_dropped_objects()
        WHERE tg_tag LIKE 'DROP %' AND original AND NOT is_temporary AND coalesce(schema_name, '') NOT IN ('regent', 'regent_purge');
    ELSE
        PERFORM FROM pg_event_trigger_ddl_commands() WHERE coalesce(schema_name, '') NOT IN ('regent', 'regent_purge', 'pg_temp');
    END IF;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    -- Locks also show the tables that a statement has reached by recursion or CASCADE. These three rename without them.
    IF tg_tag NOT IN ('ALTER SCHEMA', 'ALTER TYPE', 'ALTER EXTENSION') THEN
        relations := ARRAY(SELECT relation FROM pg_locks
            WHERE pid = pg_backend_pid() AND locktype = 'relation' AND mode IN ('ShareUpdateExclusiveLock', 'AccessExclusiveLock'));
    END IF;
    -- A missing table may just have been dropped or renamed.
    PERFORM pg_logical_emit_message(true, 'regent_purge', convert_to(json_build_array(schema_name, table_name)::text, 'UTF8'))
    FROM regent_purge.survey(regent_purge.wanted()) WHERE relation IS NULL OR (family && relations) IS NOT FALSE;
    IF FOUND THEN
        PERFORM regent_purge.publish(relations);
    END IF;
END $$;

-- DROP INDEX CONCURRENTLY commits the loss of a replica identity before any trigger may write. Only its text names the index.
CREATE OR REPLACE FUNCTION regent_purge.before_drop_index() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off SET standard_conforming_strings = on AS $$
DECLARE
    rest text := substring(current_query() FROM '(?i)\mconcurrently\M(.*)');
    relation regclass;
BEGIN
    SELECT indrelid INTO relation FROM regent_purge.survey('[]') JOIN pg_index ON indrelid = ANY (family) JOIN pg_class c ON c.oid = indexrelid
    WHERE rest IS NOT NULL AND indisreplident
        AND rest ~* ('\W' || regexp_replace(replace(relname, '"', '""'), '[[:punct:]]', '.', 'g') || '(\W|$)');
    IF FOUND THEN
        RAISE 'dropping the replica identity of % concurrently would make its updates and deletes fail', relation
            USING HINT = format('Run ALTER TABLE %s REPLICA IDENTITY DEFAULT first.', relation);
    END IF;
END $$;

DO $$
DECLARE
    given jsonb := (SELECT coalesce(jsonb_agg(regent_purge.resolve(name, current_setting('regent_purge.search_path'))), '[]')
        FROM json_array_elements_text(current_setting('regent_purge.tables')::json) name);
    entry record;
BEGIN
    IF to_regproc('regent_purge.wanted') IS NULL THEN
        PERFORM regent_purge.set_wanted(jsonb_agg(ARRAY[schema_name, table_name])) FROM regent_purge.survey('[]');
    END IF;
    PERFORM regent_purge.publish(NULL);
    FOR entry IN SELECT *, (schema_name, table_name) NOT IN (SELECT schema_name, table_name FROM regent_purge.survey(regent_purge.wanted())) AS is_new
        FROM regent_purge.survey(given) WHERE is_wanted
    LOOP
        IF entry.relation IS NULL THEN
            RAISE WARNING 'table %.% does not exist, and will be published when it is created', entry.schema_name, entry.table_name;
        ELSIF entry.hazard IS NOT NULL AND entry.is_new THEN
            RAISE 'cannot publish % and keep it writable', entry.table_name USING HINT = entry.hazard || '.';
        ELSIF coalesce(entry.hazard, entry.gap) IS NOT NULL THEN
            RAISE WARNING 'regent-purge cannot see all changes of %: %', entry.table_name, coalesce(entry.hazard, entry.gap);
        END IF;
    END LOOP;
    PERFORM regent_purge.set_wanted(regent_purge.wanted() || given);
    PERFORM regent_purge.publish(NULL);
END $$;

REVOKE ALL ON ALL FUNCTIONS IN SCHEMA regent_purge FROM PUBLIC;
GRANT USAGE ON SCHEMA regent_purge TO regent_purge;
GRANT EXECUTE ON FUNCTION regent_purge.wanted, regent_purge.repair TO regent_purge;
CREATE EVENT TRIGGER regent_purge_start ON ddl_command_start WHEN TAG IN ('DROP INDEX') EXECUTE FUNCTION regent_purge.before_drop_index();
CREATE EVENT TRIGGER regent_purge_drop ON sql_drop EXECUTE FUNCTION regent_purge.after_ddl();
CREATE EVENT TRIGGER regent_purge_end ON ddl_command_end EXECUTE FUNCTION regent_purge.after_ddl();
-- A union replays migrations as a replica.
ALTER EVENT TRIGGER regent_purge_start ENABLE ALWAYS;
ALTER EVENT TRIGGER regent_purge_drop ENABLE ALWAYS;
ALTER EVENT TRIGGER regent_purge_end ENABLE ALWAYS;

-- The purger asks several times a second.
ALTER ROLE regent_purge SET log_statement = none;
ALTER ROLE regent_purge SET log_duration = off;
ALTER ROLE regent_purge SET log_min_duration_statement = '1s';
ALTER ROLE regent_purge SET pgaudit.log = none;
ALTER ROLE regent_purge SET regent.gate_reads = off;
