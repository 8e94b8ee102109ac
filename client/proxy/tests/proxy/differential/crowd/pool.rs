//! The proxy and its servers, and the clients that make its pool run dry.

use super::super::client::Client;
use super::super::script::Message;
use super::steps::SEATS;
use super::{Failure, POOLED};
use crate::lab::*;
use crate::server::{LONG, PATIENCE, eventually, until};
use nix::sys::signal::Signal;
use regent_proxy::{Config, Proxy};
use std::time::{Duration, Instant};

/// `hold` during an outage.
pub const HOLD: Duration = Duration::from_millis(40);

pub struct Pool {
    pub lab: Lab,
    size: usize,
    holders: Vec<Client>,
    /// What the reloads have added to the configuration of the servers.
    lines: String,
    /// How many requests have got 57P03.
    pub timeouts: usize,
}

impl Pool {
    pub fn new(lab: Lab) -> Pool {
        Pool { lab, size: SEATS, holders: Vec::new(), lines: String::new(), timeouts: 0 }
    }

    /// With a new proxy and new backends, a seed does not depend on those before it.
    pub async fn reset(&mut self) {
        self.lab.servers[0].lease().open_until(1, until(LONG));
        self.holders.clear();
        self.size = SEATS;
        self.lab.proxy = Proxy::start(self.config(PATIENCE / 2)).unwrap();
        for server in 0..self.lab.servers.len() {
            let sql = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'raw'";
            self.lab.admin(server, sql).await;
        }
        if !std::mem::take(&mut self.lines).is_empty() {
            self.reload("").await;
        }
        self.lab.introduce(&self.lab.proxy).await;
    }

    fn config(&self, hold: Duration) -> Config {
        config(&format!("pool_size = {}", self.size), &format!("hold = '{}ms'", hold.as_millis()))
    }

    pub fn set_hold(&mut self, hold: Duration) {
        let config = self.config(hold);
        self.lab.proxy.reload(config).unwrap();
    }

    pub async fn resize(&mut self, size: usize) {
        self.size = size;
        self.set_hold(PATIENCE / 2);
        eventually("the pool has its size", async || [0, size].contains(&self.count("size"))).await;
    }

    /// The postmaster has signaled all backends once a new one has the new configuration.
    pub async fn reload(&mut self, line: &str) {
        const LOADED: &str = "extract(epoch FROM pg_conf_load_time())";
        if !line.is_empty() {
            self.lines += &format!("{line}\n");
        }
        for (index, server) in self.lab.servers.iter().enumerate() {
            let before = self.lab.admin(index, &format!("SELECT {LOADED}")).await;
            std::fs::write(server.dir.path().join("data/postgresql.auto.conf"), &self.lines).unwrap();
            server.signal(Signal::SIGHUP);
            self.lab.until(index, &format!("{LOADED} <> '{before}'")).await;
        }
    }

    /// A field of the status of the primary's pool.
    pub fn count(&self, field: &str) -> usize {
        let status = self.lab.proxy.status();
        status["groups"][0]["instances"][0]["pools"][0][field].as_u64().unwrap_or(0) as usize
    }

    /// Takes every free connection. Returns whether no other session has one.
    pub async fn drain(&mut self) -> bool {
        while self.holders.len() < self.size && self.count("active") < self.size {
            let mut holder = Client::connect(self.lab.port(STRONG), POOLED).await;
            assert_eq!(holder.ask(&[Message::Query("BEGIN".to_owned())]).await.status, Some('T'));
            self.holders.push(holder);
        }
        self.holders.len() == self.size
    }

    pub async fn refill(&mut self) {
        self.set_hold(PATIENCE / 2);
        for mut holder in self.holders.drain(..) {
            assert_eq!(holder.ask(&[Message::Query("ROLLBACK".to_owned())]).await.status, Some('I'));
        }
    }
}

/// Like `eventually`, with a failure that can be reduced.
pub async fn soon(rule: &str, mut holds: impl AsyncFnMut() -> bool) -> Result<(), Failure> {
    let give_up = Instant::now() + PATIENCE;
    while !holds().await {
        if Instant::now() > give_up {
            return Err(Failure::new(rule, format!("not within {PATIENCE:?}")));
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    Ok(())
}
