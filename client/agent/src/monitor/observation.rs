//! Turns what PostgreSQL and its files say into the observation of the core.

use super::{About, Facts, WalEnd};
use crate::postgres::{self, StreamNames};
use regent_core::agent::{Observation, Supply};
use regent_core::fitness::Trouble;
use regent_core::ids::{InstanceName, Lsn, Position};
use regent_core::message::Role;
use regent_core::setup::Setup;
use regent_core::status::ProblemKind;
use regent_core::time::Time;
use std::collections::BTreeMap;

pub(super) fn refused(trouble: String) -> Observation {
    Observation { role: Role::Refused, trouble, ..Observation::default() }
}

pub(super) fn stopped(cluster: &postgres::Cluster, wal_end: Option<&WalEnd>) -> Observation {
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

pub(super) fn running(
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
