-- Run this as a superuser in the database postgres on the primary. It can be run again.
BEGIN;
SET LOCAL client_min_messages = warning;
DO $$ BEGIN
    IF pg_catalog.current_database() <> 'postgres' THEN
        RAISE 'connect to the database postgres to set up regent-proxy';
    END IF;
    IF pg_catalog.to_regrole('regent_proxy') IS NULL THEN
        CREATE ROLE regent_proxy LOGIN;
    END IF;
END $$;
GRANT CONNECT ON DATABASE postgres TO regent_proxy;

-- A proxy asks each server 20 times a second, and needs answers without a lease too.
ALTER ROLE regent_proxy SET log_statement = none;
ALTER ROLE regent_proxy SET log_duration = off;
ALTER ROLE regent_proxy SET log_min_duration_statement = '1s';
ALTER ROLE regent_proxy SET regent.gate_reads = off;

CREATE SCHEMA IF NOT EXISTS regent_proxy;
ALTER SCHEMA regent_proxy OWNER TO CURRENT_USER;
DROP FUNCTION IF EXISTS regent_proxy.verifier(bytea);
-- A proxy never gets the verifier of a role that is, or can become, a superuser or a replication role.
CREATE FUNCTION regent_proxy.verifier(role_name bytea) RETURNS text
LANGUAGE sql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT login.rolpassword FROM pg_authid login
    WHERE login.rolname = convert_from(role_name, getdatabaseencoding())::name
      AND login.rolcanlogin AND login.rolpassword LIKE 'SCRAM-SHA-256$%'
      AND NOT EXISTS (SELECT FROM pg_authid other
                      WHERE (other.rolsuper OR other.rolreplication) AND pg_has_role(login.oid, other.oid, 'MEMBER'))
$$;
REVOKE ALL ON FUNCTION regent_proxy.verifier FROM PUBLIC;
GRANT USAGE ON SCHEMA regent_proxy TO regent_proxy;
GRANT EXECUTE ON FUNCTION regent_proxy.verifier TO regent_proxy;
COMMIT;
