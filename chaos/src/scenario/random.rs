//! Random scenarios: overlapping faults of all classes, from one seed. The same seed gives the same scenario.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use regent_core::log::replication::{DEFAULT_RPO, Mode};

use super::fault::{Fault, Kind, Needs, Row, TABLE, Wants};
use super::place::{Place, Role};
use super::{Begins, Class, Client, Ends, Planned, Promotions, Scenario, Setting};
use crate::wan::terms::Change;

/// Faults begin within this time.
const UNTIL: Duration = Duration::from_secs(25);
const LONGEST: Duration = Duration::from_secs(12);
const HEALS_WITHIN: Duration = Duration::from_secs(90);
/// How much later than planned a fault may happen.
const SHIFT: Duration = Duration::from_millis(400);

/// Small random delays. With them, each trial of a scenario has its faults at other moments.
pub struct Shift(StdRng);

impl Shift {
    pub fn new(seed: u64) -> Shift {
        Shift(StdRng::seed_from_u64(seed))
    }

    pub fn draw(&mut self) -> Duration {
        self.0.random_range(Duration::ZERO..SHIFT)
    }
}

pub fn draw(seed: u64) -> Scenario {
    let mut chance = StdRng::seed_from_u64(seed);
    let modes = Mode::one_of_each(DEFAULT_RPO);
    let mode = modes[chance.random_range(0..modes.len())];
    let rows: Vec<&Row> = TABLE.iter().filter(|row| drawn(row)).collect();
    let number = chance.random_range(3..=6);
    let mut schedule: Vec<Planned> = (0..number).map(|_| planned(&mut chance, &rows)).collect();
    schedule.sort_by_key(|planned| planned.begins);
    let what = schedule.iter().map(|one| one.fault.row().name).collect::<Vec<_>>().join(", ");
    Scenario {
        name: "random".to_owned(),
        class: Class::Process,
        what: format!("Random faults: {what}"),
        ci: false,
        setting: Setting { mode, shim: true, ..Setting::default() },
        clients: Client::ALL.into_iter().chain([Client::Proxied]).collect(),
        lasts: UNTIL,
        exact: false,
        by_chance: true,
        schedule,
        // Each fault may move the primary once, and once more if the next fault finds it there.
        promotions: Promotions { least: 0, most: 2 * number },
        heals_within: HEALS_WITHIN,
        gap_within: None,
        day: None,
    }
}

/// Whether a fault can overlap with any others.
fn drawn(row: &Row) -> bool {
    match row.kind {
        // These need the machine for themselves, a past epoch, or all nodes.
        Kind::Watchers | Kind::Replay | Kind::Electorate => false,
        // Changes to the files of a process need a process that no other fault has ended.
        Kind::WipeNode | Kind::FlipBit | Kind::TearTail | Kind::BlockLogs | Kind::ExchangeDatabase => false,
        // With these, processes end by themselves. The end of a process by another fault must not be taken
        // for that.
        Kind::LimitMemory | Kind::NoDescriptors | Kind::KillNodeAtFlush | Kind::KillAgentAtFlush => false,
        // Lost WAL can be the only copy of what was acknowledged, and `async` and `bounded` rely on the
        // clock.
        Kind::LoseWal | Kind::ClocksStop => false,
        // This waits until the replay is held up. Another fault may have ended the primary or the standby.
        Kind::Report => false,
        // Names would lead to the region's own node, which another fault may have ended.
        Kind::NamesLie => false,
        // Another fault in the draw would change the meaning of every seed.
        Kind::FreezeReceiver => false,
        _ => row.needs != Needs::Disk,
    }
}

fn planned(chance: &mut StdRng, rows: &[&Row]) -> Planned {
    let row = rows[chance.random_range(0..rows.len())];
    let roles = [Role::Home, Role::Home, Role::Heir, Role::Third, Role::Leader];
    let place = Place::Regions(vec![roles[chance.random_range(0..roles.len())]]);
    let fault = Fault {
        by: Duration::from_millis(chance.random_range(200..=3000)),
        count: chance.random_range(5..=50),
        link: if row.wants == Wants::Link { link(chance) } else { Change::default() },
        ..Fault::plain(row.kind)
    };
    let lasts = Duration::from_millis(chance.random_range(100..LONGEST.as_millis() as u64));
    let ends = if row.lasts { Ends::After(lasts) } else { Ends::AtOnce };
    let begins = Begins::At(chance.random_range(Duration::from_secs(1)..UNTIL));
    Planned { begins, fault, place, ends }
}

fn link(chance: &mut StdRng) -> Change {
    let all = [
        Change { loss: "5%".parse().ok(), ..Change::default() },
        Change { loss: "30%".parse().ok(), ..Change::default() },
        Change { jitter: "50ms".parse().ok(), ..Change::default() },
        Change { jitter: "50ms".parse().ok(), reorder: "on".parse().ok(), ..Change::default() },
        Change { duplicate: "10%".parse().ok(), ..Change::default() },
        Change { rate: "1mbit".parse().ok(), ..Change::default() },
        Change { delay: "300ms".parse().ok(), ..Change::default() },
    ];
    all[chance.random_range(0..all.len())]
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_same_seed_draws_the_same_and_another_another() {
        let drawn = |seed| format!("{:?}", draw(seed));
        assert_eq!(drawn(5), drawn(5));
        assert_ne!(drawn(5), drawn(6));
    }

    /// A new fault may only join this list after its overlap with the others was considered.
    #[test]
    fn these_are_drawn_and_no_others() {
        let names: Vec<&str> = TABLE.iter().filter(|row| drawn(row)).map(|row| row.name).collect();
        let expected = "kill-region kill-postgres kill-postmaster kill-backend kill-agent kill-node freeze-region \
            freeze-postmaster freeze-backend freeze-backends freeze-agent freeze-node restart clock-ahead clock-behind cut link flap reset \
            names-silent slow-disk freeze-postgres crash-loop pause-replay freeze-startup transfer-leader switchover starve \
            silent-watchers slow-senders garbage malformed oversized";
        assert_eq!(names.join(" "), expected);
        let classes = |rows: &dyn Fn(&&Row) -> bool| -> BTreeSet<String> {
            TABLE.iter().filter(rows).map(|row| row.class.to_string()).collect()
        };
        assert_eq!(classes(&|row| drawn(row)), classes(&|_| true));
    }

    #[test]
    fn what_is_drawn_overlaps_and_ends() {
        let all: Vec<Scenario> = (0..50).map(draw).collect();
        let lasting = |planned: &&Planned| matches!(planned.ends, Ends::After(_));
        assert!(all.iter().any(|one| one.schedule.iter().filter(lasting).count() > 2));
        assert!(all.iter().all(|one| one.planned_for() <= UNTIL + LONGEST));
    }
}
