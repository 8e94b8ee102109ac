//! A model of one PostgreSQL server: roles, timelines with their ancestry, and what is received, flushed and
//! replayed. It also models how long tasks take, and the server's faults.

use crate::clock::MS;
use crate::invariants::HostId;
use crate::subscription::Worker;
use regent_core::agent::{Filed, Observation, Proxied, Task, Upstream, Waits};
use regent_core::ids::{Epoch, InstanceName, Lsn, Position};
use regent_core::message::Role;
use regent_core::postgres::bound::Bound;
use regent_core::postgres::service::parameter::{Concern, Parameter, Value};
use regent_core::postgres::service::{READ_ONLY, Service};
use regent_core::postgres::setup::{Capacity, Replay, Setup};
use regent_core::postgres::subscriber::Subscriber;
use regent_core::time::Time;
use std::collections::BTreeMap;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Branch {
    /// Its number. Two instances may create the same number.
    pub timeline: u32,
    /// The position where it begins.
    pub start: u64,
    /// The epoch that created it.
    pub epoch: Epoch,
}

/// How far `branch` is part of a history that reaches to `end`. 0 if it is no part of it.
pub fn reach(history: &[Branch], end: u64, branch: &Branch) -> u64 {
    let Some(at) = history.iter().position(|other| other == branch) else { return 0 };
    history.get(at + 1).map_or(end, |next| next.start)
}

/// WAL on its way to a standby.
#[derive(Clone, Copy, Debug)]
pub struct Shipped {
    /// When it arrives.
    pub at: u64,
    /// The end of the shipped WAL.
    pub lsn: u64,
}

/// The WAL that a copied or rewound directory must still replay to become consistent.
#[derive(Clone, Copy, Debug)]
pub struct Lacks {
    /// The timeline that it ends on.
    pub branch: Branch,
    pub end: u64,
    /// When the present start is given up.
    pub until: u64,
    /// The present primary does not have it, and the agent has marked the directory.
    pub in_vain: bool,
}

#[derive(Clone, Debug)]
pub struct Postgres {
    pub role: Role,
    /// It did not run as a standby last.
    pub was_primary: bool,
    /// The upstream that it was told to receive from.
    pub following: Option<(Upstream, HostId)>,
    pub streaming: bool,
    /// WAL on its way to it.
    pub shipped: Option<Shipped>,
    /// WAL of other standbys that its agent has requested, with the timeline.
    pub buffered: Vec<(u32, Shipped)>,
    /// The newest timeline of which it has fetched the history since its start.
    pub knows: u32,
    /// When it will have the histories that it fetches.
    pub fetches: Option<u64>,
    /// Its timelines, the oldest first.
    pub history: Vec<Branch>,
    /// The end of its WAL, received or written.
    pub lsn: u64,
    /// The end of its WAL on disk.
    pub flushed: u64,
    /// It is a copy, and not consistent yet.
    pub lacks: Option<Lacks>,
    pub system_id: Option<u64>,
    /// Grows whenever the server stops. A session ends with the life it began in.
    pub life: u64,
    /// The epoch in which it last became primary by promotion or initialisation.
    pub stint: Epoch,
    /// The standbys that its commits wait for.
    pub waits: Waits,
    /// The flushed position that each of its standbys has reported in this life.
    pub said: BTreeMap<InstanceName, u64>,
    /// What it acknowledged when in this life, as its gate remembers it.
    pub bound: Bound,
    /// Its apply worker, while it is a primary with a lease.
    pub worker: Option<Worker>,
    /// The current task, and its number.
    pub task: Option<(Task, u64)>,
    /// Its role before the replacement of its directory began.
    pub role_before: Option<Role>,
    /// Whether the next task fails.
    pub broken: bool,
    pub told_to_stop: bool,
    /// It stops and has written its last WAL: when its processes end.
    pub ends: Option<u64>,
    /// How long it takes from its last WAL to its end, in nanoseconds.
    pub archives_for: u64,
    /// Whether its agent sees an archive, in which no file waits.
    pub has_archive: bool,
    pub proxied: Proxied,
    /// Whether the next server that it is copied from or rewound to dies right after that.
    pub source_dies: bool,
    /// It neither works nor answers, and does not die.
    pub hung: bool,
    /// Its gate ignores `regent.durability`.
    pub has_older_gate: bool,
    /// Its disk accepts no writes.
    pub disk_stuck: bool,
    /// It refuses the logins of its agent's probes, and serves its clients.
    pub locks_out: bool,
    /// It refuses its agent's test commits, and serves its clients.
    pub denies_tests: bool,
    /// It accepts no new session, which a checkpoint needs, and goes on with the open ones. A smart stop begins like that.
    pub refuses_checkpoints: bool,
    /// A mistake in its configuration. The running server ignores it, and a start fails.
    pub mistake: Option<&'static str>,
    /// What its disk does with a new file.
    pub files: Filed,
    /// What its agent reports of its setup. None while nothing in it is unusual.
    pub setup: Option<Setup>,
    /// WAL that is sent to it does not arrive.
    pub deaf: bool,
    /// It dies soon after every start.
    pub crash_loop: bool,
    pub commit_takes: u64,
    /// How many commits of clients have found a lease and are not over, in this life.
    pub committing: u32,
    /// Of the client commits on disk, when the newest began.
    pub flushed_commit: u64,
}

impl Postgres {
    /// An empty directory.
    pub fn new() -> Postgres {
        Postgres {
            has_older_gate: false,
            role: Role::Preparing,
            was_primary: false,
            following: None,
            streaming: false,
            shipped: None,
            buffered: Vec::new(),
            knows: 0,
            fetches: None,
            history: Vec::new(),
            lsn: 0,
            flushed: 0,
            lacks: None,
            system_id: None,
            life: 1,
            stint: Epoch(0),
            waits: Waits::default(),
            said: BTreeMap::new(),
            bound: Bound::default(),
            worker: None,
            task: None,
            role_before: None,
            broken: false,
            told_to_stop: false,
            ends: None,
            archives_for: 0,
            has_archive: false,
            proxied: Proxied::None,
            source_dies: false,
            hung: false,
            disk_stuck: false,
            locks_out: false,
            denies_tests: false,
            refuses_checkpoints: false,
            mistake: None,
            files: Filed::Written,
            setup: None,
            deaf: false,
            crash_loop: false,
            commit_takes: MS,
            committing: 0,
            flushed_commit: 0,
        }
    }

    pub fn timeline(&self) -> u32 {
        self.history.last().map_or(0, |branch| branch.timeline)
    }

    /// What its agent observes at the moment `at` of the agent's clock.
    pub fn observe(&self, at: Time) -> Observation {
        let (end, flushed) = (Lsn(self.lsn), Lsn(self.flushed));
        Observation {
            at,
            role: self.role,
            was_primary: self.was_primary,
            stops: self.role == Role::Primary && self.stops(),
            broken: self.lacks.is_some_and(|lacks| lacks.in_vain),
            streaming: self.streaming,
            following: self.following.as_ref().map(|(upstream, _)| upstream.clone()),
            turned: self.role == Role::Standby,
            asks: self.role == Role::Standby && !self.gets_histories(),
            position: Position { timeline: self.timeline(), received: end, flushed, replayed: flushed },
            standbys: self.said.iter().map(|(name, said)| (name.clone(), Lsn(*said))).collect(),
            behind: BTreeMap::new(), // without this, the same standbys continue to confirm
            system_id: self.system_id,
            gate_armed: true,
            knows_durability: self.role.runs().then_some(!self.has_older_gate),
            proxied: self.proxied,
            waits: Some(self.waits.clone()),
            room: matches!(self.files, Filed::Refused(_)).then_some(0),
            setup: self.setup.clone().filter(|_| self.runs()).map(Box::new),
            archive: (self.has_archive && self.role == Role::Primary).then(Default::default),
            ..Observation::default()
        }
    }

    /// Ends the replacement of the directory. After a failure the directory is as it was before.
    pub fn give_up_replacing(&mut self, failed: bool) {
        if let Some(before) = self.role_before.take().filter(|_| failed) {
            self.role = before;
        }
    }

    pub fn runs(&self) -> bool {
        matches!(self.role, Role::Primary | Role::Standby)
    }

    /// Whether it was told to stop. It takes no new sessions then, and has ended the open ones.
    pub fn stops(&self) -> bool {
        self.told_to_stop || self.ends.is_some()
    }

    /// From now on this holds its replay up. It goes on receiving.
    pub fn hold_up(&mut self, replay: Replay) {
        self.setup.get_or_insert_default().replay = replay;
    }

    /// From now on its agent reports what clients get.
    pub fn serve(&mut self, is_read_only: bool) {
        let on = Parameter { value: Value::Shown("on".to_owned()), concern: Concern::Clients };
        let parameters = is_read_only.then(|| (READ_ONLY.to_owned(), on)).into_iter().collect();
        self.setup.get_or_insert_default().service = Some(Service { parameters, ..Service::default() });
    }

    /// From now on its agent observes the present mistake in the configuration.
    pub fn inspect_regularly(&mut self) {
        self.setup.get_or_insert_default().start_obstacles = Vec::from_iter(self.mistake.map(str::to_owned));
    }

    /// A subscriber is connected, and confirms nothing.
    pub fn hang_subscriber(&mut self) {
        let hung =
            Subscriber { slot: "shop".to_owned(), unsent: 0, confirmed: Lsn(0), has_failover_slot: false };
        self.setup.get_or_insert_default().subscribers = vec![hung];
    }

    pub fn has_hung_subscriber(&self) -> bool {
        self.role == Role::Primary && self.setup.as_ref().is_some_and(|setup| !setup.subscribers.is_empty())
    }

    /// A parameter of the primary is higher than the same parameter here.
    pub fn stick(&mut self) {
        self.hold_up(Replay::Stuck { needs: Capacity([1; 5]) });
    }

    /// Neither a pause nor a parameter that is too low outlasts a start or a promotion.
    fn replay_goes_on(&mut self) {
        if let Some(setup) = &mut self.setup {
            setup.replay = Replay::Runs;
        }
    }

    /// The server stops, for any reason. WAL that was not on disk is gone.
    pub fn stop(&mut self) {
        if self.runs() {
            self.was_primary = self.role == Role::Primary;
            self.role = Role::Stopped;
            self.lsn = self.flushed;
        }
        self.life += 1;
        (self.told_to_stop, self.ends) = (false, None);
        self.replay_goes_on();
        self.committing = 0;
        self.said.clear();
        self.bound = Bound::default();
        self.worker = None;
        self.streaming = false;
        self.shipped = None;
        (self.knows, self.fetches) = (0, None); // the agent takes newer histories away before each start
        self.hung = false;
    }

    /// A client's commit that began at `began` is on disk, and no longer waits for a standby.
    pub fn committed(&mut self, began: u64) {
        self.committing = self.committing.saturating_sub(1);
        self.flushed_commit = self.flushed_commit.max(began);
    }

    pub fn flush(&mut self) {
        if !self.disk_stuck && !self.hung {
            self.flushed = self.lsn;
        }
    }

    /// Whether it could receive from `upstream`: its own WAL is a part of the upstream's.
    pub fn agrees_with(&self, upstream: &Postgres) -> bool {
        let Some(last) = self.history.last() else { return false };
        let Some(at) = upstream.history.iter().position(|branch| branch == last) else { return false };
        let end = upstream.history.get(at + 1).map_or(upstream.lsn, |next| next.start);
        self.system_id == upstream.system_id && self.lsn <= end
    }

    /// Receives what `upstream` has up to `end`, which lies on one of its timelines.
    pub fn receive(&mut self, upstream: &Postgres, end: u64) {
        self.history = upstream.history_to(end);
        self.lsn = end;
        self.system_id = upstream.system_id;
    }

    /// The timeline of its WAL before `end`.
    pub fn branch_before(&self, end: u64) -> Option<Branch> {
        self.history.iter().rfind(|branch| branch.start < end).copied()
    }

    /// Its timelines that begin at or before `end`.
    pub fn history_to(&self, end: u64) -> Vec<Branch> {
        self.history.iter().take_while(|branch| branch.start <= end).copied().collect()
    }

    /// A task has run its time. `source` is the server to clone or rewind from, if it runs and can be
    /// reached.
    pub fn finish(
        &mut self,
        task: &Task,
        source: Option<Postgres>,
        upstream: Option<(Upstream, HostId)>,
        acted: Epoch,
    ) -> Result<(), String> {
        if self.ends.is_none() && std::mem::take(&mut self.broken) {
            return Err("broken by the script".to_owned());
        }
        if let (Task::StartPrimary | Task::StartStandby(_), Some(mistake)) = (task, self.mistake) {
            return Err(mistake.to_owned());
        }
        match task {
            Task::Initialise => {
                self.system_id = Some(7_000 + acted.0);
                self.history = vec![Branch { timeline: 1, start: 0, epoch: acted }];
                self.stint = acted;
                (self.role, self.was_primary) = (Role::Stopped, true);
            }
            Task::Clone(_) | Task::Rewind(_) => {
                let source = source.ok_or("the primary cannot be reached")?;
                // Without WAL of its own, a directory needs no rewind. It lacks as much as before.
                if matches!(task, Task::Clone(_)) || self.lacks.is_some() || !self.agrees_with(&source) {
                    self.become_copy_of(&source);
                }
                (self.role, self.was_primary) = (Role::Stopped, false);
            }
            Task::Keep { .. } => {
                source.ok_or("the primary cannot be reached")?;
            }
            Task::StartPrimary => self.role = Role::Primary,
            Task::StartStandby(_) => {
                self.role = Role::Standby;
                self.following = upstream;
            }
            Task::Promote { timeline } => {
                if self.role != Role::Standby {
                    return Err("not in recovery".to_owned());
                }
                if matches!(&self.setup, Some(Setup { replay: Replay::Stuck { .. }, .. })) {
                    self.stop();
                    return Err("recovery aborted because of insufficient parameter settings".to_owned());
                }
                self.replay_goes_on();
                self.flushed = self.lsn;
                let next = timeline.unwrap_or(self.timeline() + 1);
                let branch = Branch { timeline: next, start: self.lsn, epoch: acted };
                self.history.push(branch);
                self.stint = acted;
                (self.role, self.streaming, self.following) = (Role::Primary, false, None);
                self.shipped = None;
            }
            Task::Synchronise(waits) => self.waits = waits.clone(),
            Task::Follow(_) | Task::Detach => {
                self.following = upstream;
                self.streaming = false; // from now on it receives from another upstream, or from none
                self.shipped = None;
            }
            Task::Checkpoint { .. } if self.refuses_checkpoints => {
                return Err("the database system is shutting down".to_owned());
            }
            Task::Checkpoint { .. } => self.lsn += 100, // the checkpoint's own record
            // A process that waits for its disk does not die.
            Task::StopImmediately if self.disk_stuck && self.runs() => {
                return Err("its processes do not die".to_owned());
            }
            Task::StopImmediately | Task::StopCleanly | Task::StopFor { .. } => self.stop(),
        }
        Ok(())
    }
}

/// How long a task takes, in nanoseconds: about as long as with a real server.
pub fn duration(task: &Task) -> u64 {
    MS * match task {
        Task::Initialise => 300,
        Task::Clone(_) => 400,
        Task::Keep { .. } => 50,
        Task::Rewind(_) => 200,
        Task::StartPrimary | Task::StartStandby(_) => 100,
        Task::Promote { .. } => 60,
        Task::Follow(_) | Task::Detach => 20,
        Task::Checkpoint { .. } => 30,
        Task::Synchronise(_) => 10,
        Task::StopImmediately => 10,
        Task::StopCleanly | Task::StopFor { .. } => 50,
    }
}
