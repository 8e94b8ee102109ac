//! `migrate_to`: further groups on the database hosts, as targets of `regent migrate`.
//!
//! Each of their agents is set up like a host of its own, `HOST.GROUP`, and shares no file with another agent. Its
//! paths and ports follow from its own entry, so nothing moves when other groups come and go.

use super::backup;
use super::check::{Check, MAX_GROUP_NAME};
use super::cluster::{Cluster, Layout, Program};
use super::configs::NODE_PORT;
use super::secrets::REPLICATION_PASSWORD;
use regent_config::HttpListen;
use regent_core::ids::GroupName;
use serde::Deserialize;
use std::net::SocketAddr;
use std::path::Path;
use toml_edit::{DocumentMut, value};

pub const KEY: &str = "migrate_to";
const PROXY_PORTS: [u16; 3] = [6432, 6433, 6434];

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Target {
    pub group: GroupName,
    pub postgres: u32,
    port: Option<u16>,
}

impl Target {
    /// 5418 for PostgreSQL 18.
    pub fn port(&self) -> u16 {
        self.port.unwrap_or(5400 + (self.postgres % 100) as u16)
    }

    /// 8018 for port 5418.
    pub fn http_port(&self) -> u16 {
        self.port().saturating_add(2600)
    }

    /// The cluster's `extension_packages`, for this version.
    pub fn extension_packages(&self, cluster: &Cluster) -> Vec<String> {
        cluster.extension_packages.iter().map(|name| self.package(name)).collect()
    }

    fn package(&self, name: &str) -> String {
        match name.strip_prefix("postgresql-").and_then(|rest| rest.split_once('-')) {
            Some((major, rest)) if major.parse::<u32>().is_ok() => {
                format!("postgresql-{}-{rest}", self.postgres)
            }
            _ => name.to_owned(),
        }
    }

    /// Gives `setup` this agent's directory and unit.
    pub fn adapt_setup(&self, script: &str) -> String {
        script
            .replace("/etc/regent", &format!("/etc/regent/{}", self.group))
            .replace("unit=regent-$1 ", &format!("unit=regent-$1@{} ", self.group))
            .replace("command -v \"$unit\"", "command -v regent-agent")
            .replace("\"$unit\" --config", "regent-agent --config")
    }

    /// Replaces what two agents cannot share, also if `[agent]` sets it.
    pub fn adapt_config(&self, cluster: &Cluster, mut config: DocumentMut, certificate: &str) -> String {
        let group = &self.group;
        config["state_dir"] = value(format!("/var/lib/regent/agent-{group}"));
        let listen = cluster.setting(&["agent", "http_listen"]).and_then(|text| text.parse().ok());
        config["http_listen"] = value(match listen {
            Some(HttpListen::Off) => "off".to_owned(),
            Some(HttpListen::Address(first)) => SocketAddr::new(first.ip(), self.http_port()).to_string(),
            _ => self.http_port().to_string(),
        });
        if let Some(audit) = cluster.setting(&["agent", "audit"]) {
            config["audit"] = value(format!("{audit}-{group}"));
        }
        if let Some(postgres) = config["postgres"].as_table_like_mut() {
            for key in ["socket_dir", "log_file", "gate_library"] {
                postgres.remove(key);
            }
            postgres.insert("port", value(i64::from(self.port())));
            postgres.insert("bin_dir", value(format!("/usr/lib/postgresql/{}/bin", self.postgres)));
            if let Some(first) = cluster.setting(&["agent", "postgres", "data_dir"]) {
                let beside = Path::new(&first).with_file_name(group.as_str());
                postgres.insert("data_dir", value(beside.display().to_string()));
            }
        }
        let files =
            ["ca.pem", "agent.token", certificate, REPLICATION_PASSWORD].into_iter().chain(backup::FILES);
        files.fold(config.to_string(), |text, name| {
            text.replace(&format!("/etc/regent/{name}"), &format!("/etc/regent/{group}/{name}"))
        })
    }
}

pub fn check(check: &mut Check<'_>, previous: Option<&Cluster>) {
    let cluster = check.cluster;
    if let Some(previous) = previous {
        check_moves(check, previous);
    }
    if cluster.migrate_to.is_empty() {
        return;
    }
    if cluster.layout == Layout::Union {
        return check.report(KEY, "a union cannot be migrated: remove this, and use `regent upgrade`");
    }
    if cluster.parameter("wal_level").is_some_and(|level| !level.eq_ignore_ascii_case("logical")) {
        check
            .report("agent.postgres.parameters.wal_level", "a migration needs \"logical\": remove this line");
    }
    check_entries(check);
    if cluster.groups().count() == 1 {
        return;
    }
    if previous.is_none() {
        check.warn(KEY, "a new cluster begins with one group: set that up before you add this");
    }
    for key in [
        "hooks",
        "clone",
        "postgres.slots",
        "postgres.parameters.archive_command",
        "postgres.parameters.shared_buffers",
    ] {
        let path = format!("agent.{key}");
        if cluster.item(&path.split('.').collect::<Vec<_>>()).is_some() {
            check.warn(&path, "both groups on each host get this: make sure that it suits two servers");
        }
    }
}

fn check_entries(check: &mut Check<'_>) {
    let cluster = check.cluster;
    let mut ports = [cluster.postgres_port(), NODE_PORT].to_vec();
    ports.extend(PROXY_PORTS.into_iter().chain(Program::ALL.map(Program::http_port)));
    let first_dir = cluster.setting(&["agent", "postgres", "data_dir"]).unwrap_or_default();
    for (index, target) in cluster.migrate_to.iter().enumerate() {
        let path = format!("{KEY}.{index}");
        let name = target.group.as_str();
        if cluster.groups().filter(|(other, _)| other.as_str() == name).count() > 1
            || Path::new(&first_dir).ends_with(name)
        {
            check.report(
                &format!("{path}.group"),
                format!("another group or its data_dir is named {name}: use a new name"),
            );
        }
        if name.len() > MAX_GROUP_NAME {
            let what =
                format!("{name} is too long for a socket path: use at most {MAX_GROUP_NAME} characters");
            check.report(&format!("{path}.group"), what);
        }
        if !(cluster.postgres.max(13)..=18).contains(&target.postgres) {
            let what = format!(
                "expected a major version from {} to 18, got {}",
                cluster.postgres.clamp(13, 18),
                target.postgres
            );
            check.report(&format!("{path}.postgres"), what);
        }
        let own = [target.port(), target.http_port()];
        if !(1024..=60000).contains(&target.port()) || own.iter().any(|port| ports.contains(port)) {
            let what = format!(
                "cannot use port {}, with {} for HTTP: set `port` to a free one from 1024 to 60000",
                own[0], own[1]
            );
            check.report(&format!("{path}.port"), what);
        }
        ports.extend(own);
    }
}

/// An existing group keeps its unit, directories and port.
fn check_moves(check: &mut Check<'_>, previous: &Cluster) {
    let cluster = check.cluster;
    for (name, port) in cluster.groups() {
        match previous.groups().find(|(old, old_port)| *old == name && *old_port != port) {
            Some((_, Some(old_port))) => {
                check.report(
                    KEY,
                    format!("{name} is set up already: keep it in `{KEY}`, with port = {old_port}"),
                );
            }
            Some((_, None)) => check.report(KEY, format!("{name} is the first group: use a new name here")),
            None => {}
        }
    }
}
