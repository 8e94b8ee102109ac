//! Everything that an agent looks at before it starts. `--check` prints it, and the start acts on it: both
//! call the same functions, and none of them changes anything.

use crate::configuration::advertised;
use crate::postgres::{Directory, Server, Settings};
use crate::store::Store;
use crate::{AgentError, Config, adoption, with_causes};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use nix::unistd::{AccessFlags, Uid, User, access};
use regent_client::Error;
use regent_config::variables;
use regent_proto::http::Tokens;
use regent_proto::transport::Tls;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// How long the nodes may take to tell whether they know the group.
const PATIENCE: Duration = Duration::from_secs(2);
/// An agent that runs reports many times in this time.
const SILENCE: Duration = Duration::from_secs(1);
/// A start is over after this time.
const START: Duration = Duration::from_secs(5);

/// Something that an operator should know about the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    /// The agent does not start.
    Refusal(String),
    /// The agent starts, because a running PostgreSQL is better off with it. But something will not work.
    Fault(String),
    /// The configuration may be right nevertheless.
    Hint(String),
}

/// Looks at everything, for `--check`.
pub async fn check(mut config: Config) -> Vec<Finding> {
    let mut found = examine(&mut config).await;
    // A running agent says this by itself.
    found.extend(config.dialer.tls().and_then(Tls::advice).map(Finding::Hint));
    found
}

/// The same for a configuration that is used after that, and is completed here.
pub(crate) async fn examine(config: &mut Config) -> Vec<Finding> {
    let chosen = config.postgres.advertise.is_none()
        && config.postgres.reachable().as_ref() != Some(&config.postgres.listen_address);
    let known = advertised::complete(config).await;
    let mut found = match prepare(config) {
        Ok(server) => look(config, &server, known).await,
        Err(refusals) => refusals.iter().map(|error| Finding::Refusal(error.to_string())).collect(),
    };
    if chosen && known {
        let address = config.place().address;
        let what = format!(
            "others are told that PostgreSQL is at {address}. Set postgres.advertise to another address"
        );
        found.push(Finding::Hint(what));
    }
    found
}

/// The server as the start needs it, or everything that keeps the agent from starting.
pub(crate) fn prepare(config: &Config) -> Result<Server, Vec<AgentError>> {
    let record = Store::read(&config.state_dir, &config.full_name());
    let is_new = matches!(record, Ok(None));
    let server = || -> Result<Server, AgentError> {
        let own = adoption::Record::load(&config.state_dir)?.map(|record| record.own);
        let server = Server::new(Settings { own, ..config.server()? })?;
        server.expect_own()?;
        // An agent that has run before is an instance of its group, and says this in the status.
        if is_new {
            server.expect_given()?;
        }
        Ok(server)
    };
    let fresh = is_new && is_empty(&config.postgres.data_dir);
    let lease = config.lease_path();
    let lease = if lease.exists() { &lease } else { &config.postgres.run_dir };
    let files = [Some(&config.state_dir), config.audit.as_ref(), Some(lease)];
    let refused = [
        record.err(),
        (!in_memory(&config.postgres.run_dir)).then(|| AgentError::NotInMemory(config.lease_path())),
        // Later a missing password costs a standby. Now it costs nothing to give one.
        (fresh && lacks_password(config)).then_some(AgentError::NoPassword),
        lacks_keys(config),
    ];
    let may_not_write = |path: &&PathBuf| path.exists() && access(*path, AccessFlags::W_OK).is_err();
    let unwritable = files.into_iter().flatten().filter(may_not_write);
    let unwritable = unwritable.map(|path| AgentError::Unwritable(path.clone()));
    let mut refusals: Vec<AgentError> = refused.into_iter().flatten().chain(unwritable).collect();
    match server() {
        Ok(server) if refusals.is_empty() => Ok(server),
        Ok(_) => Err(refusals),
        Err(error) => {
            refusals.push(error);
            Err(refusals)
        }
    }
}

/// Logs what does not keep the agent from starting, when the start is over: it needs the processor itself.
pub(crate) async fn report(config: Config, server: Arc<Server>, known: bool) {
    tokio::time::sleep(START).await;
    for finding in look(&config, &server, known).await {
        match finding {
            Finding::Refusal(what) | Finding::Fault(what) => tracing::error!("{what}"),
            Finding::Hint(what) => tracing::warn!("{what}"),
        }
    }
}

/// What does not keep the agent from starting. `known` says whether others can be told an address of this
/// PostgreSQL.
pub(crate) async fn look(config: &Config, server: &Server, known: bool) -> Vec<Finding> {
    let mut found = Vec::new();
    let fault = |key: &str, what: String| Finding::Fault(config.places.problem(key, what).to_string());
    // No reason to refuse a start: PostgreSQL needs its agent more than Prometheus does.
    if let Err(error) = Tokens::check(config.http_token_file.as_deref(), config.dialer.tls().is_some()) {
        found.push(Finding::Fault(error.to_string()));
    }
    if crate::http::has_port_of_postgres(config) {
        let what = "PostgreSQL has this port, so no health check is answered: set another one";
        found.push(Finding::Hint(format!("http_listen: {what}")));
    }
    let postgres = &config.postgres;
    if !known {
        let what = format!(
            "{:?} names no address at which others reach PostgreSQL: set postgres.advertise, like \
             \"10.1.0.20:{}\"",
            postgres.listen_address, postgres.port
        );
        found.push(fault("postgres.listen_address", what));
    }
    for address in postgres.listens_on() {
        if let Some((host, port)) = address.split_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()) {
            let what = format!(
                "PostgreSQL cannot listen on {address:?}: expected {host:?}, and postgres.port = {port}"
            );
            found.push(fault("postgres.listen_address", what));
        }
    }
    for (index, node) in config.nodes.iter().enumerate() {
        if let Some(first) = config.nodes[..index].iter().find(|first| first.address == node.address) {
            let what =
                format!("nodes {} and {} have one address, {}: correct it", first.id, node.id, node.address);
            found.push(fault(&format!("nodes.{index}.address"), what));
        }
    }
    match server.refused(&postgres.parameters).await {
        Ok(refused) => found.extend(refused.into_iter().map(|(name, why)| {
            fault(
                &format!("postgres.parameters.{name}"),
                format!("PostgreSQL would not start with it: {why}"),
            )
        })),
        Err(error) => {
            found.push(Finding::Hint(format!("the parameters are not checked: {}", with_causes(&error))))
        }
    }
    // Storage that hangs must not hold up a reload. The status reports it.
    if let Some(repository) = config.repository() {
        match tokio::time::timeout(Duration::from_secs(5), Box::pin(server.check_backups(&repository))).await
        {
            Ok(checked) => found.extend(checked.err().map(|error| fault("backup", with_causes(&error)))),
            Err(_) => {
                found.push(Finding::Hint("[backup] is not checked: its storage does not answer".to_owned()))
            }
        }
    }
    if let Some(library) = server.missing_gate() {
        let what = format!(
            "PostgreSQL would not start without the gate, and there is no {}: install it with `regent-agent \
             build-gate`, or name its file",
            library.display()
        );
        found.push(fault("postgres.gate_library", what));
    }
    match server.directory().await {
        Ok(Directory::Foreign { what }) if !server.half_rewound() => {
            found.push(fault("postgres.data_dir", format!("it has {what}")))
        }
        Ok(Directory::Cluster(_)) => {
            found.extend(
                server.expect_given().err().map(|error| fault("postgres.data_dir", error.to_string())),
            );
            found.extend(server.expect_replaceable().err().map(|error| {
                let what =
                    format!("this instance works, but could not be copied again if that is needed: {error}");
                Finding::Hint(what)
            }));
            let obstacles = server.start_obstacles().await.into_iter();
            found.extend(obstacles.map(|why| Finding::Fault(format!("PostgreSQL would not start: {why}"))));
        }
        Ok(_) => {}
        Err(error) => found.push(fault("postgres.data_dir", with_causes(&error))),
    }
    found.extend(server.overruled().into_iter().map(Finding::Hint));
    found.extend(hints(config));
    found.extend(group(config).await.map(Finding::Hint));
    found
}

fn hints(config: &Config) -> Vec<Finding> {
    let mut hints = Vec::new();
    if lacks_password(config) {
        hints.push(format!("{}. Ignore this if they need no password", AgentError::NoPassword));
    }
    let postgres = &config.postgres;
    if !postgres.replication_certificates.is_empty()
        && !postgres.upstream_parameters.0.contains_key("sslcert")
    {
        hints.push(
            "postgres.replication_certificates: the other instances will ask this one for a certificate as well. \
             Set sslcert and sslkey in postgres.upstream_parameters"
                .into(),
        );
    }
    if postgres.upstream_parameters.0.contains_key("sslpassword") {
        hints.push(
            "postgres.upstream_parameters.sslpassword: other users of this machine can read it in the arguments of \
             programs. Use a key without a password, which only PostgreSQL's user can read"
                .into(),
        );
    }
    let quoted = |text: &str| text.len() > 1 && text.starts_with('"') && text.ends_with('"');
    if config.postgres.replication_password.as_ref().is_some_and(|password| quoted(&password.0)) {
        hints.push(
            "postgres.replication_password has quotes around it, and they are a part of the password".into(),
        );
    }
    if config.state_dir.starts_with("~") {
        hints.push("state_dir: `~` is an ordinary name here: write the whole path".into());
    }
    hints.extend(variables::strangers(std::env::vars_os().map(|(name, _)| name)));
    hints.into_iter().map(Finding::Hint).collect()
}

/// Whether the nodes lack the group. Nodes that cannot be reached tell nothing.
async fn group(config: &Config) -> Option<String> {
    match tokio::time::timeout(PATIENCE, adoption::ask_for_group(config)).await {
        Ok(Err(Error::NotFound { message })) => Some(format!(
            "{message}. Correct `group`, or create it with `regent group create {}`",
            config.group
        )),
        Ok(Err(Error::Refused { message })) => Some(message),
        _ => None,
    }
}

/// Refuses a name that a running agent uses, for example in a copied configuration. The witnesses would listen
/// to the new agent alone, and a primary of that name would lose its lease. Only an agent without a record
/// asks: any other has had the name before.
pub(crate) async fn expect_unused_name(config: &Config) -> Result<(), AgentError> {
    if heard(config).await.is_none() {
        return Ok(());
    }
    // The former agent may have ended a moment ago.
    tokio::time::sleep(SILENCE).await;
    match heard(config).await {
        Some(ago) if ago < SILENCE => {
            Err(AgentError::NameInUse { group: config.group.clone(), instance: config.instance.clone() })
        }
        _ => Ok(()),
    }
}

/// How long ago an agent of this name reported, if a node answers and knows.
async fn heard(config: &Config) -> Option<Duration> {
    let status = tokio::time::timeout(SILENCE, adoption::ask_for_group(config)).await.ok()?.ok()?;
    status.instances.iter().find(|one| one.name == config.instance)?.heard
}

/// Whether other instances may connect, but have no password to do so.
fn lacks_password(config: &Config) -> bool {
    let postgres = &config.postgres;
    !postgres.networks.is_empty()
        && postgres.replication_password.is_none()
        && !postgres.upstream_parameters.has_login()
        && !has_passfile(config)
}

/// Refuses an agent without TLS if its memory names nodes that have used it.
fn lacks_keys(config: &Config) -> Option<AgentError> {
    let memory = Tls::memory_in(&config.state_dir).filter(|_| config.dialer.tls().is_none());
    memory.map(AgentError::WithoutKeys)
}

/// Whether PostgreSQL's user has the file in which libpq looks for passwords.
fn has_passfile(config: &Config) -> bool {
    let run_as = config.server().ok().and_then(|settings| settings.run_as);
    let user = User::from_uid(run_as.map_or(Uid::effective(), |run_as| Uid::from_raw(run_as.uid)));
    user.ok().flatten().is_some_and(|user| user.dir.join(".pgpass").exists())
}

fn is_empty(dir: &Path) -> bool {
    std::fs::read_dir(dir).map_or(!dir.exists(), |mut entries| entries.next().is_none())
}

/// Whether the directory is on tmpfs, or will be when it is made.
fn in_memory(dir: &Path) -> bool {
    let there = dir.ancestors().find(|dir| dir.exists()).unwrap_or(Path::new("/"));
    // If the kernel does not tell, the lease file will.
    !statfs(there).is_ok_and(|system| system.filesystem_type() != TMPFS_MAGIC)
}

#[cfg(test)]
mod tests {
    use super::*;
    use regent_pki::{Authority, Names};
    use regent_proto::transport::Identity;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    fn config(dir: &Path, top: &str, postgres: &str) -> Config {
        let text = format!(
            "cluster = \"demo\"\ngroup = \"orders\"\ninstance = \"a\"\nregion = \"east\"\n\
             state_dir = \"{0}\"\nnodes = [{{ id = 1, address = \"127.0.0.1:1\" }}{top}]\n[postgres]\n\
             data_dir = \"{0}/data\"\nport = 5432\n{postgres}\n",
            dir.display()
        );
        let file = dir.join("agent.toml");
        std::fs::write(&file, text).unwrap();
        Config::load(&file).unwrap()
    }

    #[tokio::test]
    async fn what_would_not_work_is_found_before_the_start() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("data")).unwrap();
        std::fs::write(dir.path().join("data/notes"), "").unwrap();
        let config = config(
            dir.path(),
            ", { id = 2, address = \"http://127.0.0.1:1\" }",
            "listen_address = \"10.0.1.5:5432\"\nrun_dir = \"/dev/shm\"\n\
             gate_library = \"/nowhere/gate.so\"\nparameters = { max_conections = 150 }",
        );
        let found = check(config).await;
        let faults: Vec<&String> = found
            .iter()
            .filter_map(|finding| match finding {
                Finding::Fault(what) => Some(what),
                Finding::Refusal(what) => panic!("refused: {what}"),
                Finding::Hint(_) => None,
            })
            .collect();
        let expected = [
            "agent.toml:10: postgres.listen_address: PostgreSQL cannot listen on",
            "agent.toml:6: nodes.address: nodes 1 and 2 have one address",
            "agent.toml:13: postgres.parameters.max_conections: PostgreSQL would not start with it",
            "agent.toml:12: postgres.gate_library: PostgreSQL would not start without the gate",
            "agent.toml:8: postgres.data_dir: it has files",
        ];
        assert_eq!(faults.len(), expected.len(), "{faults:#?}");
        for (said, expected) in faults.iter().zip(expected) {
            assert!(said.contains(expected), "{expected}\nis not in\n{said}");
        }
    }

    #[test]
    fn what_the_start_refuses_is_said_at_once() {
        let dir = tempfile::tempdir().unwrap();
        // This user has no file of passwords.
        let postgres = "listen_address = \"10.0.1.5\"\nrun_dir = \"/proc\"\nrun_as = \"nobody\"\n\
                        networks = \"10.0.0.0/8\"";
        let refusals = |config: &Config| AgentError::from(prepare(config).unwrap_err()).to_string();
        let said = refusals(&config(dir.path(), "", postgres));
        assert!(said.contains("is not on tmpfs") && said.contains("there is no password"), "{said}");
        let meant = format!("{postgres}\nreplication_password = \"\"");
        let said = refusals(&config(dir.path(), "", &meant));
        assert!(!said.contains("there is no password"), "{said}");
        std::fs::create_dir(dir.path().join("data")).unwrap();
        std::fs::write(dir.path().join("data/PG_VERSION"), "15").unwrap();
        let said = refusals(&config(dir.path(), "", postgres));
        assert!(!said.contains("there is no password"), "a database that exists goes on: {said}");
        for (names, refused) in [("node/1\n", true), ("\n", false)] {
            std::fs::write(dir.path().join("tls-peers"), names).unwrap();
            let said = refusals(&config(dir.path(), "", postgres));
            assert_eq!(said.contains("this agent has used TLS, as "), refused, "{said}");
        }
    }

    /// The configuration of an agent for which TLS is optional. Its only node has used it before.
    fn with_tls(dir: &Path, node: &str) -> PathBuf {
        config(dir, "", "listen_address = \"10.0.1.5\"");
        let authority = Authority::init(&dir.join("pki"), "demo").unwrap();
        let identity: Identity = "spiffe://demo/agent/east/orders/a".parse().unwrap();
        let made = authority.issue(identity.holder, &Names::default(), time::Duration::days(30)).unwrap();
        let (ca, (cert, key)) = (authority.ca(), authority.files(&made.name));
        let keys = format!("tls = \"optional\"\ntls_ca = {ca:?}\ntls_cert = {cert:?}\ntls_key = {key:?}\n");
        let file = dir.join("agent.toml");
        let text = std::fs::read_to_string(&file).unwrap().replace("127.0.0.1:1\"", &format!("{node}\""));
        std::fs::write(&file, keys + &text).unwrap();
        std::fs::write(dir.join("tls-peers"), "node/1\n").unwrap();
        file
    }

    /// Any program could answer in its name.
    #[tokio::test]
    async fn a_node_that_has_used_tls_is_not_called_without_it() {
        let dir = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let config = Config::load(&with_tls(dir.path(), &address)).unwrap();
        let greetings = async {
            let (mut first_bytes, mut open) = ([0; 2], Vec::new());
            for byte in &mut first_bytes {
                let (mut stream, _) = listener.accept().await.unwrap();
                *byte = stream.read_u8().await.unwrap();
                stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
                open.push(stream);
            }
            first_bytes
        };
        tokio::select! {
            first_bytes = greetings => assert_eq!(first_bytes, [0x16; 2], "TLS begins with 0x16"),
            answer = adoption::ask_for_group(&config) => panic!("too early: {answer:?}"),
        }
    }

    #[test]
    fn an_agent_that_cannot_read_which_nodes_have_used_tls_does_not_start() {
        let dir = tempfile::tempdir().unwrap();
        let (file, memory) = (with_tls(dir.path(), "127.0.0.1:1"), dir.path().join("tls-peers"));
        std::fs::write(&memory, b"node/1\n\xff").unwrap();
        let refused = Config::load(&file).unwrap_err().to_string();
        assert!(refused.starts_with(&format!("cannot read {}", memory.display())), "{refused}");
    }

    #[tokio::test]
    async fn an_address_is_found_or_asked_for() {
        let dir = tempfile::tempdir().unwrap();
        // Only the loopback network leads to its node.
        let mut config = config(dir.path(), "", "listen_address = \"*\"");
        assert!(!advertised::complete(&mut config).await);
        assert_eq!(config.place().address, "*:5432");
        config.postgres.advertise = Some("10.0.1.5:5432".into());
        assert!(advertised::complete(&mut config).await);
    }
}
