//! Judges an ordinary day. No rule knows what the actions were, so none needs an expected result.
//!
//! A client is *served* while each of its commits takes less than a second.

use regent_core::log::state::Change;
use regent_core::majority::vote::Reason;
use regent_core::status::ProblemKind;

use super::{Finding, excuse_for_excess};
use crate::clock::ms_between;
use crate::cluster::topology::instance;
use crate::record::{Caller, DayRecord, End, Record};
use crate::scenario::day::{BACK_WITHIN, DayEvent};
use crate::timeline::Event;

const SECOND_NS: u64 = 1_000_000_000;
/// For how long before a moment a client must have been served, to count as served until then.
const BEFORE_NS: u64 = 3 * SECOND_NS;
/// A test of an agent can fail on a busy machine if it takes so much longer, in ms.
const TEST_LATE_MS: f64 = 750.0;
/// A refusal may hold up commits for no longer than this, in ms. The links and the machine need a part of it.
const HELD_UP_MS: f64 = 500.0;

/// The acknowledged rows of one client.
struct Client {
    name: String,
    /// `None` for writers with open connections. All others open one for each row.
    caller: Option<Caller>,
    /// Whether the event has ended its region.
    is_lost: bool,
    /// When each row was acknowledged, in order.
    times: Vec<u64>,
}

/// A change of primary.
struct Move<'a> {
    change: &'a Change,
    /// When the gate of the former primary closed.
    closed_ns: u64,
}

/// A time without a row of a client.
#[derive(Clone, Copy)]
struct Pause {
    from_ns: u64,
    to_ns: u64,
}

impl Pause {
    fn ms(&self) -> f64 {
        ms_between(self.from_ns, self.to_ns)
    }

    /// Why it may have been longer than this on a slow machine.
    fn excuse(&self, end: &End, allowed_ms: f64) -> Option<String> {
        let excess_ms = self.ms() - allowed_ms;
        if excess_ms <= 0.0 {
            return None;
        }
        excuse_for_excess(end, self.from_ns, self.to_ns, excess_ms)
    }
}

impl Client {
    /// The longest time without a row between two moments.
    fn longest_pause(&self, from_ns: u64, to_ns: u64) -> Pause {
        let mut longest = Pause { from_ns, to_ns: from_ns };
        let mut last_ns = from_ns;
        let within = self.times.iter().copied().filter(|at| (from_ns..=to_ns).contains(at));
        for at_ns in within.chain([to_ns]) {
            if at_ns - last_ns > longest.to_ns - longest.from_ns {
                longest = Pause { from_ns: last_ns, to_ns: at_ns };
            }
            last_ns = at_ns;
        }
        longest
    }

    fn has_row_before(&self, at_ns: u64) -> bool {
        self.times.first().is_some_and(|first_ns| *first_ns < at_ns)
    }

    fn is_served_until(&self, at_ns: u64) -> bool {
        self.longest_pause(at_ns.saturating_sub(BEFORE_NS), at_ns).ms() < 1000.0
    }
}

/// The findings of the day, beside the theorems about rows and votes.
pub(super) fn judge(record: &Record, day: &DayRecord) -> Vec<Finding> {
    let clients = clients(record, day);
    vec![
        no_needless_change(record, day, &clients),
        forecast_comes_true(record, day, &clients),
        announced_is_done(record, day, &clients),
        everything_comes_back(record, day),
        nothing_else_is_touched(record, day),
    ]
}

/// A warning about the heir that was not necessary: every client was served again in time. `None` if there was no
/// warning, or if the day does not show that.
pub(super) fn false_alarm(record: &Record, day: &DayRecord) -> Option<String> {
    let heir = day.forecast.heir.as_deref()?;
    let event = &day.event;
    // If it took over only after the event, the old primary has served the clients.
    let took_over =
        moves(record).iter().any(|one| one.change.primary.as_str() == heir && one.closed_ns < event.to_ns);
    // A client that an action held up just before the event needs the heir, too.
    let has_late_client = clients(record, day)
        .iter()
        .filter(|client| !client.is_lost && client.has_row_before(event.from_ns))
        .any(|client| client.longest_pause(event.from_ns, event.to_ns).ms() > allowed_ms(day));
    if !took_over || event.event == DayEvent::None || has_late_client {
        return None;
    }
    warning(day)
}

fn clients(record: &Record, day: &DayRecord) -> Vec<Client> {
    let mut clients = Vec::new();
    for (region, name) in record.run.regions.iter().enumerate() {
        let of_region = record.writes.iter().filter(|write| write.client == name);
        let mut times: Vec<u64> = of_region.filter_map(|write| Some(write.receipt()?.at_ns)).collect();
        times.sort_unstable();
        let is_lost = region == day.event.region && day.event.event.ends_region();
        clients.push(Client { name: format!("the writers of {name}"), caller: None, is_lost, times });
    }
    for (caller, name) in [
        (Caller::Plain, "the client with new connections"),
        (Caller::Tls, "the client with sslmode=require"),
        (Caller::OwnDatabase, "the client with its own role and database"),
    ] {
        let times = times_of(day, caller);
        clients.push(Client { name: name.to_owned(), caller: Some(caller), is_lost: false, times });
    }
    clients
}

/// A client does not wait between a row and its next call, so the beginning of that call counts like a row.
fn times_of(day: &DayRecord, caller: Caller) -> Vec<u64> {
    let (mut times, mut was_served) = (Vec::new(), false);
    for call in day.calls.iter().filter(|call| call.caller == caller) {
        if was_served {
            times.push(call.from_ns);
        }
        was_served = call.error.is_none();
        if was_served {
            times.push(call.to_ns);
        }
    }
    times
}

/// The changes of primary, without the switchover with which the harness ends a day.
fn moves(record: &Record) -> Vec<Move<'_>> {
    let (mut primary, mut moves) = (instance(record.run.start.primary), Vec::new());
    for change in record.end.log.iter().filter(|change| change.epoch.0 > record.run.start.epoch) {
        let closed_ns = closed_ns(record, change);
        let is_last = change.reason == Reason::Switchover && closed_ns > record.run.off_ns;
        if change.primary.as_str() != primary && !is_last {
            moves.push(Move { change, closed_ns });
        }
        primary = change.primary.to_string();
    }
    moves
}

fn no_needless_change(record: &Record, day: &DayRecord, clients: &[Client]) -> Finding {
    const NAME: &str = "no needless change";
    let moves = moves(record);
    let (mut broken, mut excuses, mut may_move) = (Vec::new(), Vec::new(), day.event.event != DayEvent::None);
    for &Move { change, closed_ns } in &moves {
        let is_in_event = (day.event.from_ns..=day.event.to_ns).contains(&closed_ns);
        if is_in_event && may_move {
            may_move = false; // an event moves it once
            continue;
        }
        if !is_in_event && change.reason == Reason::Switchover {
            continue; // an action has asked for it
        }
        let served: Vec<&Client> =
            clients.iter().filter(|client| client.is_served_until(closed_ns)).collect();
        let new = served.iter().filter(|client| client.caller.is_some()).count();
        if 0 < new && new < served.len() {
            broken.push(format!(
                "{} replaced a primary that served its clients, in open and in new connections: {}",
                change.primary, change.reason
            ));
            excuses.push(excuse_for_change(&record.end, &served, closed_ns));
        }
    }
    let words = format!("changes of primary: {}, none without a reason", moves.len());
    Finding::in_time(NAME, words, broken, excuse_for_all(excuses))
}

/// A machine that is too slow for the test of an agent holds up a client, too.
fn excuse_for_change(end: &End, served: &[&Client], closed_ns: u64) -> Option<String> {
    let from_ns = closed_ns.saturating_sub(BEFORE_NS);
    if served.iter().all(|client| client.longest_pause(from_ns, closed_ns).ms() < HELD_UP_MS) {
        return None;
    }
    excuse_for_excess(end, from_ns, closed_ns, TEST_LATE_MS)
}

/// The first excuse, if each violation has one.
fn excuse_for_all(excuses: impl IntoIterator<Item = Option<String>>) -> Option<String> {
    excuses.into_iter().collect::<Option<Vec<String>>>()?.into_iter().next()
}

/// When the gate of the former primary closed. Without a record of that: when the first witness voted.
fn closed_ns(record: &Record, change: &Change) -> u64 {
    let epoch = Some(change.epoch.0);
    let voted = events(record, "vote").filter(|event| event.epoch == epoch).map(|event| event.t_ns).min();
    let opened =
        events(record, "gate_open").filter(|event| event.epoch == epoch).map(|event| event.t_ns).min();
    let until = opened.or(voted).unwrap_or(record.end.ended_ns);
    let gates = events(record, "gate_open").chain(events(record, "gate_closed"));
    let last =
        gates.filter(|event| event.epoch < epoch && event.t_ns <= until).max_by_key(|event| event.t_ns);
    last.filter(|event| event.event == "gate_closed").map(|event| event.t_ns).or(voted).unwrap_or(until)
}

fn events<'a>(record: &'a Record, name: &'a str) -> impl Iterator<Item = &'a Event> {
    record.events.iter().filter(move |event| event.event == name)
}

/// The warning of the status that the heir might not do, if there was one.
fn warning(day: &DayRecord) -> Option<String> {
    let Some(heir) = &day.forecast.heir else { return Some("no standby could take over".to_owned()) };
    let mut of_heir = day.forecast.problems.iter().filter(|problem| problem.instance.as_ref() == Some(heir));
    // Another archive concerns backups. It gives no reason to expect that a client would wait.
    let named = of_heir.find(|problem| problem.kind != ProblemKind::OtherArchive.word());
    // After any other event the old primary is there to confirm.
    let waits = day.forecast.waits && day.event.event.ends_region();
    let text = named.map(|problem| problem.text.clone());
    text.or_else(|| waits.then(|| "no standby would be left to confirm commits".to_owned()))
}

/// The clients that were served until the first moment, each with its longest pause until the second one.
fn pauses(clients: &[Client], from_ns: u64, to_ns: u64) -> Vec<(&Client, Pause)> {
    let served = clients.iter().filter(|client| !client.is_lost && client.is_served_until(from_ns));
    served.map(|client| (client, client.longest_pause(from_ns, to_ns))).collect()
}

fn allowed_ms(day: &DayRecord) -> f64 {
    day.forecast.outage_ms + 1000.0
}

/// The forecast has a time only for the loss of a region. That the heir serves every client holds for each change.
fn forecast_comes_true(record: &Record, day: &DayRecord, clients: &[Client]) -> Finding {
    const NAME: &str = "the forecast comes true";
    let (event, allowed) = (&day.event, allowed_ms(day));
    let event_ns = (event.event != DayEvent::None).then_some(event.from_ns);
    let moved_ns = moves(record).into_iter().map(|one| one.closed_ns).filter(|at_ns| *at_ns < event.to_ns);
    let Some(from_ns) = moved_ns.chain(event_ns).min() else {
        return Finding::always(NAME, "the primary stayed".to_owned(), Vec::new());
    };
    let is_timed = event.event == DayEvent::RegionLost;
    let mut late = pauses(clients, if is_timed { event.from_ns } else { from_ns }, event.to_ns);
    late.retain(|(_, pause)| pause.ms() > allowed && (is_timed || pause.to_ns == event.to_ns));
    if let Some(warning) = warning(day).filter(|_| !late.is_empty()) {
        return Finding::always(NAME, format!("the status had warned: {warning}"), Vec::new());
    }
    let broken = late.iter().map(|(client, pause)| waited(day, client, pause, allowed)).collect();
    let excuse = excuse_for_all(late.iter().map(|(_, pause)| pause.excuse(&record.end, allowed)));
    let limit = if is_timed { format!(" within the limit of {allowed:.0} ms") } else { String::new() };
    Finding::in_time(NAME, format!("every client was served again{limit}"), broken, excuse)
}

/// The sentence for a client that waited too long.
fn waited(day: &DayRecord, client: &Client, pause: &Pause, allowed_ms: f64) -> String {
    let (name, ms, error) = (&client.name, pause.ms(), last_error(day, client));
    match pause.to_ns == day.event.to_ns {
        true => format!("{name}: not served again after {ms:.0} ms{error}"),
        false => format!("{name}: no row for {ms:.0} ms, expected at most {allowed_ms:.0}{error}"),
    }
}

/// The last error that a client got from the event on.
fn last_error(day: &DayRecord, client: &Client) -> String {
    let meanwhile = |at_ns: u64| (day.event.from_ns..=day.event.to_ns).contains(&at_ns);
    let calls = day.calls.iter().filter(|call| Some(call.caller) == client.caller && meanwhile(call.to_ns));
    let last = calls.filter_map(|call| call.error.as_deref()).next_back();
    last.map(|error| format!("; its last error: {error}")).unwrap_or_default()
}

fn announced_is_done(record: &Record, day: &DayRecord, clients: &[Client]) -> Finding {
    const NAME: &str = "announced is done";
    let Some(planned) = &day.event.planned else {
        return Finding::always(NAME, "no change was planned".to_owned(), Vec::new());
    };
    let mut pauses = pauses(clients, day.event.from_ns, day.event.to_ns);
    pauses.sort_by(|(_, a), (_, b)| a.ms().total_cmp(&b.ms()));
    // The shortest pause is the time for which all commits waited.
    let all_ms = pauses.first().map_or(0.0, |(_, pause)| pause.ms());
    if let Some(why) = &planned.refused {
        if !planned.has_cause {
            return Finding::always(
                NAME,
                String::new(),
                vec![format!("it was refused without a cause: {why}")],
            );
        }
        let event = day.event.from_ns..=day.event.to_ns;
        if moves(record).iter().any(|one| event.contains(&one.closed_ns)) {
            let sentence = format!("it was refused after the gate of the primary had closed: {why}");
            return Finding::always(NAME, String::new(), vec![sentence]);
        }
        let mut broken = Vec::new();
        if all_ms > HELD_UP_MS {
            broken.push(format!("it was refused after commits had waited for {all_ms:.0} ms: {why}"));
        }
        let excuse = pauses.first().and_then(|(_, pause)| pause.excuse(&record.end, HELD_UP_MS));
        return Finding::in_time(NAME, format!("refused while commits passed: {why}"), broken, excuse);
    }
    if warning(day).is_some() {
        pauses.truncate(1); // the heir may refuse some clients, but the change takes no longer for that
    }
    let announced = planned.announced_ms.unwrap_or_default();
    let allowed = announced + 1000.0;
    pauses.retain(|(_, pause)| pause.ms() > allowed);
    let broken = pauses.iter().map(|(client, pause)| waited(day, client, pause, allowed)).collect();
    let excuse = excuse_for_all(pauses.iter().map(|(_, pause)| pause.excuse(&record.end, allowed)));
    let words = format!("commits waited for {all_ms:.0} ms, of an announced {announced:.0} ms and a second");
    Finding::in_time(NAME, words, broken, excuse)
}

/// The harness waits for the whole time, which is so long that a slow machine is no excuse.
fn everything_comes_back(record: &Record, day: &DayRecord) -> Finding {
    const NAME: &str = "everything comes back";
    let (run, end) = (&record.run, &record.end);
    let (allowed, trouble) = (BACK_WITHIN.as_secs(), end.trouble.as_deref().unwrap_or_default());
    let mut broken = Vec::new();
    if end.whole_ns.is_none() {
        broken
            .push(format!("an instance was not ready to take over {allowed} s after the actions: {trouble}"));
    } else if end.served_ns.is_none() {
        broken.push(format!("all instances were ready, but not all clients were served: {trouble}"));
    } else if let Some(why) = &day.no_way_back {
        broken.push(format!("{} could not be the primary again: {why}", instance(run.start.primary)));
    } else {
        broken.clone_from(&day.lacking);
    }
    let took = end.whole_ns.map_or(0.0, |whole_ns| ms_between(run.off_ns, whole_ns) / 1e3);
    Finding::always(NAME, format!("all instances were ready {took:.1} s after the actions"), broken)
}

fn nothing_else_is_touched(record: &Record, day: &DayRecord) -> Finding {
    const NAME: &str = "nothing else is touched";
    let mut broken = day.neighbour.clone();
    let times = times_of(day, Caller::Neighbour);
    let neighbour = Client { name: String::new(), caller: Some(Caller::Neighbour), is_lost: false, times };
    // The last call of any client is the end: this client may never be served again.
    let last_ns = day.calls.iter().map(|call| call.to_ns).max();
    let pause = neighbour.times.first().zip(last_ns).map(|(from, to)| neighbour.longest_pause(*from, to));
    match pause {
        None => broken.push("the client of another PostgreSQL wrote nothing".to_owned()),
        // All regions share the processors of this machine. Only here can one of them slow another one down.
        Some(pause) if pause.excuse(&record.end, 1000.0).is_some() => {}
        Some(pause) if pause.ms() >= 1000.0 => {
            broken.push(format!("the client of another PostgreSQL waited for {:.0} ms", pause.ms()));
        }
        Some(_) => {}
    }
    Finding::always(NAME, "another PostgreSQL is as it was".to_owned(), broken)
}

#[cfg(test)]
#[path = "day_tests.rs"]
mod tests;
