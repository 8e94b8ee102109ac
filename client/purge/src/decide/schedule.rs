//! When a tag is purged.
//!
//! One purge is not enough: a server that does not show the commit yet can refill the cache with the old page. So a tag
//! is purged at once, and again `settle` after each server has begun to show it. For a standby, that is when it has
//! replayed the commit. For the primary, it is when a snapshot includes it: logical decoding sends a commit while it
//! still waits for synchronous standbys. Repeats that fall close together become one.
//!
//! Nothing waits for the slowest standby. One that is cut off causes another purge whenever it catches up.

use super::Time;
use super::changes::Commit;
use super::tags::Tags;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a repeat may wait to be merged with a later one.
const COALESCE: Duration = Duration::from_secs(1);
const MOST_BATCHES: usize = 512;
/// In all batches together. The older ones are widened to whole tables.
const MOST_TAGS: usize = 100_000;

/// The commits between two calls of [`Schedule::due`].
#[derive(Default)]
struct Batch {
    tags: Tags,
    lsn: u64,
    /// Transactions that the primary may not show yet.
    invisible: Vec<u32>,
    created: Time,
    /// The earliest and the latest time at which a repeat is owed.
    repeats: Option<(Time, Time)>,
    /// How many others it has absorbed.
    absorbed: u64,
}

impl Batch {
    fn repeat_at(&mut self, time: Time) {
        let (first, last) = self.repeats.unwrap_or((time, time));
        self.repeats = Some((first.min(time), last.max(time)));
    }

    fn absorb(&mut self, later: Batch) {
        self.tags.merge(&later.tags);
        self.lsn = self.lsn.max(later.lsn);
        self.invisible.extend(later.invisible);
        self.absorbed += 1 + later.absorbed;
        if let Some((first, last)) = later.repeats {
            self.repeat_at(first);
            self.repeat_at(last);
        }
    }
}

/// Which transactions the primary shows.
pub struct Snapshot {
    xmax: u32,
    running: Vec<u32>,
}

impl Snapshot {
    /// Reads `pg_current_snapshot()`, and drops the epochs, which `pgoutput` does not send.
    pub fn parse(text: &str) -> Option<Snapshot> {
        let mut xids =
            text.split_terminator([':', ',']).map(|xid| xid.parse::<u64>().ok().map(|xid| xid as u32));
        Some(Snapshot { xmax: xids.nth(1)??, running: xids.collect::<Option<_>>()? })
    }

    fn shows(&self, xid: u32) -> bool {
        (xid.wrapping_sub(self.xmax) as i32) < 0 && !self.running.contains(&xid)
    }
}

/// It lasts as long as one slot, so all its LSNs are on one timeline.
pub struct Schedule {
    settle: Duration,
    everything: Tags,
    open: Batch,
    batches: Vec<Batch>,
    replayed: BTreeMap<String, u64>,
    /// The highest LSN of a batch that is gone.
    forgotten: u64,
}

impl Schedule {
    /// Nothing is known of the changes before `start`, so they count as a change of `everything`.
    pub fn new(everything: Tags, start: u64, settle: Duration) -> Schedule {
        let open = Batch { tags: everything.clone(), lsn: start, ..Batch::default() };
        Schedule { settle, everything, open, batches: Vec::new(), replayed: BTreeMap::new(), forgotten: 0 }
    }

    pub fn commit(&mut self, commit: &Commit) {
        self.change(&commit.tags, commit.lsn);
        self.open.invisible.push(commit.xid);
    }

    /// Takes a change that the primary shows already.
    pub fn change(&mut self, tags: &Tags, lsn: u64) {
        self.open.tags.merge(tags);
        self.open.lsn = self.open.lsn.max(lsn);
    }

    pub fn observe_primary(&mut self, snapshot: &Snapshot, now: Time) {
        for batch in &mut self.batches {
            if batch.invisible.extract_if(.., |xid| snapshot.shows(*xid)).count() > 0 {
                batch.repeat_at(now + self.settle);
            }
        }
    }

    /// `replayed` has every standby that may serve reads. Returns the tags that one of them has just replayed. Purging
    /// them now is optional, but removes most old pages without the wait for `settle`.
    pub fn observe_standbys(&mut self, replayed: BTreeMap<String, u64>, now: Time) -> Tags {
        let mut arrived = Tags::default();
        for (name, before) in &self.replayed {
            // A standby that has left may have filled caches until now.
            let after = replayed.get(name).copied().unwrap_or(u64::MAX);
            for batch in self.batches.iter_mut().filter(|batch| *before < batch.lsn && batch.lsn <= after) {
                arrived.merge(&batch.tags);
                batch.repeat_at(now + self.settle);
            }
        }
        for (name, lsn) in &replayed {
            // A new or restarted standby can lack changes whose tags are forgotten.
            if *lsn < self.forgotten && self.replayed.get(name).is_none_or(|before| lsn < before) {
                let tags = self.everything.clone();
                self.batches.push(Batch { tags, lsn: self.forgotten, created: now, ..Batch::default() });
            }
        }
        self.replayed = replayed;
        arrived
    }

    /// The tags to purge now.
    pub fn due(&mut self, now: Time) -> Tags {
        let mut tags = self.open.tags.clone();
        if !tags.is_empty() {
            self.open.repeat_at(now + self.settle);
            self.batches.push(Batch { created: now, ..std::mem::take(&mut self.open) });
        }
        for batch in &mut self.batches {
            if let Some((first, last)) = batch.repeats
                && now >= last.min(first + COALESCE)
            {
                tags.merge(&batch.tags);
                batch.repeats = (now < last).then_some((now, last));
            }
        }
        self.forget();
        self.compact();
        tags
    }

    /// The age of the oldest change that a standby lacks.
    pub fn replay_wait(&self, now: Time) -> Duration {
        let slowest = self.slowest();
        let oldest = self.batches.iter().find(|batch| batch.lsn > slowest);
        oldest.map_or(Duration::ZERO, |batch| now.saturating_sub(batch.created))
    }

    fn slowest(&self) -> u64 {
        self.replayed.values().copied().min().unwrap_or(u64::MAX)
    }

    fn forget(&mut self) {
        let slowest = self.slowest();
        let done = self.batches.extract_if(.., |batch| {
            batch.lsn <= slowest && batch.repeats.is_none() && batch.invisible.is_empty()
        });
        self.forgotten = done.map(|batch| batch.lsn).fold(self.forgotten, u64::max);
    }

    /// Merges the smallest neighbours in the older half. If the oldest batch absorbed all, a standby with a constant
    /// lag would never reach its end.
    fn compact(&mut self) {
        while self.batches.len() > MOST_BATCHES {
            let pairs = self.batches[..MOST_BATCHES / 2].windows(2).enumerate();
            let index = pairs
                .min_by_key(|(_, pair)| pair[0].absorbed + pair[1].absorbed)
                .map_or(0, |(index, _)| index);
            let later = self.batches.remove(index + 1);
            self.batches[index].absorb(later);
        }
        let mut room = MOST_TAGS;
        for batch in self.batches.iter_mut().rev() {
            batch.tags.widen_to(room);
            room = room.saturating_sub(batch.tags.count());
        }
    }
}
