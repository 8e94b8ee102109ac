//! Agents and proxies for groups that form a union.

use std::fmt::Write;
use std::time::Duration;

use regent_client::{GroupName, InstanceName, RegionName};
use regent_pki::Names;
use regent_proto::transport::{Holder, TlsFiles};

use super::groups::{Group, Member};
use super::proxy::{MoreKeys, Proxy};
use super::services::ServiceId;
use super::topology::REGIONS;
use super::{Cluster, config};

/// Commit timestamps measure replication lag. Autovacuum has to keep up with a shortened retention.
const PARAMETERS: &str =
    "[postgres.parameters]\ntrack_commit_timestamp = \"on\"\nautovacuum_naptime = \"10s\"\n";

/// How a region logs in at the others.
#[derive(Clone, Copy, Debug)]
pub enum LinkLogin {
    Password,
    Certificate,
}

impl Cluster {
    /// Starts an agent of `group`, which can reach the instances of all `groups`.
    pub(crate) fn add_linked_agent(
        &mut self,
        groups: &[Group],
        group: &Group,
        member: &Member,
        login: LinkLogin,
    ) -> anyhow::Result<ServiceId> {
        let holder = Holder::Agent {
            region: RegionName::new(REGIONS[member.region])?,
            group: GroupName::new(group.name.as_str())?,
            instance: InstanceName::new(member.name.as_str())?,
        };
        let names =
            Names { hosts: vec![member.address().ip().to_string()], common_name: Some(member.name.clone()) };
        let tls = self.certificates.issue_another(holder, &names)?;
        let keys = login.keys(&tls);
        let mut text =
            self.agent_config(group, member, &config::keys_of(tls)).replace("[postgres.parameters]\n", &keys);
        for other in groups {
            for instance in &other.members {
                writeln!(
                    text,
                    "\"{}/{}\" = \"{}\"",
                    other.name, instance.name, instance.addresses[member.region]
                )?;
            }
        }
        self.add_agent(member, &text)
    }

    /// See [`Relays::set_tick`](crate::wan::relays::Relays::set_tick).
    pub fn set_link_tick(&self, tick: Duration) -> anyhow::Result<()> {
        self.network.relays("a tick for links").map(|relays| relays.set_tick(tick))
    }

    /// The address `strong` of the result leads to the nearest healthy region.
    pub async fn add_union_proxy(
        &mut self,
        union: &str,
        groups: &[Group],
        region: usize,
    ) -> anyhow::Result<Proxy> {
        let local = self.free_address(region)?;
        let table = format!("[[unions]]\nname = \"{union}\"\nlocal = \"{local}\"\n");
        self.launch_proxy(groups, &table, region, local, MoreKeys::default()).await
    }
}

impl LinkLogin {
    /// The end of the table `postgres`, and the beginning of its parameters.
    fn keys(self, TlsFiles { ca, cert, key, .. }: &TlsFiles) -> String {
        match self {
            LinkLogin::Password => format!("link_password = \"demo\"\n{PARAMETERS}"),
            LinkLogin::Certificate => format!(
                "link_certificates = [\"/^shop-\"]\n\
                 link_parameters = {{ sslmode = \"verify-ca\", sslrootcert = {ca:?}, sslcert = {cert:?}, sslkey = {key:?} }}\n\
                 {PARAMETERS}ssl = \"on\"\nssl_ca_file = {ca:?}\nssl_cert_file = {cert:?}\nssl_key_file = {key:?}\n"
            ),
        }
    }
}
