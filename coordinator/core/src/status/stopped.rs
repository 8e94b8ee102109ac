//! Writes that are stopped until an operator acts, and what to do.

use super::electorate::no_majority;
use super::group::Look;
use super::{Problem, ProblemKind};
use crate::ids::InstanceName;
use crate::log::state::Group;
use crate::majority::quorum::is_majority;
use crate::message::Role;

impl Look<'_> {
    /// Whether an instance that this node does not hear may hold a lease: too few voters are known to refuse it one.
    pub fn may_write_unseen(&self) -> bool {
        if self.has_lease() || self.group.instances.keys().all(|name| self.is_heard(name)) {
            return false;
        }
        // The voters that were given up still count for the old primary.
        if self.group.recovery.seal.is_some() && self.split_brain().is_some() {
            return true;
        }
        let grantors = self.group.electorate.iter().filter(|id| {
            let promise = self.view.last_standing(**id).and_then(|(standing, _)| standing.promised.as_ref());
            !self.sight.reached.contains(id) || promise.is_some_and(|(holder, _)| !self.is_heard(holder))
        });
        is_majority(&self.group.electorate, grantors)
    }

    fn is_heard(&self, name: &InstanceName) -> bool {
        self.view.fresh(self.group, name, self.sight.now).is_some()
    }

    pub fn writes_unknown(&self) -> Option<Problem> {
        let primary = self.view.current(self.group).1?;
        if !self.may_write_unseen() {
            return None;
        }
        let me = self.sight.me;
        let text = if self.is_heard(primary) {
            format!(
                "writes are unknown: {primary} takes none, but the nodes that node {me} cannot reach may have another primary"
            )
        } else {
            format!("writes are unknown: node {me} does not hear primary {primary}, which may be committing")
        };
        Some(Problem::new(ProblemKind::WritesUnknown, text).about(primary))
    }

    pub fn stopped(&self) -> Option<Problem> {
        if self.has_lease() {
            return self.awaits_positions();
        }
        let no_majority = no_majority(&self.voters(&self.group.electorate));
        match no_majority {
            Some(text) if self.sight.is_linked => Some(Problem::new(ProblemKind::NoMajority, text)),
            _ => self.awaits_lost(),
        }
    }

    /// In `quorum`, the heir holds its lease while it waits for others that may have commits that it lacks.
    fn awaits_positions(&self) -> Option<Problem> {
        let configuration = self.group.configuration.as_ref().filter(|known| known.must_gather())?;
        let heir = self.view.fresh(self.group, self.view.current(self.group).1?, self.sight.now)?;
        let silent: Vec<&InstanceName> =
            configuration.members.iter().filter(|name| self.is_silent(name)).collect();
        let needed = (configuration.to_gather() + silent.len()).saturating_sub(configuration.members.len());
        let waits = heir.role == Role::Standby && needed > 0;
        waits.then(|| {
            Problem::new(ProblemKind::PositionsMissing, start_first(self.group, needed, &silent))
                .about(&heir.instance)
        })
    }

    /// The witnesses name only the primary and its succession, and no node hears any of these. Section "When no
    /// instance can be named" in `docs/internals/protocol.md`.
    fn awaits_lost(&self) -> Option<Problem> {
        if self.group.repairs.is_sealed || self.group.recovery.seal.is_some() || self.may_write_unseen() {
            return None;
        }
        let (epoch, primary) = self.view.current(self.group);
        let successors =
            self.group.succession.iter().filter(|name| !self.group.repairs.outdated.contains_key(*name));
        let able: Vec<&InstanceName> = primary.into_iter().chain(successors).collect();
        // Agents may not know this node, or not reach it.
        let mut present = self.view.standings(self.group, self.sight.now);
        let elsewhere = present.any(|one| one.hears.iter().any(|(name, _)| able.contains(&name)));
        let lost = !able.is_empty() && !elsewhere && able.iter().all(|name| self.is_silent(name));
        let settled = epoch == self.group.epoch && self.group.paused.is_none();
        (lost && settled).then(|| self.until_back(&able))
    }

    /// One of the lost instances has to come back: only they surely have every acknowledged commit.
    fn until_back(&self, lost: &[&InstanceName]) -> Problem {
        let names: Vec<&str> = lost.iter().map(|name| name.as_str()).collect();
        let (are, their) = if lost.len() == 1 { ("is", "its") } else { ("are", "their") };
        let text = format!("writes are stopped until {} is back", names.join(" or "));
        let condition =
            format!("{} {are} lost for good, and you give up {their} last commits", names.join(" and "));
        self.towards_failover(Problem::new(ProblemKind::PrimaryLost, text), &condition)
    }
}

/// So many of the silent instances have to report before the heir is promoted.
fn start_first(group: &Group, needed: usize, silent: &[&InstanceName]) -> String {
    let (group, mode) = (&group.name, group.terms.mode);
    let names: Vec<&str> = silent.iter().map(|name| name.as_str()).collect();
    let all = names.join(", ");
    let which = if names.len() == needed { names.join(" and ") } else { format!("{needed} of {all}") };
    let their = if names.len() == 1 { "its" } else { "their" };
    format!(
        "writes are stopped: start {which}, or give up {their} commits with \
         `regent group set {group} --mode async`, and set {mode} again later"
    )
}
