//! Asks a server for everything of its machine that its clients can notice.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use regent_core::postgres::service::parameter::{Concern, Parameter, Value};
use regent_core::postgres::service::{Service, command};
use tokio_postgres::{Client, Error, Row};

use super::{digest, spelling};
use crate::postgres::columns::Columns;
use crate::postgres::files::off_thread;
use crate::postgres::tool::Tool;
use crate::postgres::{Server, items};

/// Each parameter that this machine sets, with its category, type, unit, default and value.
///
/// The agent's session, its role and its database hide some values of the machine, which then come from the files.
/// `pg_settings` does not show the parameters of applications and of libraries that are not loaded.
const PARAMETERS: &str = "
with files as materialized (select seqno, lower(name) as name, setting from pg_file_settings),
  known as materialized (select * from pg_settings)
select * from (
  select lower(name) as name, category, vartype, coalesce(unit, '') as unit, coalesce(boot_val, '') as usual,
    case when source in ('configuration file', 'command line', 'environment variable') then reset_val
      when source <> 'default' then
        (select setting from files where files.name = lower(known.name) order by seqno desc limit 1)
    end as value
  from known where context <> 'internal'
  union all
  select distinct name, 'Customized Options', 'string', '', '', current_setting(name, true) from files
  where name like '%.%' and name not in (select lower(name) from known)
) found where value is not null";

const MACHINE: &str = "
select current_setting('ssl')::bool as has_ssl, current_setting('shared_preload_libraries') as libraries,
  split_part(current_setting('server_version'), ' ', 1) as version,
  array(select name::text from pg_available_extensions) as extensions,
  array(select distinct unnest(array[datcollate::text, datctype::text]) from pg_database where datallowconn)
    as locales";

const DATABASES: &str = "select oid, datname::text from pg_database";

/// A line of `pg_hba.conf` with a type has a remark, and no mistake.
const WRONG_RULE: &str = "
select format('line %s of pg_hba.conf is wrong: %s', line_number, error) from pg_hba_file_rules
where error is not null and type is null order by line_number limit 1";

/// The lists of libraries that sessions of any role or database load, each with the directory of its libraries. Also the
/// libraries of the functions in this database.
const NEEDED_LIBRARIES: &str = "
with lines as (
  select unnest(setconfig) as line from pg_db_role_setting
  union select name || '=' || setting from pg_settings where name in ('session_preload_libraries', 'local_preload_libraries'))
select case when line like 'local%' then '$libdir/plugins/' else '' end, substr(line, strpos(line, '=') + 1)
from lines where line ~ '^(session|local)_preload_libraries='
union select '', probin from pg_proc where probin <> ''";

/// The roles and databases that get no further session. A limit of 0 keeps clients out of the primary too.
const AT_LIMIT: &str = "
with sessions as materialized (select usesysid, datid from pg_stat_activity where backend_type = 'client backend')
select 'role ' || rolname from pg_roles
where not rolsuper and rolconnlimit > 0 and rolconnlimit <= (select count(*) from sessions where usesysid = oid)
union all select 'database ' || datname from pg_database
where datconnlimit > 0 and datconnlimit <= (select count(*) from sessions where datid = oid)";

/// The version of each library that sorts texts. Columns of any database may use it, which one session cannot see.
const SORTERS: &str = "
select case collprovider when 'i' then 'version of ICU' else 'version of the C library' end,
  pg_collation_actual_version(min(oid::int8)::oid)
from pg_collation where collversion is not null and collprovider in ('c', 'i') group by collprovider";

/// The databases that were sorted with another version of their locale, each with the version here.
const MISSORTED: &str = "
select datname::text, version from pg_database, pg_database_collation_actual_version(oid) version
where datallowconn and datcollversion <> version";

/// The same before PostgreSQL 15, which has a version only for the collation with the name of the locale.
const MISSORTED_BEFORE_15: &str = "
select distinct datname::text, version
from pg_database join pg_collation c on collprovider = 'c'
    and lower(replace(collname::text, '-', '')) = lower(replace(datcollate::text, '-', '')),
  pg_collation_actual_version(c.oid) version
where datallowconn and collversion <> version";

/// The texts of this category are no secrets.
const OPEN_CATEGORY: &str = "Client Connection Defaults";
/// Each machine has its own path to this file. Clients with certificates need one.
const AUTHORITY: &str = "ssl_ca_file";
/// How long the list of a machine's locales may take.
const PATIENCE: Duration = Duration::from_secs(5);

#[derive(Debug, Clone)]
pub(super) struct Answer {
    /// Without what only the machine knows: its TLS, its unlogged tables, and the locales and libraries that it lacks.
    pub(super) service: Service,
    pub(super) has_ssl: bool,
    /// The names of the databases, by OID.
    pub(super) databases: BTreeMap<u32, String>,
    /// The locales of the databases.
    pub(super) locales: Vec<String>,
    /// The libraries that sessions load or functions need.
    pub(super) libraries: BTreeSet<String>,
    /// The first line of `pg_hba.conf` with which the server would not start.
    pub(super) wrong_rule: Option<String>,
}

pub(super) async fn ask(client: &Client) -> Result<Answer, Error> {
    // `pg_file_settings` logs each optional file that is missing, with the whole statement. That would fill the log.
    client.batch_execute("set log_min_messages = fatal").await?;
    let mut parameters: BTreeMap<String, Parameter> =
        client.query(PARAMETERS, &[]).await?.iter().filter_map(parameter).collect();
    let machine = client.query_one(MACHINE, &[]).await?;
    let version: String = machine.column("version");
    let is_before_15 = version.starts_with("13") || version.starts_with("14");
    parameters
        .insert("server_version".into(), Parameter { value: Value::Shown(version), concern: Concern::Speed });
    for (name, version) in versions(client, SORTERS).await {
        parameters.insert(name, Parameter { value: Value::Shown(version), concern: Concern::Clients });
    }
    // An operator may have libraries in other places.
    let is_searched = parameters.contains_key("dynamic_library_path");
    let mut libraries = needed_libraries(client).await?;
    libraries.retain(|library| !is_searched || library.contains('/'));
    let service = Service {
        parameters,
        libraries: items(&machine.column::<String>("libraries")).map(library).collect(),
        extensions: machine.column::<Vec<String>>("extensions").into_iter().collect(),
        missorted: versions(client, if is_before_15 { MISSORTED_BEFORE_15 } else { MISSORTED }).await,
        at_limit: client.query(AT_LIMIT, &[]).await?.iter().map(|row| row.column(0)).collect(),
        ..Service::default()
    };
    let (has_ssl, locales) = (machine.column("has_ssl"), machine.column("locales"));
    // A database in SQL_ASCII refuses to send a name that is no UTF-8. That must not cost the rest of the answer.
    let databases = client.query(DATABASES, &[]).await.unwrap_or_default();
    let databases = databases.iter().map(|row| (row.column(0), row.column(1))).collect();
    Ok(Answer { service, has_ssl, databases, locales, libraries, wrong_rule: wrong_rule(client).await? })
}

pub(super) async fn wrong_rule(client: &Client) -> Result<Option<String>, Error> {
    Ok(client.query_opt(WRONG_RULE, &[]).await?.map(|row| row.column(0)))
}

async fn needed_libraries(client: &Client) -> Result<BTreeSet<String>, Error> {
    let mut libraries = BTreeSet::new();
    for row in client.query(NEEDED_LIBRARIES, &[]).await? {
        for name in items(&row.column::<String>(1)) {
            let directory = if name.contains('/') { String::new() } else { row.column(0) };
            libraries.insert(format!("{directory}{name}"));
        }
    }
    Ok(libraries)
}

/// The question fails on a machine without a library or a locale that it concerns. It has no version of it then.
async fn versions(client: &Client, question: &str) -> BTreeMap<String, String> {
    let rows = client.query(question, &[]).await.unwrap_or_default();
    rows.iter().filter_map(|row| Some((row.column(0), row.column::<Option<String>>(1)?))).collect()
}

/// `None` for a parameter that is set to its default.
fn parameter(row: &Row) -> Option<(String, Parameter)> {
    let (name, category): (String, String) = (row.column("name"), row.column("category"));
    let (kind, unit): (String, String) = (row.column("vartype"), row.column("unit"));
    let value = spelling::canonical(&row.column::<String>("value"), &kind, &unit);
    if value == spelling::canonical(&row.column::<String>("usual"), &kind, &unit) {
        return None;
    }
    let value = match kind.as_str() {
        _ if name == AUTHORITY => Value::Shown("a file".to_owned()),
        "string" if !category.starts_with(OPEN_CATEGORY) => {
            command::limited(&name, &value).unwrap_or_else(|| Value::Hidden(digest(&value)))
        }
        _ => Value::Shown(value),
    };
    Some((name, Parameter { value, concern: Concern::of_category(&category) }))
}

/// Machines have the same library in different places.
fn library(path: &str) -> String {
    let file = path.rsplit('/').next().unwrap_or(path);
    file.strip_suffix(".so").unwrap_or(file).to_owned()
}

impl Server {
    /// Those of these libraries that this machine does not have.
    pub(super) async fn absent_libraries(&self, mut libraries: BTreeSet<String>) -> BTreeSet<String> {
        let settings = self.settings.clone();
        let missing = off_thread(move || {
            libraries.retain(|library| settings.missing_library(library).is_some());
            Ok(libraries)
        });
        missing.await.unwrap_or_default()
    }

    /// Those of these locales that this machine does not have. None if it does not say which it has.
    pub(super) async fn missing_locales(&self, mut locales: Vec<String>) -> BTreeSet<String> {
        locales.retain(|locale| !["c", "posix", "c.utf8"].contains(&plain(locale).as_str()));
        if locales.is_empty() {
            return BTreeSet::new();
        }
        let listed = Tool::new(Path::new("locale"), self.settings.run_as).arg("-a").timeout(PATIENCE).run();
        let Ok(listed) = listed.await else { return BTreeSet::new() };
        locales.into_iter().filter(|locale| !is_among(locale, &listed.stdout)).collect()
    }
}

fn is_among(locale: &str, installed: &str) -> bool {
    installed.lines().any(|line| plain(line) == plain(locale))
}

/// The C library takes `en_US.UTF-8` for `en_US.utf8`.
fn plain(locale: &str) -> String {
    locale.to_ascii_lowercase().replace('-', "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_library_is_known_by_its_name() {
        for path in ["pg_cron", "$libdir/pg_cron", "/opt/lib/pg_cron.so"] {
            assert_eq!(library(path), "pg_cron");
        }
    }

    #[test]
    fn a_locale_is_found_in_either_spelling() {
        for (locale, is_installed) in [("en_US.UTF-8", true), ("en_US.utf8", true), ("de_DE.UTF-8", false)] {
            assert_eq!(is_among(locale, "C\nen_US.utf8\nPOSIX\n"), is_installed, "{locale}");
        }
    }
}
