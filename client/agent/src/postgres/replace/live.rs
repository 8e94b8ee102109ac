//! What the group has now, for the comparison with a backup.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use regent_core::ids::Lsn;
use regent_core::log::review::Difference;
use regent_core::postgres::backup::owner::{Author, Settings};
use regent_core::postgres::recovered::{Live, Wal};

use super::archive::{begin_of, wal_in, wal_of};
use crate::postgres::{Directory, Server, Upstream, directory, place};

/// The system identifier, the role, the timeline, the position, and the oldest file that waits for the archiver.
/// One that waits below an archived file is a gap, and not the end.
const QUESTION: &str = "select system_identifier, pg_is_in_recovery(),
  substr(case when pg_is_in_recovery()
    then (select max(name collate \"C\") from pg_ls_dir('pg_wal', true, false) name where name ~ '^[0-9A-F]{24}$')
    else pg_walfile_name(pg_current_wal_lsn()) end, 1, 8),
  case when pg_is_in_recovery() then greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
    else pg_current_wal_flush_lsn() end,
  (select min(substr(name, 1, 24) collate \"C\") from pg_ls_dir('pg_wal/archive_status', true, false) name
    where name ~ '^[0-9A-F]{24}[.]ready$' and not pg_is_in_recovery() and name collate \"C\" > all (
      select done from pg_ls_dir('pg_wal/archive_status', true, false) done where done ~ '^[0-9A-F]{24}[.]done$'))
from pg_control_system()";

/// The group whose database is to be replaced, as the log has it.
#[derive(Clone, Debug, Default)]
pub struct LiveGroup {
    pub system_id: Option<u64>,
    pub former_systems: Vec<u64>,
    /// No promotion has made a higher one.
    pub timeline: u32,
    /// The longest that its primary may hold.
    pub lease: Duration,
    /// With the names of their instances.
    pub primary: Option<(String, Upstream)>,
    pub standbys: Vec<(String, Upstream)>,
    pub allowed: BTreeSet<Difference>,
    pub author: Option<Author>,
    pub settings: Option<Settings>,
}

impl Server {
    /// The primary, or else the furthest standby, or else this instance's control file. `segment` is the size of a
    /// WAL file.
    pub(super) async fn live_instance(
        &self,
        group: &LiveGroup,
        system_id: u64,
        segment: u64,
    ) -> Option<Live> {
        if group.system_id != Some(system_id) {
            return None;
        }
        let mut found = Vec::new();
        if let Some(primary) = &group.primary {
            found.extend(self.ask_instance(primary, system_id, segment).await);
        }
        if !found.iter().any(|live| live.is_primary) {
            let answers =
                join_all(group.standbys.iter().map(|one| self.ask_instance(one, system_id, segment)));
            // One that calls itself primary may be cut off.
            found.extend(answers.await.into_iter().flatten().map(|live| Live { is_primary: false, ..live }));
            found.extend(self.own_control_file(system_id, segment).await);
        }
        found.into_iter().max_by_key(|live| (live.wal.timeline(), live.wal.end))
    }

    async fn ask_instance(
        &self,
        (name, at): &(String, Upstream),
        system_id: u64,
        segment: u64,
    ) -> Option<Live> {
        let answer = self.query_upstream(at, QUESTION).await;
        let answer = answer
            .inspect_err(|error| tracing::warn!("the backup is not compared with {name}: {error}"))
            .ok()?;
        let [id, in_recovery, timeline, end, waiting] = answer.split('|').collect::<Vec<_>>()[..] else {
            return None;
        };
        if id.parse() != Ok(system_id.cast_signed()) {
            return None;
        }
        let lineage = self.lineage_at(at, u32::from_str_radix(timeline, 16).ok()?).await.ok()?;
        let live = with_complete_files(name, wal_of(lineage, end.parse().ok()?), segment);
        let archived = begin_of(waiting, segment).map_or(live.archived, |first| first.min(live.archived));
        Some(Live { is_primary: in_recovery == "f", archived, ..live })
    }

    pub(crate) async fn own_control_file(&self, system_id: u64, segment: u64) -> Option<Live> {
        let found = directory::inspect(self.data_dir(), &self.binaries, self.settings.run_as).await;
        let Ok(Directory::Cluster(own)) = found else { return None };
        (own.system_id == system_id)
            .then(|| with_complete_files(&self.settings.instance, wal_in(self.data_dir(), &own), segment))
    }

    /// Release 1.0.0 has not recorded the databases that it replaced, but their directories may still be there.
    pub(crate) fn has_had(&self, group: &LiveGroup, system_id: u64) -> bool {
        let kept = place::replaced(self.data_dir()).unwrap_or_default();
        let mut controls =
            kept.iter().filter_map(|dir| std::fs::read(dir.join(directory::CONTROL_FILE)).ok());
        group.former_systems.contains(&system_id)
            || controls.any(|file| file.starts_with(&system_id.to_ne_bytes()))
    }
}

fn with_complete_files(instance: &str, wal: Wal, segment: u64) -> Live {
    Live {
        instance: instance.to_owned(),
        is_primary: false,
        archived: Lsn(wal.end.0 / segment * segment),
        wal,
    }
}
