//! What the status says of versions and proxies.

use crate::protection;
use crate::table::{Column, Table, Tone};
use crate::words::list;
use regent_core::postgres::proxy::Proxy;
use regent_core::time::on_wall_clock;
use regent_proto::api::Processes;
use std::collections::BTreeMap;

const VERSION: Column = Column::left("VERSION", 2);

/// The column is left out if no version is known.
pub fn version_column<K>(versions: &BTreeMap<K, String>) -> Option<Column> {
    (!versions.is_empty()).then_some(VERSION)
}

pub fn version_cell<K: Ord>(versions: &BTreeMap<K, String>, process: &K) -> Option<(String, Tone)> {
    version_column(versions)?;
    Some((versions.get(process).map_or("unknown", String::as_str).to_owned(), Tone::Plain))
}

/// One version, or that of each instance if they differ.
pub fn postgres_versions(processes: &Processes) -> Option<String> {
    let versions = &processes.postgres_versions;
    let first = versions.values().next()?;
    if versions.values().all(|version| version == first) {
        return Some(first.clone());
    }
    Some(list(versions.iter().map(|(name, version)| format!("{version} on {name}"))))
}

pub fn proxies(proxies: &[Proxy]) -> Table {
    let mut table = Table::new(&[
        Column::left("PROXY", 0),
        Column::left("REGION", 0),
        Column::left("ADDRESS", 1),
        Column::right("SESSIONS", 0),
        VERSION,
        protection::COLUMN,
    ]);
    for proxy in proxies.iter().cloned() {
        let expiry = proxy.certificate_expires_unix_ms.map(on_wall_clock);
        let last_day = expiry.map_or("-".to_owned(), |time| format!("until {time:.10}"));
        let cells =
            [proxy.name, proxy.region, proxy.address, proxy.sessions.to_string(), proxy.version, last_day];
        table.row(cells.map(|text| (text, Tone::Plain)));
    }
    table
}
