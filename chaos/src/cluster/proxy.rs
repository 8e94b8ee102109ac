//! `regent-proxy` in a region. A cluster has no proxy until one is added.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::groups::Group;
use super::services::{Service, ServiceId};
use super::topology::REGIONS;
use super::{Cluster, config, http, processes};
use crate::wait::Wait;

/// Of the role `regent_proxy`.
pub(super) const PASSWORD: &str = "demo-proxy";
const READY: Wait = Wait::up_to(Duration::from_secs(30)).every_ms(20);

#[derive(Clone, Copy, Debug)]
pub struct Proxy {
    pub region: usize,
    pub service: ServiceId,
    pub strong: SocketAddr,
    pub http: SocketAddr,
}

/// Further lines of a proxy's configuration file.
#[derive(Default)]
pub(super) struct MoreKeys {
    pub top: String,
    pub group: String,
}

impl Cluster {
    /// Starts a proxy for the first group, and waits until it has found the primary.
    pub async fn add_proxy(&mut self, region: usize) -> anyhow::Result<Proxy> {
        self.add_proxy_for(&self.first_group(), region).await
    }

    pub async fn add_proxy_for(&mut self, group: &Group, region: usize) -> anyhow::Result<Proxy> {
        self.start_proxy(group, region, self.free_address(region)?, MoreKeys::default()).await
    }

    pub(super) async fn start_proxy(
        &mut self,
        group: &Group,
        region: usize,
        strong: SocketAddr,
        keys: MoreKeys,
    ) -> anyhow::Result<Proxy> {
        let table = config::group_table(group, strong);
        self.launch_proxy(std::slice::from_ref(group), &table, region, strong, keys).await
    }

    /// `table` is the part of the configuration that says what the proxy serves.
    pub(super) async fn launch_proxy(
        &mut self,
        groups: &[Group],
        table: &str,
        region: usize,
        strong: SocketAddr,
        mut keys: MoreKeys,
    ) -> anyhow::Result<Proxy> {
        self.run.add_program(&self.programs, "regent-proxy")?;
        let program = self.run.program_of(region, "regent-proxy");
        for group in groups {
            self.create_proxy_role(group, &program).await?;
        }
        let name = format!("proxy-{}", self.services.len() + 1);
        let http = self.free_address(region)?;
        let mut variables =
            vec![("REGENT_PASSWORD", PASSWORD.to_owned()), ("REGENT_HTTP_LISTEN", http.to_string())];
        variables.push(("STATE_DIRECTORY", self.run.region(region).join(&name).display().to_string()));
        if self.uses_tls() {
            variables.push(("REGENT_HTTP_TOKEN_FILE", self.certificates.token_file().display().to_string()));
            keys.top += &config::keys_of(self.certificates.issue_reader(&name, strong.ip())?);
        }
        let file = self.run.region(region).join(format!("{name}.toml"));
        let location = self.location(region, groups.iter().flat_map(|group| &group.members));
        fs::write(&file, self.proxy_config(&name, &location, table, &keys))?;
        let args = vec!["--config".to_owned(), file.display().to_string()];
        let service = self.add_service(Service { region, name, program, args, variables })?;
        READY
            .until_true(&format!("the proxy in {} finds the primary", REGIONS[region]), async || {
                self.check_alive()?;
                Ok(matches!(http::ask(http, "GET", "/healthz").await, Ok((200, _))))
            })
            .await?;
        Ok(Proxy { region, service, strong, http })
    }

    pub async fn drop_proxy_role(&self, group: &Group) -> anyhow::Result<()> {
        if !self.on_primary(group, "SELECT to_regrole('regent_proxy')").await?.is_empty() {
            let sql = "DROP SCHEMA IF EXISTS regent_proxy CASCADE; DROP OWNED BY regent_proxy; DROP ROLE regent_proxy";
            self.on_primary(group, sql).await?;
        }
        Ok(())
    }

    pub(super) async fn create_proxy_role(&self, group: &Group, program: &Path) -> anyhow::Result<()> {
        if self.on_primary(group, "SELECT to_regrole('regent_proxy')").await?.is_empty() {
            let mut command = Command::new(program);
            command.arg("--print-sql").env_clear().env("REGENT_PASSWORD", PASSWORD);
            self.on_primary(group, &processes::output(&mut command, "regent-proxy --print-sql")?).await?;
        }
        Ok(())
    }
}
