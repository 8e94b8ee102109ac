//! Reads the agent's configuration again on SIGHUP.
//!
//! The new one is looked at like that of a start. If anything is wrong with it, the present one stays in
//! force as a whole. Some keys cannot change while the agent or PostgreSQL runs: they keep their present
//! values, and the log and the status name them.

use crate::Config;
use crate::configuration::check::{self, Finding};
use crate::configuration::config::PostgresConfig;
use crate::observe::monitor::{About, Monitor};
use crate::postgres::{CommandLine, Settings, items};
use regent_runtime::signal::Signals;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::watch;

/// Reads the configuration at each signal, and passes it on if it is right.
pub(crate) async fn listen(
    mut hangups: Signals,
    in_force: watch::Sender<Arc<Config>>,
    monitor: Arc<Monitor>,
) {
    loop {
        hangups.recv().await;
        let present = in_force.borrow().clone();
        let warning = match read(present.file.clone()).await {
            Ok(mut new) => {
                let found = differences(&present, &mut new);
                tracing::info!("the configuration was read again: {found}");
                in_force.send_replace(Arc::new(new));
                found.warning()
            }
            Err(wrong) => {
                wrong.lines().for_each(|line| tracing::error!("{line}"));
                let wrong = wrong.replace('\n', "; ");
                format!("the configuration has errors, so the agent goes on with the former one: {wrong}")
            }
        };
        if !warning.is_empty() {
            tracing::warn!("{warning}");
        }
        monitor.set_warning(About::Reload, warning);
    }
}

/// Keeps the port, the addresses, the socket and the run directory of a PostgreSQL that runs. With other values
/// the agent would not find it. Returns the warning for the status.
pub(crate) fn keep_what_runs(config: &mut Config) -> String {
    let mut present = config.clone();
    as_started(&mut present.postgres, &CommandLine::on(&config.postgres.data_dir));
    differences(&present, config).warning()
}

/// Replaces each value that differs from that on the command line.
fn as_started(postgres: &mut PostgresConfig, started: &CommandLine) {
    if let Ok(port) = started.value("port").parse() {
        postgres.port = port;
    }
    let addresses = started.value("listen_addresses");
    if !addresses.is_empty() && addresses != postgres.listens_on().join(",") {
        postgres.listen_address = addresses.to_owned();
    }
    // The agent's own socket is the last one in the list.
    let socket = items(started.value("unix_socket_directories")).last().map(PathBuf::from);
    let usual = Settings::new("", &postgres.data_dir).socket_dir;
    if socket.as_ref().is_some_and(|socket| socket != postgres.socket_dir.as_ref().unwrap_or(&usual)) {
        postgres.socket_dir = socket;
    }
    if let Some(dir) = Path::new(started.value("regent.lease_file")).parent().filter(|dir| dir.is_absolute())
    {
        postgres.run_dir = dir.to_owned();
    }
}

/// The whole configuration, or everything that is wrong with it.
async fn read(file: PathBuf) -> Result<Config, String> {
    let runtime = Handle::current();
    // On a thread of its own: a disk that hangs must not stop the agent.
    let read = tokio::task::spawn_blocking(move || {
        let mut config = Config::load(&file).map_err(|error| error.to_string())?;
        let mut wrong = Vec::new();
        for finding in runtime.block_on(check::examine(&mut config)) {
            match finding {
                Finding::Refusal(what) | Finding::Fault(what) => wrong.push(what),
                Finding::Hint(what) => tracing::warn!("{what}"),
            }
        }
        if wrong.is_empty() { Ok(config) } else { Err(wrong.join("\n")) }
    });
    read.await.unwrap_or_else(|failed| std::panic::resume_unwind(failed.into_panic()))
}

/// What a key needs to change, if a reload is not enough.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Needs {
    RestartOfAgent,
    Stop,
    NewInstance,
}

impl fmt::Display for Needs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Needs::RestartOfAgent => "restart the agent",
            Needs::Stop => "stop the agent and PostgreSQL, then start the agent",
            Needs::NewInstance => "only a new instance can have another",
        })
    }
}

/// The keys that a new configuration changes. It has no values: one may be a secret.
#[derive(Debug, Default, PartialEq, Eq)]
struct Differences {
    applied: Vec<&'static str>,
    waiting: Vec<(&'static str, Needs)>,
}

impl Differences {
    fn apply<T: PartialEq>(&mut self, key: &'static str, present: &T, new: &T) {
        if new != present {
            self.applied.push(key);
        }
    }

    /// Puts the present value back.
    fn keep<T: PartialEq + Clone>(&mut self, key: &'static str, needs: Needs, present: &T, new: &mut T) {
        if new != present {
            new.clone_from(present);
            self.waiting.push((key, needs));
        }
    }

    fn warning(&self) -> String {
        if self.waiting.is_empty() {
            return String::new();
        }
        let waiting = self.waiting.iter().map(|(key, needs)| format!("{key} ({needs})"));
        let waiting = waiting.collect::<Vec<_>>().join(", ");
        format!("changes of the agent's configuration are not in force yet: {waiting}")
    }
}

impl fmt::Display for Differences {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.applied.as_slice() {
            [] => f.write_str("no change to apply"),
            applied => write!(f, "changed {}", applied.join(", ")),
        }
    }
}

/// Compares two configurations, and keeps the present value of each key that cannot change now.
/// `docs/configure.md` lists the keys in the same way. A new key does not compile before it has its place
/// here.
fn differences(present: &Config, new: &mut Config) -> Differences {
    use Needs::{NewInstance, RestartOfAgent, Stop};
    let mut found = Differences::default();
    let Config {
        cluster,
        group,
        instance,
        region,
        state_dir,
        audit,
        log_format,
        nodes,
        tags,
        labels,
        postgres,
        routes,
        hooks,
        clone,
        backup,
        fence,
        http_listen,
        http_token_file,
        tls,
        tls_ca,
        tls_cert,
        tls_key,
        tls_revoked,
        dialer,
        places: _,
        file: _,
    } = new;
    found.keep("cluster", NewInstance, &present.cluster, cluster);
    found.keep("group", NewInstance, &present.group, group);
    found.keep("instance", NewInstance, &present.instance, instance);
    found.keep("region", NewInstance, &present.region, region);
    found.keep("state_dir", RestartOfAgent, &present.state_dir, state_dir);
    found.keep("audit", RestartOfAgent, &present.audit, audit);
    found.keep("log_format", RestartOfAgent, &present.log_format, log_format);
    found.keep("fence", RestartOfAgent, &present.fence, fence);
    found.keep("http_listen", RestartOfAgent, &present.http_listen, http_listen);
    found.keep("http_token_file", RestartOfAgent, &present.http_token_file, http_token_file);
    found.keep("tls", RestartOfAgent, &present.tls, tls);
    found.keep("tls_ca", RestartOfAgent, &present.tls_ca, tls_ca);
    found.keep("tls_cert", RestartOfAgent, &present.tls_cert, tls_cert);
    found.keep("tls_key", RestartOfAgent, &present.tls_key, tls_key);
    found.keep("tls_revoked", RestartOfAgent, &present.tls_revoked, tls_revoked);
    // The files themselves are read again whenever they change.
    dialer.clone_from(&present.dialer);
    found.apply("nodes", &present.nodes, nodes);
    found.apply("tags", &present.tags, tags);
    found.apply("labels", &present.labels, labels);
    found.apply("routes", &present.routes, routes);
    found.apply("hooks", &present.hooks, hooks);
    found.apply("backup", &present.backup, backup);
    found.apply("clone", &present.clone, clone);
    let present = &present.postgres;
    let PostgresConfig {
        bin_dir,
        data_dir,
        listen_address,
        port,
        advertise,
        socket_dir,
        gate_library,
        run_dir,
        log_file,
        superuser,
        replication_user,
        replication_password,
        networks,
        require_tls,
        replication_certificates,
        link_password,
        link_parameters,
        link_certificates,
        slots,
        upstream_parameters,
        run_as,
        probe_timeout_ms,
        on_rewind_failure,
        parameters,
    } = postgres;
    found.keep("postgres.data_dir", Stop, &present.data_dir, data_dir);
    found.keep("postgres.listen_address", Stop, &present.listen_address, listen_address);
    let wanted = *port;
    found.keep("postgres.port", Stop, &present.port, port);
    // An address with a port that waits would lead nowhere.
    let host = advertise.as_deref().and_then(|at| at.strip_suffix(&format!(":{wanted}")).map(str::to_owned));
    if let Some(host) = host {
        *advertise = Some(format!("{host}:{port}"));
    }
    found.keep("postgres.socket_dir", Stop, &present.socket_dir, socket_dir);
    found.keep("postgres.superuser", Stop, &present.superuser, superuser);
    found.keep("postgres.run_as", Stop, &present.run_as, run_as);
    found.keep("postgres.gate_library", Stop, &present.gate_library, gate_library);
    found.keep("postgres.run_dir", Stop, &present.run_dir, run_dir);
    found.keep("postgres.bin_dir", RestartOfAgent, &present.bin_dir, bin_dir);
    found.keep("postgres.log_file", RestartOfAgent, &present.log_file, log_file);
    found.keep("postgres.replication_user", RestartOfAgent, &present.replication_user, replication_user);
    found.apply("postgres.advertise", &present.advertise, advertise);
    found.apply("postgres.networks", &present.networks, networks);
    found.apply("postgres.require_tls", &present.require_tls, require_tls);
    let certificates = &present.replication_certificates;
    found.apply("postgres.replication_certificates", certificates, replication_certificates);
    found.apply("postgres.link_password", &present.link_password, link_password);
    found.apply("postgres.link_parameters", &present.link_parameters, link_parameters);
    found.apply("postgres.link_certificates", &present.link_certificates, link_certificates);
    found.apply("postgres.slots", &present.slots, slots);
    found.apply("postgres.replication_password", &present.replication_password, replication_password);
    found.apply("postgres.upstream_parameters", &present.upstream_parameters, upstream_parameters);
    found.apply("postgres.probe_timeout_ms", &present.probe_timeout_ms, probe_timeout_ms);
    found.apply("postgres.on_rewind_failure", &present.on_rewind_failure, on_rewind_failure);
    found.apply("postgres.parameters", &present.parameters, parameters);
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "cluster = \"demo\"\ngroup = \"orders\"\ninstance = \"a\"\nregion = \"east\"\n\
        state_dir = \"/nowhere/state\"\nnodes = [{ id = 1, address = \"127.0.0.1:1\" }]\n[postgres]\n\
        data_dir = \"/nowhere/data\"\nlisten_address = \"127.0.0.1\"\nport = 5432\nrun_dir = \"/dev/shm\"\n";

    fn load(dir: &std::path::Path, text: &str) -> Config {
        let file = dir.join("agent.toml");
        std::fs::write(&file, text).unwrap();
        Config::load(&file).unwrap()
    }

    #[test]
    fn what_cannot_change_now_keeps_its_value_and_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let present = load(dir.path(), TEXT);
        let more = |text: &str| format!("{TEXT}{text}\n");
        for (text, applied, waiting) in [
            (TEXT.to_owned(), "no change to apply", ""),
            (more("parameters = { work_mem = \"8MB\" }"), "changed postgres.parameters", ""),
            (more("replication_password = \"hush\""), "changed postgres.replication_password", ""),
            (more("[tags]\npriority = 3"), "changed tags", ""),
            (TEXT.replace("5432", "5433"), "no change to apply", "postgres.port (stop the agent"),
            (TEXT.replace("\"a\"", "\"b\""), "no change to apply", "instance (only a new instance"),
            (
                format!("log_format = \"json\"\n{TEXT}"),
                "no change to apply",
                "log_format (restart the agent)",
            ),
        ] {
            let mut new = load(dir.path(), &text);
            let found = differences(&present, &mut new);
            assert_eq!(found.to_string(), applied, "{text}");
            assert!(found.warning().contains(waiting) && !found.warning().contains("hush"), "{found:?}");
            assert_eq!(found.warning().is_empty(), waiting.is_empty(), "{found:?}");
            assert_eq!((new.postgres.port, new.instance.as_str()), (5432, "a"));
        }
    }

    /// An agent with a new port would not find the PostgreSQL that runs.
    #[test]
    fn what_a_running_server_was_started_with_stays_in_force() {
        let dir = tempfile::tempdir().unwrap();
        let config = load(dir.path(), TEXT);
        let line = |port: u16, addresses: &str, socket: &str, run_dir: &str| {
            CommandLine(format!(
                "postgres\0-c\0listen_addresses={addresses}\0-c\0port={port}\0-c\0unix_socket_directories=\
                 /run/postgresql,{socket}\0-c\0regent.lease_file={run_dir}/demo.orders.a.lease\0"
            ))
        };
        for (started, waiting) in [
            (CommandLine(String::new()), &[][..]),
            (line(5432, "127.0.0.1", "/nowhere/data.socket", "/dev/shm"), &[]),
            (line(5433, "127.0.0.1", "/nowhere/data.socket", "/dev/shm"), &["postgres.port"]),
            (line(5432, "127.0.0.1,::1", "/nowhere/data.socket", "/dev/shm"), &["postgres.listen_address"]),
            (
                line(5432, "127.0.0.1", "/elsewhere", "/run/regent"),
                &["postgres.socket_dir", "postgres.run_dir"],
            ),
        ] {
            let mut present = config.clone();
            as_started(&mut present.postgres, &started);
            let found = differences(&present, &mut config.clone());
            assert_eq!(found.waiting.iter().map(|(key, _)| *key).collect::<Vec<_>>(), waiting);
        }
        let mut new =
            load(dir.path(), &TEXT.replace("port = 5432", "port = 5433\nadvertise = \"10.0.1.5:5433\""));
        for _ in 0..2 {
            differences(&config, &mut new);
            assert_eq!(
                new.postgres.advertise.as_deref(),
                Some("10.0.1.5:5432"),
                "others are told the port in force"
            );
        }
    }
}
