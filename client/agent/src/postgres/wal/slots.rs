//! Physical slots: every instance keeps WAL for every other instance of the group, so that each later primary
//! has it.
//!
//! The agent makes them on primary and standby alike. It also moves them itself: to the position that the
//! owner last reported as flushed *on the timeline of this server*, but never beyond what is replayed here.
//!
//! A standby does not stream by its slot. A slot that does not exist yet, or that a dead connection still
//! holds, would keep it from receiving WAL. Nothing may delay the standbys of a new primary. (PostgreSQL's
//! own failover slots, from version 17 on, do need it: see `config`.)
//!
//! `max_slot_wal_keep_size` limits how much WAL they keep. `pg_basebackup` and `pg_rewind` do not copy slots,
//! so the agent makes them again. It touches no slot with another name, except those that `postgres.slots` lists.
//! These belong to receivers outside of the group, which move them on the primary. A standby moves its own as far as
//! its upstream has them.

use std::time::Duration;

use tokio_postgres::types::PgLsn;

use super::error::PostgresError;
use super::lsn::Lsn;
use super::service::digest;
use super::settings::Upstream;
use super::{Server, session};
use crate::postgres::columns::Columns;

/// The prefix of the agent's slots.
pub(crate) const PREFIX: &str = "regent_";
/// PostgreSQL's limit for the name of a slot, in bytes.
const MOST: usize = 63;
/// A slot is moved by at least this many bytes. It is the size of a segment, and WAL is kept in whole
/// segments.
const STEP: u64 = 16 << 20;

/// An instance that WAL is kept for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner {
    pub instance: String,
    /// Its last known timeline, and how far it had flushed on it.
    pub flushed: Option<(u32, Lsn)>,
    /// Whether it has reported lately. A slot that lost its WAL is made again only for an instance that can
    /// use it.
    pub heard: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Slot {
    pub name: String,
    /// Whether a standby streams by it, and so moves it.
    pub active: bool,
    /// Whether its WAL was removed.
    pub lost: bool,
    /// It keeps WAL from here on; `None` if it keeps none.
    pub from: Option<Lsn>,
}

/// The present slots, and how much WAL they may keep.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Slots {
    pub slots: Vec<Slot>,
    /// How far this server has replayed.
    pub end: Lsn,
    /// `max_slot_wal_keep_size` in bytes; `None` for no limit.
    pub limit: Option<u64>,
    /// Errors of the server while slots were changed.
    pub troubles: Vec<String>,
}

/// The name of an instance's slot, different for each instance.
///
/// - `-` is not allowed in the name of a slot, and becomes `_`.
/// - If the instance's name has a `_`, there is an extra `_` in front, each `_` is doubled, and `-` becomes
///   `_m`. No instance's name begins with `-` or `_`, so the two forms never meet.
/// - A name that would be too long ends with a hash of the whole.
pub fn slot_name(instance: &str) -> String {
    let name = if instance.contains('_') {
        format!("{PREFIX}_{}", instance.replace('_', "__").replace('-', "_m"))
    } else {
        format!("{PREFIX}{}", instance.replace('-', "_"))
    };
    if name.len() <= MOST {
        return name;
    }
    let hash = digest(instance);
    let start: String = instance.replace('-', "_").chars().take(30).collect();
    format!("{PREFIX}__{start}_{hash:016x}")
}

/// Whether a receiver outside of the group may have a slot with this name.
pub(crate) fn is_outside_name(name: &str) -> bool {
    let is_allowed = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '_';
    (1..=MOST).contains(&name.len()) && name.chars().all(is_allowed) && !name.starts_with(PREFIX)
}

/// A change to a slot.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    Create(String),
    Drop(String),
    Advance(String, Lsn),
}

/// The changes for a server that is on `timeline` and has replayed up to `end`.
fn steps(owners: &[Owner], slots: &[Slot], timeline: u32, end: Lsn) -> Vec<Step> {
    let named: Vec<(String, &Owner)> =
        owners.iter().map(|owner| (slot_name(&owner.instance), owner)).collect();
    steps_for(named, slots, timeline, end)
}

/// The same for owners with the names of their slots.
fn steps_for(named: Vec<(String, &Owner)>, slots: &[Slot], timeline: u32, end: Lsn) -> Vec<Step> {
    let mut steps = Vec::new();
    for slot in slots.iter().filter(|slot| !slot.active) {
        match named.iter().find(|(name, _)| *name == slot.name) {
            None => steps.push(Step::Drop(slot.name.clone())),
            Some((_, owner)) if slot.lost && owner.heard => {
                steps.extend([Step::Drop(slot.name.clone()), Step::Create(slot.name.clone())]);
            }
            Some((_, owner)) => {
                let flushed = owner.flushed.filter(|(on, _)| *on == timeline && !slot.lost);
                let to = flushed.map(|(_, flushed)| flushed.min(end));
                let far = |to: &Lsn| slot.from.is_some_and(|from| to.0 >= from.0.saturating_add(STEP));
                steps.extend(to.filter(far).map(|to| Step::Advance(slot.name.clone(), to)));
            }
        }
    }
    let missing = |name: &String| slots.iter().all(|slot| slot.name != *name);
    steps.extend(named.into_iter().map(|(name, _)| name).filter(missing).map(Step::Create));
    steps
}

const QUESTION: &str = "select s.slot_name::text, s.active, s.wal_status = 'lost' as lost, s.restart_lsn
from pg_replication_slots s where s.slot_type = 'physical'";
const POSITIONS: &str =
    "select slot_name, restart_lsn from pg_replication_slots where slot_type = 'physical'";

const END_STREAM: &str = "select pg_terminate_backend(active_pid) from pg_replication_slots
where slot_name::text = $1 and active_pid is not null";
/// How long a WAL sender that was ended takes to let go of its slot. The standby connects again after 50 ms.
const LETS_GO: Duration = Duration::from_millis(10);
/// How often a slot is taken from a standby that connects again in between.
const ATTEMPTS: usize = 5;

const LIMIT: &str = "select pg_size_bytes(current_setting('max_slot_wal_keep_size'))";

impl Server {
    /// Makes, moves and drops slots, so that this server keeps WAL for these instances only. If one slot
    /// fails, the others are still changed.
    pub async fn keep_slots(&self, owners: &[Owner]) -> Result<Slots, PostgresError> {
        let (timeline, end) = self.replayed().await?;
        let troubles = self.take_steps(steps(owners, &self.slots().await?, timeline, end)).await?;
        let limit: i64 =
            self.query(|session| async move { Ok(session.row(LIMIT, &[]).await?.column(0)) }).await?;
        Ok(Slots { slots: self.slots().await?, end, limit: u64::try_from(limit).ok(), troubles })
    }

    /// Makes the slots of receivers outside of the group. A standby also moves them, as far as its upstream has them.
    /// Returns the errors of single slots.
    pub async fn keep_outside_slots(
        &self,
        upstream: Option<&Upstream>,
    ) -> Result<Vec<String>, PostgresError> {
        let names = &self.settings.slots;
        let (timeline, end) = self.replayed().await?;
        let positions = match upstream {
            // Without an answer the slots stay where they are.
            Some(upstream) => self.query_upstream(upstream, POSITIONS).await.unwrap_or_default(),
            None => String::new(),
        };
        let mut owners = Vec::new();
        for name in names {
            let position =
                positions.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('|')?.parse().ok());
            let flushed = position.map(|position| (timeline, position));
            owners.push(Owner { instance: name.clone(), flushed, heard: flushed.is_some() });
        }
        let mut slots = self.physical_slots().await?;
        slots.retain(|slot| names.contains(&slot.name));
        let named = owners.iter().map(|owner| (owner.instance.clone(), owner)).collect();
        self.take_steps(steps_for(named, &slots, timeline, end)).await
    }

    /// The timeline of this server, and how far it has replayed.
    async fn replayed(&self) -> Result<(u32, Lsn), PostgresError> {
        self.expect_running()?;
        let seen = self.observe().await;
        match (seen.timeline, seen.replayed, seen.accepting) {
            (Some(timeline), Some(end), true) => Ok((timeline, end)),
            _ => Err(session::sql(&self.settings, seen.trouble.unwrap_or_else(|| "it says nothing".into()))),
        }
    }

    /// Returns the errors of single steps.
    async fn take_steps(&self, steps: Vec<Step>) -> Result<Vec<String>, PostgresError> {
        let mut troubles = Vec::new();
        for step in steps {
            if let Err(error) = self.take_step(&step).await? {
                troubles.push(session::failed(&self.settings, &error).to_string());
            }
        }
        Ok(troubles)
    }

    /// Drops the slots by which removed instances still stream. [`keep_slots`](Self::keep_slots) drops those that
    /// are not in use.
    pub async fn take_slots_from(&self, removed: &[String]) -> Result<(), PostgresError> {
        let names: Vec<String> = removed.iter().map(|instance| slot_name(instance)).collect();
        let slots = self.slots().await?.into_iter().map(|slot| (slot.name, slot.active));
        for (name, _) in slots.filter(|(name, active)| *active && names.contains(name)) {
            for _ in 0..ATTEMPTS {
                let slot = name.clone();
                self.query(|session| async move { session.client.execute(END_STREAM, &[&slot]).await })
                    .await?;
                tokio::time::sleep(LETS_GO).await;
                if self.take_step(&Step::Drop(name.clone())).await?.is_ok() {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Drops all of the agent's slots, for a server that is released.
    pub async fn drop_slots(&self) -> Result<usize, PostgresError> {
        // On a standby, only the agent moves those of receivers outside of the group.
        let outside: &[String] = if self.in_recovery().await? { &self.settings.slots } else { &[] };
        let mut own = self.physical_slots().await?;
        own.retain(|slot| slot.name.starts_with(PREFIX) || (!slot.active && outside.contains(&slot.name)));
        for slot in &own {
            let dropped = self.take_step(&Step::Drop(slot.name.clone())).await?;
            dropped.map_err(|error| session::failed(&self.settings, &error))?;
        }
        Ok(own.len())
    }

    /// The slots for other instances.
    async fn slots(&self) -> Result<Vec<Slot>, PostgresError> {
        let mut slots = self.physical_slots().await?;
        slots.retain(|slot| slot.name.starts_with(PREFIX));
        Ok(slots)
    }

    async fn physical_slots(&self) -> Result<Vec<Slot>, PostgresError> {
        let rows = self.query(|session| async move { session.rows(QUESTION, &[]).await }).await?;
        let slot = |row: &tokio_postgres::Row| Slot {
            name: row.column(0),
            active: row.column(1),
            lost: row.column::<Option<bool>>(2).unwrap_or(false),
            from: row.column::<Option<PgLsn>>(3).map(|lsn| Lsn(lsn.into())),
        };
        Ok(rows.iter().map(slot).collect())
    }

    /// The inner result is an error of the statement. It must not close the connection, which the
    /// observations use too.
    async fn take_step(&self, step: &Step) -> Result<Result<u64, tokio_postgres::Error>, PostgresError> {
        self.query(|session| async move {
            let client = &session.client;
            Ok(match step {
                Step::Create(name) => {
                    client
                        .execute("select pg_create_physical_replication_slot($1::text::name, true)", &[name])
                        .await
                }
                Step::Drop(name) => {
                    client.execute("select pg_drop_replication_slot($1::text::name)", &[name]).await
                }
                Step::Advance(name, to) => {
                    let to = PgLsn::from(to.0);
                    let statement = "select pg_replication_slot_advance($1::text::name, $2::pg_lsn)";
                    client.execute(statement, &[name, &to]).await
                }
            })
        })
        .await
    }
}

impl Slots {
    /// A warning for the operator, or an empty text. It is about slots that have lost their WAL, or that hold
    /// more than half of the limit.
    pub fn warning(&self, owners: &[Owner]) -> String {
        let of = |slot: &Slot| {
            let owner = owners.iter().find(|owner| slot_name(&owner.instance) == slot.name)?;
            let held = self.end.0.saturating_sub(slot.from.map_or(self.end.0, |from| from.0));
            let (name, mib) = (&owner.instance, held >> 20);
            match self.limit {
                _ if slot.lost => Some(format!(
                    "WAL that {name} lacks is no longer kept (max_slot_wal_keep_size): it will be cloned \
                     when it comes back"
                )),
                Some(limit) if held > limit / 2 => Some(format!(
                    "{mib} MiB of WAL are kept for {name}, of at most {} (max_slot_wal_keep_size)",
                    limit >> 20
                )),
                None if held > 8 * STEP * 64 => Some(format!(
                    "{mib} MiB of WAL are kept for {name}, without a limit (max_slot_wal_keep_size = -1)"
                )),
                _ => None,
            }
        };
        let kept = self.slots.iter().filter_map(of);
        kept.chain(self.troubles.iter().cloned()).collect::<Vec<_>>().join("; ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_instance_has_a_slot_of_its_own_with_a_legal_name() {
        let long = "a".repeat(60);
        let short = ["a", "a-b", "a_b", "a--b", "a-_b", "a_-b", "a__b", "a_mb", "a_", "a-", "am", "0"];
        let mut names = short.map(slot_name).to_vec();
        names.extend(["", "-b", "_b", "bb"].map(|end| slot_name(&format!("{long}{end}"))));
        let legal = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
        for name in &names {
            assert!(name.starts_with(PREFIX) && name.len() <= MOST && name.chars().all(legal), "{name}");
        }
        assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len(), "{names:?}");
        assert_eq!(slot_name("orders-us-east"), "regent_orders_us_east");
        // Servers keep their slots through an upgrade.
        assert_eq!(slot_name(&long), format!("regent___{}_895a07966195c431", &long[..30]));
    }

    fn owner(instance: &str, flushed: Option<(u32, u64)>) -> Owner {
        let flushed = flushed.map(|(timeline, lsn)| (timeline, Lsn(lsn)));
        Owner { instance: instance.into(), flushed, heard: true }
    }

    fn slot(instance: &str, from: u64) -> Slot {
        Slot { name: slot_name(instance), active: false, lost: false, from: Some(Lsn(from)) }
    }

    #[test]
    fn a_slot_goes_as_far_as_its_owner_on_this_timeline_and_as_this_server() {
        let end = Lsn(10 * STEP);
        let cases = [
            (Some((2, 3 * STEP)), Some(3 * STEP)),
            (Some((2, 2 * STEP)), Some(2 * STEP)),
            (Some((2, 2 * STEP - 1)), None),         // not worth a statement
            (Some((2, 20 * STEP)), Some(10 * STEP)), // further than this server
            (Some((1, 9 * STEP)), None),             // of another timeline: it may have to come back
            (Some((3, 9 * STEP)), None),
            (None, None),
        ];
        for (flushed, expected) in cases {
            let expected: Vec<Step> =
                expected.into_iter().map(|to| Step::Advance(slot_name("b"), Lsn(to))).collect();
            assert_eq!(steps(&[owner("b", flushed)], &[slot("b", STEP)], 2, end), expected, "{flushed:?}");
        }
        let active = Slot { active: true, ..slot("b", STEP) };
        assert_eq!(steps(&[owner("b", Some((2, 9 * STEP)))], &[active], 2, end), []);
    }

    #[test]
    fn slots_come_and_go_with_their_instances() {
        let there = [slot("b", 0), slot("gone", 0)];
        let expected = [Step::Drop(slot_name("gone")), Step::Create(slot_name("c"))];
        assert_eq!(steps(&[owner("b", None), owner("c", None)], &there, 1, Lsn(0)), expected);
        // A slot that lost its WAL is made again, but not for an instance that stays away.
        let lost = Slot { lost: true, from: None, ..slot("b", 0) };
        let anew = [Step::Drop(lost.name.clone()), Step::Create(lost.name.clone())];
        assert_eq!(steps(&[owner("b", Some((1, 9)))], std::slice::from_ref(&lost), 1, Lsn(0)), anew);
        let away = Owner { heard: false, ..owner("b", Some((1, 9))) };
        assert_eq!(steps(&[away], &[lost], 1, Lsn(0)), []);
    }

    #[test]
    fn what_fills_up_and_what_is_lost_is_said() {
        let slots = |from: u64, lost: bool| Slots {
            slots: vec![Slot { lost, ..slot("b", from) }],
            end: Lsn(10 * STEP),
            limit: Some(8 * STEP),
            troubles: Vec::new(),
        };
        let said = |slots: Slots| slots.warning(&[owner("b", None)]);
        assert_eq!(said(slots(6 * STEP, false)), "");
        assert!(said(slots(5 * STEP, false)).contains("80 MiB of WAL are kept for b, of at most 128"));
        assert!(said(slots(0, true)).contains("no longer kept"));
        let full =
            Slots { troubles: vec!["all replication slots are in use".into()], ..slots(9 * STEP, false) };
        assert_eq!(said(full), "all replication slots are in use");
    }
}
