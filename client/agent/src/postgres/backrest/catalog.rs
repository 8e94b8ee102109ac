//! What `pgbackrest info` tells, and the decisions that follow from it. All times are in seconds since 1970.

use regent_config::backup::Schedule;
use regent_core::ids::Lsn;
use regent_core::postgres::backup::{Backup, Backups};
use regent_core::postgres::recovered::Live;
use serde_json::Value;

use crate::postgres::lsn::timeline_of_segment;

#[derive(Clone, Default, Debug)]
pub(crate) struct Catalog {
    /// The database whose WAL the stanza accepts. `None` if there is no stanza.
    pub system_id: Option<u64>,
    /// Oldest first.
    pub entries: Vec<Entry>,
}

#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub label: String,
    pub system_id: u64,
    pub bytes: u64,
    pub end: Lsn,
    timeline: u32,
    kind: Kind,
    started: u64,
    /// Rounded down.
    stopped: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Full,
    Differential,
}

impl Catalog {
    pub fn parse(json: &str) -> Result<Catalog, String> {
        let stanzas: Value = serde_json::from_str(json).unwrap_or_default();
        let stanza = &stanzas[0];
        let status = &stanza["repo"][0]["status"];
        // The codes up to 3 say that all is well, or that there is no stanza or no backup yet.
        if status["code"].as_u64().is_some_and(|code| code > 3) {
            let why = status["message"].as_str().and_then(|text| text.lines().next()).unwrap_or_default();
            return Err(format!("pgBackRest cannot read the repository: {why}"));
        }
        Catalog::read(stanza).ok_or_else(|| {
            "`pgbackrest info` has an unknown format: install release 2.41 or newer".to_owned()
        })
    }

    fn read(stanza: &Value) -> Option<Catalog> {
        let databases = stanza["db"].as_array()?;
        let entries = stanza["backup"].as_array()?.iter().map(|backup| Entry::read(backup, databases));
        let newest = databases.iter().max_by_key(|database| database["id"].as_u64());
        Some(Catalog {
            system_id: newest.and_then(|database| database["system-id"].as_u64()),
            entries: entries.collect::<Option<_>>()?,
        })
    }

    /// Forgets the backups of this database with WAL that a failover or a restore has discarded.
    pub fn follow(&mut self, system_id: u64, live: &Live) {
        self.entries.retain(|entry| {
            let is_ahead = !live.is_primary && entry.timeline > live.wal.timeline();
            entry.system_id != system_id
                || is_ahead
                || live.wal.timeline_at(Lsn(entry.end.0.saturating_sub(1))) == entry.timeline
        });
    }

    /// Only a target time leads back to one of the group's `former` databases.
    pub fn choose(&self, target: Option<u64>, former: &[u64]) -> Option<&Entry> {
        let Some(target) = target else {
            return self.entries.iter().rfind(|entry| !former.contains(&entry.system_id));
        };
        // One that ended in the second of the target may be too late. PostgreSQL then refuses it.
        let certain = self.entries.iter().rfind(|entry| entry.stopped < target);
        certain.or_else(|| self.entries.iter().find(|entry| entry.stopped == target))
    }

    /// The backup that is due. A full one is needed on `first_timeline` or a later one.
    pub fn due(&self, schedule: Schedule, first_timeline: u32, now: u64) -> Option<Kind> {
        let full =
            self.entries.iter().rfind(|entry| entry.kind == Kind::Full && entry.timeline >= first_timeline);
        let (Some(full), Some(last)) = (full, self.entries.last()) else { return Some(Kind::Full) };
        let [full, last, now] = [full.started, last.started, now]
            .map(|time| time.saturating_sub(schedule.at) / schedule.every * schedule.every);
        (last < now).then_some(if now >= full + schedule.full_every {
            Kind::Full
        } else {
            Kind::Differential
        })
    }

    pub fn report(&self) -> Backups {
        Backups::new(self.entries.last().map(Entry::report), self.entries.first().map(Entry::report), false)
    }
}

impl Entry {
    fn read(backup: &Value, databases: &[Value]) -> Option<Entry> {
        let database = databases.iter().find(|database| database["id"] == backup["database"]["id"])?;
        Some(Entry {
            label: backup["label"].as_str()?.to_owned(),
            system_id: database["system-id"].as_u64()?,
            bytes: backup["info"]["size"].as_u64()?,
            // An offline backup has neither, and so belongs to no timeline.
            end: backup["lsn"]["stop"].as_str().and_then(|text| text.parse().ok()).unwrap_or(Lsn(0)),
            timeline: backup["archive"]["stop"].as_str().and_then(timeline_of_segment).unwrap_or(0),
            kind: if backup["type"] == "full" { Kind::Full } else { Kind::Differential },
            started: backup["timestamp"]["start"].as_u64()?,
            stopped: backup["timestamp"]["stop"].as_u64()?,
        })
    }

    /// The time is rounded up, so that a restore reaches it.
    fn report(&self) -> Backup {
        Backup::new(self.label.clone(), (self.stopped + 1) * 1_000, self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use regent_config::backup::DAY_S;
    use regent_core::postgres::recovered::Wal;

    fn full(system_id: u64, timeline: u32, at: u64) -> Entry {
        Entry {
            label: String::new(),
            system_id,
            bytes: 0,
            end: Lsn(at),
            timeline,
            kind: Kind::Full,
            started: at,
            stopped: at,
        }
    }

    #[test]
    fn a_restore_takes_the_last_backup_before_its_target_that_the_group_continues() {
        let mut catalog = Catalog {
            system_id: Some(8),
            entries: vec![full(7, 1, 10), full(8, 2, 20), full(8, 2, 40), full(8, 5, 60)],
        };
        let wal = Wal { timelines: vec![(2, Lsn(0)), (5, Lsn(30))], end: Lsn(90) };
        catalog.follow(8, &Live { instance: String::new(), is_primary: true, wal, archived: Lsn(0) });
        for (target, expected) in [(9, None), (10, Some(10)), (20, Some(10)), (50, Some(20)), (61, Some(60))]
        {
            assert_eq!(catalog.choose(Some(target), &[7]).map(|entry| entry.stopped), expected, "{target}");
        }
        assert_eq!(catalog.choose(None, &[7]).unwrap().stopped, 60);
        assert!(catalog.choose(None, &[7, 8]).is_none());
    }

    #[test]
    fn backups_are_daily_at_two_and_full_after_a_week_or_a_restore() {
        let schedule = regent_config::backup::Backup::default().schedule();
        let two = 100 * DAY_S + 7_200;
        let catalog = Catalog { system_id: Some(7), entries: vec![full(7, 2, two + 500)] };
        for (first_timeline, now, expected) in [
            (2, two - 1, None),
            (2, two + DAY_S - 1, None),
            (2, two + DAY_S, Some(Kind::Differential)),
            (2, two + 7 * DAY_S - 1, Some(Kind::Differential)),
            (2, two + 7 * DAY_S, Some(Kind::Full)),
            (3, two + 600, Some(Kind::Full)),
        ] {
            assert_eq!(catalog.due(schedule, first_timeline, now), expected, "{now}");
        }
    }
}
