//! Observes the running server, by one statement. While only positions move, the gate tells those (`progress`).

use std::path::Path;
use std::sync::atomic::Ordering;

use regent_core::agent::Proxied;
use serde::Deserialize;
use tokio_postgres::Row;
use tokio_postgres::types::PgLsn;

use super::error::PostgresError;
use super::files::{off_thread, room_in};
use super::lsn::Lsn;
use super::own::Kept;
use super::progress::{Baseline, Progress};
use super::session::Session;
use super::settings::Settings;
use super::streams::{IN_TRANSIT, Stream, Streams};
use super::{Server, config, recovery, restore, session};
use crate::postgres::columns::Columns;
use regent_proto::lock::Lock;

/// The state of the server at one moment.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Observation {
    /// The supervised postmaster, if it is alive.
    pub pid: Option<i32>,
    /// Whether the server answers statements.
    pub accepting: bool,
    /// Why the server does not answer.
    pub trouble: Option<String>,
    /// Why the server refuses the agent's login, in its own words. Then all that follows is from its files,
    /// and positions are those of the last checkpoint.
    pub locked_out: Option<String>,
    /// Whether it is a standby.
    pub in_recovery: Option<bool>,
    /// The timeline that it writes, or the newest of which it received any WAL.
    pub timeline: Option<u32>,
    /// Primary: how far it has written WAL. Standby: the same as `flushed`.
    pub written: Option<Lsn>,
    /// How far WAL is safe on disk: its own, or what it received.
    pub flushed: Option<Lsn>,
    /// How far reads see changes. On a primary: all that is flushed.
    pub replayed: Option<Lsn>,
    /// On a primary that was promoted since its start: where the WAL of its own timeline begins.
    pub promoted_at: Option<Lsn>,
    /// On a standby: whether `flushed` covers all WAL it has. False until it has requested WAL from
    /// elsewhere: before that, its own directory may have more than it has replayed.
    pub whole: bool,
    /// On a standby: it has replayed all WAL it has, and requests more. False while a delay, a pause or a
    /// query holds up replay.
    pub asks: bool,
    /// A standby's connection to its upstream, if there is one.
    pub streaming_from: Option<Streaming>,
    pub standbys: Vec<Standby>,
    /// The processes that send to subscribers.
    pub subscribers: Vec<i32>,
    /// The setting `synchronous_standby_names`.
    pub synchronous: Option<String>,
    /// The same for all copies of one cluster.
    pub system_id: Option<u64>,
    /// The size of a WAL file, in bytes.
    pub wal_segment: Option<u64>,
    /// Whether the gate is loaded and reads the lease file of the settings. False if the settings have none.
    pub gate_armed: bool,
    /// Whether the gate knows `regent.durability`.
    pub knows_durability: Option<bool>,
    pub proxied: Proxied,
    /// Changed parameters that need a restart.
    pub pending_restart: Vec<String>,
}

/// A standby's connection to its upstream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Streaming {
    /// `streaming` when it works. `turning` when it receives an older timeline than the upstream's: it is
    /// about to change to the newer one, or cannot.
    pub status: String,
    pub host: String,
    pub port: u16,
}

/// One row of `pg_stat_replication`, for a physical stream. Subscribers also have rows there, with any name;
/// they are left out.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
pub struct Standby {
    /// The process that sends to it.
    #[serde(default)]
    pub pid: i32,
    /// The instance's name. `pg_basebackup` also shows here, with another `state`.
    pub application_name: String,
    /// `streaming`, `catchup`, `backup`, ...
    pub state: String,
    /// `sync`, `quorum`, `potential` or `async`.
    pub sync_state: String,
    /// The address of its machine.
    #[serde(default)]
    pub from: String,
    /// How far WAL was sent to it.
    #[serde(deserialize_with = "lsn")]
    pub sent: Option<Lsn>,
    /// How far it reports to have written.
    #[serde(deserialize_with = "lsn")]
    pub written: Option<Lsn>,
    /// How far it reports to have flushed.
    #[serde(deserialize_with = "lsn")]
    pub flushed: Option<Lsn>,
    /// How far it reports to have replayed.
    #[serde(deserialize_with = "lsn")]
    pub replayed: Option<Lsn>,
}

/// Settings that change only at a start or a reload.
#[derive(Debug, Clone, Default)]
pub(crate) struct Checked {
    pub(super) preloaded: String,
    pub(super) lease_file: String,
    pub(super) pending_restart: Vec<String>,
    /// The database was restored from a backup and started without an agent, so the gate needs no lease.
    pub(super) restored: bool,
    pub(super) knows_durability: bool,
}

/// Recovery can end, but not begin again. So functions that fail during recovery are called only after it was
/// seen to be over.
///
/// After a (re)start of the receiver, the received position counts from the beginning of a segment. So the
/// greater of received and replayed is used. The receiver's timeline is known only while it runs; otherwise
/// the newest segment has it.
///
/// After a promotion, the replayed position stays where it was. A recovery after a crash leaves one, too, but
/// then no WAL was received.
///
/// A standby with WAL from beyond the start of its upstream's timeline cannot follow. Still its receiver
/// streams, again and again, the upstream's WAL of the old timeline. By then the standby has fetched every
/// history up to the newer timeline. So a history with the next number exists, real or a placeholder
/// (`timelines`). A receiver fetches histories before its first message, and until then PostgreSQL shows the time of
/// its start for both ends of the last message.
///
/// Whatever changes this answer must also change `regent.progress`.
pub(crate) const STATEMENT: &str = "
select r.recovering,
  case when r.recovering then coalesce(lpad(to_hex(w.received_tli), 8, '0'),
      (select max(substr(name, 1, 8)) from pg_ls_waldir() where name ~ '^[0-9A-F]{24}$'))
    else substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8) end as timeline,
  case when r.recovering then greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
    else pg_current_wal_lsn() end as written,
  case when r.recovering then greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
    else pg_current_wal_flush_lsn() end as flushed,
  case when r.recovering then pg_last_wal_replay_lsn() else pg_current_wal_flush_lsn() end as replayed,
  case when not r.recovering and pg_last_wal_receive_lsn() is not null
    then pg_last_wal_replay_lsn() end as promoted_at,
  case when w.status = 'streaming' and (pg_stat_file('pg_wal/' ||
      upper(lpad(to_hex(w.received_tli + 1), 8, '0')) || '.history', true)).size is not null
    then 'turning' else w.status end as status,
  w.last_msg_send_time is distinct from w.last_msg_receipt_time as has_received,
  w.sender_host, w.sender_port, r.recovering and pg_last_wal_receive_lsn() is not null as whole,
  exists(select from pg_stat_get_activity(null) a where a.backend_type = 'startup'
    and a.wait_event in ('RecoveryWalStream', 'RecoveryRetrieveRetryInterval')) as asks,
  (select coalesce(json_agg(json_build_object('pid', s.pid, 'application_name', s.application_name, 'state', s.state,
      'sync_state', s.sync_state, 'from', coalesce(host(s.client_addr), 'the same machine'),
      'sent', s.sent_lsn, 'written', s.write_lsn, 'flushed', s.flush_lsn, 'replayed', s.replay_lsn)), '[]')
    from pg_stat_replication s
    where not exists(select from pg_stat_get_activity(s.pid) a where a.datid is not null))::text as standbys,
  array(select pid from pg_stat_get_activity(null) where backend_type = 'walsender' and datid is not null)
    as subscribers,
  current_setting('synchronous_standby_names') as synchronous,
  current_setting('regent.proxied', true) as proxied,
  current_setting('regent.draining', true) is not distinct from 'on' as draining,
  extract(epoch from pg_conf_load_time())::float8 as loaded,
  coalesce(current_setting('regent.progress', true), '') as progress
from (select pg_is_in_recovery() as recovering offset 0) r
left join pg_stat_wal_receiver w on true";

const SETTINGS: &str = "
select coalesce(current_setting('shared_preload_libraries', true), ''),
  coalesce(current_setting('regent.lease_file', true), ''),
  array(select name from pg_settings where pending_restart order by name),
  coalesce(current_setting('regent.restored', true), 'off') = 'on',
  exists (select from pg_settings where name = 'regent.durability')";

impl Server {
    /// Free bytes on the disk of the WAL; `None` if they cannot be determined. A disk that hangs delays the
    /// answer, perhaps for ever.
    pub async fn room(&self) -> Option<u64> {
        let log = self.settings.data_dir.join("pg_wal");
        off_thread(move || room_in(&log)).await.ok()
    }

    /// Observes the server, within the time limit of a statement. Unknown values are `None`.
    pub async fn observe(&self) -> Observation {
        let Some(pid) = self.postmaster_pid() else { return Observation::default() };
        let mut seen = Observation { pid: Some(pid), ..Observation::default() };
        match self
            .query(|session| async move { self.observe_over(&session).await })
            .await
            .and_then(|answer| answer)
        {
            Ok(answer) => {
                seen = Observation { pid: Some(pid), accepting: true, ..answer };
                seen.asks &= !self.takes_histories.load(Ordering::Relaxed);
                self.note_streams(&seen);
            }
            Err(trouble) => {
                seen.trouble = Some(trouble.to_string());
                if let PostgresError::LockedOut { what, .. } = trouble {
                    seen.locked_out = Some(what);
                    Box::pin(self.read_files(&mut seen)).await;
                }
            }
        }
        seen
    }

    /// Whether the server is still a standby. Cheap enough for every 5 ms during a promotion.
    pub async fn in_recovery(&self) -> Result<bool, PostgresError> {
        self.query(
            |session| async move { Ok(session.client.query_one(&session.recovery, &[]).await?.column(0)) },
        )
        .await
    }

    /// The inner error is an answer that cannot be read.
    async fn observe_over(
        &self,
        session: &Session,
    ) -> Result<Result<Observation, PostgresError>, tokio_postgres::Error> {
        let mut before = None;
        if session.shows_progress {
            before = Progress::parse(&session.row("show regent.progress", &[]).await?.column::<String>(0));
        }
        if let Some(seen) = before.as_ref().and_then(|now| session.baseline.locked().as_ref()?.advanced(now))
        {
            return Ok(Ok(seen));
        }
        let row = session.client.query_one(&session.observation, &[]).await?;
        let checked = check_settings(session, row.column("loaded")).await?;
        let mut seen = Observation {
            system_id: Some(session.system_id),
            wal_segment: Some(session.wal_segment),
            ..Observation::default()
        };
        if let Err(error) = self.fill(&mut seen, &row, checked) {
            return Ok(Err(error));
        }
        if row.column("has_received")
            && let (Some(stream), Some(timeline)) = (&mut seen.streaming_from, seen.timeline)
            && stream.status == "turning"
            && matches!(Box::pin(self.knows_later_timeline(timeline)).await, Ok(false))
        {
            "streaming".clone_into(&mut stream.status);
        }
        let after = Progress::parse(&row.column::<String>("progress"));
        *session.baseline.locked() = Some(Baseline::between(before, &seen, after));
        Ok(Ok(seen))
    }

    fn note_streams(&self, seen: &Observation) {
        let stream =
            |to: &Standby| Stream { pid: to.pid, name: to.application_name.clone(), flushed: to.flushed };
        let physical = seen.standbys.iter().map(stream).collect();
        let streams = Streams { written: seen.written, physical, logical: seen.subscribers.clone() };
        let (in_transit, now) = (self.wal_rate.locked().bytes_in(IN_TRANSIT), std::time::Instant::now());
        self.near_receivers.locked().record(&streams, in_transit, now);
        *self.streams.locked() = streams;
        if let Some(written) = seen.written {
            self.wal_rate.locked().record(written, now);
        }
    }

    fn fill(&self, seen: &mut Observation, row: &Row, checked: Checked) -> Result<(), PostgresError> {
        let place = |name: &str| row.column::<Option<PgLsn>>(name).map(|lsn| Lsn(lsn.into()));
        let timeline = row.column::<Option<String>>("timeline");
        seen.in_recovery = Some(row.column("recovering"));
        seen.timeline = timeline.and_then(|hex| u32::from_str_radix(&hex, 16).ok());
        (seen.written, seen.flushed, seen.replayed) = (place("written"), place("flushed"), place("replayed"));
        seen.promoted_at = place("promoted_at");
        seen.streaming_from = streaming(row);
        seen.whole = row.column("whole");
        seen.asks = row.column("asks");
        seen.standbys = serde_json::from_str(&row.column::<String>("standbys"))
            .map_err(|error| session::sql(&self.settings, format!("pg_stat_replication: {error}")))?;
        seen.subscribers = row.column("subscribers");
        seen.synchronous = Some(row.column("synchronous"));
        seen.proxied = proxied(row.column::<Option<String>>("proxied").as_deref(), row.column("draining"));
        seen.gate_armed = gate_armed(&self.settings, &checked);
        seen.knows_durability = Some(checked.knows_durability);
        // A parameter on the command line can differ from the file for ever: a restart does not change that.
        let fixed = config::required(&self.settings, &Kept::default());
        let waits = |name: &String| {
            let is_of_standby = name == restore::RESTORE || name.starts_with(recovery::TARGET);
            !is_of_standby && fixed.iter().all(|(fixed, _)| fixed != name)
        };
        seen.pending_restart = checked.pending_restart.into_iter().filter(waits).collect();
        Ok(())
    }
}

/// Reads the settings again only after a reload: `pg_settings` costs more than all the rest.
async fn check_settings(session: &Session, loaded: f64) -> Result<Checked, tokio_postgres::Error> {
    let kept = session.settings.locked().clone();
    if let Some((_, checked)) = kept.filter(|(at, _)| *at == loaded) {
        return Ok(checked);
    }
    let row = session.client.query_one(SETTINGS, &[]).await?;
    let checked = Checked {
        preloaded: row.column(0),
        lease_file: row.column(1),
        pending_restart: row.column(2),
        restored: row.column(3),
        knows_durability: row.column(4),
    };
    *session.settings.locked() = Some((loaded, checked.clone()));
    Ok(checked)
}

pub(super) fn gate_armed(settings: &Settings, checked: &Checked) -> bool {
    settings.gate.as_ref().is_some_and(|gate| {
        let loaded = checked.preloaded.split(',').any(|library| library.trim() == gate.library);
        loaded && gate.lease_file == Path::new(&checked.lease_file) && !checked.restored
    })
}

pub(super) fn proxied(activity: Option<&str>, is_draining: bool) -> Proxied {
    match activity {
        Some("busy") if is_draining => Proxied::Draining,
        Some("busy") => Proxied::Busy,
        Some("idle") => Proxied::Idle,
        _ => Proxied::None,
    }
}

fn streaming(row: &Row) -> Option<Streaming> {
    Some(Streaming {
        status: row.column::<Option<String>>("status")?,
        host: row.column::<Option<String>>("sender_host").unwrap_or_default(),
        port: row.column::<Option<i32>>("sender_port")?.try_into().ok()?,
    })
}

fn lsn<'de, D: serde::Deserializer<'de>>(source: D) -> Result<Option<Lsn>, D::Error> {
    let text = Option::<String>::deserialize(source)?;
    text.map(|text| text.parse().map_err(serde::de::Error::custom)).transpose()
}
