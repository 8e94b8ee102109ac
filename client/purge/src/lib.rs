//! `regent-purge` turns commits into cache tags, and purges each at least once.
//!
//! `session` streams a logical slot from the primary, [`decide::schedule`] says when a tag is due, and `cache` delivers
//! it through an `api`.
//!
//! The purger stores nothing, and its slot is temporary. Every new slot begins with a purge of all tables, which covers
//! whatever a crash, a failover or a lost connection has hidden, including commits that the failover lost. A permanent
//! slot would spare that purge after a restart, but it would retain WAL while the purger is down, and forever on a
//! former primary.

mod api;
mod cache;
mod check;
mod config;
mod database;
pub mod decide;
mod discovery;
mod http;
mod session;
mod source;
mod wire;

pub use config::Config;
pub use database::setup_sql;

use api::Api;
use cache::Cache;
use decide::survey::Survey;
use decide::tags::Tags;
use regent_client::Tls;
use regent_config::Problems;
use regent_daemon::tls::Connector;
use regent_daemon::{Daemon, Finding, Nodes, Task, now, spawn};
use regent_proto::transport::warn_rarely;
use regent_runtime::lock::Lock;
use source::Sources;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Runs or checks the purger. It is neither async nor generic, so `main.rs` compiles none of it again.
pub fn run(file: &Path, is_check: bool) -> ExitCode {
    regent_daemon::run::<Purger>(file, is_check)
}

#[derive(Clone, Default, PartialEq, Eq)]
enum Role {
    #[default]
    Starting,
    Active,
    Spare,
    Disconnected(String),
}

#[derive(Clone, Default)]
struct Progress {
    role: Role,
    everything: Tags,
    survey: Survey,
    commits: u64,
    full_purges: u64,
    slot_lag_bytes: u64,
    replay_wait: Duration,
}

impl Progress {
    fn activate(&mut self, everything: Tags) {
        self.role = Role::Active;
        self.everything = everything;
        self.full_purges += 1;
    }
}

/// What the tasks of a purger share.
pub struct Shared {
    config: Mutex<Arc<Config>>,
    tls: Option<Tls>,
    /// Locked before `caches`.
    sources: Mutex<Sources>,
    caches: Mutex<BTreeMap<String, Arc<Cache>>>,
}

impl Shared {
    fn config(&self) -> Arc<Config> {
        self.config.locked().clone()
    }

    fn purge(&self, tags: &Tags) {
        self.caches.locked().values().for_each(|cache| cache.purge(tags));
    }

    /// An optional purge must not use up a quota.
    fn purge_where_free(&self, tags: &Tags) {
        for entry in &self.config().caches {
            let is_free = entry.kind == config::Kind::Varnish && entry.requests_per_minute.is_none();
            if is_free && let Some(cache) = self.caches.locked().get(&entry.url.to_string()) {
                cache.purge(tags);
            }
        }
    }

    fn count_caches(&self, condition: fn(&cache::State) -> bool) -> usize {
        self.caches.locked().values().filter(|cache| condition(&cache.state.locked())).count()
    }

    /// A cache that stays keeps its outbox. A new one may hold anything.
    fn deliver_to(&self, apis: Vec<Api>) -> Vec<Task> {
        let mut everything = Tags::default();
        self.sources().iter().for_each(|source| everything.merge(&source.progress.locked().everything));
        let mut caches = self.caches.locked();
        caches.retain(|name, _| apis.iter().any(|api| api.name == *name));
        let tasks = apis.into_iter().map(|api| {
            let cache = caches.entry(api.name.clone()).or_insert_with(|| {
                let cache = Cache::default();
                cache.purge(&everything);
                Arc::new(cache)
            });
            spawn("cache", cache.clone().deliver(api))
        });
        tasks.collect()
    }
}

/// A running purger. Dropping it closes its connections.
pub struct Purger {
    shared: Arc<Shared>,
    /// A reload replaces these, and keeps the sessions.
    tasks: Vec<Task>,
}

impl Drop for Purger {
    fn drop(&mut self) {
        *self.shared.sources.locked() = Sources::default();
    }
}

impl Daemon for Purger {
    const PROGRAM: &'static str = "regent-purge";
    const HTTP_PORT: u16 = 6481;
    type Source = Path;
    type Config = Config;
    type Site = Shared;

    fn load(file: &Path) -> Result<Config, Problems> {
        let config = Config::load(file)?;
        Connector::load(&config.upstream_parameters)
            .map_err(|why| config.places.problem("upstream_parameters.sslrootcert", why))?;
        Ok(config)
    }

    async fn check(config: Config, nodes: Nodes) -> Result<Vec<Finding>, Problems> {
        check::check(&config, &nodes).await
    }

    fn start(config: Config, nodes: Nodes) -> Result<Purger, Problems> {
        let shared = Arc::new(Shared {
            config: Mutex::new(Arc::new(config.clone())),
            tls: nodes.tls.clone(),
            sources: Mutex::default(),
            caches: Mutex::default(),
        });
        shared.observe_members(config.group.as_slice(), (0, 0), now());
        let mut purger = Purger { shared, tasks: Vec::new() };
        purger.reload(config, nodes)?;
        Ok(purger)
    }

    fn reload(&mut self, config: Config, nodes: Nodes) -> Result<(), Problems> {
        let shared = self.shared.clone();
        let old = shared.config();
        if (&old.group, &old.union, &old.database, old.settle())
            != (&config.group, &config.union, &config.database, config.settle())
        {
            return Err(config
                .places
                .problem("", "a change of group, union, database or settle needs a restart")
                .into());
        }
        self.tasks = shared.deliver_to(Api::load_all(&config)?);
        *shared.config.locked() = Arc::new(config.clone());
        self.tasks.extend(nodes.follow(
            old.group.as_slice(),
            old.union.as_slice(),
            move |overview, unions, asked| {
                let mut groups = config.group.as_slice().to_vec();
                if let Some(routes) = unions.values().next() {
                    groups = discovery::members(routes);
                    shared.observe_members(&groups, (routes.id, routes.revision.0), now());
                }
                for group in &groups {
                    match discovery::view(&overview, group, asked, &config) {
                        Ok(view) => shared.observe(group, view),
                        Err(why) => warn_rarely(format!("group {group}: {why}")),
                    }
                }
            },
        ));
        Ok(())
    }

    fn site(&self) -> Arc<Shared> {
        self.shared.clone()
    }
}
