//! The hosts, as Ansible and Prometheus read them. Every text is a validated name or address, so Ansible finds no
//! template in it.

use super::cluster::{Cluster, Host, Program};
use regent_config::HttpListen;
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub fn ansible(cluster: &Cluster) -> String {
    let hosts: BTreeMap<_, _> =
        cluster.hosts.iter().map(|host| (host.name(), host_variables(cluster, host))).collect();
    format!("{:#}\n", json!({ "regent": { "vars": { "regent_layout": cluster.layout }, "hosts": hosts } }))
}

fn host_variables(cluster: &Cluster, host: &Host) -> Value {
    let mut variables = json!({ "ansible_host": host.address });
    if let Some(id) = host.node {
        variables["regent_node"] = id.into();
    }
    if host.runs(Program::Agent) {
        variables["regent_group"] = cluster.group_of(host).into();
        variables["regent_instance"] = cluster.instance_on(host.name()).into();
    }
    variables
}

/// For `file_sd_configs`, with the labels that the alerts need.
pub fn prometheus(cluster: &Cluster) -> String {
    let entries = cluster.hosts.iter().map(|host| {
        let ports = host.programs().filter_map(|program| metrics_port(cluster, program));
        json!({
            "labels": { "cluster": cluster.name, "region": host.region },
            "targets": ports.map(|port| host.endpoint(port)).collect::<Vec<_>>(),
        })
    });
    format!("{:#}\n", entries.collect::<Value>())
}

/// `None` if other machines cannot reach the program's metrics.
fn metrics_port(cluster: &Cluster, program: Program) -> Option<u16> {
    let listen = cluster.setting(&[program.name(), "http_listen"]).and_then(|text| text.parse().ok());
    match listen.unwrap_or(HttpListen::Usual) {
        HttpListen::Usual => Some(program.http_port()),
        HttpListen::Off => None,
        // For these two, a port alone means loopback.
        HttpListen::Port(_) if matches!(program, Program::Dns | Program::Purge) => None,
        HttpListen::Port(port) => Some(port),
        HttpListen::Address(address) => (!address.ip().is_loopback()).then_some(address.port()),
    }
}
