//! A drill: a second cluster on spare hosts, which restores the backups of the original and cannot change anything of
//! it. Its file names the original's, and its own hosts.
//!
//! It has the original's names, which lead to its backups, but a directory, and so a CA and passwords, of its own. Of
//! the original's keys, it takes only the listed ones. Name servers, purgers, hooks and routes are not among them.

use super::cluster::{Cluster, Host, Layout, Program};
use regent_config::{Document, Problems};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::path::{Path, PathBuf};
use toml_edit::{DocumentMut, InlineTable, Item, Value, value};

pub const KEY: &str = "drill_of";
const INHERITED: [&str; 16] = [
    "cluster",
    "group",
    "postgres",
    "networks",
    "layout",
    "mode",
    "policy",
    "local_sync",
    "memory",
    "max_connections",
    "pool_size",
    "roles",
    "databases",
    "extension_packages",
    "locale",
    "backup",
];

/// What a drill's file may have. All but the first replace the original's.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Drill {
    drill_of: PathBuf,
    hosts: Vec<Host>,
    #[serde(rename = "networks")]
    _networks: Option<IgnoredAny>,
    #[serde(rename = "layout")]
    _layout: Option<Layout>,
    #[serde(rename = "mode")]
    _mode: Option<String>,
    #[serde(rename = "memory")]
    _memory: Option<super::sizing::Memory>,
    #[serde(rename = "backup")]
    _backup: Option<super::backup::Backup>,
}

/// `own` is the text of `document`.
pub fn load(file: &Path, document: &Document, own: &DocumentMut) -> Result<Cluster, Problems> {
    let places = document.places();
    let drill: Drill = document.read()?;
    let original_file = file.parent().unwrap_or(Path::new(".")).join(&drill.drill_of);
    let original = Cluster::load_plain(&original_file)?;
    let mut problems = Vec::new();
    if original.backup.is_none() {
        problems.push(places.problem(KEY, "that cluster has no [backup], so there is nothing to restore"));
    }
    if original.layout == Layout::Union {
        let what =
            "a restored member would connect to the other regions: use `regent restore GROUP --rehearse`";
        problems.push(places.problem(KEY, what));
    }
    for (index, host) in drill.hosts.iter().enumerate() {
        let address = super::cluster::canonical(&host.address);
        if let Some(other) = original.hosts.iter().find(|other| other.address == address) {
            let what = format!("this is host {} of the original: use a spare machine", other.name());
            problems.push(places.problem(&format!("hosts.{index}.address"), what));
        }
        if host.runs(Program::Dns) || host.runs(Program::Purge) {
            let what = "a drill must not answer for the zone or purge caches: remove \"dns\" and \"purge\"";
            problems.push(places.problem(&format!("hosts.{index}.run"), what));
        }
    }
    if !problems.is_empty() {
        return Err(Problems(problems));
    }
    let text = combine(&original, &original_file, own).to_string();
    let mut cluster = Cluster::parse(file, text.as_bytes())?;
    cluster.places = places;
    cluster.is_drill = true;
    Ok(cluster)
}

fn combine(original: &Cluster, original_file: &Path, own: &DocumentMut) -> DocumentMut {
    let mut all = DocumentMut::new();
    // The original's policy may not fit another mode.
    for key in INHERITED
        .into_iter()
        .filter(|key| !["policy", "local_sync"].contains(key) || !own.contains_key("mode"))
    {
        if let Some(item) = original.source.get(key) {
            all[key] = item.clone();
        }
    }
    // It restores the oldest group, under that group's own name.
    if let (None, Some(target)) = (original.first_postgres, original.migrate_to.first()) {
        all["group"] = value(target.group.as_str());
        all["postgres"] = value(i64::from(target.postgres));
        all["extension_packages"] = value(Value::from_iter(target.extension_packages(original)));
    }
    for key in ["s3_secret_file", "s3_ca_file"] {
        if let Some(path) = original.setting(&["backup", key]) {
            let path = original_file.parent().unwrap_or(Path::new(".")).join(path);
            let path = std::path::absolute(&path).unwrap_or(path);
            all["backup"][key] = value(path.to_string_lossy().as_ref());
        }
    }
    for (key, item) in own.iter().filter(|(key, _)| *key != KEY) {
        all[key] = item.clone();
    }
    all["backup"]["read_only"] = value(true);
    all["agent"]["postgres"]["parameters"] = value(parameters(original));
    all
}

/// The original's, without those that run a command or name a file of its hosts.
fn parameters(original: &Cluster) -> InlineTable {
    let table = original.item(&["agent", "postgres", "parameters"]).and_then(Item::as_table_like);
    let mut parameters = InlineTable::new();
    for (name, item) in table.iter().flat_map(|table| table.iter()) {
        let name = name.to_ascii_lowercase();
        let is_left_out =
            name.starts_with("archive_") || name.ends_with("_command") || name.ends_with("_file");
        if !is_left_out && let Ok(mut setting) = item.clone().into_value() {
            // A comment would end an inline table.
            setting.decor_mut().clear();
            parameters.insert(&name, setting);
        }
    }
    // The restored database would consume the original's subscriptions, and run its jobs.
    parameters.insert("max_logical_replication_workers", Value::from(0));
    // Only later releases of pg_cron can be switched off. All of them find no jobs in a database that does not exist.
    parameters.insert("cron.database_name", Value::from("none_in_a_drill"));
    parameters
}
