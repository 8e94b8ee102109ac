//! Gives up regions and takes them back. Any surviving node can drive this, and repeat it after an interruption.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use regent_core::forced::generation::{Founding, Generation, Pledge, next_pledge};
use regent_core::ids::{GENERATION, NodeId, RegionName};
use regent_core::majority::quorum::majority;
use regent_core::witness::Restriction;

use super::handle::Raft;
use super::recovery::{Answer, Regions, Request, is_in};
use super::transport::Unanswered;
use super::types::Member;

const RECONNECT: Duration = Duration::from_secs(5);

type Answers = BTreeMap<u64, Answer>;

impl Raft {
    pub fn restriction(&self) -> Restriction {
        self.recovery.restriction()
    }

    pub fn until_fenced(&self) -> impl Future<Output = ()> + use<> {
        self.recovery.generations.clone().until_fenced()
    }

    /// Asks the other regions whether they have begun to force, until all have said no.
    pub fn seek_confirmation(&self) {
        self.recovery.wants_confirmation.store(true, Ordering::SeqCst);
    }

    /// The generation that would go on without these regions. `None` if the present one does already.
    pub async fn plan_abandonment(&self, lost: &Regions) -> Result<Option<Founding>, String> {
        let answers = self.ask_survivors(lost, Request::Survey(lost.clone())).await?;
        let (_, newest) = newest(&answers)?;
        let lineage = &newest.statement.lineage;
        let is_settled = answers.values().all(|answer| {
            let rivals = &answer.statement.open.rivals;
            answer.statement.highest() <= lineage.present().number && rivals.is_subset(&lineage.generations)
        });
        if is_settled && lost.is_subset(&lineage.lost) && !newest.members.values().any(|one| is_in(one, lost))
        {
            return Ok(None);
        }
        let excused = self.recovery.nodes_in(&pledged(&answers));
        if let Some(id) = answering(&answers).iter().find(|id| !excused.contains_key(id)) {
            return Err(format!(
                "node {id} still answers, so its region is not lost. Leave out --lost-region, or stop that region's \
                 nodes first"
            ));
        }
        founding(&answers, lost).map(Some)
    }

    /// Those of these regions that an interrupted command has begun to give up.
    pub async fn pledged_regions(&self, lost: &Regions) -> Regions {
        let answers = self.ask_survivors(lost, Request::Survey(Regions::new())).await;
        &pledged(&answers.unwrap_or_default()) & lost
    }

    /// The nodes of such regions that the survivors reach.
    pub async fn returned_nodes(&self, lost: &Regions) -> Result<BTreeSet<u64>, String> {
        let regions = self.pledged_regions(lost).await;
        if regions.is_empty() {
            return Ok(BTreeSet::new());
        }
        Ok(answering(&self.ask_survivors(lost, Request::Survey(regions)).await?))
    }

    /// For how long all nodes of a lost region have been fenced, as far as this node knows.
    pub fn fenced_for(&self, region: &RegionName) -> Duration {
        let fenced_at = self.recovery.fenced_at.borrow().clone();
        let nodes = self.recovery.nodes_in(&[region.clone()].into());
        let times = nodes.keys().map(|id| fenced_at.get(&NodeId(*id)).map(|at| at.elapsed()));
        times.min().flatten().unwrap_or_default()
    }

    /// Returns the generation that it has begun, if one was needed.
    pub async fn abandon(&self, lost: &Regions) -> Result<Option<Generation>, String> {
        let Some(planned) = self.plan_abandonment(lost).await? else { return Ok(None) };
        let resumed = self.pledged_regions(lost).await;
        let pledge = Pledge { number: planned.generation.number, lost: lost.clone() };
        // Only now do the logs stand still.
        let answers = self.ask_survivors(lost, Request::Pledge(pledge)).await?;
        let founding = founding(&answers, lost)?;
        let generation = founding.generation;
        let founder = generation.founder.0;
        let member = self.recovery.members().remove(&founder).unwrap_or_default();
        self.ask(founder, &member, Request::Found(founding)).await?;
        if !resumed.is_empty() {
            // This fences the nodes that have returned, before any group begins to wait out its lease.
            self.ask(founder, &member, Request::Survey(resumed)).await?;
        }
        Ok(Some(generation))
    }

    async fn ask_survivors(&self, lost: &Regions, request: Request) -> Result<Answers, String> {
        let mut survivors = self.recovery.members();
        survivors.retain(|_, member| !is_in(member, lost));
        let answers =
            join_all(survivors.iter().map(|(id, member)| self.ask(*id, member, request.clone()))).await;
        survivors.keys().zip(answers).map(|(id, answer)| Ok((*id, answer?))).collect()
    }

    async fn ask(&self, id: u64, member: &Member, request: Request) -> Result<Answer, String> {
        let answer = if id == self.node_id {
            Box::pin(self.recovery.handle(id, request)).await.map_err(Unanswered::Refused)
        } else {
            Box::pin(self.recovery.network.recover(id, member, &request)).await
        };
        answer.map_err(|reason| {
            format!(
                "node {id} in {} {reason}. Every node outside of the lost regions must take part: fix that, and run \
                 the command again",
                member.region
            )
        })
    }

    /// Fences the nodes of a lost region, and returns them if all can become members again.
    pub async fn greet_region(&self, region: &RegionName) -> Result<BTreeMap<u64, Member>, String> {
        let nodes = self.recovery.nodes_in(&[region.clone()].into());
        for (id, member) in &nodes {
            let answer = persistently(|| self.recovery.greet(*id, member)).await.map_err(|reason| {
                format!(
                    "node {id} {reason}. Start it; if it or its disk is gone, run `regent node remove {id}`"
                )
            })?;
            let own = self.recovery.generations.statement();
            if own.is_fenced() || !answer.statement.admits(own.lineage.present()) {
                return Err(format!(
                    "a failover was forced in {region} too, so both sides may have writes of their own: docs/failover.md \
                     says how to choose one"
                ));
            }
            self.note_level(NodeId(*id), answer.level).await;
        }
        Ok(nodes)
    }

    /// Makes the nodes of a lost region members again. Only the leader can do this.
    pub async fn readmit(&self, region: &RegionName, patience: Duration) -> Result<(), String> {
        // All of them are fenced before the first one hears from Raft.
        for (id, member) in self.greet_region(region).await? {
            persistently(|| self.add_member(id, member.clone(), patience))
                .await
                .map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}

/// A pledge cannot be taken back, so it has to be completed even if the regions have returned.
fn pledged(answers: &Answers) -> Regions {
    let pledges = answers.values().filter_map(|answer| answer.statement.open.pledge.as_ref());
    pledges.flat_map(|pledge| pledge.lost.clone()).collect()
}

fn answering(answers: &Answers) -> BTreeSet<u64> {
    answers.values().flat_map(|answer| answer.answering.clone()).collect()
}

/// The link to a region that has just come back may still have dead connections.
async fn persistently<T, E, F: Future<Output = Result<T, E>>>(attempt: impl Fn() -> F) -> Result<T, E> {
    let deadline = tokio::time::Instant::now() + RECONNECT;
    loop {
        match attempt().await {
            Err(_) if tokio::time::Instant::now() < deadline => {}
            result => return result,
        }
        tokio::time::sleep(RECONNECT / 50).await;
    }
}

/// The survivor with the most advanced log, which has every committed entry that any of them has.
fn newest(answers: &Answers) -> Result<(u64, &Answer), String> {
    let newest =
        answers.iter().rev().max_by_key(|(_, answer)| (answer.statement.lineage.present(), answer.last_log));
    newest
        .map(|(id, answer)| (*id, answer))
        .ok_or_else(|| "no member of the cluster would be left".to_owned())
}

fn founding(answers: &Answers, lost: &Regions) -> Result<Founding, String> {
    let (founder, newest) = newest(answers)?;
    if newest.members.iter().any(|(id, member)| !is_in(member, lost) && !answers.contains_key(id)) {
        return Err(format!("this node does not know all members: run the command against node {founder}"));
    }
    let statements: Vec<_> = answers.values().map(|answer| &answer.statement).collect();
    let rivals = statements.iter().flat_map(|statement| &statement.open.rivals);
    // A long-lived log may have grown into the indexes of the next generation, and the lost side further still.
    let reached = newest.last_log.map_or(0, |last| (last.index + GENERATION / 2) / GENERATION);
    let number = next_pledge(&statements, lost).number.max(reached + 1);
    Ok(Founding {
        generation: Generation { number, founder: NodeId(founder) },
        lost: lost.clone(),
        overruled: rivals.copied().filter(|rival| !newest.statement.lineage.knows(*rival)).collect(),
        is_log_complete: newest.voters.iter().all(|voters| {
            voters.iter().filter(|id| !answers.contains_key(id)).count() < majority(voters.len())
        }),
    })
}
