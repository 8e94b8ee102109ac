//! Which caller may use which RPC, and which path of HTTP. These tables are the only place that says it: the checks,
//! the tests and `docs/internals/security.md` come from them.

use crate::transport::Holder;

/// What the holders of a role may do with an RPC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Right {
    No,
    /// Only for the caller's own group.
    Own,
    All,
}

/// The roles, in the order of the columns.
pub const ROLES: [&str; 5] = ["node", "agent", "reader", "operator", "admin"];

/// One right for each of [`ROLES`].
pub type Rights = [Right; 5];
/// The column of the role that a token has.
pub const READER: usize = 2;

const NODES: Rights = [Right::All, Right::No, Right::No, Right::No, Right::No];
const AGENTS: Rights = [Right::No, Right::Own, Right::No, Right::No, Right::No];
/// Nodes, agents and proxies, about what belongs to no group. A proxy has the certificate of a reader.
const PROCESSES: Rights = [Right::All, Right::All, Right::All, Right::No, Right::No];
const EVERYBODY: Rights = [Right::All; 5];
/// All roles, but an agent sees only its own group.
const READERS: Rights = [Right::All, Right::Own, Right::All, Right::All, Right::All];
/// All roles but node and agent.
const PERSONS: Rights = [Right::No, Right::No, Right::All, Right::All, Right::All];
const OPERATORS: Rights = [Right::No, Right::No, Right::No, Right::All, Right::All];
const ADMINS: Rights = [Right::No, Right::No, Right::No, Right::No, Right::All];

/// Every RPC that a node serves. One that is missing here is refused, and a test fails.
///
/// A node has no right to the calls of persons. It passes them on in the name of the caller, and the rights of that
/// caller count.
pub const TABLE: [(&str, Rights); 64] = [
    ("regent.v1.Leadership/GetPrimary", READERS),
    ("regent.v1.Leadership/Watch", READERS),
    ("regent.v1.Witness/Attend", AGENTS),
    ("regent.v1.Witness/Confer", NODES),
    ("regent.v1.Witness/GetStanding", NODES),
    ("regent.v1.Revocations/GetNewer", PROCESSES),
    ("regent.v1.Proxies/Attach", PERSONS),
    ("regent.v1.Proxies/ListSessions", ADMINS),
    ("regent.v1.Proxies/EndSessions", ADMINS),
    ("regent.v1.Admin/GetStatus", READERS),
    ("regent.v1.Admin/ListGroups", PERSONS),
    ("regent.v1.Admin/GetHistory", PERSONS),
    ("regent.v1.Admin/PlanSwitchover", OPERATORS),
    ("regent.v1.Admin/Switchover", OPERATORS),
    ("regent.v1.Admin/PlanRestart", OPERATORS),
    ("regent.v1.Admin/Restart", OPERATORS),
    ("regent.v1.Admin/SetDrained", OPERATORS),
    ("regent.v1.Admin/SetPaused", OPERATORS),
    ("regent.v1.Admin/SetStopped", OPERATORS),
    ("regent.v1.Admin/SetLocalSync", OPERATORS),
    ("regent.v1.Admin/TransferLeader", OPERATORS),
    ("regent.v1.Admin/CreateGroup", ADMINS),
    ("regent.v1.Admin/DeleteGroup", ADMINS),
    ("regent.v1.Admin/SetElectorate", ADMINS),
    ("regent.v1.Admin/SetMode", ADMINS),
    ("regent.v1.Admin/SetTerms", ADMINS),
    ("regent.v1.Admin/SetParameters", ADMINS),
    ("regent.v1.Admin/SetRemoved", ADMINS),
    ("regent.v1.Admin/AddNode", ADMINS),
    ("regent.v1.Admin/RemoveNode", ADMINS),
    ("regent.v1.Recovery/PlanFailover", OPERATORS),
    ("regent.v1.Recovery/Failover", OPERATORS),
    ("regent.v1.Recovery/AbandonRegions", ADMINS),
    ("regent.v1.Recovery/Rejoin", ADMINS),
    ("regent.v1.Recovery/SetLayout", ADMINS),
    ("regent.v1.Recovery/PlanRejoin", OPERATORS),
    ("regent.v1.Recovery/ReportDivergence", [Right::No, Right::Own, Right::No, Right::No, Right::All]),
    ("regent.v1.Recovery/GetVoterMove", PERSONS),
    ("regent.v1.Unions/GetUnions", PERSONS),
    ("regent.v1.Unions/CompareTable", PERSONS),
    ("regent.v1.Unions/CreateUnion", ADMINS),
    ("regent.v1.Unions/DeleteUnion", ADMINS),
    ("regent.v1.Unions/ShareTable", ADMINS),
    ("regent.v1.Unions/UnshareTable", ADMINS),
    ("regent.v1.Unions/ChangeUnion", ADMINS),
    ("regent.v1.Unions/OperateUnion", ADMINS),
    ("regent.v1.Unions/GetUnionRoutes", PERSONS),
    ("regent.v1.Repairs/GetRepairs", PERSONS),
    ("regent.v1.Repairs/ListBackups", PERSONS),
    ("regent.v1.Repairs/TakeBackup", ADMINS),
    ("regent.v1.Repairs/Repair", ADMINS),
    ("regent.v1.Repairs/ReportRepair", [Right::No, Right::Own, Right::No, Right::No, Right::All]),
    ("regent.v1.Repairs/Migrate", [Right::No, Right::Own, Right::No, Right::No, Right::All]),
    ("regent.v1.Repairs/GetMigration", [Right::No, Right::Own, Right::All, Right::All, Right::All]),
    ("regent.v1.Repairs/OperateMigration", ADMINS),
    ("regent.raft.v1.Raft/Append", NODES),
    ("regent.raft.v1.Raft/Vote", NODES),
    ("regent.raft.v1.Raft/PreVote", NODES),
    ("regent.raft.v1.Raft/Snapshot", NODES),
    ("regent.raft.v1.Raft/TransferLeader", NODES),
    ("regent.raft.v1.Raft/Recover", NODES),
    ("grpc.health.v1.Health/Check", EVERYBODY),
    ("grpc.health.v1.Health/Watch", EVERYBODY),
    ("grpc.reflection.v1.ServerReflection/ServerReflectionInfo", PERSONS),
];

/// A program that answers HTTP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Server {
    Node,
    Agent,
    Proxy,
    Purge,
    Dns,
}

/// A health check needs no certificate. Only a reader gets a body, from an agent.
const CHECK: Option<Rights> = None;
/// A path for POST has a token of its own: whoever may read must not be able to write.
pub(crate) const UPLOAD: Rights = [Right::No; 5];

/// Every path of HTTP. One that is missing here is not found, whatever the program could answer.
pub const PATHS: [(Server, &str, Option<Rights>); 43] = [
    (Server::Node, "/liveness", CHECK),
    (Server::Node, "/readiness", CHECK),
    (Server::Node, "/metrics", Some(PERSONS)),
    (Server::Node, "/", Some(PERSONS)),
    (Server::Node, "/page.css", Some(PERSONS)),
    (Server::Node, "/page.js", Some(PERSONS)),
    (Server::Node, "/events", Some(PERSONS)),
    (Server::Node, "/group", Some(PERSONS)),
    (Server::Agent, "/", CHECK),
    (Server::Agent, "/primary", CHECK),
    (Server::Agent, "/read-write", CHECK),
    (Server::Agent, "/leader", CHECK),
    (Server::Agent, "/master", CHECK),
    (Server::Agent, "/replica", CHECK),
    (Server::Agent, "/read-only", CHECK),
    (Server::Agent, "/synchronous", CHECK),
    (Server::Agent, "/sync", CHECK),
    (Server::Agent, "/asynchronous", CHECK),
    (Server::Agent, "/async", CHECK),
    (Server::Agent, "/quorum", CHECK),
    (Server::Agent, "/read-only-sync", CHECK),
    (Server::Agent, "/read-only-synchronous", CHECK),
    (Server::Agent, "/read-only-quorum", CHECK),
    (Server::Agent, "/standby-leader", CHECK),
    (Server::Agent, "/standby_leader", CHECK),
    (Server::Agent, "/health", CHECK),
    (Server::Agent, "/liveness", CHECK),
    (Server::Agent, "/readiness", CHECK),
    (Server::Agent, "/patroni", Some(PERSONS)),
    (Server::Agent, "/cluster", Some(PERSONS)),
    (Server::Agent, "/history", Some(PERSONS)),
    (Server::Agent, "/config", Some(PERSONS)),
    (Server::Agent, "/metrics", Some(PERSONS)),
    (Server::Proxy, "/healthz", CHECK),
    (Server::Proxy, "/status", Some(PERSONS)),
    (Server::Proxy, "/metrics", Some(PERSONS)),
    (Server::Purge, "/healthz", CHECK),
    (Server::Purge, "/status", Some(PERSONS)),
    (Server::Purge, "/metrics", Some(PERSONS)),
    (Server::Dns, "/healthz", CHECK),
    (Server::Dns, "/status", Some(PERSONS)),
    (Server::Dns, "/metrics", Some(PERSONS)),
    (Server::Dns, "/samples", Some(UPLOAD)),
];

/// The row of a path, which may end with a slash. `None` if the table has none.
pub fn path_rights(server: Server, path: &str) -> Option<(&'static str, Option<&'static Rights>)> {
    let path = path.trim_end_matches('/');
    let mut rows = PATHS.iter().filter(|(program, ..)| *program == server);
    rows.find(|(_, row, _)| row.trim_end_matches('/') == path).map(|(_, row, rights)| (*row, rights.as_ref()))
}

/// The row of an RPC. `None` if the table has none.
pub fn rights(rpc: &str) -> Option<&'static Rights> {
    TABLE.iter().find(|(name, _)| *name == rpc).map(|(_, rights)| rights)
}

/// The roles that may use an RPC, in words.
pub fn allowed_roles(rights: &Rights) -> String {
    let allowed = ROLES.iter().zip(rights).filter(|(_, right)| **right != Right::No);
    allowed.map(|(role, _)| *role).collect::<Vec<_>>().join(" or ")
}

pub fn is_between_nodes(rights: &Rights) -> bool {
    *rights == NODES
}

/// Whether only processes call this RPC: for leases, for Raft, and for revocation lists.
pub fn is_between_processes(rpc: &str) -> bool {
    rights(rpc).is_some_and(|[_, _, _, persons @ ..]| persons.iter().all(|right| *right == Right::No))
}

/// The column of a role.
pub fn column(holder: &Holder) -> usize {
    match holder {
        Holder::Node { .. } => 0,
        Holder::Agent { .. } => 1,
        Holder::Reader(_) => READER,
        Holder::Operator(_) => 3,
        Holder::Admin(_) => 4,
    }
}
