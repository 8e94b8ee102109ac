//! Polls the status of every node. A single client would stay with a node that answers, even one that is cut off from
//! the others and knows nothing of a failover.

use crate::{Common, Node, Task, now, spawn};
use futures::stream::{FuturesUnordered, StreamExt};
use regent_client::{Client, Error, GroupName, NodeId, Options, Overview, Tls, UnionName, UnionRoutes};
use regent_config::Problems;
use regent_proto::http::Tokens;
use regent_proto::transport::{Dialer, Limits, follow_revocations, warn_rarely};
use std::collections::BTreeMap;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(400);
/// How long the other nodes may take after the first answer.
const GRACE: Duration = Duration::from_millis(200);
const LIMITS: Limits = Limits {
    connect: Duration::from_secs(2),
    ping: Duration::from_secs(10),
    silence: Duration::from_secs(5),
};

pub type Unions = BTreeMap<UnionName, UnionRoutes>;

/// Why no node has named the members of a union.
pub struct NoRoutes {
    /// A node says that the union does not exist.
    pub is_unknown: bool,
    pub why: String,
}

/// The newest answer of these nodes, and of equally new ones the first.
pub async fn union_routes(nodes: &[Client], union: &UnionName) -> Result<UnionRoutes, NoRoutes> {
    let mut answers: FuturesUnordered<_> = nodes.iter().map(|node| node.union_routes(union)).collect();
    let mut failure = NoRoutes { is_unknown: false, why: "no node is configured".to_owned() };
    let mut newest = loop {
        match answers.next().await {
            Some(Ok(routes)) => break routes,
            Some(Err(_)) if failure.is_unknown => {}
            Some(Err(error)) => {
                failure =
                    NoRoutes { is_unknown: matches!(error, Error::NotFound { .. }), why: error.to_string() }
            }
            None => return Err(failure),
        }
    };
    let deadline = tokio::time::Instant::now() + GRACE;
    while let Ok(Some(answer)) = tokio::time::timeout_at(deadline, answers.next()).await {
        if let Ok(routes) = answer
            && (routes.id, routes.revision) > (newest.id, newest.revision)
        {
            newest = routes;
        }
    }
    Ok(newest)
}

#[derive(Default)]
pub struct Nodes {
    pub tls: Option<Tls>,
    sources: Vec<Source>,
}

#[derive(Clone)]
struct Source {
    node: Node,
    client: Client,
    cluster: Option<String>,
}

impl Node {
    /// A client that turns to whichever of the nodes answers.
    pub fn client(nodes: &[Node], tls: Option<&Tls>) -> Result<Client, String> {
        let addresses = nodes.iter().map(|node| node.address.clone());
        let ids: Option<Vec<NodeId>> = nodes.iter().map(|node| node.id.map(NodeId)).collect();
        let client = match (tls.cloned(), ids) {
            (Some(tls), Some(ids)) => {
                Client::with_nodes(ids.into_iter().zip(addresses), Options::default(), tls)
            }
            (Some(tls), None) => Client::with_tls(addresses, Options::default(), tls),
            (None, _) => Client::new(addresses),
        };
        client.map_err(|error| error.to_string())
    }

    /// Keeps the revocation lists current. It reconnects after a renewal, because the node warns of the old
    /// certificate until it has seen the new one.
    pub fn follow_revocations(&self, tls: Option<Tls>) -> Option<Task> {
        let dialer = Dialer::new(tls);
        let target = dialer.to(&self.address, LIMITS, self.id.map(NodeId)).ok()?;
        let mut follower = Some(follow_revocations(&dialer, target.connect_lazily())?);
        let mut renewals = target.renewals();
        Some(spawn("renewed certificates", async move {
            while let Some(channel) = renewals.next().await {
                drop(follower);
                follower = follow_revocations(&dialer, channel);
            }
        }))
    }
}

impl Nodes {
    /// Reads the certificates too.
    pub fn load(common: &Common) -> Result<Nodes, Problems> {
        let places = &common.places;
        let files = common.tls.files().map_err(|missing| places.problem(missing.key, missing.to_string()))?;
        Nodes::new(
            common,
            files.map(Tls::load).transpose().map_err(|error| places.problem("", error.to_string()))?,
        )
    }

    pub fn new(common: &Common, tls: Option<Tls>) -> Result<Nodes, Problems> {
        Tokens::check(common.http_token_file.as_deref(), tls.is_some())
            .map_err(|error| common.places.problem("", error.to_string()))?;
        let mut sources = Vec::new();
        for node in &common.nodes {
            let client = Node::client(std::slice::from_ref(node), tls.as_ref())
                .map_err(|why| common.places.problem("nodes", why))?;
            sources.push(Source { node: node.clone(), client, cluster: common.cluster.clone() });
        }
        Ok(Nodes { tls, sources })
    }

    /// One for each node.
    pub fn clients(&self) -> Vec<Client> {
        self.sources.iter().map(|source| source.client.clone()).collect()
    }

    /// The first answer of any node. It lacks the groups that do not exist, and may have further ones.
    pub async fn ask(&self, groups: &[GroupName]) -> Result<Overview, String> {
        if self.sources.is_empty() {
            return Err("no node is configured".to_owned());
        }
        let calls = self.sources.iter().map(|source| Box::pin(source.ask(groups)));
        Ok(futures::future::select_ok(calls).await?.0)
    }

    pub async fn ask_union(&self, union: &UnionName) -> Result<UnionRoutes, String> {
        union_routes(&self.clients(), union).await.map_err(|failure| failure.why)
    }

    /// Passes on each answer with the time at which it was requested. Answers come in any order, and include the
    /// members of the unions.
    pub fn follow(
        &self,
        groups: &[GroupName],
        unions: &[UnionName],
        observe: impl Fn(Overview, Unions, Duration) + Clone + Send + 'static,
    ) -> Vec<Task> {
        let mut tasks = Vec::new();
        for source in &self.sources {
            tasks.extend(source.node.follow_revocations(self.tls.clone()));
            tasks.push(spawn(
                "status of a node",
                source.clone().follow(groups.to_vec(), unions.to_vec(), observe.clone()),
            ));
        }
        tasks
    }
}

/// After a migration, a name has the status of the group that it leads to.
fn follow_routes(overview: &mut Overview) {
    let groups = &mut overview.status.groups;
    let mut renamed = Vec::new();
    for (name, route) in &overview.routes {
        if let Some(mut status) = groups.iter().find(|status| status.group.name == route.serving).cloned() {
            status.group.name = name.clone();
            status.epoch = route.shown(status.epoch);
            renamed.push(status);
        }
    }
    groups.retain(|status| !overview.routes.contains_key(&status.group.name));
    groups.extend(renamed);
}

impl Source {
    async fn ask(&self, groups: &[GroupName]) -> Result<Overview, String> {
        let mut overview = self.overview(groups).await?;
        let routes = groups.iter().filter_map(|name| overview.routes.get(name));
        let mut serving: Vec<_> =
            routes.map(|route| route.serving.clone()).filter(|name| !groups.contains(name)).collect();
        if !serving.is_empty() {
            serving.extend_from_slice(groups);
            overview = self.overview(&serving).await?;
        }
        follow_routes(&mut overview);
        match &self.cluster {
            Some(cluster) if *cluster != overview.status.cluster => Err(format!(
                "expected a node of the cluster {cluster}, got one of {}. Check the keys cluster and nodes",
                overview.status.cluster
            )),
            _ => Ok(overview),
        }
    }

    async fn overview(&self, groups: &[GroupName]) -> Result<Overview, String> {
        let answer = match self.client.overview(groups).await {
            // One deleted group must not hide the others.
            Err(Error::NotFound { .. }) => self.client.overview(&[]).await,
            answer => answer,
        };
        answer.map_err(|error| error.to_string())
    }

    /// One deleted union must not hide the others.
    async fn ask_unions(&self, names: &[UnionName]) -> Unions {
        let mut unions = Unions::new();
        for name in names {
            match self.client.union_routes(name).await {
                Ok(routes) => drop(unions.insert(name.clone(), routes)),
                Err(error) => {
                    warn_rarely(format!("cannot get union {name} from {}: {error}", self.node.address))
                }
            }
        }
        unions
    }

    async fn follow(
        self,
        groups: Vec<GroupName>,
        unions: Vec<UnionName>,
        observe: impl Fn(Overview, Unions, Duration),
    ) {
        loop {
            let unions = Box::pin(self.ask_unions(&unions)).await;
            let members = unions.values().flat_map(|routes| &routes.members).map(|member| &member.group);
            let groups: Vec<_> =
                members.filter(|member| !groups.contains(member)).chain(&groups).cloned().collect();
            let asked = now();
            match Box::pin(self.ask(&groups)).await {
                Ok(overview) => observe(overview, unions, asked),
                Err(error) => {
                    warn_rarely(format!("cannot get the status from {}: {error}", self.node.address))
                }
            }
            tokio::time::sleep(INTERVAL.saturating_sub(now() - asked)).await;
        }
    }
}
