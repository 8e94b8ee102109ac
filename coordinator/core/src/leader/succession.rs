//! The succession: which standbys may take over, and in which order. The leader keeps it in the log. Safety
//! treats it as advice only, but the speed of a failover depends on it. [`crate::fitness`] says why the
//! other standbys may not take over.

use crate::fitness::{Fitness, Purpose, fitness};
use crate::ids::{Epoch, InstanceName};
use crate::leader::view::GroupView;
use crate::log::replication::Offer;
use crate::log::state::{Group, MAX_INSTANCES};
use crate::log::tags::priority;
use crate::message::Report;
use crate::mutant::{self, Mutant};
use crate::planned::switchover::candidates;
use crate::time::Time;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a member of the succession may be silent before it is dropped. A short interruption does not cost
/// it its place.
pub const FORGET_AFTER: Duration = Duration::from_secs(2);

/// How long a standby must have streamed without a break before its priority moves it ahead of others.
/// Otherwise an heir that comes and goes would change the succession each time.
pub const CALM: Duration = Duration::from_secs(3);

/// For how long after a lag a standby may move ahead of more distant ones.
const LAG_REMEMBERED: Duration = Duration::from_secs(60);

/// Whether an instance has turned to the primary of epoch `since`: it has received from that primary, and its
/// last reported timeline is not older. An instance that has not may hold lost WAL and lack everything in
/// that primary's history.
pub fn has_turned<'a>(
    report: &'a Report,
    since: Epoch,
    primary: Option<&Report>,
    reported: impl Fn(&InstanceName) -> Option<&'a Report>,
) -> bool {
    let older = primary.is_some_and(|primary| report.position.timeline < primary.position.timeline);
    (followed(report, reported) >= since && !older) || mutant::on(Mutant::TurningIgnored)
}

/// The highest epoch of a primary that an instance has followed. An instance that receives through another
/// standby knows only that both agree. So it has followed the same primary as that standby.
pub(crate) fn followed<'a>(
    report: &'a Report,
    reported: impl Fn(&InstanceName) -> Option<&'a Report>,
) -> Epoch {
    let mut current = report;
    for _ in 0..MAX_INSTANCES {
        match current.through.as_ref().map(&reported) {
            _ if mutant::on(Mutant::ChainIgnoredByCascade) && current.through.is_some() => {
                return Epoch(u64::MAX);
            }
            None => return current.followed,
            Some(Some(next)) => current = next,
            Some(None) => break,
        }
    }
    Epoch(0) // an instance of the chain has not reported, or the chain is a circle
}

/// How many bytes of WAL an instance is behind the last reported position of the primary. `None` without a
/// report of the primary.
pub fn lag_bytes(group: &Group, view: &GroupView, report: &Report) -> Option<u64> {
    let primary = view.current(group).1?;
    let (ahead, _) = view.last_report(primary)?;
    Some(ahead.position.received.0.saturating_sub(report.position.flushed.0))
}

/// The succession as it should be now. Members keep their places while they may stay, and new ones come after
/// them, by name. Standbys with a higher priority come before those with a lower one. But a standby moves
/// ahead only after it has been fit for [`CALM`] without a break. A standby that has recovered from a lag
/// moves ahead of equal ones that are farther from the primary.
///
/// A member that has just stopped streaming stays. When the primary fails, every standby stops streaming,
/// moments before the witnesses look for an heir. A standby that has all WAL needs no stream at all: an instance
/// that has every commit is not given up for a primary that is going away, however long that takes. A member that
/// still has to turn to a new primary also stays, but behind those that have turned. A standby with a
/// [doubt](crate::fitness::Doubt) that weighs comes after those without.
///
/// In all modes but `async`, the succession is taken from the primary's offer. Before the first offer in this
/// epoch, it stays as it is. After a change of primary, commits wait for all of its members anyway. After a
/// change of the mode, an heir is better than none.
///
/// An instance that is being removed or stopped leaves at once in `async`. In the other modes it leaves when
/// the primary's offer has another standby: until then it may be the only one that has every commit.
pub fn desired(group: &Group, view: &GroupView, now: Time) -> Option<(Vec<InstanceName>, Option<Offer>)> {
    let mut candidates = able(group, view, now);
    if !group.terms.mode.succession_needs_offer() {
        candidates.retain(|name| !group.lets_go_of(name));
        return Some((candidates, None));
    }
    let report = view.fresh(group, view.current(group).1?, now)?;
    let offer = report.offer.as_ref()?;
    if offer.version == 0 || report.claims != Some(group.epoch) {
        return None;
    }
    candidates.retain(|name| offer.members.contains(name));
    if candidates.iter().any(|name| !group.lets_go_of(name)) {
        candidates.retain(|name| !group.lets_go_of(name));
    }
    Some((candidates, Some(offer.clone())))
}

fn able(group: &Group, view: &GroupView, now: Time) -> Vec<InstanceName> {
    let (mut able, mut turning, mut ranks) = (Vec::new(), Vec::new(), BTreeMap::new());
    for name in candidates(group) {
        let rank = match fitness(group, view, name, now, Purpose::Succession) {
            Fitness::Unfit(_) => continue,
            Fitness::Fit => 0,
            Fitness::Later => 1,
            Fitness::Last => 2,
        };
        ranks.insert(name, if mutant::on(Mutant::DoubtfulHeirFirst) { 0 } else { rank });
        // An instance that joins has turned already.
        if group.succession.contains(name) && !has_turned_to_primary(group, view, name) {
            turning.push(name);
        } else {
            able.push(name);
        }
    }
    let mut placed = by_priority(group, view, able.into_iter(), now);
    placed.sort_by_key(|name| ranks.get(name));
    for equals in placed.chunk_by_mut(|one, other| {
        ranks.get(one) == ranks.get(other) && priority(group, one) == priority(group, other)
    }) {
        advance_recovered(group, view, equals, now);
    }
    if let Some(primary) = view.current(group).1.filter(|_| group.terms.has_local_sync) {
        let is_first =
            |name: &InstanceName| group.are_neighbors(primary, name) && !mutant::on(Mutant::LocalStandbyLast);
        placed.sort_by_key(|name| (ranks.get(name), !is_first(name)));
    }
    placed.into_iter().chain(turning).cloned().collect()
}

/// Rule "A burst of lag costs no place for good" in `docs/internals/protocol/availability.md`.
fn advance_recovered(group: &Group, view: &GroupView, equals: &mut [&InstanceName], now: Time) {
    let Some(primary) = view.current(group).1 else { return };
    let home = group.instances.get(primary).map(|place| &place.region);
    for index in 1..equals.len() {
        let name = equals[index];
        // It is the nearest, but would be lost with the primary's region.
        let is_beside = group.instances.get(name).map(|place| &place.region) == home;
        if is_beside || !has_recovered(view, name, now) || mutant::on(Mutant::LagCostsPlace) {
            continue;
        }
        let ahead = equals[..index].iter().rev();
        let farther = ahead.take_while(|other| view.distances().is_nearer(primary, name, other)).count();
        equals[index - farther..=index].rotate_right(1);
    }
}

fn has_recovered(view: &GroupView, name: &InstanceName, now: Time) -> bool {
    let (Some(lagged), Some(fit)) = (view.lagged_at(name), view.fit_since(name)) else { return false };
    let is_calm = now >= lagged.max(fit) + CALM || mutant::on(Mutant::RecoveredAtOnce);
    is_calm && now < lagged + LAG_REMEMBERED
}

fn has_turned_to_primary(group: &Group, view: &GroupView, name: &InstanceName) -> bool {
    let primary = view.current(group).1.and_then(|primary| view.last_report(primary));
    let Some((report, _)) = view.last_report(name) else { return false };
    has_turned(report, group.since, primary.map(|(report, _)| report), |name| {
        view.last_report(name).map(|(report, _)| report)
    })
}

/// Keeps the given order, but places a standby that has been fit for long enough before all with a lower
/// priority.
fn by_priority<'a>(
    group: &Group,
    view: &GroupView,
    names: impl Iterator<Item = &'a InstanceName>,
    now: Time,
) -> Vec<&'a InstanceName> {
    let mut placed: Vec<&InstanceName> = Vec::new();
    for name in names {
        let is_calm = view.fit_since(name).is_some_and(|since| now >= since + CALM);
        match placed.iter().position(|other| priority(group, other) < priority(group, name)) {
            Some(place) if is_calm => placed.insert(place, name),
            _ => placed.push(name),
        }
    }
    placed
}
