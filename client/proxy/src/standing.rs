//! What a server's catalog says about a login.

use crate::control::Instance;
use crate::wire::Reply;
use regent_proto::scram::Verifier;
use regent_proxy_core::Tier;
use regent_proxy_core::notice::Notice;
use regent_proxy_core::startup::Startup;
use regent_proxy_core::topology::Name;

#[derive(Default)]
pub(crate) struct Standing {
    /// `None` if the proxy cannot check the password itself.
    pub verifier: Option<Verifier>,
    pub is_expired: bool,
    /// The server may refuse the login even with the right password, and a standby may not know that yet.
    pub is_doubtful: bool,
    /// It changes with whatever else decides a login, or what a new session starts with.
    pub stamp: Option<String>,
    /// Its role or database has `regent_proxy.pooling = off`.
    pub is_unpooled: bool,
    /// The server that has answered.
    pub source: Name,
}

impl Standing {
    /// It needs only the setup SQL of 1.0.0. The statements are separate, because some sites revoke access to these
    /// catalogs. Names are compared as bytes where they need not be valid in the server's encoding.
    pub fn query(startup: &Startup, port: Tier, has_pools: bool) -> String {
        let user = bytea(startup.user());
        let is_role =
            format!("rolname = pg_catalog.convert_from({user}, pg_catalog.getdatabaseencoding())::name");
        let mut sql = format!(
            "SELECT regent_proxy.verifier({user}); \
             SELECT EXISTS (SELECT FROM pg_catalog.pg_roles WHERE {is_role} AND rolvaliduntil < pg_catalog.now())"
        );
        if port != Tier::Strong || has_pools {
            sql += &format!(
                "; SELECT EXISTS (SELECT FROM pg_catalog.pg_roles r, pg_catalog.pg_database d \
                 WHERE {is_role} AND pg_catalog.namesend(datname) = {} AND rolcanlogin AND datallowconn \
                 AND rolconnlimit <> 0 AND datconnlimit <> 0 \
                 AND pg_catalog.has_database_privilege(r.oid, d.oid, 'CONNECT'))",
                bytea(startup.database())
            );
        }
        if has_pools {
            sql += &format!(
                "; SELECT ROW(pg_catalog.pg_conf_load_time(), r.oid, rolsuper, rolinherit, rolconnlimit, d.oid, d.xmin, \
                 ARRAY(SELECT xmin FROM pg_catalog.pg_db_role_setting WHERE setdatabase IN (0, d.oid) AND setrole IN (0, r.oid)), \
                 (SELECT pg_catalog.sum(xmin::text::int8) FROM pg_catalog.pg_auth_members)) \
                 FROM pg_catalog.pg_roles r, pg_catalog.pg_database d WHERE {is_role} AND pg_catalog.namesend(datname) = {}",
                bytea(startup.database())
            );
            sql += &format!(
                "; SELECT pg_catalog.split_part(entry, '=', 2)::bool \
                 FROM pg_catalog.pg_roles r, pg_catalog.pg_database d, pg_catalog.pg_db_role_setting, pg_catalog.unnest(setconfig) entry \
                 WHERE {is_role} AND pg_catalog.namesend(datname) = {} AND setdatabase IN (0, d.oid) AND setrole IN (0, r.oid) \
                 AND pg_catalog.starts_with(entry, 'regent_proxy.pooling=') ORDER BY setrole DESC, setdatabase DESC LIMIT 1",
                bytea(startup.database())
            );
        }
        sql
    }

    /// Whether this server may refuse the login however few connections it has.
    pub async fn is_locked_out(instance: &Instance, startup: &Startup) -> bool {
        let reply = instance.query(Standing::query(startup, Tier::Causal, false)).await;
        reply.and_then(|reply| Standing::read(reply).ok()).is_none_or(|standing| standing.is_doubtful)
    }

    pub fn read(reply: Reply) -> Result<Standing, Notice> {
        let rows = reply.rows;
        if let Some(error) = reply.error {
            let is_invalid_name = error.code.starts_with("22");
            let is_catalog_closed = error.code == "42501" && !rows.is_empty();
            if !is_invalid_name && !is_catalog_closed {
                return Err(error);
            }
        }
        let is_expired =
            rows.first().is_some_and(|row| row == "expired") || rows.get(1).is_some_and(|row| row == "t");
        Ok(Standing {
            verifier: if is_expired { None } else { rows.first().and_then(|row| Verifier::parse(row)) },
            is_expired,
            is_doubtful: is_expired || rows.get(2).is_none_or(|row| row != "t"),
            stamp: rows.get(3).cloned(),
            is_unpooled: rows.get(4).is_some_and(|row| row == "f"),
            source: Name::default(),
        })
    }
}

pub(crate) fn bytea(bytes: &[u8]) -> String {
    let hex: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("pg_catalog.decode('{}', 'hex')", hex.concat())
}
