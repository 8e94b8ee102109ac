//! Reads the columns of a server's answers. Any text may be invalid UTF-8: PostgreSQL does not convert what all
//! databases share, such as their names, roles, settings and rules. `Row::get` would panic, so `clippy.toml` forbids it.

use std::error::Error;
use std::fmt::Display;
use std::time::SystemTime;

use tokio_postgres::Row;
use tokio_postgres::row::RowIndex;
use tokio_postgres::types::{FromSql, FromSqlOwned, PgLsn, Type};

use super::encoding;

pub(super) trait Columns {
    fn column<T: Value>(&self, index: impl RowIndex + Display) -> T;
}

impl Columns for Row {
    #[expect(clippy::disallowed_methods, reason = "a `Value` reads each text as `AnyText`")]
    fn column<T: Value>(&self, index: impl RowIndex + Display) -> T {
        T::from_raw(self.get(index))
    }
}

/// What a column can be read as.
pub(super) trait Value {
    type Raw: FromSqlOwned;
    fn from_raw(raw: Self::Raw) -> Self;
}

pub(super) struct AnyText(String);

impl FromSql<'_> for AnyText {
    fn from_sql(_: &Type, raw: &[u8]) -> Result<AnyText, Box<dyn Error + Sync + Send>> {
        Ok(AnyText(encoding::text(raw)))
    }

    fn accepts(kind: &Type) -> bool {
        <String as FromSql>::accepts(kind)
    }
}

impl Value for String {
    type Raw = AnyText;
    fn from_raw(raw: AnyText) -> String {
        raw.0
    }
}

impl<T: Value> Value for Option<T> {
    type Raw = Option<T::Raw>;
    fn from_raw(raw: Self::Raw) -> Self {
        raw.map(T::from_raw)
    }
}

impl<T: Value> Value for Vec<T> {
    type Raw = Vec<T::Raw>;
    fn from_raw(raw: Self::Raw) -> Self {
        raw.into_iter().map(T::from_raw).collect()
    }
}

macro_rules! without_text {
    ($($kind:ty),*) => {$(
        impl Value for $kind {
            type Raw = Self;
            fn from_raw(raw: Self) -> Self {
                raw
            }
        }
    )*};
}

without_text!(bool, i32, i64, u32, f64, PgLsn, SystemTime);
