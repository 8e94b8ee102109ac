//! Gives any bytes to the readers of PostgreSQL's texts, and any settings to the writers. See [`crate::fuzz`].

use super::configuration::{conf, config, conninfo};
use super::copy::{directory, survey};
use super::own::Kept;
use super::server::{binaries, log};
use super::settings::Settings;
use super::synchronous::{places, wanted};
use super::wal::{histories, lineage, lsn, tail, upstream};
use super::{CommandLine, StreamNames, encoding};

pub(crate) fn read(bytes: &[u8]) {
    assert_eq!(encoding::bytes(&encoding::text(bytes)), bytes, "a file of the operator comes back unchanged");
    let text = String::from_utf8_lossy(bytes);
    for line in text.lines() {
        let _ = (conf::parse(line), log::parts(line));
        let _ = (histories::read(line), upstream::read(line), upstream::reported(line));
        let _ = (lsn::timeline_of_segment(line), binaries::major_of(line));
        tail::Found::default().take(line);
    }
    let _ = (directory::parse(&text, 15, 1), lineage::parse(3, &text), survey::arguments(&text));
    let _ = (places(&text, &StreamNames::default()), wanted(&text), conninfo::pairs(&text));
    let _ = (log::cause(&text), log::without_missing_files(&text));
    let _ = CommandLine(text.clone().into_owned()).value("port");
    let _ = (config::with_block(&text, "a\n", true), config::block_in(&text));
    written(&text);
}

/// Whatever a value is, its line in a configuration file has this value and no other.
fn written(value: &str) {
    let mut line = String::new();
    config::line(&mut line, "name", value);
    assert_eq!(line.matches('\n').count(), 1, "one line");
    assert_eq!(conf::parse(&line), Ok(Some(("name".to_owned(), value.to_owned()))));
    let pairs = conninfo::pairs(&with_password(value)).unwrap_or_default();
    assert_eq!(pairs.get(1), Some(&("password".to_owned(), value.to_owned())));
}

/// A connection string with this password.
pub(crate) fn with_password(password: &str) -> String {
    let mut text = String::new();
    for (name, value) in [("host", "a"), ("password", password), ("port", "1")] {
        conninfo::pair(&mut text, name, value);
    }
    text
}

/// Writes the files for settings that were accepted.
pub(crate) fn write(settings: &Settings) {
    for line in config::fixed(settings, &Kept::default()).lines() {
        assert!(conf::parse(line).is_ok(), "PostgreSQL would not start with the line {line:?}");
    }
    let of_instances = if settings.replication_certificates.is_empty() { 2 } else { 3 };
    let of_links = if settings.link_certificates.is_empty() { 0 } else { 2 };
    let rules = 1 + settings.networks.len() * (of_instances + of_links);
    assert_eq!(config::hba(settings).lines().count(), rules, "one line for each rule");
    let names = 1 + settings.replication_certificates.len() + settings.link_certificates.len();
    assert_eq!(
        config::ident(settings, &["postgres".to_owned()]).lines().count(),
        names,
        "one line for each name"
    );
}
