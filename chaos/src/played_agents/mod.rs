//! Plays the agents of one region in one process, each with a model PostgreSQL. `bench fleet` needs more agents
//! than there can be PostgreSQL servers on one machine.
//!
//! These parts are real: the decisions of each agent (`regent_core::agent`), its clock, its messages, its
//! certificate, and its streams to the nodes. Without TLS, several agents may share their streams.
//!
//! These parts are played:
//! - **PostgreSQL.** It does what it is told, has no data, and never fails. Each task takes as long as with a
//!   real server; a promotion takes 60 ms.
//! - **The lease file and the durable record.** Both are in memory, so an agent never waits for a disk. No
//!   agent starts a second time.
//!
//! The process runs until it is killed. [`record`] has the leases that its instances held.

mod agent;
mod connected;
pub mod record;
mod stream;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use regent_core::agent::Identity;
use regent_core::ids::{GroupName, InstanceName, RegionName};
use regent_core::log::command::Instance;
use regent_core::log::tags::Tags;
use regent_core::time::Time;
use regent_pki::Authority;
use regent_proto::transport::{Dialer, Tls, TlsFiles, TlsMode};

use crate::clock::now_ns;
use agent::PlayedAgent;
use connected::ConnectedAgents;
use record::Record;

/// How often the number of renewals is recorded.
const COUNTED: Duration = Duration::from_secs(1);

#[derive(clap::Args)]
pub struct Args {
    /// The region of the instances
    #[arg(long)]
    pub region: RegionName,
    /// The number of groups. Each has one instance in this region
    #[arg(long)]
    pub groups: u32,
    /// The address of each node as this region reaches it, in the order of their ids
    #[arg(long, value_delimiter = ',')]
    pub nodes: Vec<String>,
    /// The file for the leases
    #[arg(long)]
    pub record: PathBuf,
    /// How many agents share a stream to each node. With TLS, a node accepts only one
    #[arg(long)]
    pub share: usize,
    /// The directory of the authority that has made a certificate for each agent. Without it, there is no TLS
    #[arg(long)]
    pub authority: Option<PathBuf>,
}

impl Args {
    /// The command line of a process with these arguments.
    pub fn words(&self) -> Vec<String> {
        let Args { region, groups, nodes, record, share, authority } = self;
        let record = record.display().to_string();
        let values = [region.to_string(), groups.to_string(), nodes.join(","), record, share.to_string()];
        let flags = ["--region", "--groups", "--nodes", "--record", "--share"].into_iter().zip(values);
        let authority = authority.iter().map(|dir| ("--authority", dir.display().to_string()));
        let flags = flags.chain(authority).flat_map(|(flag, value)| [flag.to_owned(), value]);
        ["play-agents".to_owned()].into_iter().chain(flags).collect()
    }
}

/// The name of the group with this number. The first is 0.
pub fn group(number: u32) -> anyhow::Result<GroupName> {
    Ok(GroupName::new(format!("group-{number}"))?)
}

/// The name of the instance that each group has in a region.
pub fn instance(region: &str) -> anyhow::Result<InstanceName> {
    Ok(InstanceName::new(region)?)
}

/// Plays the agents. Returns only if it cannot begin.
pub fn run(args: &Args) -> anyhow::Result<bool> {
    // Real agents have machines of their own, where no node keeps them from the CPU. Without the permission, the
    // nodes cannot raise their priority either.
    // SAFETY: takes no pointer.
    unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, -20) };
    // One thread: the nodes need the other processors.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let record = Arc::new(Record::create(&args.record)?);
        let authority = args.authority.as_deref().map(Authority::open).transpose()?;
        let numbers: Vec<u32> = (0..args.groups).collect();
        for numbers in numbers.chunks(args.share) {
            tokio::spawn(start(args, numbers, authority.as_ref(), &record)?.run());
        }
        loop {
            tokio::time::sleep(COUNTED).await;
            record.count_renewals();
        }
    })
}

/// Starts the agents of the groups with these numbers. They share their streams, and the certificate of the first.
fn start(
    args: &Args,
    numbers: &[u32],
    authority: Option<&Authority>,
    record: &Arc<Record>,
) -> anyhow::Result<ConnectedAgents> {
    let (mut agents, mut shown) = (BTreeMap::new(), None);
    for number in numbers {
        let (group, instance) = (group(*number)?, instance(args.region.as_str())?);
        if let Some(authority) = authority.filter(|_| shown.is_none()) {
            shown = Some(certificate(authority, &group, &instance)?);
        }
        // Only messages name the address. No process connects to it.
        let address = format!("{group}.{instance}.test:5432");
        let at = Instance { region: args.region.clone(), address, tags: Tags::default() };
        let me = Identity { group: group.clone(), instance, at };
        agents.insert(group, PlayedAgent::new(me, *number, record.clone(), now()));
    }
    ConnectedAgents::start(agents, &args.nodes, &Dialer::new(shown))
}

fn certificate(authority: &Authority, group: &GroupName, instance: &InstanceName) -> anyhow::Result<Tls> {
    let (cert, key) = authority.files(&format!("agent.{group}.{instance}"));
    let (mode, ca, revoked) = (TlsMode::Required, authority.ca(), Some(authority.revoked()));
    Ok(Tls::load(TlsFiles { mode, ca, cert, key, revoked })?)
}

/// The time on the clock of all decisions.
fn now() -> Time {
    Time(now_ns())
}
