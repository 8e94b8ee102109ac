//! The steps of a forced failover on the Raft leader: check, seal, wait out the lease, choose, force.
//!
//! Only the seal is durable. A sequence that is interrupted leaves it, and the next one waits out a whole lease again.

use super::failover::{Course, Failover};
use crate::ids::NodeId;
use crate::log::state::{RecoveryStep, Rejected, Seal};
use crate::majority::quorum::{Electorate, is_majority};
use crate::mutant::{self, Mutant};
use crate::status::failover_command;
use crate::time::Time;
use std::time::Duration;

const POLL: Duration = Duration::from_millis(10);
/// How long the choice waits for an instance that is starting.
const BOOT: Duration = Duration::from_secs(5);

/// The cluster as one node reaches it.
#[derive(Clone, Debug)]
pub struct Reach {
    pub node: NodeId,
    pub members: Electorate,
    /// Includes the node itself.
    pub reached: Electorate,
}

#[derive(Clone, Debug)]
pub struct Sequence {
    operator: String,
    stage: Stage,
}

#[derive(Clone, Debug)]
enum Stage {
    Checking { patience: Duration },
    Sealing { deadline: Time },
    Confirming { seal: Seal, deadline: Time },
    Outlasting { seal: Seal, lease_end: Time },
}

/// What the caller must do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Next {
    /// Nothing: the group has the right primary.
    Keep,
    /// Write [`RecoveryStep::Seal`], and step again once this node has applied it.
    Seal,
    /// Step again after about this time. An earlier step does no harm.
    Wait(Duration),
    /// Write this entry, which is the last.
    Force(RecoveryStep),
}

impl Sequence {
    /// The witnesses have `patience` to confirm the seal. `operator` is for the history.
    pub fn new(operator: String, patience: Duration) -> Sequence {
        Sequence { operator, stage: Stage::Checking { patience } }
    }

    /// A refusal ends the sequence. Only that of the first step leaves the group as it was.
    pub fn step(&mut self, failover: Failover<'_>, reach: &Reach, at_unix_ms: u64) -> Result<Next, Rejected> {
        let Failover { group, now, .. } = failover;
        let is_forced = group.recovery.seal.is_none() && group.recovery.forced == group.since;
        let is_as_requested = failover.to.is_none_or(|to| group.primary.as_ref() == Some(to));
        match self.stage.clone() {
            Stage::Checking { patience } => {
                if let Course::Keep(_) = feasible_course(failover, reach)? {
                    return Ok(Next::Keep);
                }
                self.stage = Stage::Sealing { deadline: now + patience };
                Ok(Next::Seal)
            }
            // The sequence of an interrupted command goes on, and may be faster than its repetition.
            _ if is_forced && is_as_requested => Ok(Next::Keep),
            Stage::Sealing { deadline } => {
                let seal = group.recovery.seal.clone().ok_or_else(overtaken)?;
                self.stage = Stage::Confirming { seal, deadline };
                self.step(failover, reach, at_unix_ms)
            }
            // Between two seals, another primary may have got a lease.
            Stage::Confirming { seal, .. } | Stage::Outlasting { seal, .. }
                if group.recovery.seal.as_ref() != Some(&seal) && !mutant::on(Mutant::LaterSealEnded) =>
            {
                Err(overtaken())
            }
            Stage::Confirming { seal, deadline } => match failover.remaining_lease() {
                Some(lease) => {
                    self.stage = Stage::Outlasting { seal, lease_end: now + lease };
                    self.step(failover, reach, at_unix_ms)
                }
                None if now <= deadline => Ok(Next::Wait(POLL)),
                None => Err(Rejected::Recovery(format!(
                    "too few nodes have confirmed the end of the lease of group {}: see `regent status`, and run the \
                     command again",
                    group.name
                ))),
            },
            Stage::Outlasting { lease_end, .. } => {
                if now < lease_end && !mutant::on(Mutant::LeaseNotOutlasted) {
                    return Ok(Next::Wait(now.until(lease_end)));
                }
                if now < lease_end + BOOT && (failover.is_premature() || failover.passes_over_wal()) {
                    return Ok(Next::Wait(POLL));
                }
                failover.force(self.operator.clone(), at_unix_ms).map(Next::Force)
            }
        }
    }
}

fn overtaken() -> Rejected {
    Rejected::Recovery("another forced failover has overtaken this one".to_owned())
}

/// A group is sealed only if the failover can be completed, and only if no voter still serves a primary that this node
/// does not hear.
pub fn feasible_course(failover: Failover<'_>, reach: &Reach) -> Result<Course, Rejected> {
    let Failover { state, group, view, now, .. } = failover;
    let course = failover.course()?;
    if !is_majority(&reach.members, &reach.reached) || !is_majority(&group.electorate, &reach.reached) {
        return Err(Rejected::Recovery(format!(
            "too few nodes answer for a failover of group {}: start them. If whole regions are down, run `{}`",
            group.name,
            failover_command(state, &group.name, &reach.reached)
        )));
    }
    let promising = view.standings(group, now).filter(|standing| {
        standing.promised.as_ref().is_some_and(|(holder, _)| view.fresh(group, holder, now).is_none())
    });
    if !failover.blames_region && is_majority(&group.electorate, promising.map(|standing| &standing.witness))
    {
        return Err(Rejected::Recovery(format!(
            "the primary of group {0} holds its lease, although node {1} does not hear it: fix the network, and use \
             `regent switchover {0}`",
            group.name, reach.node
        )));
    }
    Ok(course)
}
