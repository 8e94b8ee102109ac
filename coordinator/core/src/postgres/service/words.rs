//! The differences between two servers, for people.

use super::parameter::Value;
use super::{Difference, Lack, READ_ONLY};
use crate::status::ProblemKind;
use std::fmt::{self, Display};

/// How many items of a list a message names.
const NAMED: usize = 8;

/// The first items of a list, and the number of the others.
pub(crate) fn listed(items: &[impl Display]) -> String {
    let named: Vec<String> = items.iter().take(NAMED).map(ToString::to_string).collect();
    match items.len().saturating_sub(NAMED) {
        0 => named.join(", "),
        more => format!("{}, and {more} more", named.join(", ")),
    }
}

impl Lack {
    pub fn kind(&self) -> ProblemKind {
        match self {
            Lack::Tls | Lack::ValidCertificate => ProblemKind::TlsMissing,
            Lack::Writes => ProblemKind::ReadOnly,
            Lack::Libraries(_) | Lack::LibraryFiles(_) | Lack::Locales(_) => ProblemKind::SoftwareMissing,
            Lack::Order(_) => ProblemKind::OtherSorting,
        }
    }
}

impl Display for Lack {
    /// A clause that can follow the name of the instance and a colon.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Lack::Tls => f.write_str(
                "it offers no TLS, and the primary does: clients with sslmode=require would not get in. Give it a \
                 certificate, and set ssl = on",
            ),
            Lack::ValidCertificate => f.write_str(
                "its PostgreSQL shows a certificate that is not valid now: clients and standbys that check it would \
                 not get in. Replace its ssl_cert_file, and reload PostgreSQL",
            ),
            Lack::Writes => write!(
                f,
                "{READ_ONLY} is on, so new sessions cannot write when it is the primary. Turn it off: a standby \
                 refuses writes without it"
            ),
            Lack::Libraries(libraries) => write!(
                f,
                "it has not loaded {}, as the primary has. Add that to its shared_preload_libraries, and restart it",
                listed(libraries)
            ),
            Lack::LibraryFiles(libraries) => write!(
                f,
                "its machine lacks the library {}, which sessions load or functions need. Install it as on the primary",
                listed(libraries)
            ),
            Lack::Locales(locales) => write!(
                f,
                "its machine lacks the locale {}, without which a database refuses all sessions. Install it, and \
                 restart the instance",
                listed(locales)
            ),
            Lack::Order(databases) => write!(
                f,
                "its machine has a different collation version than the indexes of database {}, so they \
                 may miss rows. Use the version of the C library or ICU that has built them. Or run REINDEX and \
                 ALTER DATABASE ... REFRESH COLLATION VERSION while this instance is the primary. Before \
                 PostgreSQL 15, that is ALTER COLLATION ... REFRESH VERSION",
                listed(databases)
            ),
        }
    }
}

impl Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.here, &self.on_primary) {
            (Some(Value::Hidden(_)), Some(Value::Hidden(_))) => f.write_str(&self.name),
            (here, on_primary) => {
                write!(f, "{} ({} instead of {})", self.name, shown(here), shown(on_primary))
            }
        }
    }
}

fn shown(value: &Option<Value>) -> String {
    match value {
        None => "the default".to_owned(),
        Some(Value::Hidden(_)) => "a value".to_owned(),
        Some(Value::Shown(text)) => format!("`{text}`"),
    }
}
