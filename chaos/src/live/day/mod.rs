//! An ordinary day: clients write, people act on the servers, and then one event happens. Nobody says what is
//! expected: [`crate::check::day`] judges the record by rules that hold on every day.

mod actions;
mod callers;
mod events;
pub mod parameter;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Context;
use regent_client::GroupStatus;
use regent_core::status::{Degree, Problem};

use super::report;
use super::testbed::{HOME, LONG, Testbed};
use crate::clock::{ms_between, now_ns};
use crate::cluster::admin::{Admin, group};
use crate::cluster::adopted::Neighbour;
use crate::cluster::topology::instance;
use crate::record::{Caller, DayRecord, ForecastRecord, ProblemRecord};
use crate::scenario::Setting;
use crate::scenario::action::TAKES;
use crate::scenario::day::{BACK_WITHIN, Day, DayEvent};
use crate::scenario::place::Roles;
use crate::terminal::Progress;
use crate::wait::{self, Wait};
use actions::Ongoing;
use callers::Callers;

/// The region of the clients with new connections. No event ends anything there.
const ELSEWHERE: usize = 2;
/// The rows of each client before the first action. They take the time by which the rules see who was served.
const WARM: usize = 11;
/// The limit for these rows.
const WARMING: Duration = Duration::from_secs(40);
/// The time that a client may wait beyond the forecast.
const ALLOWANCE: Duration = Duration::from_secs(1);
/// How long the nodes may take to name the problems.
const STATUS: Duration = Duration::from_secs(10);

/// A day whose event is over.
pub struct Today {
    record: DayRecord,
    callers: Callers,
    neighbour: Neighbour,
    /// Its files and settings before the first action.
    before: BTreeMap<String, String>,
    /// The actions whose clients still run.
    lasting: Vec<Ongoing>,
}

/// Gives the cluster what the actions of a day need, before any client writes.
pub async fn prepare(testbed: &mut Testbed, day: &Day, setting: &Setting) -> anyhow::Result<()> {
    for action in day.actions.iter().filter(|action| action.prepare.is_some()) {
        let calm = testbed.calm(setting).await?;
        let heir = calm.heir.context("a whole group has an heir")?;
        let roles = Roles { regions: testbed.cluster.regions(), home: HOME, heir, leader: HOME };
        actions::prepare(&testbed.cluster, action, &roles).await?;
    }
    Ok(())
}

pub async fn play(
    testbed: &mut Testbed,
    day: &Day,
    roles: &Roles,
    progress: &mut Progress,
) -> anyhow::Result<Today> {
    let Testbed { cluster, account, .. } = &*testbed;
    let neighbour = Neighbour::start(cluster, roles.heir)?;
    let callers = Callers::start(cluster, HOME, ELSEWHERE, account, &neighbour).await?;
    is_warm(&callers).await?;
    let before = neighbour.state(cluster)?;

    let (mut ongoing, mut lasting) = (Vec::new(), Vec::new());
    for (number, action) in day.actions.iter().enumerate() {
        progress.tell(&action.name);
        let action = Ongoing::new(cluster, action, roles, number)?;
        match action.begin(cluster).await {
            Ok(()) if action.has_client() => {
                lasting.push(action);
                continue;
            }
            Ok(()) => {}
            Err(error) if number == 0 => return Err(error),
            // An earlier action may have made it impossible.
            Err(error) => report::missed(&format!("{error:#}")),
        }
        ongoing.push(action);
    }
    tokio::time::sleep(day.actions.iter().map(|action| action.takes).max().unwrap_or(TAKES)).await;
    let admin = Admin::of(cluster)?;
    let forecast =
        wait::until("the status before the event", STATUS, async || forecast(&admin).await).await?;

    let mut event = day.event;
    if event != DayEvent::None && admin.view().await?.primary != Some(HOME) {
        // The other regions have the neighbour and the clients with new connections.
        report::missed(&format!("{event}: the primary has moved already"));
        event = DayEvent::None;
    }
    progress.tell(event);
    let allowed = Duration::from_secs_f64(forecast.outage_ms / 1e3) + ALLOWANCE;
    let event = events::play(testbed, &callers, event, HOME, allowed).await?;
    let mut record = DayRecord { forecast, event, ..DayRecord::default() };
    for action in ongoing.into_iter().rev() {
        record.actions.push(action.end(&testbed.cluster).await?);
    }
    Ok(Today { record, callers, neighbour, before, lasting })
}

/// Waits until the clients are served. One that needs TLS is not, if the server has none.
async fn is_warm(callers: &Callers) -> anyhow::Result<()> {
    let start = Instant::now();
    for caller in [Caller::Plain, Caller::OwnDatabase, Caller::Neighbour] {
        let wait = Wait::up_to(WARMING.saturating_sub(start.elapsed()));
        if wait.repeat(async || callers.written(caller), |rows| *rows >= WARM).await < WARM {
            let error = callers.last_error(caller).unwrap_or_default();
            anyhow::bail!(
                "the client {caller:?} was not served before the first action. Its last error: {error}"
            );
        }
    }
    Ok(())
}

/// The forecast and the problems of the status.
async fn forecast(admin: &Admin) -> anyhow::Result<ForecastRecord> {
    let status = admin.client().status(&[group()?]).await?;
    let group = status.groups.first().context("the node does not know the group")?;
    let forecast = group.forecast.as_ref();
    Ok(ForecastRecord {
        at_ns: now_ns(),
        heir: forecast.and_then(|forecast| forecast.heir.as_ref()).map(ToString::to_string),
        outage_ms: forecast.map_or(0.0, |forecast| forecast.outage.as_secs_f64() * 1e3),
        waits: forecast.is_some_and(|forecast| forecast.waits),
        problems: problems(group),
    })
}

/// Notes are left out: they need no action, so they warn nobody.
fn problems(status: &GroupStatus) -> Vec<ProblemRecord> {
    let problems = status.problems.iter().filter(|problem| problem.degree == Degree::Problem);
    let record = |problem: &Problem| ProblemRecord {
        kind: problem.kind.word().to_owned(),
        instance: problem.instance.as_ref().map(ToString::to_string),
        text: problem.in_words(),
    };
    problems.map(record).collect()
}

impl Today {
    /// Makes the first primary the primary again. Returns whether that was a change.
    pub async fn move_back(&mut self, testbed: &Testbed, off_ns: u64) -> anyhow::Result<bool> {
        if testbed.view().await?.primary == Some(HOME) {
            return Ok(false);
        }
        let passed = Duration::from_secs_f64(ms_between(off_ns, now_ns()) / 1e3);
        let left = BACK_WITHIN.saturating_sub(passed).max(LONG / 6);
        let admin = Admin::of(&testbed.cluster)?;
        let switch_over = async || {
            if admin.view().await?.primary != Some(HOME) {
                testbed.cluster.switchover(HOME).await?;
            }
            Ok(())
        };
        let back = wait::until(&format!("a switchover to {}", instance(HOME)), left, switch_over).await;
        self.record.no_way_back = back.err().map(|error| format!("{error:#}"));
        Ok(self.record.no_way_back.is_none())
    }

    /// Stops the clients, compares the neighbour with what it was, and checks the clients of the actions.
    pub async fn end(mut self, testbed: &Testbed) -> anyhow::Result<DayRecord> {
        self.record.calls = self.callers.stop().await;
        self.record.neighbour = match self.neighbour.state(&testbed.cluster) {
            Ok(after) => differences(&self.before, &after),
            Err(error) => vec![format!("another PostgreSQL cannot be examined any more: {error:#}")],
        };
        for action in self.lasting.into_iter().rev() {
            self.record.lacking.extend(action.check(&testbed.cluster).await);
            self.record.actions.push(action.end(&testbed.cluster).await?);
        }
        Ok(self.record)
    }
}

fn differences(before: &BTreeMap<String, String>, after: &BTreeMap<String, String>) -> Vec<String> {
    let mut sentences = Vec::new();
    for (name, value) in before {
        match after.get(name) {
            None => sentences.push(format!("{name} of another PostgreSQL is gone")),
            Some(now) if now != value => sentences.push(format!("{name} of another PostgreSQL has changed")),
            Some(_) => {}
        }
    }
    let added = after.keys().filter(|name| !before.contains_key(*name));
    sentences.extend(added.map(|name| format!("{name} of another PostgreSQL is new")));
    sentences
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_gone_changed_or_new_is_a_difference() {
        let state = |pairs: [(&str, &str); 3]| pairs.map(|(name, value)| (name.into(), value.into())).into();
        let before = state([("a", "1"), ("b", "1"), ("c", "1")]);
        let after = state([("b", "2"), ("c", "1"), ("d", "1")]);
        let expected = [("a", "is gone"), ("b", "has changed"), ("d", "is new")];
        let expected = expected.map(|(name, how)| format!("{name} of another PostgreSQL {how}"));
        assert_eq!(differences(&before, &after), expected);
    }
}
