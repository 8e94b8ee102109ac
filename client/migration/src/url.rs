//! Connection URLs. libpq reads them; this only keeps passwords out and adds parameters.

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Url(String);

pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

impl Url {
    pub fn is_meant(text: &str) -> bool {
        text.contains([':', '=', '/', '@'])
    }

    /// The error does not repeat the text.
    pub fn parse(text: &str) -> Result<Url, &'static str> {
        let rest = text.strip_prefix("postgresql://").or_else(|| text.strip_prefix("postgres://"));
        let rest = rest.ok_or("expected a group, or a URL like postgresql://admin@db.example:5432/shop")?;
        let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
        let mut names =
            query.split('&').map(|pair| percent_decode_str(pair.split('=').next().unwrap_or_default()));
        // libpq takes all before the first @ for the login, unless a slash precedes it.
        let login = rest.split('/').next().and_then(|authority| authority.split_once('@'));
        let login = login.or_else(|| path.rsplit_once('@'));
        if login.is_some_and(|(login, _)| login.contains(':'))
            || names.any(|name| name.decode_utf8_lossy().ends_with("password"))
        {
            return Err(
                "the URL has a password, which other users can see in the process list: put it into PGPASSWORD",
            );
        }
        Ok(Url(text.trim_end_matches(['?', '&']).to_owned()))
    }

    pub fn of(host: &str, port: u16, user: &str) -> Url {
        Url("postgresql://".to_owned()).with("host", host).with("port", &port.to_string()).with("user", user)
    }

    /// It overrides an earlier value.
    pub fn with(&self, name: &str, value: &str) -> Url {
        let separator = if self.0.contains('?') { '&' } else { '?' };
        Url(format!("{}{separator}{name}={}", self.0, encode(value)))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// For people.
    pub fn label(&self) -> &str {
        self.0.split('?').next().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_refused_wherever_it_is() {
        for text in [
            "postgresql://app:hush@db.example/shop",
            "postgres://app:hu/sh@db.example",
            "postgres://app:hu?sh@db.example",
            "postgresql://db.example/shop?sslmode=require&password=hush",
            "postgresql://db.example?%70assword=hush",
            "postgresql://db.example?sslpassword=hush",
            "host=db.example password=hush",
        ] {
            assert!(Url::is_meant(text) && Url::parse(text).is_err(), "{text}");
        }
        assert!(!Url::is_meant("orders-15"));
    }

    #[test]
    fn a_parameter_stays_one_value() {
        let url = Url::parse("postgresql://app@[2001:db8::1]:5433/shop?").unwrap();
        let url = url.with("dbname", "a&host=b c").with("port", "1");
        assert_eq!(url.as_str(), "postgresql://app@[2001:db8::1]:5433/shop?dbname=a%26host%3Db%20c&port=1");
        assert_eq!(url.label(), "postgresql://app@[2001:db8::1]:5433/shop");
    }
}
