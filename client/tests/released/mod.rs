//! A program for `regent_client` 0.3.0. It has to compile, and is never run. If a change of the library needs a change
//! here, it breaks the programs of users. Add what a later release exports, and edit nothing.

#![allow(dead_code, reason = "the compiler is the test")]

use futures::stream::BoxStream;
use regent_client::{
    Assignment, Change, Client, Comparison, Consistency, Electorate, Epoch, Error, Event, Explanation,
    Forecast, Group, GroupName, GroupStatus, History, How, InstanceName, InstanceStatus, Mode, NewGroup,
    NewMode, NewParameters, NewTerms, NewUnion, NodeId, NodeStatus, Options, Pause, Policy, Primary,
    RegionName, Restart, RestartOrder, RestartPlan, Revision, Rule, Rules, SharedTable, Sharing, Status,
    Switching, Switchover, SwitchoverOrder, SwitchoverPlan, TableOfUnion, Tls, TlsError, TlsFiles, TlsMode,
    Tried, Union, UnionName, UnionStatus, WithRemarks,
};
use serde::{Serialize, de::DeserializeOwned};
use std::collections::{BTreeMap, BTreeSet};
use std::{fmt::Debug, hash::Hash, path::PathBuf, time::Duration};

fn any<T>() -> T {
    unreachable!("this program is never run")
}

/// Takes each struct apart with a full pattern, and builds it with a literal. `_` is a type that was not exported.
macro_rules! structs {
    ($($name:ident: $($bound:ident),* { $($field:ident: $kind:ty,)* })*) => {$(
        const _: () = {
            fn rebuild($name { $($field),* }: $name) -> impl Send + Sync $(+ $bound)* {
                $(let _: &$kind = &$field;)*
                $name { $($field),* }
            }
        };
    )*};
}

macro_rules! readable {
    ($value:expr => $($field:ident: $kind:ty),*) => { $(let _: &$kind = &$value.$field;)* };
}

mod v1_0;
mod v1_1;
mod v1_2;

structs! {
    Assignment: Clone, Eq, Debug {
        group: GroupName, epoch: Epoch, primary: Option<Primary>, revision: Option<Revision>, age: Duration,
    }
    Change: Clone, Eq, Hash, Debug, Serialize, DeserializeOwned {
        revision: Revision, epoch: Epoch, primary: InstanceName, since: Epoch, reason: _, voters: Vec<NodeId>,
        positions: BTreeMap<InstanceName, _>, at_unix_ms: u64, tails: Vec<_>,
    }
    Comparison: Clone, Eq, Debug {
        table: String, rows: Vec<(RegionName, u64)>, different_parts: u32, open_parts: u32,
    }
    Explanation: Clone, Eq, Debug, Serialize, DeserializeOwned {
        epoch: Epoch, from: InstanceName, to: Option<InstanceName>, reason: _, at_unix_ms: u64,
        symptom: Option<_>, ballots: Vec<_>, candidates: Vec<_>, moments: _,
    }
    Forecast: Clone, Eq, Debug, Serialize {
        heir: Option<InstanceName>, outage: Duration, lost_bytes: u64, waits: bool, words: String,
    }
    Group: Clone, Eq, Hash, Debug, Serialize, DeserializeOwned {
        name: GroupName, revision: Revision, deleted: bool, above: Epoch, first_revision: Revision,
        epoch: Epoch, primary: Option<InstanceName>, since: Epoch, succession: Vec<InstanceName>,
        offered: u64, configuration: Option<_>, electorate: Electorate, former_electorate: Option<Electorate>,
        desired_electorate: Option<Electorate>, terms: _, former_ttl: Duration, parameters: BTreeMap<String,
        String>, parameters_since: Revision, mode_since: Revision, tightened: Revision,
        offered_under: Revision, first: Option<InstanceName>, instances: BTreeMap<InstanceName, _>,
        lives: BTreeMap<InstanceName, _>, removed: BTreeSet<InstanceName>, stopped: BTreeSet<InstanceName>,
        paused: Option<Pause>, system_id: Option<u64>, timeline_base: u32, history: Vec<Change>,
    }
    GroupStatus: Clone, Eq, Debug {
        group: Group, epoch: Epoch, primary: Option<InstanceName>, promised_by: Vec<NodeId>, leased: bool,
        instances: Vec<InstanceStatus>, forecast: Option<Forecast>, troubles: Vec<String>,
        switching: Option<Switching>, problems: Vec<_>, round_trips: Option<Vec<_>>,
    }
    History: Clone, Eq, Debug, Default {
        changes: Vec<Change>, node: Option<NodeId>, explanations: Vec<Explanation>,
    }
    InstanceStatus: Clone, Eq, Debug, Serialize {
        name: InstanceName, region: RegionName, address: String, role: Option<_>, streaming: bool,
        position: Option<_>, lag_bytes: Option<u64>, heard: Option<Duration>, fences: Vec<String>,
        place: Option<u32>, why_not: String, trouble: String, is_kept_out_by_trouble: bool, is_spare: bool,
        progress: String, pending_restart: Vec<String>, knows_password: Option<bool>,
        own_parameters: Vec<String>, through: Option<InstanceName>, certificate_expires_in_ms: Option<i64>,
        certificate_needs_renewal: bool,
    }
    NewGroup: Clone, Eq, Debug {
        group: GroupName, ttl: Option<Duration>, suspicion: Option<Duration>, mode: Option<Mode>,
        policy: Option<Policy>, max_promotion_lag: Option<u64>, first: Option<InstanceName>,
        electorate: Option<Electorate>,
    }
    NewMode: Clone, Eq, Debug {
        group: GroupName, mode: Mode, policy: Option<Policy>,
    }
    NewParameters: Clone, Eq, Debug {
        group: GroupName, changes: BTreeMap<String, Option<String>>,
    }
    NewTerms: Clone, Eq, Debug {
        group: GroupName, ttl: Option<Duration>, suspicion: Option<Duration>, max_promotion_lag: Option<u64>,
        first: Option<InstanceName>,
    }
    NewUnion: Clone, Eq, Debug {
        union: UnionName, database: String, groups: Vec<GroupName>,
    }
    NodeStatus: Clone, Eq, Debug, Serialize {
        id: NodeId, region: RegionName, address: String, state: String, heard: Option<Duration>, tls: String,
        certificate_expires_in_ms: Option<i64>, certificate_needs_renewal: bool, plain: Vec<String>,
    }
    Options: Debug, Clone {
        timeout: Duration, connect_timeout: Duration, idle_timeout: Duration,
    }
    Pause: Clone, Eq, Hash, Debug, Serialize, DeserializeOwned {
        begun: Revision, lasts: Option<Duration>, at_unix_ms: u64,
    }
    Primary: Clone, Eq, Debug {
        instance: InstanceName, region: RegionName, address: String,
    }
    Restart: Clone, Eq, Debug {
        group: GroupName, instance: InstanceName, wait: Option<Duration>,
    }
    RestartOrder: Clone, Eq, Debug {
        wish: Restart, announced: Option<How>,
    }
    RestartPlan: Clone, Eq, Debug {
        group: GroupName, instance: InstanceName, how: How, pause: Option<Duration>, pending: Vec<String>,
    }
    Rules: Clone, Eq, Hash, Debug, Default, Serialize, DeserializeOwned {
        columns: BTreeMap<String, Rule>, first_claims: BTreeSet<String>,
    }
    SharedTable: Clone, Eq, Hash, Debug, Serialize, DeserializeOwned {
        number: _, terms: _,
    }
    Sharing: Clone, Eq, Debug {
        table: TableOfUnion, rules: Rules, is_dry_run: bool,
    }
    Status: Clone, Eq, Debug {
        cluster: String, node: NodeId, leader: Option<NodeId>, term: u64, nodes: Vec<NodeStatus>,
        groups: Vec<GroupStatus>, drained: Vec<RegionName>, problems: Vec<_>,
    }
    Switching: Clone, Eq, Debug, Serialize {
        from: InstanceName, to: InstanceName, step: _, why: String, began: Duration, held: Option<Duration>,
        over: bool,
    }
    Switchover: Clone, Eq, Debug {
        group: GroupName, to: Option<InstanceName>, wait: Option<Duration>,
    }
    SwitchoverOrder: Clone, Eq, Debug {
        wish: Switchover, is_forced: bool,
    }
    SwitchoverPlan: Clone, Eq, Debug, Serialize {
        group: GroupName, from: InstanceName, to: InstanceName, lag_bytes: Option<u64>,
        pause: Option<Duration>, archive: String,
    }
    TableOfUnion: Clone, Eq, Debug {
        union: UnionName, table: String,
    }
    TlsFiles: Debug, Clone, Eq {
        mode: TlsMode, ca: PathBuf, cert: PathBuf, key: PathBuf, revoked: Option<PathBuf>,
    }
    Tried: Debug, Clone, Eq {
        endpoint: String, problem: String,
    }
    Union: Clone, Eq, Hash, Debug, Serialize, DeserializeOwned {
        name: UnionName, id: u64, revision: Revision, database: String, members: BTreeMap<GroupName, _>,
        tables: BTreeMap<String, SharedTable>, last_table: _, is_deleted: bool,
    }
    UnionStatus: Clone, Eq, Debug {
        union: Union, reports: BTreeMap<GroupName, _>, problems: Vec<_>,
    }
}

fn full_patterns() {
    let WithRemarks::<RestartPlan> { plan, remarks } = any();
    let _ = (WithRemarks { plan, remarks }, Epoch(1u64), NodeId(1u64), Revision(1u64));
    let (Mode::Async
    | Mode::Sync { count: _ }
    | Mode::Bounded { rpo: _, count: _ }
    | Mode::Quorum { count: _ }) = any();
    let (Policy::Block | Policy::Degrade | Policy::Proceed) = any();
    let (How::AsStandby | How::InPlace | How::AfterSwitchover(_)) = any();
    let (Consistency::Linearizable | Consistency::Local) = any();
    let (TlsMode::Required | TlsMode::Optional) = any();
    let (Rule::Newest
    | Rule::Together(_)
    | Rule::Counter
    | Rule::Max
    | Rule::Min
    | Rule::Set
    | Rule::Flag
    | Rule::Map) = any();
}

fn variants() {
    let _ = [
        Event::Present(any()),
        Event::Changed { assignment: any(), jumped: any(), reason: any() },
        Event::Compacted,
        Event::Lost { tried: any() },
    ];
    let _ = [
        Error::NoEndpoint,
        Error::BadEndpoint { got: any() },
        Error::NotFound { message: any() },
        Error::AlreadyExists { message: any() },
        Error::Invalid { message: any() },
        Error::Outdated { message: any(), nodes: any(), instances: any() },
        Error::Refused { message: any() },
        Error::InTransition { message: any() },
        Error::Unavailable { after: any(), tried: any() },
        Error::NotAccepted { message: any() },
        Error::DeadlineExceeded { endpoint: any(), after: any() },
        Error::Interrupted { endpoint: any(), problem: any() },
        Error::Malformed { endpoint: any(), problem: any() },
        Error::Failed { endpoint: any(), problem: any() },
    ];
}

async fn calls() -> Result<(), Error> {
    let _: Result<Tls, TlsError> = Tls::load(any::<TlsFiles>());
    let _: Client = Client::with_options(["node:7400"], Options::default())?;
    let _: Client = Client::with_tls(["node:7400"], Options::default(), any::<Tls>())?;
    let _: Client = Client::with_nodes([(NodeId(1), "node:7400")], Options::default(), any::<Tls>())?;
    let client = Client::new(["node:7400"])?;
    let _: BoxStream<'static, Result<Event, Error>> = client.watch([any::<GroupName>()]);
    let _: BoxStream<'static, Result<Event, Error>> = client.watch_writable([any::<GroupName>()]);
    let _: Assignment = client.primary(any::<&GroupName>(), any::<Consistency>()).await?;
    let _: Assignment = client.writable_primary(any::<&GroupName>(), any::<Consistency>()).await?;
    let _: Group = client.create_group(any::<NewGroup>()).await?;
    let _: () = client.delete_group(any::<&GroupName>()).await?;
    let _: Vec<Group> = client.groups().await?;
    let _: Status = client.status(any::<&[GroupName]>()).await?;
    let _: Vec<InstanceStatus> = client.replicas(any::<&GroupName>()).await?;
    let _: Vec<Change> = client.history(any::<&GroupName>()).await?;
    let _: History = client.explained_history(any::<&GroupName>()).await?;
    let _: Assignment = client.switchover(any::<&Switchover>()).await?;
    let _: Assignment = client.order_switchover(any::<&SwitchoverOrder>()).await?;
    let _: SwitchoverPlan = client.plan_switchover(any::<&Switchover>()).await?;
    let _: WithRemarks<SwitchoverPlan> = client.plan_order(any::<&SwitchoverOrder>()).await?;
    let _: RestartPlan = client.restart(any::<&Restart>()).await?;
    let _: WithRemarks<RestartPlan> = client.order_restart(any::<&RestartOrder>()).await?;
    let _: RestartPlan = client.plan_restart(any::<&Restart>()).await?;
    let _: WithRemarks<RestartPlan> = client.plan_restart_with_remarks(any::<&Restart>()).await?;
    let _: Vec<RegionName> = client.set_drained(any::<&RegionName>(), any::<bool>()).await?;
    let _: Group = client.set_terms(any::<NewTerms>()).await?;
    let _: GroupStatus = client.set_parameters(any::<NewParameters>()).await?;
    let _: Group = client.set_removed(any::<&GroupName>(), any::<&InstanceName>(), any::<bool>()).await?;
    let _: Group = client.pause(any::<&GroupName>(), any::<Option<Duration>>()).await?;
    let _: Group = client.resume(any::<&GroupName>()).await?;
    let _: Group = client.set_stopped(any::<&GroupName>(), any::<&InstanceName>(), any::<bool>()).await?;
    let _: Group = client.set_electorate(any::<&GroupName>(), any::<Electorate>()).await?;
    let _: Group = client.set_mode(any::<NewMode>()).await?;
    let _: u64 = client.transfer_leader(any::<NodeId>()).await?;
    let _: NodeStatus = client.add_node(any::<&str>()).await?;
    let _: () = client.remove_node(any::<NodeId>()).await?;
    let _: Union = client.create_union(any::<NewUnion>()).await?;
    let _: () = client.delete_union(any::<&UnionName>()).await?;
    let _: (String, SharedTable) = client.share_table(any::<Sharing>()).await?;
    let _: Union = client.unshare_table(any::<TableOfUnion>()).await?;
    let _: Vec<UnionStatus> = client.unions().await?;
    let _: Comparison = client.compare_table(any::<TableOfUnion>()).await?;
    Ok(())
}

fn methods(status: &Status, group: &Group, union: &Union, name: &InstanceName) {
    let _: Option<&RegionName> = status.region_of(NodeId(1));
    let _: BTreeMap<(RegionName, RegionName), u32> = status.round_trips();
    let _: [String; 2] = [status.nodes[0].parsed_state().to_string(), status.problems[0].with_group()];
    let _: (Epoch, Option<Epoch>) = (group.last_epoch(), group.highest_decided(&[]));
    let _: (Duration, Option<u32>) = (group.longest_ttl(), group.timeline_of(Epoch(1)));
    let _: [bool; 4] =
        [group.in_force(), group.shows_parameters(), group.counts_on(name), group.lets_go_of(name)];
    let _: [bool; 3] = [group.is_itself(name, None), group.holds_data(any()), group.knows_tail(any())];
    let _ = [
        group.admits(name),
        group.check_running(),
        group.instance(name).and_then(|at| group.accepts(name, at)),
    ];
    let _: (String, Option<&String>) = (union.region(1), union.full_name("orders"));
    let _: Option<(&String, &SharedTable)> = union.table(1);
    let _: [bool; 2] = [any::<Explanation>().was_witnessed_by(NodeId(1)), any::<Switching>().is_restart()];
    let _ = Group { terms: NewGroup::new(any()).terms(), ..group.clone() };
    let _: (SwitchoverOrder, RestartOrder) = (Switchover::new(any(), None).into(), any::<Restart>().into());
    let _ = (any::<Comparison>().verdict(), Rules::default().of("price").combines());
}

fn nested_fields(status: &GroupStatus, explanation: &Explanation, union: &UnionStatus) -> Option<()> {
    let group = &status.group;
    let instance = group.instances.values().next()?;
    let report = &union.reports[&group.name];
    readable! { group.terms => ttl: Duration, suspicion: Duration, mode: Mode, max_promotion_lag: u64,
    policy: Policy }
    readable! { group.configuration.as_ref()? => members: BTreeSet<InstanceName>, count: u8 }
    readable! { instance => region: RegionName, address: String, tags: _ }
    readable! { instance.tags => no_promote: bool, priority: u32, no_load_balance: bool,
    replicate_from: Option<InstanceName> }
    readable! { group.history[0].tails[0] => instance: InstanceName, epoch: Epoch, timeline: u32, from: _,
    to: _, commits: u64, kept: String, found_unix_ms: u64 }
    readable! { status.instances[0].position? => timeline: u32, received: _, flushed: _, replayed: _ }
    readable! { status.problems[0] => degree: _, kind: _, group: Option<GroupName>,
    instance: Option<InstanceName>, node: Option<NodeId>, since_unix_ms: Option<u64>, form: _, text: String }
    readable! { status.round_trips.as_ref()?[0] => instance: InstanceName, witness: NodeId, rtt_us: u32 }
    readable! { explanation.symptom? => kind: _, lasted: Duration, limit: Duration }
    readable! { explanation.ballots[0] => witness: NodeId, epoch: Epoch, named: InstanceName, reason: _,
    heard_after: Duration, silence: Option<_> }
    readable! { explanation.candidates[0] => instance: InstanceName, place: Option<u32>,
    lag_bytes: Option<u64>, condition: _ }
    readable! { explanation.moments => voted: Option<Duration>, decided: Option<Duration>,
    promoted: Option<Duration>, writable: Option<Duration>, recorded: Option<Duration> }
    readable! { union.union.members[&group.name] => number: _, region: RegionName }
    readable! { union.union.tables["orders"].terms => rules: Rules, fingerprint: u64,
    parents: BTreeSet<String>, source: Option<_> }
    readable! { report => links: Vec<_>, tables: Vec<_>, failures: Vec<String> }
    readable! { report.links[0] => region: _, silent_ms: Option<u64>, lag_ms: i64, gap_ms: Option<u64>,
    kept_bytes: Option<u64>, room_bytes: Option<u64> }
    readable! { report.tables[0] => number: _, joined: u64, conflicts: u64, lost_values: u64,
    returned_rows: u64, unsent_rows: u64, waiting: Vec<_> }
    readable! { report.tables[0].waiting[0] => reason: _, count: u64, oldest_ms: u64, detail: String }
    Some(())
}
