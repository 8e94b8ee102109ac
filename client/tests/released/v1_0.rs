//! What `regent_client` 1.0.0 has added.

use super::any;
use regent_client::{
    Client, Condition, Degree, Error, Failover, FailoverPlan, Group, GroupName, InstanceName, NodeId,
    NodeState, Overview, Problem, ProblemKind, Processes, Proxy, Reason, RegionName, Revision, Role,
    SharedTable, Sharing, Status, Step, SymptomKind, Terms, UnionName, UnionRoute, UnionRoutes, Verdict,
    WaitReason, WithRemarks,
};
use std::collections::{BTreeMap, BTreeSet};

async fn calls(client: Client) -> Result<(), Error> {
    let _: Overview = client.overview(any::<&[GroupName]>()).await?;
    let _: FailoverPlan = client.plan_failover(&Failover::new(any::<GroupName>())).await?;
    let _: Group = client.failover(any::<&Failover>()).await?;
    let _: () = client.rejoin(any::<&RegionName>()).await?;
    let _: Group = client.set_two_regions(any::<&GroupName>(), any::<bool>()).await?;
    let _: WithRemarks<(String, SharedTable)> = client.share_table_with_remarks(any::<Sharing>()).await?;
    let _: UnionRoutes = client.union_routes(any::<&UnionName>()).await?;
    Ok(())
}

fn fields(mut overview: Overview) {
    overview.append(Overview::from(any::<Status>()));
    readable! { overview => status: Status, node_versions: BTreeMap<NodeId, String>,
    processes: BTreeMap<GroupName, Processes> }
    readable! { overview.processes_of(any()) => agent_versions: BTreeMap<InstanceName, String>, proxies: Vec<Proxy> }
    readable! { any::<Proxy>() => name: String, region: String, address: String, version: String, sessions: u32,
    certificate_expires_unix_ms: Option<u64> }
    readable! { any::<Failover>() => group: GroupName, to: Option<InstanceName>, lost_regions: BTreeSet<RegionName> }
    readable! { any::<FailoverPlan>() => group: GroupName, from: InstanceName, to: Option<InstanceName>,
    lag_bytes: Option<u64>, silent_ms: Option<u64>, split_brain_possible: bool, two_regions: bool, abandons: bool,
    remarks: Vec<String> }
    readable! { any::<UnionRoutes>() => id: u64, revision: Revision, database: String, home: GroupName,
    members: Vec<UnionRoute> }
    readable! { any::<UnionRoute>() => group: GroupName, region: RegionName, number: _, is_drained: bool }
    readable! { any::<Problem>() => degree: Degree, kind: ProblemKind }
    readable! { any::<Group>() => terms: Terms }
}

fn variants() {
    let _ =
        [Condition::Fit, Condition::Silent, Condition::Troubled(any::<ProblemKind>()), Condition::NotReady];
    let _ = [Degree::Problem, Degree::Note];
    let _ = [NodeState::Leader, NodeState::Follower, NodeState::Unreachable, NodeState::Unknown];
    let _ = [Role::Preparing, Role::Stopped, Role::Standby, Role::Primary, Role::Refused];
    let _ = [Verdict::Equal, Verdict::Open, Verdict::Different];
    {
        use Reason::*;
        let _ = [Silent, PostgresDied, Switchover, Joined, Reaffirmed, Terms, First, PostgresHung, Forced];
    }
    {
        use Step::*;
        let _ = [Checkpoint, CatchUp, Held, Stopping, Starting, Released, Restarted, CalledOff];
    }
    {
        use SymptomKind::*;
        let _ = [Unanswered, CommitsHang, TestsFail, DiskFull, Ended, TaskFailed, NotPrimary];
        let _ = [CpuThrottled, LeaseMarginThin];
    }
    {
        use WaitReason::*;
        let _ = [Lock, Row, Claim, Error, Unknown];
    }
}
