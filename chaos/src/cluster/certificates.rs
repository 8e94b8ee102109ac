//! The certificates of a run, and how processes and clients use them.
//!
//! Usually everything uses TLS. A run can begin without it, and move over later.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Mutex;

use regent_client::{Client, Options};
use regent_core::ids::{GroupName, InstanceName, NodeId, RegionName};
use regent_pki::{Authority, Names};
use regent_proto::lock::Lock;
use regent_proto::transport::{Dialer, Holder, Tls, TlsFiles, TlsMode};

use super::Cluster;
use super::config::CLUSTER;
use super::run_dir::{RunDir, User, give};
use super::running::Process;
use super::topology::{GROUP, REGIONS, instance};

/// Longer than any run.
const LASTS: time::Duration = time::Duration::days(365);
/// The name of the harness as a person.
const HARNESS: &str = "harness";

/// The holder of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caller {
    Node(usize),
    Agent(usize),
    /// The agent of an instance that does not exist.
    UnknownAgent,
    Reader,
    Admin,
}

impl Caller {
    /// The instance of [`Caller::UnknownAgent`], in the first region.
    pub const UNKNOWN_INSTANCE: &str = "nobody";

    fn holder(self, node_regions: &[&str]) -> anyhow::Result<Holder> {
        let agent = |region: usize, instance: String| {
            let (region, group) = (RegionName::new(REGIONS[region])?, GroupName::new(GROUP)?);
            anyhow::Ok(Holder::Agent { region, group, instance: InstanceName::new(instance)? })
        };
        Ok(match self {
            Caller::Node(region) => {
                Holder::Node { region: RegionName::new(node_regions[region])?, id: NodeId(region as u64 + 1) }
            }
            Caller::Agent(region) => agent(region, instance(region))?,
            Caller::UnknownAgent => agent(0, Caller::UNKNOWN_INSTANCE.to_owned())?,
            Caller::Reader => Holder::Reader(HARNESS.parse()?),
            Caller::Admin => Holder::Admin(HARNESS.parse()?),
        })
    }

    /// The name of the files.
    fn name(self) -> String {
        match self {
            Caller::Node(region) => format!("node.{}", region + 1),
            Caller::Agent(region) => format!("agent.{GROUP}.{}", instance(region)),
            Caller::UnknownAgent => format!("agent.{GROUP}.{}", Caller::UNKNOWN_INSTANCE),
            Caller::Reader => format!("reader.{HARNESS}"),
            Caller::Admin => format!("admin.{HARNESS}"),
        }
    }
}

pub struct Certificates {
    dir: PathBuf,
    authority: Authority,
    /// The account of the processes, if it is not the present one.
    owner: Option<User>,
    token: String,
    /// Those that the harness has shown already. Clients that share one do not read its files each for itself.
    shown: Mutex<Vec<(Caller, TlsMode, Tls)>>,
}

impl Certificates {
    /// Makes a certificate for each node, each agent, and each role of a client, and a token for HTTP. Nodes and
    /// agents have the address of their region as their host.
    pub fn issue(
        run: &RunDir,
        nodes: &[SocketAddr],
        node_regions: &[&str],
        instances: usize,
    ) -> anyhow::Result<Certificates> {
        let dir = run.secrets();
        let (authority, owner) = (Authority::init(&dir, CLUSTER)?, run.user().cloned());
        let token = format!("{:032x}", rand::random::<u128>());
        let certificates = Certificates { dir, authority, owner, token, shown: Mutex::default() };
        std::fs::write(certificates.token_file(), &certificates.token)?;
        let processes = (0..nodes.len()).map(Caller::Node).chain((0..instances).map(Caller::Agent));
        for caller in processes.chain([Caller::UnknownAgent, Caller::Reader, Caller::Admin]) {
            let hosts = match caller {
                Caller::Node(region) | Caller::Agent(region) => vec![nodes[region].ip().to_string()],
                _ => Vec::new(),
            };
            certificates.authority.issue(
                caller.holder(node_regions)?,
                &Names { hosts, common_name: None },
                LASTS,
            )?;
        }
        certificates.give_to_owner()?;
        Ok(certificates)
    }

    /// Gives new certificates and keys to all nodes and agents. The former ones are still valid.
    pub fn replace(&self) -> anyhow::Result<()> {
        for name in self.processes()? {
            self.authority.renew(&name, LASTS, true)?;
        }
        self.give_to_owner()
    }

    /// Revokes the certificates that were replaced. All processes read the list at the same time.
    pub fn revoke_replaced(&self) -> anyhow::Result<()> {
        for name in self.processes()? {
            self.authority.revoke(&name, true)?;
        }
        self.give_to_owner()
    }

    /// The names of the files of all nodes and agents.
    fn processes(&self) -> anyhow::Result<BTreeSet<String>> {
        let names = self.authority.list()?.into_iter().map(|issued| issued.name);
        Ok(names.filter(|name| name.starts_with("node.") || name.starts_with("agent.")).collect())
    }

    fn give_to_owner(&self) -> anyhow::Result<()> {
        for entry in std::fs::read_dir(&self.dir)? {
            give(&entry?.path(), self.owner.as_ref())?;
        }
        Ok(give(&self.dir, self.owner.as_ref())?)
    }

    /// Makes one more certificate, for the agent of another group or instance.
    pub fn issue_agent(
        &self,
        region: RegionName,
        group: GroupName,
        instance: InstanceName,
    ) -> anyhow::Result<TlsFiles> {
        self.issue_another(Holder::Agent { region, group, instance }, &Names::default())
    }

    /// The same for a service that reads the status, and serves clients at `host`.
    pub(super) fn issue_reader(&self, name: &str, host: IpAddr) -> anyhow::Result<TlsFiles> {
        let names = Names { hosts: vec![host.to_string()], common_name: None };
        self.issue_another(Holder::Reader(name.parse()?), &names)
    }

    pub(super) fn issue_another(&self, holder: Holder, names: &Names) -> anyhow::Result<TlsFiles> {
        let made = self.authority.issue(holder, names, LASTS)?;
        let files = self.files_of(&made.name, TlsMode::Required);
        give(&files.cert, self.owner.as_ref())?;
        give(&files.key, self.owner.as_ref())?;
        Ok(files)
    }

    /// The token of browsers and scrapers.
    pub fn token(&self) -> &str {
        &self.token
    }

    pub fn token_file(&self) -> PathBuf {
        self.dir.join("token")
    }

    /// The directory of the authority.
    pub fn directory(&self) -> PathBuf {
        self.dir.clone()
    }

    pub(super) fn files(&self, caller: Caller, mode: TlsMode) -> TlsFiles {
        self.files_of(&caller.name(), mode)
    }

    fn files_of(&self, name: &str, mode: TlsMode) -> TlsFiles {
        let (cert, key) = self.authority.files(name);
        TlsFiles { mode, ca: self.authority.ca(), cert, key, revoked: Some(self.authority.revoked()) }
    }

    fn show(&self, caller: Caller, mode: TlsMode) -> anyhow::Result<Tls> {
        let mut shown = self.shown.locked();
        if let Some((_, _, tls)) = shown.iter().find(|(who, how, _)| (*who, *how) == (caller, mode)) {
            return Ok(tls.clone());
        }
        let tls = Tls::load(self.files(caller, mode))?;
        shown.push((caller, mode, tls.clone()));
        Ok(tls)
    }
}

impl Cluster {
    pub fn certificates(&self) -> &Certificates {
        &self.certificates
    }

    /// Changes how a region's node or agent uses TLS, from its next start on. `None`: not at all.
    pub fn set_tls(&mut self, region: usize, which: Process, mode: Option<TlsMode>) -> anyhow::Result<()> {
        self.regions[region].tls[which as usize] = mode;
        self.write_config(region)
    }

    /// The same for the clients of the harness, from now on.
    pub fn set_tls_of_clients(&mut self, mode: Option<TlsMode>) {
        self.tls_of_clients = mode;
    }

    /// Whether the clients of the harness use TLS.
    pub fn uses_tls(&self) -> bool {
        self.tls_of_clients.is_some()
    }

    /// Opens connections with the certificate of this caller.
    pub fn dialer(&self, caller: Caller) -> anyhow::Result<Dialer> {
        let tls = self.tls_of_clients.map(|mode| self.certificates.show(caller, mode)).transpose()?;
        Ok(Dialer::new(tls))
    }

    pub fn client(
        &self,
        caller: Caller,
        nodes: impl IntoIterator<Item = SocketAddr>,
        options: Options,
    ) -> anyhow::Result<Client> {
        client(&self.dialer(caller)?, nodes, options)
    }

    /// The variables with which `regent` calls all nodes as an admin.
    pub fn variables_of_admin(&self) -> Vec<(&'static str, String)> {
        let nodes: Vec<String> = (0..self.regions()).map(|region| self.node(region).to_string()).collect();
        let mut variables = vec![("REGENT_ENDPOINTS", nodes.join(","))];
        if let Some(mode) = self.tls_of_clients {
            let TlsFiles { ca, cert, key, .. } = self.certificates.files(Caller::Admin, mode);
            let files = [("REGENT_TLS_CA", ca), ("REGENT_TLS_CERT", cert), ("REGENT_TLS_KEY", key)];
            variables.extend(files.map(|(name, path)| (name, path.display().to_string())));
            if mode == TlsMode::Optional {
                variables.push(("REGENT_TLS", "optional".to_owned()));
            }
        }
        variables
    }

    /// The command `regent`, with these variables.
    pub fn regent(&self) -> Command {
        let mut command = Command::new(self.run.program("regent"));
        command.envs(self.variables_of_admin());
        command
    }
}

/// A client that shows the certificate of the dialer.
pub fn client(
    dialer: &Dialer,
    nodes: impl IntoIterator<Item = SocketAddr>,
    options: Options,
) -> anyhow::Result<Client> {
    let nodes = nodes.into_iter().map(|node| node.to_string());
    Ok(match dialer.tls() {
        Some(tls) => Client::with_tls(nodes, options, tls.clone())?,
        None => Client::with_options(nodes, options)?,
    })
}
