//! The mistakes in a resource that neither its schema nor `regent init` can see.

use crate::spec::{Cluster, Host, ID_STEP, Program};

/// Kubernetes appends 11 characters to a StatefulSet's name for a label, which may have 63.
const MAX_UNIT: usize = 52;
/// Services, probes and volumes depend on these.
const FIXED: [(&str, &str); 6] = [
    ("node", "node region listen data_dir peers"),
    ("agent", "group instance region state_dir nodes"),
    ("agent.postgres", "data_dir listen_address port advertise socket_dir run_dir run_as superuser"),
    ("proxy", "name region nodes groups unions state_dir"),
    ("dns", "listen nodes state_dir"),
    ("purge", "nodes"),
];
const FIXED_IN_ALL: &str = "cluster http_listen tls tls_ca tls_cert tls_key";
/// The keys that make `regent init` read a file.
pub const FILE_KEYS: [&str; 2] = ["backup.s3_secret_file", "backup.s3_ca_file"];

/// Each problem begins with its key. `accepted` is the last spec that had none.
pub fn problems(cluster: &Cluster, accepted: Option<&Cluster>) -> Vec<String> {
    let mut found = keys(cluster);
    for (index, host) in cluster.spec.hosts.iter().enumerate() {
        let changes = accepted.and_then(|accepted| host_change(cluster, accepted, host));
        let own = host_problems(cluster, host).into_iter().chain(changes);
        found.extend(own.map(|what| format!("hosts.{index}.{what}")));
    }
    if accepted.is_none() && cluster.units().next().is_none() {
        found.push("site: no host is in this site: give it the `site` or the `region` of one".to_owned());
    }
    if accepted
        .is_some_and(|accepted| accepted.spec.site.is_some() && accepted.spec.site != cluster.spec.site)
    {
        found.push("site: it cannot change: undo that".to_owned());
    }
    found
}

fn keys(cluster: &Cluster) -> Vec<String> {
    let spec = &cluster.spec;
    let mut found = Vec::new();
    for (table, keys) in FIXED {
        let paths = keys.split(' ').chain(FIXED_IN_ALL.split(' ')).map(|key| format!("{table}.{key}"));
        let set = paths.filter(|path| spec.key(path).is_some());
        found.extend(set.map(|path| format!("{path}: the operator sets this key: remove it")));
    }
    if spec.key("extension_packages").is_some() {
        found.push("extension_packages: a pod installs nothing: add these packages to the image".to_owned());
    }
    if spec.key("backup.directory").is_some() != spec.backup_claim.is_some() {
        let what = "backup.directory needs a claim that all instances can mount: set both keys, or neither";
        found.push(format!("backup_claim: {what}"));
    }
    if spec.backup_claim.is_some() && !spec.other_sites().is_empty() {
        found.push("backup_claim: sites share no volume: keep the backups in S3".to_owned());
    }
    found
}

fn host_problems(cluster: &Cluster, host: &Host) -> Vec<String> {
    let mut found = Vec::new();
    if host.programs().any(|program| cluster.unit_of(host, program).len() > MAX_UNIT) {
        let longest = MAX_UNIT - format!("--{}", Program::Postgres.name()).len();
        found.push(format!("name: with the resource's name, it may have {longest} characters: shorten one"));
    }
    if host.address.is_none() && !cluster.spec.other_sites().is_empty() {
        found.push("address: with several sites, each host needs one that the others can reach".to_owned());
    }
    if host.node.is_some_and(|id| id >= ID_STEP) {
        found.push(format!("node: expected an ID below {ID_STEP}"));
    }
    found
}

fn host_change(cluster: &Cluster, accepted: &Cluster, host: &Host) -> Option<String> {
    let before = accepted.spec.host(host.name())?;
    if cluster.spec.is_local(host) != accepted.spec.is_local(before) {
        return Some("site: a volume cannot move to another site: add a new host there".to_owned());
    }
    if host.region != before.region {
        return Some("region: it cannot change: add a new host there".to_owned());
    }
    let is_renumbered = host.node.zip(before.node).is_some_and(|(new, old)| new != old);
    is_renumbered
        .then(|| "node: it cannot change. A node that has lost its volume gets a new ID by itself".to_owned())
}
