//! A real PgBouncer in one region, with the settings of `docs/clients.md`.

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context;
use tokio::net::TcpStream;

use super::Cluster;
use super::services::{Service, ServiceId};
use crate::wait::Wait;
use crate::workload::Account;

#[derive(Clone, Copy, Debug)]
pub struct PgBouncer {
    pub service: ServiceId,
    pub address: SocketAddr,
}

/// It does from version 1.21 on.
pub fn keeps_prepared_statements() -> bool {
    let Ok(output) = std::process::Command::new("pgbouncer").arg("--version").output() else { return false };
    String::from_utf8_lossy(&output.stdout).split('.').nth(1).and_then(|minor| minor.parse().ok()) >= Some(21)
}

impl Cluster {
    /// Starts a PgBouncer in front of `server`, and waits until it listens.
    pub async fn add_pgbouncer(
        &mut self,
        region: usize,
        server: SocketAddr,
        pool_mode: &str,
        account: &Account,
    ) -> anyhow::Result<PgBouncer> {
        let name = format!("pgbouncer-{}", self.services.len() + 1);
        let address = self.free_address(region)?;
        let dir = self.run.region(region);
        let Account { user, database, .. } = account;
        let query = format!("SELECT rolpassword FROM pg_authid WHERE rolname = '{user}'");
        let verifier = self.on_primary(&self.first_group(), &query).await?;
        fs::write(dir.join(format!("{name}.users")), format!("\"{user}\" \"{verifier}\"\n"))?;
        let size = self.pool_size.unwrap_or(1000);
        let statements = if keeps_prepared_statements() { "max_prepared_statements = 200\n" } else { "" };
        let config = format!(
            "[databases]\n{database} = host={} port={}\n\n[pgbouncer]\nlisten_addr = {}\nlisten_port = {}\n\
             unix_socket_dir =\nauth_type = scram-sha-256\nauth_file = {name}.users\npool_mode = {pool_mode}\n\
             max_client_conn = 3000\ndefault_pool_size = {size}\n{statements}server_login_retry = 0.2\nserver_connect_timeout = 2\n",
            server.ip(),
            server.port(),
            address.ip(),
            address.port(),
        );
        let file = format!("{name}.ini");
        fs::write(dir.join(&file), config)?;
        let service =
            Service { region, name, program: "pgbouncer".into(), args: vec![file], variables: Vec::new() };
        let service =
            self.add_service(service).context("PgBouncer is needed: install the package pgbouncer")?;
        Wait::up_to(Duration::from_secs(30))
            .until_true("PgBouncer listens", async || {
                self.check_alive()?;
                Ok(TcpStream::connect(address).await.is_ok())
            })
            .await?;
        Ok(PgBouncer { service, address })
    }
}
