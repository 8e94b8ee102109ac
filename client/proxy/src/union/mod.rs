//! The proxy in front of a union. Each region is an ordinary [`Group`], and the core's [`Regions`] says which of them a
//! port leads to. `probe` feeds it with tokens, and `seat` moves a session.

pub(crate) mod check;
mod probe;
mod reserve;
mod seat;

pub(crate) use reserve::Reserve;
pub(crate) use seat::Seat;

use crate::config::{Config, UnionConfig};
use crate::control::Instance;
use crate::group::{Group, Section, TICK};
use crate::{Shared, discovery, now, statistics};
use regent_client::{GroupName, UnionName, UnionRoutes};
use regent_daemon::{NoRoutes, Task};
use regent_proto::transport::warn_rarely;
use regent_proxy_core::topology::Name;
use regent_proxy_core::union::{Listing, Membership, Port, Regions};
use regent_runtime::lock::Lock;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

const DISCOVERY_INTERVAL: Duration = Duration::from_millis(500);

struct Member {
    group: Arc<Group>,
    /// Why its probe does not work.
    problem: Option<String>,
    _tasks: Vec<Task>,
}

pub(crate) struct Union {
    pub name: UnionName,
    shared: Arc<Shared>,
    /// Its place in the configuration.
    index: usize,
    /// Has no instances. Clients are greeted there while their port leads nowhere.
    lobby: Arc<Group>,
    /// Those with ports of their own. A member among them is not watched twice.
    configured: Arc<[Arc<Group>]>,
    /// Locked before `regions`.
    members: Mutex<BTreeMap<Name, Member>>,
    regions: Mutex<Regions>,
    changes: watch::Sender<()>,
}

impl Union {
    pub fn new(shared: Arc<Shared>, index: usize, configured: Arc<[Arc<Group>]>) -> Union {
        let name = shared.settings().config.unions[index].name.clone();
        let lobby = GroupName::new(name.as_str()).expect("unions and groups have the same rules for names");
        Union {
            name,
            lobby: Arc::new(Group::new(shared.clone(), lobby, Section::Unions(index))),
            shared,
            index,
            configured,
            members: Mutex::default(),
            regions: Mutex::default(),
            changes: watch::Sender::new(()),
        }
    }

    fn config(&self) -> UnionConfig {
        self.shared.settings().config.unions[self.index].clone()
    }

    fn regions(&self) -> MutexGuard<'_, Regions> {
        self.regions.locked()
    }

    pub fn groups(&self) -> Vec<Arc<Group>> {
        self.members.locked().values().map(|member| member.group.clone()).collect()
    }

    /// Where a port leads.
    pub fn target(&self, port: Port) -> Option<Arc<Group>> {
        let members = self.members.locked();
        Some(members.get(self.regions().target(port)?)?.group.clone())
    }

    /// The primary that the sessions of the local port would go to from this region.
    fn fallback(&self, from: &Name) -> Option<Arc<Instance>> {
        let name = self.regions().best(Some(from))?.clone();
        let group = self.members.locked().get(&name)?.group.clone();
        group.ready_instance()
    }

    /// Changes what is known of the regions, and wakes the sessions if that concerns them.
    fn update(&self, change: impl FnOnce(&mut Regions)) {
        let timeouts = self.config().timeouts();
        let mut members = self.members.locked();
        let mut regions = self.regions();
        let before = Port::BOTH.map(|port| regions.target(port).cloned());
        change(&mut regions);
        for (name, member) in members.iter() {
            regions.observe(name, member.group.topology().health(now()), timeouts, now());
        }
        if regions.refresh(timeouts, now()) {
            self.log_moves(&regions, before);
            self.changes.send_replace(());
            members.values().for_each(|member| member.group.changes.send_replace(()));
        }
        members.retain(|name, member| {
            if !regions.knows(name) {
                member.group.leave_union();
            }
            regions.knows(name)
        });
    }

    fn log_moves(&self, regions: &Regions, before: [Option<Name>; 2]) {
        for (port, _) in self.config().ports() {
            let subject = format!("union {}: the {} port", self.name, port.name());
            match (&before[port as usize], regions.target(port)) {
                (None, Some(new)) => tracing::info!("{subject} leads to {new}"),
                (Some(old), Some(new)) if old != new => {
                    tracing::info!("{subject} moves from {old} ({}) to {new}", regions.state(old));
                }
                (Some(old), None) => tracing::warn!("{subject} leads nowhere, because {old} was removed"),
                _ => {}
            }
        }
    }

    async fn until(&self, holds: impl Fn(&Regions) -> bool) {
        let mut changes = self.changes.subscribe();
        while !holds(&self.regions()) && changes.changed().await.is_ok() {}
    }

    pub async fn tick(self: Arc<Self>) {
        loop {
            sleep(TICK).await;
            self.update(|_| {});
            self.groups()
                .iter()
                .flat_map(|group| group.instances())
                .for_each(|instance| instance.reserve.expire());
        }
    }

    pub fn set_membership(self: &Arc<Self>, membership: Membership) {
        let mut members = self.members.locked();
        let mut regions = self.regions();
        regions.set_membership(membership, now());
        for name in regions.membership().members.keys() {
            if let Ok(group) = name.parse() {
                members.entry(name.clone()).or_insert_with(|| self.watch(group));
            }
        }
    }

    fn watch(self: &Arc<Self>, name: GroupName) -> Member {
        let shared = &self.shared;
        let mut tasks = Vec::new();
        let group = self.configured.iter().find(|group| group.name == name).cloned().unwrap_or_else(|| {
            let group = Arc::new(Group::new(shared.clone(), name, Section::Unions(self.index)));
            tasks.push(shared.spawn("failure detection", group.clone().tick()));
            tasks.push(shared.spawn("log of changes", statistics::log_changes(group.clone())));
            tasks.push(shared.spawn("discovery", discovery::follow(group.clone(), false)));
            group
        });
        group.is_in_union.store(true, Relaxed);
        tasks.push(shared.spawn("tokens", probe::run(self.clone(), group.clone())));
        Member { group, problem: None, _tasks: tasks.into_iter().map(Task::new).collect() }
    }

    /// Without any node, the proxy goes on with the members that it knows.
    pub async fn follow_nodes(self: Arc<Self>) {
        loop {
            let settings = self.shared.settings();
            match regent_daemon::union_routes(&settings.nodes, &self.name).await {
                Ok(routes) => self.set_membership(membership(&routes, &settings.config)),
                Err(NoRoutes { is_unknown, why }) => {
                    if is_unknown {
                        self.regions().dissolve();
                    }
                    warn_rarely(format!("union {}: cannot update the list of regions: {why}", self.name));
                }
            }
            sleep(DISCOVERY_INTERVAL).await;
        }
    }

    fn set_problem(&self, name: &str, problem: Option<String>) {
        if let Some(member) = self.members.locked().get_mut(name).filter(|member| member.problem != problem) {
            if let Some(problem) = &problem {
                tracing::warn!("union {}, group {name}: {problem}", self.name);
            }
            member.problem = problem;
        }
    }

    /// Whether the local port leads to the proxy's own region.
    pub fn is_local(&self) -> bool {
        let regions = self.regions();
        let listing = regions.target(Port::Local).and_then(|name| regions.membership().members.get(name));
        listing.is_some_and(|listing| listing.is_local)
    }

    pub fn status(&self) -> Value {
        let members = self.members.locked();
        let regions = self.regions();
        let members = members
            .iter()
            .map(|(name, member)| json!({ "group": **name, "state": regions.state(name), "problem": member.problem }));
        let [local, home] = Port::BOTH.map(|port| regions.target(port).map(|name| &**name));
        json!({ "name": self.name, "local": local, "home": home, "members": members.collect::<Vec<_>>() })
    }
}

fn membership(routes: &UnionRoutes, config: &Config) -> Membership {
    let members = routes.members.iter().map(|member| {
        let listing = Listing { is_local: member.region == config.region, is_drained: member.is_drained };
        (member.group.as_str().into(), listing)
    });
    Membership {
        version: (routes.id, routes.revision.0),
        database: routes.database.clone(),
        home: routes.home.as_str().into(),
        members: members.collect(),
    }
}
