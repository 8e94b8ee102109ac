//! The end of a run. The faults end, everywhere or in all but a minority of the regions, and the groups must
//! recover.

use crate::chance::Chance;
use crate::clock::MS;
use crate::history::{Log, linearizable_assignment};
use crate::invariants::heals::{self, Lack};
use crate::invariants::{HostId, Theorem};
use crate::profile::{Plan, Profile};
use crate::world::World;
use regent_core::ids::InstanceName;
use regent_core::log::replication::Policy;
use regent_core::majority::quorum::is_majority;
use regent_core::message::Role;
use std::time::Duration;

/// How long a group may take until it writes again, beyond ten suspicions.
const WRITES: u64 = 15_000 * MS;
/// How long it may then take until every standby streams.
const STREAMS: u64 = 90_000 * MS;

/// For how long all standbys must then stream.
const STEADY: u64 = 3_000 * MS;

/// What happened to a region that stays away.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Away {
    Dead,
    Cut,
}

impl World {
    /// Ends all faults, except in the regions that chance keeps away. Then it waits until every group has
    /// recovered or the bound has passed. Returns whether recovery was demanded of every group.
    pub(crate) fn recovers(&mut self, seed: u64, profile: &Profile) -> bool {
        let mut chance = Chance::new(seed ^ 0x5EED);
        let partly = profile.plan == Plan::Swarm && chance.once_in(4);
        let away = if partly { self.pick_away(&mut chance) } else { Vec::new() };
        self.mend();
        let how = if chance.once_in(2) { Away::Dead } else { Away::Cut };
        for region in &away {
            match how {
                Away::Dead => self.each_in(*region, World::kill),
                Away::Cut => self.cut_region(*region),
            }
        }
        // Clients in regions that stay away could show nothing of the other regions.
        let here = (0..self.nodes.len()).find(|region| !away.contains(region)).unwrap_or(0);
        for client in self.clients.iter_mut().filter(|client| away.contains(&client.place)) {
            client.place = here;
        }
        let kept_away: Vec<_> = away.iter().map(|region| crate::build::region_name(*region)).collect();
        self.say(|_| match &kept_away[..] {
            [] => "-- all faults are over".to_owned(),
            away => format!("-- all faults are over, but regions {away:?} stay away"),
        });
        let begun = self.now;
        self.run(1_000 * MS);
        let demanded: Vec<usize> = (0..self.groups.len()).filter(|group| self.can(*group, &away)).collect();
        let since: Vec<(u64, u64)> = (0..self.groups.len()).map(|group| self.served(group)).collect();
        let bound = self.bound();
        self.wait(bound, |world| {
            demanded.iter().all(|group| world.lack(*group, since[*group].0, since[*group].1).is_none())
        });
        // Decisions that the log had not recorded may have changed an electorate meanwhile.
        let governed = |world: &World, group: &usize| world.governed(*group, &away);
        let demanded: Vec<usize> = demanded.into_iter().filter(|group| governed(self, group)).collect();
        for group in &demanded {
            let lack = self.lack(*group, since[*group].0, since[*group].1);
            self.settle_group(*group, lack, self.now - begun);
        }
        if partly || !self.is_sound() {
            return demanded.len() == self.groups.len();
        }
        self.wait_until_all_stream();
        for group in 0..self.groups.len() {
            let idle = (!self.idle(group).is_empty()).then_some(Lack::Streaming);
            self.settle_group(group, idle, self.now - begun);
        }
        self.settle_histories();
        true
    }

    /// The regions that stay away: fewer than half.
    fn pick_away(&self, chance: &mut Chance) -> Vec<usize> {
        let mut regions: Vec<usize> = (0..self.nodes.len()).collect();
        chance.shuffle(&mut regions);
        regions.truncate(chance.index((regions.len() - 1) / 2) + 1);
        regions
    }

    /// Whether a majority of a group's electorate remains.
    fn governed(&self, group: usize, away: &[usize]) -> bool {
        let Some(known) = self.raft.state.groups.get(&self.groups[group]) else { return false };
        let left =
            self.nodes.iter().enumerate().filter(|(at, _)| !away.contains(at)).map(|(_, peer)| &peer.id);
        is_majority(&known.electorate, left)
    }

    /// Whether the rest of a group can recover at all. A majority of its witnesses must remain, and an
    /// instance with data that a majority of them may name. Where commits wait for standbys, one must remain
    /// to confirm them.
    fn can(&self, group: usize, away: &[usize]) -> bool {
        let Some(known) = self.raft.state.groups.get(&self.groups[group]) else { return false };
        if away.is_empty() {
            return true;
        }
        // Where commits wait for a standby, one must remain beside the primary.
        let here = |who: &&HostId| !away.contains(&self.links.region(self.hosts[**who].end));
        let waits = known.terms.mode.waits_for_standbys() && known.terms.policy != Policy::Degrade;
        if waits && self.members[group].iter().filter(here).count() < 2 {
            return false;
        }
        // Where an heir must gather WAL, enough of the instances that it would ask must remain.
        let asked = known.configuration.as_ref().filter(|of| of.must_gather());
        let answers = |name: &&InstanceName| here(&&self.by_name[*name]);
        if asked.is_some_and(|of| of.members.iter().filter(answers).count() < of.to_gather()) {
            return false;
        }
        let left: Vec<_> = self.nodes.iter().enumerate().filter(|(at, _)| !away.contains(at)).collect();
        let standings: Vec<_> = left
            .iter()
            .filter_map(|(at, peer)| peer.witness.standing(&self.groups[group], self.local(*at)))
            .collect();
        self.members[group].iter().any(|who| {
            let host = &self.hosts[*who];
            let data = host.postgres.role != Role::Preparing || host.postgres.role_before.is_some();
            let voters =
                standings.iter().filter(|s| s.may_name.contains(&host.me.instance)).map(|s| &s.witness);
            let named = is_majority(&known.electorate, voters)
                && standings.iter().all(|s| s.electorate == known.electorate);
            data && named && !away.contains(&self.links.region(host.end))
        })
    }

    /// The bound for the slowest group.
    fn bound(&self) -> u64 {
        let suspicions = self.raft.state.groups.values().map(|group| group.terms.suspicion);
        let longest = suspicions.max().unwrap_or(Duration::ZERO);
        WRITES + 10 * u64::try_from(longest.as_nanos()).expect("a short time")
    }

    fn wait(&mut self, span: u64, well: impl Fn(&World) -> bool) {
        let end = self.now + span;
        while self.now < end && self.is_sound() && !well(self) {
            self.run(100 * MS);
            self.judge_queues();
        }
    }

    /// Waits until all standbys have streamed for a while. A standby streams from the moment when it
    /// connects. Only then may it learn that it went too far on an old timeline.
    fn wait_until_all_stream(&mut self) {
        let streams = |world: &World| (0..world.groups.len()).all(|group| world.idle(group).is_empty());
        let end = self.now + STREAMS;
        let mut since = None;
        while self.now < end && self.is_sound() && since.is_none_or(|since| self.now < since + STEADY) {
            self.run(100 * MS);
            self.judge_queues();
            since = streams(self).then(|| since.unwrap_or(self.now));
        }
    }

    pub(crate) fn settle_group(&mut self, group: usize, lack: Option<Lack>, span: u64) {
        let name = self.groups[group].as_str().to_owned();
        heals::settle(&name, lack, span / 1_000 / MS, &mut self.invariants.found);
    }

    /// Writes acknowledged and reads answered so far.
    fn served(&self, group: usize) -> (u64, u64) {
        (self.tally.acknowledged[group], self.invariants.groups[group].reads.answered)
    }

    /// What a group lacks, if it had served that many writes and reads before.
    pub(crate) fn lack(&self, group: usize, writes: u64, reads: u64) -> Option<Lack> {
        let (written, read) = self.served(group);
        if self.gates(group).len() != 1 {
            Some(Lack::Primary)
        } else if !self.recorded(group) {
            Some(Lack::Record)
        } else if written <= writes {
            Some(Lack::Writes)
        } else if read <= reads {
            Some(Lack::Reads)
        } else {
            None
        }
    }

    /// Judges the histories when the world is calm: all lost writes are accounted for, and every watcher
    /// knows the last epoch.
    fn settle_histories(&mut self) {
        for group in 0..self.groups.len() {
            let known = &self.raft.state.groups[&self.groups[group]];
            let epoch = known.epoch;
            let log: Log =
                known.history.iter().map(|change| (change.epoch, change.primary.clone())).collect();
            let gates = self.gates(group);
            let running = self.nodes.iter().filter(|peer| peer.process.up).map(|peer| peer.id);
            let (judged, found) = self.invariants.of(group);
            judged.watch.settle(running, epoch, found);
            for broken in linearizable_assignment::check(&judged.told, &log) {
                found.demand(Theorem::LinearizableAssignment, false, |_| broken.sentence);
            }
            for (who, _) in gates {
                let postgres = &self.hosts[who].postgres;
                let lost = judged.loss.settle(who, &postgres.history, postgres.lsn, found);
                self.tally.lost += lost as u64;
            }
        }
    }
}
