//! Observes PostgreSQL every 50 ms, and after every task on it.

use super::copies::Copies;
use super::nearness::Nearness;
use super::store::Store;
use super::supply::SupplyWatcher;
use super::with_causes;
use crate::postgres::{self, Directory, Inspection, Inspector, Server, SetupMemory, StreamNames};
use regent_core::agent::{Event, Observation, Supply, Upstream};
use regent_core::archive::Archive;
use regent_core::fitness::Trouble;
use regent_core::ids::{InstanceName, Lsn, Position};
use regent_core::message::Role;
use regent_core::setup::{Setup, SharedParameters};
use regent_core::status::ProblemKind;
use regent_core::time::Time;
use regent_gate::boottime_ns;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, mpsc, watch};

/// The time between observations when nothing happens.
const INTERVAL: Duration = Duration::from_millis(50);
/// The time between looks at the free space. It is shorter than the time after which a primary with a full
/// disk steps down.
const ROOM_INTERVAL: Duration = Duration::from_millis(500);
/// The time between checks whether the agent's record can be written.
const RECORD_INTERVAL: Duration = Duration::from_secs(3);
/// The time between observations of a server that refuses the agent's login. Each costs it a process and a
/// line in its log.
const LOCKED_OUT_INTERVAL: Duration = Duration::from_millis(500);
/// The time between looks at the setup of the server.
const SETUP_INTERVAL: Duration = Duration::from_secs(1);
/// The time between looks for a server that was started without the agent.
const START_INTERVAL: Duration = Duration::from_secs(1);
/// The time between looks for a stopped server. Its WAL is read if it was stopped at the last two.
const WAL_END_INTERVAL: Duration = Duration::from_secs(5);
/// The time after which an unusable data directory is inspected again.
const RETRY: Duration = Duration::from_secs(3);

/// What a warning to the operator is about. The status shows them in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum About {
    /// A promotion that takes long.
    Promotion,
    /// The agent's configuration, if a change of it is not in force.
    Reload,
    /// PostgreSQL's configuration.
    Parameters,
    /// The lease file, if another program has removed it.
    Lease,
    /// What the WAL archive lacks.
    Archive,
    /// The role that instances connect to each other as.
    Role,
    /// WAL that is kept for other instances.
    Slots,
    /// WAL that is kept for receivers outside of the group.
    OutsideSlots,
    /// Nodes that do not promise the lease.
    Nodes,
    /// Standbys that the primary does not reach.
    Reach,
    /// Copies of instances that stream from this server.
    Copies,
    /// Certificates that PostgreSQL needs.
    Certificates,
}

impl About {
    fn kind(self) -> ProblemKind {
        match self {
            About::Promotion => ProblemKind::PromotionSlow,
            About::Reload => ProblemKind::ConfigurationNotInForce,
            About::Parameters => ProblemKind::ParametersOverruled,
            About::Lease => ProblemKind::LeaseFileRemoved,
            About::Archive => ProblemKind::ArchiveIncomplete,
            About::Role => ProblemKind::ReplicationRole,
            About::Slots | About::OutsideSlots => ProblemKind::WalKept,
            About::Nodes => ProblemKind::NodeWithoutPromise,
            About::Reach => ProblemKind::StandbyUnreachable,
            About::Copies => ProblemKind::CopyStreams,
            About::Certificates => ProblemKind::PostgresCertificateExpires,
        }
    }
}

/// Shared with the other tasks of the agent: what they know of PostgreSQL, and a way to request an
/// observation.
#[derive(Default)]
pub(super) struct Monitor {
    requested: Notify,
    completed: Notify,
    facts: Mutex<Facts>,
    /// Whether PostgreSQL was primary in the last observation.
    primary: watch::Sender<bool>,
}

/// The end of a stopped server's WAL, with the facts of the control file that it was found for.
type WalEnd = (postgres::Cluster, postgres::Lsn);

#[derive(Default, Clone)]
struct Facts {
    following: Option<Followed>,
    warnings: BTreeMap<About, String>,
    /// The parameters on the command line of that server that change with a restart.
    pending_restart: (Option<i32>, Vec<String>),
    /// Whether the configured replication password is that of the group's role.
    knows_password: Option<bool>,
    /// The WAL archive of a primary.
    archive: Option<Archive>,
    /// The free space on the disk, in bytes.
    room: Option<u64>,
    /// Why the agent's record cannot be written, if that is so.
    unwritable: Option<String>,
    /// How the server of that process is set up.
    setup: Option<(i32, Box<Setup>)>,
    inspection: Option<Arc<Inspection>>,
    /// Where the WAL ended when it was last read.
    wal_end: Option<WalEnd>,
    /// What became of the parameters of the group.
    shared: Option<SharedParameters>,
    /// The instances to which the relay has connections.
    connected: Vec<InstanceName>,
    /// The server that was told to stop. A smart stop lets open sessions go on.
    stops: Option<i32>,
    /// A task has changed the data directory, so it must be inspected again.
    stale: bool,
    /// The number of observations requested so far, and the last of them that was carried out.
    requested: u64,
    completed: u64,
}

/// The upstream that PostgreSQL was told to follow, and the address at which this instance reaches it.
#[derive(Clone)]
pub(super) struct Followed {
    pub upstream: Upstream,
    pub at: postgres::Upstream,
    /// The socket of the relay, if PostgreSQL may stream through it.
    pub relay: Option<postgres::Upstream>,
    /// The name under which it was told to stream. With another one, it has to be told again.
    pub name: String,
}

impl Monitor {
    /// Requests an observation that also inspects the data directory. Returns the number of the request.
    pub fn request(&self) -> u64 {
        let request = {
            let mut facts = self.facts();
            facts.stale = true;
            facts.requested += 1;
            facts.requested
        };
        self.requested.notify_one();
        request
    }

    /// Requests an observation, and returns when its event was sent. No older observation can follow that
    /// event.
    pub async fn refresh(&self) {
        let request = self.request();
        loop {
            let mut completed = std::pin::pin!(self.completed.notified());
            completed.as_mut().enable();
            if self.facts().completed >= request {
                return;
            }
            completed.await;
        }
    }

    fn complete(&self, request: u64) {
        self.facts().completed = request;
        self.completed.notify_waiters();
    }

    /// Sets the upstream that PostgreSQL was told to follow, if there is one.
    pub fn set_upstream(&self, followed: Option<Followed>) {
        self.facts().following = followed;
    }

    /// Sets the instances to which the relay has connections.
    pub fn set_connected(&self, to: Vec<InstanceName>) {
        self.facts().connected = to;
    }

    /// The upstream that PostgreSQL was told to follow, if there is one.
    pub fn upstream(&self) -> Option<Followed> {
        self.facts().following.clone()
    }

    /// Sets the warning about this; empty for none.
    pub fn set_warning(&self, about: About, warning: String) {
        self.facts().warnings.insert(about, warning);
    }

    /// `of` is the server that they were found for: its successor has taken them over.
    pub fn set_pending_restart(&self, of: Option<i32>, parameters: Vec<String>) {
        self.facts().pending_restart = (of, parameters);
    }

    pub fn set_shared_parameters(&self, shared: SharedParameters) {
        self.facts().shared = Some(shared);
    }

    pub fn set_knows_password(&self, knows: Option<bool>) {
        self.facts().knows_password = knows;
    }

    pub fn set_archive(&self, archive: Option<Archive>) {
        self.facts().archive = archive;
    }

    pub fn has_archive(&self) -> bool {
        self.facts().archive.is_some()
    }

    /// Whether PostgreSQL is primary, as far as it is known.
    pub fn primary(&self) -> watch::Receiver<bool> {
        self.primary.subscribe()
    }

    fn set_role(&self, role: Role) {
        let primary = role == Role::Primary;
        self.primary.send_if_modified(|was| std::mem::replace(was, primary) != primary);
    }

    fn facts(&self) -> std::sync::MutexGuard<'_, Facts> {
        self.facts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take_facts(&self) -> Facts {
        let mut facts = self.facts();
        let taken = facts.clone();
        facts.stale = false;
        taken
    }
}

/// Starts to observe. Every observation is sent as `Event::Observed`, every end of a postmaster as
/// `Event::Exited`.
pub(super) fn start(server: Arc<Server>, state_dir: PathBuf, events: mpsc::Sender<Event>) -> Arc<Monitor> {
    let monitor = Arc::new(Monitor::default());
    monitor.request();
    tokio::spawn(watch_exits(server.clone(), monitor.clone(), events.clone()));
    tokio::spawn(watch_starts(server.clone(), monitor.clone()));
    tokio::spawn(watch_free_space(server.clone(), monitor.clone()));
    tokio::spawn(watch_record(state_dir, monitor.clone()));
    tokio::spawn(watch_setup(server.clone(), monitor.clone()));
    tokio::spawn(watch_service(server.clone(), monitor.clone()));
    tokio::spawn(watch_wal_end(server.clone(), monitor.clone()));
    tokio::spawn(observe_regularly(server, monitor.clone(), events));
    monitor
}

async fn watch_exits(server: Arc<Server>, monitor: Arc<Monitor>, events: mpsc::Sender<Event>) {
    loop {
        let exit = server.wait_exit().await;
        if events.send(Event::Exited).await.is_err() {
            return;
        }
        if !exit.asked {
            let status =
                exit.status.map_or("its exit status is not known".to_owned(), |status| status.to_string());
            tracing::error!(pid = exit.pid, "PostgreSQL has ended, and the agent did not stop it: {status}");
        }
        monitor.request();
    }
}

/// An operator may start, stop or restart PostgreSQL by `pg_ctl`. This reads a file, so it is a task of its own.
async fn watch_starts(server: Arc<Server>, monitor: Arc<Monitor>) {
    loop {
        tokio::time::sleep(START_INTERVAL).await;
        if let Some(pid) = server.notice_start().await {
            tracing::warn!(pid, "PostgreSQL was started without the agent, which supervises it from now on");
            monitor.request();
        }
        let pid = server.postmaster_pid();
        let stops = if server.is_told_to_stop().await { pid } else { None };
        monitor.facts().stops = stops;
    }
}

/// This is a task of its own, because a disk that hangs answers late or never.
async fn watch_free_space(server: Arc<Server>, monitor: Arc<Monitor>) {
    loop {
        let room = server.room().await;
        monitor.facts().room = room;
        tokio::time::sleep(ROOM_INTERVAL).await;
    }
}

/// Checks whether the agent's record can be written. Otherwise the agent would notice it only when its instance
/// has to take over.
async fn watch_record(state_dir: PathBuf, monitor: Arc<Monitor>) {
    loop {
        let dir = state_dir.clone();
        if let Ok(found) = tokio::task::spawn_blocking(move || Store::obstacle(&dir)).await {
            monitor.facts().unwritable = found;
        }
        tokio::time::sleep(RECORD_INTERVAL).await;
    }
}

/// This reads files, so it is a task of its own as well.
async fn watch_setup(server: Arc<Server>, monitor: Arc<Monitor>) {
    let mut memory = SetupMemory::default();
    loop {
        if let Some((pid, setup)) = server.setup(&mut memory).await {
            monitor.facts().setup = Some((pid, Box::new(setup)));
        }
        tokio::time::sleep(SETUP_INTERVAL).await;
    }
}

/// This runs programs, and must not delay the looks at the setup.
async fn watch_service(server: Arc<Server>, monitor: Arc<Monitor>) {
    let mut inspector = Inspector::default();
    loop {
        if let Some(inspection) = server.inspect(&mut inspector).await {
            monitor.set_warning(About::Certificates, inspection.expiring.join("; "));
            monitor.facts().inspection = Some(Arc::new(inspection));
        }
        tokio::time::sleep(SETUP_INTERVAL).await;
    }
}

/// Finds the end of a stopped server's WAL, which its control file does not tell after a crash. This may take
/// minutes, so it is a task of its own. It reads once for each stop, and not at once: most servers soon start
/// again.
async fn watch_wal_end(server: Arc<Server>, monitor: Arc<Monitor>) {
    let (mut before, mut read) = (None, None);
    loop {
        tokio::time::sleep(WAL_END_INTERVAL).await;
        let written = match server.postmaster_pid() {
            Some(_) => None,
            None => server.control_written().await,
        };
        let stays = written.is_some() && written == before;
        before = written;
        if !stays || written == read {
            continue;
        }
        let found = tokio::select! {
            found = server.wal_end() => found,
            () = until_started(&server) => continue,
        };
        read = written;
        match found {
            Ok(Some((cluster, end))) => {
                tracing::info!("PostgreSQL is stopped, and its WAL ends at {end}");
                monitor.facts().wal_end = Some((cluster, end));
                monitor.request();
            }
            Ok(None) => {}
            Err(error) => tracing::warn!(
                "the status may show a position that is too low for this instance, because the WAL of its \
                 stopped PostgreSQL could not be read: {}",
                with_causes(&error)
            ),
        }
    }
}

async fn until_started(server: &Server) {
    while server.postmaster_pid().is_none() {
        tokio::time::sleep(START_INTERVAL).await;
    }
}

async fn observe_regularly(server: Arc<Server>, monitor: Arc<Monitor>, events: mpsc::Sender<Event>) {
    let mut observer = Observer {
        server,
        last: None,
        inspected: Instant::now(),
        nearness: Nearness::default(),
        copies: Copies::default(),
        supply: SupplyWatcher::default(),
    };
    loop {
        let facts = monitor.take_facts();
        let request = facts.requested;
        let mut interval = INTERVAL;
        if let Some(seen) = observer.observe(facts).await {
            if seen.locked_out.is_some() {
                interval = LOCKED_OUT_INTERVAL;
            }
            monitor.set_role(seen.role);
            if events.send(Event::Observed(seen)).await.is_err() {
                return;
            }
        }
        monitor.complete(request);
        let _ = tokio::time::timeout(interval, monitor.requested.notified()).await;
    }
}

struct Observer {
    server: Arc<Server>,
    last: Option<Observation>,
    inspected: Instant,
    nearness: Nearness,
    copies: Copies,
    supply: SupplyWatcher,
}

impl Observer {
    /// `None` when nothing can be said: the server runs, but has never answered.
    async fn observe(&mut self, mut facts: Facts) -> Option<Observation> {
        facts.following.take_if(|followed| followed.name != self.server.own_name());
        let at = Time(boottime_ns());
        let mut seen = self.server.observe().await;
        // A running server does not lose its gate. After its end, no observation has one.
        seen.gate_armed |=
            seen.locked_out.is_some() && self.last.as_ref().is_some_and(|last| last.gate_armed);
        let supply =
            self.supply.note(&self.server, facts.following.as_ref().map(|followed| &followed.at), &seen);
        let observed = match (seen.pid, seen.in_recovery) {
            (None, _) => self.observe_directory(facts.stale, facts.wal_end).await,
            (Some(_), Some(recovering)) if seen.accepting || seen.locked_out.is_some() => {
                facts
                    .warnings
                    .insert(About::Copies, self.copies.warning(&seen.standbys, self.server.names()));
                let mut observed = running(seen, recovering, facts, self.server.names(), at);
                self.nearness.note(&observed.standbys);
                observed.supply = supply;
                observed.streaming &= supply != Supply::Removed;
                observed.behind = self.nearness.percent();
                Some(observed)
            }
            (Some(_), _) => self.unanswered(seen.trouble).await,
        };
        self.last = observed.clone().or(self.last.take());
        observed
    }

    /// The server runs and does not answer: the last observation counts, with the trouble added.
    async fn unanswered(&self, trouble: Option<String>) -> Option<Observation> {
        let last = self.last.clone().filter(|last| matches!(last.role, Role::Primary | Role::Standby))?;
        let trouble = trouble.unwrap_or_default();
        let stops = last.role == Role::Primary && self.server.is_told_to_stop().await;
        Some(Observation { stops, streaming: false, standbys: BTreeMap::new(), trouble, ..last })
    }

    async fn observe_directory(&mut self, stale: bool, wal_end: Option<WalEnd>) -> Option<Observation> {
        let still = self.last.clone().filter(|last| !matches!(last.role, Role::Primary | Role::Standby));
        // An unusable directory may have been mended since, or the cause may have passed by itself.
        let again = |last: &Observation| last.role == Role::Refused && self.inspected.elapsed() > RETRY;
        if let Some(last) = still.filter(|last| !stale && !again(last)) {
            return Some(last);
        }
        self.inspected = Instant::now();
        if self.server.half_rewound() {
            return Some(Observation {
                role: Role::Stopped,
                was_primary: true,
                broken: true,
                ..Observation::default()
            });
        }
        Some(match self.server.directory().await {
            Ok(Directory::Missing | Directory::Empty) => Observation::default(),
            Ok(Directory::Cluster(cluster)) => match self.server.expect_given() {
                Ok(()) => stopped(&cluster, wal_end.as_ref()),
                Err(error) => {
                    Observation { system_id: Some(cluster.system_id), ..refused(error.to_string()) }
                }
            },
            Ok(Directory::Foreign { what }) => refused(format!(
                "{} holds {what}: it is left untouched; point data_dir elsewhere, or move it aside",
                self.server.settings().data_dir.display()
            )),
            Err(error) => refused(with_causes(&error)),
        })
    }
}

fn refused(trouble: String) -> Observation {
    Observation { role: Role::Refused, trouble, ..Observation::default() }
}

fn stopped(cluster: &postgres::Cluster, wal_end: Option<&WalEnd>) -> Observation {
    let last = cluster.last_wal().0;
    // After any other end there may be more WAL. An end that was found before a rewind or a copy is void.
    let read = wal_end.filter(|(of, _)| of == cluster).map_or(0, |(_, end)| end.0);
    let at = Lsn(last.max(cluster.min_recovery_end.0).max(read));
    Observation {
        role: Role::Stopped,
        was_primary: !cluster.was_standby(),
        position: Position { timeline: cluster.timeline, received: at, flushed: at, replayed: at },
        system_id: Some(cluster.system_id),
        ..Observation::default()
    }
}

fn running(
    seen: postgres::Observation,
    recovering: bool,
    facts: Facts,
    names: &StreamNames,
    at: Time,
) -> Observation {
    let Facts { following, warnings, pending_restart, knows_password, archive, room, setup, shared, .. } =
        facts;
    let stops = facts.stops.filter(|_| !recovering);
    let connected = facts.connected;
    let trouble = facts.unwritable.unwrap_or_default();
    let pending_restart = Some(pending_restart).filter(|(of, _)| *of == seen.pid);
    let pending_restart = pending_restart.map(|(_, parameters)| parameters).unwrap_or_default();
    // A standby's slots are as full as the primary's, so one warning is enough.
    let shown = |about: &About, words: &str| {
        let is_repeated = recovering && *about == About::Slots;
        !words.is_empty() && !is_repeated
    };
    let warnings = warnings.into_iter().filter(|(about, words)| shown(about, words));
    let warnings = warnings.map(|(about, words)| Trouble::new(about.kind(), words));
    let hang = waits_in_vain(&seen).map(|words| Trouble::new(ProblemKind::CommitsHang, words));
    let warnings: Vec<Trouble> = hang.into_iter().chain(warnings).collect();
    let setup = setup.filter(|(pid, _)| seen.pid == Some(*pid));
    let inspection = facts.inspection.filter(|inspection| seen.pid == Some(inspection.pid));
    let service = inspection.as_ref().and_then(|inspection| inspection.service.clone());
    let start_obstacles = inspection.map(|inspection| inspection.start_obstacles.clone()).unwrap_or_default();
    let setup = setup.map(|(_, setup)| Box::new(Setup { shared, service, start_obstacles, ..*setup }));
    // A standby keeps the values of its primary, whatever its own files say.
    let raised = setup.as_deref().filter(|_| recovering);
    let raised = raised.map(|setup| setup.next_capacity.too_low_for(&setup.capacity)).unwrap_or_default();
    let changes = |name: &String| raised.iter().all(|one| one.parameter != name);
    let place = |lsn: Option<postgres::Lsn>| Lsn(lsn.map_or(0, |lsn| lsn.0));
    let meant = |from: &postgres::Streaming| {
        let is_at = |at: &postgres::Upstream| at.host == from.host && at.port == from.port;
        following.as_ref().is_some_and(|to| is_at(&to.at) || to.relay.as_ref().is_some_and(is_at))
    };
    let turned = recovering && seen.whole && seen.streaming_from.as_ref().is_none_or(meant);
    let streams = |from: &postgres::Streaming| meant(from) && from.status == "streaming";
    Observation {
        at,
        role: if recovering { Role::Standby } else { Role::Primary },
        was_primary: !recovering,
        stops: stops.is_some() && stops == seen.pid,
        broken: false,
        // Only a stream from the upstream that PostgreSQL was told to follow counts, not one from an earlier
        // upstream.
        streaming: seen.streaming_from.as_ref().is_some_and(streams),
        turned,
        asks: seen.asks,
        supply: Supply::Unknown,
        following: following.map(|followed| followed.upstream),
        position: Position {
            timeline: seen.timeline.unwrap_or_default(),
            received: place(seen.written),
            flushed: place(seen.flushed),
            replayed: place(seen.replayed),
        },
        system_id: seen.system_id,
        gate_armed: seen.gate_armed,
        waits: seen.synchronous.as_deref().and_then(|value| postgres::places(value, names)),
        pending_restart: seen.pending_restart.into_iter().filter(changes).chain(pending_restart).collect(),
        locked_out: seen.locked_out,
        standbys: seen.standbys.iter().filter_map(|one| standby(one, names, seen.promoted_at)).collect(),
        behind: BTreeMap::new(),
        room,
        wal_segment: seen.wal_segment,
        connected: if recovering { connected } else { Vec::new() },
        archive: archive.filter(|_| !recovering),
        knows_password,
        setup,
        trouble,
        warnings,
    }
}

/// The warning of a primary whose commits hang, because an operator makes them wait for standbys that are not
/// there. The agent leaves such a value alone in `async`.
fn waits_in_vain(seen: &postgres::Observation) -> Option<String> {
    let value = seen.synchronous.as_deref().filter(|value| !postgres::is_own(value))?;
    let confirms = |one: &&postgres::Standby| ["sync", "quorum"].contains(&one.sync_state.as_str());
    let (there, wanted) = (seen.standbys.iter().filter(confirms).count(), postgres::wanted(value));
    // A server that refuses the agent's login does not show its standbys.
    let shown = seen.in_recovery == Some(false) && seen.locked_out.is_none();
    (shown && there < wanted).then(|| {
        format!(
            "commits hang: synchronous_standby_names is `{value}`, which only Regent should set, and \
             {there} of {wanted} such standbys are there; remove it from PostgreSQL's configuration (`alter \
             system reset synchronous_standby_names`), reload it, and choose a mode with `regent group set`"
        )
    })
}

/// A standby that streams, and how far it has flushed. A name that no instance can have belongs to no member
/// of the group. A standby that reports more than was sent to it has this WAL from elsewhere. It has
/// diverged, and is about to find out.
///
/// The last report may also be from before the promotion of this primary, and cover WAL that is void now. So
/// only what the standby has replayed counts, until it has replayed a record of the new timeline.
/// Rule "Earlier reports confirm no new commit" in `docs/protocol.md`.
fn standby(
    seen: &postgres::Standby,
    names: &StreamNames,
    promoted_at: Option<postgres::Lsn>,
) -> Option<(InstanceName, Lsn)> {
    let (sent, flushed, replayed) = (seen.sent?, seen.flushed?, seen.replayed.unwrap_or_default());
    let instance = names.instance(&seen.application_name)?;
    let earlier = promoted_at.is_some_and(|at| replayed <= at);
    let counts = if earlier { flushed.min(replayed) } else { flushed };
    (seen.state == "streaming" && flushed.max(replayed) <= sent).then_some((instance, Lsn(counts.0)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::postgres::{Cluster, ControlState};
    use regent_core::setup::Capacity;

    #[test]
    fn reports_from_before_a_promotion_count_up_to_what_was_replayed() {
        // Where the primary was promoted; sent, flushed and replayed; what counts.
        let table = [
            (None, [300, 300, 100], Some(300)),
            (None, [200, 300, 100], None),
            (Some(100), [300, 300, 100], Some(100)),
            (Some(100), [300, 300, 101], Some(300)),
            // It has replayed records that the primary lacks.
            (Some(100), [200, 200, 250], None),
        ];
        for (promoted_at, [sent, flushed, replayed], counts) in table {
            let at = |lsn| Some(postgres::Lsn(lsn));
            let seen = postgres::Standby {
                pid: 0,
                application_name: "b".to_owned(),
                state: "streaming".to_owned(),
                sync_state: "sync".to_owned(),
                from: String::new(),
                sent: at(sent),
                written: at(flushed),
                flushed: at(flushed),
                replayed: at(replayed),
            };
            let known = standby(&seen, &StreamNames::default(), promoted_at.map(postgres::Lsn))
                .map(|(_, known)| known.0);
            assert_eq!(known, counts, "{promoted_at:?}, {seen:?}");
        }
    }

    #[test]
    fn commits_that_wait_for_standbys_of_an_operator_are_warned_of() {
        // The value, what each standby is by it, and whether commits hang.
        let table: [(&str, &[&str], bool); 6] = [
            ("", &["async"], false),
            ("nobody", &["async"], true),
            ("b", &["sync", "async"], false),
            ("2 (b, c)", &["sync"], true),
            ("ANY 2 (b, c)", &["quorum", "quorum"], false),
            ("FIRST 1 (\"b\")", &["async"], false), // the agent's own
        ];
        for (value, states, hang) in table {
            let standby = |state: &&str| postgres::Standby {
                pid: 0,
                application_name: "b".to_owned(),
                state: "streaming".to_owned(),
                sync_state: (*state).to_owned(),
                from: String::new(),
                sent: None,
                written: None,
                flushed: None,
                replayed: None,
            };
            let seen = postgres::Observation {
                in_recovery: Some(false),
                synchronous: Some(value.to_owned()),
                standbys: states.iter().map(standby).collect(),
                ..postgres::Observation::default()
            };
            assert_eq!(waits_in_vain(&seen).is_some(), hang, "{value}, {states:?}");
            let standby = postgres::Observation { in_recovery: Some(true), ..seen };
            assert_eq!(waits_in_vain(&standby), None, "{value}, a standby");
        }
    }

    #[test]
    fn a_stopped_server_is_where_its_log_ends_as_far_as_that_is_known() {
        const CHECKPOINT: u64 = 0x300_0060;
        const REPLAYED: u64 = 0x400_0000;
        const END: u64 = 0x500_0000;
        let table = [
            // The record of the stop is the last one. A standby that has flushed only up to its beginning
            // lacks it.
            (ControlState::ShutDown, 0, CHECKPOINT + 1, true),
            (ControlState::InProduction, 0, CHECKPOINT, true),
            (ControlState::ShutDownInRecovery, REPLAYED, REPLAYED, false),
            (ControlState::InArchiveRecovery, REPLAYED, REPLAYED, false),
        ];
        for (state, min_recovery_end, at, was_primary) in table {
            let cluster = Cluster {
                system_id: 7,
                version: 15,
                state,
                standby_signal: false,
                fresh_copy: false,
                timeline: 3,
                checkpoint: postgres::Lsn(CHECKPOINT),
                checkpoint_timeline: 3,
                redo: postgres::Lsn(CHECKPOINT),
                min_recovery_end: postgres::Lsn(min_recovery_end),
                min_recovery_timeline: 3,
                consistent: true,
                checksums: true,
                rewindable: true,
                capacity: Capacity::default(),
            };
            let found = (cluster.clone(), postgres::Lsn(END));
            let rewound = Cluster { fresh_copy: true, ..cluster.clone() };
            let void = (rewound, postgres::Lsn(END));
            for (wal_end, at) in [(None, at), (Some(&found), END), (Some(&void), at)] {
                let seen = stopped(&cluster, wal_end);
                let at = Lsn(at);
                let position = Position { timeline: 3, received: at, flushed: at, replayed: at };
                assert_eq!((seen.position, seen.was_primary), (position, was_primary), "{state}");
            }
        }
    }
}
