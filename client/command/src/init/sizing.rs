//! PostgreSQL's memory and connections.

use super::access;
use super::check::Check;
use super::cluster::{Cluster, Host, Layout, Program};
use serde::Deserialize;

const DEFAULT_CONNECTIONS: u64 = 100;
/// For superusers, the agent, backups and monitoring.
const RESERVED_CONNECTIONS: u64 = 10;
/// For a proxy in another region than the primary. It serves 100 active sessions within two waves after a failover.
const LEAST_DISTANT_POOL: u64 = 32;

#[derive(Clone, Copy, Deserialize)]
#[serde(try_from = "String")]
pub struct Memory {
    megabytes: u64,
}

impl TryFrom<String> for Memory {
    type Error = String;

    fn try_from(text: String) -> Result<Memory, String> {
        match megabytes(&text) {
            Some(megabytes @ 256..=16_777_216) => Ok(Memory { megabytes }),
            _ => Err(format!("expected a size from 256MB to 16TB, like \"16GB\", got {text:?}")),
        }
    }
}

/// Reads a size with a unit, as PostgreSQL, `free` and Kubernetes write it. All units are powers of 1,024.
fn megabytes(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(|c: char| c.is_ascii_alphabetic())?);
    let power = match unit.trim().to_ascii_lowercase().trim_end_matches('b').trim_end_matches('i') {
        "" => -2,
        "k" => -1,
        "m" => 0,
        "g" => 1,
        "t" => 2,
        _ => return None,
    };
    Some((number.trim().parse::<f64>().ok()? * 1024_f64.powi(power)) as u64)
}

fn max_connections(cluster: &Cluster) -> u64 {
    let own = cluster.parameter("max_connections").and_then(|text| text.parse().ok());
    own.or(cluster.max_connections).unwrap_or(DEFAULT_CONNECTIONS).max(1)
}

/// Lines for `[postgres.parameters]`. `max_connections` does not follow the memory, because no standby may have
/// fewer than its primary.
pub fn parameters(cluster: &Cluster, host: &Host) -> String {
    let mut text =
        cluster.max_connections.map_or_else(String::new, |count| format!("max_connections = {count}\n"));
    let Some(Memory { megabytes }) = host.memory.or(cluster.memory) else { return text };
    for (name, size) in [
        ("shared_buffers", megabytes / 4),
        ("effective_cache_size", megabytes / 4 * 3),
        // Each autovacuum worker may take as much.
        ("maintenance_work_mem", (megabytes / 16).min(2048)),
        // Two sorts in each connection fill a quarter of the memory. The least is PostgreSQL's default.
        ("work_mem", (megabytes / 8 / max_connections(cluster)).clamp(4, 256)),
        // More would lengthen crash recovery, and the size of the disk is not known.
        ("max_wal_size", (megabytes / 4).clamp(1024, 8192)),
    ] {
        if cluster.parameter(name).is_none() {
            text += &format!("{name} = \"{size}MB\"\n");
        }
    }
    text
}

pub fn check(check: &mut Check<'_>) {
    let cluster = check.cluster;
    for (key, value, least) in
        [("max_connections", cluster.max_connections, 20), ("pool_size", cluster.pool_size, 1)]
    {
        if let Some(value) = value.filter(|value| !(least..=10_000).contains(value)) {
            check.report(key, format!("expected {least} to 10000, got {value}"));
        }
    }
    check_buffers(check);
    check_pools(check);
}

fn check_buffers(check: &mut Check<'_>) {
    let cluster = check.cluster;
    let Some(text) = cluster.parameter("shared_buffers") else { return };
    // Without a unit, it counts blocks of 8 kB.
    let Some(buffers) = text.parse::<u64>().ok().map(|blocks| blocks / 128).or(megabytes(&text)) else {
        return;
    };
    let sizes = cluster
        .running(Program::Agent)
        .filter_map(|host| Some((host.memory.or(cluster.memory)?.megabytes, host.name())));
    if let Some((memory, host)) = sizes.min()
        && buffers > memory / 4 * 3
    {
        let what = format!(
            "{buffers}MB is over three quarters of the {memory}MB of host {host}, so PostgreSQL could run out of \
             memory: lower it, or remove it to get a quarter"
        );
        check.report("agent.postgres.parameters.shared_buffers", what);
    }
}

fn check_pools(check: &mut Check<'_>) {
    let cluster = check.cluster;
    let number = |path: &[&str]| cluster.setting(path).and_then(|text| text.parse::<u64>().ok());
    let own = number(&["proxy", "pool_size"]);
    let Some(size) = own.or(cluster.pool_size) else { return };
    let key = if own.is_some() { "proxy.pool_size" } else { "pool_size" };
    // In a union too, all proxies can end up at one primary.
    let proxies = cluster.running(Program::Proxy).count() as u64;
    let others = RESERVED_CONNECTIONS + proxies;
    let size_of = |role: &str| number(&["proxy", "pool_sizes", role]).unwrap_or(size);
    let most = number(&["proxy", "pool_server_limit"]).unwrap_or(u64::MAX);
    let each =
        cluster.logins().map(|role| (size_of(&role.name), access::databases_of(cluster, &role.name) as u64));
    let each = each.fold(0_u64, |sum, (size, databases)| sum.saturating_add(size.saturating_mul(databases)));
    let each = most.min(if each == 0 { size } else { each });
    let needed = each.saturating_mul(proxies).saturating_add(others);
    let limit = max_connections(cluster);
    if proxies == 0 {
        check.warn(key, "only proxies pool connections: add \"proxy\" to `run` of a host");
    } else if needed > limit {
        let what = format!(
            "full pools need {needed} connections (proxies {proxies} x {each} for all pairs of role and database, \
             and {others} reserved), but max_connections is {limit}, so transactions could fail under load: \
             lower it, or set max_connections = {needed}"
        );
        check.warn(key, what);
    }
    let is_distant = |proxy: &Host| cluster.running(Program::Agent).any(|host| host.region != proxy.region);
    // A small pool for a single role is usually meant as a limit.
    let largest = cluster.logins().map(|role| size_of(&role.name)).max().unwrap_or(size);
    let (key, size) = match largest {
        _ if most < largest => ("proxy.pool_server_limit", most),
        _ if largest != size => ("proxy.pool_sizes", largest),
        _ => (key, size),
    };
    if size < LEAST_DISTANT_POOL
        && cluster.layout != Layout::Union
        && cluster.running(Program::Proxy).any(is_distant)
    {
        let what = format!(
            "at 100 ms from the primary, {size} connections carry only {} statements a second, and prolong a failover \
             for more than {} active sessions: set it to 64 and max_connections to match, unless your regions are close",
            size * 10,
            size * 3
        );
        check.warn(key, what);
    }
}
