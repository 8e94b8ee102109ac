//! The upkeep of one server's pools, and the spare connections on the failover candidates.

use super::limit::{CAPACITY, LESS_SESSIONS};
use super::{Class, Owner, Place};
use crate::control::{Instance, PATIENCE};
use crate::group::Group;
use crate::now;
use crate::standing::bytea;
use regent_proxy_core::Side;
use regent_proxy_core::logins::{lacking_size, spares};
use regent_proxy_core::pool::Need;
use regent_proxy_core::session::Remains;
use regent_runtime::lock::Lock;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const INTERVAL: Duration = Duration::from_millis(500);
/// Between checks of a standby's free places while it needs no further spare.
const RECHECK: Duration = Duration::from_secs(2);
/// The most spares that are opened in one interval.
const STEP: usize = 16;
/// Between the starts of their logins, so that the candidate's replay keeps a CPU.
const SPACING: Duration = Duration::from_millis(15);
/// After the candidate has refused one.
const RETRY: Duration = Duration::from_secs(10);

/// Closes the idle connections when the instance is no longer watched.
struct Closer<'a>(&'a Instance);

impl Drop for Closer<'_> {
    fn drop(&mut self) {
        self.0.pools.close();
    }
}

pub(crate) async fn keep(group: &Group, instance: &Arc<Instance>) {
    let _closer = Closer(instance);
    let mut resumes = now();
    let mut next_check = now();
    loop {
        sleep(INTERVAL).await;
        let is_draining = group.shared.is_draining();
        let settings = group.shared.settings();
        let config = &settings.config;
        instance.pools.tidy(
            |role| config.pool_size_of(role),
            |idle| {
                let (link, remains) = &mut *idle.connection;
                is_draining
                    || now().saturating_sub(idle.since) > config.pool_idle_timeout()
                    || remains.is_orphaned()
                    || link.has_ended()
                    || !group.topology().is_current(&instance.name, link.opened)
            },
        );
        let classes = group.shared.classes.sweep();
        for class in &classes {
            class.size.store(config.pool_size_of(&class.owner[0]).unwrap_or(class.size()), Relaxed);
        }
        // A failover needs the candidate for itself.
        let other_side = group.destination();
        let primary = match &other_side {
            Some(other) => other.ready_instance(),
            None => group.ready_instance().filter(|primary| primary.name != instance.name),
        };
        let Some(primary) = primary.filter(|_| !classes.is_empty() && !is_draining) else { continue };
        let mut totals = BTreeMap::new();
        for class in &classes {
            *totals.entry(&class.owner).or_insert(0) += demand(class, &primary);
        }
        let is_candidate = match other_side {
            Some(_) => {
                group.topology().roster().primary.as_ref().is_some_and(|(name, _)| *name == instance.name)
            }
            None => group.topology().is_likely_successor(&instance.name),
        };
        let lacks_spares = is_candidate
            && now() >= resumes
            && classes.iter().any(|class| {
                place_for_spare(class, demand(class, &primary), totals[&class.owner], instance).is_some()
            });
        if !lacks_spares && now() < next_check {
            continue;
        }
        let mut has_closed = false;
        let rows = instance.query(room_query(&classes)).await.unwrap_or_default().rows;
        let room: isize = rows.first().and_then(|row| row.parse().ok()).unwrap_or(0);
        let own_room = |owner: &Owner| {
            let label = label(owner);
            rows.iter().find_map(|row| row.strip_prefix(&label)?.parse::<isize>().ok())
        };
        for class in classes.iter().filter(|class| own_room(&class.owner).is_some_and(isize::is_negative)) {
            has_closed |= instance.pools.close_one(|idle| idle.key == class.key(Side::Primary));
        }
        for _ in room..0 {
            has_closed |= instance.pools.close_one(|idle| Class::is_for_writes(idle.key));
        }
        next_check = if lacks_spares || has_closed { now() } else { now() + RECHECK };
        if lacks_spares {
            let wanted = classes.iter().flat_map(|class| {
                let own = demand(class, &primary);
                let total = totals[&class.owner];
                std::iter::from_fn(move || place_for_spare(class, own, total, instance))
                    .take(own_room(&class.owner).map_or(STEP, |room| usize::from(room > 0)))
                    .map(move |place| (class, place))
            });
            // Other proxies see the same room.
            let openings: Vec<_> = wanted
                .take(STEP.min(room.max(0).unsigned_abs().div_ceil(4)))
                .zip(0_u32..)
                .map(|((class, place), index)| open_spare(group, instance, class, place, SPACING * index))
                .collect();
            if futures::future::join_all(openings).await.contains(&false) {
                resumes = now() + RETRY;
            }
        }
    }
}

/// Warnings about the pools of a primary. The size is rounded up, so that the text seldom changes.
pub(crate) fn small_pools(group: &Group, instance: &Instance) -> Vec<String> {
    let round_trip = {
        let topology = group.topology();
        let server = topology.server(&instance.name).filter(|_| topology.ready() == Some(&instance.name));
        server.map(|server| server.round_trip).unwrap_or_default()
    };
    let mut pools = BTreeMap::new();
    for class in group.shared.classes.sweep().iter().filter(|class| demand(class, instance) > 0) {
        // Each session has a reference. A client that connects anew for each transaction is busy only once.
        let busy = class.busy.locked().count(now()).min(Arc::strong_count(class));
        pools.entry(class.owner.clone()).or_insert((class.size(), 0)).1 += busy;
    }
    let settings = group.shared.settings();
    let warnings = pools.into_iter().filter_map(|(owner, (size, busy))| {
        let [role, database] = owner.each_ref().map(|name| String::from_utf8_lossy(name));
        let (key, size) = match instance.limit.most().filter(|most| *most < size) {
            Some(most) => ("pool_server_limit, which follows max_connections unless it is set,", most),
            None if settings.config.pool_sizes.contains_key(&*role) => ("its entry in pool_sizes", size),
            None => ("pool_size", size),
        };
        let needed = lacking_size(busy, round_trip, size)?.next_power_of_two();
        Some(format!(
            "the pool of role {role:?} to database {database:?} is too small for its distance: after a failover, its \
             sessions would queue for more than two round trips. Raise {key} from {size} to {needed}"
        ))
    });
    warnings.collect()
}

fn label([role, database]: &Owner) -> String {
    [role, database]
        .map(|name| name.iter().map(|byte| format!("{byte:02x}")).collect::<String>() + " ")
        .concat()
}

/// The free places beyond a tenth, which is left to readers.
/// Then a row for each pool under a connection limit: its [`label`], and all free places but one. A standby
/// whose sessions fill such a limit is a worse candidate.
fn room_query(classes: &[Arc<Class>]) -> String {
    let owners: BTreeSet<_> = classes.iter().map(|class| &class.owner).collect();
    let rows: Vec<_> = owners
        .iter()
        .map(|owner| format!("('{}', {}, {})", label(owner), bytea(&owner[0]), bytea(&owner[1])))
        .collect();
    let sessions = "SELECT pg_catalog.count(*) + 1 FROM pg_catalog.pg_stat_get_activity(NULL)";
    format!(
        "{CAPACITY} {LESS_SESSIONS}; SELECT column1 || least(nullif(rolconnlimit, -1) - ({sessions} WHERE usesysid = r.oid), \
         nullif(datconnlimit, -1) - ({sessions} WHERE datid = d.oid)) FROM (VALUES {}) AS pool \
         JOIN pg_catalog.pg_roles r ON pg_catalog.namesend(rolname) = column2 \
         JOIN pg_catalog.pg_database d ON pg_catalog.namesend(datname) = column3 WHERE rolconnlimit >= 0 OR datconnlimit >= 0",
        rows.join(", ")
    )
}

/// The connections that a class would ask for at once after the loss of this primary.
fn demand(class: &Class, primary: &Instance) -> usize {
    let pool = primary.pools.0.locked().get(&class.owner).cloned();
    let present =
        pool.and_then(|pool| pool.state.locked().queue.places().get(&class.key(Side::Primary)).copied());
    present.map_or(0, |present| present.max(class.busy.locked().count(now())))
}

/// Takes only a place that is free. `own` is the demand of the class, and `total` that of its pool.
fn place_for_spare(class: &Class, own: usize, total: usize, candidate: &Instance) -> Option<Place> {
    if own == 0 {
        return None;
    }
    let key = class.key(Side::Primary);
    let pool = candidate.pools.of(&class.owner, class.size());
    let slot = candidate.limit.take(&pool)?;
    let queue = &mut pool.state.locked().queue;
    if queue.open() >= queue.size || queue.places().get(&key) >= Some(&spares(own, total, queue.size)) {
        return None;
    }
    queue.take(key, Need::New, None)?;
    let mut place = pool.place(key, now());
    place.slot = Some(slot);
    Some(place)
}

/// Returns false if the candidate does not give it.
async fn open_spare(
    group: &Group,
    instance: &Arc<Instance>,
    class: &Class,
    place: Place,
    delay: Duration,
) -> bool {
    sleep(delay).await;
    if group.destination().is_none() && group.topology().ready().is_none() {
        return true;
    }
    place.pool.state.locked().is_cold = true;
    let account = class.account.locked().clone();
    let opening = class.open(group, instance.clone(), &account, Side::Primary, place);
    let Ok(Ok(link)) = timeout(PATIENCE, opening).await else { return false };
    let is_pooled = link.place.is_some();
    link.release(Remains::default());
    is_pooled
}
