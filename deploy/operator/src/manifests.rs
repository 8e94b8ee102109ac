//! The objects that a cluster needs in this site.

use crate::config::Config;
use crate::spec::{Cluster, GROUP, Host, Program, digest, merge};
use crate::state::Files;
use k8s_openapi::ByteString;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The label of all objects of a cluster.
pub const CLUSTER: &str = "regent.internal/cluster";
/// Annotations: the digest of all that needs a new pod, and a node's ID.
pub const REVISION: &str = "regent.internal/revision";
pub const NODE: &str = "regent.internal/node";
const USER: u32 = 5432;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Secret,
    Service,
    EndpointSlice,
    PersistentVolumeClaim,
    StatefulSet,
    PodDisruptionBudget,
    Pod,
}

#[derive(Clone)]
pub struct Object {
    pub kind: Kind,
    pub name: String,
    pub body: Value,
}

impl Kind {
    pub const ALL: [Kind; 7] = [
        Kind::Secret,
        Kind::Service,
        Kind::EndpointSlice,
        Kind::PersistentVolumeClaim,
        Kind::StatefulSet,
        Kind::PodDisruptionBudget,
        Kind::Pod,
    ];

    /// Its API group, and its name.
    pub fn names(self) -> (&'static str, &'static str) {
        match self {
            Kind::Secret => ("", "Secret"),
            Kind::Service => ("", "Service"),
            Kind::EndpointSlice => ("discovery.k8s.io", "EndpointSlice"),
            Kind::PersistentVolumeClaim => ("", "PersistentVolumeClaim"),
            Kind::StatefulSet => ("apps", "StatefulSet"),
            Kind::PodDisruptionBudget => ("policy", "PodDisruptionBudget"),
            Kind::Pod => ("", "Pod"),
        }
    }

    /// The keys of the resource that go into it unchecked.
    pub fn keys(self) -> &'static str {
        match self {
            Kind::Service | Kind::EndpointSlice => "service or hosts.address",
            Kind::PersistentVolumeClaim => "storage or storage_class",
            Kind::StatefulSet | Kind::Pod => "resources or placement",
            Kind::Secret | Kind::PodDisruptionBudget => "hosts.name or roles.name",
        }
    }
}

/// With the name of the port for HTTP first. A host's Service leads each port to the pod that has its name.
fn ports(program: Program) -> &'static [(&'static str, u16)] {
    match program {
        Program::Node => &[("node-http", 7408), ("grpc", 7400)],
        Program::Postgres => &[("agent-http", 8008), ("postgres", 5432)],
        Program::Proxy => &[
            ("proxy-http", 6480),
            ("strong", 6432),
            ("causal", 6433),
            ("eventual", 6434),
            ("home", 6435),
            ("group", 6436),
        ],
        Program::Dns => &[("dns-http", 6482), ("dns", 53), ("dns-udp", 53)],
        Program::Purge => &[("purge-http", 6481)],
    }
}

fn protocol(port: &str) -> &'static str {
    if port.ends_with("-udp") { "UDP" } else { "TCP" }
}

fn service_port(&(name, port): &(&str, u16)) -> Value {
    json!({ "name": name, "port": port, "targetPort": name, "protocol": protocol(name) })
}

fn selector(cluster: &Cluster, host: Option<&Host>, program: Option<Program>) -> Value {
    let mut labels = json!({ CLUSTER: cluster.name });
    let more =
        json!({ format!("{GROUP}/host"): host.map(Host::name), "app.kubernetes.io/component": program });
    merge(&mut labels, &more);
    labels
}

fn labels(cluster: &Cluster, host: Option<&Host>, program: Option<Program>) -> Value {
    let mut labels = selector(cluster, host, program);
    merge(
        &mut labels,
        &json!({ "app.kubernetes.io/name": "regent", "app.kubernetes.io/managed-by": "regent-operator" }),
    );
    labels
}

fn object(kind: Kind, name: String, labels: Value, rest: &Value) -> Object {
    let mut body = json!({ "metadata": { "name": name, "labels": labels } });
    merge(&mut body, rest);
    Object { kind, name, body }
}

pub fn secret(cluster: &Cluster, name: String, files: &Files) -> Object {
    let data: BTreeMap<_, _> =
        files.iter().map(|(name, text)| (name, ByteString(text.clone().into_bytes()))).collect();
    object(Kind::Secret, name, labels(cluster, None, None), &json!({ "data": data }))
}

/// All that takes no turn. Unless `can_spare_pod`, the budgets allow no eviction of a node or an instance.
pub fn shared(cluster: &Cluster, passwords: &Files, ca: &str, can_spare_pod: bool) -> Vec<Object> {
    let mut objects = Vec::new();
    for host in &cluster.spec.hosts {
        if cluster.spec.is_local(host) {
            objects.push(local_service(cluster, host));
            objects.extend(host.programs().map(|program| claim(cluster, host, program)));
        } else {
            objects.extend(remote_service(cluster, host));
        }
    }
    let mut counts = BTreeMap::new();
    cluster.units().for_each(|(_, program)| *counts.entry(program).or_insert(0) += 1);
    for (&program, &count) in &counts {
        let is_needed = !can_spare_pod && matches!(program, Program::Node | Program::Postgres);
        objects.push(budget(cluster, program, if is_needed { count } else { count - 1 }));
    }
    if counts.contains_key(&Program::Proxy) {
        objects.push(application_service(cluster));
        objects
            .extend(passwords.iter().map(|(role, password)| application_secret(cluster, role, password, ca)));
    }
    objects
}

fn local_service(cluster: &Cluster, host: &Host) -> Object {
    let (common, own) = (&cluster.spec.service, &host.service);
    let kind = own.kind.as_ref().or(common.kind.as_ref()).map_or("ClusterIP", String::as_str);
    let ip =
        host.address.as_ref().filter(|address| kind == "LoadBalancer" && address.parse::<IpAddr>().is_ok());
    let annotations: BTreeMap<_, _> = common.annotations.iter().chain(&own.annotations).collect();
    let rest = json!({
        "metadata": { "annotations": annotations },
        "spec": {
            "type": kind,
            "loadBalancerIP": ip,
            "selector": selector(cluster, Some(host), None),
            // Nodes and instances become ready only after they have reached each other. A proxy that is not ready may
            // still commit, and its peers would take a refused connection to mean that it has stopped.
            "publishNotReadyAddresses": true,
            "ports": host.programs().flat_map(ports).map(service_port).collect::<Value>(),
        },
    });
    object(Kind::Service, cluster.service_of(host), labels(cluster, Some(host), None), &rest)
}

/// Makes the host's name resolve to its address in another site.
fn remote_service(cluster: &Cluster, host: &Host) -> Vec<Object> {
    let (name, labels) = (cluster.service_of(host), labels(cluster, Some(host), None));
    let Some(ip) = host.address.as_ref().and_then(|address| address.parse::<IpAddr>().ok()) else {
        let alias = json!({ "spec": { "type": "ExternalName", "externalName": host.address } });
        return vec![object(Kind::Service, name, labels, &alias)];
    };
    let slice = json!({
        "metadata": { "labels": { "kubernetes.io/service-name": name, "endpointslice.kubernetes.io/managed-by": GROUP } },
        "addressType": if ip.is_ipv4() { "IPv4" } else { "IPv6" },
        "endpoints": [{ "addresses": [ip], "conditions": { "ready": true } }],
        "ports": [{ "name": "grpc", "port": 7400 }],
    });
    let headless = json!({ "spec": { "type": "ClusterIP", "clusterIP": "None", "ports": [{ "name": "grpc", "port": 7400 }] } });
    vec![
        object(Kind::Service, name.clone(), labels.clone(), &headless),
        object(Kind::EndpointSlice, name, labels, &slice),
    ]
}

fn application_service(cluster: &Cluster) -> Object {
    let rest = json!({ "spec": {
        "selector": selector(cluster, None, Some(Program::Proxy)),
        "ports": ports(Program::Proxy)[1..].iter().map(service_port).collect::<Value>(),
    } });
    object(Kind::Service, cluster.name.clone(), labels(cluster, None, Some(Program::Proxy)), &rest)
}

fn application_secret(cluster: &Cluster, role: &str, password: &str, ca: &str) -> Object {
    let databases = cluster.spec.key("databases").and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
    let own = databases.iter().find(|database| database["owner"] == role).or(databases.first());
    let database = own.and_then(|database| database["name"].as_str()).unwrap_or("postgres");
    let host = format!("{}.{}.svc", cluster.name, cluster.namespace);
    // No other character of a valid name has a meaning in a URL.
    let [user, path] = [role, database].map(|name| name.replace('@', "%40"));
    // The Service leads to any proxy, and each has its own nearest region of a union. They all have the same home.
    let regions: BTreeSet<_> = cluster.units().map(|(host, _)| &host.region).collect();
    let port = if cluster.spec.layout() == "union" && regions.len() > 1 { "6435" } else { "6432" };
    let url = format!("postgresql://{user}:{password}@{host}:{port}/{path}?sslmode=require");
    let entries = [
        ("url", &*url),
        ("host", &host),
        ("port", port),
        ("user", role),
        ("password", password),
        ("dbname", database),
        ("ca.crt", ca),
    ];
    let files = entries.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let plain = role.to_ascii_lowercase().replace(['_', '@', '.'], "-");
    secret(cluster, format!("{}-role-{}", cluster.name, plain.trim_end_matches('-')), &files)
}

fn budget(cluster: &Cluster, program: Program, least: u32) -> Object {
    let rest = json!({ "spec": {
        // `maxUnavailable` would not count a StatefulSet whose only pod is gone.
        "minAvailable": least,
        // One unreachable cache makes all purgers unready.
        "unhealthyPodEvictionPolicy": (program == Program::Purge).then_some("AlwaysAllow"),
        "selector": { "matchLabels": selector(cluster, None, Some(program)) },
    } });
    let name = format!("{}-{}", cluster.name, program.name());
    object(Kind::PodDisruptionBudget, name, labels(cluster, None, Some(program)), &rest)
}

fn claim(cluster: &Cluster, host: &Host, program: Program) -> Object {
    let size = match program {
        Program::Postgres => cluster.spec.storage.as_deref().unwrap_or("20Gi"),
        Program::Node => "2Gi",
        Program::Proxy | Program::Dns | Program::Purge => "1Gi",
    };
    let rest = json!({ "spec": {
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": cluster.spec.storage_class,
        "resources": { "requests": { "storage": size } },
    } });
    object(
        Kind::PersistentVolumeClaim,
        cluster.unit_of(host, program),
        labels(cluster, Some(host), Some(program)),
        &rest,
    )
}

/// Returns it with its revision.
pub fn stateful_set(
    cluster: &Cluster,
    host: &Host,
    program: Program,
    config: &Config,
    is_placed: bool,
) -> (Object, String) {
    let name = cluster.unit_of(host, program);
    let mut pod = pod(cluster, host, program);
    let revision = digest(&(&pod, config.settings()));
    if pod.get("topologySpreadConstraints").is_none() {
        pod["topologySpreadConstraints"] = json!([{
            "maxSkew": 1,
            "topologyKey": "kubernetes.io/hostname",
            // The first placement decides where the volume is. Later, that may tie the pod to a shared machine.
            "whenUnsatisfiable": if is_placed { "ScheduleAnyway" } else { "DoNotSchedule" },
            "nodeTaintsPolicy": "Honor",
            "labelSelector": { "matchLabels": selector(cluster, None, Some(program)) },
        }]);
    }
    let node = host.node.filter(|_| program == Program::Node).map(|id| id.to_string());
    let annotations = json!({ REVISION: revision, NODE: node });
    let labels = labels(cluster, Some(host), Some(program));
    let rest = json!({
        "metadata": { "annotations": annotations },
        "spec": {
            "replicas": 1,
            "serviceName": cluster.service_of(host),
            "updateStrategy": { "type": "OnDelete" },
            "selector": { "matchLabels": selector(cluster, Some(host), Some(program)) },
            "template": { "metadata": { "labels": labels, "annotations": annotations }, "spec": pod },
        },
    });
    (object(Kind::StatefulSet, name, labels, &rest), revision)
}

fn pod(cluster: &Cluster, host: &Host, program: Program) -> Value {
    let name = cluster.unit_of(host, program);
    let memory = json!({ "medium": "Memory" });
    let data = if program == Program::Dns { "/var/lib/regent/dns" } else { "/var/lib/regent" };
    let mut volumes = vec![
        // PostgreSQL accepts a key that root owns with mode 0640 at most.
        ("/etc/regent", json!({ "name": "config", "secret": { "secretName": name, "defaultMode": 0o440 } })),
        (data, json!({ "name": "data", "persistentVolumeClaim": { "claimName": name } })),
        ("/run/regent", json!({ "name": "lease", "emptyDir": memory })),
        ("/dev/shm", json!({ "name": "shm", "emptyDir": memory })),
        ("/tmp", json!({ "name": "tmp", "emptyDir": {} })),
    ];
    if let (Program::Postgres, Some(claim), Some(path)) =
        (program, &cluster.spec.backup_claim, cluster.spec.text("backup.directory"))
    {
        volumes.push((path, json!({ "name": "backups", "persistentVolumeClaim": { "claimName": claim } })));
    }
    let mut container = container(cluster, host, program);
    container["volumeMounts"] =
        volumes.iter().map(|(path, one)| json!({ "name": one["name"], "mountPath": path })).collect();
    let mut pod = json!({
        "automountServiceAccountToken": false,
        // A Service named regent-* would set REGENT_* variables, which override the configuration.
        "enableServiceLinks": false,
        // For a switchover and a shutdown checkpoint.
        "terminationGracePeriodSeconds": 120,
        "affinity": { "podAntiAffinity": { "preferredDuringSchedulingIgnoredDuringExecution": [{
            "weight": 100,
            "podAffinityTerm": {
                "topologyKey": "topology.kubernetes.io/zone",
                "labelSelector": { "matchLabels": selector(cluster, None, Some(program)) },
            },
        }] } },
        "securityContext": {
            "runAsNonRoot": true,
            "runAsUser": USER,
            "runAsGroup": USER,
            "fsGroup": USER,
            // Otherwise each mount makes the data directory group-writable, and PostgreSQL refuses it.
            "fsGroupChangePolicy": "OnRootMismatch",
            "seccompProfile": { "type": "RuntimeDefault" },
        },
        "containers": [container],
        "volumes": volumes.into_iter().map(|(_, volume)| volume).collect::<Value>(),
    });
    if program == Program::Dns {
        pod["securityContext"]["sysctls"] =
            json!([{ "name": "net.ipv4.ip_unprivileged_port_start", "value": "53" }]);
    }
    for placement in [&cluster.spec.placement, &host.placement] {
        merge(&mut pod, &Value::Object(placement.clone()));
    }
    pod
}

/// It has no liveness probe: failing that would restart PostgreSQL, and Regent handles a hung process itself.
fn container(cluster: &Cluster, host: &Host, program: Program) -> Value {
    let (cpu, memory) = if program == Program::Postgres { ("250m", "512Mi") } else { ("100m", "128Mi") };
    let usual = json!({ "requests": { "cpu": cpu, "memory": memory } });
    let path = if matches!(program, Program::Node | Program::Postgres) { "/readiness" } else { "/healthz" };
    let ports = ports(program);
    let mut container = json!({
        "name": program.name(),
        "image": cluster.spec.image,
        "command": [program.command(), "--config", format!("/etc/regent/{}.toml", program.table())],
        "ports": ports.iter().map(|(name, port)| json!({ "name": name, "containerPort": port, "protocol": protocol(name) })).collect::<Value>(),
        "readinessProbe": { "httpGet": { "path": path, "port": ports[0].0 }, "periodSeconds": 2 },
        "resources": cluster.spec.resources.get(program.name()).unwrap_or(&usual),
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "securityContext": { "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": { "drop": ["ALL"] } },
    });
    match program {
        // A node with a new ID needs an empty directory.
        Program::Node => {
            let directory = format!("/var/lib/regent/node-{}", host.node.unwrap_or_default());
            container["env"] = json!([{ "name": "REGENT_DATA_DIR", "value": directory }]);
        }
        Program::Postgres => {
            container["env"] = json!([{ "name": "PGHOST", "value": "/var/lib/regent/postgres.socket" }])
        }
        // A draining proxy refuses logins, so the Service has to drop it first.
        Program::Proxy => {
            container["lifecycle"] = json!({ "preStop": { "exec": { "command": ["sleep", "5"] } } })
        }
        // Its /healthz fails while any one name is down, which is no reason to stop answering for the others.
        Program::Dns => {
            container["readinessProbe"] = json!({ "tcpSocket": { "port": "dns" }, "periodSeconds": 2 })
        }
        Program::Purge => {}
    }
    container
}
