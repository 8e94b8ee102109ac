//! Random assignments to all that `pg_settings` lists, and to custom settings. PostgreSQL refuses many of them.

use crate::server::Server;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

/// Regent's own settings steer the proxy, and mean nothing on a direct connection.
const CATALOG: &str = "
    SELECT name, context, vartype, coalesce(boot_val, ''), min_val::float8, max_val::float8, enumvals
    FROM pg_settings WHERE name NOT LIKE 'regent%' ORDER BY name";

/// A standby has its own `transaction_read_only`, and a custom setting may be empty in place of undefined. A reload
/// adds the schema to a text search configuration only if it finds the backend in a transaction.
pub const SHOW_ALL: &str = "
    SELECT name, left(setting, 40), md5(setting) FROM (
        SELECT name, bare AS setting FROM pg_settings, replace(setting, 'pg_catalog.', '') bare
        WHERE context IN ('user', 'superuser') AND bare <> replace(boot_val, 'pg_catalog.', '')
            AND name NOT LIKE 'regent%' AND name <> 'transaction_read_only'
        UNION ALL SELECT name, nullif(current_setting(name, true), '')
            FROM unnest(ARRAY['role', 'session_authorization', 'app.tenant', 'app.claims']) name
    ) settings ORDER BY name";

type Values = (&'static str, &'static [&'static str]);

/// These change the result of a probe, and are valid in `postgresql.conf`.
const VISIBLE: &[Values] = &[
    ("search_path", &["other", "public", "internal, other", "\"$user\", public", ""]),
    ("DateStyle", &["SQL, DMY", "SQL, MDY", "German", "ISO, DMY"]),
    ("TimeZone", &["Asia/Tokyo", "America/Lima", "UTC", "-7"]),
    ("timezone_abbreviations", &["India", "Default"]),
    ("IntervalStyle", &["sql_standard", "iso_8601"]),
    ("enable_seqscan", &["off", "on"]),
    ("cpu_tuple_cost", &["100", "0.01"]),
    ("row_security", &["off", "on"]),
    ("array_nulls", &["off", "on"]),
    ("transform_null_equals", &["off", "on"]),
    ("standard_conforming_strings", &["off", "on"]),
    ("extra_float_digits", &["-9", "3"]),
    ("bytea_output", &["escape", "hex"]),
    ("quote_all_identifiers", &["off", "on"]),
    ("plpgsql.print_strict_params", &["off", "on"]),
    ("plpgsql.variable_conflict", &["use_column", "use_variable"]),
    ("default_text_search_config", &["simple", "english", "internal.words"]),
];
/// Valid values that chance would not find.
const VALID: &[Values] = &[
    ("client_encoding", &["LATIN1", "SJIS", "SQL_ASCII", "UTF8"]),
    ("default_tablespace", &["pg_default"]),
    ("temp_tablespaces", &["pg_default", "pg_default, \"\""]),
    ("lc_monetary", &["POSIX", "C.UTF-8"]),
    ("lc_time", &["POSIX", "C.UTF-8"]),
    ("restrict_nonsystem_relation_kind", &["view", "view, foreign-table"]),
    ("plpgsql.extra_errors", &["all", "too_many_rows"]),
];
const PIECES: [&str; 12] = ["a", "Z", "7", " ", ",", "=", "%2", "'", "\"", "\\", "{\n", "é"];

struct Setting {
    name: String,
    context: String,
    kind: String,
    default: String,
    range: Option<(f64, f64)>,
    choices: Option<Vec<String>>,
}

pub struct Assignment {
    pub name: String,
    pub value: String,
    /// The manual lets a session with this setting keep its connection.
    pub may_pin: bool,
}

pub struct Catalog(Vec<Setting>);

impl Catalog {
    pub async fn read(server: &Server) -> Catalog {
        let rows = server.connect().await.query(CATALOG, &[]).await.unwrap();
        let settings = rows.iter().map(|row| Setting {
            name: row.get(0),
            context: row.get(1),
            kind: row.get(2),
            default: row.get(3),
            range: row.get::<_, Option<f64>>(4).zip(row.get(5)),
            choices: row.get(6),
        });
        Catalog(settings.collect())
    }

    pub fn any(&self, random: &mut StdRng) -> Assignment {
        let is_settable = random.random_bool(0.9);
        let candidates: Vec<_> =
            self.0.iter().filter(|setting| setting.context.ends_with("user") == is_settable).collect();
        let setting = candidates.choose(random).unwrap();
        self.assignment(&setting.name, setting.value(random))
    }

    pub fn visible(&self, random: &mut StdRng) -> Assignment {
        let (name, values) = VISIBLE.choose(random).unwrap();
        self.assignment(name, (*values.choose(random).unwrap()).to_owned())
    }

    pub fn custom(&self, random: &mut StdRng) -> Assignment {
        match random.random_range(0..3) {
            0 => self.assignment("app.claims", text(random)),
            _ => self.assignment("app.tenant", random.random_range(1..4).to_string()),
        }
    }

    pub fn assignment(&self, name: &str, value: String) -> Assignment {
        let is_privileged =
            self.0.iter().any(|setting| setting.name == name && setting.context == "superuser");
        // Several values together can reach the limit of the session's settings.
        let may_pin = is_privileged || name == "temp_buffers" || value.len() > 200;
        Assignment { name: name.to_owned(), value, may_pin }
    }
}

impl Setting {
    fn value(&self, random: &mut StdRng) -> String {
        let known = VISIBLE.iter().chain(VALID).find(|(name, _)| *name == self.name);
        let words = match (self.kind.as_str(), known) {
            // A timeout that expires would hit the two connections at different statements.
            _ if self.name.ends_with("_timeout") => &["0", "10min", "2147483647", "-1"],
            // PostgreSQL would allocate the maximum.
            _ if self.name == "temp_buffers" => &["100", "1024", "64MB", "1"],
            (_, Some((_, values))) if random.random_bool(0.7) => *values,
            ("bool", _) => &["on", "off", "on", "off", "maybe"],
            _ => return self.unlisted_value(random),
        };
        (*words.choose(random).unwrap()).to_owned()
    }

    fn unlisted_value(&self, random: &mut StdRng) -> String {
        match (&self.choices, self.range, random.random_range(0..8)) {
            (_, _, 0) => self.default.clone(),
            (Some(choices), _, 2..) => choices.choose(random).unwrap().clone(),
            (_, Some((least, _)), 2) => format!("{least}"),
            (_, Some((_, most)), 3) => format!("{most:e}"),
            (_, Some((least, most)), 4..) => {
                format!("{}", 10f64.powf(random.random_range(-2.0..7.0)).clamp(least, most))
            }
            _ => text(random),
        }
    }
}

/// From nothing to about 400 kB, with what needs quoting somewhere.
fn text(random: &mut StdRng) -> String {
    let pieces = random.random_range(1..=PIECES.len());
    let length = 2f64.powf(random.random_range(0.0..18.5)) as usize - 1;
    let word: String = (0..length.min(16)).map(|_| *PIECES[..pieces].choose(random).unwrap()).collect();
    word.repeat(length.div_ceil(16))
}
