//! Predicts the loss of the primary's region: the heir, the length of the outage, and the lost WAL. Also
//! predicts how long commits wait in a switchover or a restart.

use crate::agent::REPORT_INTERVAL;
use crate::fitness::{Purpose, fitness};
use crate::ids::{InstanceName, NodeId, RegionName, WAL_SEGMENT};
use crate::leader::succession::lag_bytes;
use crate::leader::view::GroupView;
use crate::log::replication::{Configuration, Policy};
use crate::log::state::Group;
use crate::majority::quorum::majority;
use crate::message::Report;
use crate::time::{Time, held, to_hold};
use std::time::Duration;

/// One flush, which makes a vote durable.
const FLUSH: Duration = Duration::from_millis(5);
/// How many bytes of WAL an heir replays in a second. This is an assumption: agents do not measure it. One process
/// replays, faster than this with the data in memory, and slower if it has to read each block from disk.
const REPLAYED_IN_A_SECOND: u32 = 50_000_000;
/// From the certificate until PostgreSQL is promoted and its gate is open.
const PROMOTION: Duration = Duration::from_millis(70);
/// The time a standby needs to disconnect from the old primary and report its position.
const TURN: Duration = Duration::from_millis(30);
/// Until a client knows the new primary and is connected.
const RECONNECT: Duration = Duration::from_millis(20);
/// Until a PostgreSQL that has just made a checkpoint has stopped.
const STOP: Duration = Duration::from_millis(50);
/// Until PostgreSQL has started, if no start has been seen.
const START: Duration = Duration::from_millis(300);
/// Round trips until a standby confirms to a new primary. It connects and logs in (five), and asks for the
/// identity and history of the primary (two). It receives the end of the old timeline and leaves it (two),
/// begins on the new one (two), and confirms (one).
const CONFIRMING: u32 = 12;
/// The same if it has a connection with a login already, in halves: the primary may be promoted just after it
/// was asked for WAL, then sends that, and gets the report.
const CONFIRMING_CONNECTED: u32 = 3;
/// Bytes that a new connection sends before the first answer: ten packets (RFC 6928). The amount doubles with
/// each round trip.
const FIRST_SENT: u64 = 10 * 1_448;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Forecast {
    pub heir: InstanceName,
    /// From the loss of the primary's region to the first commit on the heir.
    pub outage: Duration,
    /// Whether commits wait after that until another instance returns, because none would be left to confirm
    /// them.
    pub waits: bool,
    /// WAL that only the primary has, in bytes. 0 while `sync` or `quorum` is in force, where none of it was
    /// acknowledged.
    pub lost_bytes: u64,
    /// In `bounded`, while it is in force: lost commits were acknowledged at most this long before the last
    /// acknowledgement.
    pub rpo: Option<Duration>,
}

/// Predicts the loss of the primary's whole region. `region_of` gives the region of each witness. `None` if no
/// standby could take over, or if too few witnesses would be left: one that is not heard now does not count.
pub fn forecast(
    group: &Group,
    view: &GroupView,
    region_of: impl Fn(NodeId) -> Option<RegionName>,
    primary_region: Option<RegionName>,
    now: Time,
) -> Option<Forecast> {
    let heir = group
        .succession
        .iter()
        .find(|name| !fitness(group, view, name, now, Purpose::Failover).is_unfit())?;
    let mut votes: Vec<Duration> = view
        .standings(group, now)
        .map(|standing| standing.witness)
        .filter(|id| primary_region.is_none() || region_of(*id) != primary_region)
        .filter_map(|id| round_trip(view, id, heir))
        .map(|round_trip| round_trip / 2)
        .collect();
    votes.sort_unstable();
    let last = votes.get(majority(group.electorate.len()) - 1)?;
    let report = view.last_report(heir).map(|(report, _)| report)?;
    let confirmed = group.in_force() && group.terms.mode.rpo().is_none();
    let lost_bytes = if confirmed { 0 } else { lag_bytes(group, view, report).unwrap_or(0) };
    // An heir that may lack a commit asks the others first. They hear of the decision and then answer.
    let gathers = group.configuration.as_ref().is_some_and(Configuration::must_gather);
    let gathering = if gathers { *last * 2 + TURN } else { Duration::ZERO };
    let lost_region = primary_region.as_ref();
    let confirming =
        after_change(group, heir, || confirming(group, view, heir, &region_of, lost_region, now));
    let outage =
        group.terms.suspicion + FLUSH + *last + gathering + replaying(report) + PROMOTION + RECONNECT;
    Some(Forecast {
        heir: heir.clone(),
        outage: outage + confirming.unwrap_or_default(),
        waits: confirming.is_none(),
        lost_bytes,
        rpo: if group.in_force() { group.terms.mode.rpo() } else { None },
    })
}

/// How long an heir replays after the decision, before it is promoted. This takes all the WAL that it has not replayed
/// now: a query may hold up the replay until the promotion begins.
fn replaying(heir: &Report) -> Duration {
    Duration::from_secs(heir.position.unreplayed()) / REPLAYED_IN_A_SECOND
}

/// How long the first commit of a new primary waits for a standby. Zero if it need not wait.
/// Rule "A new primary proceeds alone" in `docs/protocol.md`.
fn after_change(
    group: &Group,
    primary: &InstanceName,
    confirming: impl FnOnce() -> Option<Duration>,
) -> Option<Duration> {
    let place = group.succession.iter().position(|name| name == primary);
    // A successor from outside of the succession first takes one of its places.
    let followed = place.map_or(group.terms.mode.count() > 1, |place| place + 1 < group.succession.len());
    let alone = group.terms.policy == Policy::Proceed && !followed;
    if alone { Some(Duration::ZERO) } else { confirming() }
}

/// How long the first commit of a new primary waits for the nearest remaining standby to connect and confirm
/// it. `None` if no standby remains. In rare cases the nearest standby may not confirm, and the wait is
/// longer.
fn confirming(
    group: &Group,
    view: &GroupView,
    primary: &InstanceName,
    region_of: impl Fn(NodeId) -> Option<RegionName>,
    lost_region: Option<&RegionName>,
    now: Time,
) -> Option<Duration> {
    if !group.terms.mode.waits_for_standbys() || group.terms.policy == Policy::Degrade {
        return Some(Duration::ZERO);
    }
    let others = view.all_fresh(group, now).filter(|report| report.instance != *primary);
    let others = others.filter(|report| {
        group.instances.get(&report.instance).is_some_and(|place| Some(&place.region) != lost_region)
    });
    let waits = others.map(|other| {
        // The distance is not known if no witness is in the region of the standby.
        let distance = between(group, view, primary, &other.instance, &region_of).unwrap_or_default();
        match other.connected.contains(primary) {
            true => distance * CONFIRMING_CONNECTED / 2,
            false => distance * (CONFIRMING + sent_again(other)),
        }
    });
    waits.min()
}

/// Further round trips until a new connection has sent the written part of the current WAL file, which it
/// sends from its start.
fn sent_again(standby: &Report) -> u32 {
    let (written, segment) = (standby.position.flushed.0, standby.wal_segment.unwrap_or(WAL_SEGMENT));
    (written % segment / FIRST_SENT + 1).ilog2()
}

/// The witnesses are too far away for a lease without breaks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TooFar {
    /// The round trip to the nearest witnesses that make a majority.
    pub round_trip: Duration,
    /// A ttl that is long enough.
    pub enough: Duration,
}

/// The ttl, in whole milliseconds, for a lease without breaks. `round_trip` is the one to the nearest
/// witnesses that make a majority. A promise counts from when it was requested, and the next one has to
/// arrive before it ends. The result leaves room for one lost answer. `None` if the present ttl is long
/// enough.
pub fn longer_ttl(ttl: Duration, round_trip: Duration) -> Option<Duration> {
    let next = round_trip + REPORT_INTERVAL;
    (next >= held(ttl)).then(|| to_hold(next + REPORT_INTERVAL))
}

/// Whether the witnesses that report are too far away for a lease without breaks. Also `None` while the round
/// trips of a majority are not known.
pub fn too_far(group: &Group, view: &GroupView, primary: &InstanceName, now: Time) -> Option<TooFar> {
    let distances =
        view.standings(group, now).filter_map(|standing| round_trip(view, standing.witness, primary));
    // Agents report zero until they have measured the round trip.
    let mut trips: Vec<Duration> = distances.filter(|trip| !trip.is_zero()).collect();
    trips.sort_unstable();
    let round_trip = *trips.get(majority(group.electorate.len()) - 1)?;
    longer_ttl(group.terms.ttl, round_trip).map(|enough| TooFar { round_trip, enough })
}

/// The round trip between a witness and an instance.
fn round_trip(view: &GroupView, from: NodeId, to: &InstanceName) -> Option<Duration> {
    let (standing, _) = view.last_standing(from)?;
    let (_, rtt_us) = standing.hears.iter().find(|(heard, _)| heard == to)?;
    Some(Duration::from_micros(u64::from(*rtt_us)))
}

/// The round trip between two instances, as measured to a witness in the region of `other`.
fn between(
    group: &Group,
    view: &GroupView,
    one: &InstanceName,
    other: &InstanceName,
    region_of: impl Fn(NodeId) -> Option<RegionName>,
) -> Option<Duration> {
    let region = &group.instances.get(other)?.region;
    let mut beside = group.electorate.iter().filter(|id| region_of(**id).as_ref() == Some(region));
    beside.find_map(|id| round_trip(view, *id, one))
}

/// How long commits will wait in a switchover. The old primary stops, which takes a round trip to its
/// successor. Its release reaches a majority of witnesses, and their votes reach the successor. The successor
/// replays the WAL that it has and is promoted, and a standby confirms to it if commits wait for that. `None`
/// while the round trips are not known.
pub fn pause(
    group: &Group,
    view: &GroupView,
    from: &InstanceName,
    to: &InstanceName,
    region_of: impl Fn(NodeId) -> Option<RegionName>,
    now: Time,
) -> Option<Duration> {
    let distance = between(group, view, from, to, &region_of)?;
    let witnesses = group.electorate.iter();
    let mut votes: Vec<Duration> = witnesses
        .filter_map(|id| Some((round_trip(view, *id, from)? + round_trip(view, *id, to)?) / 2))
        .collect();
    votes.sort_unstable();
    let last = votes.get(majority(group.electorate.len()) - 1)?;
    let confirming = after_change(group, to, || confirming(group, view, to, &region_of, None, now))?;
    let (heir, _) = view.last_report(to)?;
    Some(STOP + distance + *last + FLUSH + replaying(heir) + PROMOTION + RECONNECT + confirming)
}

/// Whether the commits of a new primary need the old one as a standby, because no other could confirm them.
pub fn needs_old_primary(
    group: &Group,
    view: &GroupView,
    from: &InstanceName,
    to: &InstanceName,
    now: Time,
) -> bool {
    let waits = group.terms.mode.waits_for_standbys() && group.terms.policy == Policy::Block;
    let others =
        view.all_fresh(group, now).filter(|report| report.instance != *from && report.instance != *to);
    waits && others.count() < group.terms.mode.count()
}

/// How long commits will wait while an instance that they depend on restarts. It stops, which takes a primary
/// a round trip to its heir, and starts again. If commits have to be confirmed, a standby then reconnects to
/// a primary and confirms them.
pub fn restart(
    group: &Group,
    view: &GroupView,
    instance: &InstanceName,
    region_of: impl Fn(NodeId) -> Option<RegionName>,
    now: Time,
) -> Duration {
    let heir = group.succession.first().filter(|heir| *heir != instance);
    let distance = heir.and_then(|heir| between(group, view, instance, heir, &region_of)).unwrap_or_default();
    let starts = view.last_report(instance).and_then(|(report, _)| report.started_in).unwrap_or(START);
    let leads = view.current(group).1 == Some(instance);
    let confirming = if leads { confirming(group, view, instance, &region_of, None, now) } else { None };
    STOP + distance + starts + RECONNECT + confirming.unwrap_or_default()
}
