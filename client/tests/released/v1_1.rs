//! What `regent_client` 1.1.0 has added.

use super::any;
use regent_client::{
    Advice, ArchivedWal, Backup, Backups, Client, Divergence, Epoch, Error, FailoverPlan, GroupName,
    InstanceName, NodeId, Problem, Processes, RegionName, RejoinPlan, Revision, VoterQuery, WaitReason,
};
use std::collections::BTreeMap;
use std::time::Duration;

async fn calls(client: Client) -> Result<(), Error> {
    let _: Option<RejoinPlan> = client.plan_rejoin(any::<&RegionName>()).await?;
    let _: bool = client.are_voters_moving(&VoterQuery::majority(any::<GroupName>(), any::<Epoch>())).await?;
    let _: bool = client.are_voters_moving(&VoterQuery::all(any::<GroupName>(), any::<Revision>())).await?;
    Ok(())
}

fn fields() {
    readable! { any::<Processes>() => postgres_versions: BTreeMap<InstanceName, String>,
    last_archived: Option<ArchivedWal>, backups: Option<Backups>, promotion_io: Duration,
    union_database: Option<String> }
    readable! { any::<ArchivedWal>() => file: String, at_unix_ms: u64 }
    readable! { Backups::default() => last: Option<Backup>, oldest: Option<Backup>, is_running: bool }
    readable! { any::<Backup>() => label: String, finished_unix_ms: u64, bytes: u64 }
    readable! { any::<Problem>() => advice: Option<Advice>, cause: Option<String> }
    readable! { any::<Advice>() => command: Vec<String>, condition: Option<String> }
    readable! { any::<FailoverPlan>() => returned_nodes: Vec<NodeId> }
    readable! { any::<RejoinPlan>() => lost: bool, instances: Vec<Divergence> }
    readable! { Divergence::new(any(), any(), any::<Option<String>>()) => group: GroupName, instance: InstanceName,
    commits: u64, bytes: u64, first_commit: Option<String>, last_commit: Option<String>, uncertainty: Option<String> }
    readable! { any::<VoterQuery>() => group: GroupName, epoch: Epoch, revision: Revision, is_for_any_layout: bool }
}

fn variants() {
    let _ = WaitReason::Misfit;
}
